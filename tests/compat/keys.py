"""Configuration keys as users set them: real profiles from other servers, live limits, and refusals."""
import contextlib
import fcntl
import glob
import json
import os
import re
import select
import signal
import struct
import subprocess

from harness import Cluster, client_certificate, execute, main, refused, test, wait_until

# What profiles for Kubernetes in containers hold.
KUBERNETES = """config:
  limits.cpu: "2"
  limits.memory: 2GB
  limits.memory.swap: "false"
  linux.kernel_modules: ip_tables,ip6_tables,nf_nat,overlay,br_netfilter
  raw.lxc: "lxc.apparmor.profile=unconfined\\nlxc.cap.drop= \\nlxc.mount.auto=proc:rw"
  security.privileged: "true"
  security.nesting: "true"
description: for Kubernetes
"""
SWAP = """config:
  limits.memory.swap: "false"
  linux.kernel_modules: overlay
  security.idmap.isolated: "true"
"""


@test(60)
def keys_profiles_of_others():
    member = Cluster(1)[1]
    for name, text in (("kubernetes", KUBERNETES), ("swap", SWAP)):
        member.lxc("profile", "create", name)
        member.lxc("profile", "edit", name, stdin=text)
        assert "limits.memory.swap: \"false\"" in member.lxc("profile", "show", name).stdout
    for key, value, error in (("security.syscalls.intercept.mount.fuse", "ext4", 'of the form "filesystem=program"'),
                              ("snapshots.schedule", "dayly", "Schedule"),
                              ("limits.memory.swop", "1", "Unknown configuration key: limits.memory.swop"),
                              ("limits.kernel.nofile", "many", "Invalid config: limits.kernel.nofile")):
        result = member.lxc("profile", "set", "swap", f"{key}={value}", check=False)
        assert result.returncode == 1 and error in result.stderr, result.stderr
    assert member.rest.get("/1.0/profiles/swap")["config"].keys() == {"limits.memory.swap", "linux.kernel_modules",
                                                                      "security.idmap.isolated"}
    result = member.lxc("config", "set", "rbac.api.url", "x", check=False)
    assert "cannot set 'rbac.api.url' to 'x': not implemented" in result.stderr, result.stderr
    member.lxc("config", "set", "core.proxy_http", "http://10.0.0.1:3128")


def start_slowly(member, name):
    """Blocks the work on an instance's files, as a large volume would, until the operation reports progress."""
    uuid = member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.uuid"]
    for mark in glob.glob(f"{member.dir}/storage-pools/*/containers/*/instance.uuid"):
        with open(mark, encoding="ascii") as file:
            if file.read() == uuid:
                volume = os.open(os.path.dirname(mark), os.O_RDONLY)
    fcntl.flock(volume, fcntl.LOCK_EX)
    begun = member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"}, wait=False)
    operation = f"/1.0/operations/{begun['id']}"

    def told():
        return "Remapping" in ((member.rest.get(operation)["metadata"] or {}).get("container_progress") or "")
    wait_until(told, 20, "the progress of a start")
    os.close(volume)
    member.rest.wait(operation)


# exit(42), as a 32-bit program for x86.
CODE = bytes.fromhex("b801000000bb2a000000cd800f0b")
PROGRAM = (b"\x7fELF\x01\x01\x01".ljust(16, b"\0")
           + struct.pack("<HHIIIIIHHHHHH", 2, 3, 1, 0x8048054, 52, 0, 0, 52, 32, 1, 0, 0, 0)
           + struct.pack("<IIIIIIII", 1, 0, 0x8048000, 0x8048000, 84 + len(CODE), 84 + len(CODE), 5, 4096) + CODE)


