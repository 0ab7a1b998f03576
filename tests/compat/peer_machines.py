"""Stopped virtual machines, block volumes and ISO volumes, to and from real LXD and Incus daemons.

Incus has only volumes here, because it cannot store machines on a host without vhost_vsock. LXD 5.0 has no ISO volumes.
"""
import os
import pathlib

import disks
import harness
import machines
from disks import MIB, root_of, volume_disk
from harness import Skip, main, needs_covey, test
from moving import create_pool
from namespaces import NetworkCluster
from peer_daemons import PeerDaemon


def start_lxd(member):
    """LXD stores machines only on a host that could run them. These never start, so they need no vhost_vsock."""
    if not os.path.exists("/dev/kvm"):
        raise Skip("LXD needs /dev/kvm to store machines")
    peer = PeerDaemon("lxd", beside=member)
    modprobe = pathlib.Path(harness.CURRENT.dir, "programs", "modprobe")
    modprobe.parent.mkdir()
    modprobe.write_text('#!/bin/sh\ncase "$*" in *vhost_vsock) ;; *) exec /usr/sbin/modprobe "$@" ;; esac\n')
    modprobe.chmod(0o755)
    peer.environment["PATH"] = f"{modprobe.parent}:{peer.environment['PATH']}"
    return peer.start().listen()


def connect(peer, member):
    """The peer's client gets the remote `covey`, and covey's client the remote `old`."""
    token = member.lxc("config", "trust", "add", "--name", "peer", "--quiet").stdout.split()[-1]
    peer.client("remote", "add", "covey", token)
    arguments = ["--name", "covey"] if peer.kind == "lxd" else ["covey"]
    member.covey("remote", "add", "old", peer.client("config", "trust", "add", *arguments).stdout.split()[-1])


def peer_root(peer, name, pool="default", snapshot=None):
    """The path leads through the peer's mount namespace."""
    place = f"virtual-machines-snapshots/{name}/{snapshot}" if snapshot else f"virtual-machines/{name}"
    return pathlib.Path(f"/proc/{peer.process.pid}/root{peer.dir}/storage-pools/{pool}/{place}")


def peer_disk(peer, name):
    return pathlib.Path(peer.dir, f"storage-pools/default/custom/default_{name}/root.img")


def change_original(root):
    """Writes near the disk's end. The firmware's variables are behind a link, as in Incus."""
    with open(root / "root.img", "r+b") as disk:
        os.pwrite(disk.fileno(), os.urandom(5000), disk.seek(0, os.SEEK_END) - MIB)
    if not (root / "qemu.nvram").is_symlink():
        (root / "qemu.nvram").unlink(missing_ok=True)
        (root / "qemu.nvram").symlink_to("OVMF_VARS_4M.ms.fd")
    (root / disks.TPM).parent.mkdir(exist_ok=True)
    for name in ("qemu.nvram", disks.TPM):
        (root / name).write_bytes(os.urandom(64))
    return disks.state_of(root)


def create_original(peer, image, name, size, pool="default"):
    """Returns the states of the snapshot and of the machine. The peers send every byte, so the disk is small."""
    for _ in range(5):  # on a busy host, LXD 5.0 may parse the output of qemu-img before it has arrived
        result = peer.client("init", image, name, "--vm", "-s", pool, "-c", "limits.memory=256MiB",
                             "-d", f"root,size={size}", check=False)
        if "unexpected end of JSON input" not in result.stderr:
            break
    assert result.returncode == 0, result
    snapshot = change_original(peer_root(peer, name, pool))
    peer.rest.post(f"/1.0/instances/{name}/snapshots", {"name": "s0"})
    return {"s0": snapshot, None: change_original(peer_root(peer, name, pool))}


def check_copy(member, name, history, used_max=MIB):
    assert member.rest.get(f"/1.0/instances/{name}")["type"] == "virtual-machine"
    for snapshot, state in history.items():
        disks.check_root(root_of(member, name, snapshot), state, used_max)


def check_returned(peer, name, history, pool="default"):
    shown = peer.rest.get(f"/1.0/instances/{name}?recursion=1")
    assert (shown["type"], [one["name"] for one in shown["snapshots"]]) == ("virtual-machine", ["s0"]), shown
    for snapshot, state in history.items():
        assert disks.state_of(peer_root(peer, name, pool, snapshot)) == state, (name, snapshot)
    peer.client("delete", name)


