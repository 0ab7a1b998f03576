"""Restored snapshots share their data again, and are still exact."""
import os
import subprocess

from exact_copies import Subject, sql
from harness import Cluster, main, needs_covey, test
from hostile_writer import assert_same, describe
from moving import create_pool

MIB = 1 << 20


def start_member():
    needs_covey("LXD restores each snapshot as a full copy")
    cluster = Cluster(1)
    cluster.import_image()
    create_pool(cluster, "own", "btrfs", "512MiB")
    return cluster, cluster[1]


def used_bytes(member):
    pool = f"{member.dir}/storage-pools/own"
    subprocess.run(["btrfs", "filesystem", "sync", pool], check=True)
    space = os.statvfs(pool)
    return (space.f_blocks - space.f_bfree) * space.f_frsize


def assert_all_shared(member):
    with open(member.logfile, encoding="utf-8") as log:
        fallbacks = [line for line in log if " backup.unshared " in line]
    assert not fallbacks, fallbacks


def snapshot_path(member, table, owner, name):
    """`owner` is a condition on the snapshot's row."""
    (volume,), = sql(member, f"SELECT volume FROM {table} WHERE name = '{name}' AND {owner}")
    return f"{member.dir}/storage-pools/own/snapshots/{volume}/rootfs"


def check_files(cluster, member, file):
    """Random changes of every kind lie between the snapshots."""
    subject = Subject(cluster, "own")
    states = {f"s{number}": subject.snapshot(f"s{number}") for number in range(5)}
    wanted = subject.change()
    member.covey("storage", "volume", "export", "own", "data", file, "--compression", "none")
    member.covey("storage", "volume", "import", "own", file, "copy")
    member.covey("export", "c1", file, "--compression", "none")
    member.covey("import", file, "copy")
    subject.check_copy(wanted, "copy", "copy")
    for name, (root, data) in states.items():
        assert_same(root, describe(snapshot_path(
            member, "instances_snapshots", "instance_id = (SELECT id FROM instances WHERE name = 'copy')",
            name) + "/root/files"))
        assert_same(data, describe(snapshot_path(
            member, "storage_volumes_snapshots",
            "storage_volume_id = (SELECT id FROM storage_volumes WHERE name = 'copy' AND type = 2)", name) + "/files"))


def check_disk(member, file):
    """Blocks are written, and become holes again."""
    member.covey("storage", "volume", "create", "own", "disk", "--type", "block", "size=8MiB")
    place, states = f"{member.dir}/storage-pools/own/custom", {}
    for name, offset, data in (("s0", 0, os.urandom(2 * MIB)), ("s1", 5000, bytes(MIB)), ("", 7 * MIB, b"end")):
        with open(f"{place}/default_disk/root.img", "r+b") as disk:
            disk.seek(offset)
            disk.write(data)
            disk.seek(0)
            states[name] = disk.read()
        if name:
            member.covey("storage", "volume", "snapshot", "own", "disk", name)
    member.covey("storage", "volume", "export", "own", "disk", file, "--compression", "none")
    member.covey("storage", "volume", "import", "own", file, "disk2")
    assert os.stat(f"{place}/default_disk2/root.img").st_blocks * 512 < 1.1 * MIB
    for name in ("", "s1", "s0"):
        if name:
            member.covey("storage", "volume", "restore", "own", "disk2", name)
        with open(f"{place}/default_disk2/root.img", "rb") as disk:
            assert disk.read() == states[name], name


def check_space(member, file):
    """The instance has a UID/GID map of its own, unlike its restored snapshots."""
    data, before = os.urandom(12 * MIB), used_bytes(member)
    member.covey("init", "--empty", "big", "-s", "own", "-c", "security.idmap.isolated=true")
    member.rest.post("/1.0/instances/big/files?path=/data", data)
    for _ in range(14):
        member.rest.post("/1.0/instances/big/snapshots", {})
    member.covey("export", "big", file, "--compression", "none")
    original = used_bytes(member) - before
    member.covey("import", file, "big2")
    restored = used_bytes(member) - before - original
    assert restored <= 1.2 * original, (original, restored)
    reply = member.rest.request("GET", "/1.0/instances/big2/files?path=/data")
    assert reply.body == data and reply.headers["X-LXD-uid"] == "0", reply.headers


@test(300, cost="costly")
def restored_snapshots_share_data():
    cluster, member = start_member()
    file = f"{member.test.dir}/backup.tar"
    check_space(member, file)
    check_files(cluster, member, file)
    check_disk(member, file)
    assert_all_shared(member)


main()
