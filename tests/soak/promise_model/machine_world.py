"""The cluster and the model of `promises --machines`: one machine with a block volume, and two restic targets.

The machine has no system, so it costs almost no CPU. The test writes to its disks on the host, in place of a guest."""
import dataclasses
import pathlib

import background
import disk_backups
import harness
import machines
from data_walk.hosts import Hosts
from disk_backups import SEGMENT
from disks import MIB
from random_session import NotApplicable, Session
from restic_program import use_restic
from s3_server import ENCRYPTION_KEY

from . import checks, pools, targets
from .model import ROOT, Instance
from .world import HEALING_SECONDS, OFFLINE_SECONDS, SPEEDUP

NAME, DATA = "m", "data"  # of the machine; of its block volume, and that device
TARGETS = ("near", "far")
STEPS = {}


def step(weight):
    """Registers function(world)."""
    def add(function):
        STEPS[function.__name__] = (function, weight)
        return function
    return add


@dataclasses.dataclass
class State:
    """What a backup must restore: the size and hash of each disk by device, and of the snapshots by device and name."""
    disks: dict
    snapshots: dict


class MachineWorld(Session):
    def __init__(self, seed):
        super().__init__(seed)
        self.backups = {}  # their states, by target and key
        self.snapshots = {}  # as in State
        # By target: the segments, as pairs of a device and a number, that have been touched since its last backup. A
        # target is missing if its next backup may read anything.
        self.touched = {}
        background.speed_up(SPEEDUP)
        use_restic()
        self.hosts = Hosts(3, config={"cluster.offline_threshold": str(OFFLINE_SECONDS)})
        self.hosts.create_pools(1024)
        self.hosts.create_xfs_pool(1024)
        for name in TARGETS:
            self.add_target(name)
        machines.allow_emulation(self.hosts[1])
        self.create_machine()
        self.disks = self.read_disks()

    def add_target(self, name):
        directory = pathlib.Path(harness.CURRENT.dir, name)
        directory.mkdir()
        (directory / "covey-backup-target").touch()
        keys = {"directory": str(directory), "format": "restic", "encryption_key": ENCRYPTION_KEY,
                **targets.MANUAL_MAINTENANCE}
        self.rest.patch("/1.0", {"config": {f"backups.target.{name}.{key}": value for key, value in keys.items()}})

    def choose_pool(self):
        """Mostly one that can tell the changes."""
        return self.dice.choice([one for one in self.hosts.root_pools for _ in range(3 if one == "btrfs" else 1)])

    def create_machine(self):
        member, pool, data_pool = self.dice.choice(self.members), self.choose_pool(), self.choose_pool()
        keys = machines.BIOS | {"limits.memory": "64MiB", "volumes.follow": "true", "boot.host_shutdown_timeout": "1"}
        self.covey(f"init --empty --vm {NAME} --storage {pool} --target {member} --device root,size=22MiB",
                   *(f"--config={key}={value}" for key, value in keys.items()))
        self.covey(f"storage volume create {data_pool} {DATA} --type=block size=13MiB --target {member}")
        self.covey(f"config device add {NAME} {DATA} disk pool={data_pool} source={DATA}")

    def protect(self):
        self.covey(f"protect {NAME} --yes --failover-after {HEALING_SECONDS} --backup-target {TARGETS[0]} "
                   "--backup-schedule", "0 3 1 1 *", "--replica-schedule", "0 3 1 1 *")

    def wait_for_members(self):
        for member in self.hosts:
            member.wait_ready()
        self.eventually("members are missing", lambda: self.problems("member", "quorum"))

    def records(self):
        return self.rest.get("/1.0/instances?recursion=1")

    @property
    def record(self):
        return self.rest.get(f"/1.0/instances/{NAME}")

    @property
    def host(self):
        return self.hosts.named(self.record["location"])

    def pool_of(self, device):
        return self.record["expanded_devices"][device]["pool"]

    def paths(self, record=None):
        return {device: path / "root.img" for device, path in pools.directories(self, record or self.record).items()}

    def read_disks(self, record=None):
        return {device: disk_backups.content(path) for device, path in self.paths(record).items()}

    def read_snapshots(self, record):
        return {key: disk_backups.content(path / "root.img")
                for key, path in pools.snapshot_directories(self, record).items()}

    def touch(self, device, offset, length):
        """After a change of the disk."""
        self.disks[device] = disk_backups.content(self.paths()[device])
        for segments in self.touched.values():
            segments |= {(device, number) for number in range(offset // SEGMENT, (offset + length - 1) // SEGMENT + 1)}

    def forget_changes(self):
        """After anything that may replace a volume, or cost its base."""
        self.touched.clear()

    def choose_range(self, size):
        """Often at the border of a segment, or at the end of the disk."""
        length = min(size, self.dice.choice([1, 512, 4096, 70000, MIB, SEGMENT, SEGMENT + MIB]))
        border = SEGMENT * self.dice.randrange(size // SEGMENT + 1)
        offset = self.dice.choice([self.dice.randrange(size), border, border - length // 2, size])
        return max(0, min(offset, size - length)), length

    def check_restore(self, target, key):
        expected = self.backups[target, key]
        with checks.restored_copy(self, Instance("", name=NAME), target, key=key) as (record, devices):
            assert sorted(devices) == sorted([ROOT, DATA]), f"{key} has restored only {devices}"
            found = State(self.read_disks(record), self.read_snapshots(record))
            assert found == expected, f"{key} has restored {found}, expected {expected}"

    def wrong_bases(self):
        """A base belongs to a volume in its pool."""
        return [path for host in self.hosts for pool in self.hosts.root_pools
                for path in host.pool_directory(pool).glob("snapshots/backup-*")
                if not list(host.pool_directory(pool).glob(f"c*/{path.name.removeprefix('backup-')}"))]

    def check_all(self):
        assert self.read_disks() == self.disks, f"the machine has {self.read_disks()}, expected {self.disks}"
        silent = self.problems("silent-change")
        assert not silent, f"a backup has missed a change: {silent}"
        self.eventually("bases without a volume", self.wrong_bases)

    def take(self, name):
        self.note(f"step {len(self.taken) + 1}: {name}")
        self.taken.append(name)
        try:
            STEPS[name][0](self)
        except NotApplicable:
            self.taken.pop()
            return False
        self.check_all()
        return True
