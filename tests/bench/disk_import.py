"""The part `disk-import` of tests/bench/run: the import of a disk, compared with its upload and its conversion."""
import argparse
import os
import pathlib
import statistics
import subprocess
import time
from typing import Callable, Optional

import harness
import machines
import prepare
from loads import FAILURES, begin_test, end_test

RATIO_MAX = 1.3

Rows = dict[str, tuple[Optional[float], str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--disk-megabytes", type=prepare.positive(int), default=2000,
                        help="of data in the disk of the part disk-import")
    parser.add_argument("--disk-rounds", type=prepare.positive(int), default=3, help="of the part disk-import")


def make_disk(megabytes: int) -> pathlib.Path:
    """Half of the disk is empty."""
    raw, qcow2 = (pathlib.Path(harness.CURRENT.dir, f"disk.{kind}") for kind in ("raw", "qcow2"))
    with open(raw, "wb") as file:
        for _ in range(megabytes):
            file.write(os.urandom(1 << 20))
        file.truncate(megabytes << 21)
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, qcow2], check=True)
    raw.unlink()
    return qcow2


def timed(action: Callable[[], object]) -> float:
    os.sync()
    began = time.monotonic()
    action()
    return time.monotonic() - began


def measure_round(member: harness.Member, disk: pathlib.Path) -> tuple[float, float, float]:
    """Returns the seconds of the import, the upload and the conversion."""
    def upload() -> None:  # the server refuses the file as soon as it has received all of it
        said = member.covey("storage", "volume", "import", "default", str(disk), "--type=backup", check=False).stderr
        assert "not a readable archive" in said, said
    raw = disk.with_suffix(".raw")
    convert = ["qemu-img", "convert", "-t", "writeback", "-f", "qcow2", "-O", "raw", str(disk), str(raw)]
    plain = timed(upload), timed(lambda: subprocess.run(convert, check=True))
    raw.unlink()
    seconds = timed(lambda: member.covey("import", str(disk), "v1"))
    member.covey("delete", "v1")
    harness.wait_until(lambda: not harness.volumes_in(f"{member.dir}/storage-pools/default/containers")
                       and not harness.volumes_in(f"{member.dir}/backups"), 120, "the removal of the machine")
    return seconds, *plain


def measure(options: argparse.Namespace) -> Rows:
    member = harness.Cluster(1)[1]
    machines.allow_emulation(member)
    disk = make_disk(options.disk_megabytes)
    rounds = [measure_round(member, disk) for _ in range(options.disk_rounds)]
    ours, upload, convert = (statistics.median(column) for column in zip(*rounds))
    ratio = statistics.median(whole / (first + second) for whole, first, second in rounds)
    if ratio > RATIO_MAX:
        FAILURES.append(f"an import takes {ratio:.2f} times as long as an upload and qemu-img, more than {RATIO_MAX}")
    return {f"import of a qcow2 disk with {options.disk_megabytes} MiB of data": (ours, "s", False),
            "its upload alone": (upload, "s", False), "qemu-img convert alone": (convert, "s", False),
            "the import, relative to their sum": (ratio, "times that", False)}


def part_disk_import(kind: str, options: argparse.Namespace) -> Rows:
    """the import of a qcow2 disk compared with its upload and a plain qemu-img convert"""
    if kind != "covey":
        return {}
    begin_test(kind, "disk-import")
    try:
        return measure(options)
    finally:
        end_test()


PARTS = {"disk-import": part_disk_import}