# BPF programs that deny all devices to a cgroup and allow them again. The numbers are the kernel's.
CONFINE = """
import ctypes, os, struct
libc = ctypes.CDLL(None, use_errno=True)
call = {"x86_64": 321, "aarch64": 280}[os.uname().machine]
texts = [ctypes.create_string_buffer(struct.pack("=BBhiBBhi", 0xB7, 0, 0, 0, 0x95, 0, 0, 0)),  # return 0
         ctypes.create_string_buffer(b"GPL")]

def bpf(command, *numbers):
    attributes = struct.pack("=IIII" if command != 5 else "=IIQQ", *numbers)
    result = libc.syscall(call, command, attributes, len(attributes))
    return result if result >= 0 else -ctypes.get_errno()

def load(kind):
    return bpf(5, kind, 2, *map(ctypes.addressof, texts))

program = load(15)
assert program > 2, program
assert load(1) == -1  # a program of another kind
os.makedirs("/groups")
assert libc.mount(b"none", b"/groups", b"cgroup2", 0, None) == 0
os.mkdir("/groups/service")
group = os.open("/groups/service", os.O_RDONLY)
assert bpf(8, os.open("/proc", os.O_RDONLY), program, 6, 2) < 0
assert bpf(8, group, program, 6, 2) == 0
with open("/groups/service/cgroup.procs", "w") as processes:
    processes.write("0")
try:
    open("/dev/zero")
    raise SystemExit("all devices are still there")
except PermissionError:
    assert bpf(9, group, program, 6, 0) == 0
open("/dev/zero")
"""


def kill_and_wait(pid):
    process = os.pidfd_open(pid)
    signal.pidfd_send_signal(process, signal.SIGKILL)
    assert select.select([process], [], [], 60)[0], f"process {pid} did not exit"
    os.close(process)


def check_system_calls(member, name):
    """Intercepts create the device nodes and overlay attributes that image builders need, even without the daemon."""
    for key in ("intercept.mknod", "intercept.setxattr", "intercept.sysinfo", "intercept.sched_setscheduler",
                "intercept.bpf", "intercept.bpf.devices", "deny_compat"):
        member.lxc("config", "set", name, f"security.syscalls.{key}=true")
    member.lxc("config", "device", "add", name, "usr", "disk", "source=/usr", "path=/host")
    member.lxc("start", name)

    def inside(command, **options):
        return execute(member.rest, name, ["sh", "-c", command], **options)

    for command, good in (("mkdir -m 700 /d && mknod -m 666 /d/null c 1 3 && echo x >/d/null && [ -c /d/null ]", True),
                          ("cd /d && chown 33:33 . && mknod zero c 1 5 && head -c 1 zero && mknod white c 0 0", True),
                          ("ln -s /d /l && mknod /l/../d/tty c 5 0 && stat -c %u:%g:%t:%T /d/tty | grep 0:0:5:0", True),
                          ("mknod /d/null c 1 3", False), ("mknod /no/null c 1 3", False), ("mknod /d/m c 1 1", False),
                          ("mknod /d/sda b 8 0", False), ("mknod /host/null c 1 3", False)):
        code, _, err = inside(command)
        assert (code == 0) == good, (command, code, err)
    assert inside("mknod /tmp/null c 1 3", user=1000, group=1000)[0] != 0
    member.lxc("config", "set", name, "limits.memory=64MiB")
    assert re.search(rb"Mem: +65536", inside("free -k")[1]) and b"up 0 min" in inside("uptime")[1]
    loader = glob.glob("/usr/lib/*/ld-linux*")[0].replace("/usr", "/host")
    chrt = f"{loader} --library-path {os.path.dirname(loader)} /host/bin/chrt"
    # Leaving SCHED_IDLE needs a privilege that the container's root lacks.
    for command, good in ((f"{chrt} -i -p 0 1 && {chrt} -o -p 0 1 && {chrt} -p 1 | grep SCHED_OTHER", True),
                          (f"{chrt} -o -p 0 99999", False)):
        code, out, err = inside(command)
        assert (code == 0) == good, (command, code, out, err)
    member.lxc("config", "unset", name, "limits.memory")
    loader = glob.glob("/usr/lib/*/ld-linux*")[0].replace("/usr", "/host")
    mark = f"{loader} --library-path {os.path.dirname(loader)} /host/bin/setfattr -n trusted.overlay."
    for command, good in ((f"{mark}opaque -v y /d", True), (f"{mark}opaque -v n /d", False),
                          (f"{mark}origin -v y /d", False), (f"{mark}opaque -v y /host/bin", False)):
        code, _, err = inside(command)
        assert (code == 0) == good, (command, code, err)
    with open("/proc/filesystems", encoding="ascii") as known:
        if "cgroup2" in known.read():
            interpreter = f"{loader} --library-path {os.path.dirname(loader)} /host/bin/python3"
            code, out, err = execute(member.rest, name, [*interpreter.split(), "-c", CONFINE])
            assert code == 0, (out, err)
    root = glob.glob(f"{member.dir}/storage-pools/*/containers/*/rootfs/d/null")[0][:-len("/d/null")]
    assert os.getxattr(f"{root}/d", "trusted.overlay.opaque") == b"y"
    if os.uname().machine == "x86_64":
        assert inside("/program")[0] not in (0, 42)

    inside("(while [ ! -e /go ]; do sleep 0.1; done; mknod /d/late c 1 3; echo $? >/code) >/dev/null 2>&1 &")
    member.stop()
    with open(f"{root}/go", "w", encoding="ascii"):
        pass
    wait_until(lambda: os.path.exists(f"{root}/code") and os.path.getsize(f"{root}/code"), 60, "a late device")
    with open(f"{root}/code", encoding="ascii") as code:
        assert code.read() == "0\n"
    # Without the intercept process, calls fail immediately. The next container start creates a new one.
    [sock] = os.listdir(f"{member.dir}/syscalls")
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as line:
            if line.read().endswith(f"/{sock}\0".encode()):
                kill_and_wait(int(pid))
    member.start()
    assert not os.listdir(f"{member.dir}/syscalls")
    code, _, err = inside("mknod /d/never c 1 3")
    assert code != 0 and b"not implemented" in err, err
    member.lxc("restart", name, "--force")
    assert inside("mknod /d/again c 1 3")[0] == 0
    member.lxc("stop", name, "--force")
    wait_until(lambda: not os.listdir(f"{member.dir}/syscalls"), 60, "the end of the process that served them")


