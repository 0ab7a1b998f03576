"""Huge disks and sparse files cost what their data costs, and a cancellation ends all programs of a backup."""
import contextlib
import json
import os
import pathlib
import re
import signal
import struct
import subprocess

import disks
import harness
import machines
from disk_backups import SEGMENT, content, discard, readings, write
from disks import MIB
from harness import Cluster, Member, main, test, wait_until
from moving import create_pool
from replicated import fails
from restic_program import RESTIC, use_restic
from restic_targets import SECONDS, back_up, directory_config, pull, query, repository, restore
from s3_server import ENCRYPTION_KEY
from silent_changes import wait_until_settled

PIB = 1 << 50
FORMAT_PAGE = pathlib.Path(__file__).parents[3] / "docs/reference/backup-format.md"


def start_cluster(count: int = 1, **target: str) -> Cluster:
    use_restic()
    cluster = Cluster(count, config=directory_config(**target))
    create_pool(cluster, "a", "btrfs")
    return cluster


def restic(*arguments: str) -> str:
    environment = {"RESTIC_REPOSITORY": str(repository()), "RESTIC_PASSWORD": ENCRYPTION_KEY}
    return subprocess.check_output([str(RESTIC), "--no-lock", "--no-cache", *arguments], env=environment, text=True)


def last_summary() -> dict[str, int]:
    return dict(json.loads(restic("snapshots", "--json"))[-1]["summary"])


@test(120)
def sizes_have_a_limit() -> None:
    member = start_cluster()[1]
    machines.allow_emulation(member)
    volume, limit = ("storage", "volume"), "must be at most 1PiB"
    fails(member, limit, *volume, "create", "a", "v", "--type", "block", "size=8000PiB")
    fails(member, limit, *volume, "create", "a", "v", "size=1025TiB")
    member.covey(*volume, "create", "a", "v", "--type", "block", "size=1PiB")
    fails(member, limit, *volume, "set", "a", "v", "size=2PiB")
    fails(member, limit, "storage", "set", "a", "volume.size=2PiB")
    fails(member, limit, "init", "--empty", "--vm", "m", "-s", "a", "-d", "root,size=2PiB")
    member.covey("init", "--empty", "--vm", "m", "-s", "a", "-d", "root,size=16MiB", stdin="")
    fails(member, limit, "config", "device", "set", "m", "root", "size=2PiB")
    assert disks.volume_disk(member, "v", "a").stat().st_size == PIB


