"""An operation stops an instance, and loses a member before it can start the instance again."""
import concurrent.futures
import os
import time

import leftovers
from background import SHORT_OFFLINE, speed_up
from crashes import allow_crashes, waiting_at
from exact_copies import sql
from harness import Cluster, main, needs_covey, test, wait_until
from s3_server import S3Server

SECONDS = 120
SWEEPS_SECONDS = 11  # two rounds of the leader's sweep


def create_cluster(size=3, config=None):
    """The first member leads."""
    needs_covey("crash points")
    cluster = Cluster(0, formed=False)
    for _ in range(size):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form(config=config)
    cluster.import_image()
    cluster[1].covey("profile", "set", "default", "boot.autostart=false", "boot.host_shutdown_timeout=0")
    return cluster


def launch(member, name, *settings):
    member.covey("launch", "busybox", name, "--target", member.name, *(f"-c{one}" for one in settings))


def instance(member, name):
    return member.rest.get(f"/1.0/instances/{name}")


def due_starts(member):
    return sql(member, "SELECT count(*) FROM instances_due_starts")[0][0]


def await_operations(member):
    wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), 3 * SECONDS, "the operations", every=0.5)


def await_running(member, *names):
    wait_until(lambda: all(instance(member, name)["status"] == "Running" for name in names), SECONDS, "the starts",
               every=0.5)
    await_operations(member)


def expect_to_stay_stopped(member, name):
    time.sleep(SWEEPS_SECONDS)  # nothing shows that a sweep has left an instance alone
    assert instance(member, name)["status"] == "Stopped" and due_starts(member) == 0


def move_to_dying_target(leader, target, name):
    request = {"migration": True, "live": False}
    with waiting_at(leader, "transfer:moved",
                    lambda: leader.rest.post(f"/1.0/instances/{name}?target={target.name}", request, wait=False)):
        target.kill()
    await_operations(leader)


def evacuate_dying_member(leader, host):
    """The other instances are stopped in place before "last" begins to move."""
    launch(host, "last", "boot.stop.priority=-1", "boot.autostart.priority=-1")
    with waiting_at(leader, "move:begun", lambda: leader.rest.post(
            f"/1.0/cluster/members/{host.name}/state", {"action": "evacuate"}, wait=False)):
        wait_until(lambda: [one["name"] for one in leader.rest.get("/1.0/instances?recursion=1")
                            if one["status"] == "Running"] == ["last"], SECONDS, "the stops")
        leftovers.power_off(host)
    await_operations(leader)


@test(300, cost="costly")
def due_start_follows_a_move_to_a_lost_target():
    leader, source, target = create_cluster()
    leader.covey("profile", "unset", "default", "boot.host_shutdown_timeout")
    leader.covey("project", "set", "default", "restricted=true")
    launch(source, "c1")
    leader.covey("exec", "c1", "--", "touch", "/root/kept")
    move_to_dying_target(leader, target, "c1")
    leader.kill()
    target.start()
    await_running(target, "c1")
    assert instance(target, "c1")["location"] == target.name and due_starts(target) == 0
    target.covey("exec", "c1", "--", "ls", "/root/kept")


@test(600, cost="long")
def due_start_of_a_restore_from_a_backup():
    leader, host, _ = cluster = create_cluster()
    leader.rest.patch("/1.0", {"config": S3Server(f"{cluster.prefix}.50").config("off")})
    launch(host, "c1")
    leader.covey("backup", "create", "off", "c1")
    leader.covey("exec", "c1", "--", "touch", "/root/later")
    with waiting_at(leader, "recover:stored", lambda: leader.rest.post(
            "/1.0/backup-targets/off/recover", {"source": "c1", "in_place": True}, wait=False)):
        host.kill()
    await_operations(leader)
    host.start()
    await_running(leader, "c1")
    assert leader.covey("exec", "c1", "--", "find", "/root", "-name", "later").stdout == ""


@test(600, cost="long")
def due_start_of_a_promoted_replica():
    speed_up()
    leader, *others, home, holder = create_cluster(5, SHORT_OFFLINE)
    for member in leader, *others:
        leader.covey("cluster", "set", member.name, "scheduler.instance=manual")
    launch(home, "c1", "replica.members=1")
    leader.covey("replica", "update", "c1")
    leftovers.power_off(home)
    wait_until(lambda: leader.members()[home.name]["status"] == "Offline", SECONDS, "an offline member")
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(leader, "takeover:over", lambda: pool.submit(
            leader.covey, "replica", "promote", "c1", "--force", "--host-is-off", seconds=3 * SECONDS, check=False)):
        assert due_starts(leader) == 1, "the next leader would not know of the start"
        holder.kill()
    await_operations(leader)
    holder.start()
    await_running(leader, "c1")
    assert instance(leader, "c1")["location"] == holder.name


@test(300, cost="long")
def due_start_is_not_restored_with_the_database():
    (member,) = create_cluster(1)
    launch(member, "c1")
    member.covey("cluster", "evacuate", member.name, "--force", "--allow-stop")
    assert due_starts(member) == 1
    member.admin("cluster", "backup", f"{member.dir}.backup")
    member.stop()
    member.admin("cluster", "restore", f"{member.dir}.backup", stdin="yes\n")
    member.start()
    assert due_starts(member) == 0


