"""Holds each kind of long job in each of its phases, and then forces a stop, cancels it, or cuts its member's power.
jobs.py does the first for the short kinds. Both check their lists against the table in docs/design/jobs.md."""
import os
import pathlib
import re
import signal
import subprocess

import leftovers
import machines
import replicated
from applied import process_limit_file
from harness import ROOT, main, program, refused, test, wait_until
from held_jobs import GUEST, INSTANCES, SECONDS, SELF, SLOW_LINK, VOLUMES, Hold, Lab

PROMPTLY = 20  # the promise is 5 s on an idle host; held work would take over a minute
REPLICATED = {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}

MOVE = "POST", INSTANCES + "/{}?target=node3", {"name": "{}", "migration": True, "live": False}
COPY = "POST", INSTANCES + "?target=node3", {"name": "copy-of-{}", "source": SELF}
REFRESH = "POST", INSTANCES, {"name": "older", "source": SELF | {"refresh": True}}
REPLICATE = "POST", INSTANCES + "/{}/replicas", {}
RESTORE = "PUT", INSTANCES + "/{}", {"restore": "first"}
PUBLISH = "POST", "/1.0/images", {"source": {"type": "snapshot", "name": "{}/first"}}
EVACUATE = "POST", "/1.0/cluster/members/node2/state", {"action": "evacuate"}

MOVES = [
    Hold("migrate", "copy", *MOVE),
    Hold("migrate", "stop", *MOVE, GUEST),
    Hold("migrate", "sync", *MOVE, running=False),
    Hold("migrate", "before the switch", *MOVE, (1, "move:copied")),
    Hold("migrate", "after the switch", *MOVE, (1, "move:over"), cancels=False),
]
OTHERS = [
    Hold("copy", "snapshot", *COPY, (2, "quiesce:paused"), after_stop="Failure"),
    Hold("copy", "transfer", *COPY),
    Hold("copy", "transfer from the root", *COPY, running=False),
    Hold("refresh", "transfer", *REFRESH),
    Hold("replicate", "snapshot", *REPLICATE, (2, "quiesce:paused"), after_stop="Cancelled"),
    Hold("replicate", "transfer", *REPLICATE),
    Hold("publish", "packing", *PUBLISH, (1, "copy:released")),
    Hold("restore", "stop", *RESTORE, GUEST, cancels=False),
    Hold("restore", "content", *RESTORE, (2, "volume:filled"), cancels=False),
]
VOLUME = {"type": "copy", "pool": "pool", "name": "{}", "location": "node2"}
ON_VOLUMES = [
    Hold("copy", "transfer", "POST", VOLUMES + "?target=node3", {"name": "copy-of-{}", "source": VOLUME}),
    Hold("refresh", "transfer", "POST", VOLUMES + "?target=node3",
         {"name": "older", "source": VOLUME | {"refresh": True, "replace": True}}),
    Hold("move", "transfer", "POST", VOLUMES + "/{}?target=node2", {"name": "{}", "to_member": "node3"}),
]
# Their claims last for seconds, or they need another server or a backup target.
NOT_HELD = {"create", "start", "stop", "force-stop", "force-stop-ephemeral", "restart", "force-restart", "freeze",
            "unfreeze", "update", "adjust", "apply", "rename", "delete", "rebuild", "recover", "snapshot",
            "scheduled-snapshot", "send", "backup", "check", "inspect", "due-start", "visit", "read-data", "lease"}


def check_list():
    page = pathlib.Path(ROOT, "docs/design/jobs.md").read_text(encoding="utf-8")
    table = page.split("### Claims on instances\n")[1].split("###")[0]
    assert set(re.findall(r"^\| `([\w-]+)`", table, re.MULTILINE)) == {one.kind for one in MOVES + OTHERS} | NOT_HELD


