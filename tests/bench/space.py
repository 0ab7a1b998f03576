"""The parts `usage-display`, `usage-database` and `usage-idle` of tests/bench/run: what the sizes of volumes cost."""
import argparse
import os
import pathlib
import re
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import harness
import prepare
import replica_wear
from loads import FAILURES, begin_test, end_test, three_voters
from pool_usage import SECONDS, label, usage_on
from replica_wear import POOL, Rows
from service_images import postgres_directory

DRIVERS = ("btrfs", "dir")  # the others count for themselves
DISPLAY_ROUNDS = 9
DISPLAY_SECONDS_MAX = 1
DATABASE_SHARE_MIN = 0.95
DATABASE_UID = "999"
SLICE_SECONDS = 5
FILES_PER_DIRECTORY = 1000
IDLE_CONTAINERS = 12
IDLE_SHARE_MAX = 1.1
POLL_SECONDS = 10  # as the web UI does

idle_kib: dict[str, float] = {}  # by kind, for the comparison with --beside


def add_options(parser: argparse.ArgumentParser) -> None:
    number = prepare.positive(int)
    parser.add_argument("--usage-instances", type=number, default=200, help="of the part usage-display")
    parser.add_argument("--usage-files", type=number, default=200_000, help="beside the database of usage-database")
    parser.add_argument("--usage-pairs", type=number, default=24, help="of slices in the part usage-database")
    parser.add_argument("--usage-minutes", type=number, default=15, help="of each window of the part usage-idle")


def start_cluster(count: int, driver: str) -> harness.Cluster:
    cluster = harness.Cluster(count)
    if count >= 3:
        three_voters(cluster)
    for member in cluster:
        member.covey("storage", "create", POOL, driver, *["size=5GiB"] * (driver == "btrfs"), "--target", member.name)
    cluster[1].covey("storage", "create", POOL, driver)
    cluster.import_image()
    return cluster


def display_rows(driver: str, count: int) -> Rows:
    cluster = start_cluster(3, driver)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda number: cluster[1].covey("launch", "busybox", f"c{number}", "--storage", POOL),
                         range(count)))
    asked, rows = cluster.followers()[0], {}
    size = r"[\d.]+MiB"
    commands = {("storage", "info", POOL): (rf"{size} +instance c", min(count, 15)),
                ("list", "-c", "nD", "-f", "csv"): (rf"c\d+,{size}", count),
                ("info", "c0"): (rf"root: {size}", 1)}
    for command, (pattern, sizes) in commands.items():
        times, text = [], ""
        for _ in range(DISPLAY_ROUNDS):
            began = time.monotonic()
            text = asked.covey(*command).stdout
            times.append(time.monotonic() - began)
            time.sleep(1)
        name = f"covey {' '.join(command)}, {count} running containers on {driver}"
        if len(re.findall(pattern, text)) < sizes or "measuring" in text:
            FAILURES.append(f"usage-display: {name}: sizes are missing")
        if max(times) >= DISPLAY_SECONDS_MAX:
            FAILURES.append(f"usage-display: {name}: an answer took {DISPLAY_SECONDS_MAX} s or more")
        rows[name] = (1000 * statistics.median(times), "ms", False)
        rows[f"{name}: slowest"] = (1000 * max(times), "ms", False)
    return rows


def part_display(kind: str, options: argparse.Namespace) -> Rows:
    """the time that `storage info`, `list` and `info` take to show the sizes of 200 instances"""
    rows: Rows = {}
    for driver in DRIVERS if kind == "covey" else ():
        begin_test(kind, "usage-display")
        try:
            rows |= display_rows(driver, options.usage_instances)
        finally:
            end_test()
    return rows


def start_database(member: harness.Member, files: int) -> pathlib.Path:
    """Runs the host's PostgreSQL in a container with many other files. Returns the directory of its socket."""
    member.covey("launch", "busybox", "db", "--storage", POOL)
    member.covey("config", "device", "add", "db", "usr", "disk", "source=/usr", "path=/usr", "readonly=true")
    member.covey("exec", "db", "--", "/bin/sh", "-ec", f"""PATH=/bin
        ln -s usr/lib usr/lib64 /; echo postgres:x:{DATABASE_UID}:{DATABASE_UID}::/db:/bin/sh >>/etc/passwd
        mkdir -p /db /dev/shm; mount -t tmpfs none /dev/shm; chown {DATABASE_UID} /db
        for directory in $(busybox seq {-(-files // FILES_PER_DIRECTORY)}); do
            mkdir /root/$directory; cd /root/$directory; busybox seq {FILES_PER_DIRECTORY} | busybox xargs touch
        done""", seconds=10 * SECONDS)
    member.covey("exec", "db", "--user", DATABASE_UID, "--cwd", "/db", "--", "/bin/sh", "-ec", f"""
        PATH={postgres_directory()}/bin:/bin; initdb --auth trust --locale C data
        pg_ctl -D data -l log -o '-k /db -c listen_addresses=' start </dev/null || {{ cat log; exit 1; }}""")
    return pathlib.Path(f"/proc/{member.rest.get('/1.0/instances/db/state')['pid']}/root/db")


