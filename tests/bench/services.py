"""The parts `database`, `small-files` and `replica-size` of tests/bench/run: services in each kind of pool."""
import argparse
import concurrent.futures
import io
import os
import pathlib
import re
import statistics
import subprocess
import tarfile
import time
from typing import NamedTuple, Optional

import harness
import prepare
from loads import FAILURES, begin_test, end_test, three_voters
from moving import create_pool, sent_bytes
from service_images import postgres_directory

POOLS = {"btrfs": "btrfs", "xfs": "dir on XFS"}
NOBODY = 65534
SECTOR_BYTES = 512
MIB, GIB = 1 << 20, 1 << 30
LONG_SECONDS = 3600
CLIENTS = 4
RATE_MIN, PROTECTED_RATE_MIN, WRITES_MAX, UPDATE_RATIO_MAX = 0.85, 0.75, 1.5, 2
FILE_BYTES, FILES_PER_DIRECTORY = 3000, 100
CHANGE_BYTES, PAGE_BYTES = MIB, 8192

Rows = dict[str, tuple[Optional[float], str, bool]]


class Turn(NamedTuple):
    rate: float
    bytes_each: float
    longest_ms: float = 0  # of one transaction


def add_options(parser: argparse.ArgumentParser) -> None:
    number = prepare.positive(int)
    parser.add_argument("--service-rounds", type=number, default=3, help="of the parts database and small-files")
    parser.add_argument("--database-seconds", type=number, default=60,
                        help="of each turn of the part database; a protected one has one replica update")
    parser.add_argument("--database-scale", type=number, default=30, help="of pgbench")
    parser.add_argument("--database-setting", action="append", default=[], metavar="NAME=VALUE", help="of PostgreSQL")
    parser.add_argument("--only-protected", action="store_true",
                        help="in the part database, leave out the containers without replicas")
    parser.add_argument("--small-files", type=number, default=50_000, help="of the part small-files")
    parser.add_argument("--replica-mib", type=number, default=1024,
                        help="of the smaller volume in the part replica-size; the other has ten times as much")


class Place:
    """A directory in which the host's programs run as nobody: on the host, or in a container's volume."""

    def __init__(self, member: harness.Member, name: str, pool: Optional[str] = None) -> None:
        self.member, self.name, self.pool = member, name, pool
        self.postgres_options = ""
        self.path = "/data" if pool else f"{harness.CURRENT.dir}/{name}"
        if not pool:
            os.mkdir(self.path)
            os.chown(self.path, NOBODY, NOBODY)
            return
        member.covey("init", "busybox", name, "--storage", pool, "--target", member.name, "-c", "volumes.follow=true",
                     "-c", "replica.schedule=0 0 1 1 *", "-c", "boot.host_shutdown_timeout=1")
        member.covey("storage", "volume", "create", pool, name, f"initial.uid={NOBODY}", "initial.mode=0700")
        member.covey("storage", "volume", "attach", pool, name, name, self.path)
        member.covey("file", "push", "-", f"{name}/etc/passwd", "--mode", "0644",
                     stdin=f"root:x:0:0::/root:/bin/sh\nnobody:x:{NOBODY}:{NOBODY}::/:/bin/sh\n")
        member.covey("start", name)

    def add_host_programs(self) -> None:
        for path in ("/usr", "/lib", "/lib64") if self.pool else ():
            if os.path.exists(path):
                self.member.covey("config", "device", "add", self.name, path[1:], "disk", f"path={path}",
                                  f"source={os.path.realpath(path)}", "readonly=true")

    def run(self, script: str) -> str:
        inside = ["sh", "-ec", f"cd {self.path}; export LC_ALL=C PATH={postgres_directory()}/bin:/bin; {script}"]
        if self.pool:
            return self.member.covey("exec", self.name, "--user", str(NOBODY), "--group", str(NOBODY), "--", *inside,
                                     seconds=LONG_SECONDS).stdout
        return self.member.run(["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", *inside],
                               seconds=LONG_SECONDS).stdout

    def start_postgres(self) -> None:
        self.run(f"pg_ctl --wait --timeout {LONG_SECONDS} --pgdata db --log log --options "
                 f"'{self.postgres_options} -k {self.path}' start")

    def update_replicas(self) -> None:
        self.member.rest.post(f"/1.0/instances/{self.name}/replicas", {}, timeout=LONG_SECONDS)

    def protect(self, replicas: int) -> None:
        self.member.covey("config", "set", self.name, f"replica.members={replicas}")
        self.update_replicas()
        self.update_replicas()  # the first one may have joined an automatic update


def start_cluster(pools: list[str], size: str) -> harness.Cluster:
    cluster = harness.Cluster(3)
    three_voters(cluster)
    for pool in pools:
        create_pool(cluster, pool, pool, size)
    cluster.import_image()
    return cluster


