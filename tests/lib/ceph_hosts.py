"""Hosts on which covey sets up Ceph. Each has its own /etc/ceph, /var/lib/ceph, /dev and boot ID, and disks in memory.

Ceph's daemons run in Debian's units under a real systemd, which is PID 1 of a namespace and knows no other service. The
covey daemon runs beside it, and reaches it through a wrapper of systemctl. tests/vm/rbd replaces the kernel's client,
and the managers have no modules unless a test asks for them."""
import contextlib
import fcntl
import functools
import glob
import json
import os
import pathlib
import re
import shutil
import signal
import stat
import subprocess
import time

import harness
import leftovers
from background import wait_for_background
from faults import advised_commands
from forming import Form, write_preseed
from guide_blocks import blocks
from harness import ROOT, Skip, program, wait_until
from host_cluster import HostCluster, HostMember

SECONDS = 600
DISK_BYTES = 6 << 30
NODES = "null zero full random urandom tty ptmx"

# Containers may mount /proc only while the host has one in which nothing is covered.
BOOT = f"""set -e; cd $0
mount --mkdir -t proc proc proc; cat proc/sys/kernel/random/uuid >boot-id
mount --bind boot-id /proc/sys/kernel/random/boot_id
if [ -d packages ]; then
  mount -t overlay -o ro,lowerdir=packages/usr:/usr none /usr
  for path in packages/usr/share/ceph packages/usr/lib/*/ceph packages/usr/lib/*/rados-classes; do
    mount --bind -o ro $path ${{path#packages}}
  done
fi
for path in /etc/ceph /etc/systemd/system /var/lib/ceph /var/log/ceph /usr/local/sbin; do mount -B .$path $path; done
for path in /run/systemd /run/ceph /run/covey-rbd dev ceph-dev; do mount --mkdir -t tmpfs -o mode=755 none $path; done
mkdir /run/systemd/system dev/pts dev/shm ceph-dev/pts ceph-dev/shm; chown ceph: /run/ceph
touch /run/covey-rbd/devices; mount --bind rbd-devices /run/covey-rbd/devices
for node in {NODES} fd stdin stdout stderr; do cp -a /dev/$node dev; cp -a /dev/$node ceph-dev; done
cp -a /dev/fuse /dev/loop-control dev
/usr/bin/python3 -Ic 'import os; [os.mknod(f"dev/loop{{n}}", 0o60600, os.makedev(7, n)) for n in range(256)]'
mount --bind /dev/pts dev/pts; mount --rbind dev /dev; mount --make-rshared /; echo; exec cat"""

# The kernel's settings are read-only, and the only cgroup in sight is the host's own.
SYSTEMD = """set -e; cd $0
mount --bind ceph-dev /dev; mount --bind units /lib/systemd/system; mount --bind defaults /etc/default/ceph
mount -t sysfs -o ro sysfs /sys 2>/dev/null || mount -o remount,bind,ro /sys
mount -t cgroup2 none /sys/fs/cgroup; mount --bind -o ro /proc/sys /proc/sys; cd /
for path in /lib/systemd/system-generators /run /tmp /var/tmp; do mount -t tmpfs none $path; done
install -d -o ceph /run/ceph
exec env container=test setpriv --bounding-set=-sys_time,-sys_module,-sys_boot /lib/systemd/systemd \\
    --unit=multi-user.target"""
UNITS = ["ceph*.target", "ceph-m??@.service", "ceph-osd@.service", "multi-user.target", "basic.target",
         "sysinit.target", "shutdown.target"]
# Fewer threads and no modules save CPU time. All timers are Ceph's own.
ARGUMENTS = ("--osd-op-num-shards=1 --osd-op-num-threads-per-shard=2 --ms-async-op-threads=1 "
             "--mon-data-avail-crit=0 --mon-data-avail-warn=0")
NO_MODULES = "--mgr-module-path=/var/lib/ceph/tmp"


class Disk:
    """A loop device that disappears with the test's process."""

    def __init__(self, serial):
        self.id = f"/dev/disk/by-id/ata-{serial}"
        self.memory = os.memfd_create(serial, os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING)
        os.ftruncate(self.memory, DISK_BYTES)
        fcntl.fcntl(self.memory, fcntl.F_ADD_SEALS, fcntl.F_SEAL_GROW)  # a write during fail() would repair the disk
        self.loop = subprocess.check_output(["losetup", "--find", "--show", f"/proc/{os.getpid()}/fd/{self.memory}"],
                                            text=True).strip()
        self.fd = os.open(self.loop, os.O_RDONLY)
        subprocess.run(["losetup", "--detach", self.loop], check=True)  # takes effect when the last user closes it

    def format(self):
        subprocess.run(["mkswap", "--quiet", self.loop], check=True, capture_output=True)
        return self

    def head(self):
        return os.pread(self.memory, 1 << 16, 0)

    def fail(self):
        """Every further read and write is an I/O error."""
        os.ftruncate(self.memory, 0)
        subprocess.run(["losetup", "--set-capacity", self.loop], check=True)


