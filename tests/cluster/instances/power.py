"""The desired power state: a user's stop holds, and a running instance returns."""
import os
import re
import signal

from harness import main, needs_covey, refused, test, wait_until
from host_cluster import HostCluster
from slow_guests import SECONDS, launch, make_share, power, request_halt, state, wait_for_end

LAST = {"boot.autostart.priority": "-1", "boot.host_shutdown_action": "force-stop", "boot.host_shutdown_timeout": "0"}

# Delays a start while NAME.hold exists, and makes it fail once if NAME.fail exists.
HOOK = """#!/bin/sh
touch $0.waits
while [ -e $0.hold ]; do sleep 0.1; done
! rm $0.fail
"""


def act(member, name, action, **fields):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, **fields})


def statuses(member, *names):
    return {name: state(member, name)["status"] for name in names}


def begin(member, name, action, query="", **fields):
    return member.rest.put(f"/1.0/instances/{name}/state{query}", {"action": action, **fields}, wait=False)["id"]


def outcome(member, operation):
    return member.rest.get(f"/1.0/operations/{operation}/wait")["err"]


def desired(member, *names):
    """Reads the column, because it decides what the next boot or failover starts."""
    query = "SELECT 'state:' || name || ':' || power FROM instances"
    found = dict(re.findall(r"state:([\w-]+):(\w+)", str(member.admin("sql", "global", query))))
    return {name: found[name] for name in names}


def held_instance(name, share):
    """Returns the request for an instance whose start waits for release_start()."""
    with open(f"{share}/{name}", "w", encoding="ascii") as file:
        file.write(HOOK)
    os.chmod(f"{share}/{name}", 0o755)
    open(f"{share}/{name}.hold", "wb").close()
    return {"name": name, "source": {"type": "image", "alias": "busybox"},
            "config": {"raw.lxc": f"lxc.hook.pre-start={share}/{name}"}}


def wait_for_hooks(share, *names):
    wait_until(lambda: all(os.path.exists(f"{share}/{name}.waits") for name in names), SECONDS, "the hooks")


def release_start(share, name, fails=False):
    if fails:
        open(f"{share}/{name}.fail", "wb").close()
    os.unlink(f"{share}/{name}.hold")


def check_busy_requests(leader, share):
    """A request that never gets the instance does not change the outcome of the one that has it."""
    pid = launch(leader, "halting", share, {})
    holders = request_halt(leader, share, {"halting": "stop"})
    for name in ("rising", "failing"):
        leader.rest.post(f"/1.0/instances?target={leader.name}", held_instance(name, share))
        holders.add(begin(leader, name, "start"))
    wait_for_hooks(share, "rising", "failing")
    late = [begin(leader, "halting", "start"), begin(leader, "rising", "start"), begin(leader, "failing", "stop")]
    for operation in late:
        assert "busy" in outcome(leader, operation)
    os.kill(pid, signal.SIGKILL)
    release_start(share, "rising")
    release_start(share, "failing", fails=True)
    wait_for_end(leader, holders, [pid])
    found = desired(leader, "halting", "rising", "failing")
    assert found == {"halting": "stopped", "rising": "running", "failing": "failed"}, found
    leader.rest.delete("/1.0/instances/failing")


def check_resumed_starts(leader, share):
    """The leader dies during a start of all instances and a launch. Users have stopped an instance that the request
    has started, one that was running already, and the new one."""
    shared = {"features.images": "false", "features.profiles": "false"}
    leader.rest.post("/1.0/projects", {"name": "p", "config": shared})
    leader.rest.post(f"/1.0/instances?target={leader.name}", held_instance("held", share))
    operations = {leader.rest.put("/1.0/instances", {"state": {"action": "start"}}, wait=False)["id"]}
    request = held_instance("new", share) | {"start": True}
    operations.add(leader.rest.post(f"/1.0/instances?target={leader.name}&project=p", request, wait=False)["id"])
    wait_for_hooks(share, "held", "new")
    wait_until(lambda: power(leader, "halting") == "RUNNING", SECONDS, "the start")
    for name in ("halting", "rising"):
        act(leader, name, "stop", force=True)
    operations.add(begin(leader, "new", "stop", "?project=p", force=True))
    leader.kill()
    for name in ("held", "new"):
        release_start(share, name, fails=True)
    leader.start()
    for operation in operations:
        outcome(leader, operation)
    found = desired(leader, "halting", "rising", "new")
    assert set(found.values()) == {"stopped"}, found
    assert statuses(leader, "halting", "rising") == {"halting": "Stopped", "rising": "Stopped"}


def check_interrupted_stops(leader, host, share):
    """The daemon dies during the stops, and its host loses its records, as in a power failure."""
    configs = {"plain": {}, "always": {"boot.autostart": "true", "boot.host_shutdown_action": "force-stop"}}
    pids = [launch(host, name, share, config) for name, config in configs.items()]
    pids.append(launch(host, "brief", share, {}, ephemeral=True))
    operations = request_halt(leader, share, dict.fromkeys(("plain", "always", "brief"), "stop"))
    operations |= request_halt(leader, share, {"last": "restart"})
    pids.append(state(leader, "last")["pid"])
    host.kill()
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    wait_for_end(leader, operations, pids)
    for name in (*configs, "brief"):
        os.unlink(f"{host.dir}/containers/{name}/final-stop")
    host.start()
    wait_until(lambda: state(leader, "last")["status"] == "Running", SECONDS, "the end of autostart")
    assert statuses(leader, *configs) == {"plain": "Stopped", "always": "Stopped"}
    wait_until(lambda: power(leader, "plain") == "STOPPED", SECONDS, "the record of the stop")
    wait_until(lambda: "/1.0/instances/brief" not in leader.rest.get("/1.0/instances"), SECONDS, "the deletion")


