"""Running machines on Ceph: QEMU opens raw RBD images with librbd, a live move copies no disk, and a host that has
been replaced cannot write. vm/ceph_raw_guests and vm/ceph_raw_fencing provide the Ceph cluster."""
import contextlib
import ctypes
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys

import ceph_machines
import disks
import harness
import leftovers
import machines
from ceph_machines import POOL, SECONDS, blocklist, query, raw_image, watchers, writers
from crashes import allow_crashes, waiting_at
from guest_firmware import store_in_tpm, write_variable
from harness import Cluster, main, test, wait_until
from live_moves import Traveller, never_twice, qemu_pid, sql
from moving import sent_bytes

MIB = 1 << 20
BESIDE_DISKS_BYTES_MAX = 2 * MIB  # of a live move, without the memory
PIDFD_GETFD = 438
REFUSED = re.compile(r"rbd request failed: cmd 1 .* -108 ")  # a write of a blocklisted client
# Calls a method of Ceph's class rbd. The arguments are a user, its keyring, a pool, an image's ID and the method.
CALL_METHOD = """import rados, sys
user, keyring, pool, image, method = sys.argv[1:]
with rados.Rados(user, conffile="", conf={"keyring": keyring}) as ceph, ceph.open_ioctx(pool) as objects:
    objects.execute(f"rbd_header.{image}", "rbd", method, b"")"""
MEASUREMENT = "cat /sys/class/tpm/tpm0/pcr-sha256/0"


def covey(member, *arguments, **options):
    return member.covey(*arguments, stdin="", seconds=SECONDS, **options)


def launch(cluster, member, uefi_and_tpm=False):
    machines.init(cluster[1], "v1", "--target", member.name, "--storage", POOL, "-d", "root,size=512MiB",
                  config=machines.UEFI if uefi_and_tpm else None)
    if uefi_and_tpm:
        covey(cluster[1], "config", "device", "add", "v1", "chip", "tpm")
    covey(cluster[1], "start", "v1")
    machines.wait_for_agent(cluster[1], "v1")


def ask_supervisor(member, **request):
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as control:
        control.settimeout(SECONDS)
        control.connect(f"{member.dir}/containers/v1/machine.sock")
        control.send(json.dumps(request).encode())
        return json.loads(control.recv(MIB))


def drivers(member):
    """Of QEMU's writable disks, without the firmware's variables."""
    nodes = ask_supervisor(member, command="qmp", execute="query-block")["result"]
    return sorted(one["inserted"]["drv"] for one in nodes
                  if "inserted" in one and not one["inserted"]["ro"] and "flash" not in one.get("qdev", ""))


def wait_for_settlement(member):
    wait_until(lambda: not sql(member, "SELECT id FROM live_moves UNION SELECT id FROM volume_copies"), SECONDS,
               "the removal of the former volumes", every=1)


# ---- the life cycle ----

def take_tcp_socket(pid):
    """Does what a guest could that has taken over QEMU."""
    process = os.pidfd_open(pid)
    try:
        for number in os.listdir(f"/proc/{pid}/fd"):
            copy = ctypes.CDLL(None).syscall(PIDFD_GETFD, process, int(number), 0)
            with contextlib.suppress(OSError):
                if (found := socket.socket(fileno=copy)).family == socket.AF_INET:
                    return found
                found.detach()
            os.close(copy)
    finally:
        os.close(process)
    raise AssertionError("QEMU has no connection to Ceph")


def check_network_is_closed(pid):
    """The socket is disconnected, and librbd makes a new one."""
    assert os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net")
    with take_tcp_socket(pid) as taken, socket.create_server(("127.0.0.1", 0)) as service:
        assert ctypes.CDLL(None).connect(taken.fileno(), bytes(16), 16) == 0  # AF_UNSPEC
        taken.settimeout(2)
        with contextlib.suppress(OSError):
            taken.connect(service.getsockname())
        with contextlib.suppress(OSError):
            assert taken.getpeername() != service.getsockname()


