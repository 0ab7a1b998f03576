"""Disk space that is going to run out."""
import re

from faults import Finding, fault, run_fix
from hidden_files import in_mounts_of

POOL = "/1.0/storage-pools/small"
MIB = 1 << 20


def forecast_hours(member):
    return member.rest.get(f"{POOL}/resources").get("full_in_seconds", 0) / 3600


@fault("pool-filling", lab="space")
def pool_grows_steadily(cluster):
    member = cluster[1]
    member.covey("storage", "create", "small", "btrfs", "size=500MiB")
    member.covey("storage", "volume", "create", "small", "logs")
    directory = f"{member.dir}/storage-pools/small/custom/default_logs"

    def pass_hour(mib):
        cluster.clock.next_hour(20)
        in_mounts_of(member, "sh", "-c", f"head -c {mib * MIB} /dev/urandom >>{directory}/log; sync -f {directory}")
        return forecast_hours(member)
    assert [pass_hour(mib) for mib in (0, 0, 100, 0, 0, 0, 0, 0)] == [0] * 8, "one large write is no trend"
    hours = [pass_hour(8) for _ in range(7)][-1]
    space = member.rest.get(f"{POOL}/resources")["space"]
    expected = (space["total"] - space["used"]) / (8 * MIB)
    assert 0.6 * expected < hours < 1.4 * expected, (hours, expected)
    member.restart()  # the history is in a file
    problem = yield Finding("pool-filling", "small is filling up", "hours", "volume logs (15", member=member, url=POOL)
    for command in (("storage", "info", "small"), ("status",)):
        text = member.covey(*command, check=False).stdout
        assert re.search(r"%\), full in about \d+ hours", text), text
    run_fix(member, problem, ends="pool-filling", does="storage set", **{"size=SIZE": "size=3GiB"})
    yield
    member.covey("storage", "volume", "delete", "small", "logs")
    member.covey("storage", "delete", "small")


@fault("loop-file", lab="space")
def disk_cannot_hold_the_loop_files(cluster):
    """Each of the two files would fit alone."""
    member = cluster[1]
    disks = f"{member.dir}/disks"
    in_mounts_of(member, "sh", "-c", f"mkdir -p {disks} && mount -t tmpfs -o size=500m tmpfs {disks}")
    assert not member.covey("storage", "create", "small", "btrfs", "size=300MiB").stderr
    yield
    assert "the host's disk has only" in member.covey("storage", "create", "second", "btrfs", "size=300MiB").stderr
    yield (Finding("loop-file", "can grow to 300 MiB", f"{disks}/small.img", member=member, url=POOL),
           Finding("loop-file", f"{disks}/second.img", member=member))
    in_mounts_of(member, "mount", "-o", "remount,size=700m", disks)
    yield
    for name in ("small", "second"):
        member.covey("storage", "delete", name)
    in_mounts_of(member, "umount", "--lazy", disks)


@fault("disk-fault", lab="space")
def loop_file_is_deleted(cluster):
    member = cluster[1]
    for driver in (("btrfs",), ("dir", "--xfs")):
        member.covey("storage", "create", "small", *driver, "size=400MiB")
        path = f"{member.dir}/disks/small.img"
        in_mounts_of(member, "rm", path)
        yield Finding("disk-fault", f"deleted file {path},", "Do not reboot", member=member, url=POOL)
        member.covey("storage", "delete", "small")
        yield


@fault("pool", lab="space")
def pool_fills_between_two_checks(cluster):
    """The status measures the pools, so its verdict must agree with its figures at once."""
    member = cluster[1]
    directory = f"{member.dir}-small"

    def check_status():
        text = member.covey("status", check=False).stdout
        assert text.count("pool small is 90% full") == 1, text
    in_mounts_of(member, "sh", "-c", f"mkdir {directory} && mount -t tmpfs -o size=20m tmpfs {directory}")
    member.covey("storage", "create", "small", "dir", f"source={directory}")
    yield
    in_mounts_of(member, "fallocate", "--length", "18M", f"{directory}/large")
    check_status()
    yield Finding("pool", "90% full", member=member, url=POOL)
    check_status()
    in_mounts_of(member, "rm", f"{directory}/large")
    member.covey("storage", "delete", "small")
    in_mounts_of(member, "sh", "-c", f"umount --lazy {directory}; rmdir {directory}")


@fault("size-ignored")
def size_without_quotas(cluster):
    member = cluster[1]
    member.rest.post("/1.0/storage-pools/default/volumes/custom", {"name": "unbounded", "config": {"size": "20MiB"}})
    yield Finding("size-ignored", "volume unbounded", "btrfs", url="/1.0/storage-pools/default")
    member.covey("storage", "volume", "unset", "default", "unbounded", "size")
    yield
    member.covey("storage", "volume", "delete", "default", "unbounded")