class CephHost(HostMember):
    def __init__(self, *arguments, modules, packages):
        super().__init__(*arguments)
        self.modules, self.packages = modules, packages
        self.new_namespace = self.launcher
        self.root = pathlib.Path(self.test.dir, f"host{self.index}")
        self.disks = []  # in the order of their names, from /dev/sdb
        self.holder = self.systemd = self.cgroup = None
        self.create_files()
        self.boot()

    def create_files(self):
        for path in ("etc/ceph", "etc/systemd/system", "var/log/ceph", "usr/local/sbin", "units",
                     *(f"var/lib/ceph/{name}" for name in ("mon", "mgr", "osd", "tmp"))):
            (self.root / path).mkdir(parents=True)
        subprocess.run(["chown", "-R", "ceph:", self.root / "var/lib/ceph", self.root / "var/log/ceph"], check=True)
        self.copy_units("/lib/systemd/system")
        (self.root / "defaults").write_text(f'CEPH_ARGS="{ARGUMENTS} {"" if self.modules else NO_MODULES}"\n')
        (self.root / "rbd-devices").touch()
        (self.root / "etc/ceph/rbd").write_text(shutil.which("rbd"))
        programs = self.root / "usr/local/sbin"
        shutil.copy(os.path.join(ROOT, "tests", "vm", "rbd"), programs)
        (programs / "modprobe").symlink_to("/bin/true")
        (programs / "systemctl").write_text(
            f'#!/bin/sh\nexec nsenter --target "$(cat {self.root}/pid)" --mount --pid /usr/bin/systemctl "$@"\n')
        (programs / "systemctl").chmod(0o755)
        if self.packages:
            self.install(self.packages)

    def copy_units(self, directory):
        for path in (path for pattern in UNITS for path in glob.glob(f"{directory}/{pattern}")):
            shutil.copy(path, self.root / "units")

    def install(self, packages):
        """Takes effect at the next boot. Debian 13's rbd-fuse crashes while it parses its options, so the present one
        stays, with its libraries."""
        (self.root / "packages").symlink_to(packages)
        self.copy_units(f"{packages}/usr/lib/systemd/system")
        kept, fuse, programs = self.root / "rbd-fuse", shutil.which("rbd-fuse"), self.root / "usr/local/sbin"
        kept.mkdir()
        libraries = re.findall(r"/\S+/lib(?:rbd|rados|ceph)\S+", subprocess.check_output(["ldd", fuse], text=True))
        for path in (fuse, *libraries):
            shutil.copy(path, kept)
        (programs / "rbd-fuse").write_text(
            f'#!/bin/bash\nLD_LIBRARY_PATH={kept} exec -a rbd-fuse {kept}/rbd-fuse "$@"\n')
        (programs / "rbd-fuse").chmod(0o755)

    def path(self, path):
        """The file as this host sees it."""
        return pathlib.Path(f"/proc/{self.holder.pid}/root{path}")

    def boot(self, systemd=True):
        """Does not start the covey daemon."""
        self.holder = subprocess.Popen([*self.new_namespace, "sh", "-c", BOOT, self.root], stdin=subprocess.PIPE,
                                       stdout=subprocess.PIPE, env=dict(os.environ, COVEY_TEST_ID=self.test.id))
        assert self.holder.stdout.readline(), f"{self.name} has no mount namespace"
        self.launcher = self.inside = ("nsenter", f"--target={self.holder.pid}", "--mount", "--net", "--")
        self.set_link("up")
        self.name_disks()
        if systemd:
            self.start_systemd()

    def set_link(self, state):
        """At the switch, so that all addresses of the host stop answering."""
        subprocess.run(["ip", "-n", f"{self.test.id}-switch", "link", "set", f"port{self.index}", state], check=True)

    def start_systemd(self):
        unified = next(path for path in ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")
                       if os.path.exists(f"{path}/cgroup.controllers"))
        self.cgroup = f"{unified}/{self.test.id}-host{self.index}"
        os.makedirs(self.cgroup, exist_ok=True)
        self.systemd = subprocess.Popen(
            ["sh", "-c", 'echo $$ >$0/cgroup.procs; exec "$@"', self.cgroup, *self.launcher, "unshare", "--mount",
             "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child", "--mount-proc", "sh", "-c", SYSTEMD,
             self.root], env=dict(os.environ, COVEY_TEST_ID=self.test.id), stdin=subprocess.DEVNULL)
        children = pathlib.Path(f"/proc/{self.systemd.pid}/task/{self.systemd.pid}/children")

        def answers():
            (self.root / "pid").write_text(children.read_text().strip())
            return self.systemctl("show", "-P", "Version", check=False).stdout.strip()
        wait_until(answers, 60, f"systemd on {self.name}", every=0.5)

    def systemctl(self, *arguments, **options):
        return self.run(["/usr/local/sbin/systemctl", *arguments], **options)

    def name_disks(self):
        for dev in (self.path("/dev"), self.path(f"{self.root}/ceph-dev")):
            (dev / "disk/by-id").mkdir(parents=True, exist_ok=True)
            for disk, letter in zip(self.disks, "bcdefgh"):
                node, link = dev / f"sd{letter}", dev / disk.id.removeprefix("/dev/")
                if not node.exists() or node.stat().st_rdev != os.fstat(disk.fd).st_rdev:
                    node.unlink(missing_ok=True)
                    link.unlink(missing_ok=True)
                    os.mknod(node, stat.S_IFBLK | 0o660, os.fstat(disk.fd).st_rdev)
                    if disk.id.startswith("/dev/disk"):
                        link.symlink_to(f"../../{node.name}")

    def plug(self, with_id=True):
        """Adds a disk, which gets the next name."""
        disk = Disk(f"{self.name}-{len(self.disks)}")
        disk.id = disk.id if with_id else "/dev/unnamed"
        self.disks.append(disk)
        self.name_disks()
        return disk

    @contextlib.contextmanager
    def physical_disks(self):
        """/sys/block lists the disks as physical ones."""
        self.run(["mount", "-t", "tmpfs", "none", "/sys/block"])
        for _, letter in zip(self.disks, "bcdefgh"):
            self.path(f"/sys/block/sd{letter}/device").mkdir(parents=True)
            self.path(f"/sys/block/sd{letter}/removable").write_text("0\n")
        yield
        self.run(["umount", "/sys/block"])

    def ceph(self, *arguments):
        return json.loads(self.run(["ceph", "--format", "json", *arguments]).stdout or "{}")

    def mapped_images(self):
        return sorted(path.stem for path in self.path("/run/covey-rbd").glob("*/ceph/*"))

    def stop_covey(self):
        """The first part of a shutdown of the host."""
        self.expected_down = True
        self.admin("shutdown", seconds=SECONDS)
        wait_until(lambda: not self.alive(), 60, "the end of the daemon")

    def halt(self):
        """The second part."""
        self.systemctl("stop", "ceph-*@*")
        self.power_off()

    def power_on(self):
        self.boot()
        self.start(wait=False)

    def reinstall(self):
        """Boots a host that is off with a new system. Its name, its addresses and its disks for Ceph stay."""
        shutil.rmtree(self.root)
        shutil.rmtree(self.dir)
        os.mkdir(self.dir, 0o711)
        self.create_files()
        self.boot()
        self.shell("nft", "flush", "ruleset")
        for name in self.interfaces() - {"lo", "eth0"}:
            self.run(["ip", "link", "delete", name], check=False)  # a veth goes with its peer
        self.start()

    def power_off(self):
        """The link goes first, so no peer is told, and then the RBD client, so unsynced writes are lost."""
        if self.holder is None:
            return
        self.expected_down = True
        self.set_link("down")
        own = {self.holder.pid, self.process.pid if self.alive() else None}
        for pid in set(map(int, subprocess.check_output(["ip", "netns", "pids", self.namespace]).split())) - own:
            with contextlib.suppress(OSError):
                if pathlib.Path(f"/proc/{pid}/comm").read_text().strip() in ("rbd-fuse", "systemd", "unshare"):
                    os.kill(pid, signal.SIGKILL)
        if self.alive():
            leftovers.kill_host_processes(self)
        leftovers.kill_all(self.dir)
        for pid in set(map(int, subprocess.check_output(["ip", "netns", "pids", self.namespace]).split())) - own:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.holder.communicate()
        self.holder = None
        self.detach_volumes()
        if self.systemd is not None:
            self.systemd.wait()
            wait_until(self.remove_cgroup, 60, f"the end of the processes of {self.name}")
            self.systemd = None

    def detach_volumes(self):
        for device, sequence in map(str.split, (self.root / "rbd-devices").read_text().splitlines()):
            if pathlib.Path(f"/sys/block/{os.path.basename(device)}/diskseq").read_text().strip() == sequence:
                subprocess.run(["losetup", "--detach", device], check=False, capture_output=True)
        (self.root / "rbd-devices").write_text("")

    def remove_cgroup(self):
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(directory)
        return True