def prepare(driver):
    """c1 has a snapshot, a replica and an older copy, which all lack its present data."""
    check_list()
    lab = Lab(driver)
    lab.launch("c1")
    lab.rest.post(f"{INSTANCES}/c1/snapshots", {"name": "first"})
    lab.rest.post(f"{INSTANCES}?target=node3", {"name": "older", "source": {"type": "copy", "source": "c1"}})
    return lab


def replicate(lab, name):
    lab.rest.patch(f"{INSTANCES}/{name}", {"config": REPLICATED})
    lab.leader.covey("replica", "update", name)
    replicated.wait_for_updates(lab.leader)


def holds_of(lab, driver, holds):
    """Yields the holds, each with c1 ready for it. Only a pool that cannot clone has a phase for its snapshots."""
    for hold in holds:
        if driver != "dir" and hold.where != GUEST and hold.where[0] == 2:
            continue
        lab.set_running("c1", True)
        if hold.kind == "replicate":
            replicate(lab, "c1")
        lab.write("c1")
        data = lab.digest("c1")
        lab.set_running("c1", hold.running)
        yield hold, data
        if hold.kind == "replicate":
            lab.rest.patch(f"{INSTANCES}/c1", {"config": {"replica.members": ""}})


def ends_while_held(hold):
    """A thread that waits at a crash point notices nothing, and neither does the cleanup that waits for that thread."""
    return hold.where in (SLOW_LINK, GUEST)


def force_stops(driver, holds):
    lab = prepare(driver)
    for hold, data in holds_of(lab, driver, holds):
        with lab.holding(hold, "c1") as operation:
            stop = lab.rest.put(f"{INSTANCES}/c1/state", {"action": "stop", "force": True}, wait=False)["id"]
            assert (found := lab.outcome(stop, PROMPTLY))["status"] == "Success", found
            assert lab.record("c1")["status"] == "Stopped"
            if hold.after_stop != "Success":
                lab.outcome(operation, PROMPTLY)
        assert (found := lab.outcome(operation))["status"] == hold.after_stop, found
        record = lab.record("c1")
        assert (record["status"], record["location"]) == ("Stopped", "node3" if hold.kind == "migrate" else "node2")
        lab.set_running("c1", True)
        assert (lab.digest("c1") == data) == (hold.kind != "restore")
        if hold.kind == "migrate":
            lab.rest.post(f"{INSTANCES}/c1?target=node2", {"name": "c1", "migration": True, "live": False})
        elif hold.kind == "copy" and hold.after_stop == "Success":
            lab.set_running("copy-of-c1", True)
            assert lab.digest("copy-of-c1") == data
            lab.leader.covey("delete", "--force", "copy-of-c1")


@test(600, cost="long")
def forced_stops_work_in_every_phase_of_a_move():
    force_stops("dir", MOVES)


@test(600, cost="long")
def forced_stops_work_in_every_phase_of_other_jobs():
    force_stops("dir", OTHERS)


def cancel(lab, hold, name):
    """Returns whether the operation has accepted that."""
    with lab.holding(hold, name) as operation:
        if not hold.cancels:
            refused(400, "can't be cancelled", lab.rest.delete, f"/1.0/operations/{operation}")
        else:
            lab.rest.delete(f"/1.0/operations/{operation}")
        if hold.cancels and ends_while_held(hold):
            lab.outcome(operation, PROMPTLY)
    found = lab.outcome(operation)
    cancelled = "Failure" if hold.kind in ("copy", "refresh") else "Cancelled", "Operation cancelled"
    assert (found["status"], found["err"]) == (cancelled if hold.cancels else ("Success", "")), found
    return hold.cancels


def wait_until_nothing_is_left(lab, before):
    def new():
        return {name: set(now) - set(before[name]) for name, now in lab.stored().items()}
    try:
        wait_until(lambda: not any(new().values()), SECONDS / 2, "the removal of the new volumes")
    except AssertionError as error:
        raise AssertionError(f"left: {new()}") from error


