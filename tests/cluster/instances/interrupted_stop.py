"""A daemon dies after it has passed a stop to the container, and before the stop is recorded."""
import os

from harness import Cluster, main, needs_covey, test, wait_until

# Ends after the request to halt, but not before the test allows it.
INIT = """#!/bin/sh
trap 'touch $0.asked; until [ -e /mnt/release ]; do sleep 0.1; done; exit' PWR
touch $0.up
while :; do sleep 600 & wait; done
"""
SECONDS = 120


def launch(member, name, share, config):
    with open(f"{share}/{name}", "w", encoding="ascii") as file:
        file.write(INIT)
    os.chmod(f"{share}/{name}", 0o755)
    member.rest.post(f"/1.0/instances?target={member.name}", {
        "name": name, "source": {"type": "image", "alias": "busybox"},
        "config": {"raw.lxc": f"lxc.init.cmd=/mnt/{name}", **config},
        "devices": {"share": {"type": "disk", "source": share, "path": "/mnt"}}})
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    wait_until(lambda: os.path.exists(f"{share}/{name}.up"), SECONDS, f"the init of {name}")
    return state(member, name)["pid"]


def state(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")


def power(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.last_state.power"]


@test(400)
def interrupted_stop():
    """Autostart does not undo the stop. It does complete a restart, and resumes after a later host shutdown.
    The leader records the stop, so that it also holds after a move or a rename."""
    needs_covey("LXD starts the instance again")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    share = f"{host.dir}.share"
    os.mkdir(share)
    os.chmod(share, 0o777)
    requests = {"plain": ("stop", {}), "service": ("stop", {"boot.autorestart": "true"}),
                "moved": ("stop", {}), "renamed": ("stop", {}),
                "last": ("restart", {"boot.autostart.priority": "-1"})}
    pids = [launch(host, name, share, config) for name, (_, config) in requests.items()]
    operations = [leader.rest.put(f"/1.0/instances/{name}/state", {"action": action, "timeout": 300}, wait=False)["id"]
                  for name, (action, _) in requests.items()]
    wait_until(lambda: all(os.path.exists(f"{share}/{name}.asked") for name in requests), SECONDS, "the halt signals")
    host.kill()
    open(f"{share}/release", "wb").close()
    wait_until(lambda: not any(os.path.exists(f"/proc/{pid}") for pid in pids), SECONDS, "the containers exit")
    wait_until(lambda: not {one["id"] for one in leader.rest.get("/1.0/operations?recursion=1").get("running", [])}
               & set(operations), SECONDS, "the operations fail")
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
