"""The parts `replica-wear` and `replica-wear-xfs` of tests/bench/run: what protected containers make hosts write."""
import argparse
import collections
import contextlib
import os
import pathlib
import subprocess
import time
from typing import Iterator, NamedTuple, Optional

import harness
import prepare
from loads import FAILURES, begin_test, end_test, three_voters
from moving import create_pool

POOL = "bench"
DISK_BYTES = 24 << 30
SECTOR_BYTES = 512
WINDOW_SECONDS = 120
SETTLE_SECONDS = 900
UPDATE_FREE_SECOND = 50  # of each minute: the updates have ended, and the next ones have not begun
IDLE_GIB_MAX = 10
XFS_ACTIVE_GIB_MAX = 170  # of fifty containers
ACTIVE_SHARE_MAX = 1 / 3
FAILOVER_SECONDS_MAX = 10

Rows = dict[str, tuple[Optional[float], str, bool]]
active_gib: dict[str, float] = {}  # by kind, for the comparison with --beside


class Window(NamedTuple):
    gib_per_day: float
    commits_per_minute: float
    updated_share: float  # of the replica updates that were due


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--wear-containers", type=prepare.positive(int), default=50, help="of the part replica-wear")


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextlib.contextmanager
def common_disk() -> Iterator[pathlib.Path]:
    """Members that are created inside keep their files on a disk that nothing else uses. Yields its statistics."""
    outer = harness.CURRENT.dir
    image, mount = f"{outer}/disk.img", f"{outer}/disk"
    with open(image, "wb") as file:
        file.truncate(DISK_BYTES)
    run("mkfs.ext4", "-q", "-T", "largefile", "-N", "200000", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
    os.mkdir(mount)
    run("mount", "-o", "loop", image, mount)
    harness.CURRENT.record_path()
    harness.CURRENT.dir = mount
    try:
        yield pathlib.Path("/sys/block", os.path.basename(run("findmnt", "-no", "SOURCE", mount)), "stat")
    finally:
        harness.CURRENT.dir = outer


def pool_of(member: harness.Member) -> str:
    return f"{member.dir}/storage-pools/{POOL}"


def start_cluster(names: list[str], pool: str) -> harness.Cluster:
    cluster = harness.Cluster(3)
    three_voters(cluster)
    create_pool(cluster, POOL, pool, "5GiB")
    cluster.import_image()
    for name in names:
        cluster[1].covey("launch", "busybox", name, "--storage", POOL)
    return cluster


def counters(cluster: harness.Cluster, disk: pathlib.Path) -> tuple[int, int]:
    """Writes out all caches. Returns the bytes that the disk has written, and the commits of the pools."""
    run("sync", "-f", *(pool_of(member) for member in cluster), cluster[1].dir)
    statistics = (pathlib.Path("/sys/fs/btrfs", run("findmnt", "-no", "UUID", pool_of(member)), "commit_stats")
                  for member in cluster)
    commits = sum(int(path.read_text().split()[1]) for path in statistics if path.exists())
    return int(disk.read_text().split()[6]) * SECTOR_BYTES, commits


def replica_dates(member: harness.Member, names: list[str]) -> set[tuple[str, str, str]]:
    return {(name, one["location"], one["taken_at"])
            for name in names for one in member.rest.get(f"/1.0/instances/{name}/replicas")}


def measure_window(cluster: harness.Cluster, disk: pathlib.Path, names: list[str]) -> Window:
    time.sleep((UPDATE_FREE_SECOND - time.time()) % 60)
    began = time.monotonic()
    written, commits = counters(cluster, disk)
    dates = replica_dates(cluster[1], names)
    updated = 0
    for seconds in range(60, WINDOW_SECONDS + 1, 60):
        time.sleep(max(0.0, began + seconds - time.monotonic()))
        former, dates = dates, replica_dates(cluster[1], names)
        updated += len(dates - former)
    written_after, commits_after = counters(cluster, disk)
    minutes = WINDOW_SECONDS / 60
    return Window((written_after - written) / minutes * 24 * 60 / (1 << 30), (commits_after - commits) / minutes,
                  updated / (len(dates) * minutes) if dates else 1)


def await_round(member: harness.Member, names: list[str]) -> None:
    """Waits until all replicas have been updated again."""
    former = replica_dates(member, names)
    harness.wait_until(lambda: not former & replica_dates(member, names), SETTLE_SECONDS, "a round of updates", every=5)


def running(member: harness.Member) -> dict[str, str]:
    return {one["name"]: one["location"] for one in member.rest.get("/1.0/instances?recursion=1")
            if one["status"] == "Running"}


def failover_seconds(cluster: harness.Cluster, names: list[str]) -> float:
    """Kills the fullest member. Returns how long after the healing threshold all containers run on the others."""
    fullest = collections.Counter(running(cluster[1]).values()).most_common(1)[0][0]
    lost = next(member for member in cluster if member.name == fullest)
    survivor = next(member for member in cluster if member is not lost)
    threshold = int(survivor.rest.get("/1.0")["config"]["cluster.healing_threshold"])
    lost.kill()
    killed = time.monotonic()
    time.sleep(threshold / 2)
    harness.wait_until(lambda: sum(place != lost.name for place in running(survivor).values()) == len(names),
                       SETTLE_SECONDS, "the failover of all containers", every=0.25)
    return time.monotonic() - killed - threshold


def compare_versions(kind: str, active: Window) -> None:
    active_gib[kind] = active.gib_per_day
    if kind == "beside" and active_gib["covey"] > ACTIVE_SHARE_MAX * active.gib_per_day:
        FAILURES.append("replica-wear: containers that append a line write more than a third of the other version's")


def check_targets(kind: str, idle: Window, active: Window, failover: float) -> None:
    if kind == "covey" and idle.gib_per_day > IDLE_GIB_MAX:
        FAILURES.append(f"replica-wear: idle containers write more than {IDLE_GIB_MAX} GiB a day")
    if kind == "covey" and min(idle.updated_share, active.updated_share) < 1:
        FAILURES.append("replica-wear: some replicas were not updated every minute")
    if kind == "covey" and failover > FAILOVER_SECONDS_MAX:
        FAILURES.append(f"replica-wear: the failover ends more than {FAILOVER_SECONDS_MAX} s after the threshold")


def measure(kind: str, options: argparse.Namespace, pool: str) -> Rows:
    names = [f"c{number}" for number in range(options.wear_containers)]
    begin_test(kind, "replica-wear")
    try:
        with common_disk() as disk:
            cluster = start_cluster(names, pool)
            for name in names:
                cluster[1].covey("protect", name, "--no-backups", "--yes", seconds=SETTLE_SECONDS)
            await_round(cluster[1], names)
            idle = measure_window(cluster, disk, names)
            for name in names:
                cluster[1].covey("exec", name, "--", "setsid", "sh", "-c",
                                 "while date >>/root/log; do sleep 60; done </dev/null >/dev/null 2>&1 &")
            for _ in range(2):  # on XFS, the first update with a change creates the spare volumes
                await_round(cluster[1], names)
            active = measure_window(cluster, disk, names)
            failover = failover_seconds(cluster, names)
    finally:
        end_test()
    check_targets(kind, idle, active, failover)
    if pool == "btrfs":
        compare_versions(kind, active)
    elif active.gib_per_day > XFS_ACTIVE_GIB_MAX * len(names) / 50:
        FAILURES.append(f"replica-wear-xfs: fifty containers write more than {XFS_ACTIVE_GIB_MAX} GiB a day")
    rows: Rows = {}
    on = " on XFS" if pool == "xfs" else ""
    for what, window in ((f"idle protected containers{on}", idle), (f"that append a line every minute{on}", active)):
        rows[f"{len(names)} {what}, written"] = (window.gib_per_day, "GiB/day", False)
        if pool == "btrfs":
            rows[f"{len(names)} {what}, commits of the pools"] = (window.commits_per_minute, "/min", False)
        rows[f"{len(names)} {what}, replicas updated in time"] = (100 * window.updated_share, "%", True)
    return rows | {f"all run again after the healing threshold{on}": (failover, "s", False)}


def part_replica_wear(kind: str, options: argparse.Namespace) -> Rows:
    """what fifty protected containers on btrfs make three hosts write in a day, and how soon they fail over"""
    return measure(kind, options, "btrfs") if kind != "lxd" else {}


def part_replica_wear_xfs(kind: str, options: argparse.Namespace) -> Rows:
    """the same in a dir pool on XFS"""
    return measure(kind, options, "xfs") if kind == "covey" else {}


PARTS = {"replica-wear": part_replica_wear, "replica-wear-xfs": part_replica_wear_xfs}
