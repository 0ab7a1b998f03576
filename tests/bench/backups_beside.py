"""The part `backups-beside` of tests/bench/run: backups and restores in both formats, in turns with another version."""
import argparse
import collections
import contextlib
import os
import pathlib
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

import harness
import loads
from moving import create_pool
from restic_program import use_restic
from restic_targets import TARGET, directory_config

POOL = "bench"
SECONDS = 1800
RATIO_MAX = 1.1
SECOND_RATIO_MAX = 1.25  # it also reads a share of the unchanged files
STEPS = {"archive": ("backup", "restore"), "restic": ("backup", "second backup", "restore")}

Rows = dict[str, tuple[float, str, bool]]


class Version:
    """One server with a stopped container of the image."""

    def __init__(self, image: str, target_format: str) -> None:
        self.test, self.key = harness.CURRENT, ""
        config = directory_config(format=target_format)
        if target_format != "restic":
            del config["backups.target.off.prune_schedule"], config["backups.target.off.verify_schedule"]
        cluster = harness.Cluster(1, config=config)
        self.member = cluster[1]
        create_pool(cluster, POOL, "btrfs", "4GiB")
        self.member.covey("image", "import", image, "--alias", "root", seconds=SECONDS)
        self.member.covey("init", "root", "c1", "-s", POOL, seconds=SECONDS)

    def measure(self, step: str) -> float:
        if step == "backup":
            for directory in (*pathlib.Path(self.test.dir, "backups").glob("restic/*"),
                              pathlib.Path(self.member.dir, "restic", "cache")):
                shutil.rmtree(directory, ignore_errors=True)
        os.sync()
        began = time.monotonic()
        if step == "restore":
            self.member.rest.post(f"{TARGET}/import", {"key": self.key, "name": "restored"}, timeout=SECONDS)
        else:
            done = self.member.rest.post("/1.0/instances/c1/backups", {"target": {"name": "off"}}, timeout=SECONDS)
            self.key = done["metadata"]["key"]
        seconds = time.monotonic() - began
        if step == "restore":
            self.member.covey("delete", "restored", seconds=SECONDS)
        pool = f"{self.member.dir}/storage-pools/{POOL}"
        harness.wait_until(lambda: not list(pathlib.Path(pool).glob("*/.*-*")), SECONDS, "the removal of volumes")
        for kind in ("filesystem", "subvolume"):  # the other version must not pay for this one's deletions
            subprocess.run(["btrfs", kind, "sync", pool], check=True, capture_output=True)
        return seconds


@contextlib.contextmanager
def running(folder: str | None, image: str, target_format: str) -> Iterator[Version]:
    loads.begin_test("beside" if folder else "covey", f"backups-{target_format}")
    test = harness.CURRENT
    try:
        with loads.version_in(folder):
            use_restic()
            version = Version(image, target_format)
        yield version
    finally:
        harness.CURRENT = test
        loads.end_test()


def compare(image: str, target_format: str, options: argparse.Namespace) -> dict[str, float]:
    """The median of the rounds' ratios for each step. The order is reversed in each round."""
    ratios = collections.defaultdict(list)
    with running(None, image, target_format) as ours, running(options.beside, image, target_format) as theirs:
        for number in range(options.backup_rounds):
            for step in STEPS[target_format]:
                seconds = {one: one.measure(step) for one in (ours, theirs)[::1 if number % 2 == 0 else -1]}
                print(f"{target_format}, {step}: {seconds[ours]:.2f} s, beside {seconds[theirs]:.2f} s", flush=True)
                ratios[step].append(seconds[ours] / seconds[theirs])
    return {step: statistics.median(found) for step, found in ratios.items()}


def part_backups_beside(kind: str, options: argparse.Namespace) -> Rows:
    """backups and restores of a Debian root in both formats, in turns with the version in --beside"""
    if kind != "covey" or not options.beside:
        return {}
    rows: Rows = {}
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
        image = options.backup_image or f"{work}/debian.tar.gz"
        if not options.backup_image:
            subprocess.run([os.path.join(harness.ROOT, "deploy", "make-debian-image"), image], check=True)
        for target_format in STEPS:
            for step, ratio in compare(image, target_format, options).items():
                rows[f"{target_format}: {step}"] = (ratio, "times as long", False)
                if ratio > (SECOND_RATIO_MAX if step == "second backup" else RATIO_MAX):
                    loads.FAILURES.append(f"backups-beside: {target_format}: {step}: {ratio:.2f} times as long")
    return rows


PARTS = {"backups-beside": part_backups_beside}
