"""A container for tests and benchmarks of moves. Its init reports each start and stop to a file of the host, and
its stop lasts while the file `hold` exists there."""
import glob
import os
import re
from typing import Any

import harness
from harness import Cluster, Member

INIT = b"""#!/bin/sh
trap 'echo stop >>/host/log; echo >>/root/stops; [ ! -d /data ] || echo >>/data/stops
  while [ -e /host/hold ]; do sleep 0.1; done; exit' PWR
echo start >>/host/log
while :; do sleep 1000 & wait; done
"""
MOVE = {"migration": True, "live": False}


def create_pool(cluster: Cluster, name: str, kind: str, size: str = "1GiB") -> None:
    """`kind` is a driver, or "xfs" for a dir pool on XFS."""
    driver, shared = ("dir", {"dir.filesystem": "xfs"}) if kind == "xfs" else (kind, {})
    own = {"size": size} if kind in ("btrfs", "xfs") else {}
    for member in cluster:
        cluster[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                             {"name": name, "driver": driver, "config": own})
    cluster[1].rest.post("/1.0/storage-pools", {"name": name, "driver": driver, "config": shared})


def sent_bytes(cluster: Cluster) -> int:
    """All streams, changes, manifests and disks that members have exchanged. Whole archives are not logged."""
    total = 0
    for member in cluster:
        with open(member.logfile, encoding="utf-8") as log:
            total += sum(map(int, re.findall(r" (?:stream|changes|disk)\.sent bytes=(\d+)", log.read())))
    return total


class Mover:
    """A stopped instance of the image `busybox`. With `volume`, a custom volume of the same name follows it."""

    def __init__(self, cluster: Cluster, name: str, member: Member, pool: str = "default", volume: bool = False):
        self.cluster, self.name, self.pool, self.url = cluster, name, pool, f"/1.0/instances/{name}"
        shared = os.path.join(harness.CURRENT.dir, f"{name}-host")
        self.log, self.hold = os.path.join(shared, "log"), os.path.join(shared, "hold")
        os.mkdir(shared)
        with open(self.log, "w", encoding="ascii"):
            os.chmod(self.log, 0o666)
        devices = {"root": {"type": "disk", "path": "/", "pool": pool},
                   "host": {"type": "disk", "path": "/host", "source": shared}}
        if volume:
            member.rest.post(f"/1.0/storage-pools/{pool}/volumes/custom?target={member.name}", {"name": name})
            devices["data"] = {"type": "disk", "path": "/data", "pool": pool, "source": name}
        member.rest.post(f"/1.0/instances?target={member.name}", {
            "name": name, "source": {"type": "image", "alias": "busybox"}, "devices": devices,
            "config": {"volumes.follow": "true"} if volume else {}})
        root = self.root(member)
        owner = os.stat(f"{root}/etc").st_uid
        os.unlink(f"{root}/sbin/init")
        with open(f"{root}/sbin/init", "wb") as file:
            file.write(INIT)
            os.fchown(file.fileno(), owner, owner)
            os.fchmod(file.fileno(), 0o755)

    def get(self, asked: Member) -> Any:
        return asked.rest.get(self.url)

    def member(self, asked: Member) -> Member:
        location = self.get(asked)["location"]
        return next(one for one in self.cluster if one.name == location)

    def root(self, member: Member) -> str:
        return harness.on_host(f"{member.dir}/storage-pools/{self.pool}/containers/{self.name}/rootfs")

    def data(self, member: Member) -> str:
        """The files of the pool's only custom volume on that member."""
        found, = (path for path in glob.glob(harness.on_host(f"{member.dir}/storage-pools/{self.pool}") + "/custom/*")
                  if not os.path.islink(path))
        return f"{found}/rootfs"

    def reports(self) -> list[str]:
        with open(self.log, encoding="ascii") as file:
            return file.read().split()

    def wait_started(self) -> None:
        harness.wait_until(lambda: self.reports()[-1:] == ["start"], 60, f"the init of {self.name}", every=0.02)

    def start(self, asked: Member) -> None:
        asked.rest.put(f"{self.url}/state", {"action": "start"})
        self.wait_started()

    def move(self, asked: Member, target: Member, **options: Any) -> Any:
        return asked.rest.post(f"{self.url}?target={target.name}", MOVE, **options)
