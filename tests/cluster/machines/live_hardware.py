"""A live move keeps all of a machine's hardware, whatever was changed since its boot, and slows down a busy guest."""
import contextlib
import filecmp
import glob
import os
import pathlib
import subprocess

import guest_checker
import harness
import machines
from crashes import waiting_at
from guest_firmware import store_in_tpm, write_variable
from harness import Cluster, main, refused, test, wait_until
from hidden_files import hidden
from host_cluster import HostCluster
from live_moves import SECONDS, Traveller, qemu_pid, scribble
from moving import create_pool

HARDWARE = ("cat /sys/class/tpm/tpm0/pcr-sha256/0 /sys/devices/system/cpu/online /sys/block/*/size; "
            "grep MemTotal /proc/meminfo; ls /sys/bus/pci/devices | grep -v ^0000:03:")  # that bus has the config share


def form_cluster():
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/point"  # for waiting_at
    cluster = Cluster(2)
    machines.prepare(cluster)
    return cluster


def shell(machine, script):
    return machines.shell(machine.asked(), machine.name, script)


def root_file(member, name, pool="default", instance="v1"):
    return pathlib.Path(f"{member.dir}/storage-pools/{pool}/containers/{instance}/rootfs/{name}")


def host_file(name):
    return pathlib.Path(harness.CURRENT.dir, name)


def open_files(pid):
    names = []
    for path in glob.glob(f"/proc/{pid}/fd/*"):
        with contextlib.suppress(OSError):
            names.append(os.readlink(path))
    return names


def move_and_compare(machine, target, volume, meanwhile=lambda url: None):
    """While both sides are paused, their disks are equal."""
    leader, source = machine.cluster.leader(), machine.member()

    def begin():
        url = f"/1.0/operations/{machine.move(target, wait=False)['id']}"
        meanwhile(url)
        return url

    def disks(member):
        """The target's volumes have no names yet."""
        paths = {name for name in open_files(qemu_pid(member, "v1")) if "/storage-pools/" in name}
        return sorted(paths, key=lambda path: (os.path.getsize(path), path))
    with waiting_at(leader, "live:sent", begin) as url:
        assert os.path.realpath(f"{source.dir}/storage-pools/default/custom/default_{volume}/root.img") in disks(source)
        for ours, theirs in zip(disks(source), disks(target), strict=True):
            assert filecmp.cmp(ours, theirs, shallow=False), ours
    leader.rest.wait(url, SECONDS)


def change_hardware(member):
    """Afterwards, a start would give the machine other addresses, another board and another firmware."""
    device = ("config", "device", "add", "v1")
    machines.shell(member, "v1", "modprobe -a virtio_blk sr_mod")
    for name, size in (("first", "8MiB"), ("second", "17MB")):  # the second is not a number of whole sectors
        member.covey("storage", "volume", "create", "default", name, "--type", "block", f"size={size}",
                     "--target", member.name)
    member.covey(*device, "z", "disk", "pool=default", "source=first", "limits.write=50MB")
    member.covey(*device, "a", "disk", "pool=default", "source=second", "io.bus=virtio-blk")
    member.covey("storage", "volume", "snapshot", "default", "second", "attached")
    member.covey("storage", "volume", "set", "default", "second", "size=19MB")
    member.covey(*device, "eth1", "nic", "nictype=p2p", "mtu=1400")
    member.covey(*device, "seed", "disk", "source=cloud-init:config")
    host_file("manual").write_bytes(bytes(16 << 20) + b"last page".ljust(512))
    member.covey(*device, "manual", "disk", f"source={host_file('manual')}", "readonly=true", "path=/manual")
    member.covey("config", "set", "v1", "limits.cpu=2", "security.csm=true")
    wait_until(lambda: {"0-1", "vda", "sdb", "sdc", "sr0"} <= set(
        machines.shell(member, "v1", "cat /sys/devices/system/cpu/online; ls /sys/block").split()), SECONDS,
        "the new CPU and drives")