def written_bytes() -> int:
    """To the host's disk, by all processes. The second flush writes what the first has put into loop files."""
    os.sync()
    os.sync()
    device = os.stat(harness.CURRENT.dir).st_dev
    statistics_file = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(statistics_file.read_text().split()[6]) * SECTOR_BYTES


def relative_rows(what: str, turns: dict[str, list[Turn]], unit: str) -> tuple[Rows, dict[str, Turn]]:
    """The first entry is the host. Returns also the medians of each round's ratios to it."""
    (_, host), *others = turns.items()
    rows: Rows = {f"{what} on the host": (statistics.median(one.rate for one in host), unit, True),
                  f"{what} on the host, written for each": (statistics.median(one.bytes_each for one in host) / 1024,
                                                            "KiB", False)}
    ratios = {name: Turn(statistics.median(one.rate / base.rate for one, base in zip(own, host)),
                         statistics.median(one.bytes_each / base.bytes_each for one, base in zip(own, host)))
              for name, own in others}
    for name, ratio in ratios.items():
        rows[f"{what} in {name}"] = (ratio.rate, "of the host's rate", True)
        rows[f"{what} in {name}, written for each"] = (ratio.bytes_each, "times the host's", False)
    return rows, ratios


# ---- PostgreSQL ----

def start_database(place: Place, scale: int, settings: list[str]) -> None:
    """Its socket is in the directory, so nothing listens on the network."""
    place.add_host_programs()
    place.postgres_options = " ".join(f"-c {one}" for one in ("listen_addresses=", "dynamic_shared_memory_type=sysv",
                                                              *settings))
    place.run("initdb --no-sync --auth trust db")
    place.start_postgres()
    place.run(f"pgbench --host {place.path} --initialize --quiet --scale {scale} postgres; "
              f"psql --host {place.path} -c checkpoint postgres")


def run_transactions(place: Place, seconds: int, protected: bool) -> Turn:
    """The update sends the changes of the previous turn, as a schedule of that interval would."""
    before = written_bytes()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        update = pool.submit(place.update_replicas if protected else lambda: None)
        said = place.run(f"pgbench --host {place.path} --no-vacuum --client {CLIENTS} --time {seconds} --log "
                         f"--aggregate-interval 1 postgres; psql --host {place.path} -c checkpoint postgres; "
                         "cat pgbench_log.*; rm pgbench_log.*")
        update.result()
    count = int(re.findall(r"actually processed: (\d+)", said)[0])
    longest_us = max(map(int, re.findall(r"^(?:\d+ ){5}(\d+)", said, re.MULTILINE)))
    return Turn(float(re.findall(r"tps = ([\d.]+)", said)[0]), (written_bytes() - before) / count, longest_us / 1000)


def part_database(kind: str, options: argparse.Namespace) -> Rows:
    """pgbench in a container's volume on btrfs and on XFS, also with replicas, in turns with the same on the host"""
    if kind != "covey":
        return {}
    xfs, protected = POOLS["xfs"], f"{POOLS['xfs']} with two replicas"
    begin_test(kind, "database")
    try:
        member = start_cluster(list(POOLS), "16GiB")[1]
        pools = {} if options.only_protected else POOLS
        places = {"host": Place(member, "host"), **{name: Place(member, pool, pool) for pool, name in pools.items()},
                  protected: Place(member, "protected", "xfs")}
        for place in places.values():
            start_database(place, options.database_scale, options.database_setting)
        places[protected].protect(2)
        for place in places.values():  # gives the first update its changes, and the others the same history
            run_transactions(place, options.database_seconds, False)
        turns: dict[str, list[Turn]] = {name: [] for name in places}
        for _ in range(options.service_rounds):
            for name, place in places.items():
                turns[name].append(run_transactions(place, options.database_seconds, name == protected))
        places["host"].run("pg_ctl --pgdata db --mode immediate stop")
    finally:
        end_test()
    rows, ratios = relative_rows("PostgreSQL's transactions", turns, "/s")
    for name, own in turns.items():
        rows[f"the longest transaction, {name}"] = (statistics.median(one.longest_ms for one in own), "ms", False)
    if xfs in ratios and ratios[xfs].rate < RATE_MIN:
        FAILURES.append(f"database: PostgreSQL on XFS has less than {RATE_MIN} of the host's rate")
    if xfs in ratios and ratios[xfs].bytes_each > WRITES_MAX:
        FAILURES.append(f"database: PostgreSQL on XFS writes more than {WRITES_MAX} times as much as on the host")
    if ratios[protected].rate < PROTECTED_RATE_MIN:
        FAILURES.append(f"database: a protected PostgreSQL has less than {PROTECTED_RATE_MIN} of the host's rate")
    return rows


# ---- small files ----

