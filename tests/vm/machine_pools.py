#!/usr/bin/python3
"""A virtual machine with a block volume on a pool of LVM, ZFS or Ceph: growth, snapshots, moves, backups and failover.

    machine_pools.py lvm IMAGE          for tests/vm/run
    machine_pools.py zfs                the same
    machine_pools.py zfs-backups        the same; only checks that incremental backups read the changes
    machine_pools.py ceph IMAGE         for tests/vm/with-rbd-fuse

IMAGE is from deploy/make-vm-image. ZFS needs an emulated host, in which a guest would be too slow. There the machine
has no system, and the script reads and writes its disks as files.
"""
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
sys.dont_write_bytecode = True
import disk_backups  # noqa: E402
import disks  # noqa: E402
import harness  # noqa: E402
import leftovers  # noqa: E402
import machines  # noqa: E402
import restic_targets  # noqa: E402
from disks import MIB  # noqa: E402
from harness import wait_until  # noqa: E402
from restic_program import use_restic  # noqa: E402

SECONDS = 1800
NAME_KEYS = {"lvm": "lvm.vg_name", "zfs": "zfs.pool_name"}
VIRTIOFSD_PATHS = ("/usr/libexec/virtiofsd", "/usr/lib/qemu/virtiofsd", "/usr/lib/virtiofsd")
# Sets $root and $data to the names of the guest's drives.
DRIVES = ("for d in /sys/block/sd*; do case $(tr -cd a-z_ <$d/device/vpd_pg80) in *lxd_root) root=${d##*/};; "
          "*lxd_data) data=${d##*/};; esac; done; ")


def output(*command):
    result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=SECONDS)
    assert result.returncode == 0, result
    return result.stdout


class SlowMember(harness.Member):
    """A member in an emulated machine needs many times as long for everything."""

    def wait_ready(self, seconds=SECONDS):
        return super().wait_ready(seconds)

    def run(self, command, stdin=None, check=True, env=None, seconds=SECONDS):
        return super().run(command, stdin, check, env, seconds)

    @property
    def rest(self):
        client = super().rest
        client.timeout = SECONDS
        return client


class SlowCluster(harness.Cluster):
    def member(self, index, host, core_host):
        return SlowMember(index, host, core_host=core_host)

    def wait_online(self, seconds=SECONDS, names=None):
        super().wait_online(seconds, names)


