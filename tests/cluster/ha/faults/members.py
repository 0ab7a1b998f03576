"""Members that die, are healed or evacuated, or differ from the others."""
from faults import Finding, fault, run_fix
from harness import wait_until

SECONDS = 120


def state_of(cluster, member):
    record = cluster[1].members()[member.name]
    return record["status"], record["message"]


def runs(cluster, name):
    return cluster[1].rest.get(f"/1.0/instances/{name}")["status"] == "Running"


@fault("member", "instance-down", "restore", "quorum", "failover", "replica-missing")
def dead_member(cluster):
    first, dead = cluster[1], cluster[3]
    first.covey("config", "set", "cluster.healing_threshold=10")
    first.covey("launch", "busybox", "web", "--target", dead.name)
    first.covey("launch", "busybox", "db", "--target", dead.name, "-c", "replica.members=1")
    first.covey("init", "busybox", "wide", "--target", first.name, "-c", "replica.members=2")
    wait_until(lambda: first.rest.get("/1.0/instances/db/replicas") and first.rest.get("/1.0/instances/wide/replicas")
               and "would continue" in first.covey("cluster", "what-if", dead.name, "-f", "csv").stdout,
               SECONDS, "replicas and a lease", every=0.5)
    cluster.cut(dead)
    web = "/1.0/instances/web"
    offline, *_ = yield (Finding("member", "No heartbeat", "healing", f"cluster restore {dead.name}", member=dead),
                         Finding("instance-down", "is offline", member=dead, url=web),
                         Finding("quorum", "no reserve"), Finding("failover", '"db" moved to'))
    wait_until(lambda: state_of(cluster, dead)[0] == "Evacuated", SECONDS, "the status of the healed member")
    message = state_of(cluster, dead)[1]
    assert message.startswith("No heartbeat for") and offline["severity"] == "high", message

    def warnings():  # the next health check after the healing changes the text
        listed = first.covey("warning", "list", "-c", "omF", "-f", "csv").stdout
        return f'{web},"The instance should run' in listed and f"cluster restore {dead.name}" in listed
    wait_until(warnings, SECONDS, "the warning that web should run", every=0.5)
    first.rest.post("/1.0/instances/wide/replicas", {})
    yield Finding("replica-missing", "Only 1 of the 2", f"{dead.name}: is offline", url="/1.0/instances/wide")

    dead.admin("shutdown", "--force", check=False)
    dead.kill()
    cluster.heal()
    dead.start()
    restore, _, missing = yield (Finding("restore", "back after a failure", "starts no instances", member=dead),
                                 Finding("instance-down", "has not been restored", url=web),
                                 Finding("replica-missing", f"{dead.name}: is evacuated"))
    assert "maintenance" not in state_of(cluster, dead)[1] and not runs(cluster, "web")
    run_fix(first, restore, "--force", ends="restore", does="cluster restore")
    run_fix(first, missing, ends="replica-missing", does="replica update")
    run_fix(first, (yield Finding("failover", "db-lost")), ends="failover", does="doctor --acknowledge")
    yield
    wait_until(lambda: runs(cluster, "web") and runs(cluster, "db"), SECONDS, "both instances to run")
    first.covey("delete", "--force", *first.covey("list", "-c", "n", "-f", "csv").stdout.split())
    first.covey("config", "unset", "cluster.healing_threshold")


@fault("restore", "instance-down")
def evacuation_leaves_an_instance_stopped(cluster):
    first, member = cluster[1], cluster[3]
    first.covey("launch", "busybox", "fixed", "--target", member.name, "-c", "cluster.evacuate=stop",
                "-c", "boot.host_shutdown_timeout=1")
    first.covey("init", "busybox", "unused", "--target", member.name, "-c", "cluster.evacuate=stop")
    first.covey("cluster", "evacuate", member.name, "--force")
    stopped, _ = yield (Finding("instance-down", "left it stopped", url="/1.0/instances/fixed"),
                        Finding("restore", "is evacuated", member=member))
    assert state_of(cluster, member) == ("Evacuated", "Unavailable due to maintenance")
    assert "unused" not in first.admin("doctor", check=False).stdout
    run_fix(first, stopped, "--force", ends="instance-down")
    yield
    wait_until(lambda: runs(cluster, "fixed"), SECONDS, "the instance to run")
    first.covey("delete", "--force", "fixed", "unused")


@fault("clock")
def other_clock(cluster):
    member = next(one for one in reversed(cluster.members) if one is not cluster.leader())
    member.extra_environment = {"COVEY_TEST_CLOCK_OFFSET_S": "60"}
    member.restart()
    yield Finding("clock", "ahead of", member=member)
    member.extra_environment = {}
    member.restart()


@fault("version")
def unfinished_upgrade(cluster):
    member = next(one for one in reversed(cluster.members) if one is not cluster.leader())
    member.extra_environment = {"COVEY_TEST_API_LEVEL_BUMP": "1", "COVEY_TEST_UPGRADE_OVERDUE": "1"}
    member.stop().start(wait=False)
    yield Finding("version", "more than an hour", member=member, warning=False)  # a blocked member has no metrics
    wait_until(lambda: any("more than an hour" in one["last_message"]
                           for one in cluster.leader().rest.get("/1.0/warnings?recursion=1")), SECONDS, "the warning")
    member.extra_environment = {}
    member.restart()
