"""An instance that should run starts after its host's boot, whatever gets to it first."""
import concurrent.futures
import contextlib
import pathlib

import leftovers
from crashes import allow_crashes, crash_during, crash_environment, waiting_at
from harness import Cluster, main, needs_covey, test, wait_until

SECONDS = 90
VOLUME = "/1.0/storage-pools/default/volumes/custom/data"


def create_cluster():
    """The first member leads."""
    needs_covey("crash points, and the desired power state")
    cluster = Cluster(3, formed=False)
    allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    return cluster


def launch(member, name, *settings):
    member.covey("launch", "busybox", name, "--target", member.name, *(f"-c{one}" for one in settings))


def status(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["status"]


def wait_for_start(member, name):
    wait_until(lambda: status(member, name) == "Running", SECONDS, f"the start of {name}")


def wait_for_log(member, text, seconds=SECONDS):
    wait_until(lambda: text in pathlib.Path(member.logfile).read_text(encoding="utf-8"), seconds, f"{text} in the log")


def boot_with_delay(host, seconds):
    """Returns when the host's instances are waiting for their start."""
    launch(host, "first", "boot.autostart.priority=9", f"boot.autostart.delay={seconds}")
    leftovers.power_off(host)
    host.start(wait=False)
    wait_for_log(host, "autostart instance=first")


@test(180, cost="long")
def boot_start_follows_an_earlier_move():
    """The requests arrive while the host is down, at a new leader that is waiting for the host's report."""
    host, asked, _ = create_cluster()
    launch(host, "first", "boot.autostart.priority=9", "boot.autostart.delay=600")
    expected = {"cold": "Running", "live": "Running", "stopped": "Stopped"}
    for name in expected:
        launch(host, name)
    host.covey("stop", "stopped", "--force")
    leftovers.power_off(host)
    wait_until(lambda: asked.covey("profile", "list", check=False).returncode == 0, SECONDS, "a new leader")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        moves = [pool.submit(asked.rest.post, f"/1.0/instances/{name}?target={asked.name}",
                             {"migration": True, "live": name == "live"}) for name in expected]
        host.start(wait=False)
    for move in moves:
        move.result()
    found = {name: status(asked, name) for name in expected}
    assert found == expected, found


def snapshot_in_progress(leader, name):
    return waiting_at(leader, "snapshot:made",
                      lambda: leader.rest.post(f"/1.0/instances/{name}/snapshots", {"name": "slow"}, wait=False))


def instance_problems(member):
    return [one["description"] for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "instance"]


@test(240)
def boot_start_waits_for_a_snapshot():
    leader, _, host = create_cluster()
    launch(host, "busy", "boot.autostart.priority=9")
    launch(host, "next")
    with snapshot_in_progress(leader, "busy"):
        leftovers.power_off(host)
        host.start()
        wait_for_log(host, "autostart instance=next")
        assert (status(leader, "busy"), status(leader, "next")) == ("Stopped", "Running")
        problems = instance_problems(leader)
        assert len(problems) == 1 and "start is waiting" in problems[0] and "snapshot" in problems[0], problems
        assert "busy running" in leader.covey("start", "busy", check=False).stderr
    wait_for_start(leader, "busy")
    assert not instance_problems(leader)
    warnings = leader.rest.get("/1.0/warnings?recursion=1")
    assert not [one for one in warnings if "autostart" in one["type"]], warnings


@test(240, cost="long")
def boot_start_that_waits_yields_to_a_stop():
    leader, _, host = create_cluster()
    launch(host, "busy")
    with snapshot_in_progress(leader, "busy"):
        leftovers.power_off(host)
        host.start()
        wait_for_log(host, "waiting for another operation")
        leader.rest.put("/1.0/instances/busy/state", {"action": "stop", "force": True}, wait=False)
    wait_until(lambda: not leader.rest.get("/1.0/operations").get("running"), SECONDS, "the end of the operations")
    assert status(leader, "busy") == "Stopped"


@test(300, cost="long")
def boot_start_that_waits_follows_a_resumed_restore():
    leader, other, host = create_cluster()
    allow_crashes(other).restart()
    host.extra_environment |= crash_environment(other)  # either of them may lead next
    launch(host, "db")
    leader.covey("storage", "volume", "create", "default", "data", "--target", host.name)
    leader.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    leader.rest.post("/1.0/instances/db/snapshots", {"name": "empty", "disk_volumes_mode": "all-exclusive"})
    leader.covey("exec", "db", "--", "touch", "/root/later", "/data/later")
    boot_with_delay(host, 10)
    request = {"restore": "empty", "restore_disk_volumes_mode": "all-exclusive"}
    with waiting_at(leader, "restore:done", lambda: other.rest.put("/1.0/instances/db", request, wait=False)):
        wait_for_log(host, "waiting for another operation")
        with waiting_at(other, "restore:unlocked", leader.kill):
            wait_until(lambda: "start is waiting" in str(instance_problems(other)), SECONDS, "the start to yield")
    wait_for_start(other, "db")
    assert other.covey("exec", "db", "--", "find", "/root", "/data", "-name", "later").stdout == ""


@test(300, cost="long")
def boot_start_skips_partly_restored_volumes():
    """The resumed restore fails, because a snapshot has overtaken it. With two members, the first always leads."""
    needs_covey("crash points")
    leader, host = cluster = Cluster(2)
    for member in cluster:
        allow_crashes(member).restart()
    cluster.import_image()
    launch(host, "db", "boot.autostart.priority=9")
    launch(host, "next")
    leader.covey("storage", "volume", "create", "default", "data", "--target", host.name)
    leader.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    leader.rest.post("/1.0/instances/db/snapshots", {"name": "empty", "disk_volumes_mode": "all-exclusive"})
    leader.covey("exec", "db", "--", "touch", "/root/later", "/data/later")
    request = {"restore": "empty", "restore_disk_volumes_mode": "all-exclusive"}
    crash_during(leader, "restore:done", leader.rest.put, "/1.0/instances/db", request)
    with contextlib.ExitStack() as snapshot:
        with waiting_at(leader, "restore:unlocked", leader.start):
            snapshot.enter_context(waiting_at(
                host, "volume:filled", lambda: leader.rest.post("/1.0/instances/db/snapshots", {}, wait=False)))
        failed = wait_until(lambda: leader.rest.get("/1.0/operations?recursion=1")["failure"], SECONDS, "the failure")
    wait_until(lambda: not leader.rest.get("/1.0/operations").get("running"), SECONDS, "the end of the snapshot")
    leftovers.power_off(host)
    host.start()
    wait_for_log(host, "autostart instance=next")
    assert status(leader, "db") == "Stopped"
    assert "repeat the restore" in failed[0]["err"], failed

    leader.rest.put("/1.0/instances/db", request)
    leader.covey("start", "db")
    assert leader.covey("exec", "db", "--", "find", "/root", "/data", "-name", "later").stdout == ""


@test(240, cost="long")
def boot_start_that_waits_for_a_volume():
    leader, _, host = create_cluster()
    launch(host, "db")
    leader.covey("storage", "volume", "create", "default", "data", "--target", host.name)
    leader.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    leader.rest.post(f"{VOLUME}/snapshots", {"name": "empty"})
    boot_with_delay(host, 10)
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
            leader, "volume:restored",
            lambda: pool.submit(leader.covey, "storage", "volume", "restore", "default", "data", "empty")) as restore:
        wait_for_log(host, "autostart instance=db")
    restore.result()
    wait_for_start(leader, "db")


@test(400, cost="long")
def boot_start_that_waits_for_a_backup():
    """A backup holds the instance only on its host, where a start gives up after 90 seconds."""
    leader, _, host = create_cluster()
    launch(host, "db")
    boot_with_delay(allow_crashes(host), 10)
    with waiting_at(host, "quiesce:paused",
                    lambda: leader.rest.post("/1.0/instances/db/backups", {"name": "slow"}, wait=False)):
        wait_for_log(host, "autostart instance=db", 2 * SECONDS)
        assert status(leader, "db") == "Stopped"
        assert "start is waiting" in str(instance_problems(leader))
    wait_for_start(leader, "db")


@test(300, cost="long")
def boot_start_that_waits_for_a_quorum():
    *others, host = create_cluster()
    launch(host, "web")
    boot_with_delay(host, 10)
    for one in others:
        one.kill()
    wait_for_log(host, "autostart instance=web")
    for one in others:
        one.start(wait=False)
    others[0].wait_ready()
    wait_for_start(others[0], "web")


main()
