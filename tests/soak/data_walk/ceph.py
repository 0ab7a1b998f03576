"""Hosts that also have a ceph pool and a cephfs pool, in the Ceph cluster of tests/vm/with-ceph."""
import contextlib
import os
import pathlib
import signal
import subprocess

import ceph_machines
import leftovers
from harness import ROOT
from namespaces import NETWORK

from .hosts import Hosts
from .model import CEPH, CEPHFS

LAUNCHER = (f"{ROOT}/tests/lib/user_host.py",
            *(f"{ROOT}/tests/vm/{name}" for name in ("with-ceph", "with-cephfs", "with-rbd-fuse")),
            "env", "COVEY_TEST_HOST=real")
CEPH_ADDRESS = "192.0.2.1"
ROUTER = f"{NETWORK}.253"  # Ceph's host, on the members' link
CONFIG = {CEPH: {"ceph.osd.pg_num": "8", "volume.size": "32MiB"}, CEPHFS: {"cephfs.path": "files/walk"}}


def is_launched():
    return os.environ.get("COVEY_VM_TAP") == "ceph0"


def processes_of(member):
    """All that have the host's mounts. Ceph's clients are among them, but do not name its state directory."""
    own, found = os.readlink(f"/proc/{member.holder.pid}/ns/mnt"), set()
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(path / "ns/mnt") == own:
                found.add(int(path.name))
    return found - {member.holder.pid}


def send_signal(pids, number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def mapped_devices(member):
    """tests/vm/rbd keeps their files in a directory that is named after the member."""
    found = []
    for path in pathlib.Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # other tests detach theirs
            if path.read_text().startswith(f"/run/covey-rbd/{member.dir.replace('/', '_')}/"):
                found.append(f"/dev/{path.parts[3]}")
    return found


class CephHosts(Hosts):
    root_pools = (CEPH,) * 4 + Hosts.root_pools
    file_pools = (CEPH, CEPHFS) * 2 + Hosts.file_pools

    def network(self, count):
        prefix = super().network(count)
        for command in (f"link add walk0 type veth peer name ceph netns {self.switch}",
                        f"-n {self.switch} link set ceph master bridge0 up",
                        f"address add {ROUTER}/24 dev walk0", "link set walk0 up"):
            subprocess.run(["ip", *command.split()], check=True)
        return prefix

    def create_host_namespace(self, index, host):
        name = super().create_host_namespace(index, host)
        subprocess.run(["ip", "-n", name, "route", "add", CEPH_ADDRESS, "via", ROUTER], check=True)
        return name

    def create_pools(self, size_mib):
        super().create_pools(size_mib)
        for pool, config in CONFIG.items():
            for member in self:
                self[1].rest.post(f"/1.0/storage-pools?target={member.name}", {"name": pool, "driver": pool})
            self[1].rest.post("/1.0/storage-pools", {"name": pool, "driver": pool, "config": config},
                              timeout=ceph_machines.SECONDS)

    def kill_processes(self, member):
        """A process that waits for Ceph can exit only after the client. No program may act on that client's end."""
        send_signal(leftovers.processes(member.dir) | processes_of(member), signal.SIGSTOP)
        devices = mapped_devices(member)
        while pids := processes_of(member):
            send_signal(pids, signal.SIGKILL)
            super().kill_processes(member)
        for device in devices:
            subprocess.run(["losetup", "--detach", device], check=True)

    def stored(self):
        self[1].rest.get(f"/1.0/storage-pools/{CEPHFS}/resources?target={self[1].name}")  # mounts it
        mount = pathlib.Path(f"/proc/{self[1].holder.pid}/root{self[1].dir}/storage-mounts/{CEPHFS}")
        entries = ceph_machines.query("rbd", "image-meta", "list", f"{CEPH}/covey-volumes")
        users = [one["entity"] for one in ceph_machines.query("ceph", "auth", "ls")["auth_dump"]]
        return [*super().stored(), *(str(path) for name in ("data", "work") for path in (mount / name).iterdir()),
                *(name for name in ceph_machines.query("rbd", "ls", CEPH) if name != "covey-volumes"),
                *(key for key in entries if key.startswith("writer.") or "/" in key),
                *(name for name in users if name.startswith("client.covey-"))]
