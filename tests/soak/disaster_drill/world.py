"""Builds the cluster of a plan, and records every write to its disks."""
import collections
import time
from typing import NamedTuple

import background
from data_walk.hosts import POOLS, Hosts
from overlay_cluster import NAME as OVERLAY
from promise_model.targets import Directory
from random_session import SECONDS, Session
from restic_program import use_restic

from .plan import TENANT, Instance, Plan

SPEEDUP = 3
THRESHOLD_SECONDS = 10
POOL_MIB = 512
FILE_BYTES = 20000
AGE_STEP_SECONDS = 1.5  # covey gives ages in whole seconds, so a copy must be this much later than a write


class Write(NamedTuple):
    content: bytes
    synced_at: float


class World(Session):
    def __init__(self, seed):
        super().__init__(seed)
        self.plan = Plan(seed)
        self.note(str(self.plan))
        self.writes = collections.defaultdict(list)  # by disk, oldest first
        if self.plan.restic:
            use_restic()
        self.target = Directory("restic" if self.plan.restic else "archive")

    def records(self):
        """The names of the plan are unique in the whole cluster."""
        return {one["name"]: one for one in self.rest.get("/1.0/instances?recursion=1&all-projects=true")}

    def volume_records(self):
        return [one | {"pool": pool} for pool in POOLS
                for one in self.rest.get(f"/1.0/storage-pools/{pool}/volumes?recursion=1&all-projects=true")
                if one["type"] == "custom" and "/" not in one["name"]]

    def read(self, disk):
        """The contents of the disk's file, or of the error."""
        return self.rest.request("GET", disk.url("/files") + "&path=/v", timeout=SECONDS).body

    def write(self, disks):
        for disk in disks:
            content = f"write {len(self.writes[disk]) + 1} to {disk.name}\n".encode() + self.dice.randbytes(FILE_BYTES)
            self.rest.post(disk.url("/files") + "&path=/v", content, timeout=SECONDS)
            self.hosts.named(disk.member).sync(disk.pool)
            self.writes[disk].append(Write(content, time.time()))

    def create_cluster(self):
        background.speed_up(SPEEDUP)
        self.hosts = Hosts(len(self.plan.members), config={"cluster.offline_threshold": str(THRESHOLD_SECONDS)})
        self.hosts.create_pools(POOL_MIB)
        self.rest.patch("/1.0", {"config": self.target.config() | {"backups.compression_algorithm": "lz4"}})
        devices = {"root": {"type": "disk", "path": "/", "pool": POOLS[0]}}
        if self.plan.overlay:
            self.hosts.create_overlay()
            devices["eth0"] = {"type": "nic", "network": OVERLAY, "name": "eth0"}
        else:
            self.hosts.import_image()
        self.request("POST", "/1.0/projects", {"name": TENANT, "config": {
            "features.images": "false", "restricted": "true", "restricted.backups": "allow",
            "restricted.snapshots": "allow"}})
        for project in ("default", TENANT):
            self.request("PUT", f"/1.0/profiles/default?project={project}",
                         {"devices": devices, "config": {"replica.schedule": "0 0 29 2 *"}})
        self.request("DELETE", "/1.0/storage-pools/default")

    def create_instance(self, one):
        devices = {"root": {"type": "disk", "path": "/", "pool": one.pool}}
        if one.volume:
            devices["data"] = {"type": "disk", "path": "/data", "pool": one.volume.pool, "source": one.volume.name}
        source = ({"type": "copy", "source": one.copy_of, "share_volumes": True} if one.copy_of
                  else {"type": "image", "alias": "busybox"})
        config = {"replica.members": one.replicas, "volumes.follow": one.follows,
                  "security.protection.delete": one.delete_protected}
        self.request("POST", f"/1.0/instances?project={one.project}&target={one.member}", {
            "name": one.name, "devices": devices, "config": {key: str(value).lower() for key, value in config.items()},
            "source": source})
        if one.running:
            self.request("PUT", one.url("/state"), {"action": "start"})

    def back_up(self, disks):
        for one in [one for one in disks if one.backed_up and not self.plan.users(one)]:
            self.covey(f"backup create {self.target.name} {one.argument} --project {one.project}")

    def replicate(self, disks):
        for one in [one for one in disks if isinstance(one, Instance) and one.replicas]:
            self.covey(f"replica update {one.name} --project {one.project}")

    def build(self):
        """The backups, the replicas and the disks themselves end with three different writes."""
        plan = self.plan
        self.create_cluster()
        originals, twins = ([one for one in plan.instances if bool(one.copy_of) == copied] for copied in (False, True))
        for one in plan.volumes:
            self.request("POST", f"/1.0/storage-pools/{one.pool}/volumes/custom?project={one.project}"
                                 f"&target={one.member}", {"name": one.name})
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
            self.request("PATCH", "/1.0", {"config": {"cluster.healing_threshold": str(THRESHOLD_SECONDS)}})
        for one in twins:
            self.create_instance(one)
        self.write(twins)
        self.back_up(twins)
        self.wait_for_operations()
        self.write(plan.instances + plan.volumes)

    def use_up_quota(self):
        count = sum(one["project"] == TENANT for one in self.records().values())
        self.covey(f"project set {TENANT} limits.instances={count}")
