"""The course of `drill --pairs`. Each round gives the replicas different ages, and causes two faults at once."""
import contextlib
import time

from harness import RestError

from . import checks, disasters, manual, pair_faults
from .advice import Operator
from .alerts import Alerts
from .goals import Goals

FREQUENT_SCHEDULE = "@within 5s"
BALLAST_BYTES = 48 << 20


class Rounds:
    def __init__(self, world):
        self.world, self.plan, self.ledger = world, world.plan, world.ledger
        self.operator = Operator(world)
        self.goals = Goals(world, self.operator)
        self.subject = self.plan.instances[0]
        self.pool = None  # the subject's pool that the round's faults hit
        self.faults = []  # those that are not repaired yet
        self.alerts = None

    @contextlib.contextmanager
    def step(self, text):
        self.world.note(f"step: {text}")
        yield
        self.ledger.check()

    def command(self, verb, instance):
        return f"{verb} {instance.name} --project {instance.project}"

    def location(self, instance):
        return self.world.records()[instance.name]["location"]

    def replicas(self, instance):
        return {one["location"]: one for one in self.world.rest.get(instance.url("/replicas"))}

    def fault_for(self, instance, member):
        return next((one for one in self.faults if one.member == member and one.hits(instance)), None)

    def create_fault(self, kind, member):
        self.world.note(f"fault: {kind} on {member}, with the pool {self.pool}")
        self.alerts.recovers_since = None
        return pair_faults.KINDS[kind](self.goals, member, self.pool)

    # ---- what the users do ----

    def build(self):
        world, count = self.world, len(self.plan.members)
        world.create_cluster({"cluster.max_voters": "5"} if count == 5 else {})
        for one in self.plan.volumes:
            world.create_volume(one)
        for one in self.plan.instances:
            world.create_instance(one)
            if one.frequent:
                world.covey(self.command("config set", one), f"replica.schedule={FREQUENT_SCHEDULE}")
        if self.plan.healing:
            world.turn_healing_on()
        self.wait_for_protection()
        self.operator.accept_present_problems()
        self.alerts = Alerts(world, self.operator)

    def write(self):
        """Only a fault of an instance's own member may keep it from writing."""
        def refused(instance, disk):
            member = self.location(instance)
            fault = self.fault_for(instance, member)
            if not fault:
                self.ledger.write(disk)
            elif not fault.causes_failover and not disk.machine:
                with contextlib.suppress(OSError, RestError):
                    self.ledger.write(disk)
        with self.step("write"):
            for one in self.plan.instances:
                for disk in one.disks:
                    self.world.eventually(f"{disk.name} takes no write", lambda: refused(one, disk))

    def update(self):
        """It may fail for a member with a fault."""
        with self.step("update the replicas"):
            for one in self.plan.instances:
                self.world.attempt(self.command("replica update", one))

    def gather(self, member):
        for one in [one for one in self.plan.instances if self.location(one) != member]:
            with self.step(f"move {one.name} to {member}"):
                self.operator.insist([*self.command("move", one).split(), "--stateless", "--target", member])
            self.world.taken.append("move")

    def wait_for_protection(self):
        """Each instance has two usable replicas with exactly its writes."""
        def lacking(instance):
            result = self.world.attempt(self.command("replica update", instance))
            usable = [member for member, one in self.replicas(instance).items() if one["usable"]]
            if result.returncode or len(usable) != instance.replicas:
                return f"usable on {usable}; {result.stderr}"
            copies = self.ledger.list_copies()
            for disk in instance.disks:
                found = [self.ledger.read(self.ledger.path_of(one)) for one in copies if one.name == disk.name]
                if len(found) != 1 + instance.replicas or len(set(found)) != 1:
                    return f"the copies of {disk.name} have the writes {found}"
            return None
        with self.step("complete the replicas"):
            for one in self.plan.instances:
                self.world.eventually(f"{one.name} lacks replicas", lambda: lacking(one))
            checks.wait_for_steady_forecast(self.world, [self.location(self.subject)])

    # ---- before the faults ----

    def age_replicas(self, plan, older):
        """Returns the fault that keeps the older replica behind, which has not ended yet."""
        lag = plan.lag and self.create_fault(plan.lag, older)
        if lag:
            pair_faults.strike(self.world, [lag])
            self.faults.append(lag)
            self.goals.wait_for_leader()
            self.world.taken.append("lag")
        self.write()
        if plan.snapshot:
            with self.step("take a snapshot"):
                self.operator.insist(self.command("snapshot create", self.subject).split())
        if self.frees_space(plan):
            self.push("ballast", BALLAST_BYTES)
        self.update()
        if plan.backup:
            self.write()
            self.world.create_backup(self.subject)
        self.write()
        return lag

    def frees_space(self, plan):
        return plan.on_source == "full-pool" and not self.subject.machine

    def file_url(self, name):
        disk = next(disk for disk in self.subject.disks if disk.pool == self.pool)
        return disk.url("/files") + f"&path=/{name}"

    def push(self, name, size):
        self.world.rest.post(self.file_url(name), self.world.dice.randbytes(size), timeout=self.world.seconds)

    def free_space(self):
        """The ballast is in the replicas, and so in any hidden copy that covey keeps for their updates."""
        def refused():
            self.world.attempt(self.command("replica update", self.subject))
            self.push("new", BALLAST_BYTES // 8)
        with self.step("delete a file in the full pool"):
            self.world.eventually("a file cannot be deleted in a full pool",
                                  lambda: self.world.rest.delete(self.file_url("ballast")) and None)
            self.world.eventually("the deletion has freed no space", refused)
            self.world.rest.delete(self.file_url("new"))
        self.world.taken.append("freed-space")

    # ---- the faults, and covey's response ----

    def strike(self, plan, source, holder, lag):
        """The older replica's fault ends only now, so that no update can follow."""
        world, kinds = self.world, (plan.on_source, plan.on_replica)
        faults = [self.create_fault(kind, member) for kind, member in zip(kinds, (source, holder))]
        world.taken += kinds
        pair_faults.strike(world, faults[:1] if lag and lag.member == holder else faults)
        if lag:
            lag.repair()
            if lag.member == holder:
                if not faults[1].cuts_power:
                    lag.host.wait_ready()
                    url = f"/1.0/storage-pools/{self.pool}/resources?target={holder}"
                    world.eventually(f"{holder} does not mount its pool", lambda: world.rest.get(url) and None)
                pair_faults.strike(world, faults[1:])
        self.faults = faults
        disasters.boot(world, [one.member for one in faults if one.boots])

    def best_writes(self, instance):
        """Those of the newest replica that no fault has hit."""
        by_member = {}
        for copy, numbers in self.ledger.held.items():
            if copy.replica_of == instance.name and not self.fault_for(instance, copy.member):
                by_member[copy.member] = by_member.get(copy.member, frozenset()) | numbers
        return max(by_member.values(), key=len)

    def take_over(self, instance, source, promised):
        """Two faults leave one of the three copies."""
        def is_down():
            record = self.world.records()[instance.name]
            state = "Running" if instance.running else "Stopped"
            return ((record["location"] == source or record["status"] != state)
                    and f"{instance.name} is {record['status']} on {record['location']}")
        if self.plan.healing and instance.running:
            self.world.eventually(f"{instance.name} does not fail over", is_down)
            self.world.taken.append("failover")
        else:
            self.operator.pursue(f"{instance.name} on another member", is_down, lambda: self.goals.advised(
                instance.name, "replica promote") or [self.goals.about(instance, manual.PROMOTE)])
            self.world.taken.append("takeover")
        found = self.present_writes(instance)
        assert promised <= found, f"{instance.name} lacks the writes {sorted(promised - found)} of a sound replica"

    def present_writes(self, instance):
        return frozenset().union(*map(self.ledger.present_writes, instance.disks))

    def check_report(self):
        """The doctor names each `-lost` instance that has writes which its instance lacks."""
        def unnamed():
            report = self.world.attempt("doctor --details").stdout
            return [f"{copy} is not in {report}" for one in self.plan.instances
                    for copy, numbers in self.ledger.held.items()
                    if copy.name.startswith(f"{one.name}-lost") and self.ledger.is_readable(copy)
                    and numbers - self.present_writes(one) and copy.name not in report]
        self.world.eventually("the doctor omits a newer copy", unnamed)

    def check_report_of_backup(self):
        """After a failover that lacks writes of the backup."""
        advice = f"covey backup restore {self.world.target.name} {self.subject.name} "
        self.world.eventually("the doctor omits a newer backup", lambda: advice not in " ".join(
            self.world.attempt("doctor --details").stdout.split()))
        self.world.taken.append("newer-backup")

    def respond(self, plan, source, newest):
        stopped = [one for one in self.plan.instances
                   if self.faults[0].causes_failover and self.faults[0].hits(one)]
        promised = {one: self.best_writes(one) for one in stopped}
        with self.step("wait for the leader"):
            self.goals.wait_for_leader()
        self.restore_members()
        for one in stopped:
            with self.step(f"{one.name} continues elsewhere"):
                self.take_over(one, source, promised[one])
        if self.subject in stopped and newest - self.present_writes(self.subject):
            self.world.taken.append("older-replica")
        if self.subject in stopped and plan.backup and \
                list(self.ledger.backups.values())[-1] - self.present_writes(self.subject):
            self.check_report_of_backup()
        if self.frees_space(plan):
            self.free_space()

    # ---- afterwards ----

    def repair(self, fault):
        with self.step(f"repair {fault.member}"):
            if self.faults == [fault]:
                self.alerts.recovers_since = time.time()
            fault.repair()
            self.faults.remove(fault)
            self.goals.wait_for_leader()

    def restore_members(self):
        """Healing evacuates a member whose host is off, and its replicas are not usable until its restore."""
        for name, record in self.world.hosts.named(self.world.members[0]).members().items():
            if record["status"] == "Evacuated" and all(one.member != name for one in self.faults):
                self.operator.insist(manual.RESTORE_MEMBER.fill({"node2": name}))

    def play(self, plan, is_last):
        self.world.note(f"round: {plan}")
        self.pool = self.subject.disks[-1 if plan.on_volume else 0].pool
        self.write()
        source = self.world.dice.choice(sorted(self.replicas(self.subject))) if plan.moves_first \
            else self.location(self.subject)
        self.gather(source)
        self.wait_for_protection()
        newer, older = self.world.dice.sample(sorted(self.replicas(self.subject)), 2)
        lag = self.age_replicas(plan, older)
        self.faults = []
        newest = self.best_writes(self.subject)
        self.strike(plan, source, newer if plan.hits_newer else older, lag)
        self.respond(plan, source, newest)
        for fault in [one for one in self.faults if one.causes_failover]:
            self.alerts.await_report(fault.member, *fault.reported_as)
        for fault in self.faults[::1 if plan.repairs_source_first else -1]:
            self.write()
            self.update()
            self.repair(fault)
        self.write()
        self.update()
        self.check_report()
        with self.step("return to service"):
            self.restore_members()
            if is_last or not plan.keeps_lost_copies:
                self.goals.satisfy_doctor()
                self.check_report()  # the advice acknowledges the failovers, which keeps their copies
            checks.check_instances(self.world)
        self.wait_for_protection()
        self.alerts.check_messages()

    def run(self):
        self.build()
        for plan in self.plan.rounds:
            self.play(plan, plan is self.plan.rounds[-1])
        for one in self.plan.instances:
            self.operator.insist(self.command("replica verify", one).split())
        self.world.hosts.assert_equal_state(self.world.seconds)
        self.alerts.check_ends()