def write_archive(path: str, count: int) -> None:
    with tarfile.open(path, "w") as archive:
        for number in range(count):
            entry = tarfile.TarInfo(f"files/{number // FILES_PER_DIRECTORY}/{number}")
            entry.size = FILE_BYTES
            archive.addfile(entry, io.BytesIO(os.urandom(FILE_BYTES)))


def handle_files(place: Place, archive: str, count: int) -> Turn:
    before, began = written_bytes(), time.monotonic()
    place.run(f"busybox tar -xof {archive}; busybox sync -f .; busybox tar -c files | busybox wc -c; "
              "busybox rm -r files; busybox sync -f .")
    return Turn(count / (time.monotonic() - began), (written_bytes() - before) / count)


def snapshot_seconds(place: Place, archive: str) -> float:
    place.run(f"busybox tar -xof {archive}; busybox sync -f .")
    time.sleep(3)  # a snapshot takes files that have just changed in its pause
    began = time.monotonic()
    place.member.covey("storage", "volume", "snapshot", str(place.pool), place.name, seconds=LONG_SECONDS)
    return time.monotonic() - began


def part_small_files(kind: str, options: argparse.Namespace) -> Rows:
    """unpacking, reading and deleting 50,000 small files on btrfs and on XFS, in turns with the host; their snapshot"""
    if kind != "covey":
        return {}
    begin_test(kind, "small-files")
    try:
        member, archive = start_cluster(list(POOLS), "8GiB")[1], f"{harness.CURRENT.dir}/files.tar"
        write_archive(archive, options.small_files)
        places = {name: Place(member, pool, pool) for pool, name in POOLS.items()}
        for place in places.values():
            member.covey("config", "device", "add", place.name, "archive", "disk", f"source={archive}",
                         f"path={archive}")
        all_places = {"host": Place(member, "host"), **places}
        turns: dict[str, list[Turn]] = {name: [] for name in all_places}
        for _ in range(options.service_rounds):
            for name, place in all_places.items():
                turns[name].append(handle_files(place, archive, options.small_files))
        snapshots: Rows = {f"snapshot of {options.small_files:,} files in {name}":
                           (snapshot_seconds(place, archive), "s", False) for name, place in places.items()}
    finally:
        end_test()
    return relative_rows("small files", turns, "/s")[0] | snapshots


# ---- replicas of large volumes ----

def fill_table(place: Place, size: int) -> pathlib.Path:
    volume = pathlib.Path(place.member.dir, "storage-pools", "xfs", "custom", f"default_{place.name}")
    table = next(path for path in (volume / "rootfs", volume) if path.is_dir()) / "table"
    place.run("touch table")
    block = os.urandom(MIB)
    with table.open("r+b") as file:
        for _ in range(size // MIB):
            file.write(block)
    return table


def time_update(place: Place, table: pathlib.Path) -> float:
    """The change consists of pages all over the table."""
    with table.open("r+b") as file:
        for _ in range(CHANGE_BYTES // PAGE_BYTES):
            page = int.from_bytes(os.urandom(8), "little") % (table.stat().st_size // PAGE_BYTES)
            os.pwrite(file.fileno(), os.urandom(PAGE_BYTES), page * PAGE_BYTES)
    subprocess.run(["sync", table], check=True)
    began = time.monotonic()
    place.update_replicas()
    return time.monotonic() - began


def part_replica_size(kind: str, options: argparse.Namespace) -> Rows:
    """a replica update on XFS after 1 MiB of changes, of a volume with 1 GiB and of one with 10 GiB"""
    if kind != "covey":
        return {}
    sizes = (options.replica_mib * MIB, 10 * options.replica_mib * MIB)
    begin_test(kind, "replica-size")
    try:
        cluster = start_cluster(["xfs"], f"{2 * sum(sizes) + GIB}B")
        places = [Place(cluster[1], name, "xfs") for name in ("small", "large")]
        tables = [fill_table(place, size) for place, size in zip(places, sizes)]
        for place in places:
            place.protect(1)
        sent, count = sent_bytes(cluster), options.replica_rounds
        rounds = [[time_update(*pair) for pair in zip(places, tables)] for _ in range(count)]
        sent = sent_bytes(cluster) - sent
    finally:
        end_test()
    small, large = (statistics.median(one[side] for one in rounds) for side in (0, 1))
    if large > UPDATE_RATIO_MAX * small:
        FAILURES.append(f"replica-size: ten times the data takes more than {UPDATE_RATIO_MAX} times as long")
    what = f"the same of {sizes[1] // MIB:,} MiB"
    return {f"replica update of {sizes[0] // MIB:,} MiB with 1 MiB of changes": (1000 * small, "ms", False),
            what: (1000 * large, "ms", False), f"{what}, relative": (large / small, "times that", False),
            "sent for each of these updates": (sent / (2 * count) / MIB, "MiB", False)}


PARTS = {"database": part_database, "small-files": part_small_files, "replica-size": part_replica_size}
