"""The parts `short-loss` and `short-loss-wear` of tests/bench/run: instances that accept a loss of five seconds."""
import argparse
import datetime
import glob
import os
import pathlib
import random
import re
import statistics
import subprocess
import time
from typing import NamedTuple

import harness
import prepare
import replicated
from leftovers import power_off
from loads import FAILURES, begin_test, end_test
from service_images import postgres_directory
from services import CLIENTS, LONG_SECONDS, MIB, PAGE_BYTES, Place, Rows, start_cluster, start_database, written_bytes

ACCEPTED = "5s"
RATE = 100
LOSS_MAX_SECONDS, LONGEST_MAX_MS = 8, 500
WARM_SECONDS = 6
POLL_SECONDS = 0.1
SECONDS = 300


class Round(NamedTuple):
    lost_seconds: float  # of acknowledged commits
    longest_ms: float  # of one transaction, from the time at which it was due
    oldest_seconds: float  # the highest age of the newest replica, which no cut in this round could have exceeded


def add_options(parser: argparse.ArgumentParser) -> None:
    number = prepare.positive(int)
    parser.add_argument("--power-cuts", type=number, default=20, help="of the part short-loss")
    parser.add_argument("--cut-seconds", type=number, default=10,
                        help=f"in the part short-loss, the load lasts {WARM_SECONDS} s and a random part of this time")
    parser.add_argument("--fresh-tables", action="store_true",
                        help="in the part short-loss, do not fragment the largest table as many updates would")
    parser.add_argument("--loss-wear-seconds", type=number, default=60, help="of each turn of the part short-loss-wear")


def replica_dates(member: harness.Member, name: str) -> list[float]:
    return [datetime.datetime.fromisoformat(one["taken_at"]).timestamp()
            for one in replicated.replicas(member, name).values() if one["usable"]]


def count_extents(path: pathlib.Path) -> int:
    said = subprocess.check_output(["xfs_io", "-r", "-c", "stat", path], text=True)
    return int(re.findall(r"nextents = (\d+)", said)[0])


def await_scheduled_update(place: Place) -> None:
    place.run("date >aged")
    written = time.time()
    harness.wait_until(lambda: min(replica_dates(place.member, place.name), default=0) > written, SECONDS,
                       "an update of the replicas", every=0.5)


def age_table(place: Place) -> None:
    """After hours of updates, each page of a table is an extent. Rewriting every second shared page has that effect."""
    pid = place.member.rest.get(f"/1.0/instances/{place.name}/state")["pid"]
    table = max(pathlib.Path(f"/proc/{pid}/root{place.path}/db/base").glob("*/*"), key=lambda path: path.stat().st_size)
    pages = table.stat().st_size // PAGE_BYTES
    if count_extents(table) > 0.9 * pages:
        return
    place.run("pg_ctl --wait --pgdata db stop")
    place.update_replicas()
    with table.open("r+b") as file:
        for offset in range(0, pages * PAGE_BYTES, 2 * PAGE_BYTES):
            os.pwrite(file.fileno(), os.pread(file.fileno(), PAGE_BYTES, offset), offset)
        os.fsync(file.fileno())
    place.start_postgres()
    for _ in range(3):  # the later ones age the spares
        await_scheduled_update(place)
    print(f"the table has {pages} pages in {count_extents(table)} extents", flush=True)


def start_load(place: Place, directory: str) -> subprocess.Popen[bytes]:
    """The client runs on the host, so that its log survives. The link keeps the socket's path short."""
    os.mkdir(directory)
    pid = place.member.rest.get(f"/1.0/instances/{place.name}/state")["pid"]
    os.symlink(f"/proc/{pid}/root{place.path}", f"{directory}/socket")
    return subprocess.Popen([f"{postgres_directory()}/bin/pgbench", "--host", "/proc/self/cwd/socket", "--username",
                             "nobody", "--no-vacuum", f"--client={CLIENTS}", f"--rate={RATE}", f"--time={SECONDS}",
                             "--log", "postgres"], cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                            env=os.environ | {"COVEY_TEST_ID": harness.CURRENT.id})


def read_commits(directory: str, until: float) -> list[tuple[float, float]]:
    """The time and the milliseconds of each. Killing a host's processes takes a moment, which does not count."""
    lines = [line.split() for path in glob.glob(f"{directory}/pgbench_log.*")
             for line in pathlib.Path(path).read_text(encoding="ascii").splitlines()]
    commits = [(int(one[4]) + int(one[5]) / 1e6, int(one[2]) / 1000) for one in lines]
    assert commits, "pgbench has committed nothing"
    return [one for one in commits if one[0] <= until]


def watch_replicas(asked: harness.Member, name: str, seconds: float) -> float:
    """Returns the highest age of the newest replica. The time before the load does not count."""
    oldest, began = 0.0, time.time()
    while (now := time.time()) < began + seconds:
        age = now - max(replica_dates(asked, name))
        oldest = max(oldest, min(age, now - began))
        time.sleep(POLL_SECONDS)
    return oldest


def await_failover(cluster: harness.Cluster, place: Place) -> None:
    lost, asked = place.member, cluster.running()[0]
    name = harness.wait_until(lambda: {replicated.locations(asked, "Running").get(place.name)} - {None, lost.name},
                              SECONDS, "the failover", every=0.5).pop()
    place.member = next(member for member in cluster if member.name == name)
    lost.start()
    place.run("rm -f db/postmaster.pid .s.PGSQL.*")
    place.start_postgres()