class CephHosts(HostCluster):
    """Standalone servers. Use it in a `with` statement, which switches the hosts off.

    With `modules`, the managers load their modules. `packages` is the result of debian13_packages()."""

    def __init__(self, count, modules=False, packages=None):
        self.member_class = functools.partial(CephHost, modules=modules, packages=packages)
        if not all(map(shutil.which, ("ceph-mon", "ceph-mgr", "ceph-osd", "rbd-fuse", "systemctl"))):
            raise Skip("Ceph or systemd is not installed; run deploy/deps vm")
        harness.needs_covey("LXD does not set up Ceph")
        super().__init__(count, formed=False)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for member in self:
            member.power_off()

    def form_with_ceph(self, hosts=None, wipe=False, removed=(), **fields):
        """Runs `covey cluster form` with a preseed on the first host and on `hosts`, which are all by default. Ceph
        gets their disks, and a host without one gets a new one. The preseed omits the names in `removed`."""
        hosts = hosts or self.members
        entries = [{"name": one.name, "address": one.host} for one in self]
        for host in hosts:
            disks = [disk.id for disk in host.disks or [host.plug()]]
            entries[host.index - 1] |= {"ceph_disks": disks, "ceph_wipe": wipe}
        preseed = write_preseed([one for one in entries if one["name"] not in removed], **fields)
        for command in [Form(host, "--preseed", preseed) for host in self if host in hosts or host is self[1]]:
            command.process.wait(SECONDS)
            command.ends(0)

    def run_steps(self, steps):
        for step in steps:
            began = time.monotonic()
            print(step.__name__, flush=True)
            step(self)
            print(f"  {time.monotonic() - began:.0f} s", flush=True)


