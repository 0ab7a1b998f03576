"""A user's stop has reached the container but not the database, for example because the daemon died in between."""
import os
import time

from harness import Cluster, main, needs_covey, test, wait_until
from slow_guests import SECONDS, launch, make_share, power, request_halt, state, wait_for_end

RENEWALS_SECONDS = 2  # Each renewal of the lease restarts one instance, in no fixed order.


def lose_record_of_stop(member, name):
    """Clients may set this key. It does not change the desired state."""
    member.rest.patch(f"/1.0/instances/{name}", {"config": {"volatile.last_state.power": "RUNNING"}})


@test(400, cost="long")
def interrupted_stop():
    """Autostart does not undo the stop. It does complete a restart, and resumes after a later host shutdown.
    The leader records the stop, so that it also holds after a move or a rename."""
    needs_covey("LXD starts the instance again")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    share = make_share(host)
    requests = {"plain": ("stop", {}), "service": ("stop", {"boot.autorestart": "true"}),
                "moved": ("stop", {}), "renamed": ("stop", {}),
                "last": ("restart", {"boot.autostart.priority": "-1"})}
    pids = [launch(host, name, share, config) for name, (_, config) in requests.items()]
    operations = request_halt(leader, share, {name: action for name, (action, _) in requests.items()})
    host.kill()
    open(f"{share}/release", "wb").close()
    wait_for_end(leader, operations, pids)
    host.start()
    wait_until(lambda: state(host, "last")["status"] == "Running", SECONDS, "the end of autostart")
    assert [state(host, name)["status"] for name in ("plain", "service")] == ["Stopped", "Stopped"]
    leader.rest.post(f"/1.0/instances/moved?target={leader.name}", {"name": "moved", "migration": True})
    leader.rest.post("/1.0/instances/renamed", {"name": "new-name"})
    assert [power(leader, name) for name in ("moved", "new-name")] == ["STOPPED", "STOPPED"]
    wait_until(lambda: power(leader, "plain") == power(leader, "service") == "STOPPED", SECONDS, "the records")
    assert state(host, "service")["status"] == "Stopped"

    os.unlink(f"{share}/plain.up")
    host.rest.put("/1.0/instances/plain/state", {"action": "start"})
    wait_until(lambda: os.path.exists(f"{share}/plain.up"), SECONDS, "the init of plain")
    host.rest.put("/1.0/instances/last/state", {"action": "stop", "force": True})
    host.expected_down = True
    host.admin("shutdown")
    host.stop().start()
    wait_until(lambda: state(host, "plain")["status"] == "Running", SECONDS, "a start after the host's shutdown")


@test(300, cost="costly")
def unreported_stop():
    """An operation that overtakes the member's report of a stop records the stop itself."""
    needs_covey("LXD does not record a user's stop on the host")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    share = make_share(host)
    for name in ("moved", "renamed", "evacuated"):
        launch(host, name, share, {"cluster.evacuate": "stop"})
        leader.rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "force": True})
    lose_record_of_stop(leader, "moved")
    leader.rest.post(f"/1.0/instances/moved?target={leader.name}", {"name": "moved", "migration": True})
    lose_record_of_stop(leader, "renamed")
    leader.rest.post("/1.0/instances/renamed", {"name": "new-name"})
    lose_record_of_stop(leader, "evacuated")
    for action in ("evacuate", "restore"):
        leader.rest.post(f"/1.0/cluster/members/{host.name}/state", {"action": action})
    found = {name: (state(leader, name)["status"], power(leader, name)) for name in ("moved", "new-name", "evacuated")}
    assert set(found.values()) == {("Stopped", "STOPPED")}, found


@test(200)
def earlier_stop_deletes_nothing():
    """An instance that a user made persistent and stopped is kept when its earlier record is restored."""
    needs_covey("LXD does not record a user's stop on the host")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    launch(member, "kept", make_share(member), {}, ephemeral=True)
    member.rest.patch("/1.0/instances/kept", {"ephemeral": False})
    member.rest.put("/1.0/instances/kept/state", {"action": "stop", "force": True})
    member.rest.patch("/1.0/instances/kept", {"ephemeral": True})
    lose_record_of_stop(member, "kept")
    member.stop().start()
    wait_until(lambda: power(member, "kept") == "STOPPED", SECONDS, "the report")
    assert member.rest.get("/1.0/instances") == ["/1.0/instances/kept"]


@test(300, cost="long")
def slow_stop_is_final():
    """The host waits only three seconds for a stop without a time limit. It still knows that a user requested it."""
    needs_covey("LXD does not record a user's stop on the host")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    share = make_share(host)
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "300"}})  # for the update while it is down
    pid = launch(host, "slow", share, {"boot.autorestart": "true"})
    operation = leader.rest.put("/1.0/instances/slow/state", {"action": "stop", "timeout": -1}, wait=False)["id"]
    wait_until(lambda: os.path.exists(f"{share}/slow.asked"), SECONDS, "the halt signal")
    wait_until(lambda: state(host, "slow")["status"] == "Running", SECONDS, "the end of the host's wait")
    open(f"{share}/release", "wb").close()
    wait_for_end(leader, {operation}, [pid])
    host.stop()
    lose_record_of_stop(leader, "slow")
    os.unlink(f"{share}/slow.up")
    host.start()
    wait_until(lambda: power(leader, "slow") == "STOPPED" or os.path.exists(f"{share}/slow.up"), SECONDS, "the report")
    assert state(host, "slow")["status"] == "Stopped"


@test(300, cost="slow")
def stop_outlasts_lease():
    """The watchdog kills replicated instances when their lease expires. The next daemon restarts them, except those
    that a user was stopping."""
    needs_covey("LXD has no replicas")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    leader.covey("cluster", "set", leader.name, "scheduler.instance=manual")  # no replica, and therefore no failover
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    share = make_share(host)
    pids = [launch(host, name, share, {"replica.members": "1", "boot.autostart": "false"})
            for name in ("first", "second")]
    operations = request_halt(leader, share, {"first": "stop"})
    host.kill()
    wait_for_end(leader, operations, pids)
    host.start()
    wait_until(lambda: state(host, "second")["status"] == "Running", SECONDS, "the restart")
    time.sleep(RENEWALS_SECONDS)
    assert state(host, "first")["status"] == "Stopped"


@test(200)
def interrupted_start_then_evacuation():
    """An evacuation's stop is not taken for a user's, even if the start of the instance was never recorded."""
    needs_covey("LXD does not record a user's stop on the host")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    leader.rest.post(f"/1.0/instances?target={host.name}", {
        "name": "c", "source": {"type": "image", "alias": "busybox"},
        "config": {"cluster.evacuate": "stop", "boot.host_shutdown_timeout": "1"}})
    leader.rest.put("/1.0/instances/c/state", {"action": "start"})
    leader.rest.patch("/1.0/instances/c", {"config": {"volatile.last_state.power": "STOPPED"}})
    assert power(leader, "c") == "STOPPED"
    for action, status in (("evacuate", "Stopped"), ("restore", "Running")):
        leader.rest.post(f"/1.0/cluster/members/{host.name}/state", {"action": action})
        assert state(leader, "c")["status"] == status, action


main()
