"""Disks that lose data."""
import os

from failing_disks import corrupt, marked_data
from faults import Finding, fault
from hidden_files import in_mounts_of


@fault("disk-fault", "pool-damage")
def disk_loses_data(cluster):
    first, broken = cluster[1], cluster[2]
    pool, url = f"{broken.dir}/storage-pools/rusty", "/1.0/storage-pools/rusty"
    for member in cluster:
        first.covey("storage", "create", "rusty", "btrfs", "size=256MiB", "--target", member.name)
    first.covey("storage", "create", "rusty", "btrfs")
    first.covey("storage", "volume", "create", "rusty", "files", "--target", broken.name)
    seen_by_member = f"/proc/{broken.process.pid}/root{pool}"
    data, mark = marked_data()
    with open(f"{seen_by_member}/file", "wb") as file:
        file.write(data)
    corrupt(f"{broken.dir}/disks/rusty.img", mark, seen_by_member)
    in_mounts_of(broken, "sh", "-c", f"! cat {pool}/file >/dev/null 2>&1")
    yield (Finding("disk-fault", "checksum errors", "at risk: files", member=broken, url=url),
           Finding("pool-damage", "could not be read", "btrfs device stats -z", member=broken, url=url))
    os.unlink(f"{seen_by_member}/file")
    in_mounts_of(broken, "btrfs", "device", "stats", "-z", pool)
    yield
    first.covey("storage", "volume", "delete", "rusty", "files", "--target", broken.name)
    first.covey("storage", "delete", "rusty")