def cancel_each(driver, holds):
    lab = prepare(driver)
    older = lab.digest("c1")
    for hold, data in holds_of(lab, driver, holds):
        before, replicas = lab.stored(), lab.rest.get(f"{INSTANCES}/c1/replicas")
        if not cancel(lab, hold, "c1"):
            continue
        wait_until_nothing_is_left(lab, before)
        if hold.where == GUEST:  # it has had its signal, and obeys now
            wait_until(lambda: lab.shell("c1", "pidof sleep"), SECONDS, "the start after the guest's shutdown")
        record = lab.record("c1")
        assert (record["status"], record["location"]) == ("Running" if hold.running else "Stopped", "node2"), record
        assert sorted(replicated.locations(lab.leader)) == ["c1", "older"] and len(lab.rest.get("/1.0/images")) == 1
        lab.set_running("c1", True)
        assert lab.digest("c1") == data
        if hold.kind == "replicate":
            now, = lab.rest.get(f"{INSTANCES}/c1/replicas")
            assert now["usable"] and now["taken_at"] == replicas[0]["taken_at"], now
            lab.leader.covey("replica", "verify", "c1")
    lab.set_running("older", True)
    assert lab.digest("older") == older


@test(600, cost="long")
def moves_can_be_cancelled_until_their_switch():
    cancel_each("dir", MOVES)


@test(600, cost="long")
def copies_and_replica_updates_can_be_cancelled():
    cancel_each("dir", OTHERS)


@test(600, cost="long")
def transfers_on_btrfs_can_be_cancelled():
    cancel_each("btrfs", [one for one in MOVES + OTHERS if one.where == SLOW_LINK])


@test(300, cost="long")
def transfers_of_volumes_can_be_cancelled():
    lab = Lab("dir")
    lab.launch("c1")
    lab.rest.post(f"{VOLUMES}?target=node2", {"name": "data"})
    lab.rest.post(f"{VOLUMES}?target=node3", {"name": "older"})
    lab.leader.covey("storage", "volume", "attach", "pool", "data", "c1", "/volume")
    lab.write("c1", "/volume/data")
    data, before, listed = lab.digest("c1", "/volume/data"), lab.stored(), lab.rest.get(VOLUMES)
    for hold in ON_VOLUMES:
        if hold.kind == "move":
            lab.leader.covey("storage", "volume", "detach", "pool", "data", "c1")
        cancel(lab, hold, "data")
        wait_until_nothing_is_left(lab, before)
        assert lab.rest.get(VOLUMES) == listed
    lab.leader.covey("storage", "volume", "attach", "pool", "data", "c1", "/volume")
    assert lab.digest("c1", "/volume/data") == data


def check_restraints(lab, name):
    state = lab.rest.get(f"{INSTANCES}/{name}/state")
    limit = pathlib.Path(process_limit_file(state["pid"])).read_text(encoding="ascii").strip()
    carrier = pathlib.Path(f"/proc/{state['pid']}/root/sys/class/net/eth0/operstate").read_text(encoding="ascii")
    assert (state["status"], limit) == ("Frozen", "77") and carrier.strip() != "up", (state, limit, carrier)


@test(300, cost="long")
def limits_and_pauses_work_during_a_move_and_reach_its_target():
    """A volume follows the instance, and an update of its replicas waits for the move."""
    lab = Lab("dir")
    lab.launch("c1", **{"volumes.follow": "true"})
    lab.rest.post(f"{VOLUMES}?target=node2", {"name": "data"})
    lab.leader.covey("storage", "volume", "attach", "pool", "data", "c1", "/volume")
    lab.leader.covey("config", "device", "add", "c1", "eth0", "nic", "nictype=p2p", "name=eth0")
    lab.shell("c1", "ip link set eth0 up")
    with lab.holding(MOVES[0], "c1") as operation:
        lab.leader.covey("config", "device", "set", "c1", "eth0", "connected=false")
        assert not lab.leader.covey("profile", "set", "default", "limits.processes=99").stderr
        lab.leader.covey("config", "set", "c1", "limits.processes=77")
        lab.leader.covey("pause", "c1")
        check_restraints(lab, "c1")
        replicated.fails(lab.leader, 'busy running a "migrate"', "config", "device", "remove", "c1", "data")
    assert (found := lab.outcome(operation))["status"] == "Success", found
    assert lab.record("c1")["location"] == "node3"
    check_restraints(lab, "c1")


