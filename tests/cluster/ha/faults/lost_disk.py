"""The data that a pool has lost with a disk."""
import os

from faults import Finding, fault, run_fix


@fault("disk-lost")
def pool_gets_a_new_disk(cluster):
    """No other check would notice a volume that nothing uses."""
    first, member = cluster[1], cluster[2]
    old, new, target = f"{first.test.dir}/old-disk", f"{first.test.dir}/new-disk", ("--target", member.name)
    for directory in old, new:
        os.mkdir(directory)
    for one in cluster:
        first.covey("storage", "create", "worn", "dir", *[f"source={old}"] * (one is member), "--target", one.name)
    first.covey("storage", "create", "worn", "dir")
    first.covey("storage", "volume", "create", "worn", "files", *target)
    os.rename(old, f"{old}.lost")
    first.covey("storage", "create", "worn", "dir", f"source={new}", "--recreate", *target)
    problem = yield Finding("disk-lost", "1 custom volume", member=member, url="/1.0/storage-pools/worn")
    first.covey("storage", "volume", "delete", "worn", "files", *target)
    run_fix(first, problem, ends="disk-lost")
    yield
    first.covey("storage", "delete", "worn")