def check_parent_is_read_only(member, image, keyring):
    """All machines of an image share it. A method of a class needs no `w` to write."""
    def call(image_id, method):
        return member.run([sys.executable, "-c", CALL_METHOD, image, keyring, POOL, image_id, method], check=False)
    info = query("rbd", "info", f"{POOL}/{image}")
    assert call(info["id"], "set_access_timestamp").returncode == 0
    assert call(info["parent"]["id"], "get_access_timestamp").returncode == 0
    assert "PermissionError" in call(info["parent"]["id"], "set_access_timestamp").stderr


def check_confinement(member):
    pid, image = qemu_pid(member, "v1"), raw_image(member, "v1")
    assert drivers(member) == ["rbd"]
    assert writers(image) == watchers(image) != set()
    key = query("ceph", "auth", "get-key", f"client.{image}")["key"]
    assert subprocess.run(["grep", "-rqsF", "-f", "-", "--", f"/proc/{pid}/cmdline", f"/proc/{pid}/environ",
                           f"{member.dir}/logs", f"{member.dir}/containers", member.logfile],
                          input=key, text=True, check=False).returncode != 0
    keyring = os.path.join(harness.CURRENT.dir, "keyring")
    member.run(["ceph", "auth", "get", f"client.{image}", "-o", keyring])

    def allowed(program, *arguments):
        return member.run([program, "--id", image, "--keyring", keyring, *arguments], check=False).returncode == 0
    assert allowed("rbd", "image-meta", "list", f"{POOL}/{image}")
    assert not allowed("rbd", "image-meta", "list", f"{POOL}/covey-volumes") and not allowed("rbd", "ls", POOL)
    assert not allowed("ceph", "osd", "blocklist", "add", "192.0.2.99:0/1")
    check_parent_is_read_only(member, image, keyring)
    check_network_is_closed(pid)


