"""Something fails at each step of a live move. The machine never runs twice, keeps every write that its disk has
acknowledged, and keeps its memory unless the only QEMU that had it is killed.

COVEY_LIVE_FAULTS selects cases of cluster/live_move_with_every_fault, such as "sent:cut-source,switched:leader"."""
import os
import signal

import guest_checker
import machines
from background import SHORT_OFFLINE, speed_up
from crashes import waiting_at
from harness import main, test, wait_until
from host_cluster import HostCluster
from live_moves import SECONDS, Traveller, never_twice, qemu_pid, sql

# The leader's crash points live:*. The source is paused from "sent" on, and the target runs from "resumed" on.
STEPS = ("begun", "prepared", "awaiting", "sending", "sent", "switched", "resumed")
FAULTS = ("source", "target", "leader", "source-qemu", "target-qemu", "source-host", "target-host", "cut-source",
          "cut-target", "cut-leader", "cut-between")
SAMPLE = ("sending:target-qemu", "sent:leader", "switched:target", "sending:source")


def reached(step, other):
    return STEPS.index(step) >= STEPS.index(other)


class Case:
    def __init__(self, machine, name):
        self.machine, self.cluster = machine, machine.cluster
        self.step, self.fault = name.split(":")
        self.leader = self.cluster.leader()
        if machine.member() is self.leader:
            machine.move(machine.other())
        self.source, self.target = machine.member(), machine.other(self.leader)
        role = next((one for one in ("source", "target", "leader") if one in self.fault), None)
        self.victim = getattr(self, role) if role else None

    def inject(self):
        if self.fault == "cut-between":
            self.cluster.cut_between([self.source], [self.target])
        elif self.fault.startswith("cut-"):
            self.cluster.cut(self.victim)
        elif not self.fault.endswith("-qemu"):
            self.victim.kill()
        if self.fault.endswith(("-qemu", "-host")) and (pid := qemu_pid(self.victim, self.machine.name)):
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: not qemu_pid(self.victim, self.machine.name), SECONDS, "the exit of QEMU")

    def loses_memory(self):
        if not self.fault.endswith(("-qemu", "-host")):
            return False
        return reached(self.step, "sent") == (self.victim is self.target)

    def expected_member(self):
        """None if the next leader's attempt, or the speed of the transfer, decides."""
        if reached(self.step, "switched") or self.fault == "leader":
            return self.target
        if self.fault == "target-qemu" and not reached(self.step, "awaiting"):
            return self.target
        if self.fault == "cut-leader":
            return None
        return self.target if reached(self.step, "sent") else self.source

    def wait_for_end(self, operation):
        witness = self.target if self.victim is self.leader else self.leader
        query = f"SELECT 1 FROM operations WHERE uuid = '{operation['id']}' AND status < 200"
        wait_until(lambda: not sql(witness, query), SECONDS, "the end of the operation", every=0.3)

    def repair(self):
        self.cluster.heal()
        for member in self.cluster:
            if not member.alive():
                member.start()
        self.cluster.wait_online(SECONDS)

    def check_disk_after_crash(self, acknowledged):
        asked, name = self.leader, self.machine.name
        wait_until(lambda: self.machine.get()["status"] == ("Running" if qemu_pid(self.machine.member(), name) else
                                                            "Stopped"), SECONDS, "a true status")
        if self.machine.get()["status"] == "Stopped":
            asked.covey("start", name)
        machines.wait_for_agent(asked, name)
        stored = guest_checker.last_on_disk(asked, name)
        assert stored >= acknowledged > 0, (stored, acknowledged)
        self.machine.start_checker()

    def run(self):
        machine = self.machine
        with never_twice(self.cluster, machine.name):
            with waiting_at(self.leader, f"live:{self.step}",
                            lambda: machine.move(self.target, self.leader, wait=False)) as operation:
                this_boot = machines.console_log(self.leader, machine.name).rpartition(machines.BOOTED)[2]
                acknowledged = guest_checker.acknowledged(this_boot)
                self.inject()
            self.wait_for_end(operation)
            self.repair()
            machine.expect_nothing_left()
            assert self.expected_member() in (None, machine.member()), machine.member().name
            if not self.loses_memory():
                machine.expect(machine.member())
                guest_checker.verify_console_log(self.leader, machine.name)
        if self.loses_memory():
            self.check_disk_after_crash(acknowledged)


def run_cases(names):
    speed_up()
    cluster = HostCluster(3, config=SHORT_OFFLINE)
    machines.prepare(cluster)
    machines.launch(cluster[1], "v1", "--target", cluster[2].name)
    machine = Traveller(cluster, "v1")
    for name in names:
        print(name, flush=True)
        Case(machine, name).run()
    guest_checker.verify_all_memory(cluster[1], "v1")


@test(900, cost="long", needs="live-move")
def live_move_survives_faults():
    run_cases(SAMPLE)


@test(900, cost="long", needs="live-move")
def live_move_ends_in_a_failover():
    """The source is cut off until its lease has expired. The replica is on the member that was waiting for it."""
    speed_up()
    cluster = HostCluster(3, config={"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"})
    machines.prepare(cluster)
    leader = cluster.leader()
    source, target = (one for one in cluster if one is not leader)
    leader.covey("cluster", "set", leader.name, "scheduler.instance=manual")
    machines.launch(leader, "v1", "--target", source.name, "-d", "root,size=256MiB")
    machine = Traveller(cluster, "v1")
    leader.covey("config", "set", "v1", "replica.members=1", "replica.schedule=0 0 1 1 *")
    wait_until(lambda: leader.rest.get(f"{machine.url}/replicas"), SECONDS, "the first replica")
    with never_twice(cluster, "v1"):
        with waiting_at(leader, "live:sending", lambda: machine.move(target, leader, wait=False)):
            cluster.cut(source)
        wait_until(lambda: leader.rest.get(machine.url)["location"] == target.name, SECONDS, "the failover")
        assert not qemu_pid(source, "v1")
        machines.wait_for_agent(leader, "v1")
        assert machines.boot_id(leader, "v1") != machine.boot
        boot = machines.boot_id(leader, "v1")
        cluster.heal()
        wait_until(lambda: not sql(leader, "SELECT id FROM live_moves"), SECONDS, "the end of the live move")
    assert not qemu_pid(source, "v1") and machines.boot_id(leader, "v1") == boot
    assert leader.rest.get("/1.0/instances/v1-lost")["status"] == "Stopped"


@test(4 * 3600, cost="long", needs="live-move")
def live_move_with_every_fault():
    chosen = os.environ.get("COVEY_LIVE_FAULTS")
    run_cases(chosen.split(",") if chosen else [f"{step}:{fault}" for step in STEPS for fault in FAULTS])


main()
