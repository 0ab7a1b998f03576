"""The hardware of virtual machines: what a new one gets, and what stays the same while it runs or is saved."""
import contextlib
import os
import pathlib
import re
import subprocess

import boot_media
import harness
import machines
from harness import Cluster, main, refused, test, wait_until
from live_moves import SECONDS, qemu_pid

GENERATION = "volatile.uuid.generation"
LONG_NAME = "pvc-postgres-primary-data-volume"
MIB = 1 << 20


def empty_member():
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    return member


def config(member, name, project="default"):
    return member.rest.get(f"/1.0/instances/{name}?project={project}")["config"]


def fails(member, text, *arguments):
    result = member.covey(*arguments, check=False, stdin="")
    assert result.returncode != 0 and text in result.stderr, result.stderr


def host_file(name, data=b"", size=MIB):
    path = pathlib.Path(harness.CURRENT.dir, name)
    path.write_bytes(data.ljust(size, b"\0"))
    return path


def board(member, name):
    return member.rest.request("GET", f"/1.0/instances/{name}/logs/qemu.conf").body.decode()


def generation(member, name):
    """The ID that QEMU has is also in the configuration."""
    found = re.search(r'driver = "vmgenid"\nguid = "(.*)"', board(member, name))[1]
    assert found == config(member, name)[GENERATION]
    return found


def check_windows_keys(member):
    member.covey("init", "win", "--empty", "--vm", "-c", "image.os=Windows", "-c", "hardware.clock=utc", stdin="")
    machine = member.rest.get("/1.0/instances/win")
    wanted = {"hardware.cd_bus": "usb", "hardware.clock": "utc", "hardware.hyperv": "true",
              "security.secureboot": "true"}
    assert wanted.items() <= machine["config"].items() and machine["devices"] == {"tpm": {"type": "tpm"}}, machine
    member.covey("config", "unset", "win", "hardware.hyperv")
    member.covey("copy", "win", "copied")
    assert "hardware.hyperv" not in config(member, "copied")
    boot_media.init_empty(member, "old", "-c", "image.os=windows xp")
    machine = member.rest.get("/1.0/instances/old")
    assert machine["config"]["hardware.clock"] == "localtime" and not machine["devices"], machine


def check_drive_id_schemes(member):
    """A copy has the scheme of its original, also of one from version 0.2, which has no key."""
    member.covey("config", "set", "win", "volatile.drive_ids=incus")
    member.rest.put("/1.0/instances/win", {"profiles": ["default"], "config": {}})
    member.covey("copy", "win", "incus")
    member.covey("admin", "sql", "global", "DELETE FROM instances_config WHERE value = 'whole' AND instance_id IN "
                                           "(SELECT id FROM instances WHERE name = 'copied')")
    member.covey("copy", "copied", "earlier")
    backup = f"{harness.CURRENT.dir}/incus.tar.gz"
    member.covey("export", "incus", backup)
    member.covey("import", backup, "restored")
    assert [config(member, name).get("volatile.drive_ids") for name in ("old", "incus", "restored", "earlier")] == [
        "whole", "incus", "incus", None]


def check_windows_from_peers(member):
    """`covey admin migrate-from` names the sender in the scheme of the drives' IDs."""
    for scheme, system, wanted in (("incus", "Windows", ["true", "localtime"]), ("lxd", "Windows", ["true", None]),
                                   ("incus", "Debian", [None, None])):
        member.covey("config", "set", "earlier", f"volatile.drive_ids={scheme}", f"image.os={system}",
                     "hardware.clock=", "hardware.hyperv=")
        name = f"{scheme}-{system}"
        member.covey("export", "earlier", f"{harness.CURRENT.dir}/{name}.tar.gz")
        member.covey("import", f"{harness.CURRENT.dir}/{name}.tar.gz", name)
        assert [config(member, name).get(key) for key in ("hardware.hyperv", "hardware.clock")] == wanted, name


def check_refusals(member):
    disk, add = host_file("disk"), ("config", "device", "add", "old", "d", "disk")
    fails(member, "cannot have readonly=true", *add, f"source={disk}", "io.bus=sata", "readonly=true")
    fails(member, "cannot have io.sector_size=4096", *add, f"source={disk}", "io.bus=sata", "io.sector_size=4096")
    devices = {f"d{i}": {"type": "disk", "source": str(disk), "io.bus": "sata"} for i in range(7)}
    refused(400, "at most 6 disks with io.bus=sata", member.rest.patch, "/1.0/instances/old", {"devices": devices})
    fails(member, "virtiofsd's default threads", *add, "source=/srv", "path=/srv", "io.threads=4")
    fails(member, "security.csm select the firmware", "config", "set", "old", "boot.mode=bios")
    fails(member, "use security.devlxd", "config", "set", "old", "security.guestapi=false")
    fails(member, "true by default", "config", "set", "instances.migration.stateful=true")
    fails(member, "share a filesystem volume", "storage", "volume", "create", "default", "v", "--type=block",
          "security.shared=true")