def debian13_packages():
    """The first call needs the real network."""
    return subprocess.check_output([os.path.join(ROOT, "tests", "lib", "get-debian13"), "ceph"], text=True).strip()


def status(member):
    return member.rest.get("/1.0/cluster/ceph", timeout=120)


def wait_for_state(member, wanted):
    wait_until(lambda: status(member)["state"] == wanted, SECONDS, f"Ceph to be {wanted}", every=5)


def osds(member, owner):
    shown = status(member)
    assert shown["monitors"], f"Ceph has not answered: {shown}"
    return [one["name"] for one in shown["osds"] if one["member"] == owner.name]


def change(member, *arguments, **options):
    return member.covey("ceph", *arguments, seconds=SECONDS, **options).stdout


def run_as_root(host, script):
    tools = f"{os.path.dirname(program('covey'))}:/usr/local/sbin:/usr/sbin:/usr/bin"
    host.run(["sh", "-ec", script], env={"PATH": tools}, stdin="", seconds=SECONDS)


def follow_manual(host, text, names=None):
    """Runs the one block of the manual that has this text. `names` replace those of its example."""
    (script,) = [block.text for block in blocks("ceph.md") + blocks("../reference/ceph.md") if text in block.text]
    for example, name in (names or {}).items():
        script = script.replace(example, name)
    run_as_root(host, script)


def problems(member):
    return member.rest.get("/1.0/cluster/problems", timeout=120)


def doctor(member):
    """What the doctor says about Ceph."""
    return " ".join(f"{one['description']} {one['fix']}" for one in problems(member) if one["check"] == "ceph")


def follow_doctor(member, *more, does, about, stdin=None, **names):
    """Like faults.follow_fix(), with Ceph's time limits. Returns the command's output."""
    def listed():
        return [one for one in problems(member) if one["check"] == "ceph" and about in one["description"]]
    problem = wait_until(listed, 120, f"the doctor to say {about!r}", every=3)[0]
    command, = advised_commands(problem, ends="ceph", does=does)
    result = member.covey(*(names.get(word, word) for word in command), *more, stdin=stdin, seconds=SECONDS)
    wait_until(lambda: not listed(), SECONDS, f"the end of {about!r}", every=3)
    return result.stdout


def current_doctor(lab):
    """Like doctor(), but from a check that began after this call. The doctor itself shows its previous report if the
    check takes more than 10 s."""
    leader = lab.leader()
    problems(leader)
    wait_for_background(leader, "ceph-health")
    return doctor(lab[1])


def obstacles(member):
    return [one["description"] for one in member.rest.get("/1.0/cluster/maintenance", timeout=120)["obstacles"]]


def stored_markers(member, images, markers):
    """The markers that Ceph itself has in these images, whatever the hosts have cached."""
    script = 'for image; do rbd export --no-progress "ceph/$image" -; done | tr -d "\\0" | grep -aoF "$0" | uniq'
    return set(member.run(["bash", "-eo", "pipefail", "-c", script, "\n".join(markers), *images],
                          env={"LC_ALL": "C"}, seconds=SECONDS).stdout.split())