def check_former_name(member, name):
    member.lxc("config", "unset", name, "security.syscalls.deny_compat")
    member.lxc("config", "set", name, "security.syscalls.blacklist_compat=true")
    member.lxc("start", name)
    assert execute(member.rest, name, ["sh", "-c", "/program"])[0] not in (0, 42)
    member.lxc("stop", name, "--force")


def check_external_journal(member, name):
    """An option may name a second device of the container, but none that only the host has."""
    with contextlib.ExitStack() as stack:
        loops = []
        for part in ("journal", "data"):
            with open(f"{member.dir}/{part}", "wb") as disk:
                disk.truncate(16 << 20)
            loops.append(subprocess.check_output(["losetup", "-f", "--show", disk.name], text=True).strip())
            stack.callback(subprocess.run, ["losetup", "-d", loops[-1]], check=True)
            member.lxc("config", "device", "add", name, part, "unix-block", f"source={loops[-1]}", f"path=/dev/{part}")
            stack.callback(member.lxc, "config", "device", "remove", name, part)
        subprocess.run(["mke2fs", "-q", "-b", "4096", "-O", "journal_dev", loops[0]], check=True)
        subprocess.run(["mke2fs", "-q", "-b", "4096", "-t", "ext4", "-J", f"device={loops[0]}", loops[1]], check=True)
        for journal, good in ((loops[0], False), ("/dev/journal", True)):
            command = f"mount -t ext4 -o journal_path={journal} /dev/data /m && umount /m"
            code, _, err = execute(member.rest, name, ["sh", "-c", command])
            assert (code == 0) == good, (command, code, err)


