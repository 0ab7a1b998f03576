"""Evacuating a member and restoring it (spec/placement.md 7, 8): by every policy, with refusals, failures, and deaths on the way."""
import os

import harness
from harness import Cluster, RestError, execute, main, refused, test, wait_until

OPERATION_SECONDS = 120


def launch(cluster, name, member, config=None, start=True, **more):
    cluster[1].rest.post(f"/1.0/instances?target={member.name}", {
        "name": name, "source": {"type": "image", "alias": "busybox"}, "config": {"boot.host_shutdown_timeout": "5"} | (config or {}), **more})
    if start:
        cluster[1].rest.put(f"/1.0/instances/{name}/state", {"action": "start"})


def where(member):
    """Instance name -> (location, status) as one member tells."""
    return {one["name"]: (one["location"], one["status"]) for one in member.rest.get("/1.0/instances?recursion=1")}


def change(asked, member, action, mode="", **options):
    return asked.rest.post(f"/1.0/cluster/members/{member.name}/state", {"action": action, "mode": mode, "allow_stop": True}, timeout=OPERATION_SECONDS, **options)


def status(asked, member):
    record = asked.members()[member.name]
    return record["status"], record["message"]


@test(240, cost="long")
def evacuate_in_place():
    """--action stop moves nothing; meanwhile the member refuses work and starts nothing, its own restart included."""
    cluster = Cluster(3)
    cluster.import_image()
    source, other = cluster[2], cluster[3]
    launch(cluster, "c1", source)
    launch(cluster, "c2", source, start=False)
    launch(cluster, "e1", source, ephemeral=True)
    before = where(other)
    assert before == {"c1": ("node2", "Running"), "c2": ("node2", "Stopped"), "e1": ("node2", "Running")}, before
    refused(400, 'Unknown action "fly"', change, other, source, "fly")
    refused(400, 'Invalid evacuation mode: "fly"', change, other, source, "evacuate", "fly")
    refused(400, 'Invalid restore mode "stop"', change, other, source, "restore", "stop")
    refused(404, "Cluster member not found", other.rest.post, "/1.0/cluster/members/nobody/state", {"action": "evacuate"})
    refused(400, "Cluster member is already restored", change, other, source, "restore")
    assert where(other) == before
    load = other.rest.get(f"/1.0/cluster/members/{source.name}/state")
    assert load["storage_pools"]["default"]["space"]["total"] > load["storage_pools"]["default"]["space"]["used"] > 0, load
    info = load["sysinfo"]
    assert len(info["load_averages"]) == 3 and info["total_ram"] > info["free_ram"] > 0 and info["uptime"] > 0 and info["processes"] > 0, info
    events = other.events()
    change(other, source, "evacuate", "stop")
    events.wait_for(lambda event: event["metadata"].get("action") == "cluster-member-evacuated", 10, "the event")
    told = [event["metadata"].get("source") or str(event["metadata"].get("metadata")) for event in events.matching(lambda event: True)]
    assert told.index("/1.0/instances/c1") < next(at for at, text in enumerate(told) if 'Stopping "e1"' in text), told  # at once
    for member in cluster:
        assert status(member, source) == ("Evacuated", "Unavailable due to maintenance"), member.members()
    stopped = {name: ("node2", "Stopped") for name in before}
    assert where(other) == stopped, where(other)
    refused(400, "Cluster member is already evacuated", change, other, source, "evacuate")
    refused(403, "Cluster member is evacuated", launch, cluster, "c3", source)
    for action in ("start", "restart", "freeze"):
        refused(403, "Cluster member is evacuated", other.rest.put, "/1.0/instances/c1/state", {"action": action})
    if not harness.peer_is_lxd():
        assert f'"covey cluster restore {source.name}"' in other.covey("start", "c1", check=False).stderr
    source.restart()
    token = other.rest.post("/1.0/cluster/members", {"server_name": "node4"}, wait=False)["metadata"]
    assert sorted(token["addresses"]) == [cluster[1].address, other.address], token
    wait_until(lambda: [line for line in open(source.logfile, encoding="utf-8")
                        if "instances.autostart" in line and "this member is evacuated" in line], 30, "the autostart's look")
    assert where(other) == stopped, where(other)
    change(other, source, "restore")
    assert status(other, source)[0] == "Online"
    assert where(other) == before, where(other)

    # What is on its way to a member when that one is evacuated does not arrive: it runs where it ran.
    leader = cluster.leader()
    home, target = [member for member in cluster if member is not leader]
    launch(cluster, "c3", home)
    home.pause()
    move = leader.rest.post(f"/1.0/instances/c3?target={target.name}", {"name": "c3", "migration": True, "live": False}, wait=False)
    change(leader, target, "evacuate", "stop")
    home.resume()
    refused(400, "Cluster member is evacuated", leader.rest.wait, f"/1.0/operations/{move['id']}", OPERATION_SECONDS)
    assert where(leader)["c3"] == (home.name, "Running"), where(leader)