@test(240)
def machine_hardware_keys():
    member = empty_member()
    member.covey("profile", "device", "set", "default", "root", "size=8MiB")
    check_windows_keys(member)
    check_drive_id_schemes(member)
    check_windows_from_peers(member)
    check_refusals(member)


def check_boot_from_each_bus(member):
    """Each medium greets differently. The last machine stays running."""
    root = pathlib.Path(member.dir, "storage-pools/default/containers/v1/rootfs/root.img")
    with open(root, "r+b") as file:
        file.write(boot_media.echo_program("the SATA disk"))
    member.covey("config", "set", "v1", "hardware.cd_bus=usb")
    for name, options in (("usb", ()), ("sata", ("io.bus=sata",))):
        member.covey("config", "device", "add", "v1", name, "disk", f"source={boot_media.echo_cd(f'the {name} CD')}",
                     "boot.priority=5", *options)
        member.covey("start", "v1")
        machines.wait_for_console(member, "v1", f"the {name} CD", seconds=SECONDS)
        member.covey("stop", "v1", "--force")
        member.covey("config", "device", "unset", "v1", name, "boot.priority")
    member.covey("start", "v1")
    machines.wait_for_console(member, "v1", "the SATA disk", seconds=SECONDS)


def check_changes_while_running(member):
    add = ("config", "device", "add", "v1")
    fails(member, "only while the virtual machine is stopped", "config", "device", "remove", "v1", "sata")
    fails(member, "io.bus=usb allows that", *add, "more", "disk", f"source={host_file('more')}", "io.bus=sata")
    member.covey("config", "device", "set", "v1", "sata", "io.bus=usb", "limits.read=10MB")  # waits for a start
    member.covey("config", "device", "remove", "v1", "usb")
    shared = host_file("shared")
    member.covey(*add, "writer", "disk", f"source={shared}")
    member.covey(*add, "reader", "disk", f"source={shared}", "readonly=true", "io.bus=usb")
    fails(member, "lock", *add, "second", "disk", f"source={shared}")
    member.covey("config", "device", "remove", "v1", "writer", "reader")


def check_generations(member):
    first = generation(member, "v1")
    member.covey("pause", "v1")  # a running guest is given 20 s to release its configuration share
    member.covey("snapshot", "v1", "warm", "--stateful")
    member.covey("stop", "v1", "--stateful")
    member.covey("config", "device", "set", "v1", "eth0", "model=virtio")  # the saved guest keeps its card
    member.covey("start", "v1")
    assert generation(member, "v1") == first
    member.covey("restart", "v1", "--force")
    seen = [generation(member, "v1")]
    assert seen == [first]
    member.covey("profile", "set", "default", "boot.host_shutdown_timeout=0")  # the restores need not wait for a guest
    for flags in (("--stateful",), ()):
        member.covey("restore", "v1", "warm", *flags)
        seen.append(generation(member, "v1"))
    member.covey("stop", "v1", "--force")
    member.covey("copy", "v1", "v2", "--instance-only")
    member.covey("start", "v2")
    assert len({*seen, generation(member, "v2")}) == 4, seen
    member.covey("delete", "v2", "--force")


@test(300, cost="costly")
def machine_boots_without_virtio():
    member = empty_member()
    boot_media.init_empty(member, "v1", "-d", "root,io.bus=sata", "-d", "root,size=8MiB")
    member.covey("config", "device", "add", "v1", "eth0", "nic", "nictype=p2p", "model=e1000e")
    check_boot_from_each_bus(member)
    check_changes_while_running(member)
    check_generations(member)


def check_raw_keys(member):
    member.covey("config", "set", "v1", f"raw.qemu=-drive file={host_file('cd.iso')},media=cdrom")
    fails(member, "sees only /usr of the host's files", "start", "v1")
    member.covey("config", "set", "v1", "raw.qemu=-device usb-kbd,bus=qemu_usb.0")
    member.covey("config", "set", "v1", 'raw.qemu.conf=[device "qemu_vsock"]\nguest-cid = "5"')
    fails(member, '[device "qemu_vsock"] has no driver', "start", "v1")
    member.covey("config", "set", "v1", 'raw.qemu.conf=[device "qemu_scsi"]\nnum_queues = "3"\n[device "qemu_vsock"]')
    member.covey("start", "v1")
    assert re.search(r'\[device "scsi0"\]\n(.+\n)*num_queues = "3"', board(member, "v1"))


def has_nesting(member, project="default"):
    return "svm" in config(member, "v1", project)["volatile.vm.cpu"].split(",")


def check_nesting(member):
    """The emulated CPU has AMD's flag."""
    assert has_nesting(member)
    member.covey("config", "set", "v1", "security.nesting=false")
    member.covey("restart", "v1", "--force")
    assert not has_nesting(member)
    member.covey("project", "create", "team", "-c", "restricted=true",
                 "-c", "restricted.virtual-machines.nesting=block")
    boot_media.init_empty(member, "v1", "--project", "team", "--storage", "default")
    fails(member, "Nested virtual machines are forbidden", "config", "set", "v1", "security.nesting=true",
          "--project", "team")
    member.covey("start", "v1", "--project", "team")
    assert not has_nesting(member, "team")