def check_mounts(member, name):
    """Mounts an attached disk, only with an allowed file system type. Device nodes on it are unusable."""
    file = f"{member.dir}/ext4"
    with open(file, "wb") as disk:
        disk.truncate(8 << 20)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", file], check=True)
    loop = subprocess.run(["losetup", "-f", "--show", file], check=True, capture_output=True, text=True).stdout.strip()
    try:
        member.lxc("config", "device", "add", name, "disk", "unix-block", f"source={loop}", "path=/dev/disk")
        member.lxc("config", "set", name, "security.syscalls.intercept.mount=true",
                   "security.syscalls.intercept.mount.allowed=ext2, ext4",
                   "security.syscalls.intercept.mount.shift=true")
        member.lxc("start", name)
        for command, good in (("mkdir /m && mount -t ext4 -o noatime /dev/disk /m && touch /m/file", True),
                              ("[ $(stat -c %u:%g /m/file) = 0:0 ]", True),
                              ("grep '/m ext4 rw.*nodev.*noatime' /proc/mounts", True),
                              ("umount /m && mount -t ext4 -o ro /dev/disk /m && [ -e /m/file ]", True),
                              ("touch /m/other", False), ("umount /m && mount -t vfat /dev/disk /m", False),
                              ("mount -t ext4 /dev/null /m", False), ("mount -t tmpfs none /m && umount /m", True)):
            code, _, err = execute(member.rest, name, ["sh", "-c", command])
            assert (code == 0) == good, (command, code, err)
        check_external_journal(member, name)
        member.lxc("stop", name, "--force")
        # A FUSE program in the container mounts it instead, in the caller's namespaces and with its privileges.
        member.lxc("config", "set", name, "security.syscalls.intercept.mount.allowed=ext2",
                   "security.syscalls.intercept.mount.fuse=ext4=fuse2fs",
                   "security.syscalls.deny=symlink errno 95\nsymlinkat errno 95")
        member.lxc("start", name)
        program = """cd /sbin && touch mount.fuse && chmod +x mount.fuse &&
            printf '#!/bin/sh\\necho $* $(id -u) $$ >/told; ls -l /proc/$$/fd >/open; ln -s a /a || echo denied >/policy
                exec mount -t tmpfs none $2\\n' \\
                >mount.fuse"""
        for command, good in ((program, True), ("cd /m && mount -t ext4 -o ro,noatime /dev/disk ../m", True),
                              ("grep -x 'fuse2fs#/dev/disk ../m -o ro,noatime 0 [0-9]*' /told", True),
                              ("grep '/m tmpfs' /proc/mounts && grep -c . /proc/self/cgroup", True),
                              ("grep denied /policy", True),
                              ("[ -s /open ]", True), ("grep socket: /open", False),  # nothing of the host's
                              ("mount -t ext4 /dev/disk /nowhere", False),
                              ("rm /sbin/mount.fuse && mount -t ext4 /dev/disk /m", False)):
            code, out, err = execute(member.rest, name, ["sh", "-c", command])
            assert (code == 0) == good, (command, code, out, err)
        member.lxc("stop", name, "--force")
        member.lxc("config", "unset", name, "security.syscalls.deny")
        member.lxc("config", "device", "remove", name, "disk")
    finally:
        subprocess.run(["losetup", "-d", loop], check=True)


# A nested container with its own root and its own UTS, PID and network namespaces.
INNER = """mkdir -p /inner/proc /inner/sys /inner/bin && cp /bin/busybox /inner/bin/ &&
unshare -U -r -m -p -f -n -u sh -c '
mount -t proc proc /inner/proc && mount -t sysfs sys /inner/sys && hostname inner &&
exec chroot /inner /bin/busybox sh -c "/bin/busybox hostname; /bin/busybox ls /sys/class/net /bin; echo $$"'"""


def check_nesting(member, name):
    for nesting, expected in (("false", 1), ("true", 0)):
        member.lxc("config", "set", name, f"security.nesting={nesting}")
        member.lxc("start", name)
        code, out, err = execute(member.rest, name, ["sh", "-c", INNER])
        assert code == expected, (nesting, code, out, err)
        member.lxc("stop", name, "--force")
    assert out.split() == [b"inner", b"/bin:", b"busybox", b"/sys/class/net:", b"lo", b"1"], out


def check_metrics(member, running, stopped):
    """Metrics of the local instances for authorized callers, also on an address that serves nothing else."""
    text = member.rest.request("GET", "/1.0/metrics").body.decode()
    figures = {line.partition("{")[0]: float(line.rpartition(" ")[2]) for line in text.splitlines() if line[0] != "#"}
    assert f'name="{running}",project="default"' in text and f'name="{stopped}"' not in text, text
    assert text.endswith("# EOF\n") and figures["lxd_memory_MemTotal_bytes"] == 256 << 20, text
    assert figures["lxd_procs_total"] >= 1 and figures["lxd_filesystem_size_bytes"] > 1 << 20, figures
    base, address = client_certificate("metrics"), member.core_address.rpartition(":")[0]
    refused(403, "not authorized", member.tls(cert=base).get, "/1.0/metrics")
    member.lxc("config", "trust", "add", base + ".crt", "--type=metrics")
    member.lxc("config", "set", "core.metrics_address", address)
    for port in (member.core_address.rpartition(":")[2], "9100"):
        there = member.tls(cert=base, address=f"{address}:{port}")
        assert there.request("GET", "/1.0/metrics").body.decode().startswith("# HELP lxd_")
        refused(404 if port == "9100" else 403, "not ", there.get, "/1.0/instances")
    nobody = member.tls(address=f"{address}:9100")
    refused(403, "not authorized", nobody.get, "/1.0/metrics")
    member.lxc("config", "set", "core.metrics_authentication=false")
    assert f'name="{running}"' in nobody.request("GET", "/1.0/metrics").body.decode()
    result = member.lxc("config", "set", "core.metrics_address", member.core_address, check=False)
    assert "Cannot listen on metrics HTTPS socket" in result.stderr, result.stderr
    assert nobody.request("GET", "/1.0/metrics").code == 200  # where it was
    member.lxc("config", "unset", "core.metrics_address")


