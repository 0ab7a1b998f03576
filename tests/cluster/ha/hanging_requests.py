"""A request that hangs ends with its member, and holds up no batch."""
import signal

import leftovers
import replicated
from background import SHORT_OFFLINE, speed_up
from hanging_guests import SECONDS, await_end, await_hang, hang_in, make_hang, outlast_host_wait, status_of
from harness import Cluster, main, needs_covey, test, wait_until
from replicated import locations

AT_A_TIME = 8  # instances that a request for all of them handles


def create_cluster(size, config=None):
    needs_covey("its jobs")
    cluster = Cluster(size, config=config)
    cluster.import_image()
    cluster[1].covey("profile", "set", "default", "boot.host_shutdown_timeout=1")
    return cluster


def launch(member, name, *settings):
    member.covey("launch", "busybox", name, "--target", member.name, *(f"-c{one}" for one in settings))


def change_member(asked, member, action):
    return asked.rest.post(f"/1.0/cluster/members/{member.name}/state", {"action": action}, wait=False)["id"]


def member_status(asked, member):
    return asked.rest.get(f"/1.0/cluster/members/{member.name}")["status"]


def await_running(asked, name, member):
    wait_until(lambda: locations(asked, "Running").get(name) == member.name, SECONDS, f"{name} on {member.name}")


@test(300, cost="costly")
def failover_takes_over_from_hanging_requests():
    needs_covey("replicas")
    cluster = replicated.start_cluster(replicated.HEALING)
    leader, lost = cluster.leader(), cluster.followers()[0]
    for name in ("a-restarts", "b-stops", "c-idle"):
        replicated.create(lost, name, count=1)
        leader.covey("start", name)
        leader.covey("replica", "update", name)
    replicated.settle(leader)
    restart, stop = hang_in(leader, "a-restarts", "restart"), hang_in(leader, "b-stops", "stop")
    outlast_host_wait()
    leftovers.power_off(lost)
    assert lost.name in await_end(leader, restart)["err"]
    assert "the stop is recorded" in await_end(leader, stop)["err"]
    wait_until(lambda: {"a-restarts", "c-idle"} == set(locations(leader, "Running"))
               and not leader.rest.get("/1.0/operations").get("running"), SECONDS, "the failover", every=0.5)
    assert lost.name not in locations(leader, "Running").values()


@test(200, cost="slow")
def calls_end_when_their_member_is_offline():
    """The connections of a frozen daemon stay open for longer than the threshold."""
    speed_up()
    cluster = create_cluster(3, SHORT_OFFLINE)
    leader, host = cluster.leader(), cluster.followers()[0]
    launch(host, "c1")
    stop = hang_in(leader, "c1", "stop", timeout=600)
    host.pause()
    error = await_end(leader, stop)["err"]
    host.resume()
    assert f"Cluster member {host.name} is offline" in error and "the stop is recorded" in error, error


@test(300, cost="costly")
def evacuation_and_restore_pass_a_busy_instance():
    leader, host = create_cluster(2, {"cluster.evacuation_parallelism": "1"})
    launch(host, "busy", "boot.autostart.priority=9")
    launch(host, "idle")
    restart = hang_in(leader, "busy", "restart")
    evacuation = change_member(leader, host, "evacuate")
    await_running(leader, "idle", leader)
    assert status_of(leader, evacuation) == "Running"
    leader.covey("operation", "delete", restart)
    assert await_end(leader, evacuation)["status"] == "Success"
    assert locations(leader, "Running") == {"busy": leader.name, "idle": leader.name}

    restart = hang_in(leader, "busy", "restart")
    restore = change_member(leader, host, "restore")
    await_running(leader, "idle", host)
    leader.covey("operation", "delete", restore)
    assert await_end(leader, restore)["status"] == "Cancelled"
    assert member_status(leader, host) == "Online" and status_of(leader, restart) == "Running"
    leader.covey("restart", "--force", "busy")
    assert await_end(leader, restart)["status"] == "Cancelled"
    leader.covey("cluster", "restore", host.name, "--force")
    assert locations(leader, "Running") == {"busy": host.name, "idle": host.name}


@test(300, cost="long")
def rebalance_passes_a_busy_instance():
    leader, host = create_cluster(2, {"cluster.evacuation_parallelism": "1"})
    for number in range(4):
        launch(host, f"c{number}")
    busy, idle = (move["instance"] for move in leader.rest.get("/1.0/cluster/rebalance")["moves"])
    restart = hang_in(leader, busy, "restart")
    rebalance = leader.rest.post("/1.0/cluster/rebalance", {}, wait=False)["id"]
    await_running(leader, idle, leader)
    assert status_of(leader, restart) == "Running" and locations(leader)[busy] == host.name
    leader.covey("operation", "delete", restart)
    assert await_end(leader, rebalance)["status"] == "Success"
    assert sorted(locations(leader, "Running").values()) == [leader.name] * 2 + [host.name] * 2


@test(300, cost="costly")
def cancelled_evacuation_returns_its_member_to_service():
    leader, host = create_cluster(2)
    launch(host, "busy")
    launch(host, "moves")
    launch(host, "stays", "cluster.evacuate=stop")
    restart = hang_in(leader, "busy", "restart")
    evacuation = change_member(leader, host, "evacuate")
    wait_until(lambda: locations(leader, "Running") == {"busy": host.name, "moves": leader.name}, SECONDS, "the others")
    leader.covey("operation", "delete", evacuation)
    assert await_end(leader, evacuation)["status"] == "Cancelled"
    assert member_status(leader, host) == "Online" and status_of(leader, restart) == "Running"
    assert locations(leader, "Running") == {"busy": host.name, "moves": leader.name, "stays": host.name}


@test(300, cost="costly")
def stop_of_all_and_shutdown_pass_hanging_guests():
    (member,) = create_cluster(1)
    hanging = [f"c{number}" for number in range(AT_A_TIME)]
    for name in [*hanging, "last"]:
        launch(member, name)
    for name in hanging:
        make_hang(member, name)
    stop = member.rest.put("/1.0/instances", {"state": {"action": "stop", "timeout": -1}}, wait=False)["id"]
    wait_until(lambda: locations(member, "Stopped").keys() == {"last"}, SECONDS, "the stop of the last instance")
    member.covey("restart", "--force", hanging[0])
    await_hang(member, hanging[1])
    assert status_of(member, stop) == "Running"
    member.stop(signal.SIGTERM)  # within a fraction of core.shutdown_timeout
    assert member.process.returncode == 0


main()
