"""A move, a copy or a restore whose reflink copies or snapshots exceed its pool is refused before it begins."""
import os
import pathlib
import subprocess

import disks
from disks import MIB
from harness import Cluster, Member, main, test
from hidden_files import in_mounts_of
from moving import create_pool
from replicated import fails
from restic_program import use_restic
from restic_targets import SECONDS, directory_config

TOO_SMALL = "has too little free space: the data needs at least 1.2 GiB"


def plant_clones(directory: pathlib.Path) -> None:
    (directory / "0").write_bytes(os.urandom(10 * MIB))
    for number in range(1, 120):
        subprocess.run(["cp", "--reflink=always", directory / "0", directory / str(number)], check=True)
    for number in range(120):
        os.chown(directory / str(number), directory.stat().st_uid, directory.stat().st_gid)


@test(600, cost="slow")
def expanded_reflinks_are_predicted() -> None:
    use_restic()
    one, two = cluster = Cluster(2, config=directory_config())
    create_pool(cluster, "x", "xfs")
    create_pool(cluster, "b", "btrfs")
    here, there = ("--target", one.name), ("--target", two.name)
    one.covey("init", "--empty", "c", "-s", "x", *here, stdin="")
    plant_clones(disks.root_of(one, "c"))
    one.covey("copy", "c", "clone", *here)
    fails(one, TOO_SMALL, "move", "c", *there)
    fails(one, TOO_SMALL, "move", "c", "--storage", "b")
    fails(one, TOO_SMALL, "copy", "c", "copy", *there)
    fails(one, TOO_SMALL, "copy", "c", "copy", "--storage", "b", *here)
    one.covey("backup", "create", "off", "c", seconds=SECONDS)
    for options in ("--dry-run",), ():
        fails(one, TOO_SMALL, "backup", "restore", "off", "c", "copy", *there, *options)

    one.covey("storage", "volume", "create", "x", "v", *here)
    plant_clones(disks.volume_disk(one, "v", "x").parent)
    fails(one, TOO_SMALL, "storage", "volume", "copy", "x/v", "b/copy", *here)
    fails(one, TOO_SMALL, "storage", "volume", "move", "x/v", "b/v", *here)

    for number in range(2, 120):
        (disks.root_of(one, "c") / str(number)).unlink()
    one.covey("move", "c", *there)

    one.covey("init", "--empty", "shared", "-s", "b", *here, stdin="")
    plant_clones(disks.root_of(one, "shared"))
    one.covey("move", "shared", *there)  # fits only because btrfs keeps the sharing


def write_file(path: pathlib.Path, mib: int) -> None:
    """Overwrites the file in place, with data that no other file has."""
    with open(path, "r+b" if path.exists() else "wb") as file:
        file.write(os.urandom(MIB) * mib)
    os.chown(path, path.parent.stat().st_uid, path.parent.stat().st_gid)


def leave_free(member: Member, pool: str, mib: int) -> None:
    directory = pathlib.Path(member.dir, "storage-pools", pool)
    space = os.statvfs(directory)
    subprocess.run(["fallocate", "--length", str(space.f_bavail * space.f_frsize - mib * MIB), directory / "filler"],
                   check=True)
    subprocess.run(["sync", "-f", directory], check=True)


def check_snapshots_count(kind: str) -> None:
    """Both instances have seven snapshots of 40 MiB, but only those of `same` can share their data."""
    use_restic()
    one, two = cluster = Cluster(2, config=directory_config())
    create_pool(cluster, "p", kind, "1500MiB")
    there, refusal = ("--target", two.name), "has too little free space"
    for name in "same", "renamed":
        one.covey("init", "--empty", name, "-s", "p", "--target", one.name, stdin="")
    write_file(disks.root_of(one, "same") / "data", 40)
    for number in range(7):
        write_file(disks.root_of(one, "renamed") / str(number), 40)
        for name in "same", "renamed":
            one.covey("snapshot", name)
        (disks.root_of(one, "renamed") / str(number)).unlink()
    write_file(disks.root_of(one, "renamed") / "last", 1)
    leave_free(two, "p", 250)

    fails(one, refusal, "move", "renamed", *there)
    fails(one, refusal, "copy", "renamed", "copy", *there)
    for name in "same", "renamed":
        one.covey("backup", "create", "off", name, seconds=SECONDS)
    restore = "backup", "restore", "off"
    fails(one, refusal, *restore, "renamed", "copy", *there, "--dry-run")
    one.covey(*restore, "same", "copy", *there, "--dry-run")

    one.covey("storage", "volume", "create", "p", "v", "--target", one.name)
    for _ in range(7):
        write_file(disks.volume_disk(one, "v", "p").parent / "overwritten", 40)
        one.covey("storage", "volume", "snapshot", "p", "v")
    fails(one, refusal, "storage", "volume", "copy", "p/v", "p/copy", "--target", one.name,
          "--destination-target", two.name)

    one.covey("copy", "renamed", "alone", "--instance-only", *there)
    one.covey("move", "same", *there)


@test(600, cost="long")
def space_check_counts_snapshots_on_xfs() -> None:
    check_snapshots_count("xfs")


@test(600, cost="long")
def space_check_counts_snapshots_on_btrfs() -> None:
    check_snapshots_count("btrfs")


@test(300, cost="long")
def space_check_counts_whole_snapshots() -> None:
    """A plain dir pool shares nothing. The backup is an archive."""
    member = (cluster := Cluster(1, config=directory_config(format="archive")))[1]
    create_pool(cluster, "p", "btrfs")
    source = pathlib.Path(f"{member.dir}.small")
    source.mkdir()
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=40M", "none", source)
    member.covey("storage", "create", "small", "dir", f"source={source}")
    member.covey("init", "--empty", "c", "-s", "p", stdin="")
    write_file(disks.root_of(member, "c") / "data", 12)
    for _ in range(3):
        member.covey("snapshot", "c")
    member.covey("backup", "create", "off", "c", seconds=SECONDS)
    for command in ("move", "c"), ("copy", "c", "copy"), ("backup", "restore", "off", "c", "copy", "--dry-run"):
        fails(member, "the data needs at least 48", *command, "--storage", "small")
    member.covey("copy", "c", "copy", "--instance-only", "--storage", "small")
    member.covey("delete", "copy")
    member.covey("storage", "delete", "small")
    in_mounts_of(member, "umount", "--lazy", source)


main()
