"""The part `machine-backups` of tests/bench/run: incremental backups of a machine's disk on btrfs."""
import argparse
import collections
import contextlib
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator

import disk_backups
import harness
import loads
import prepare
from disks import MIB, root_of
from moving import create_pool
from restic_program import use_restic
from restic_targets import TARGET, directory_config

POOL = "bench"
SECONDS = 7200
SECOND_PERCENT_MAX = 5
RATIO_MAX = 1.1
TARGET_MIB = 8192  # with less data, the second backup's constant cost exceeds its target

Rows = dict[str, tuple[float, str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--machine-mib", type=prepare.positive(int), default=TARGET_MIB,
                        help="of the part machine-backups: the data on the disk")


class Version:
    """One server with a stopped machine. Its disk is full of data, half of which compresses."""

    def __init__(self, data_mib: int) -> None:
        self.test, self.key, self.data_mib = harness.CURRENT, "", data_mib
        cluster = harness.Cluster(1, config=directory_config() | {"vm.emulation": "true"})
        self.member = cluster[1]
        create_pool(cluster, POOL, "btrfs", f"{2048 + data_mib * 5 // 2}MiB")
        self.member.covey("init", "--empty", "--vm", "m", "-s", POOL, "-d", f"root,size={data_mib}MiB")
        self.disk = root_of(self.member, "m") / "root.img"
        with self.disk.open("r+b") as disk:
            for _ in range(data_mib):
                disk.write(os.urandom(MIB // 2) + os.urandom(MIB // 4).hex().encode())

    def settle(self) -> None:
        """No step pays for an earlier one, or finds the disk in the page cache."""
        pool = pathlib.Path(self.member.dir, "storage-pools", POOL)
        harness.wait_until(lambda: not list(pool.glob("*/.*-*")), SECONDS, "the removal of volumes")
        for kind in ("filesystem", "subvolume"):
            subprocess.run(["btrfs", kind, "sync", pool], check=True, capture_output=True)
        os.sync()
        for path in (self.disk, pathlib.Path(self.member.dir, "disks", f"{POOL}.img")):
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def timed(self, action: Callable[[], object]) -> float:
        self.settle()
        began = time.monotonic()
        action()
        return time.monotonic() - began

    def back_up(self) -> None:
        done = self.member.rest.post("/1.0/instances/m/backups", {"target": {"name": "off"}}, timeout=SECONDS)
        self.key = done["metadata"]["key"]

    def first_backup(self) -> float:
        for directory in (*pathlib.Path(self.test.dir, "backups").glob("restic/*"),
                          *(pathlib.Path(self.member.dir, "restic", name) for name in ("cache", "manifests"))):
            shutil.rmtree(directory, ignore_errors=True)
        return self.timed(self.back_up)

    def second_backup(self) -> float:
        disk_backups.write(self.disk, self.data_mib // 2 * MIB, os.urandom(MIB))
        return self.timed(self.back_up)

    def restore(self) -> float:
        seconds = self.timed(lambda: self.member.rest.post(f"{TARGET}/import", {"key": self.key, "name": "restored"},
                                                           timeout=SECONDS))
        subprocess.run(["cmp", self.disk, root_of(self.member, "restored") / "root.img"], check=True)
        self.member.covey("delete", "restored", seconds=SECONDS)
        return seconds


@contextlib.contextmanager
def running(directory: str | None, data_mib: int) -> Iterator[Version]:
    loads.begin_test("beside" if directory else "covey", "machine-backups")
    test = harness.CURRENT
    try:
        with loads.version_in(directory):
            use_restic()
            version = Version(data_mib)
        yield version
    finally:
        harness.CURRENT = test
        loads.end_test()


def measure_round(ours: Version, order: list[Version]) -> dict[str, float]:
    first = {one: one.first_backup() for one in order}
    second = ours.second_backup()
    reread = disk_backups.readings(ours.member)[-1].reread_ms / 1000
    restore = {one: one.restore() for one in order}
    result = {"second backup": 100 * (second - reread) / first[ours], "periodic reread": 100 * reread / first[ours]}
    print(f"first {first[ours]:.2f} s, second {second:.2f} s with a reread of {reread:.2f} s, "
          f"restore {restore[ours]:.2f} s", flush=True)
    for theirs in set(order) - {ours}:
        print(f"beside: first {first[theirs]:.2f} s, restore {restore[theirs]:.2f} s", flush=True)
        result |= {"first backup": first[ours] / first[theirs], "restore": restore[ours] / restore[theirs]}
    return result


def part_machine_backups(kind: str, options: argparse.Namespace) -> Rows:
    """a machine's second backup after a change of 1 MiB; its first backup and its restore in turns with --beside"""
    if kind != "covey":
        return {}
    figures = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        versions = [stack.enter_context(running(directory, options.machine_mib))
                    for directory in [None, *filter(None, [options.beside])]]
        for number in range(options.backup_rounds):
            for name, value in measure_round(versions[0], versions[::1 if number % 2 == 0 else -1]).items():
                figures[name].append(value)
    rows: Rows = {}
    for name, values in figures.items():
        is_ratio = name in ("first backup", "restore")
        value, unit = statistics.median(values), "times as long" if is_ratio else "% of the first"
        rows[f"machine with {options.machine_mib} MiB: {name}"] = (value, unit, False)
        if name != "periodic reread" and value > (RATIO_MAX if is_ratio else SECOND_PERCENT_MAX):
            loads.FAILURES.append(f"machine-backups: {name}: {value:.2f} {unit}")
    return rows


PARTS = {"machine-backups": part_machine_backups}
