"""Makes the calling process see a host that resembles a user's host, without changing the real one.

The process gets a mount namespace in which all mounts are shared, as under systemd, and a private view of /etc with a
time zone other than UTC, a dnsmasq configuration and a large subordinate ID range. Unless it asks for the real
network, it also gets a network namespace with one interface and no way out.

As a program, `user_host.py COMMAND…` runs the command on such a host and fails if the command leaves a mount behind.
COVEY_TEST_HOST=real turns all of this off, and so does running without root.
"""
import ctypes
import os
import signal
import subprocess
import sys

CLONE_NEWNS = 0x00020000
CLONE_NEWNET = 0x40000000
MS_BIND, MS_MOVE, MS_REC, MS_PRIVATE, MS_SHARED = 0x1000, 0x2000, 0x4000, 0x40000, 0x100000
MNT_DETACH = 2
SCRATCH = "/run/covey-test-host"
LXC_SNIPPETS = "/usr/share/lxc/config/common.conf.d"

TIME_ZONE = "America/St_Johns"  # its offset is not a whole hour, and it has daylight saving time
ID_RANGES = "alice:100000:65536\nroot:1000000:1000000000\n"
# Typical of a host that runs its own dnsmasq. A bridge's dnsmasq that reads this file fails to start.
DNSMASQ = "bind-dynamic\nport=5353\ndhcp-range=192.0.2.50,192.0.2.150,12h\n"
ADDRESS, ROUTER = "198.18.0.2", "198.18.0.1"
NETWORK = f"""link set lo up
link add host0 type veth peer name host0-peer
address add {ADDRESS}/24 dev host0
link set host0-peer addrgenmode none
link set host0-peer up
link set host0 up
route add default via {ROUTER}
"""

LIBC = ctypes.CDLL(None, use_errno=True)


def _check(result, what):
    if result:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot set up the test host ({what}): {os.strerror(number)}")


def _mount(source, target, kind="", flags=0, options=""):
    _check(LIBC.mount(source.encode(), target.encode(), kind.encode(), ctypes.c_ulong(flags), options.encode()),
           f"mount {target}")


def _replace(path, text):
    if os.path.lexists(path):
        os.unlink(path)
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)


def _private_etc():
    for name in ("upper", "work"):
        os.mkdir(f"{SCRATCH}/{name}", 0o755)
    with open("/etc/resolv.conf", encoding="utf-8") as file:  # may be a mount, which the overlay would hide
        resolver = file.read()
    _mount("etc", "/etc", "overlay", options=f"lowerdir=/etc,upperdir={SCRATCH}/upper,workdir={SCRATCH}/work")
    _replace("/etc/resolv.conf", resolver)
    _replace("/etc/dnsmasq.conf", DNSMASQ)
    _replace("/etc/subuid", ID_RANGES)
    _replace("/etc/subgid", ID_RANGES)
    _replace("/etc/timezone", TIME_ZONE + "\n")
    if os.path.lexists("/etc/localtime"):
        os.unlink("/etc/localtime")
    os.symlink(f"/usr/share/zoneinfo/{TIME_ZONE}", "/etc/localtime")
    os.stat("/etc/localtime")  # fails without the package tzdata
    os.environ.pop("TZ", None)


def _private_network():
    _check(LIBC.unshare(CLONE_NEWNET), "network namespace")
    # /sys shows the interfaces of the namespace that mounted it.
    os.mkdir(f"{SCRATCH}/sys")
    _mount("sysfs", f"{SCRATCH}/sys", "sysfs")
    for path in ("/sys/fs/cgroup", "/sys/kernel/security"):
        if os.path.ismount(path):
            _mount(path, SCRATCH + path, flags=MS_BIND | MS_REC)
    _check(LIBC.umount2(b"/sys", MNT_DETACH), "unmount /sys")
    _mount(f"{SCRATCH}/sys", "/sys", flags=MS_MOVE)
    subprocess.run(["ip", "-batch", "-"], input=NETWORK, text=True, check=True)
    _replace("/etc/resolv.conf", "nameserver 127.0.0.1\n")  # lookups fail at once


def enter(real_network=False):
    """Call this before any thread is started. It applies to this process and to its later children."""
    if os.environ.get("COVEY_TEST_HOST") == "real" or os.geteuid() != 0:
        return
    _check(LIBC.unshare(CLONE_NEWNS), "mount namespace")
    _mount("", "/", flags=MS_PRIVATE | MS_REC)
    for path in (SCRATCH, "/run/netns"):
        os.makedirs(path, exist_ok=True)
        _mount("tmpfs", path, "tmpfs", options="mode=0755")
    _private_etc()
    if os.path.isdir(LXC_SNIPPETS) and not os.path.exists("/var/lib/lxcfs/proc"):  # The doctor reports a stopped lxcfs.
        _mount("tmpfs", LXC_SNIPPETS, "tmpfs", options="mode=0755")
    if not real_network:
        _private_network()
    _mount("", "/", flags=MS_SHARED | MS_REC)


def mounts():
    """Maps the ID of each mount in this namespace to its mount point."""
    with open("/proc/self/mountinfo", encoding="utf-8", errors="replace") as file:
        return {line.split()[0]: line.split()[4].encode().decode("unicode_escape") for line in file}


def mounts_since(before):
    """Mount points that were added since `before`, a result of mounts()."""
    return [point for number, point in mounts().items() if before.get(number) != point]


def main():
    enter()
    before = mounts()
    process = subprocess.Popen(sys.argv[1:])
    signal.signal(signal.SIGTERM, lambda *_: process.terminate())
    code = process.wait()
    left = mounts_since(before)
    if code == 0 and left:
        sys.exit("mounts left behind:\n" + "\n".join(left))
    sys.exit(code if code >= 0 else f"ended by signal {-code}")


if __name__ == "__main__":
    main()
