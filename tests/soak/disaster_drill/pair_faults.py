"""The faults of `drill --pairs`: how each begins on a host, which instances it stops, and its repair."""
import contextlib
import os
import subprocess

from data_walk.hosts import loop_devices

from . import disasters


class Fault:
    cuts_power = True  # before begin()
    boots = True  # after begin()
    causes_failover = True
    reported_as = ("pool", "disk")  # the beginnings of the checks

    def __init__(self, goals, member, pool):
        self.goals, self.world, self.member, self.pool = goals, goals.world, member, pool
        self.host = self.world.hosts.named(member)

    def hits(self, instance):
        """Whether the instance cannot count on this member."""
        return any(disk.pool == self.pool for disk in instance.disks)

    def begin(self):
        pass

    def repair(self):
        raise NotImplementedError


class Outage(Fault):
    boots = False
    reported_as = ("member",)

    def hits(self, instance):
        return True

    def repair(self):
        disasters.boot(self.world, [self.member])


class Death(Outage):
    def begin(self):
        self.world.ledger.destroy(self.member, self.world.plan.pools)

    def repair(self):
        self.goals.remove(self.member)
        self.goals.replace(self.member)


class DeadDisk(Fault):
    def begin(self):
        disasters.destroy_disk(self.world, self.member, self.pool)

    def repair(self):
        self.goals.recreate_pool(self.member, self.pool)


class LooseDisk(Fault):
    """It returns with its data, while the host runs."""

    def begin(self):
        self.world.ledger.unplugged.add((self.member, self.pool))
        os.rename(self.host.disks[self.pool], f"{self.host.dir}/loose.img")

    def repair(self):
        os.rename(f"{self.host.dir}/loose.img", self.host.disks[self.pool])
        if self.pool == "dir":
            self.host.mount_dir_disk()
        self.world.eventually(f"{self.member} does not use its pool {self.pool} again", lambda: [
            one["description"] for one in self.world.problems("pool-unavailable")
            if self.member in one["description"] and self.pool in one["description"]])
        self.world.ledger.unplugged.remove((self.member, self.pool))


class FailingDisk(DeadDisk):
    """Every read and write fails. The manual asks for a reboot before its replacement."""
    cuts_power = boots = False

    def begin(self):
        self.world.ledger.unplugged.add((self.member, self.pool))
        self.world.ledger.destroy(self.member, [self.pool])
        image = self.host.disks[self.pool]
        os.truncate(image, 0)
        for device in loop_devices(image):
            subprocess.run(["losetup", "--set-capacity", f"/dev/{device.name}"], check=True)

    def repair(self):
        self.world.ledger.check()
        disasters.cut_power(self.world, [self.member])
        super().begin()
        disasters.boot(self.world, [self.member])
        self.goals.wait_for_leader()
        super().repair()


class FullPool(Fault):
    cuts_power = boots = causes_failover = False

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.filler = contextlib.ExitStack()

    def begin(self):
        self.filler.enter_context(self.host.full(self.pool, 0))

    def repair(self):
        self.filler.close()


class NoBridge(Fault):
    causes_failover = False

    def hits(self, instance):
        return instance.bridged

    def begin(self):
        self.host.lacks_bridge = True

    def repair(self):
        self.host.add_bridge()


KINDS = {"death": Death, "outage": Outage, "dead-disk": DeadDisk, "loose-disk": LooseDisk, "failing-disk": FailingDisk,
         "full-pool": FullPool, "no-bridge": NoBridge}


def strike(world, faults):
    """The hosts lose power at one instant. Those that come back have not booted yet."""
    for one in [one for one in faults if not one.cuts_power]:
        one.begin()
    if off := [one.member for one in faults if one.cuts_power]:
        disasters.cut_power(world, off)
    for one in [one for one in faults if one.cuts_power]:
        one.begin()