def return_to_service(place: Place, lost: harness.Member) -> None:
    asked = place.member
    harness.wait_until(lambda: asked.covey("cluster", "restore", lost.name, "--force", "--action", "skip",
                                           check=False).returncode == 0, SECONDS, "the member's restore", every=0.5)
    for name in set(replicated.locations(asked)) - {place.name}:
        asked.covey("delete", name)
    for volume in asked.rest.get(f"/1.0/storage-pools/{place.pool}/volumes/custom?recursion=1"):
        if volume["name"] != place.name:
            asked.covey("storage", "volume", "delete", str(place.pool), volume["name"], "--target", volume["location"])
    harness.wait_until(lambda: len(replica_dates(asked, place.name)) == 2, SECONDS, "two replicas", every=0.5)
    place.update_replicas()


def cut_power(cluster: harness.Cluster, place: Place, number: int, seconds: float) -> Round:
    directory, lost = f"{harness.CURRENT.dir}/load{number}", place.member
    with start_load(place, directory) as load:
        try:
            oldest = watch_replicas(cluster.leader(), place.name, seconds)
            cut = time.time()
            power_off(lost)
            load.wait(SECONDS)
        finally:
            load.kill()
    commits = read_commits(directory, cut)
    await_failover(cluster, place)
    kept = float(place.run(f"psql --host {place.path} --no-align --tuples-only postgres -c "
                           "'SELECT coalesce(extract(epoch FROM max(mtime)::timestamptz), 0) FROM pgbench_history'"))
    return Round(max(0, max(commits)[0] - max(kept, min(commits)[0])), max(ms for _, ms in commits), oldest)


def part_short_loss(kind: str, options: argparse.Namespace) -> Rows:
    """power cuts of the host of a PostgreSQL on XFS, which commits 100 times a second and accepts a loss of 5 s"""
    if kind != "covey":
        return {}
    rounds: list[Round] = []
    begin_test(kind, "short-loss")
    try:
        cluster = start_cluster(["xfs"], "8GiB")
        cluster[1].covey("config", "set", *(f"{key}={value}" for key, value in replicated.HEALING.items()))
        place = Place(cluster[1], "db", "xfs")
        start_database(place, options.database_scale, options.database_setting)
        place.member.covey("protect", "db", "--no-backups", "--max-loss", ACCEPTED, "--yes", seconds=LONG_SECONDS)
        for number in range(options.power_cuts):
            lost = place.member
            if not options.fresh_tables:
                age_table(place)
            rounds.append(cut_power(cluster, place, number, WARM_SECONDS + random.uniform(0, options.cut_seconds)))
            print(f"power cut {number + 1}: {rounds[-1]}", flush=True)
            if number + 1 < options.power_cuts:
                return_to_service(place, lost)
    finally:
        end_test()
    worst = Round(*map(max, zip(*rounds)))
    if worst.lost_seconds > LOSS_MAX_SECONDS:
        FAILURES.append(f"short-loss: a power cut has lost more than {LOSS_MAX_SECONDS} s of commits")
    if worst.longest_ms > LONGEST_MAX_MS:
        FAILURES.append(f"short-loss: a transaction has taken more than {LONGEST_MAX_MS} ms")
    return {f"commits lost in {len(rounds)} power cuts, at most": (worst.lost_seconds, "s", False),
            "the same, median": (statistics.median(one.lost_seconds for one in rounds), "s", False),
            "the highest age of the newest replica": (worst.oldest_seconds, "s", False),
            "the longest transaction": (worst.longest_ms, "ms", False)}


def pool_bytes(cluster: harness.Cluster, pool: str) -> int:
    """Written to the pool's loop devices on all members."""
    written_bytes()
    total = 0
    for member in cluster:
        device = member.run(["findmnt", "-no", "SOURCE", f"{member.dir}/storage-pools/{pool}"]).stdout.strip()
        total += int(pathlib.Path("/sys/block", os.path.basename(device), "stat").read_text().split()[6]) * 512
    return total


def measure_wear(cluster: harness.Cluster, place: Place, seconds: int) -> Rows:
    pool, dates = str(place.pool), set()
    place.member.covey("protect", place.name, "--no-backups", "--max-loss", ACCEPTED, "--yes")
    before, until = pool_bytes(cluster, pool), time.monotonic() + seconds
    while time.monotonic() < until:
        place.run("date >>lines")
        dates.add(max(replica_dates(place.member, place.name)))
        time.sleep(1)
    active = pool_bytes(cluster, pool) - before
    place.member.covey("config", "set", place.name, "replica.schedule=@never")
    return {f"updates a minute in {pool}": (60 * (len(dates) - 1) / seconds, "", False),
            f"written for each in {pool}, on each host": (active / (len(dates) - 1) / 3 / MIB, "MiB", False)}


def part_short_loss_wear(kind: str, options: argparse.Namespace) -> Rows:
    """what the pools write for a container that appends a line each second and accepts a loss of 5 s"""
    if kind != "covey":
        return {}
    rows: Rows = {}
    begin_test(kind, "short-loss-wear")
    try:
        cluster = start_cluster(["xfs", "btrfs"], "1GiB")
        for pool in ("xfs", "btrfs"):
            rows |= measure_wear(cluster, Place(cluster[1], pool, pool), options.loss_wear_seconds)
    finally:
        end_test()
    return rows


PARTS = {"short-loss": part_short_loss, "short-loss-wear": part_short_loss_wear}
