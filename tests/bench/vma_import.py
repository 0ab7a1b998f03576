"""The part `vma-import` of tests/bench/run: the import of a .vma.zst, compared with unpacking it first."""
import argparse
import os
import pathlib
import statistics
import subprocess
import threading

import foreign
import harness
import machines
import proxmox
from disk_import import Rows, timed
from loads import FAILURES, begin_test, end_test

RATIO_MAX = 1.3
SPACE_RATIO_MAX = 1.1  # of the upload and the disk's data together
MIB = 1 << 20


def make_files(megabytes: int) -> tuple[pathlib.Path, pathlib.Path]:
    """Returns the backup, and its disk alone with the same compression. Half of the disk is empty, and its data
    compresses to about a half."""
    raw, backup = foreign.raw_disk("disk.raw", foreign.BIOS_TABLE), foreign.path_of("backup.vma.zst")
    with open(raw, "r+b") as disk:
        disk.seek(MIB)
        for _ in range(megabytes):
            disk.write(os.urandom(MIB // 2).hex().encode())
        disk.truncate(max(2 * megabytes * MIB, foreign.DISK_BYTES))
    header = proxmox.vma_header({"qemu-server.conf": "scsi0: local:disk\n"}, {"drive-scsi0": raw.stat().st_size})
    with open(raw, "rb") as source, subprocess.Popen(["zstd", "-q", "-o", backup], stdin=subprocess.PIPE) as zstd:
        assert zstd.stdin is not None
        zstd.stdin.write(header)
        zstd.stdin.writelines(proxmox.vma_extents(proxmox.clusters_of(1, source)))
    assert zstd.returncode == 0
    subprocess.run(["zstd", "-q", "--rm", raw], check=True)
    return backup, foreign.path_of("disk.raw.zst")


def used_bytes(directory: str) -> int:
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
            except FileNotFoundError:  # it was renamed or deleted meanwhile
                pass
    return total


def remove_machine(member: harness.Member, before: int) -> None:
    member.covey("delete", "v1")
    harness.wait_until(lambda: used_bytes(member.dir) < before + 8 * MIB, 120, "the removal of the machine")


def measure_space(member: harness.Member, backup: pathlib.Path) -> int:
    """Returns the most bytes that an import adds to the state directory, which holds the pool too."""
    before, done = used_bytes(member.dir), threading.Event()
    samples = [before]

    def sample() -> None:
        while not done.wait(0.02):
            samples.append(used_bytes(member.dir))
    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        member.covey("import", str(backup), "v1")
    finally:
        done.set()
        sampler.join()
    remove_machine(member, before)
    return max(samples) - before


def measure_round(member: harness.Member, backup: pathlib.Path, packed: pathlib.Path) -> tuple[float, float, float]:
    """Returns the seconds of the import, of unpacking, and of the raw disk's import. Debian lacks `vma extract`, so
    zstd unpacks the disk alone, which is less work."""
    raw, before = packed.with_suffix(""), used_bytes(member.dir)
    unpacking = timed(lambda: subprocess.run(["zstd", "-q", "-d", "--sparse", packed], check=True))
    importing = timed(lambda: member.covey("import", str(raw), "v1"))
    raw.unlink()
    remove_machine(member, before)
    seconds = timed(lambda: member.covey("import", str(backup), "v1"))
    remove_machine(member, before)
    return seconds, unpacking, importing


def measure(options: argparse.Namespace) -> Rows:
    member = harness.Cluster(1)[1]
    machines.allow_emulation(member)
    backup, packed = make_files(options.disk_megabytes)
    space = measure_space(member, backup) / (backup.stat().st_size + options.disk_megabytes * MIB)
    rounds = [measure_round(member, backup, packed) for _ in range(options.disk_rounds)]
    ours, unpacking, importing = (statistics.median(column) for column in zip(*rounds))
    ratio = statistics.median(whole / (first + second) for whole, first, second in rounds)
    if ratio > RATIO_MAX:
        FAILURES.append(f"a .vma.zst takes {ratio:.2f} times as long as unpacking it and importing the raw disk, "
                        f"more than {RATIO_MAX}")
    if space > SPACE_RATIO_MAX:
        FAILURES.append(f"the import of a .vma.zst takes {space:.2f} times the space of the file and the disk's data, "
                        f"more than {SPACE_RATIO_MAX}")
    return {f"import of a .vma.zst with {options.disk_megabytes} MiB of data": (ours, "s", False),
            "unpacking its disk": (unpacking, "s", False), "importing the raw disk": (importing, "s", False),
            "the import of the .vma.zst, relative to their sum": (ratio, "times that", False),
            "its peak space, relative to the file and the disk's data": (space, "times that", False)}


def part_vma_import(kind: str, options: argparse.Namespace) -> Rows:
    """the import of a Proxmox VE backup compared with unpacking it and importing the raw disk"""
    if kind != "covey":
        return {}
    begin_test(kind, "vma-import")
    try:
        return measure(options)
    finally:
        end_test()


PARTS = {"vma-import": part_vma_import}