@test(300, cost="long")
def limits_and_pauses_work_while_a_container_is_frozen_for_its_copy():
    lab = Lab("dir")
    lab.launch("c1")
    lab.leader.covey("config", "device", "add", "c1", "eth0", "nic", "nictype=p2p", "name=eth0")
    lab.shell("c1", "ip link set eth0 up")
    data = lab.digest("c1")
    with lab.holding(OTHERS[0], "c1") as operation:
        for line in ("config device set c1 eth0 connected=false", "config set c1 limits.processes=77",
                     "config device add c1 web proxy listen=tcp:127.0.0.1:18475 connect=tcp:127.0.0.1:80",
                     "config device remove c1 web", "pause c1"):
            assert not lab.leader.covey(*line.split()).stderr
        check_restraints(lab, "c1")
        assert "Instance is busy" not in lab.leader.log_tail(200)
    assert (found := lab.outcome(operation))["status"] == "Success", found
    lab.source.restart()  # it takes the state from the kernel
    wait_until(lambda: lab.record("c1")["status"] == "Frozen", SECONDS, "the report of the pause")
    check_restraints(lab, "c1")
    lab.leader.covey("delete", "copy-of-c1")
    lab.power("c1", "unfreeze")
    with lab.holding(OTHERS[0], "c1") as operation:
        lab.power("c1", "freeze")
        lab.power("c1", "unfreeze")
    assert (found := lab.outcome(operation))["status"] == "Success", found
    lab.set_running("copy-of-c1", True)
    assert lab.digest("c1") == lab.digest("copy-of-c1") == data


@test(600, cost="long")
def forced_deletion_works_in_every_phase_of_a_move():
    lab = Lab("dir")
    before = lab.stored()

    def deletion_waits():
        return any(job["claims"][0]["kind"] == "delete" for job in lab.rest.get("/1.0/jobs"))
    for hold in *MOVES, Hold("migrate", "copy", *EVACUATE):
        lab.launch("c1")
        lab.set_running("c1", hold.running)
        with lab.holding(hold, "c1") as operation:
            if hold is MOVES[3]:  # the instance is stopped only for the move
                replicated.fails(lab.leader, 'busy running a "migrate"', "delete", "c1")
            client = subprocess.Popen([program("covey"), "delete", "--force", "c1"], env=lab.leader.environment())
            if ends_while_held(hold):
                client.wait(2 * PROMPTLY)
            else:
                wait_until(deletion_waits, SECONDS, "the deletion")
        assert client.wait(SECONDS) == 0
        found = lab.outcome(operation)
        if hold.cancels and hold.where != GUEST:  # otherwise the move may have ended first
            assert found["status"] == ("Cancelled" if hold in MOVES else "Success"), found
        assert not replicated.locations(lab.leader)
        wait_until_nothing_is_left(lab, before)


def check_source_is_free(driver):
    lab = prepare(driver)
    lab.write("c1")
    data = lab.digest("c1")
    with lab.holding(OTHERS[1], "c1") as operation:
        lab.write("c1")
        for line in ("config set c1 limits.processes=77", "pause c1", "stop --force c1", "start c1",
                     "snapshot c1 second", "delete c1/second"):
            lab.leader.covey(*line.split())
        assert lab.rest.get(f"/1.0/operations/{operation}")["status"] == "Running"
    assert (found := lab.outcome(operation))["status"] == "Success", found
    lab.set_running("copy-of-c1", True)
    assert lab.digest("copy-of-c1") == data
    assert lab.rest.get(f"{INSTANCES}/copy-of-c1/snapshots") == [f"{INSTANCES}/copy-of-c1/snapshots/first"]
    lab.leader.covey("delete", "--force", "c1")
    wait_until(lambda: all(".covey-" in one for one in lab.stored()["node2"]), SECONDS, "the removal of the snapshots")