def add_memory(machine):
    """The guest gets a module of 256 MiB, and the balloon takes back 64 MiB."""
    def total_kib():
        return int(shell(machine, "grep MemTotal /proc/meminfo").split()[1])
    wanted = total_kib() + (192 << 10)
    machine.asked().covey("config", "set", "v1", "limits.memory=448MiB")
    wait_until(lambda: abs(total_kib() - wanted) < 64, SECONDS, "the new memory")


def check_move_to_member(machine, target):
    variable = f"To{target.name}"
    write_variable(machine, variable)
    hardware = shell(machine, HARDWARE)
    assert hardware.split()[0].strip("0"), "the firmware has not measured itself"
    move_and_compare(machine, target, "first")
    machines.wait_for_agent(machine.asked(), "v1")
    shell(machine, "touch /run/enough")
    machine.expect(target)
    assert shell(machine, HARDWARE) == hardware
    assert variable.encode() in root_file(target, "qemu.nvram").read_bytes()
    assert root_file(target, "tpm.chip/tpm2-00.permall").stat().st_size > 0


def check_disk_of_host(machine, target):
    """The target's file differs only after the first piece that is compared."""
    path, other = host_file("manual"), host_file("other")
    disk = machine.find_disk("manual")
    assert shell(machine, f"dd if={disk} skip=32768 iflag=direct 2>/dev/null").strip() == "last page"
    assert not machine.asked().rest.get(f"{machine.url}/state").get("live_migration_obstacle")
    other.write_bytes(path.read_bytes().replace(b"last", b"lost"))
    with hidden(target, path, source=other):
        refused(400, f"{path} has other contents on the target", machine.move, target)
    other.replace(path)
    refused(400, "was replaced after the machine had opened it", machine.move, target)
    machine.asked().covey("config", "device", "remove", "v1", "manual")


def check_tpm_in_other_pool(machine):
    """The second secret is written after the move has copied the root volume's files."""
    member, permanent = machine.member(), "tpm.chip/tpm2-00.permall"
    hardware, secrets = shell(machine, HARDWARE), [b"before the move", b"during the move", b"after the move"]
    store_in_tpm(machine, 0, secrets[0])
    with waiting_at(machine.cluster.leader(), "live:prepared", lambda: member.rest.post(
            machine.url, {"migration": True, "pool": "second"}, wait=False)) as operation:
        store_in_tpm(machine, 1, secrets[1])
    member.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    assert secrets[1] in root_file(member, permanent, "second").read_bytes()
    machine.expect(member)
    assert shell(machine, HARDWARE) == hardware
    store_in_tpm(machine, 2, secrets[2])
    assert all(secret in root_file(member, permanent, "second").read_bytes() for secret in secrets)
    member.covey("config", "device", "remove", "v1", "seed")  # the TPM must not count as changed
    machine.expect_nothing_left("second")


def check_power_off_in_move(machine, target):
    source = machine.member()
    with waiting_at(source, "machine-move:mirroring", lambda: machine.move(target, wait=False)) as operation:
        shell(machine, "setsid sh -c 'sleep 1; poweroff -f' </dev/null >/dev/null 2>&1 &")
        wait_until(lambda: not qemu_pid(source, "v1"), SECONDS, "the exit of QEMU")
    ended = source.rest.get(f"/1.0/operations/{operation['id']}/wait?timeout={SECONDS}", timeout=SECONDS)
    assert "has powered off or crashed during the move" in ended["err"], ended
    machine.expect_nothing_left("second")
    wait_until(lambda: machine.get()["config"]["volatile.last_state.power"] == "STOPPED", SECONDS, "the recorded stop")


def check_removal_after_move(machine):
    machine.asked().covey("config", "device", "remove", "v1", "a", "eth1")
    assert shell(machine, "ls /sys/block | grep -c ^vd; ls /sys/class/net | grep -c eth1; :") == "0\n0"
    machine.asked().covey("storage", "volume", "snapshot", "default", "second", "grown")
    for snapshot in ("grown", "attached"):
        machine.asked().covey("storage", "volume", "restore", "default", "second", snapshot)


