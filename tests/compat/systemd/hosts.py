"""Debian hosts with systemd, run as nesting containers of one member on their own network.

Each host installs packages from a local directory, as it would from a mirror."""
import fcntl
import glob
import os
import subprocess

import harness
from harness import ROOT, wait_until
from host_cluster import HostCluster

NETWORK = "192.0.2"  # that of the guide's examples
MIRROR = "/srv/mirror"

# Some machines have separate cgroup hierarchies for `cpu` and `cpuacct`. systemd expects a combined one, and otherwise
# mounts neither.
GROUPS = """set -e
for one in cpu cpuacct; do
    if [ -L /sys/fs/cgroup/$one ] && ! grep -q "cgroup .*cpu,cpuacct" /proc/self/mountinfo; then
        mount -o remount,rw /sys/fs/cgroup
        rm /sys/fs/cgroup/$one
        mkdir /sys/fs/cgroup/$one
        mount -t cgroup -o $one cgroup /sys/fs/cgroup/$one
    fi
done"""

SOURCES = f"""set -e
mkdir -p {MIRROR}
tar -x -C {MIRROR}
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:{MIRROR} ./' >/etc/apt/sources.list
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/90yes
apt-get -q update"""


class Hosts:
    """Host 1 has the address 192.0.2.11, and so on."""

    def __init__(self, count):
        self.cluster = HostCluster(1)
        self.outer = self.cluster[1]
        self.folder = harness.CURRENT.dir
        self.count = count
        covey = self.outer.covey
        covey("network", "create", "br0", f"ipv4.address={NETWORK}.1/24", "ipv4.nat=false", "ipv6.address=none")
        covey("network", "attach-profile", "br0", "default", "eth0")
        covey("storage", "create", "clones", "btrfs", "size=20GiB")
        image = os.path.join(self.folder, "debian.tar.gz")
        subprocess.run([os.path.join(ROOT, "deploy", "make-debian-image"), image], check=True, timeout=900)
        covey("image", "import", image, "--alias", "debian", seconds=300)
        for number in range(1, count + 1):
            covey("launch", "debian", f"host{number}", "--storage", "clones", "-c", "security.nesting=true",
                  "-d", f"eth0,ipv4.address={NETWORK}.{10 + number}", seconds=300)
        for number in range(1, count + 1):
            self.prepare(number)

    def prepare(self, number):
        """Waits until the host has booted."""
        wait_until(lambda: self.run(number, "systemctl is-system-running", check=False).stdout.strip()
                   in ("running", "degraded"), 120, f"the boot of host {number}")
        self.run(number, GROUPS)

    def run(self, number, script, check=True, seconds=300, stdin=None):
        """The script's standard error is in its output, too."""
        enter = [harness.program("covey"), "exec", f"host{number}", "--cwd", "/root", "--env", "HOME=/root", "--"]
        result = subprocess.run([*enter, "bash", "-ec", "exec 2>&1\n" + script], stdin=stdin or subprocess.DEVNULL,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
                                env=self.outer.environment(), timeout=seconds)
        assert result.returncode == 0 or not check, f"host {number}: {result.returncode}\n{script}\n{result.stdout}"
        return result

    def send(self, number, path, script):
        """Runs the script with the file on its standard input."""
        with open(path, "rb") as file:
            return self.run(number, script, stdin=file)

    def mirror(self, packages, more=(), only_dependencies=False):
        """Makes these packages, `more` by name, and all that they need installable on every host. With
        `only_dependencies`, the hosts must get the packages themselves elsewhere."""
        status = os.path.join(self.folder, "status")
        with open(status, "w", encoding="utf-8") as file:
            file.write(self.run(1, "cat /var/lib/dpkg/status").stdout)
        folder = os.path.join(self.folder, "mirror")
        os.makedirs(folder + "/partial")
        subprocess.run(
            ["apt-get", "-y", "--download-only", "--no-install-recommends", "-o", f"Dir::State::status={status}",
             "-o", f"Dir::Cache::archives={folder}", "-o", "Debug::NoLocking=true", "install", *packages, *more],
            check=True, capture_output=True, timeout=300)
        for path in [] if only_dependencies else packages:
            subprocess.run(["cp", path, folder], check=True)
        subprocess.run("dpkg-scanpackages -m . >Packages && tar -cf ../mirror.tar *.deb Packages", shell=True,
                       cwd=folder, check=True, capture_output=True, timeout=120)
        for number in range(1, self.count + 1):
            self.send(number, folder + ".tar", SOURCES)


def run_package(*arguments, root=ROOT, **environment):
    """Runs deploy/package on the existing build. Compression and debug symbols would take most of its time."""
    quick = {"COVEY_SKIP_DEPS": "1", "COVEY_SKIP_BUILD": "1", "DEB_BUILD_OPTIONS": "noautodbgsym",
             "DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
    # The tests' COVEY_BUILD names a preset, and that of deploy/package a directory.
    quick["COVEY_BUILD"] = os.path.join(ROOT, "build", os.environ.get("COVEY_BUILD", "release"))
    return subprocess.run([os.path.join(root, "deploy", "package"), *arguments], capture_output=True, text=True,
                          env=os.environ | quick | environment, timeout=900, check=False)


def make_packages():
    """Builds covey's packages from the built programs, checks them with lintian, and returns their paths. Tests share
    them."""
    folder = os.path.join(ROOT, "build", "test-packages")
    sources = [path for part in ("debian/*", "systemd/*", "package", "contact")
               for path in glob.glob(os.path.join(ROOT, "deploy", part))]
    sources += glob.glob(os.path.join(ROOT, "docs", "*", "*.*"))
    sources += [harness.program(name) for name in ("coveyd", "covey", "covey-gateway")]

    def found():
        return glob.glob(folder + "/*.deb")
    os.makedirs(folder, exist_ok=True)
    with open(folder + ".lock", "w", encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        checked = folder + "/checked"
        if not os.path.exists(checked) or os.path.getmtime(checked) < max(map(os.path.getmtime, sources)):
            made = run_package(folder, COVEY_SKIP_ARCHIVE="1")
            assert made.returncode == 0, made.stdout + made.stderr
            remarks = subprocess.run(["lintian", "--allow-root", *found()], capture_output=True, text=True,
                                     timeout=600, check=False)
            assert remarks.stdout == "", remarks.stdout
            with open(checked, "w", encoding="utf-8"):
                pass
    return found()