def check_growth_and_discard(machine):
    asked, data = machine.asked(), machine.find_disk("data")

    def used():
        return asked.rest.get(f"/1.0/storage-pools/{POOL}/volumes/custom/data/state")["usage"]["used"]
    covey(asked, "config", "device", "set", "v1", "root", "size=768MiB")
    covey(asked, "storage", "volume", "set", POOL, "data", "size=64MiB")
    wait_until(lambda: sorted(map(int, machines.shell(asked, "v1", "cat /sys/block/sd*/size").split())) ==
               [64 * MIB // 512, 768 * MIB // 512], SECONDS, "the new sizes", every=1)
    machines.shell(asked, "v1", f"yes | dd of={data} bs=1M seek=48 count=16 iflag=fullblock conv=fsync")
    wait_until(lambda: used() >= 16 * MIB, SECONDS, "the usage", every=2)
    machines.shell(asked, "v1", f"blkdiscard -o {48 * MIB} -l {12 * MIB} {data}")
    wait_until(lambda: used() <= 8 * MIB, SECONDS, "the discarded space", every=2)


def store_in_firmware(machine, index):
    write_variable(machine, f"Variable{index}")
    store_in_tpm(machine, index, f"secret {index}".encode())


def expect_firmware(machine, count):
    """The files on the machine's member have all that was stored."""
    root = disks.root_of(machine.member(), "v1")
    for index in range(count):
        assert f"Variable{index}".encode("utf-16-le") in (root / "qemu.nvram").read_bytes(), index
        assert f"secret {index}".encode() in (root / disks.TPM).read_bytes(), index


def check_live_move(machine):
    asked, target = machine.asked(), machine.other()
    image, before = raw_image(asked, "v1"), sent_bytes(machine.cluster)
    source, measurement = writers(image), machines.shell(asked, "v1", MEASUREMENT)
    store_in_firmware(machine, 0)
    with never_twice(machine.cluster, "v1"):
        machine.move(target)
        machine.expect(target)
    assert sent_bytes(machine.cluster) - before < BESIDE_DISKS_BYTES_MAX
    assert raw_image(asked, "v1") == image and drivers(target) == ["rbd", "rbd"]
    wait_until(lambda: source <= blocklist(), SECONDS, "the eviction of the source", every=2)
    assert len(writers(image) - source) == 1
    assert machines.shell(asked, "v1", MEASUREMENT) == measurement and measurement.strip("0")
    store_in_firmware(machine, 1)
    expect_firmware(machine, 2)


def check_leftover_directory(machine):
    """A crash can leave a second marker of the volume. Its removal must not evict the running machine."""
    member = machine.member()
    volume = disks.root_of(member, "v1").resolve().parent
    leftover = volume.with_name(".tmp-leftover")
    leftover.mkdir()
    shutil.copy(volume / "instance.image", leftover)
    member.restart()
    wait_until(lambda: "is still mounted" in member.log_tail(), SECONDS, "the attempt to remove it", every=1)
    machine.cluster.wait_online()
    machine.expect(member)


def check_cancelled_move(machine):
    """The removal of the target's volumes must spare the shared images, and the source's client."""
    leader, source = machine.cluster.leader(), machine.member()
    with waiting_at(leader, "live:awaiting", lambda: machine.move(machine.other(), wait=False)) as operation:
        leader.rest.delete(f"/1.0/operations/{operation['id']}")
    wait_for_settlement(leader)
    wait_until(lambda: len(writers(raw_image(leader, "v1"))) == 1, SECONDS, "the eviction of the target", every=2)
    machine.expect(source)


def check_other_pool(machine):
    for pool, expected in (("default", ["file", "rbd"]), (POOL, ["rbd", "rbd"])):
        covey(machine.asked(), "move", "v1", "--storage", pool)
        machine.expect(machine.member())
        assert drivers(machine.member()) == expected


def check_saved_state(machine):
    asked = machine.asked()
    covey(asked, "stop", "v1", "--stateful")
    covey(asked, "move", "v1", "--target", machine.other().name)
    covey(asked, "start", "v1")
    machine.expect(machine.member())
    store_in_firmware(machine, 2)
    expect_firmware(machine, 3)


def check_stateful_snapshot(machine):
    asked, volumes = machine.asked(), "--disk-volumes=all-exclusive"
    covey(asked, "snapshot", "v1", "memory", "--stateful", volumes)
    machine.expect(machine.member())
    covey(asked, "restore", "v1", "memory", "--stateful", volumes)
    machine.expect(machine.member())


def check_times(machine):
    """Saved state and incremental copies recognize a disk by its times, although QEMU bypasses the file."""
    asked = machine.asked()
    (volume,), = sql(asked, "SELECT volume FROM storage_volumes WHERE name = 'data'")
    disk = pathlib.Path(machine.member().dir, "storage-pools", POOL, "custom", volume, "rootfs", "root.img")
    assert disk.stat().st_ctime_ns != disk.stat().st_ctime_ns
    before = disk.stat().st_mtime_ns
    covey(asked, "storage", "volume", "snapshot", POOL, "data", "running")
    cloned = disk.stat().st_mtime_ns
    assert cloned != before
    covey(asked, "pause", "v1")
    covey(asked, "start", "v1")
    wait_until(lambda: disk.stat().st_mtime_ns != cloned, SECONDS, "a new time")


def check_snapshot(machine):
    asked = machine.asked()
    covey(asked, "stop", "v1", "--force")
    covey(asked, "restore", "v1", "frozen")
    covey(asked, "start", "v1")
    machines.wait_for_agent(asked, "v1")
    assert machines.shell(asked, "v1", "cat /root/text") == "unsynced"


def check_crash(machine):
    """The killed client still watches its images, which Ceph refuses to remove for 30 s."""
    asked = machine.asked()
    os.kill(qemu_pid(machine.member(), "v1"), signal.SIGKILL)
    wait_until(lambda: machine.get()["status"] != "Running", SECONDS, "the crash")
    covey(asked, "delete", "v1", "--force")
    covey(asked, "storage", "volume", "delete", POOL, "data")


class CrashingCluster(Cluster):
    def member(self, index, host, core_host):
        return allow_crashes(super().member(index, host, core_host))


def begin_life_cycle():
    ceph_machines.need_ceph()
    cluster = CrashingCluster(2)
    ceph_machines.create_pool(cluster)
    launch(cluster, cluster[2], uefi_and_tpm=True)
    return cluster


def attach_volume(cluster):
    covey(cluster[1], "storage", "volume", "create", POOL, "data", "--type=block", "size=32MiB")
    covey(cluster[1], "storage", "volume", "attach", POOL, "data", "v1")
    wait_until(lambda: machines.shell(cluster[1], "v1", "ls -d /sys/block/sd* | wc -l") == "2", SECONDS, "the disk")
    return Traveller(cluster, "v1", ["data"])


def take_snapshot(asked):
    machines.shell(asked, "v1", "echo unsynced >/root/text")
    covey(asked, "snapshot", "v1", "frozen", "--disk-volumes=root")
    assert asked.rest.get("/1.0/instances/v1/snapshots/frozen")["consistency"] != "crash"
    machines.shell(asked, "v1", "echo later >/root/text; sync")


@test(2400, cost="long", needs="ceph")
def machine_runs_on_ceph():
    cluster = begin_life_cycle()
    check_confinement(cluster[2])
    machine = attach_volume(cluster)
    check_growth_and_discard(machine)
    take_snapshot(cluster[1])
    check_leftover_directory(machine)
    check_live_move(machine)
    check_cancelled_move(machine)
    check_other_pool(machine)
    check_saved_state(machine)
    check_stateful_snapshot(machine)
    check_times(machine)
    check_snapshot(machine)
    check_crash(machine)
    ceph_machines.delete_pool(cluster[1])


# ---- members without librbd ----

@test(1200, cost="long", needs="ceph")
def machine_on_ceph_without_librbd():
    """A disk is a file there, as in version 0.2. A live move to a member with librbd converts it."""
    ceph_machines.need_ceph()
    cluster = Cluster(2)
    asked = cluster[1]
    ceph_machines.create_pool(cluster)
    with ceph_machines.without_module():
        launch(cluster, cluster[2])
        machine = Traveller(cluster, "v1")
    covey(asked, "snapshot", "v1", "file")
    assert raw_image(asked, "v1") is None and drivers(cluster[2]) == ["file"]
    machine.move(asked)
    machine.expect(asked)
    assert raw_image(asked, "v1") and drivers(asked) == ["rbd"]
    with ceph_machines.without_module():
        machine.move(cluster[2])
        machine.expect(cluster[2])
    assert drivers(cluster[2]) == ["file"]
    wait_until(lambda: "qemu-block-extra" in asked.admin("doctor", check=False).stdout, SECONDS, "a condition", every=2)
    machine.move(asked)
    machine.expect(asked)
    covey(asked, "stop", "v1", "--force")
    covey(asked, "restore", "v1", "file")
    assert raw_image(asked, "v1") is None
    covey(asked, "delete", "v1")
    ceph_machines.delete_pool(asked)


# ---- fencing ----

def write_block(text):
    return f"yes {text} | dd of=/root/block bs=4096 count=1 iflag=fullblock oflag=direct conv=notrunc,fsync"


def freeze_host(member):
    """Stops the daemon, the watchdog and QEMU at once, so that none can kill another. rbd-fuse is killed, because it
    would hang once it is blocklisted, where the kernel's client returns errors."""
    for _ in range(2):
        for pid in leftovers.processes(member.dir):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
    for pid in member.run(["pgrep", "--full", f"^rbd-fuse .*/{member.dir.replace('/', '_')}/"]).stdout.split():
        os.kill(int(pid), signal.SIGKILL)


def check_old_write_is_refused(cluster, asked, frozen, addresses):
    def place():
        instance = asked.rest.get("/1.0/instances/v1")
        return instance["status"] == "Running" and instance["location"]
    wait_until(lambda: place() not in (False, frozen.name), SECONDS, "the failover", every=2)
    assert addresses <= blocklist()
    machines.wait_for_agent(asked, "v1")
    assert machines.shell(asked, "v1", "sort -u /root/block") == "old"
    machines.shell(asked, "v1", write_block("new"))
    qemu = qemu_pid(frozen, "v1")
    with open(f"/proc/{qemu}/stat", encoding="utf-8") as file:
        supervisor = int(file.read().rpartition(")")[2].split()[1])
    for pid in (supervisor, qemu):
        os.kill(pid, signal.SIGCONT)
    logs = list(pathlib.Path(frozen.dir, "logs").glob("*/qemu.log"))
    wait_until(lambda: any(REFUSED.search(log.read_text()) for log in logs), SECONDS, "the old write", every=1)
    assert machines.shell(asked, "v1", "dd if=/root/block bs=4096 iflag=direct 2>/dev/null | sort -u") == "new"
    leftovers.kill_host_processes(frozen)
    frozen.start()
    cluster.wait_online(SECONDS)
    wait_for_settlement(asked)


def fail_during_move(cluster, point, victim_is_source):
    """The machine must not be on the leader."""
    leader = cluster.leader()
    source, target = sorted(cluster.followers(), key=lambda one: qemu_pid(one, "v1") is None)
    victim, image = source if victim_is_source else target, raw_image(leader, "v1")
    wait_until(lambda: leader.rest.get(f"/1.0/cluster/what-if?members={source.name}")["instances"][0]["target"],
               SECONDS, "a forecast", every=1)
    machines.shell(leader, "v1", f"{write_block('old')}; sync; setsid sh -c 'while :; do {write_block('old')}; "
                                 "sleep 0.2; done' </dev/null >/dev/null 2>&1 &")
    of_source = writers(image)
    with waiting_at(leader, point, lambda: leader.rest.post(f"/1.0/instances/v1?target={target.name}",
                                                            {"migration": True}, wait=False)):
        addresses = writers(image)
        assert len(addresses) == 2 and addresses == watchers(image)
        freeze_host(victim)
    check_old_write_is_refused(cluster, leader, victim, of_source if victim_is_source else addresses)


def begin_fencing():
    ceph_machines.need_ceph()
    cluster = CrashingCluster(3, config={"cluster.offline_threshold": "20", "cluster.healing_threshold": "40"})
    ceph_machines.create_pool(cluster)
    launch(cluster, cluster.followers()[0])
    return cluster


def leave_leader(cluster):
    """By an evacuation, which moves the machine live."""
    leader = cluster.leader()
    if qemu_pid(leader, "v1") is None:
        covey(leader, "move", "v1", "--target", leader.name)
    boot = machines.boot_id(leader, "v1")
    covey(leader, "cluster", "evacuate", leader.name, "--force")
    assert machines.boot_id(leader, "v1") == boot and qemu_pid(leader, "v1") is None
    covey(leader, "cluster", "restore", leader.name, "--force", "--action=skip")
    wait_for_settlement(leader)
    wait_until(lambda: len(writers(raw_image(leader, "v1"))) == 1, SECONDS, "the eviction of the source", every=2)


@test(2400, cost="long", needs="ceph")
def machine_on_ceph_is_fenced():
    """Each side of a live move freezes while its guest writes, for longer than Ceph remembers a watcher."""
    cluster = begin_fencing()
    fail_during_move(cluster, "live:awaiting", victim_is_source=True)
    leave_leader(cluster)
    fail_during_move(cluster, "live:resumed", victim_is_source=False)
    covey(cluster[1], "delete", "v1", "--force")
    ceph_machines.delete_pool(cluster[1])


main()