class Check:
    memory = "256MiB"
    disk_mib, growth_mib = 720, 512
    sparse_mib_max = 700  # with the image, the snapshots and the file systems; one disk without holes exceeds it

    def __init__(self, driver):
        self.driver = driver
        self.cluster = SlowCluster(3 if driver == "ceph" else 2, config={"cluster.offline_threshold": "120"})
        self.first, self.second = self.cluster[1], self.cluster[2]

    def covey(self, *arguments):
        print(f"[{time.monotonic():.0f}] covey", *arguments, flush=True)
        return self.first.covey(*arguments, stdin="")

    def guest(self, script, name="v1"):
        machines.wait_for_agent(self.first, name, SECONDS)
        return machines.shell(self.first, name, f"set -e; {DRIVES}{script}")

    def location(self):
        return self.first.rest.get("/1.0/instances/v1")["location"]

    def write(self, text):
        self.guest(f"echo {text} >/root/text; sync; printf %-16s {text} | "
                   f"dd of=/dev/$data bs=1M seek={self.disk_mib - 1} conv=fsync")

    def expect(self, text):
        found = self.guest("echo 3 >/proc/sys/vm/drop_caches; cat /root/text; "
                           f"dd if=/dev/$data bs=1M skip={self.disk_mib - 1} count=1 | head -c 16")
        assert found.split() == [text, text], found

    def sizes(self):
        return [int(sectors) * 512 for sectors in self.guest("cat /sys/block/$root/size /sys/block/$data/size").split()]

    def boot_id(self):
        return machines.boot_id(self.first, "v1")

    def used_bytes(self, member):
        """What the pool has allocated, as the storage system reports it."""
        if self.driver == "ceph":
            return json.loads(output("rbd", "du", "--pool", "own", "--format", "json"))["total_used_size"]
        if self.driver == "zfs":
            output("zpool", "sync")
            return int(output("zfs", "get", "-Hpo", "value", "used", f"own-{member.name}"))
        size, percent = output("lvs", "--noheadings", "--units=b", "--nosuffix", "--options=lv_size,data_percent",
                               "--select=segtype=thin-pool", f"own-{member.name}").split()
        return int(int(size) * float(percent) / 100)

    def expect_sparse(self, member):
        used = self.used_bytes(member)
        print(f"{self.driver}: {member.name} uses {used // MIB} MiB", flush=True)
        assert 0 < used < self.sparse_mib_max * MIB, used

    def create(self, image):
        machines.allow_emulation(*self.cluster)
        for member in self.cluster:
            local = ["size=1400MiB", f"{NAME_KEYS[self.driver]}=own-{member.name}"] if self.driver in NAME_KEYS else []
            self.covey("storage", "create", "own", self.driver, *local, "--target", member.name)
        self.covey("storage", "create", "own", self.driver)
        if image:
            self.covey("image", "import", image, "--alias", "machine")
        self.covey("storage", "volume", "create", "own", "data", "--type=block", f"size={self.disk_mib}MiB",
                   "--target", self.first.name)
        settings = machines.BIOS | {"limits.memory": self.memory, "volumes.follow": "true"}
        self.covey("init", "machine" if image else "--empty", "v1", "--vm", "--storage=own", "--target",
                   self.first.name, f"--device=root,size={self.disk_mib}MiB",
                   *(f"--config={key}={value}" for key, value in settings.items()))
        self.covey("storage", "volume", "attach", "own", "data", "v1")
        self.covey("start", "v1")

    def snapshot(self):
        self.write("first")
        self.covey("snapshot", "v1", "s0", "--disk-volumes=root")
        self.covey("storage", "volume", "snapshot", "own", "data", "s0")
        self.write("second")

    def grow(self):
        mib = self.disk_mib + self.growth_mib
        self.covey("config", "device", "set", "v1", "root", f"size={mib}MiB")
        self.covey("storage", "volume", "set", "own", "data", f"size={mib}MiB")
        wait_until(lambda: self.sizes() == [mib * MIB] * 2, SECONDS, "the new sizes", every=1)

    def discard(self):
        """The pool gets back what the guest has discarded."""
        self.guest("yes | dd of=/dev/$data bs=1M seek=64 count=64 iflag=fullblock conv=fsync")
        written = self.used_bytes(self.first)
        self.guest(f"blkdiscard -o {64 * MIB} -l {64 * MIB} /dev/$data; sync")
        os.sync()
        wait_until(lambda: self.used_bytes(self.first) < written - 48 * MIB, 300, "the discarded space", every=3)

    def move_live(self):
        """There and back, so that the first member receives a volume that it has had before."""
        boot = self.boot_id()
        for target in (self.second, self.first):
            self.write(f"to-{target.name}")
            self.covey("move", "v1", "--target", target.name)
            assert self.location() == target.name
            self.expect(f"to-{target.name}")
            assert self.boot_id() == boot

    def move_cold(self):
        self.write("cold")
        self.covey("move", "v1", "--target", self.second.name, "--stateless")
        assert self.location() == self.second.name
        self.expect("cold")
        self.expect_sparse(self.second)

    def fail_over(self):
        """The daemon dies. Its watchdog kills QEMU before another member opens the disks."""
        self.covey("config", "set", "cluster.offline_threshold=20", "cluster.healing_threshold=21")
        forecast = f"/1.0/cluster/what-if?members={self.second.name}"
        wait_until(lambda: self.first.rest.get(forecast)["instances"][0]["target"], SECONDS, "a forecast", every=1)
        qemu = self.first.rest.get("/1.0/instances/v1/state")["pid"]
        self.write("acknowledged")
        self.second.kill()
        wait_until(lambda: self.location() != self.second.name, SECONDS, "the failover", every=1)
        assert not os.path.exists(f"/proc/{qemu}/exe"), "the machine could run twice"
        self.expect("acknowledged")
        self.second.start()
        self.cluster.wait_online()

    def restore_from_backup(self):
        backup = os.path.join(harness.CURRENT.dir, "backup.tar")
        self.covey("export", "v1", backup, "--no-volumes", "--compression=none")
        assert os.path.getsize(backup) < self.sparse_mib_max * MIB
        place = self.location()
        self.covey("delete", "--force", "v1")
        self.first = next(member for member in self.cluster if member.name == place)  # which has the block volume
        self.covey("import", backup)
        self.covey("restore", "v1", "s0")
        self.covey("storage", "volume", "restore", "own", "data", "s0")
        self.covey("start", "v1")
        self.expect("first")

    def delete(self, image):
        self.covey("delete", "--force", "v1")
        self.covey("storage", "volume", "delete", "own", "data")
        if image:
            self.covey("image", "delete", "machine")
        self.covey("storage", "delete", "own")


