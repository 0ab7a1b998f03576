"""Data of a known size does not go to a member whose pool is too small for it."""
import glob
import os

import machines
from harness import Member, main, needs_covey, test
from hidden_files import in_mounts_of
from host_cluster import HostCluster
from lost_hosts import add_target
from replicated import fails, locations

TOO_SMALL = 'node2: its storage pool "small" has too little free space'


def create_pool(first: Member, small: Member) -> None:
    directory = f"{first.test.dir}/small"
    for name in "node1", "node2", "node3":
        os.makedirs(f"{directory}/{name}")
    in_mounts_of(small, "mount", "-t", "tmpfs", "-o", "size=8m,mode=755", "none", f"{directory}/{small.name}")
    for name in "node1", "node2", "node3":
        first.covey("storage", "create", "small", "dir", "--target", name, f"source={directory}/{name}", stdin="")
    first.covey("storage", "create", "small", "dir", stdin="")


@test(240)
def placement_skips_a_pool_that_is_too_small() -> None:
    needs_covey("its placement")
    first, small, _ = cluster = HostCluster(3)
    cluster.import_image()
    create_pool(first, small)
    first.covey("launch", "busybox", "big", "--storage", "small", "--target", "node1")
    first.covey("exec", "big", "--", "sh", "-c", "head -c 12000000 /dev/urandom >/root/data")
    first.covey("init", "--empty", "other", "--target", "node3")  # node2 has the fewest instances

    first.covey("copy", "big", "copy")
    assert locations(first)["copy"] != "node2"
    first.covey("delete", "copy")
    first.rest.post("/1.0/cluster/groups", {"name": "second", "members": ["node2"]})
    fails(first, TOO_SMALL, "copy", "big", "copy", "--target", "@second")
    first.covey("snapshot", "big", "then")
    fails(first, TOO_SMALL, "copy", "big/then", "copy", "--target", "@second")
    first.covey("delete", "big/then")
    fails(first, TOO_SMALL, "move", "big", "--stateless", "--target", "@second")

    backup = f"{first.test.dir}/big.tar.gz"
    first.covey("export", "big", backup)
    fails(small, "too little free space", "import", backup, "imported")
    small.covey("import", backup, "imported", "--target", "node3")

    add_target(first)
    first.covey("backup", "create", "off", "big")
    first.covey("cluster", "evacuate", "node1", "--force")
    assert locations(first, "Running") == {"big": "node3"}
    first.covey("backup", "restore", "off", "big", "restored")
    assert locations(first)["restored"] == "node3"


@test(240)
def machine_import_needs_space() -> None:
    needs_covey("its placement")
    first, small, _ = cluster = HostCluster(3)
    machines.allow_emulation(*cluster)
    create_pool(first, small)
    first.covey("init", "--empty", "--vm", "v1", "--storage", "small", "--target", "node1", "-d", "root,size=16MiB")
    backup = f"{first.test.dir}/v1.tar"
    first.covey("export", "v1", backup, "--compression", "none")
    small.covey("import", backup, "blank")
    disk, = {os.path.realpath(path) for path in glob.glob(f"{first.test.dir}/small/node1/*/*/rootfs/root.img")}
    with open(disk, "r+b") as file:
        file.write(os.urandom(12 << 20))
    first.covey("export", "v1", f"{backup}.zst", "--compression", "zstd")
    fails(small, "too little free space", "import", f"{backup}.zst", "full")


main()