@test(600, cost="slow")
def huge_disk_costs_its_data() -> None:
    """Any step that visits the whole size would not end."""
    one, two = cluster = start_cluster(2)
    create_pool(cluster, "b", "xfs")
    volume, here = ("storage", "volume"), ("--target", one.name)
    one.covey(*volume, "create", "a", "v", "--type", "block", "size=1PiB", *here)
    disk = disks.volume_disk(one, "v", "a")
    for offset in 0, 8 << 30, PIB // 2, PIB - 9:
        write(disk, offset, os.urandom(9))
    one.covey(*volume, "snapshot", "a", "v", "s")
    then = content(disk)
    discard(disk, PIB // 4, PIB // 2)
    write(disk, PIB // 8, b"later")

    def check(member: Member, name: str, pool: str) -> None:
        copy = disks.volume_disk(member, name, pool)
        assert content(copy) == content(disk) and disks.used_bytes(copy) < MIB
        member.covey(*volume, "restore", pool, name, "s")
        assert content(copy) == then
        member.covey(*volume, "delete", pool, name)

    url = "/1.0/storage-pools/a/volumes/custom/v"
    back_up(one, url)
    assert readings(one)[-1].read_bytes <= 5 * SEGMENT
    back_up(one, url, read_all=True)
    assert readings(one)[-1].reread_bytes <= 10 * SEGMENT
    one.covey("backup", "verify", "off", seconds=SECONDS)
    one.covey("backup", "restore", "off", "a/v", "restored", *here, seconds=SECONDS)
    check(one, "restored", "a")

    archive = pathlib.Path(harness.CURRENT.dir, "v.tar")
    one.covey(*volume, "export", "a", "v", str(archive), "--compression", "none")
    assert archive.stat().st_size < MIB
    one.covey(*volume, "import", "b", str(archive), "imported", *here)
    check(one, "imported", "b")
    for pool in "a", "b":
        one.covey(*volume, "copy", "a/v", f"{pool}/copy", *here, "--destination-target", two.name)
        check(two, "copy", pool)


@test(300, cost="slow")
def disk_above_the_limit_is_backed_up() -> None:
    """Version 0.5 has accepted such sizes."""
    member = start_cluster()[1]
    member.covey("storage", "volume", "create", "a", "v", "--type", "block", "size=1PiB")
    member.admin("sql", "global", "UPDATE storage_volumes_config SET value = '8000PiB' WHERE key = 'size'")
    disk = disks.volume_disk(member, "v", "a")
    write(disk, 8000 * PIB - 4, b"last")
    member.covey("storage", "volume", "set", "a", "v", "user.note=typo")
    member.covey("storage", "volume", "snapshot", "a", "v", "s")
    back_up(member, "/1.0/storage-pools/a/volumes/custom/v")
    member.covey("backup", "restore", "off", "a/v", "restored", seconds=SECONDS)
    assert content(disks.volume_disk(member, "restored", "a")) == content(disk)
    for name in "v", "restored":
        member.covey("storage", "volume", "delete", "a", name)


def describe(path: pathlib.Path) -> object:
    info = path.lstat()
    if path.is_symlink():
        return path.readlink(), info.st_uid
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    attributes.pop("trusted.SGI_ACL_FILE", None)  # XFS shows the ACL under this name too
    data = path.is_dir() or (content(path), info.st_nlink)
    return data, info.st_mode, info.st_uid, info.st_gid, info.st_mtime_ns, attributes


def describe_all(member: Member, name: str) -> dict[str, object]:
    top = disks.root_of(member, name) / "sparse"
    return {path.name: describe(path) for path in (top, *top.rglob("*"))}


def plant_sparse_files(directory: pathlib.Path) -> None:
    owner = directory.parent.stat().st_uid
    directory.mkdir()
    os.chown(directory, owner, owner)
    layouts = {"lastlog": (1 << 40, {0: 300, (1 << 39) + 1: 10 * MIB, (1 << 40) - 3: 3}), "blank": (8 << 30, {}),
               "odd \udcff*": (300 * MIB + 1, {0: 600000, MIB: 1, MIB + 8192: 1, 300 * MIB: 1}),
               "plain": (4096, {0: 9})}
    for name, (size, parts) in layouts.items():
        path = directory / name
        path.touch()
        os.truncate(path, size)
        for offset, length in parts.items():
            write(path, offset, os.urandom(length))
        os.chown(path, owner + 7, owner + 8)
    os.link(directory / "plain", directory / "link")
    (directory / "symbolic").symlink_to("lastlog")
    (directory / "own.covey-sparse").write_bytes(bytes(4096))
    (directory / "below").mkdir()
    (directory / "below/deep").touch()
    write(directory / "below/deep", 1 << 40, b"deep")
    for name in "second", "below/third":
        os.link(directory / "below/deep", directory / name)
    for name in "symbolic", "own.covey-sparse", "below", "below/deep":
        os.lchown(directory / name, owner, owner)
    os.setxattr(directory, "user.note", b"of the directory")
    os.setxattr(directory / "odd \udcff*", "trusted.note", b"kept")
    os.setxattr(directory / "lastlog", "user.note", b"kept")
    acl = (1, 6, -1), (2, 4, owner + 9), (4, 4, -1), (16, 4, -1), (32, 0, -1)  # with u:9:r
    os.setxattr(directory / "lastlog", "system.posix_acl_access",
                struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in acl))
    (directory / "blank").chmod(0o4750)
    os.setxattr(directory / "blank", "security.capability", struct.pack("<6I", 3 << 24, 1 << 13, 0, 0, 0, owner))


def check_manual_recovery(original: pathlib.Path) -> None:
    top = pathlib.Path(harness.CURRENT.dir, "manual")
    restic("restore", "--sparse", "latest:/backup/container", "--target", str(top / "web"))
    restored = top / "web/rootfs/sparse" / original.name
    assert not restored.exists()
    script, = re.findall(r"^unpack_sparse\(\) \(\n.*?(?=^```)", FORMAT_PAGE.read_text(), re.DOTALL | re.MULTILINE)
    subprocess.run(["sh", "-ec", script], cwd=top, check=True)
    assert content(restored) == content(original) and restored.stat().st_mode == original.stat().st_mode
    restic("restore", "latest", "--include", "second.covey-sparse", "--target", str(top / "all"))
    assert len({one.stat().st_ino for one in (top / "all").rglob("second.*")}) == 2, "linked with its snapshot"


def check_sparse_files(kind: str) -> None:
    cluster = start_cluster()
    member = cluster[1]
    create_pool(cluster, "p", kind)
    member.covey("init", "--empty", "c", "-s", "p", stdin="")
    files = disks.root_of(member, "c") / "sparse"
    plant_sparse_files(files)
    member.covey("snapshot", "c", "s")
    then = describe_all(member, "c")
    write(files / "lastlog", 1 << 30, b"one more login")
    write(files / "second", 0, b"only after the snapshot")
    wait_until_settled(files)
    back_up(member, "/1.0/instances/c")
    assert last_summary()["total_bytes_processed"] < 50 * MIB
    key = back_up(member, "/1.0/instances/c")
    assert kind != "btrfs" or last_summary()["files_unmodified"] >= 14, last_summary()

    sizes = {one["name"]: one["size"] for one in member.rest.get(query("files", key, path="/sparse"))["files"]}
    assert int(sizes["lastlog"]) == 1 << 40
    assert pull(member, key, "/sparse/plain") == (files / "plain").read_bytes()
    plan = member.rest.post("/1.0/backup-targets/off/recover", {"key": key, "name": "r", "dry_run": True},
                            wait=False)["plan"]
    copies = 2 if kind == "dir" else 1  # with the snapshot
    assert 10 * MIB < int(plan["objects"][0]["data_bytes"]) / copies < 12 * MIB, plan
    check_manual_recovery(files / "lastlog")

    restore(member, key, "copy", pool="p")
    assert describe_all(member, "copy") == describe_all(member, "c")
    if kind == "btrfs":
        usage = subprocess.check_output(["btrfs", "filesystem", "du", "--raw",
                                         disks.root_of(member, "copy") / "sparse/lastlog"], text=True)
        assert int(usage.splitlines()[1].split()[1]) < MIB, f"the snapshot shares too little: {usage}"
    member.covey("restore", "copy", "s")
    assert describe_all(member, "copy") == then

    archive = pathlib.Path(harness.CURRENT.dir, "c.tar")
    member.covey("backup", "export", "off", key, str(archive), seconds=SECONDS)
    member.covey("import", str(archive), "imported", "-s", "a")
    assert describe_all(member, "imported") == describe_all(member, "c")

    (files / "small").touch()
    write(files / "small", 5, b"first")
    write(files / "small", 270 * MIB, b"last")
    assert pull(member, back_up(member, "/1.0/instances/c"), "/sparse/small") == (files / "small").read_bytes()


@test(600, cost="slow")
def restic_skips_holes_on_btrfs() -> None:
    check_sparse_files("btrfs")


@test(600, cost="long")
def restic_skips_holes_on_xfs() -> None:
    check_sparse_files("xfs")


@test(600, cost="long")
def restic_skips_holes_on_dir() -> None:
    check_sparse_files("dir")


@test(600, cost="long")
def restic_skips_holes_in_unusual_places() -> None:
    cluster = start_cluster()
    cluster.import_image()
    member = cluster[1]
    member.covey("init", "busybox", "c", "-s", "a")
    files = disks.root_of(member, "c") / "sparse"
    plant_sparse_files(files)
    (files / "divided").touch()  # its second name cannot be packed, so neither may the first
    write(files / "divided", 270 * MIB, b"last")
    os.chown(files / "divided", files.stat().st_uid, files.stat().st_gid)
    os.link(files / "divided", files / "below" / ("n" * 250))
    member.covey("snapshot", "c", "other-map")
    for number in range(11000):
        os.link(files / "plain", files / f"crowd-{number}")
    member.covey("config", "set", "c", "security.privileged=true")
    member.covey("start", "c")
    member.covey("stop", "--force", "c")
    key = back_up(member, "/1.0/instances/c")
    assert last_summary()["total_bytes_processed"] < 1200 * MIB

    restore(member, key, "copy", pool="a")
    assert describe_all(member, "copy") == describe_all(member, "c")
    for name in "c", "copy":
        member.covey("restore", name, "other-map")
        member.covey("start", name)
        member.covey("stop", "--force", name)
    assert describe_all(member, "copy") == describe_all(member, "c")


def backup_processes(member: Member) -> list[int]:
    """The member's helper for a backup and its descendants, once it has any."""
    def descendants(pid: int) -> list[int]:
        children = []
        for task in pathlib.Path(f"/proc/{pid}/task").glob("*"):
            with contextlib.suppress(OSError):
                children += map(int, (task / "children").read_text().split())
        return [one for child in children for one in (child, *descendants(child))]
    for pid in descendants(member.process.pid):
        with contextlib.suppress(OSError):
            if pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().endswith(b"backup\0") and descendants(pid):
                return [pid, *descendants(pid)]
    return []


def is_gone(pid: int) -> bool:
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except OSError:
        return True


@test(300, cost="slow")
def unresponsive_backup_programs_are_killed() -> None:
    member = start_cluster(bandwidth_limit="100kB")[1]
    member.covey("storage", "volume", "create", "a", "v", "--type", "block", "size=1GiB")
    write(disks.volume_disk(member, "v", "a"), 0, os.urandom(60 * MIB))
    url = "/1.0/storage-pools/a/volumes/custom/v"
    for fields, ending in (({"target": {"name": "off"}}, "cancel"), ({"compression_algorithm": "xz"}, "cancel"),
                           ({"compression_algorithm": "xz"}, "kill")):
        operation = member.rest.post(f"{url}/backups", fields, wait=False)["id"]
        pids = wait_until(lambda: backup_processes(member), SECONDS, "the backup's programs")
        os.killpg(pids[0], signal.SIGSTOP)
        if ending == "cancel":
            member.rest.delete(f"/1.0/operations/{operation}")
        else:
            member.kill()
        wait_until(lambda pids=pids: all(map(is_gone, pids)), 60, "the end of those programs")
    member.start()
    member.rest.delete(f"/1.0/operations/{operation}")


main()