class CheckWithoutGuest(Check):
    memory = "64MiB"
    disk_mib, growth_mib = 64, 16
    sparse_mib_max = 60

    def create(self, image):
        """Without a guest, nobody releases the virtiofs device, and each live move would wait for that."""
        for program in VIRTIOFSD_PATHS:
            if os.path.exists(program):
                output("mount", "--bind", "/dev/null", program)
        super().create(image)

    def files(self):
        holder = next(member for member in self.cluster if member.name == self.location())
        return disks.root_of(holder, "v1") / "root.img", disks.volume_disk(holder, "data", "own")

    def write(self, text):
        for path in self.files():
            with open(path, "r+b") as disk:
                os.pwrite(disk.fileno(), text.encode().ljust(16), (self.disk_mib - 1) * MIB)
                os.fsync(disk)

    def expect(self, text):
        assert self.first.rest.get("/1.0/instances/v1")["status"] == "Running"
        for path in self.files():
            with open(path, "rb") as disk:
                assert os.pread(disk.fileno(), 16, (self.disk_mib - 1) * MIB) == text.encode().ljust(16), path

    def sizes(self):
        return [path.stat().st_size for path in self.files()]

    def boot_id(self):
        """Every start sets this time."""
        return self.first.rest.get("/1.0/instances/v1")["last_used_at"]

    def discard(self):
        """Only a guest can ask QEMU for that."""


def check_zfs_backups():
    output("modprobe", "fuse")
    use_restic()
    member = SlowCluster(1, config=restic_targets.directory_config())[1]
    member.covey("storage", "create", "own", "zfs", "size=1GiB")
    machine = disk_backups.StoppedMachine(member, "own", location=member.name)
    disk_backups.check_changed_segments(machine)
    disk_backups.check_restored_snapshot(machine)
    machine.covey("delete", machine.name)
    wait_until(lambda: len(output("zfs", "list", "-H", "-t", "all").splitlines()) == 2, SECONDS,
               "the removal of all volumes", every=3)


def check_machine(driver, image):
    check = (Check if image else CheckWithoutGuest)(driver)
    check.create(image)
    check.snapshot()
    check.grow()
    check.discard()
    check.expect_sparse(check.first)
    check.move_live()
    check.move_cold()
    if driver == "ceph":
        check.fail_over()
    check.restore_from_backup()
    check.delete(image)


def main(driver, image=None):
    harness.CURRENT = harness.Test(f"machine-{driver}")
    try:
        if driver == "zfs-backups":
            check_zfs_backups()
        else:
            check_machine(driver, image)
    except BaseException:
        for member in harness.CURRENT.members:
            print(member.name, member.log_tail(), flush=True)
        raise
    leftovers.clean(harness.CURRENT.id, harness.CURRENT.record_path(), keep=True)
    shutil.rmtree(harness.CURRENT.dir)


if __name__ == "__main__":
    main(*sys.argv[1:])
