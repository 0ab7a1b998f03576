"""The part `backups` of tests/bench/run: incremental backups of a Debian root on btrfs, beside plain restic."""
import argparse
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Optional

import harness
import prepare
from loads import FAILURES, begin_test, end_test
from moving import create_pool
from restic_program import RESTIC, use_restic
from restic_targets import TARGET, directory_config, files_in, stored_bytes
from s3_server import ENCRYPTION_KEY

POOL = "bench"
CHANGED_FILES = 50
SNAPSHOTS = 14
SECONDS = 7200

Rows = dict[str, tuple[Optional[float], str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--backup-sizes", type=prepare.positive(int), nargs="+", default=[1, 10], metavar="N",
                        help="of the part backups: multiples of the image's root")
    parser.add_argument("--backup-rounds", type=prepare.positive(int), default=3, help="of the part backups")
    parser.add_argument("--backup-image", help="of the part backups, instead of deploy/make-debian-image's")


def free_bytes(path: str | pathlib.Path) -> int:
    space = os.statvfs(path)
    return space.f_bfree * space.f_frsize


class Scratch(threading.Thread):
    """The peak of what the member keeps for backups outside the pool, apart from restic's cache and the unnamed
    files in which restic assembles its packs."""

    def __init__(self, member: harness.Member):
        super().__init__(daemon=True)
        self.member, self.peak, self.stopping = member, 0, threading.Event()

    def run(self) -> None:
        while not self.stopping.wait(0.2):
            try:
                self.peak = max(self.peak, sum(stored_bytes(pathlib.Path(self.member.dir, place))
                                               for place in ("backups", "restic/runs")))
            except FileNotFoundError:
                continue


class Subject:
    """A stopped container, and for each round a new repository of covey's and one of plain restic's."""

    def __init__(self, member: harness.Member, size: int):
        self.member, self.name, self.top = member, f"c{size}", pathlib.Path(harness.CURRENT.dir, "backups")
        self.pool, self.plain = f"{member.dir}/storage-pools/{POOL}", pathlib.Path(harness.CURRENT.dir, "plain")
        before = self.used_bytes()
        member.covey("init", "root", self.name, "-s", POOL, seconds=SECONDS)
        self.root = pathlib.Path(member.dir, "containers", self.name, "rootfs").resolve()
        originals = [path for path in files_in(self.root) if path.is_file() and not path.is_symlink()]
        for number in range(1, size):  # each copy has other bytes, which compress equally well
            table = bytes((byte + number) % 256 for byte in range(256))
            for path in originals:
                copy = self.root / f"copy{number}" / path.relative_to(self.root)
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes(path.read_bytes().translate(table))
            subprocess.run(["chown", "-R", f"--reference={self.root}", self.root / f"copy{number}"], check=True)
        self.original_bytes = self.used_bytes() - before  # with the image's unpacked volume, whose data it shares
        small = sorted(path for path in originals if path.stat().st_size < 64 << 10 and path.stat().st_nlink == 1)
        self.changing = small[::max(1, len(small) // CHANGED_FILES)][:CHANGED_FILES]

    def used_bytes(self) -> int:
        self.settle()
        return -free_bytes(self.pool)

    def settle(self) -> None:
        """Waits until deleted volumes are gone. The first sync wakes the kernel's cleaner."""
        harness.wait_until(lambda: not list(pathlib.Path(self.pool).glob("*/.*-*")), SECONDS, "the removal of volumes")
        for kind in ("filesystem", "subvolume", "filesystem"):
            subprocess.run(["btrfs", kind, "sync", self.pool], check=True, capture_output=True)
        os.sync()

    def compare(self, step: str, ours: Callable[[], object], plain: Callable[[], object]) -> float:
        """Neither side pays for what the other has left to the background."""
        seconds = []
        for action in (ours, plain):
            self.settle()
            started = time.monotonic()
            action()
            seconds.append(time.monotonic() - started)
        print(f"{self.name}, {step}: covey {seconds[0]:.2f} s, restic {seconds[1]:.2f} s", file=sys.stderr, flush=True)
        return seconds[0] / seconds[1]

    def restic(self, *arguments: object) -> None:
        subprocess.run([RESTIC, "-q", "-r", self.plain / "repository", "--cache-dir", self.plain / "cache",
                        *map(str, arguments)], env={"RESTIC_PASSWORD": ENCRYPTION_KEY}, check=True,
                       stdout=subprocess.DEVNULL)

    def back_up(self, url: str = "") -> str:
        done = self.member.rest.post(f"{url or '/1.0/instances/' + self.name}/backups", {"target": {"name": "off"}},
                                     timeout=SECONDS)
        return str(done["metadata"]["key"])

    def begin_round(self) -> None:
        """Both repositories get the same key, because restic chooses the cost of each key by timing the host."""
        for directory in (self.top, self.plain, pathlib.Path(self.member.dir, "restic", "cache")):
            shutil.rmtree(directory, ignore_errors=True)
        directory_config()
        self.back_up(f"/1.0/storage-pools/{POOL}/volumes/custom/empty")
        shutil.copytree(next(self.top.glob("restic/*/default")), self.plain / "repository")

    def restore(self, key: str) -> None:
        self.member.rest.post(f"{TARGET}/import", {"key": key, "name": "restored"}, timeout=SECONDS)

    def restore_plainly(self) -> None:
        """A restore by covey ends when the data is on disk."""
        self.restic("restore", "latest", "--sparse", "--target", f"{self.pool}/plain")
        subprocess.run(["sync", "-f", self.pool], check=True)

    def measure_round(self) -> dict[str, float]:
        self.begin_round()
        keys, result = [], {}
        sizes = [stored_bytes(self.top)]
        for step in ("first backup", "second backup"):
            result[step] = self.compare(step, lambda: keys.append(self.back_up()),
                                        lambda: self.restic("backup", self.root))
            sizes.append(stored_bytes(self.top))
            for path in self.changing:
                with path.open("ab") as file:
                    file.write(os.urandom(16))
        result["sent"] = 100 * (sizes[2] - sizes[1]) / (sizes[1] - sizes[0])
        result["restore"] = self.compare("restore", lambda: self.restore(keys[-1]), self.restore_plainly)
        shutil.rmtree(f"{self.pool}/plain")
        self.member.covey("delete", "restored", seconds=SECONDS)
        return result

    def measure_space(self) -> float:
        for _ in range(SNAPSHOTS):
            self.member.rest.post(f"/1.0/instances/{self.name}/snapshots", {}, timeout=SECONDS)
        key = self.back_up()
        before = self.used_bytes()
        self.restore(key)
        return (self.used_bytes() - before) / self.original_bytes


def measure_size(image: str, size: int, rounds: int) -> list[tuple[str, float, str, float]]:
    """Returns the name, value, unit and limit of each figure."""
    cluster = harness.Cluster(1, config=directory_config())
    member = cluster[1]
    create_pool(cluster, POOL, "btrfs", f"{2 + 2 * size}GiB")
    member.covey("image", "import", image, "--alias", "root", seconds=SECONDS)
    member.covey("storage", "volume", "create", POOL, "empty")
    subject, scratch = Subject(member, size), Scratch(member)
    scratch.start()
    results = [subject.measure_round() for _ in range(rounds)]
    space = subject.measure_space()
    scratch.stopping.set()
    median = {step: statistics.median(one[step] for one in results) for step in results[0]}
    return [(f"sent after a change of {CHANGED_FILES} files", median["sent"], "% of the first", 2),
            *[(step, median[step], "times restic's", 1.2) for step in ("first backup", "second backup", "restore")],
            ("scratch files", scratch.peak / (1 << 20), "MiB", 1),
            (f"space of a restore with {SNAPSHOTS} snapshots", space, "times the original", 1.2)]


def part_backups(kind: str, options: argparse.Namespace) -> Rows:
    """incremental backups and restores of a Debian root and of ten times that, compared with plain restic"""
    if kind != "covey":
        return {}
    rows: Rows = {}
    for size in options.backup_sizes:
        begin_test(kind, "backups")
        try:
            use_restic()
            image = options.backup_image or f"{harness.CURRENT.dir}/debian.tar.gz"
            if not options.backup_image:
                subprocess.run([os.path.join(harness.ROOT, "deploy", "make-debian-image"), image], check=True)
            for name, value, unit, limit in measure_size(image, size, options.backup_rounds):
                rows[f"backups, root x{size}: {name}"] = (value, unit, False)
                if value > limit:
                    FAILURES.append(f"backups, root x{size}: {name} is {value:.2f} {unit}; the target is {limit}")
        finally:
            end_test()
    return rows


PARTS = {"backups": part_backups}
