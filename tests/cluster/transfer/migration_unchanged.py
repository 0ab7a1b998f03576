"""A copy from another server has the source's bytes, although a file has kept its size and modification time."""
import os
import pathlib

from harness import PASSWORD, Cluster, Member, main, on_host, test


def overwrite(file: pathlib.Path, text: str) -> None:
    before = file.stat()
    file.write_text(text)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


def contents(member: Member) -> str:
    return str(member.covey("file", "pull", "c1/table", "-").stdout)


@test(300)
def migration_compares_contents() -> None:
    cluster = Cluster(2, formed=False)
    here, there = cluster
    for member in cluster:
        member.bootstrap()
        cluster.import_image(member=member)
    here.covey("remote", "add", "there", there.core_address, "--accept-certificate", "--password", PASSWORD)
    here.covey("init", "busybox", "c1")
    here.covey("file", "push", "-", "c1/table", stdin="one")
    table = pathlib.Path(on_host(f"{here.dir}/containers/c1/rootfs/table"))
    for snapshot, text in (("s0", "two"), ("s1", "six")):
        here.covey("snapshot", "create", "c1", snapshot)
        overwrite(table, text)
    here.covey("copy", "c1", "there:c1")
    assert contents(there) == "six"
    there.covey("snapshot", "restore", "c1", "s1")
    assert contents(there) == "two"
    overwrite(table, "ten")
    here.covey("copy", "c1", "there:c1", "--refresh")
    assert contents(there) == "ten"


main()
