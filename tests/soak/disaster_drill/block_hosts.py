"""Hosts with a pool of ZFS or LVM in place of btrfs. They need the kernel of tests/vm/run."""
import contextlib
import os
import pathlib
import signal
import subprocess

from data_walk.hosts import SECONDS, capture_disk, loop_devices
from harness import wait_until
from published import plug

from .hosts import DrillHost, DrillHosts

NAME_KEYS = {"zfs": "zfs.pool_name", "lvm": "lvm.vg_name"}
SLOW_SECONDS = 900
DATASET_BYTES = 256 << 10  # the creation of one fails without free space


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def succeeds(*command):
    return subprocess.run(command, check=False).returncode == 0


class BlockHost(DrillHost):
    """All hosts share a kernel, so each one's ZFS pool or volume group has a name of its own."""
    driver = ""

    def create_mount_namespace(self):
        """AppArmor needs securityfs, which the host's own /sys lacks."""
        super().create_mount_namespace()
        self.run(["mount", "-t", "securityfs", "none", "/sys/kernel/security"])

    def add_block_pool(self, driver):
        self.driver = driver
        del self.disks["btrfs"], self.pool_paths["btrfs"]
        self.disks[driver] = pathlib.Path(self.dir, "disks", f"{driver}.img")
        self.pool_paths[driver] = f"{self.dir}/storage-pools/{driver}"

    def pool_config(self, pool, size_mib):
        config = super().pool_config(pool, size_mib)
        if pool == self.driver:
            config[NAME_KEYS[pool]] = f"{self.name}-{os.urandom(2).hex()}"
        return config

    def signal_all(self, number):
        """Returns whether the host has a process. Neither a monitor on these pools nor dmeventd bears its name."""
        namespace, found = os.readlink(f"/proc/{self.holder.pid}/ns/net"), False
        for path in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if int(path.name) != self.holder.pid and os.readlink(path / "ns/net") == namespace:
                    os.kill(int(path.name), number)
                    found = True
        return found

    def own_groups(self):
        """The names of the host's ZFS pools or volume groups."""
        command = ("zpool", "list", "-Ho", "name") if self.driver == "zfs" else ("vgs", "--noheadings", "-o", "vg_name")
        return [name for name in output(*command).split() if name.startswith(f"{self.name}-")]

    def release_disk(self, devices):
        for name in self.own_groups():
            command = ("zpool", "export", name) if self.driver == "zfs" else ("vgchange", "--activate", "n", name)
            wait_until(lambda: succeeds(*command), SLOW_SECONDS, f"the release of {name}", every=1)
        for device in devices:
            output("losetup", "--detach", f"/dev/{device.name}")

    def full(self, pool, spare_bytes):
        return self.reserved(spare_bytes) if pool == "zfs" else super().full(pool, spare_bytes)

    @contextlib.contextmanager
    def reserved(self, spare_bytes):
        """ZFS cannot allocate a file in advance, so another dataset reserves the free space."""
        name, = self.own_groups()
        output("zpool", "sync", name)
        size = int(output("zfs", "get", "-Hpo", "value", "available", name)) - spare_bytes - DATASET_BYTES
        output("zfs", "create", "-o", "mountpoint=none", "-o", f"reservation={size}", f"{name}/filler")
        yield
        output("zfs", "destroy", f"{name}/filler")

    def wait_ready(self, seconds=SLOW_SECONDS):
        return super().wait_ready(seconds)

    def run(self, command, **options):
        return super().run(command, **{"seconds": SLOW_SECONDS} | options)

    @property
    def rest(self):
        client = super().rest
        client.timeout = SLOW_SECONDS
        return client


class BlockHosts(DrillHosts):
    member_class = BlockHost

    def __init__(self, count, driver, **options):
        self.driver = driver
        super().__init__(count, **options)

    def wait_online(self, seconds=SLOW_SECONDS, names=None):
        super().wait_online(seconds, names)

    def create_pool(self, request):
        """Three hosts that format their disks in one slow machine can cost the leader its election."""
        wait_until(lambda: self[1].rest.post("/1.0/storage-pools", request) or True, SLOW_SECONDS, "the pool", every=5)

    def create_pools(self, size_mib):
        for member in self:
            member.create_dir_disk(size_mib)
            member.add_block_pool(self.driver)
        for pool, config in (self.driver, {"volume.size": "64MiB"}), ("dir", {}):
            for member in self:
                self[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                                  {"name": pool, "driver": pool, "config": member.pool_config(pool, size_mib)})
            self.create_pool({"name": pool, "driver": pool, "config": config})

    def kill_processes(self, member):
        member.signal_all(signal.SIGSTOP)
        super().kill_processes(member)
        wait_until(lambda: not member.signal_all(signal.SIGKILL), SECONDS, f"the end of the processes of {member.name}")

    def power_off(self, member, clean=False):
        """ZFS must be exported, so it keeps its cached writes."""
        images = [image for image in member.disks.values() if loop_devices(image)]
        plug(self, member, False)
        self.kill_processes(member)
        member.kill()
        for image in images:
            wait_until(lambda: capture_disk(image), SLOW_SECONDS, f"a copy of {image}")
        devices = loop_devices(member.disks[member.driver])  # the kernel forgets the file's path with its namespace
        member.holder.communicate()
        member.release_disk(devices)
        for image in images:
            wait_until(lambda: not loop_devices(image), SECONDS, f"{image} to be unmounted", every=0.2)
            os.replace(f"{image}.captured", image)