@test(300, cost="costly")
def copy_frees_its_source_on_dir():
    check_source_is_free("dir")


@test(300, cost="long")
def copy_frees_its_source_on_btrfs():
    check_source_is_free("btrfs")


@test(300, cost="long")
def resumed_copy_shows_the_instant_of_its_snapshot():
    lab = Lab("dir")
    lab.launch("c1")
    data, before = lab.digest("c1"), lab.stored()
    with lab.holding(Hold("copy", "transfer", *COPY, (1, "copy:released")), "c1") as operation:
        lab.write("c1")
        lab.leader.kill()
    lab.leader.start()
    assert (found := lab.outcome(operation))["status"] == "Success", found
    lab.set_running("copy-of-c1", True)
    assert lab.digest("copy-of-c1") == data
    lab.leader.covey("delete", "--force", "copy-of-c1")
    wait_until_nothing_is_left(lab, before)


@test(300, cost="long")
def device_of_a_move_keeps_a_change_from_during_its_copy():
    lab = Lab("dir")
    lab.launch("c1")
    nic = {"type": "nic", "nictype": "p2p", "name": "eth0"}
    lab.rest.patch(f"{INSTANCES}/c1", {"devices": {"eth0": nic}})
    move = MOVES[0]._replace(body=MOVE[2] | {"devices": {"eth0": nic | {"mtu": "1400"}}})
    with lab.holding(move, "c1") as operation:
        lab.leader.covey("config", "device", "set", "c1", "eth0", "connected=false")
    assert (found := lab.outcome(operation))["status"] == "Success", found
    assert (device := lab.record("c1")["devices"]["eth0"]) == nic | {"mtu": "1400", "connected": "false"}, device


@test(300, cost="long")
def forced_stop_of_an_ephemeral_instance_ends_only_its_step_of_an_evacuation():
    lab = Lab("dir")
    lab.launch("brief", ephemeral=True)
    lab.launch("other")
    with lab.holding(Hold("migrate", "copy", *EVACUATE), "brief") as operation:
        stop = lab.rest.put(f"{INSTANCES}/brief/state", {"action": "stop", "force": True}, wait=False)["id"]
        assert (found := lab.outcome(stop, PROMPTLY))["status"] == "Success", found
    assert (found := lab.outcome(operation))["status"] == "Success", found
    assert replicated.locations(lab.leader) == replicated.locations(lab.leader, "Running") == {"other": "node3"}


@test(300, cost="long")
def instance_can_be_paused_while_an_evacuation_copies_it():
    lab = Lab("dir")
    lab.launch("c1")
    with lab.holding(Hold("migrate", "copy", *EVACUATE), "c1") as operation:
        lab.power("c1", "freeze")
    assert (found := lab.outcome(operation))["status"] == "Success", found
    assert replicated.locations(lab.leader, "Frozen") == {"c1": "node3"}


@test(300, cost="long")
def forced_restart_passes_a_hanging_restart_and_an_evacuation():
    lab = Lab("dir")
    lab.launch("c1")
    restart = Hold("restart", "stop", "PUT", INSTANCES + "/{}/state", {"action": "restart", "timeout": 250}, GUEST)
    for hold in restart, Hold("migrate", "copy", *EVACUATE):
        lab.set_running("c1", True)
        pid = lab.rest.get(f"{INSTANCES}/c1/state")["pid"]
        with lab.holding(hold, "c1") as operation:
            forced = lab.rest.put(f"{INSTANCES}/c1/state", {"action": "restart", "force": True}, wait=False)["id"]
            assert (found := lab.outcome(forced, PROMPTLY))["status"] == "Success", found
            assert lab.rest.get(f"{INSTANCES}/c1/state")["pid"] not in (0, pid)
        found = lab.outcome(operation)
    assert found["status"] == "Success", found
    assert replicated.locations(lab.leader, "Running") == {"c1": "node3"}


