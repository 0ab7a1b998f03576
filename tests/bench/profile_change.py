"""The part `profile-change`: a limit of a profile with ten running users changes, on a server without other instances
and on one with many. Both servers run at the same time and take turns. records.py has the other instances."""
import argparse
import statistics
import time

import harness
import loads
import prepare
import records
from instances import cpu_seconds

USERS = 10
ROUNDS = 8
CHANGES = 10  # in one round
SWEEP_SECONDS = 6  # a round lasts at least this long, so that it includes the work that a change leaves to the sweep
RATIO_MAX = 1.2
NEW_LEADER_SECONDS = 13  # within this time a new leader starts to describe every instance
PROFILE = "/1.0/profiles/changed"

Rows = dict[str, tuple[float, str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--other-instances", type=prepare.positive(int), default=20_000,
                        help="that do not use the profile, in the part profile-change")


def launch_users(cluster: harness.Cluster, server: harness.Member) -> None:
    cluster.import_image(member=server)
    server.rest.post("/1.0/profiles", {"name": "changed"})
    for number in range(USERS):
        server.rest.post("/1.0/instances", {"name": f"{server.name}-{number}", "profiles": ["default", "changed"],
                                            "source": {"type": "image", "alias": "busybox"}, "start": True})


def run_round(server: harness.Member, number: int) -> tuple[float, float]:
    """Returns the seconds of one change, and its CPU seconds beyond those of an idle period of the same length."""
    before = cpu_seconds(server)
    time.sleep(SWEEP_SECONDS)
    idle, before, times = cpu_seconds(server) - before, cpu_seconds(server), []
    for change in range(CHANGES):
        started = time.monotonic()
        server.rest.patch(PROFILE, {"config": {"limits.processes": str(100 + number * CHANGES + change)}})
        times.append(time.monotonic() - started)
    time.sleep(SWEEP_SECONDS)
    return statistics.median(times), (cpu_seconds(server) - before - idle) / CHANGES


def compare(servers: dict[int, harness.Member]) -> Rows:
    rounds: dict[int, list[tuple[float, float]]] = {count: [] for count in servers}
    for number in range(ROUNDS):
        for count in list(servers)[::1 if number % 2 == 0 else -1]:
            rounds[count].append(run_round(servers[count], number))
    rows: Rows = {}
    for column, what in enumerate(("time", "daemon's CPU time")):
        alone, beside = medians = [statistics.median(one[column] for one in found) for found in rounds.values()]
        for count, median in zip(rounds, medians, strict=True):
            rows[f"change of a profile beside {count:,} instances: {what}"] = (1000 * median, "ms", False)
        rows[f"{what}, relative to none (target: at most {RATIO_MAX})"] = (beside / alone, "times", False)
        if beside / alone > RATIO_MAX:
            loads.FAILURES.append(f"Other instances raise the {what} of a profile's change {beside / alone:.2f} times.")
    return rows


def part_profile_change(kind: str, options: argparse.Namespace) -> Rows:
    """a change of a profile with ten users beside 20,000 other instances, relative to one without them"""
    if kind == "lxd":
        return {}
    loads.begin_test(kind, "profile-change")
    try:
        cluster = harness.Cluster(2, formed=False)
        servers = dict(zip((0, options.other_instances), cluster, strict=True))
        for server in servers.values():
            server.bootstrap()
            launch_users(cluster, server)
        time.sleep(NEW_LEADER_SECONDS)
        for count, server in servers.items():
            records.fill(server, count)
        return compare(servers)
    finally:
        loads.end_test()


PARTS = {"profile-change": part_profile_change}
