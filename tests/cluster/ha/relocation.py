"""What moves, evacuations, restores and failovers share: their results, the order of stops and starts, and the way
home."""
import glob
import os
import signal

import leftovers
from background import SHORT_OFFLINE, speed_up
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, refused, test, wait_until

SECONDS = 90
DELAY_SECONDS = 2
GROUP = ("placement.spread=member", "placement.spread.among=web")
HEALING = SHORT_OFFLINE | {"cluster.healing_threshold": "10"}


def create_cluster(size, config=None):
    needs_covey("crash points, and covey's own settings")
    speed_up()
    cluster = Cluster(size, formed=False)
    allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster[1].rest.patch("/1.0", {"config": config or {}})
    cluster.import_image()
    return cluster


def launch(member, name, *settings):
    member.covey("launch", "busybox", name, "--target", member.name, *(f"-c{one}" for one in settings))


def where(member, name):
    instance = member.rest.get(f"/1.0/instances/{name}")
    return instance["location"], instance["status"]


def pid_of(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")["pid"]


def started_seconds(member, name):
    with open(f"/proc/{pid_of(member, name)}/stat", encoding="utf-8") as file:
        return int(file.read().rpartition(")")[2].split()[19]) / os.sysconf("SC_CLK_TCK")


def change(asked, member, action, mode="", **options):
    return asked.rest.post(f"/1.0/cluster/members/{member.name}/state", {"action": action, "mode": mode},
                           timeout=SECONDS, **options)


def move(asked, name, target):
    return asked.rest.post(f"/1.0/instances/{name}?target={target.name}", {"migration": True, "live": False},
                           wait=False)


def finish(asked, operation):
    return asked.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)


def replicate(asked, home, *names):
    def protected():
        return asked.covey("cluster", "what-if", home.name, "-f", "csv", check=False).stdout.count("would continue")
    for name in names:
        asked.covey("replica", "update", name)
    wait_until(lambda: protected() == len(names), SECONDS, "a limited lease and three voters")


def wait_for_failover(asked, home, name):
    wait_until(lambda: (now := where(asked, name))[0] != home.name and now[1] == "Running", SECONDS, "the failover")


@test(180)
def relocation_reports_missing_files():
    """A missing snapshot fails a move with the same code as a deleted instance."""
    leader, home = create_cluster(2)
    launch(home, "c1")
    leader.covey("snapshot", "c1", "old")
    for action, holder in (("evacuate", home), ("restore", leader)):
        snapshot, = glob.glob(f"{holder.dir}/storage-pools/default/snapshots/*")
        os.rename(snapshot, f"{holder.dir}/aside")
        assert leader.covey("cluster", action, home.name, "--force", check=False).returncode == 1, action
        assert where(leader, "c1") == (holder.name, "Running") and leader.members()[home.name]["status"] == "Online"
        os.rename(f"{holder.dir}/aside", snapshot)
        change(leader, home, action)


@test(300, cost="long")
def relocation_keeps_the_start_order():
    leader, _, home = create_cluster(3, HEALING | {"cluster.evacuation_parallelism": "4"})
    launch(home, "app", "boot.autostart.priority=1")
    launch(home, "db", "boot.autostart.priority=100", f"boot.autostart.delay={DELAY_SECONDS}")

    def check(step):
        assert started_seconds(leader, "app") >= started_seconds(leader, "db") + DELAY_SECONDS, step
    change(leader, home, "evacuate")
    check("the evacuation")
    change(leader, home, "restore")
    check("the restore")
    change(leader, home, "evacuate", "stop")
    change(leader, home, "restore")
    check("the restore in place")
    leader.covey("profile", "set", "default", "replica.members=1")
    replicate(leader, home, "app", "db")
    leftovers.power_off(home)
    wait_for_failover(leader, home, "app")
    check("the failover")


@test(300, cost="slow")
def relocation_fails_over_during_an_evacuation():
    """The leader loses power when it has stopped its own instance."""
    home, asked, _ = create_cluster(3, HEALING)
    launch(home, "db", "replica.members=2")
    replicate(asked, home, "db")
    with waiting_at(home, "transfer:stopped", lambda: change(asked, home, "evacuate", wait=False)):
        leftovers.power_off(home)
    wait_until(lambda: asked.covey("list", check=False).returncode == 0, SECONDS, "a new leader")
    wait_for_failover(asked, home, "db")


