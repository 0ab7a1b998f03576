"""A move, a copy or a restore that would expand reflink copies beyond its pool is refused before it begins."""
import os
import pathlib
import subprocess

import disks
from disks import MIB
from harness import Cluster, main, test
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


main()
