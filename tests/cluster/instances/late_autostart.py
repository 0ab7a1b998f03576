"""Autostart selects its instances when the daemon starts, but reaches some of them much later."""
from harness import Cluster, main, needs_covey, test, wait_until

SECONDS = 120
DELAY_SECONDS = 15


def set_state(member, name, action):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, "force": True})


def status(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")["status"]


@test(400)
def late_autostart():
    """Autostart skips an instance that a user has started, stopped, moved or deleted since it was selected."""
    needs_covey("LXD starts every instance that it has selected")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    special = {"first": {"boot.autostart.priority": "1", "boot.autostart.delay": str(DELAY_SECONDS)},
               "last": {"boot.autostart.priority": "-1"}, "always": {"boot.autostart": "true"}}
    for name in ("first", "stopped", "always", "started", "moved", "deleted", "last"):
        host.rest.post(f"/1.0/instances?target={host.name}", {
            "name": name, "source": {"type": "image", "alias": "busybox"},
            "config": {"boot.host_shutdown_action": "force-stop", **special.get(name, {})}})
        set_state(host, name, "start")
    host.expected_down = True
    host.admin("shutdown")
    host.stop().start(wait=False)  # the daemon is ready only after autostart
    wait_until(lambda: status(leader, "first") == "Running", SECONDS, "the first start")

    for name in ("stopped", "always"):
        set_state(leader, name, "start")
        set_state(leader, name, "stop")
    set_state(leader, "started", "start")
    leader.rest.post(f"/1.0/instances/moved?target={leader.name}", {"name": "moved", "migration": True})
    leader.rest.delete("/1.0/instances/deleted")

    wait_until(lambda: status(leader, "last") == "Running", SECONDS, "the end of autostart")
    found = {name: status(leader, name) for name in ("stopped", "always", "started", "moved")}
    assert found == {"stopped": "Stopped", "always": "Stopped", "started": "Running", "moved": "Stopped"}, found
    warnings = [one for one in leader.rest.get("/1.0/warnings?recursion=1") if "autostart" in one["type"]]
    assert not warnings, warnings


main()
