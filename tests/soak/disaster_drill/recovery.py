"""The operator's goals after a disaster, in the order of the manual."""
from . import checks, disasters, manual
from .advice import begins
from .goals import Goals
from .plan import Instance


class Recovery(Goals):
    def __init__(self, world, operator, prediction):
        super().__init__(world, operator)
        self.prediction = prediction

    def rescue(self):
        self.operator.pursue("a quorum", lambda: not self.world.rest.get("/1.0/status")["leader"],
                             lambda: self.advised("rescue", "admin cluster"))
        self.world.taken.append("rescue")

    def bring_back(self, disk):
        """While its member is still listed. Without any copy, it is given up if the host will not return."""
        def commands():
            advised = self.advised(disk.argument, "replica promote", "backup restore", "cluster give-up")
            if disk in self.prediction.promotable:
                return advised or [self.about(disk, manual.PROMOTE)]
            if disk not in self.prediction.kept_until and disk.member not in self.plan.returning("late"):
                return advised or [self.about(disk, manual.GIVE_UP, MEMBER=disk.member, NAME=disk.argument)]
            return advised

        def still_away():
            return [f"{one.name} is on {one.member}" for one in checks.find_copies(self.world, disk)
                    if one.member in self.world.away]
        if still_away() and commands():
            self.operator.pursue(f"{disk.name} on another member", still_away, commands)
            self.world.taken.append("takeover")

    def restore_missing(self):
        for disk in self.plan.instances + self.plan.volumes:
            if self.prediction.newest_backup(disk) and not checks.find_copies(self.world, disk):
                instruction = manual.RESTORE_VOLUME
                if isinstance(disk, Instance):
                    instruction = manual.RESTORE_AND_START if disk.running else manual.RESTORE
                printed = [words for words in self.operator.printed
                           if begins(words, "backup restore") and disk.argument in words]
                self.operator.pursue(f"a restored {disk.name}", lambda: not checks.find_copies(self.world, disk),
                                     lambda: printed[-1:] or [self.about(disk, instruction)])
                self.world.taken.append("restore")

    def welcome(self, names):
        self.wait_for_leader()
        checks.check_returned_members(self.world, self.prediction, names)
        self.world.ledger.check()
        self.world.taken += ["return"] * len(names)

    def after_lost_hosts(self):
        world, plan, prediction = self.world, self.plan, self.prediction
        if prediction.quorum:
            self.wait_for_leader()
            checks.check_failovers(world, prediction)
            world.ledger.check()
        else:
            world.eventually("the doctor does not report the predicted loss of the quorum",
                             lambda: not self.advised("rescue", "admin cluster"))
        disasters.boot(world, plan.returning("early"))
        if not prediction.has_quorum_now():
            self.rescue()
        self.welcome(plan.returning("early"))
        world.note(world.attempt("doctor").stdout)

        for one in plan.instances + plan.volumes:
            if not plan.removes_first or one.member in plan.returning("late"):
                self.bring_back(one)
        disasters.boot(world, plan.returning("late"))
        self.welcome(plan.returning("late"))

        for name in plan.returning("never", "removed"):
            self.remove(name)
        for name in plan.returning("removed"):
            disasters.boot(world, [name])
            checks.check_removed_host(world, world.hosts.named(name))
            disasters.cut_power(world, [name])
        for name in plan.returning("never", "removed"):
            self.replace(name)
        self.restore_missing()

    def leave_dead_pool(self, one, name):
        """Its member stays online."""
        def is_still_there():
            return self.world.records()[one.name]["location"] == name
        if one.running and one.name in self.prediction.failovers:
            self.world.eventually(f"{one.name} does not fail over from its dead pool", is_still_there)
            self.world.taken.append("failover")
        else:
            self.operator.pursue(f"{one.name} on another member", is_still_there,
                                 lambda: [self.about(one, manual.PROMOTE)])
            self.world.taken.append("takeover")
        self.world.ledger.check()

    def after_lost_disk(self):
        world, (name,), (pool,) = self.world, self.plan.victims, self.plan.lost_pools
        self.wait_for_leader()
        world.eventually("the doctor does not report the lost disk", lambda: not world.problems("pool-unavailable"))
        world.note(world.attempt("doctor").stdout)
        replicated = [one for one in self.prediction.promotable if any(map(self.plan.is_hit, one.disks))]
        for one in replicated:
            self.leave_dead_pool(one, name)
        self.recreate_pool(name, pool)
        lost = [one for disk in self.plan.volumes + self.plan.instances
                for one in checks.find_copies(world, disk, prefixes=("", disasters.EXTRA)) if self.plan.is_hit(one)]
        assert not lost or world.problems("disk-lost"), "the doctor does not report the lost data"
        if replicated:  # it can fail to start the instances without data
            self.operator.run(manual.RESTORE_MEMBER.fill({"node2": name}))
        for disk in lost:
            self.refill(disk)

    def refill(self, disk):
        has_backup = self.prediction.newest_backup(disk)
        if isinstance(disk, Instance):
            self.operator.insist(self.about(disk, manual.REFILL_ROOT if has_backup else manual.DELETE))
        elif has_backup:
            self.operator.insist(self.about(disk, manual.REFILL_VOLUME))
        else:
            for name, record in self.world.records().items():
                if record["devices"].get("data", {}).get("source") == disk.name:
                    self.operator.insist(self.about(disk, manual.DETACH, web=name))
            self.operator.insist(self.about(disk, manual.DELETE_VOLUME))

    def try_stopped_sharers(self):
        """A restore may have taken their volume to another member. Their next start must then name the remedy."""
        for one in self.plan.instances:
            if not one.running and one.volume and len(
                    {copy.member for disk in one.disks for copy in checks.find_copies(self.world, disk)}) > 1:
                self.operator.insist(["start", one.name, "--project", one.project])
                self.world.covey(f"stop --force {one.name} --project {one.project}")
