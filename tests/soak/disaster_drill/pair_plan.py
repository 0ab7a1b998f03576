"""The cluster and the rounds of a seed of `drill --pairs`. They depend only on the seed, never on what covey does."""
import dataclasses
import random

from data_walk.hosts import POOLS, XFS_POOL

from .plan import TENANT, Disk, Instance

ROUNDS = 2
ABSENCES = ("death", "outage")  # the host never returns; it returns when its instances run elsewhere
DISK_FAULTS = ("dead-disk", "loose-disk", "failing-disk")  # missing at a boot, for good or not; dying while in use
FAULTS = (*ABSENCES, *DISK_FAULTS, "full-pool", "no-bridge")
WEIGHTS_ON_SOURCE = (3, 3, 2, 2, 2, 2, 0.5)
WEIGHTS_ON_REPLICA = (0.5, 3, 1, 2, 1, 3, 4)
LAGS = ("outage", "full-pool", None)
# The hosts share a kernel, which would wait for a failing disk of these for good. LVM waits in a full thin pool, too.
BLOCK_DRIVERS = {"zfs": {"failing-disk"}, "lvm": {"failing-disk", "full-pool"}}
SLOWNESS = 6  # of the machine that has those drivers


@dataclasses.dataclass
class Round:
    """The members' roles are those for the first instance."""
    on_source: str
    on_replica: str
    hits_newer: bool = True  # or else the older replica
    lag: str | None = None  # the fault that keeps the older replica from the last update
    on_volume: bool = False  # faults of disks hit the pool of the volume instead of the root's
    snapshot: bool = False  # which only the newer replica gets
    backup: bool = False  # which is newer than both replicas
    moves_first: bool = False  # to a member with a replica
    repairs_source_first: bool = False
    keeps_lost_copies: bool = False  # for the next round


class PairPlan:
    overlay = restic = False

    def __init__(self, seed, driver=None):
        self.dice = dice = random.Random(seed)
        self.driver, self.slowness = driver, SLOWNESS if driver else 1
        self.pools = (driver, "dir") if driver else (*POOLS, XFS_POOL)
        self.members = [f"node{number + 1}" for number in range(3 if driver else dice.choice((3, 3, 3, 3, 4, 5)))]
        self.healing = self.chance(0.8)
        self.instances, self.volumes = [], []
        home, pool = dice.choice(self.members), self.choose_pool()
        for number in range(2 if driver else dice.randint(2, 3)):
            self.add_instance(number + 1, home, pool)
        self.rounds = [self.choose_round() for _ in range(1 if driver else ROUNDS)]

    def chance(self, probability):
        return self.dice.random() < probability

    def choose_pool(self):
        return self.driver or self.dice.choices(self.pools, (3, 1, 3))[0]

    def add_instance(self, number, member, usual_pool):
        def pool():
            return usual_pool if self.chance(0.8) else self.choose_pool()
        machine = self.chance(0.3)
        one = Instance(f"{'m' if machine else 'c'}{number}", TENANT if self.chance(0.2) else "default", pool(), member,
                       backed_up=False, machine=machine, replicas=2, follows=True,
                       running=machine or self.chance(0.85), bridged=self.chance(0.8))
        if self.chance(0.5):
            one.volume = Disk(f"{one.name}data", one.project, pool(), member, backed_up=False, machine=machine)
            self.volumes.append(one.volume)
        one.frequent = self.chance(0.3) and all(disk.pool not in ("dir", "lvm") for disk in one.disks)
        self.instances.append(one)

    def choose_fault(self, weights, excluded=()):
        excluded = {*excluded, *BLOCK_DRIVERS.get(self.driver, ())}
        return self.dice.choices(FAULTS, [weight * (one not in excluded) for one, weight in zip(FAULTS, weights)])[0]

    def choose_round(self):
        """Only five members keep their quorum without two hosts."""
        first = self.choose_fault(WEIGHTS_ON_SOURCE)
        second = self.choose_fault(WEIGHTS_ON_REPLICA, ABSENCES if first in ABSENCES and len(self.members) < 5 else ())
        lag, = self.dice.choices(LAGS, (5, 3 * ("full-pool" not in BLOCK_DRIVERS.get(self.driver, ())), 1))
        return Round(first, second, hits_newer=self.chance(0.8), lag=lag, on_volume=self.chance(0.3),
                     snapshot=self.chance(0.3), backup=self.chance(0.15), moves_first=self.chance(0.3),
                     repairs_source_first=self.chance(0.5), keeps_lost_copies=self.chance(0.4))

    def __str__(self):
        settings = {key: value for key, value in vars(self).items()
                    if key not in ("dice", "instances", "volumes", "rounds")}
        return "\n".join(map(str, [settings, *self.instances, *self.rounds]))