@test(400, cost="long")
def due_start_is_repeated_after_a_refusal():
    leader, source, target = create_cluster()
    directory = f"{source.dir}.share"
    os.mkdir(directory)
    for name in "wanted", "unwanted":
        launch(source, name)
        leader.covey("config", "device", "add", name, "share", "disk", f"source={directory}", "path=/mnt")
    for name in "unwanted", "wanted":
        move_to_dying_target(leader, target, name)
        os.rmdir(directory)
        target.start()
        wait_until(lambda name=name: any(f"covey start {name}" in one["fix"] and directory in one["description"]
                                         for one in leader.rest.get("/1.0/cluster/problems")), SECONDS, "the doctor")
        if name == "unwanted":
            leader.covey("stop", name, check=False)
        os.mkdir(directory)
    await_running(leader, "wanted")
    expect_to_stay_stopped(leader, "unwanted")


@test(400, cost="long")
def due_start_keeps_the_order_of_a_boot():
    leader, host, _ = create_cluster()
    launch(host, "db", "cluster.evacuate=stop", "boot.autostart.priority=9", "boot.autostart.delay=600")
    launch(host, "web", "cluster.evacuate=stop")
    evacuate_dying_member(leader, host)
    host.start(wait=False)
    await_running(leader, "db")
    time.sleep(SWEEPS_SECONDS)  # nothing shows that a sweep has left an instance alone
    assert instance(leader, "web")["status"] == "Stopped" and due_starts(leader) == 1
    wait_until(lambda: any("covey start web" in one["fix"] for one in leader.rest.get("/1.0/cluster/problems")),
               SECONDS, "the doctor")


@test(300, cost="long")
def due_start_is_cancelled_by_a_move_or_a_refusal():
    leader, host, third = create_cluster()
    for name in "c1", "c2":
        launch(host, name, "cluster.evacuate=stop")
    leader.covey("cluster", "evacuate", host.name, "--force")
    assert due_starts(leader) == 2
    leader.covey("rename", "c2", "renamed")
    leader.covey("move", "c1", "--target", third.name)
    expect_to_stay_stopped(leader, "c1")

    directory = f"{host.dir}.share"
    os.mkdir(directory)
    leader.covey("config", "device", "add", "c1", "share", "disk", f"source={directory}", "path=/mnt")
    leader.covey("start", "c1")
    with waiting_at(leader, "transfer:moved", lambda: leader.rest.post(
            f"/1.0/instances/c1?target={leader.name}", {"migration": True, "live": False}, wait=False)):
        os.rmdir(directory)
    await_operations(leader)
    os.mkdir(directory)
    expect_to_stay_stopped(leader, "c1")


@test(300, cost="long")
def due_start_is_cancelled_by_a_stop_while_the_member_is_down():
    leader, source, target = create_cluster()
    launch(source, "c1")
    move_to_dying_target(leader, target, "c1")
    assert due_starts(leader) == 1
    assert "the stop is recorded" in leader.covey("stop", "c1", check=False).stderr
    target.start()
    wait_until(lambda: due_starts(leader) == 0, SECONDS, "the end of the record", every=0.5)
    assert sql(leader, "SELECT power FROM instances") == [["stopped"]]
    assert instance(leader, "c1")["status"] == "Stopped"


@test(300, cost="long")
def due_start_is_not_delayed_by_a_hung_removal():
    leader, slow = create_cluster(2)
    for name, member in ("leftover", slow), ("near", slow), ("far", leader):
        leader.covey("init", "busybox", name, "--target", member.name)
    with waiting_at(slow, "delete:begun", lambda: sql(
            leader, "UPDATE instances SET phase = 2, ephemeral = 1 WHERE name = 'leftover'")):
        sql(leader, "UPDATE instances SET power = 'running' WHERE phase = 0")
        sql(leader, "INSERT INTO instances_due_starts SELECT id, 'ended' FROM instances WHERE phase = 0")
        await_running(leader, "far", "near")
        assert sql(leader, "SELECT name FROM instances WHERE phase = 2") == [["leftover"]]
    wait_until(lambda: not sql(leader, "SELECT name FROM instances WHERE phase = 2"), SECONDS, "the removal", every=0.5)


@test(300, cost="long")
def due_start_is_dropped_if_the_instance_still_runs():
    needs_covey("LXD does not repeat starts")
    (server,) = cluster = Cluster(1, formed=False)
    server.admin("init", "--auto", "--storage-backend=dir")
    server.covey("profile", "device", "remove", "default", "eth0", check=False)
    cluster.import_image()
    server.covey("launch", "busybox", "c1", "-cboot.autostart=false", "-craw.lxc=lxc.signal.halt=SIGWINCH")
    assert "still running" in server.covey("restart", "c1", "--timeout", "1", check=False).stderr
    assert due_starts(server) == 1
    wait_until(lambda: due_starts(server) == 0, SECONDS, "the end of the record", every=1)
    leftovers.power_off(server)
    server.start()
    expect_to_stay_stopped(server, "c1")


main()