def pgbench(socket: pathlib.Path, *options: str) -> subprocess.Popen:
    return subprocess.Popen([f"{postgres_directory()}/bin/pgbench", "-h", socket, "-U", "postgres", *options,
                             "postgres"],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def output_of(process: subprocess.Popen) -> str:
    text = process.communicate(timeout=10 * SECONDS)[0]
    assert process.returncode == 0, text
    return text


def transactions_per_second(member: harness.Member, socket: pathlib.Path, measured: bool) -> float:
    """Measuring cannot be turned off, so the other slices suspend the whole daemon."""
    if not measured:
        member.pause()
    try:
        process = pgbench(socket, "-n", "-c", "4", "-j", "2", "-T", str(SLICE_SECONDS))
        while measured and process.poll() is None:
            usage_on(member, POOL, member.name)
            time.sleep(1)
        return float(re.findall(r"tps = ([\d.]+)", output_of(process))[0])
    finally:
        if not measured:
            member.resume()


def database_rows(driver: str, options: argparse.Namespace) -> Rows:
    member = start_cluster(1, driver)[1]
    socket = start_database(member, options.usage_files)
    output_of(pgbench(socket, "-i", "-s", "10"))
    os.sync()
    pairs = []
    for number in range(options.usage_pairs):
        order = (True, False) if number % 2 else (False, True)
        pairs.append({measured: transactions_per_second(member, socket, measured) for measured in order})
    share = statistics.median(pair[True] / pair[False] for pair in pairs)
    if share < DATABASE_SHARE_MIN:
        FAILURES.append(f"usage-database: measuring costs the database on {driver} more than a twentieth")
    if not any(label(one) == "instance db" and one["bytes"] > 100 << 20
               for one in usage_on(member, POOL, member.name)["users"]):
        FAILURES.append(f"usage-database: the database on {driver} has not been measured")
    return {f"pgbench on {driver}, while the daemon is suspended":
            (statistics.median(pair[False] for pair in pairs), "/s", True),
            f"pgbench on {driver}, while sizes are requested, relative to that (target: 95)": (100 * share, "%", True)}


def part_database(kind: str, options: argparse.Namespace) -> Rows:
    """the transactions of PostgreSQL in a container with 200,000 files, while its size is requested every second"""
    rows: Rows = {}
    for driver in DRIVERS if kind == "covey" else ():
        begin_test(kind, "usage-database")
        try:
            rows |= database_rows(driver, options)
        finally:
            end_test()
    return rows


def kib_per_minute(cluster: harness.Cluster, disk: pathlib.Path, minutes: int, watched: bool) -> float:
    began = time.monotonic()
    written, _ = replica_wear.counters(cluster, disk)
    for seconds in range(POLL_SECONDS, 60 * minutes + 1, POLL_SECONDS):
        if watched:
            cluster[1].covey("storage", "info", POOL)
            cluster[1].covey("list", "-c", "nD")
        time.sleep(max(0.0, began + seconds - time.monotonic()))
    return (replica_wear.counters(cluster, disk)[0] - written) / 1024 / minutes


def part_idle(kind: str, options: argparse.Namespace) -> Rows:
    """the disk writes of an idle cluster, also while its usage is being shown; with --beside, those of that version"""
    if kind == "lxd":
        return {}
    begin_test(kind, "usage-idle")
    try:
        with replica_wear.common_disk() as disk:
            cluster = replica_wear.start_cluster([f"c{number}" for number in range(IDLE_CONTAINERS)])
            kib_per_minute(cluster, disk, min(options.usage_minutes, 2), True)  # each member creates its files
            alone, watched = (kib_per_minute(cluster, disk, options.usage_minutes, one) for one in (False, True))
    finally:
        end_test()
    idle_kib[kind] = alone
    if kind == "covey" and watched > IDLE_SHARE_MAX * alone:
        FAILURES.append("usage-idle: showing the usage adds more than a tenth to the writes")
    if kind == "beside" and idle_kib["covey"] > IDLE_SHARE_MAX * alone:
        FAILURES.append("usage-idle: the idle cluster writes over a tenth more than with the other version")
    return {f"disk writes of 3 members with {IDLE_CONTAINERS} idle containers": (alone, "KiB/min", False),
            f"the same while usage is shown every {POLL_SECONDS} s": (watched, "KiB/min", False)}


PARTS = {"usage-display": part_display, "usage-database": part_database, "usage-idle": part_idle}
