"""Autostart selects its instances when the daemon starts, but reaches some of them much later."""
import os
import signal

from harness import Cluster, main, needs_covey, test, wait_until

SECONDS = 120
DELAY_SECONDS = 20
IMAGE = {"type": "image", "alias": "busybox"}
ALWAYS = {"boot.autostart": "true"}


def create(member, name, config):
    member.rest.post(f"/1.0/instances?target={member.name}", {
        "name": name, "source": IMAGE, "config": {"boot.host_shutdown_action": "force-stop", **config}})


def set_state(member, name, action):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, "force": True})


def status(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")["status"]


@test(400, cost="costly")
def late_autostart():
    """Autostart skips an instance that a user has started, stopped, moved or deleted since its selection."""
    needs_covey("LXD starts every instance that it has selected")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    special = {"first": {"boot.autostart.priority": "1", "boot.autostart.delay": str(DELAY_SECONDS)},
               "last": {"boot.autostart.priority": "-1"}, "always": ALWAYS, "rebuilt": ALWAYS, "stopped-before": ALWAYS}
    expected = {"stopped": "Stopped", "always": "Stopped", "started": "Running", "moved": "Stopped",
                "replaced": "Stopped", "rebuilt": "Running", "stopped-before": "Running", "halted": "Stopped"}
    for name in ("first", "deleted", "last", *expected):
        create(host, name, special.get(name, {}))
        set_state(host, name, "start")
    set_state(host, "stopped-before", "stop")
    host.expected_down = True
    host.admin("shutdown")
    host.stop().start(wait=False)  # the daemon is ready only after autostart
    wait_until(lambda: status(leader, "first") == "Running", SECONDS, "the first start")

    for name in ("stopped", "always"):
        set_state(leader, name, "start")
        set_state(leader, name, "stop")
    set_state(leader, "started", "start")
    set_state(leader, "halted", "start")
    os.kill(leader.rest.get("/1.0/instances/halted/state")["pid"], signal.SIGKILL)
    leader.rest.post(f"/1.0/instances/moved?target={leader.name}", {"name": "moved", "migration": True})
    leader.rest.delete("/1.0/instances/deleted")
    leader.rest.delete("/1.0/instances/replaced")
    create(host, "replaced", {})
    leader.rest.post("/1.0/instances/rebuilt/rebuild", {"source": IMAGE})

    wait_until(lambda: status(leader, "last") == "Running", SECONDS, "the end of autostart")
    found = {name: status(leader, name) for name in expected}
    assert found == expected, found
    warnings = [one for one in leader.rest.get("/1.0/warnings?recursion=1") if "autostart" in one["type"]]
    assert not warnings, warnings


main()