@test(300, cost="quick")
def evacuate_and_restore():
    """What every policy does, in which order; a move that fails; two members one after the other; home again with data and power state."""
    cluster = Cluster(3)
    cluster.import_image()
    first, second, third = cluster
    rest = third.rest
    rest.post("/1.0/profiles", {"name": "stays", "config": {"cluster.evacuate": "stop"}})
    refused(400, "cluster.evacuate", rest.patch, "/1.0/profiles/stays", {"config": {"cluster.evacuate": "fly"}})
    launch(cluster, "by-default", first)
    launch(cluster, "ephemeral", first, ephemeral=True)
    bound = {"etc": {"type": "disk", "source": "/etc", "path": "/mnt"}}
    launch(cluster, "host-path", first, devices=bound)
    launch(cluster, "host-path-migrate", first, {"cluster.evacuate": "migrate"}, start=False, devices=bound)
    launch(cluster, "off", first, start=False)
    launch(cluster, "profile", first, profiles=["default", "stays"])
    assert execute(rest, "by-default", ["sh", "-c", "echo kept > /root/file"])[0] == 0
    home = where(third)

    # No member can store it: everything is as before.
    aside = [f"{member.dir}/storage-pools/default/containers" for member in (second, third)]
    for folder in aside:
        os.rename(folder, folder + ".aside")
        with open(folder, "w", encoding="ascii"):
            pass
    refused(400, "", change, second, first, "evacuate")
    assert status(second, first)[0] == "Online" and where(third) == home, where(third)
    for folder in aside:
        os.unlink(folder)
        os.rename(folder + ".aside", folder)

    launch(cluster, "elsewhere", third)
    home = where(third)
    events = second.events()
    change(second, first, "evacuate")
    events.wait_for(lambda event: event["metadata"].get("action") == "cluster-member-evacuated", 10, "the event")
    now = where(third)
    assert {name: one[1] for name, one in now.items()} == {name: "Stopped" if name in ("host-path", "host-path-migrate", "off", "profile") else "Running" for name in now}, now
    stayed = sorted(name for name, one in now.items() if one[0] == first.name)
    assert stayed == ["host-path", "profile"], now
    counts = [[one[0] for one in now.values()].count(member.name) for member in (second, third)]
    assert sorted(counts) == [2, 3], now  # always to the member with the fewest
    told = [event["metadata"]["metadata"]["evacuation_progress"] for event in events.matching(
        lambda event: event["metadata"].get("description") == "Evacuating cluster member" and event["metadata"]["metadata"])]
    steps = [text.split('"')[0].strip() + " " + text.split('"')[1] for text in dict.fromkeys(told)]
    assert steps == ["Migrating by-default", "Stopping by-default", "Starting by-default", "Migrating ephemeral", "Stopping ephemeral", "Starting ephemeral",
                     "Stopping host-path", "Migrating host-path-migrate", "Migrating off", "Stopping profile"], told

    # A second one leaves: what came from the first keeps its origin, and finds it under a new name.
    rest.post("/1.0/cluster/members/node1", {"server_name": "first"})
    first.name = "first"
    change(third, second, "evacuate")
    assert {one[0] for name, one in where(third).items() if name not in stayed} == {"node3"}, where(third)
    change(third, second, "restore")
    assert {one[0] for name, one in where(third).items() if name not in stayed} == {"node3"}, where(third)
    change(third, first, "restore")
    assert where(third) == {name: ("first" if one[0] == "node1" else one[0], one[1]) for name, one in home.items()}, where(third)
    assert execute(rest, "by-default", ["cat", "/root/file"])[:2] == (0, b"kept\n")
    assert not [one["name"] for one in rest.get("/1.0/instances?recursion=1") if "volatile.evacuate.origin" in one["config"]]

    # Nowhere to go: stopped in place. Then home is where it is.
    for member in (second, third):
        rest.patch(f"/1.0/cluster/members/{member.name}", {"config": {"scheduler.instance": "manual"}})
    change(third, first, "evacuate")
    assert where(third) == {name: (one[0] if one[0] != "node1" else "first", "Stopped" if one[0] == "node1" else one[1]) for name, one in home.items()}, where(third)
    change(third, first, "restore", "skip")
    assert status(third, first)[0] == "Online" and where(third)["by-default"] == ("first", "Stopped")