def expect_disk(member, pool, gib):
    with open(root_file(member, "root.img", pool, "v2"), "rb") as disk:
        assert os.pread(disk.fileno(), 3, 1 << 35) == b"far"
        assert os.fstat(disk.fileno()).st_size == gib << 30 and os.fstat(disk.fileno()).st_blocks * 512 < 8 << 20


def check_unusual_roots(member, away):
    """Neither these nor a writable disk of the host prevent a change of pool. QEMU cannot resize such a root, so its
    file is then larger than the disk that is mirrored."""
    for option, size, obstacle in (("io.bus=nvme", 67, "io.bus=nvme, whose state QEMU cannot save"),
                                   ("readonly=true", 68, '"scratch" is a writable file')):
        member.covey("stop", "v2", "--force")
        member.covey("config", "device", "set", "v2", "root", "io.bus=virtio-scsi")
        member.covey("config", "device", "set", "v2", "root", option)
        member.covey("start", "v2")
        refused(400, obstacle, member.rest.post, away, {"migration": True})
        member.covey("config", "device", "set", "v2", "root", f"size={size}GiB")
        for pool in ("second", "default"):
            member.covey("move", "v2", "--storage", pool, seconds=SECONDS)
            expect_disk(member, pool, size)
    member.covey("config", "device", "remove", "v2", "scratch")


def check_move_to_pool(cluster):
    """A machine without a system is enough, because QEMU only changes its files."""
    member = cluster[1]
    member.covey("init", "--empty", "v2", "--vm", "--target", member.name, "-d", "root,size=64GiB",
                 "-c", "limits.memory=128MiB", "-c", "security.secureboot=false", stdin="")
    with open(root_file(member, "root.img", "default", "v2"), "r+b") as disk:
        os.pwrite(disk.fileno(), b"far", 1 << 35)
    host_file("scratch").write_bytes(bytes(1 << 20))
    member.covey("config", "device", "add", "v2", "scratch", "disk", f"source={host_file('scratch')}")
    member.covey("config", "device", "add", "v2", "chip", "tpm")
    member.covey("start", "v2")
    qemu = qemu_pid(member, "v2")
    for pool, former, size in (("second", "default", 65), ("default", "second", 66)):
        member.covey("move", "v2", "--storage", pool, seconds=SECONDS)
        member.covey("config", "device", "set", "v2", "root", f"size={size}GiB")
        expect_disk(member, pool, size)
        assert root_file(member, "tpm.chip/tpm2-00.permall", pool, "v2").stat().st_size > 0
        files = [name for name in open_files(qemu) if "/storage-pools/" in name]
        assert {os.path.basename(name) for name in files} == {"root.img", "qemu.nvram"}, files
        assert not [name for name in files if f"/storage-pools/{former}/" in name], files
    machines.wait_for_console(member, "v2", "BdsDxe")
    check_unusual_roots(member, f"/1.0/instances/v2?target={cluster[2].name}")
    member.covey("pause", "v2")
    assert "live move; it is still paused" in member.covey("cluster", "evacuate", member.name, "--force",
                                                           seconds=SECONDS).stdout
    expect_disk(cluster[2], "default", 68)
    member.covey("delete", "v2", "--force")


@test(900, cost="long", needs="live-move")
def machine_keeps_hardware_in_live_moves():
    cluster = HostCluster(2)
    machines.prepare(cluster)
    one, two = cluster[1], cluster[2]
    create_pool(cluster, "second", "dir")
    machines.init(one, "v1", "--target", one.name, "-d", "root,size=256MiB", config=machines.UEFI)
    one.covey("config", "device", "add", "v1", "chip", "tpm")
    one.covey("start", "v1")
    machines.wait_for_agent(one, "v1")
    change_hardware(one)
    machine = Traveller(cluster, "v1", ("z",))
    scribble(machine, "/dev/vda")
    check_move_to_member(machine, two)
    check_disk_of_host(machine, one)
    check_removal_after_move(machine)
    add_memory(machine)
    check_move_to_member(machine, one)
    check_tpm_in_other_pool(machine)
    guest_checker.verify_all_memory(one, "v1")
    check_power_off_in_move(machine, two)
    one.covey("delete", "v1")
    check_move_to_pool(cluster)


