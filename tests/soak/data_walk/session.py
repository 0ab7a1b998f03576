"""One walk: its cluster, its model and its random numbers; and the table of steps."""
import dataclasses
import re

import background
import machines
from namespaces import NETWORK
from overlay_cluster import GATEWAY, NAME, OUTSIDE
from random_session import NotApplicable, Session, require
from restic_program import use_restic
from s3_server import S3Server

from . import guests, names
from .ceph import CephHosts
from .hosts import Hosts
from .model import Model, Project

TARGETS = {"archives": "archive", "incremental": "restic"}  # with their formats
ADDRESS = f"{NETWORK}.50"
THRESHOLD_SECONDS = 12
CEPH_THRESHOLD_SECONDS = 30  # Ceph's commands keep the host busy
STEPS = {}


@dataclasses.dataclass
class Step:
    function: object
    weight: float
    atomic: bool
    degraded: bool
    ceph: bool | None


def step(weight, atomic=False, degraded=False, ceph=None):
    """Registers function(walk, instance), which runs commands and applies their effects to the model.

    atomic: on a running instance it runs one command, which a fault may interrupt. The result must be all or nothing.
    degraded: it also runs while a member is down or evacuated.
    ceph: it runs only in walks on Ceph (True), or only in the others (False)."""
    def add(function):
        STEPS[function.__name__] = Step(function, weight, atomic, degraded, ceph)
        return function
    return add


class Walk(Session):
    def __init__(self, seed, with_machine, weights, on_ceph=False):
        super().__init__(seed)
        self.model = Model()
        self.recent_keys = []  # see names.py
        self.second_server = None  # see server_steps.py
        self.steps = {name: one for name, one in STEPS.items() if one.ceph in (None, on_ceph)}
        self.weights = {name: one.weight for name, one in STEPS.items()} | weights
        self.kinds = [guests.CONTAINER, guests.APPLICATION] + [guests.MACHINE] * with_machine
        self.on_ceph, self.is_slow = on_ceph, on_ceph or with_machine
        self.threshold = CEPH_THRESHOLD_SECONDS if on_ceph else THRESHOLD_SECONDS
        background.speed_up()
        use_restic()
        self.hosts = (CephHosts if on_ceph else Hosts)(3, config={"cluster.offline_threshold": str(self.threshold)})
        self.hosts.create_pools(3072 if with_machine else 512)
        if not on_ceph:
            self.hosts.create_xfs_pool(3072 if with_machine else 512)
        if with_machine:
            machines.allow_emulation(*self.hosts)
        self.s3 = S3Server(OUTSIDE, launcher=("nsenter", f"--net=/run/netns/{self.hosts.switch}"), tls=False)
        for name, kind in TARGETS.items():
            self.rest.patch("/1.0", {"config": self.s3.config(name, path=name, format=kind)})
        for kind in self.kinds:
            self.covey(f"image import --alias {kind}", *guests.image_files(kind))
        for line in (
                f"network create {NAME} bridge.mode=overlay ipv4.address={GATEWAY}/24 ipv4.nat=true ipv6.address=none "
                "dns.mode=none",  # or else the projects could not have instances of one name
                f"network forward create {NAME} {ADDRESS} failover=true",
                f"profile device add default eth0 nic network={NAME} name=eth0",
                "profile device set default root pool=btrfs",
                "storage delete default",
                f"config set cluster.healing_threshold={self.threshold} backups.compression_algorithm=lz4 "
                f"cluster.evacuation_parallelism={self.dice.choice([1, 4])}"):
            self.covey(line)
        if not on_ceph:
            self.covey("profile set default replica.members=2 replica.schedule=@yearly")
        for name, has_volumes in zip(names.PROJECTS, (False, True)):
            self.create_project(name, has_volumes)

    def create_project(self, name, has_volumes):
        self.covey(f"project create {name} -c features.images=false -c features.profiles=false "
                   f"-c features.storage.volumes={str(has_volumes).lower()}")
        self.model.projects[name] = Project(has_volumes)

    def volume_pools(self, block):
        return self.hosts.root_pools if block else self.hosts.file_pools

    def refused(self, reason, line):
        """`reason` is a regular expression. The next check finds whatever the command has changed. A step that a fault
        will interrupt leaves refusals out."""
        require(self.failures is None)
        result = self.attempt(line)
        assert result.returncode and re.search(reason, result.stderr), \
            f"covey {line} was not refused with {reason!r}: {result.stdout}{result.stderr}"

    def take(self, name, instance):
        self.note(f"step {len(self.taken) + 1}: {name}")
        self.taken.append(name)
        try:
            require(self.steps.get(name)).function(self, instance)
        except NotApplicable:
            self.taken.pop()
            return False
        return True

    def take_any(self, instances, having="weight"):
        """Takes a random step that has this property, on one of the instances."""
        names = [name for name, one in self.steps.items() if getattr(one, having)]
        for _ in range(1000):
            chosen, = self.dice.choices(names, [self.weights[name] for name in names])
            if self.take(chosen, self.dice.choice(instances)):
                return
        raise AssertionError("no step with a weight above 0 applies")