@test(300, cost="long")
def ephemeral_instance_is_killed_during_a_restart_with_a_timeout():
    lab = Lab("dir")
    lab.launch("brief", ephemeral=True)
    restart = Hold("restart", "stop", "PUT", INSTANCES + "/{}/state", {"action": "restart", "timeout": 250}, GUEST)
    with lab.holding(restart, "brief"):
        stop = lab.rest.put(f"{INSTANCES}/brief/state", {"action": "stop", "force": True}, wait=False)["id"]
        assert (found := lab.outcome(stop, PROMPTLY))["status"] == "Success", found
        assert not replicated.locations(lab.leader)


@test(300, cost="long")
def cancelling_ends_a_copy_within_a_member():
    """A stopped helper stands for a copy that would take hours."""
    lab = Lab("dir")
    lab.launch("c1")
    lab.shell("c1", "yes | dd of=/large bs=1M count=300 iflag=fullblock")
    before = lab.stored()
    for cancels in (True, False):
        body = {"name": "c2", "source": {"type": "copy", "source": "c1"}}
        operation = lab.rest.post(f"{INSTANCES}?target=node2", body, wait=False)["id"]
        helpers = wait_until(lambda: lab.source.children("covey-archive")[1:], SECONDS, "the helpers", every=0.005)
        os.kill(helpers[0], signal.SIGSTOP)
        if cancels:
            lab.rest.delete(f"/1.0/operations/{operation}")
        else:
            lab.power("c1", "stop", force=True)
        assert (found := lab.outcome(operation, PROMPTLY))["status"] == "Failure", found
        assert (found["err"] == "Operation cancelled") == cancels, found
        wait_until_nothing_is_left(lab, before)
        lab.set_running("c1", True)


@test(300, cost="long")
def cancellation_outlives_its_leader():
    """The leader dies before the move has noticed anything, and the instance is stopped by then."""
    lab = Lab("dir")
    lab.launch("c1")
    before = lab.stored()
    with lab.holding(MOVES[3], "c1") as operation:
        lab.rest.delete(f"/1.0/operations/{operation}")
        lab.leader.kill()
    lab.leader.start()
    assert (found := lab.outcome(operation))["status"] == "Cancelled", found
    assert replicated.locations(lab.leader, "Running") == {"c1": "node2"}
    wait_until_nothing_is_left(lab, before)


@test(300, cost="long")
def interrupting_the_client_cancels_a_move():
    lab = Lab("dir")
    lab.launch("c1")
    before, pid = lab.stored(), lab.rest.get(f"{INSTANCES}/c1/state")["pid"]
    with lab.slow_link(), subprocess.Popen([program("covey"), "move", "c1", "--target", "node3", "--stateless"],
                                           env=lab.leader.environment(), stderr=subprocess.PIPE, text=True) as client:
        wait_until(lambda: lab.stored() != before, SECONDS, "the copy")
        client.send_signal(signal.SIGINT)
        assert "canceled by user" in client.communicate(timeout=PROMPTLY)[1] and client.returncode != 0
    wait_until_nothing_is_left(lab, before)
    assert lab.rest.get(f"{INSTANCES}/c1/state")["pid"] == pid


@test(300, cost="long")
def lost_terminal_cancels_no_move():
    lab = Lab("dir")
    lab.launch("c1")
    before = lab.stored()
    with lab.slow_link():
        client = subprocess.Popen([program("covey"), "move", "c1", "--target", "node3", "--stateless"],
                                  env=lab.leader.environment())
        wait_until(lambda: lab.stored() != before, SECONDS, "the copy")
        client.send_signal(signal.SIGHUP)
    assert client.wait(SECONDS) == 0
    assert replicated.locations(lab.leader, "Running") == {"c1": "node3"}