def check_absent_member(leader, host):
    """A request that fails changes nothing, unless its error says that it is recorded and will be carried out."""
    project, path = "?project=absent", "/1.0/instances/{}/state?project=absent"
    leader.rest.post("/1.0/projects", {"name": "absent", "config": {"features.images": "false",
                                                                    "features.profiles": "false"}})
    for name in ("asked", "serving", "resting"):
        leader.rest.post(f"/1.0/instances{project}&target={host.name}", {
            "name": name, "source": {"type": "image", "alias": "busybox"}, "start": name != "resting"})
    host.pause()
    operation = begin(leader, "serving", "stop", project)
    host.kill()
    assert "recorded" not in outcome(leader, operation) and desired(leader, "serving") == {"serving": "running"}
    host.start()
    wait_until(lambda: leader.rest.get(path.format("asked"))["status"] == "Running", SECONDS, "the member's return")
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10"}})
    host.crash_at("stop:begun")
    error = refused(400, host.name, leader.rest.put, path.format("asked"), {"action": "stop"})
    for name, action in (("serving", "stop"), ("serving", "restart"), ("serving", "freeze"), ("resting", "start")):
        refused((400, 503), host.name, leader.rest.put, path.format(name), {"action": action})
    refused(400, host.name, leader.rest.put, f"/1.0/instances{project}", {"state": {"action": "stop"}})
    wait_until(lambda: leader.members()[host.name]["status"] == "Offline", SECONDS, "the offline member")
    for action in ("stop", "start", "restart", "freeze", "unfreeze"):
        refused(400, "is offline", leader.rest.put, f"/1.0/instances{project}", {"state": {"action": action}})
    found = desired(leader, "asked", "serving", "resting")
    assert found == {"asked": "stopping", "serving": "running", "resting": "off"}, found
    assert "the stop is recorded" in error.text, error.text
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": ""}})
    host.revive()
    wait_until(lambda: desired(leader, "asked") == {"asked": "stopped"}, SECONDS, "the recorded stop")
    found = [leader.rest.get(path.format(name))["status"] for name in ("asked", "serving", "resting")]
    assert found == ["Stopped", "Running", "Stopped"], found
    leader.rest.put(path.format("serving"), {"action": "stop", "force": True})
    for name in ("asked", "serving", "resting"):
        leader.rest.delete(f"/1.0/instances/{name}{project}")


def check_slow_shutdown(leader, host, share):
    pid = launch(host, "slow", share, {"boot.autorestart": "true"})
    refused(400, "still running", act, leader, "slow", "stop", timeout=1)
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: power(leader, "slow") == "STOPPED" or state(leader, "slow")["pid"] not in (0, pid), SECONDS,
               "the report of the exit")
    assert state(leader, "slow")["status"] == "Stopped"


def check_evacuation(leader, host):
    """An instance whose stop has timed out still runs, so it returns. A stopped one does not, despite autostart."""
    refused(400, "still running", act, leader, "last", "stop", timeout=1)
    leader.rest.patch("/1.0/instances/always", {"config": {"cluster.evacuate": "migrate"}})
    for action, last in (("evacuate", "Stopped"), ("restore", "Running")):
        leader.rest.post(f"/1.0/cluster/members/{host.name}/state", {"action": action, "allow_stop": True})
        assert statuses(leader, "always", "last") == {"always": "Stopped", "last": last}, action


def check_boot(leader, host):
    """The database is older than the host's generations, as after a restore from a backup."""
    leader.admin("sql", "global", "UPDATE instances SET power_generation = 1 WHERE name = 'last'")
    host.expected_down = True
    host.admin("shutdown")
    host.stop().start()
    wait_until(lambda: state(leader, "last")["status"] == "Running", SECONDS, "the end of autostart")
    assert statuses(leader, "plain", "always") == {"plain": "Stopped", "always": "Running"}


def check_ephemeral_stop(leader, share):
    """The leader dies after it has deleted the instance, and the next one resumes the operation."""
    launch(leader, "gone", share, {}, ephemeral=True)
    request = {"action": "stop", "timeout": -1}
    operation = leader.rest.put("/1.0/instances/gone/state", request, wait=False)["id"]
    leader.crash_at("stop:done")
    open(f"{share}/release", "wb").close()
    leader.revive()
    result = leader.rest.get(f"/1.0/operations/{operation}/wait")
    assert result["status"] == "Success", result


@test(600, cost="costly")
def power_state():
    needs_covey("LXD starts an instance again after an interrupted stop")
    cluster = HostCluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    share = make_share(host)
    check_busy_requests(leader, share)
    check_resumed_starts(leader, share)
    if not cluster.single:
        check_absent_member(leader, host)
        launch(host, "last", share, LAST)
        check_interrupted_stops(leader, host, share)
        check_slow_shutdown(leader, host, share)
        check_evacuation(leader, host)
        check_boot(leader, host)
    check_ephemeral_stop(leader, share)


main()
