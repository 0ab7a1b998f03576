"""The part `mass-failover`: a member with fifty running, replicated containers dies. Each round has a new cluster, and
with --beside the two versions take turns."""
import argparse
import datetime
import statistics
from typing import Any

import harness
import loads
import prepare
import replicated
from moving import create_pool

CONTAINERS = 50
SECONDS = 120
FAILOVER = "Starting instances from replicas"
LOSS_MAX = 1.1

Rows = dict[str, tuple[float, str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--failover-rounds", type=prepare.positive(int), default=3, help="of the part mass-failover")


def timestamp(text: str) -> float:
    return datetime.datetime.fromisoformat(text).timestamp()


def fill_member(member: harness.Member) -> None:
    names = [f"c{number}" for number in range(CONTAINERS)]
    for name in names:
        replicated.create(member, name, "--storage", "bench")
    member.covey("start", "--all", seconds=SECONDS)
    for name in names:
        member.covey("replica", "update", name)
    replicated.settle(member)
    replicated.wait_for_updates(member)


def running_failover(member: harness.Member) -> dict[str, Any] | None:
    running = member.rest.get("/1.0/operations?recursion=1").get("running", [])
    return next((one for one in running if one["description"] == FAILOVER), None)


def failover_seconds() -> float:
    """From the beginning of the failover to the last start. Both times are the server's, so polling adds nothing."""
    cluster = harness.Cluster(3, config=replicated.HEALING)
    loads.three_voters(cluster)
    create_pool(cluster, "bench", "btrfs")
    cluster.import_image()
    leader, lost = cluster.leader(), cluster.followers()[0]
    fill_member(lost)
    lost.kill()
    operation = harness.wait_until(lambda: running_failover(leader), SECONDS, "the failover", every=0.2)
    harness.wait_until(lambda: not running_failover(leader), SECONDS, "the end of the failover", every=0.5)
    moved = [one for one in leader.rest.get("/1.0/instances?recursion=1")
             if one["status"] == "Running" and one["location"] != lost.name]
    assert len(moved) == CONTAINERS, f"only {len(moved)} containers run again"
    return max(timestamp(one["last_used_at"]) for one in moved) - timestamp(operation["created_at"])


def run_round(kind: str, directory: str | None) -> float:
    with loads.version_in(directory):
        loads.begin_test(kind, "mass-failover")
        try:
            return failover_seconds()
        finally:
            loads.end_test()


def part_mass_failover(kind: str, options: argparse.Namespace) -> Rows:
    """the failover of a member with fifty replicated containers; in turns with --beside"""
    if kind != "covey":
        return {}
    versions = [("covey", None)] + ([("beside", options.beside)] if options.beside else [])
    times: dict[str, list[float]] = {name: [] for name, _ in versions}
    for number in range(options.failover_rounds):
        for name, directory in versions[::1 if number % 2 == 0 else -1]:
            times[name].append(run_round(name, directory))
            print(f"mass-failover, {name}: {times[name][-1]:.2f} s", flush=True)
    ours = statistics.median(times["covey"])
    rows: Rows = {f"failover of {CONTAINERS} containers": (ours, "s", False)}
    if options.beside:
        ratio = ours / statistics.median(times["beside"])
        rows[f"the same, relative to the other version (target: at most {LOSS_MAX})"] = (ratio, "times", False)
        if ratio > LOSS_MAX:
            loads.FAILURES.append(f"The failover of {CONTAINERS} containers takes {ratio:.2f} times as long.")
    return rows


PARTS = {"mass-failover": part_mass_failover}