@test(900, cost="long", needs="live-move")
def forced_stop_cancels_a_live_move():
    lab = Lab("dir")
    machines.prepare(lab.cluster)
    machines.init(lab.leader, "v1", "--target", "node2")
    lab.power("v1", "start")
    machines.wait_for_agent(lab.leader, "v1")
    before = lab.stored()
    with lab.holding(Hold("migrate", "live", *MOVE[:2], {"migration": True}), "v1") as operation:
        stop = lab.rest.put(f"{INSTANCES}/v1/state", {"action": "stop", "force": True}, wait=False)["id"]
        assert (found := lab.outcome(stop, PROMPTLY))["status"] == "Success", found
        assert (found := lab.outcome(operation, PROMPTLY))["status"] == "Cancelled", found
    wait_until_nothing_is_left(lab, before)
    assert replicated.locations(lab.leader, "Stopped") == {"v1": "node2"}
    lab.power("v1", "start")
    machines.wait_for_agent(lab.leader, "v1")


@test(900, cost="long", needs="live-move")
def live_move_yields_to_limits_and_pauses():
    lab = Lab("dir")
    machines.prepare(lab.cluster)
    machines.init(lab.leader, "v1", "--target", "node2")
    lab.leader.covey("config", "device", "add", "v1", "eth0", "nic", "nictype=p2p")
    lab.power("v1", "start")
    machines.wait_for_agent(lab.leader, "v1")
    boot = lab.shell("v1", "ip link set eth0 up; cat /proc/sys/kernel/random/boot_id")
    with lab.holding(Hold("migrate", "live", *MOVE[:2], {"migration": True}), "v1") as operation:
        for line in "config device set v1 eth0 connected=false", "config device set v1 eth0 limits.max=10Mbit":
            assert not lab.leader.covey(*line.split()).stderr
        wait_until(lambda: "MiB left" in str(lab.rest.get(f"/1.0/operations/{operation}")["metadata"]), SECONDS,
                   "the next attempt")
        lab.leader.covey("pause", "v1")
        assert replicated.locations(lab.leader, "Frozen") == {"v1": "node2"}
    assert (found := lab.outcome(operation, 3 * SECONDS))["status"] == "Success", found
    assert replicated.locations(lab.leader, "Frozen") == {"v1": "node3"} and "pending_changes" not in lab.record("v1")
    lab.power("v1", "unfreeze")
    machines.wait_for_agent(lab.leader, "v1")
    assert lab.shell("v1", "cat /proc/sys/kernel/random/boot_id") == boot
    assert int(lab.shell("v1", "cat /sys/class/net/eth0/carrier")) == 0


@test(600, cost="long")
def held_jobs_end_with_their_member_and_their_instances_fail_over():
    """A thread of the leader that waits at a crash point would not notice the loss."""
    holds = [one for one in MOVES + OTHERS if one.running and one.kind != "refresh" and one.where[0] != 1]
    holds.sort(key=lambda one: (one.where == SLOW_LINK, one.where == GUEST))  # these two affect all instances
    lab = Lab("dir", replicated.HEALING)
    names = [f"c{number}" for number in range(len(holds))]
    for name in names:
        lab.launch(name, **{"boot.host_shutdown_timeout": "300"})
        lab.rest.post(f"{INSTANCES}/{name}/snapshots", {"name": "first"})
        replicate(lab, name)
        lab.write(name)
    operations = []
    for hold, name in zip(holds, names):
        if hold.where != SLOW_LINK:
            lab.let_guests_stop(hold.where != GUEST)
            operations.append(lab.begin(hold, name))
    with lab.slow_link():
        operations += [lab.begin(hold, name) for hold, name in zip(holds, names) if hold.where == SLOW_LINK]
        leftovers.power_off(lab.source, silently=True)
    for operation in operations:
        assert (found := lab.outcome(operation))["status"] == "Failure", found
    wait_until(lambda: replicated.locations(lab.leader, "Running") == dict.fromkeys(names, "node3"), SECONDS,
               "the failover")


main()