@test(180, cost="quick", emulated=True)
def machine_raw_keys_and_nesting():
    member = empty_member()
    boot_media.init_empty(member, "v1")
    check_raw_keys(member)
    check_nesting(member)


@contextlib.contextmanager
def disk_with_large_sectors():
    """Yields a block device with one partition."""
    path = subprocess.run(["losetup", "--find", "--show", "--sector-size", "4096", host_file("4k", size=8 * MIB)],
                          check=True, capture_output=True, text=True).stdout.strip()
    try:
        subprocess.run(["sfdisk", "--quiet", "--no-reread", "--no-tell-kernel", path], input="label: gpt\n,\n",
                       text=True, check=True)
        yield path
    finally:
        subprocess.run(["losetup", "--detach", path], check=True)


def allows_io_uring():
    setting = pathlib.Path("/proc/sys/kernel/io_uring_disabled")
    return not setting.exists() or setting.read_text(encoding="ascii").strip() == "0"


def check_devices_in_guest(member):
    def shell(script):
        return machines.shell(member, "v1", script)
    shell("modprobe virtio_blk")
    assert shell("for one in sda vda; do ls /sys/block/$one/mq | wc -l; done").split() == ["2", "2"]
    assert shell("ls /sys/class/net/eth0/queues | grep -c rx") == "2"
    assert "org.qemu.guest_agent.0" in shell("cat /sys/class/virtio-ports/*/name").split()
    assert shell("grep -m1 'cpu family' /proc/cpuinfo").split()[-1] == "15"
    disk = shell(f"grep -l lxd_{LONG_NAME.replace('-', '--')} /sys/block/*/device/vpd_pg83").split("/")[3]
    assert shell(f"cat /sys/block/{disk}/queue/logical_block_size; ls /dev/{disk}1") == f"4096\n/dev/{disk}1"
    mappings = pathlib.Path(f"/proc/{qemu_pid(member, 'v1')}/maps").read_text(encoding="utf-8")
    assert ("[io_uring]" if allows_io_uring() else "[aio]") in mappings
    assert "[aio]" not in mappings or not allows_io_uring()


def reseeds(member):
    machines.wait_for_agent(member, "v1")
    return machines.shell(member, "v1", "dmesg").count("reseeded due to virtual machine fork")


def read_cds(member):
    machines.wait_for_agent(member, "v1")
    return machines.shell(member, "v1", "for cd in /dev/sr0 /dev/sr1; do dd if=$cd bs=64k iflag=direct | md5sum; done")


def check_continuations(cluster):
    """New CDs would have other contents each time."""
    one, two = cluster[1], cluster[2]
    machines.shell(one, "v1", "modprobe sr_mod")
    wait_until(lambda: machines.shell(one, "v1", "ls /dev/sr1"), SECONDS, "the CDs")
    cds, first = read_cds(one), generation(one, "v1")
    one.covey("config", "set", "v1", "cloud-init.user-data=" + "# a line\n" * 600)
    one.covey("move", "v1", "--target", two.name, seconds=SECONDS)
    assert (read_cds(two), reseeds(two), generation(two, "v1")) == (cds, 0, first)
    root = f"{two.dir}/storage-pools/default/containers/v1/rootfs"
    assert not [name for name in os.listdir(root) if name.startswith("qemu.state")]
    two.covey("snapshot", "v1", "warm", "--stateful", seconds=SECONDS)
    two.covey("stop", "v1", "--stateful", seconds=SECONDS)
    two.covey("start", "v1", seconds=SECONDS)
    assert (read_cds(two), reseeds(two)) == (cds, 0)
    two.covey("restore", "v1", "warm", "--stateful", seconds=SECONDS)
    wait_until(lambda: reseeds(two) == 1, 30, "the guest to notice the restore", every=1)
    assert read_cds(two) == cds
    two.covey("stop", "v1", "--timeout", "60", seconds=SECONDS)  # the power button needs the same interrupt


@test(900, cost="long", needs="machine")
def machine_hardware_stays_the_same():
    cluster = Cluster(2)
    member, add = cluster[1], ("config", "device", "add", "v1")
    machines.prepare(cluster, kernel="generic")
    cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    machines.init(member, "v1", "--target", member.name, "-d", "root,size=128MiB", config={"limits.cpu": cpus})
    member.covey(*add, "eth0", "nic", "nictype=p2p")
    member.covey(*add, "seed", "disk", "source=cloud-init:config")
    member.covey(*add, "agent", "disk", "source=agent:config")
    member.covey(*add, "fast", "disk", f"source={host_file('fast')}", "io.bus=virtio-blk", "readonly=true")
    with disk_with_large_sectors() as disk:
        member.covey(*add, LONG_NAME, "disk", f"source={disk}", "readonly=true")
        member.covey("start", "v1")
        machines.wait_for_agent(member, "v1")
        check_devices_in_guest(member)
        check_continuations(cluster)
        member.covey("delete", "v1", "--force")


main()