@test(180, cost="long")
def relocation_starts_after_the_source_has_rebooted():
    """The request arrives while the source is down, at a new leader that does not know the instance's status."""
    cluster = create_cluster(3, {"cluster.offline_threshold": "120"})
    source = cluster.leader()
    asked = next(one for one in cluster if one is not source)
    launch(source, "web", "boot.autostart=false")  # only the move can start it
    leftovers.power_off(source)
    operation = move(asked, "web", asked)
    source.start()
    finish(asked, operation)
    found = asked.rest.get("/1.0/instances/web")
    assert (found["location"], found["status"]) == (asked.name, "Running"), found


@test(300, cost="long")
def relocation_returns_after_a_failover():
    """The host answers pings, so its member is never evacuated. The copy that stays there is no obstacle."""
    leader, _, home = create_cluster(3, HEALING | {"cluster.healing_restore_delay": "1"})
    launch(home, "web", "replica.members=1", "placement.spread.strict=true", *GROUP)
    replicate(leader, home, "web")
    leftovers.power_off(home)
    wait_for_failover(leader, home, "web")
    events = leader.events()
    home.start()
    events.wait_for(lambda event: event["metadata"].get("action") == "cluster-member-restored", SECONDS, "the restore")
    assert where(leader, "web") == (home.name, "Running")
    refused(400, "already restored", change, leader, home, "restore")
    plan = leader.rest.get(f"/1.0/cluster/members/{home.name}/state/plan?action=evacuate")["instances"]
    assert {one["name"]: one["to"] == home.name for one in plan} == {"web": False, "web-lost": True}, plan


@test(180)
def relocation_orders_manual_stops():
    leader, home = create_cluster(2)
    launch(home, "a", *GROUP)
    launch(leader, "b", *GROUP)
    launch(leader, "unrelated")
    restart, pid = {"action": "restart", "timeout": 30}, pid_of(leader, "b")
    with waiting_at(leader, "transfer:stopped", lambda: change(leader, home, "evacuate", wait=False)) as evacuation:
        request = leader.rest.put("/1.0/instances/b/state", restart, wait=False)
        leader.rest.put("/1.0/instances/unrelated/state", restart)
        assert pid_of(leader, "b") == pid, "both instances of the group were down"
    finish(leader, evacuation)
    finish(leader, request)
    assert started_seconds(leader, "b") > started_seconds(leader, "a")

    change(leader, home, "restore", "skip")
    finish(leader, move(leader, "a", home))
    finish(leader, move(leader, "b", home))
    with waiting_at(leader, "migrate:stopped", lambda: move(leader, "b", leader)) as request:
        evacuation = change(leader, home, "evacuate", wait=False)
        wait_until(lambda: 'Waiting to stop "a"' in str(leader.rest.get(f"/1.0/operations/{evacuation['id']}")),
                   SECONDS, "the evacuation to wait for the move")
    finish(leader, request)
    finish(leader, evacuation)


@test(180)
def relocation_restarts_a_crash_during_the_copy():
    leader, home = create_cluster(2)
    launch(home, "c1", "boot.autorestart=true", "volumes.follow=true")
    leader.covey("storage", "volume", "create", "default", "data", "--target", home.name)
    leader.covey("config", "device", "add", "c1", "data", "disk", "pool=default", "source=data", "path=/data")
    pid = pid_of(leader, "c1")
    with waiting_at(leader, "move:passed", lambda: move(leader, "c1", leader)) as operation:
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: pid_of(leader, "c1") not in (pid, 0, -1) and where(leader, "c1") == (home.name, "Running"),
                   30, "the restart")
        leader.covey("exec", "c1", "--", "sh", "-c", "echo later | tee /root/file /data/file")
    finish(leader, operation)
    assert where(leader, "c1") == (leader.name, "Running")
    assert leader.covey("exec", "c1", "--", "cat", "/root/file", "/data/file").stdout == "later\n" * 2


main()