@test(600, cost="long", needs="live-move")
def live_move_takes_detached_volumes():
    """One volume was never attached, one is detached while the machine runs, and one stays, because it has a twin."""
    cluster = form_cluster()
    one, two = cluster

    def disk(member, name):
        return pathlib.Path(f"{member.dir}/storage-pools/default/custom/default_{name}/root.img")
    machines.init(one, "v1", "--target", one.name, "-d", "root,size=256MiB")
    for name in ("never", "later"):
        one.covey("storage", "volume", "create", "default", name, "--type", "block", "size=8MiB", "--target", one.name)
        with disk(one, name).open("r+b") as file:
            os.pwrite(file.fileno(), name.encode(), 1 << 20)
        one.covey("config", "device", "add", "v1", name, "disk", "pool=default", f"source={name}",
                  f"attached={str(name == 'later').lower()}")
    one.covey("storage", "volume", "snapshot", "default", "never", "kept")
    for member in cluster:
        one.covey("storage", "volume", "create", "default", "twin", "--target", member.name)
    one.covey("config", "device", "add", "v1", "twin", "disk", "pool=default", "source=twin", "path=/twin",
              "attached=false")
    one.covey("start", "v1")
    machines.wait_for_agent(one, "v1")
    one.covey("config", "device", "set", "v1", "later", "attached=false")
    machine = Traveller(cluster, "v1")
    for target in (two, one, two):
        machine.move(target)
        machine.expect(target)
    for name in ("never", "later"):
        assert one.rest.get(f"/1.0/storage-pools/default/volumes/custom/{name}")["location"] == two.name
        one.covey("config", "device", "set", "v1", name, "attached=true")
        read = ("for disk in /dev/sd?; do "  # Linux may give the root disk, which has partitions, any name
                "[ -e ${disk}1 ] || dd if=$disk bs=512 skip=2048 count=1 2>/dev/null | head -c 5; done")
        wait_until(lambda text=name, script=read: text in shell(machine, script), SECONDS, f"the data of {name}")
    assert len(one.rest.get("/1.0/storage-pools/default/volumes/custom/never/snapshots")) == 1
    machine.expect_nothing_left()


@test(900, cost="long", needs="live-move")
def live_move_slows_down_a_busy_guest():
    """The guest rewrites 64 MiB many times a second, and the link carries 12 MB in a second."""
    cluster = form_cluster()
    one, two = cluster[1], cluster[2]
    machines.launch(one, "v1", "--target", one.name, "-d", "root,size=256MiB")
    one.covey("storage", "volume", "create", "default", "data", "--type", "block", "size=64MiB", "--target", one.name)
    with open(f"{one.dir}/storage-pools/default/custom/default_data/root.img", "r+b") as disk:
        disk.write(os.urandom(48 << 20))
    one.covey("config", "device", "add", "v1", "data", "disk", "pool=default", "source=data", "io.bus=virtio-blk")
    machines.shell(one, "v1", "modprobe virtio_blk; until [ -e /dev/vda ]; do sleep 0.1; done")
    machine, reports = Traveller(cluster, "v1"), set()
    shell(machine, "killall checker")
    guest_checker.start(one, "v1", mib=64)
    guest_checker.dirty_fast(one, "v1")
    scribble(machine, "/dev/vda")
    subprocess.run("tc qdisc add dev lo root tbf rate 96mbit burst 1mb latency 20ms".split(), check=True)

    def is_slowed(url):
        operation = one.rest.get(url)
        reports.add((operation["metadata"] or {}).get("live_move_progress", ""))
        assert operation["status_code"] < 200, (operation, reports)
        return any("slowed" in report for report in reports)
    move_and_compare(machine, two, "data", lambda url: wait_until(lambda: is_slowed(url), SECONDS, "the slowdown"))
    guest_checker.verify(one, "v1", passes=2)
    machine.expect(two)


main()
