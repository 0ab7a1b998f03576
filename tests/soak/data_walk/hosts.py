"""Hosts on one link, each with a btrfs pool and dir pools on disks that can fill up and lose power."""
import contextlib
import errno
import os
import pathlib
import subprocess

import leftovers
from harness import wait_until
from host_cluster import HostMember
from overlay_cluster import OverlayCluster, host
from published import plug

POOLS = ("btrfs", "dir")  # named after their drivers
XFS_POOL = "xfs"  # a dir pool with dir.filesystem=xfs, which only some tests add
SECONDS = 90
BLOCK = 4096
# Each boot has its own ID. Containers may mount /proc only while the host has one in which nothing is covered.
BOOT = """set -e; mount --mkdir -t proc proc $0; id=/proc/sys/kernel/random
cat $id/uuid >$0.id; mount --bind $0.id $id/boot_id; mount --make-rshared /; echo; exec cat"""


def loop_devices(image):
    """The directories in /sys of the loop devices that use this file."""
    found = []
    for path in pathlib.Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # other tests detach theirs
            if path.read_text().strip() == str(image):
                found.append(path.parent.parent)
    return found


def capture_disk(image):
    """Copies what has reached the disk. Returns False if the kernel has written to it meanwhile."""
    def writes():
        rows = [(device / "stat").read_text().split() for device in loop_devices(image)]
        return [{"written": row[6], "in flight": row[8], "discarded": row[13]} for row in rows]
    before = writes()
    subprocess.run(["cp", "--sparse=always", image, f"{image}.captured"], check=True)
    return writes() == before and all(one["in flight"] == "0" for one in before)


class Host(HostMember):
    """A member whose mounts outlive its daemon. Its disks are in memory, so that no step waits for a real one."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.new_namespace = self.launcher
        self.disks = {pool: pathlib.Path(self.dir, "disks", f"{pool}.img") for pool in POOLS}
        self.pool_paths = {"btrfs": f"{self.dir}/storage-pools/btrfs", "dir": f"{self.dir}-disk/pool"}
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=0711", "state", self.dir], check=True)
        self.create_mount_namespace()

    def create_mount_namespace(self):
        self.holder = subprocess.Popen([*self.new_namespace, "sh", "-c", BOOT, f"{self.test.dir}/boot{self.index}"],
                                       stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       env=dict(os.environ, COVEY_TEST_ID=self.test.id))
        assert self.holder.stdout.readline(), f"{self.name} has no mount namespace"
        self.launcher = ("nsenter", f"--target={self.holder.pid}", "--mount", "--net", "--")

    def add_xfs_pool(self):
        self.disks[XFS_POOL] = pathlib.Path(self.dir, "disks", f"{XFS_POOL}.img")
        self.pool_paths[XFS_POOL] = f"{self.dir}/storage-pools/{XFS_POOL}"

    def create_dir_disk(self, size_mib):
        self.disks["dir"].parent.mkdir(exist_ok=True)
        self.run(["mkfs.ext4", "-q", "-m0", f"-b{BLOCK}", str(self.disks["dir"]), f"{size_mib}M"])
        self.mount_dir_disk()
        self.pool_directory("dir").mkdir()

    def mount_dir_disk(self):
        self.run(["mount", "--mkdir", "-o", "loop,discard", str(self.disks["dir"]), f"{self.dir}-disk"])

    def erase(self):
        """Deletes the state directory and the disks of a host that is off."""
        subprocess.run(["find", self.dir, "-xdev", "-mindepth", "1", "-delete"], check=True)

    def pool_config(self, pool, size_mib):
        return {"source": self.pool_paths[pool]} if pool == "dir" else {"size": f"{size_mib}MiB"}

    def sync(self, pool):
        subprocess.run(["sync", "--file-system", self.pool_directory(pool)], check=True)

    def pool_directory(self, pool):
        return pathlib.Path(f"/proc/{self.holder.pid}/root{self.pool_paths[pool]}")

    @contextlib.contextmanager
    def full(self, pool, spare_bytes):
        """Another file takes the pool's free space, except for `spare_bytes`."""
        path = self.pool_directory(pool) / "filler"
        with path.open("wb") as file:
            size, piece = 0, 64 << 20
            while piece >= BLOCK:
                try:
                    os.posix_fallocate(file.fileno(), size, piece)
                    size += piece
                except OSError as error:
                    assert error.errno == errno.ENOSPC, error
                    piece //= 4
            if spare_bytes:
                file.truncate(size - spare_bytes)
        yield
        path.unlink()
        self.sync(pool)


class Hosts(OverlayCluster):
    member_class = Host
    # A pool that is listed several times is chosen more often.
    root_pools = POOLS  # for instances and block volumes
    file_pools = POOLS  # for other volumes

    def named(self, name):
        return next(member for member in self if member.name == name)

    def create_pools(self, size_mib):
        for member in self:
            member.create_dir_disk(size_mib)
        for pool in POOLS:
            for member in self:
                self[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                                  {"name": pool, "driver": pool, "config": member.pool_config(pool, size_mib)})
            self[1].rest.post("/1.0/storage-pools", {"name": pool, "driver": pool})

    def create_xfs_pool(self, size_mib):
        """After create_pools(). It is chosen as often as both other local pools together."""
        request = {"name": XFS_POOL, "driver": "dir"}
        for member in self:
            member.add_xfs_pool()
            self[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                              request | {"config": member.pool_config(XFS_POOL, size_mib)})
        self[1].rest.post("/1.0/storage-pools", request | {"config": {"dir.filesystem": "xfs"}})
        self.root_pools += (XFS_POOL,) * len(POOLS)
        self.file_pools += (XFS_POOL,) * len(POOLS)

    def stored(self):
        """All volumes and images that the pools have."""
        directories = [path for member in self for pool in member.pool_paths
                       for path in member.pool_directory(pool).iterdir() if path.is_dir()]
        return [str(path) for parent in directories for path in parent.iterdir()]

    def kill_processes(self, member):
        leftovers.kill_all(member.dir)

    def power_off(self, member, clean=False):
        """Unless it is `clean`, the pools lose whatever was only in the page cache."""
        plug(self, member, False)
        self.kill_processes(member)
        member.kill()
        for image in () if clean else member.disks.values():
            wait_until(lambda: capture_disk(image), SECONDS, f"a copy of {image}")
        member.holder.communicate()
        for image in member.disks.values():
            wait_until(lambda: not loop_devices(image), SECONDS, f"{image} to be unmounted", every=0.2)
            if not clean:
                os.replace(f"{image}.captured", image)

    def boot(self, member):
        """The host keeps its disks and its MAC address. This does not wait for the daemon, which may need a quorum."""
        hwaddr = host(member).link("eth0")["address"]
        self.outside.run("ip", "link", "delete", f"port{member.index}")
        subprocess.run(["ip", "netns", "delete", member.namespace], check=True)
        self.create_host_namespace(member.index, member.host)
        member.shell("ip", "link", "set", "eth0", "address", hwaddr)
        member.create_mount_namespace()
        if member.disks["dir"].exists():
            member.mount_dir_disk()
        member.start(wait=False)