def dies_at(point, action):
    """Runs action while the leader dies at `point` of it. Returns that member, started again, and what action raised."""
    with open(os.environ["COVEY_TEST_CRASH_AT"][1:], "w", encoding="ascii") as file:
        file.write(point)
    failure = None
    try:
        action()
    except (RestError, OSError) as error:  # refused, or the member that was asked is gone
        failure = error

    def gone():
        return [member for member in harness.CURRENT.members if not member.alive()]
    wait_until(gone, 5, f"{point}: a member that dies ({failure})")
    dead = gone()
    assert [member.process.returncode for member in dead] == [-9], f"{point}: {dead} {failure}"
    dead[0].expected_down = True
    return dead[0].start(), failure


@test(300, cost="long")
def evacuate_survives_leaders():
    """The leader dies at a step of each evacuation and restoration: the next one goes on. When the leader is the member itself, the evacuation fails and
    everything is as before."""
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/crash"
    cluster = Cluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
    cluster.import_image()
    leader, source, refuge = cluster.members  # who stops hands over to the first of the others: either of these two can be made to lead
    leader.rest.patch(f"/1.0/cluster/members/{leader.name}", {"config": {"scheduler.instance": "manual"}})  # holds nothing: what a dead member has cannot be restored
    launch(cluster, "c1", source, {"boot.autostart": "false"})  # it runs again because it ran, not because of its record
    launch(cluster, "c2", source, start=False)
    home = {"c1": (source.name, "Running"), "c2": (source.name, "Stopped")}

    def lead(member):
        for _ in range(3):
            if cluster.leader() is not member:
                cluster.leader().restart()
        assert cluster.leader() is member, cluster.roles()

    for action, point in (("evacuate", "stopped"), ("restore", "moved"), ("evacuate", "moved"), ("restore", "stopped")):
        lead(leader)
        if (action, point) == ("evacuate", "moved"):  # as if it had come to this member by another evacuation
            leader.rest.patch("/1.0/instances/c1", {"config": {"volatile.evacuate.origin": leader.name}})
        ended = []
        dead, failure = dies_at(f"transfer:{point}", lambda: ended.append(change(refuge, source, action)))
        assert dead is leader and failure is None, (action, point, dead.name, failure)
        goal = refuge.name if action == "evacuate" else source.name
        assert [(one["name"], one["to"], one["was_running"], one["running"], one["why"]) for one in ended[0]["metadata"]["instances"]] == [
            ("c1", goal, True, True, ""), ("c2", goal, False, False, "")], (action, point, ended)

        def done():
            now = where(refuge)
            away = [one for one in now if now[one][0] != source.name]
            return {one: now[one][1] for one in now} == {"c1": "Running", "c2": "Stopped"} and len(away) == (2 if action == "evacuate" else 0)
        wait_until(done, 30, f"{action} that lost its leader when {point}")
        if (action, point) == ("evacuate", "moved"):
            leader.rest.patch("/1.0/instances/c1", {"config": {"volatile.evacuate.origin": source.name}})
    lead(source)
    dead, failure = dies_at("transfer:stopped", lambda: change(refuge, source, "evacuate"))
    assert dead is source and failure is not None, failure
    wait_until(lambda: status(refuge, source)[0] == "Online" and where(refuge) == home, 60, "everything as before")

    # A leader dies between a device's record and its change on the host: the container has what the record says.
    lead(leader)
    disk = {"host": {"type": "disk", "source": "/usr", "path": "/host"}}
    dead, _ = dies_at("change:stored", lambda: leader.rest.patch("/1.0/instances/c1", {"devices": disk}, timeout=10))
    assert dead is leader, dead.name
    wait_until(lambda: execute(refuge.rest, "c1", ["test", "-e", "/host/bin"])[0] == 0, 60, "the stored device")
    refuge.lxc("config", "device", "remove", "c1", "host")  # it would keep c1 from moving

    # The new member dies between the move and the start: it starts what has come, whatever boot.autostart says.
    dead, _ = dies_at("start:begun", lambda: change(leader, source, "evacuate"))
    assert dead is refuge, dead.name
    wait_until(lambda: where(leader)["c1"] == (refuge.name, "Running"), 60, "c1 where it was moved to")


main()
