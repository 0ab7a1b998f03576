"""The cluster and the disaster of a seed. They depend only on the seed, never on what covey does."""
import dataclasses
import random

from data_walk.hosts import POOLS

TENANT = "shop"  # a restricted project with its own volumes, which has used up its quota of instances
DISASTERS = ("hosts", "power", "disk")
# When an absent host boots again: before the operator acts, when its instances run elsewhere, or after its removal.
RETURNS = ("never", "early", "late", "removed")
JOBS = ("move", "switched move", "copy", "replica update", "backup", "snapshot", "restore")


@dataclasses.dataclass(eq=False)
class Disk:
    """A custom volume, or the root of an instance."""
    name: str
    project: str
    pool: str
    member: str  # at the time of the disaster
    backed_up: bool
    machine: bool = False  # a virtual machine without a system, or its block volume

    @property
    def argument(self):
        return f"{self.pool}/{self.name}"

    def url(self, path=""):
        return (f"/1.0/storage-pools/{self.pool}/volumes/custom/{self.name}{path}"
                f"?project={self.project}&target={self.member}")


@dataclasses.dataclass(eq=False)
class Instance(Disk):
    replicas: int = 0
    running: bool = False
    delete_protected: bool = False
    volume: Disk | None = None
    follows: bool = False
    copy_of: str = ""  # it shares the volume of that instance, whose replicas are older than this copy
    bridged: bool = False  # it needs a bridge of its host
    frequent: bool = False  # its replicas are updated every five seconds

    @property
    def argument(self):
        return self.name

    @property
    def disks(self):
        return [self, self.volume] if self.volume else [self]

    def url(self, path=""):
        return f"/1.0/instances/{self.name}{path}?project={self.project}"


class Plan:
    pools, driver, slowness = POOLS, None, 1

    def __init__(self, seed):
        self.dice = dice = random.Random(seed)
        self.members = [f"node{number + 1}" for number in range(dice.choice((2, 3, 3, 3, 4, 5)))]
        self.disaster, = dice.choices(DISASTERS, (5, 3, 2))
        count = 1 if self.disaster == "disk" or self.chance(0.5) else dice.randrange(1, len(self.members))
        self.victims = sorted(dice.sample(self.members, count))
        weights = (2, 4, 3, 1) if self.disaster == "power" else (5, 1, 2, 2)
        self.returns = {name: dice.choices(RETURNS, weights)[0] for name in self.victims if self.disaster != "disk"}
        self.lost_pools = [dice.choice(POOLS)] if self.disaster == "disk" else POOLS
        self.healing, self.overlay, self.restic = self.chance(0.6), self.chance(0.3), self.chance(0.15)
        self.backups_are_newer = self.chance(0.25)  # than the replicas
        self.removes_first = self.chance(0.4)  # the operator does not begin with the single instances
        self.instances, self.volumes = [], []
        for number in range(dice.randint(3, 5)):
            self.add_instance(f"c{number + 1}")
        if self.chance(0.4):
            self.volumes.append(Disk("unattached", *self.choose_place(), self.chance(0.6)))
        self.jobs = [(dice.choice(self.jobs_for(one)), one) for one in dice.sample(self.instances, dice.randrange(3))]
        self.snapshots = self.chance(0.3)

    def chance(self, probability):
        return self.dice.random() < probability

    def choose_place(self):
        return (TENANT if self.chance(0.35) else "default", self.dice.choice(POOLS),
                self.dice.choice(self.victims if self.chance(0.6) else self.members))

    def add_instance(self, name):
        one = Instance(name, *self.choose_place(), backed_up=self.chance(0.6), running=self.chance(0.75),
                       delete_protected=self.chance(0.15), follows=self.chance(0.8))
        self.instances.append(one)
        if self.chance(0.6):
            one.volume = Disk(f"{name}data", one.project, self.dice.choice(POOLS), one.member, one.backed_up)
            self.volumes.append(one.volume)
        if one.follows or not one.volume:
            one.replicas = min(self.dice.choice((0, 1, 1, 2)), len(self.members) - 1)
        if one.volume and self.chance(0.35):
            self.instances.append(dataclasses.replace(one, name=f"{name}twin", copy_of=name, replicas=0,
                                                      backed_up=self.chance(0.5), running=self.chance(0.5)))

    def users(self, volume):
        return [one for one in self.instances if one.volume is volume]

    def jobs_for(self, one):
        movable = not one.volume or one.follows and len(self.users(one.volume)) == 1
        applies = {"move": movable, "switched move": movable, "copy": not one.volume,
                   "replica update": movable and one.replicas, "restore": one.backed_up}
        return [job for job in JOBS if applies.get(job, True)]

    def returning(self, *times):
        return [name for name, time in self.returns.items() if time in times]

    def is_hit(self, disk):
        return disk.member in self.victims and disk.pool in self.lost_pools

    def __str__(self):
        settings = {key: value for key, value in vars(self).items()
                    if key not in ("dice", "instances", "volumes", "jobs")}
        return "\n".join([str(settings), *map(str, self.instances),
                          *(str(one) for one in self.volumes if not self.users(one)),
                          *(f"job: {job} of {one.name}" for job, one in self.jobs)])
