"""Builds the cluster of a plan, and records every write to its disks."""
import collections
import time
from typing import NamedTuple

import background
import machines
from data_walk.hosts import XFS_POOL
from overlay_cluster import NAME as OVERLAY
from promise_model.targets import Directory
from random_session import SECONDS, Session
from restic_program import use_restic

from .block_hosts import BlockHosts
from .hosts import BRIDGE, DrillHosts
from .ledger import MACHINE_DISK_MIB, Ledger
from .plan import TENANT, Instance

SPEEDUP = 3
THRESHOLD_SECONDS = 10
SLOW_THRESHOLD_SECONDS = 20  # in an emulated machine; each new leader begins it again
POOL_MIB = 512
FILE_BYTES = 20000
AGE_STEP_SECONDS = 1.5  # covey gives ages in whole seconds, so a copy must be this much later than a write


class Write(NamedTuple):
    content: bytes
    synced_at: float


class World(Session):
    def __init__(self, seed, plan):
        super().__init__(seed)
        self.plan, self.ledger = plan, Ledger(self)
        self.seconds = SECONDS * plan.slowness
        self.threshold_seconds = SLOW_THRESHOLD_SECONDS if plan.driver else THRESHOLD_SECONDS
        self.note(str(self.plan))
        self.writes = collections.defaultdict(list)  # by disk, oldest first
        self.failed_hosts = set()  # the names of those that have ever lost power
        if self.plan.restic:
            use_restic()
        self.target = Directory("restic" if self.plan.restic else "archive")

    def eventually(self, what, complaints, seconds=None):
        super().eventually(what, complaints, seconds or self.seconds)

    def records(self):
        """The names of the plan are unique in the whole cluster."""
        return {one["name"]: one for one in self.rest.get("/1.0/instances?recursion=1&all-projects=true")}

    def volume_records(self):
        return [one | {"pool": pool} for pool in self.plan.pools
                for one in self.rest.get(f"/1.0/storage-pools/{pool}/volumes?recursion=1&all-projects=true")
                if one["type"] == "custom" and "/" not in one["name"]]

    def read(self, disk):
        """The contents of the disk's file, or of the error."""
        return self.rest.request("GET", disk.url("/files") + "&path=/v", timeout=SECONDS).body

    def write(self, disks):
        for disk in disks:
            self.ledger.write(disk)
            content = f"write {len(self.writes[disk]) + 1} to {disk.name}\n".encode() + self.dice.randbytes(FILE_BYTES)
            self.rest.post(disk.url("/files") + "&path=/v", content, timeout=SECONDS)
            self.hosts.named(disk.member).sync(disk.pool)
            self.writes[disk].append(Write(content, time.time()))

    def create_hosts(self, config):
        plan = self.plan
        config = config | {"cluster.offline_threshold": str(self.threshold_seconds)}
        if plan.driver:
            self.hosts = BlockHosts(len(plan.members), plan.driver, config=config)
        else:
            background.speed_up(SPEEDUP)
            self.hosts = DrillHosts(len(plan.members), config=config)
        self.hosts.create_pools(POOL_MIB)
        if XFS_POOL in plan.pools:
            self.hosts.create_xfs_pool(POOL_MIB)
        if any(one.machine for one in plan.instances):
            machines.need_machines()
            for host in self.hosts:
                host.rest.patch("/1.0", {"config": {"vm.emulation": "true"}})

    def create_cluster(self, config=None):
        self.create_hosts(config or {})
        self.rest.patch("/1.0", {"config": self.target.config() | {"backups.compression_algorithm": "lz4"}})
        devices = {"root": {"type": "disk", "path": "/", "pool": self.plan.pools[0]}}
        if self.plan.overlay:
            self.hosts.create_overlay()
            devices["eth0"] = {"type": "nic", "network": OVERLAY, "name": "eth0"}
        else:
            self.hosts.import_image()
        self.request("POST", "/1.0/projects", {"name": TENANT, "config": {
            "features.images": "false", "restricted": "true", "restricted.backups": "allow",
            "restricted.snapshots": "allow", "restricted.devices.nic": "allow",
            "restricted.virtual-machines.lowlevel": "allow"}})
        for project in ("default", TENANT):
            self.request("PUT", f"/1.0/profiles/default?project={project}",
                         {"devices": devices, "config": {"replica.schedule": "0 0 29 2 *"}})
        self.request("DELETE", "/1.0/storage-pools/default")

    def create_volume(self, one):
        block = {"content_type": "block", "config": {"size": f"{MACHINE_DISK_MIB}MiB"}} if one.machine else {}
        self.request("POST", f"/1.0/storage-pools/{one.pool}/volumes/custom?project={one.project}&target={one.member}",
                     {"name": one.name} | block)

    def create_instance(self, one):
        devices = {"root": {"type": "disk", "path": "/", "pool": one.pool}}
        config = {"replica.members": one.replicas, "volumes.follow": one.follows,
                  "security.protection.delete": one.delete_protected}
        source = {"type": "image", "alias": "busybox"}
        if one.copy_of:
            source = {"type": "copy", "source": one.copy_of, "share_volumes": True}
        if one.machine:
            source = {"type": "none"}
            devices["root"]["size"] = f"{MACHINE_DISK_MIB}MiB"
            config |= machines.BIOS | {"limits.memory": 64 << 20, "boot.host_shutdown_timeout": 1}
        if one.volume:
            devices["data"] = {"type": "disk", "pool": one.volume.pool, "source": one.volume.name}
            devices["data"] |= {} if one.machine else {"path": "/data"}
        if one.bridged:
            devices["eth1"] = {"type": "nic", "nictype": "bridged", "parent": BRIDGE}
        self.request("POST", f"/1.0/instances?project={one.project}&target={one.member}", {
            "name": one.name, "devices": devices, "config": {key: str(value).lower() for key, value in config.items()},
            "source": source, "type": "virtual-machine" if one.machine else "container"})
        if one.running:
            self.request("PUT", one.url("/state"), {"action": "start"})
        if one.machine:  # Its disk may be mounted only while it runs.
            self.ledger.write_boot_sector(one)
            self.request("PUT", one.url("/state"), {"action": "restart", "force": True})

    def create_backup(self, one):
        with self.ledger.backing_up(one.disks if isinstance(one, Instance) else [one]):
            self.covey(f"backup create {self.target.name} {one.argument} --project {one.project}")

    def turn_healing_on(self):
        threshold = self.threshold_seconds
        self.request("PATCH", "/1.0", {"config": {"cluster.healing_threshold": str(threshold)}})

    def back_up(self, disks):
        for one in [one for one in disks if one.backed_up and not self.plan.users(one)]:
            self.create_backup(one)

    def replicate(self, disks):
        for one in [one for one in disks if isinstance(one, Instance) and one.replicas]:
            self.covey(f"replica update {one.name} --project {one.project}")

    def build(self):
        """The backups, the replicas and the disks themselves end with three different writes."""
        plan = self.plan
        self.create_cluster()
        originals, twins = ([one for one in plan.instances if bool(one.copy_of) == copied] for copied in (False, True))
        for one in plan.volumes:
            self.create_volume(one)
        for one in originals:
            self.create_instance(one)
        for one in originals + plan.volumes if plan.snapshots else ():
            self.request("POST", one.url("/snapshots"), {"name": "first"})
        for copy in (self.replicate, self.back_up) if plan.backups_are_newer else (self.back_up, self.replicate):
            self.write(originals + plan.volumes)
            time.sleep(AGE_STEP_SECONDS)
            copy(originals + plan.volumes)
        self.covey(f"cluster wait --timeout {SECONDS}")
        if plan.healing:
            self.turn_healing_on()
        for one in twins:
            self.create_instance(one)
        self.write(twins)
        self.back_up(twins)
        self.wait_for_operations()
        self.write(plan.instances + plan.volumes)

    def use_up_quota(self):
        count = sum(one["project"] == TENANT for one in self.records().values())
        self.covey(f"project set {TENANT} limits.instances={count}")
