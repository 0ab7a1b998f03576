"""The part `replicas` of tests/bench/run: whether the cost of a replica update follows the change or the size."""
import argparse
import os
import re
import statistics
import time
from typing import Optional

import harness
import prepare
from loads import begin_test, end_test, three_voters

POOL = "bench"
FILES_PER_DIRECTORY = 1000
FILE_BYTES = 512
CHANGE_BYTES = 64 << 10
FIRST_SECONDS = 1800

Rows = dict[str, tuple[Optional[float], str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--replica-files", type=prepare.positive(int), default=200_000, help="of the part replicas")
    parser.add_argument("--replica-rounds", type=prepare.positive(int), default=7, help="of the part replicas")
    parser.add_argument("--replica-driver", choices=["btrfs", "zfs", "dir", "xfs"], default="btrfs",
                        help="of the part replicas")


def start_cluster(kind: str) -> harness.Cluster:
    driver, shared = ("dir", {"dir.filesystem": "xfs"}) if kind == "xfs" else (kind, {})
    cluster = harness.Cluster(3)
    three_voters(cluster)
    for member in cluster:
        config = {"btrfs": {"size": "4GiB"}, "xfs": {"size": "4GiB"},
                  "zfs": {"size": "4GiB", "zfs.pool_name": f"{POOL}-{member.name}"}}
        cluster[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                             {"name": POOL, "driver": driver, "config": config.get(kind, {})})
    cluster[1].rest.post("/1.0/storage-pools", {"name": POOL, "driver": driver, "config": shared})
    cluster.import_image()
    return cluster


def create_replicated(member: harness.Member, name: str, files: int) -> None:
    path = f"/1.0/instances/{name}"
    member.rest.post(f"/1.0/instances?target={member.name}",
                     {"name": name, "source": {"type": "image", "alias": "busybox"},
                      "devices": {"root": {"type": "disk", "path": "/", "pool": POOL}}})
    for number in range(files):
        directory = f"{member.dir}/containers/{name}/rootfs/files/{number // FILES_PER_DIRECTORY}"
        os.makedirs(directory, exist_ok=True)
        with open(f"{directory}/{number}", "wb") as file:
            file.write(os.urandom(FILE_BYTES))
    member.rest.put(f"{path}/state", {"action": "start"})
    member.rest.patch(path, {"config": {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}})
    member.rest.post(f"{path}/replicas", {}, timeout=FIRST_SECONDS)


def streamed(member: harness.Member) -> list[int]:
    with open(member.logfile, encoding="utf-8") as log:
        return [int(size) for size in re.findall(r" (?:stream|changes)\.sent bytes=(\d+)", log.read())]


def update(member: harness.Member, name: str) -> tuple[float, int]:
    """Changes one file. Returns the seconds of the update, and the bytes of its streams."""
    code, _, said = harness.execute(member.rest, name, ["dd", "if=/dev/urandom", "of=/root/changed",
                                                        f"bs={CHANGE_BYTES}", "count=1"])
    assert code == 0, said
    before = len(streamed(member))
    started = time.monotonic()
    member.rest.post(f"/1.0/instances/{name}/replicas", {}, timeout=FIRST_SECONDS)
    return time.monotonic() - started, sum(streamed(member)[before:])


def part_replicas(kind: str, options: argparse.Namespace) -> Rows:
    """a replica update after a small change, of an empty container and of one with 200,000 files"""
    if kind == "lxd":
        return {}
    begin_test(kind, "replicas")
    try:
        member = start_cluster(options.replica_driver)[1]
        for name, files in (("empty", 0), ("full", options.replica_files)):
            create_replicated(member, name, files)
        # The two alternate, because the machine's speed varies. The round after the first copy is left out.
        rounds = [(update(member, "empty"), update(member, "full")) for _ in range(options.replica_rounds + 1)][1:]
        empty, full = (statistics.median(one[side][0] for one in rounds) for side in (0, 1))
        what = f"the same with {options.replica_files:,} files"
        rows: Rows = {f"replica update of an empty container, {options.replica_driver}": (1000 * empty, "ms", False),
                      what: (1000 * full, "ms", False),
                      f"{what}, relative": (full / empty, "times that", False)}
        sent = statistics.median(one[1][1] for one in rounds)
        if sent > 0:  # version 0.2 reports only streams
            rows[f"{what}, sent for a change of {CHANGE_BYTES >> 10} KiB"] = (sent / 1024, "KiB", False)
        return rows
    finally:
        end_test()


PARTS = {"replicas": part_replicas}