# The keys of profiles that run Docker and Kubernetes in containers; every kernel of a container host has the modules.
NODE = """config:
  limits.cpu: "1"
  limits.memory: 256MiB
  limits.memory.swap: "false"
  limits.kernel.nofile: "4096:8192"
  limits.kernel.memlock: "65536"
  linux.kernel_modules: overlay, ipv6
  linux.sysctl.net.ipv4.ip_forward: "1"
  linux.sysctl.net.ipv4.conf.all.forwarding: "1"
  security.nesting: "true"
  security.privileged: "true"
  security.syscalls.deny: sethostname errno 95
  raw.lxc: |-
    lxc.apparmor.profile=unconfined
    lxc.cap.drop=
    lxc.mount.auto=proc:rw sys:rw cgroup:rw
devices:
  eth0: {name: eth0, nictype: p2p, type: nic}
  kmsg: {path: /dev/kmsg, source: /dev/null, type: disk}
"""


@test(240)
def keys_have_effect():
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    member.lxc("profile", "create", "node")
    member.lxc("profile", "edit", "node", stdin=NODE)
    member.lxc("launch", "busybox", "c1", "-p", "default", "-p", "node")

    def inside(command):
        code, out, err = execute(member.rest, "c1", ["sh", "-c", command])
        assert code == 0, (command, err)
        return out.decode().split()

    assert inside("cat /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv4/conf/all/forwarding") == ["1", "1"]
    limits = inside("grep -E 'open files|locked memory' /proc/1/limits")
    assert limits[3:5] == ["4096", "8192"] and limits[9:11] == ["65536"] * 2, limits
    assert inside("ls /sys/class/net") == ["eth0", "lo"]
    assert inside("grep Cpus_allowed_list /proc/1/status")[1].isdigit()

    assert inside("hostname other 2>&1 || echo refused")[-1] == "refused" and inside("hostname") == ["c1"]

    # The container's cgroup allows only the devices that it was given.
    look = "dd if=/dev/own bs=1 count=1 2>&1 >/dev/null | head -1"
    assert "permitted" in inside(f"mknod /dev/own c 1 11; {look}; rm /dev/own")
    member.lxc("config", "device", "add", "c1", "own", "unix-char", "source=/dev/kmsg", "path=/dev/own")
    assert "permitted" not in inside(look)
    member.lxc("config", "device", "remove", "c1", "own")
    assert "permitted" in inside(f"mknod /dev/own c 1 11; {look}; rm /dev/own")

    # Devices are validated when they are set, also on a profile. A refusal changes nothing.
    before = member.rest.get("/1.0/profiles/node")
    member.lxc("init", "busybox", "c2")
    check_metrics(member, "c1", "c2")
    for command, error in (
            ("config device add c2 d disk source=/nonexistent path=/mnt", 'Missing source path "/nonexistent" for'),
            ("config device add c2 d proxy listen=tcp:127.0.0.1:1 connect=tcp:localhost:2", "is not an IP address"),
            ("config device add c2 d infiniband parent=ib0", 'Invalid value for device option "nictype"'),
            ("config device add c2 d pci address=0000:01:00.0", "Unsupported device type"),
            ("config device add c2 d nope", "Invalid device type nope"),
            ("config device add c2 d disk source=/tmp path=/mnt nope=1", 'Invalid device option "nope"'),
            ("profile device add node d unix-char path=/dev/none", "The required device path doesn't exist"),
            ("profile device set node eth0 limits.ingress=1Mb", 'Invalid value for device option "limits.ingress"'),
            ("profile device add node d disk source=/tmp path=/dev/kmsg", "More than one disk device uses the same"),
            ("config set c2 raw.lxc=lxc.notaconfigkey=1", "Invalid raw.lxc line: lxc.notaconfigkey = 1"),
            ("profile set default raw.lxc=lxc.notaconfigkey=1", "Invalid raw.lxc line: lxc.notaconfigkey = 1"),
            ("config set c2 linux.kernel_modules=covey_has_no_such_module", "Failed to load kernel module"),
            ("config set c2 security.syscalls.intercept.mount.fuse=ext4", 'is not of the form "filesystem=program"'),
            ("init busybox c3 -c limits.cpu=0,900", "this host has no CPU 900")):
        result = member.lxc(*command.split(), check=False)
        assert result.returncode == 1 and error in result.stderr, (command, result.stderr)
    assert member.rest.get("/1.0/profiles/node") == before
    assert member.rest.get("/1.0/instances/c2")["devices"] == {}
    assert len(member.rest.get("/1.0/instances")) == 2
    # A source that has disappeared does not block other changes.
    os.mkdir(f"{member.dir}/shared")
    member.lxc("config", "device", "add", "c2", "d", "disk", f"source={member.dir}/shared", "path=/mnt")
    os.rmdir(f"{member.dir}/shared")
    member.lxc("config", "set", "c2", "limits.processes=100")
    member.lxc("config", "device", "remove", "c2", "d")

    # File owners follow changes of the container's ID map. The last change maps a host ID into it.
    with open("/etc/subuid", encoding="ascii") as file:
        base = next((int(line.split(":")[1]) for line in file if line.startswith("root:")), 1000000)
    os.mkdir(f"{member.dir}/shared")
    os.chown(f"{member.dir}/shared", base + 7, base + 7)
    member.lxc("config", "device", "add", "c2", "d", "disk", f"source={member.dir}/shared", "path=/mnt")
    for change in ("security.privileged=true", "security.privileged=false", "security.idmap.isolated=true",
                   f"raw.idmap=both {base + 7} 1000"):
        member.lxc("config", "set", "c2", change)
        planned = member.rest.get("/1.0/instances/c2")["config"]
        if change == "security.privileged=true":
            start_slowly(member, "c2")
        else:
            member.lxc("start", "c2")
        code, out, _ = execute(member.rest, "c2", ["stat", "-c", "%u:%g", "/etc", "/bin/busybox"])
        assert (code, out) == (0, b"0:0\n0:0\n"), (change, out)
        config = member.rest.get("/1.0/instances/c2")["config"]
        ids = json.loads(config["volatile.idmap.current"])
        assert config["volatile.last_state.idmap"] == config["volatile.idmap.current"], config
        for key in ("volatile.idmap.next", "volatile.idmap.base"):
            assert planned[key] == config[key], (change, key, planned[key], config[key])
        assert config["volatile.idmap.next"] == config["volatile.idmap.current"] != planned["volatile.last_state.idmap"]
        own = int(config["volatile.idmap.base"])
        assert (own > base) == (change.startswith("raw") or "isolated" in change), (change, own)
        expected = [] if change == "security.privileged=true" else [own or base] * 2
        assert [entry["Hostid"] for entry in ids if entry["Nsid"] == 0] == expected, (change, ids)
        if change.startswith("raw.idmap"):
            code, out, _ = execute(member.rest, "c2", ["stat", "-c", "%u:%g", "/mnt"])
            assert (code, out) == (0, b"1000:1000\n"), out
            code, _, err = execute(member.rest, "c2", ["touch", "/mnt/file"], user=1000, group=1000)
            assert code == 0, err
            code, _, _ = execute(member.rest, "c2", ["sh", "-c", "cat >/program && chmod 755 /program && /program"],
                                 stdin=PROGRAM)
            assert code == 42 or os.uname().machine != "x86_64", code
        member.lxc("stop", "c2", "--force")
    member.lxc("delete", "c1", "--force")
    check_system_calls(member, "c2")
    check_former_name(member, "c2")
    check_mounts(member, "c2")
    check_nesting(member, "c2")
    # Clients that do not know volatile keys may omit them.
    before = member.rest.get("/1.0/instances/c2")["config"]
    member.rest.put("/1.0/instances/c2", {"profiles": ["default"], "config": {}, "devices": {}})
    after = member.rest.get("/1.0/instances/c2")["config"]
    for key in ("volatile.uuid", "volatile.idmap.current", "volatile.last_state.idmap"):
        assert after[key] == before[key], (key, after)
    assert after["volatile.idmap.base"] == "0" != before["volatile.idmap.base"], after


main()
