"""An ordinary Debian moves in from VMware. It has qemu-guest-agent, and no loader for covey's agent."""
import os
import pathlib
import socket
import subprocess

import disks
import foreign
import machines
from harness import ROOT, Cluster, main, test, wait_until
from live_moves import never_twice

HOUR = 3600
ADDRESS, MAC = "10.96.0.2", "00:50:56:00:00:01"  # see make-debian-disk
ROOT_OFFSET = 65 << 20


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def shell(script):
    with socket.create_connection((ADDRESS, 7000), timeout=300) as connection:
        connection.sendall(f"{script}\nexit\n".encode())
        return connection.makefile().read().strip()


def reported_addresses(member):
    network = member.rest.get("/1.0/instances/debian/state")["network"] or {}
    return [one["address"] for nic in network.values() for one in nic["addresses"]]


@test(2 * HOUR, cost="long", needs="kernel")
def debian_from_ova():
    machines.need_machines()
    disk = pathlib.Path(run(f"{ROOT}/tests/vm/make-debian-disk").strip())  # tests/run has cached it
    data = foreign.raw_disk("data")
    ova = foreign.ova("debian", foreign.with_manifest({
        "debian.ovf": foreign.descriptor(["root.vmdk", "data.vmdk"], nics=[MAC], firmware="efi", cpus=1),
        "root.vmdk": disk.read_bytes(), "data.vmdk": foreign.convert(data, "stream").read_bytes()}))
    run("ip", "-batch", "-", input="link add br0 type bridge\naddress add 10.96.0.1/24 dev br0\nlink set br0 up\n")
    cluster = Cluster(2)
    source, target = cluster[1], cluster[2]
    machines.allow_emulation(*cluster)
    source.covey("profile", "device", "add", "default", "eth0", "nic", "nictype=bridged", "parent=br0")
    source.covey("import", str(ova), "debian", seconds=900)
    source.covey("start", "debian")
    boot = wait_until(lambda: shell("cat /proc/sys/kernel/random/boot_id"), HOUR, "the guest's shell", every=2)
    # The host cannot know the guest's address on the loopback interface.
    wait_until(lambda: {ADDRESS, "127.0.0.1"} <= set(reported_addresses(source)), 600, "qemu-guest-agent", every=2)
    assert shell("basename $(readlink /sys/class/net/e*/device/driver)") == "e1000e"
    checksum = run("md5sum", data).split()[0]
    read_data = "for disk in /dev/sd?; do [ -e ${disk}1 ] || dd if=$disk bs=1M iflag=direct status=none | md5sum; done"
    assert checksum in shell(read_data)

    token = os.urandom(8).hex()
    shell("echo 0 >/proc/sys/vm/dirty_writeback_centisecs; mount -o remount,commit=3600 /; "
          f"echo {token} >/root/unsynced")
    assert token not in run("debugfs", "-c", "-R", "cat /root/unsynced",
                            f"{disks.root_of(source, 'debian') / 'root.img'}?offset={ROOT_OFFSET}")
    backup = str(foreign.path_of("backup.tar"))
    source.covey("export", "debian", backup, "--compression", "none", seconds=900)
    source.covey("import", backup, "restored", seconds=900)
    restored = f"{disks.root_of(source, 'restored') / 'root.img'}?offset={ROOT_OFFSET}"
    assert run("debugfs", "-R", "cat /root/unsynced", restored).strip() == token
    run("e2fsck", "-fn", restored)
    source.covey("delete", "restored")

    with never_twice(cluster, "debian"):
        source.covey("move", "debian", "--target", target.name, seconds=HOUR)
    assert source.rest.get("/1.0/instances/debian")["location"] == target.name
    assert wait_until(lambda: shell("cat /proc/sys/kernel/random/boot_id"), 300, "the guest after the move") == boot
    assert checksum in shell(read_data)
    assert shell("sync; echo 3 >/proc/sys/vm/drop_caches; cat /root/unsynced") == token
    wait_until(lambda: "127.0.0.1" in reported_addresses(target), 300, "qemu-guest-agent after the move", every=2)
    source.covey("stop", "debian", "--force")


if __name__ == "__main__":
    main()