def check_machines(peer, member):
    backup = os.path.join(harness.CURRENT.dir, "backup.tar")
    history = create_original(peer, "--empty", "small", "32MiB")
    peer.client("copy", "small", "covey:copied")
    check_copy(member, "copied", history)
    history[None] = change_original(peer_root(peer, "small"))
    peer.client("copy", "small", "covey:copied", "--refresh", "--mode", "relay")
    check_copy(member, "copied", history)
    peer.client("config", "device", "set", "small", "root", "size=48MiB")
    history[None] = change_original(peer_root(peer, "small"))
    peer.client("copy", "small", "covey:copied", "--refresh", "--mode", "push")
    check_copy(member, "copied", history)
    assert member.rest.get("/1.0/instances/copied")["devices"]["root"]["size"] == "48MiB"
    peer.client("export", "small", backup, "--compression", "none")
    member.covey("import", backup, "imported")
    check_copy(member, "imported", history)

    member.covey("export", "copied", backup, "--compression", "none")
    peer.client("import", backup, "restored")
    check_returned(peer, "restored", history)
    peer.client("copy", "covey:copied", "returned")
    check_returned(peer, "returned", history)
    peer.client("delete", "small")
    member.covey("delete", "copied", "imported")


def check_btrfs(peer, cluster):
    """LXD offers its driver's streams for a copy, and puts them into an optimized backup."""
    member, backup = cluster[1], os.path.join(harness.CURRENT.dir, "optimized.tar")
    peer.client("storage", "create", "fast", "btrfs", "size=1GiB")
    create_pool(cluster, "fast", "btrfs")
    history = create_original(peer, "--empty", "small", "32MiB", "fast")
    peer.client("copy", "small", "covey:copied")
    check_copy(member, "copied", history)
    peer.client("export", "small", backup, "--optimized-storage", "--compression", "none")
    member.covey("import", backup, "imported")
    check_copy(member, "imported", history, 32 * MIB)
    member.covey("export", "copied", backup, "--optimized-storage", "--compression", "none")
    peer.client("import", backup, "optimized")
    check_returned(peer, "optimized", history, "fast")
    peer.client("delete", "small")
    peer.client("storage", "delete", "fast")


def check_volumes(peer, member):
    backup = os.path.join(harness.CURRENT.dir, "volume.tar")
    peer.client("storage", "volume", "create", "default", "data", "--type", "block", "size=16MiB")
    digest = disks.scribble(peer_disk(peer, "data"))
    peer.client("storage", "volume", "copy", "default/data", "covey:default/copied")
    peer.client("storage", "volume", "export", "default", "data", backup, "--compression", "none")
    member.covey("storage", "volume", "import", "default", backup, "imported")
    for name in ("copied", "imported"):
        assert disks.digest(volume_disk(member, name)) == digest and disks.used_bytes(volume_disk(member, name)) < MIB
    member.covey("storage", "volume", "export", "default", "copied", backup)
    peer.client("storage", "volume", "import", "default", backup, "restored")
    peer.client("storage", "volume", "copy", "covey:default/copied", "default/returned")
    for name in ("restored", "returned"):
        assert disks.digest(peer_disk(peer, name)) == digest, name
        peer.client("storage", "volume", "delete", "default", name)
    return digest


@test(900, cost="long", needs="machine")
def machines_from_lxd():
    machines.need_machines()
    cluster = NetworkCluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    peer = start_lxd(member)
    connect(peer, member)
    check_machines(peer, member)
    check_btrfs(peer, cluster)
    digest = check_volumes(peer, member)

    peer.client("image", "import", machines.image_file("metadata.tar.gz"), machines.image_file("disk.qcow2"),
                "--alias", "machine")
    history = create_original(peer, "machine", "v1", "136MiB")
    peer.client("storage", "volume", "attach", "default", "data", "v1")
    member.admin("migrate-from", "old", "--yes", seconds=240)
    check_copy(member, "v1", history, disks.used_bytes(machines.image_file("disk.raw")) + MIB)
    assert disks.digest(volume_disk(member, "data")) == digest
    assert member.rest.get("/1.0/images/aliases/machine")["type"] == "virtual-machine"
    member.covey("config", "set", "v1", *(f"{key}={value}" for key, value in machines.BIOS.items()))
    member.covey("start", "v1")
    machines.wait_for_console(member, "v1")
    member.covey("stop", "-f", "v1")


@test(300, cost="long", needs="machine")
def disk_volumes_from_incus():
    needs_covey("the other server is the peer")
    member = NetworkCluster(1)[1]
    peer = PeerDaemon("incus", beside=member).start().listen()
    connect(peer, member)
    digest = check_volumes(peer, member)
    iso = pathlib.Path(harness.CURRENT.dir, "installer.iso")
    iso.write_bytes(os.urandom(MIB))
    peer.client("storage", "volume", "import", "covey:default", str(iso), "uploaded")
    peer.client("storage", "volume", "import", "default", str(iso), "cd")
    member.admin("migrate-from", "old", "--yes", seconds=240)
    assert disks.digest(volume_disk(member, "data")) == digest
    for name in ("uploaded", "cd"):
        assert member.rest.get(f"/1.0/storage-pools/default/volumes/custom/{name}")["content_type"] == "iso"
        assert volume_disk(member, name).read_bytes() == iso.read_bytes()


if __name__ == "__main__":
    main()
