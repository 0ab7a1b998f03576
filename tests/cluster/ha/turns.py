"""Restarts and evacuations take turns within a group, show what they wait for, and leave a paused instance paused."""
import re

import machines
from crashes import allow_crashes, crash_at, wait_for_crash
from hanging_guests import SECONDS, await_end, hang_in, status_of
from harness import Cluster, main, needs_covey, test, wait_until

GROUP = ("placement.spread=member", "placement.spread.among=web")


def create_cluster():
    needs_covey("its order of stops")
    cluster = Cluster(2, formed=False)
    allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    return cluster


def launch(member, name, *settings):
    member.covey("launch", "busybox", name, "--target", member.name, *(f"-c{one}" for one in settings))


def where(member, name):
    instance = member.rest.get(f"/1.0/instances/{name}")
    return instance["location"], instance["status"]


def evacuate(asked, member):
    return asked.rest.post(f"/1.0/cluster/members/{member.name}/state", {"action": "evacuate"}, wait=False)["id"]


def await_turn(member, name, operation):
    def waits():
        return [job for job in member.rest.get("/1.0/jobs")
                if job["claims"][0]["name"] == name and job["waits_for"] == f"its turn after operation {operation}"]
    job, = wait_until(waits, 30, f"the turn of {name} in the list of jobs")
    assert job["blocked_by"], job


@test(300, cost="costly")
def turns_outlast_a_forced_peer():
    leader, home = create_cluster()
    launch(home, "a", *GROUP)
    launch(home, "unrelated")
    launch(leader, "b", *GROUP)
    for action in "restart", "stop":
        restart = hang_in(leader, "b", "restart")
        evacuation = evacuate(leader, home)
        await_turn(leader, "a", restart)
        wait_until(lambda: where(leader, "unrelated") == (leader.name, "Running"), SECONDS, "the unrelated move")
        wait_until(lambda: 'Waiting to stop "a"' in str(leader.rest.get(f"/1.0/operations/{evacuation}")), SECONDS,
                   "the progress")
        assert where(leader, "a") == (home.name, "Running")
        leader.covey(action, "--force", "b")
        assert (found := await_end(leader, evacuation))["status"] == "Success", found
        assert where(leader, "a") == (leader.name, "Running")
        if action == "restart":
            leader.covey("cluster", "restore", home.name, "--force")


@test(300, cost="slow")
def turns_of_restarts_can_be_cancelled():
    """The requests have a time limit. The evacuation's wait becomes a condition after 30 seconds."""
    leader, home = create_cluster()
    launch(home, "a", *GROUP)
    launch(leader, "b", *GROUP)
    first = hang_in(leader, "b", "restart", timeout=600)
    for ending in (("operation", "delete"), ("stop", "--force")):
        second = leader.rest.put("/1.0/instances/a/state", {"action": "restart", "timeout": 600}, wait=False)["id"]
        await_turn(leader, "a", first)
        leader.covey(*ending, second if "operation" in ending else "a")
        assert await_end(leader, second)["status"] == ("Cancelled" if "operation" in ending else "Failure")
    leader.covey("start", "a")
    evacuation = evacuate(leader, home)
    wait_until(lambda: [one for one in leader.rest.get("/1.0/cluster/problems")
                        if one["check"] == "job" and f"covey operation delete {first}" in str(one)],
               SECONDS, "the condition", every=1)
    assert status_of(leader, first) == "Running"
    leader.covey("operation", "delete", first)
    assert await_end(leader, first)["status"] == "Cancelled"
    assert (found := await_end(leader, evacuation))["status"] == "Success", found


@test(300, cost="costly")
def paused_instance_stays_paused_when_it_moves():
    leader, home = create_cluster()
    launch(home, "cold")
    launch(home, "fixed", "cluster.evacuate=stop")
    leader.covey("pause", "cold", "fixed")

    def check(member, *command):
        plan = leader.covey(*command, "--dry-run").stdout if command[0] == "cluster" else None
        result = leader.covey(*command)
        warnings = result.stderr
        assert where(leader, "cold") == (member.name, "Frozen"), command
        for table in (result.stdout, plan) if plan is not None else ():
            assert re.search(r"cold .*FROZEN", table) and not re.search(r"fixed .*FROZEN", table), table
        assert "cold has been restarted, and paused again" in warnings, warnings
        return warnings
    warnings = check(leader, "cluster", "evacuate", home.name, "--force")
    assert "fixed has been stopped, and will not be paused" in warnings, warnings
    check(home, "cluster", "restore", home.name, "--force")
    check(leader, "move", "cold", "--stateless", "--target", leader.name)

    crash_at(leader, "transfer:moved")
    move = leader.rest.post(f"/1.0/instances/cold?target={home.name}", {"migration": True, "live": False}, wait=False)
    wait_for_crash(leader)
    leader.start()
    assert (found := await_end(leader, move["id"]))["status"] == "Success", found
    assert where(leader, "cold") == (home.name, "Frozen")


@test(400, cost="long", needs="machine")
def paused_machine_and_rebalanced_container_stay_paused():
    leader, home = cluster = create_cluster()
    machines.allow_emulation(*cluster)
    home.rest.post(f"/1.0/instances?target={home.name}", {
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"},
        "devices": {"root": {"type": "disk", "pool": "default", "path": "/", "size": "16MiB"}},
        "config": machines.BIOS | {"limits.memory": "128MiB", "boot.host_shutdown_timeout": "0"}})
    leader.covey("start", "v1")
    leader.covey("pause", "v1")
    assert "paused again" in leader.covey("move", "v1", "--stateless", "--target", leader.name, seconds=SECONDS).stderr
    assert where(leader, "v1") == (leader.name, "Frozen")
    leader.covey("delete", "--force", "v1")

    for name in "abc":
        launch(home, name)
    leader.covey("pause", "--all")
    assert "paused again" in leader.covey("cluster", "rebalance").stderr
    assert {where(leader, name) for name in "abc"} == {(member.name, "Frozen") for member in cluster}


main()
