"""The part `held-failover`: a member dies while hanging restarts hold a fifth of its replicated containers."""
import argparse
import time

import harness
import leftovers
import loads
import prepare
import replicated
from hanging_guests import hang_in, outlast_host_wait
from mass_failover import SECONDS, Rows, timestamp
from moving import create_pool

HELD_EVERY = 5
LATE_SECONDS_MAX = 10
THRESHOLD_SECONDS = 30
SETTINGS = {"cluster.healing_threshold": str(THRESHOLD_SECONDS), "cluster.evacuation_parallelism": "4"}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--held-containers", type=prepare.positive(int), default=50,
                        help="of the part held-failover; every fifth is held")


def late_seconds(count: int) -> float:
    """From the end of the healing threshold to the last start, which the server has recorded."""
    cluster = harness.Cluster(3, config=SETTINGS)
    loads.three_voters(cluster)
    create_pool(cluster, "bench", "btrfs")
    cluster.import_image()
    leader, lost = cluster.leader(), cluster.followers()[0]
    names = [f"c{number:03}" for number in range(count)]
    for name in names:
        replicated.create(lost, name, "--storage", "bench")
    lost.covey("start", "--all", seconds=SECONDS)
    for name in names:
        lost.covey("replica", "update", name)
    replicated.settle(lost)
    replicated.wait_for_updates(lost)
    for name in names[::HELD_EVERY]:
        hang_in(leader, name, "restart")
    outlast_host_wait()
    died = time.time()
    leftovers.power_off(lost)

    def have_failed_over() -> bool:
        running = replicated.locations(leader, "Running")
        return all(running.get(name, lost.name) != lost.name for name in names) and not leader.rest.get(
            "/1.0/operations").get("running")
    harness.wait_until(have_failed_over, THRESHOLD_SECONDS + SECONDS, "the failover", every=2)
    started = [timestamp(one["last_used_at"]) for one in leader.rest.get("/1.0/instances?recursion=1")
               if one["name"] in names]
    return max(started) - died - THRESHOLD_SECONDS


def part_held_failover(kind: str, options: argparse.Namespace) -> Rows:
    """the failover of fifty replicated containers, of which hanging restarts hold ten"""
    if kind != "covey":
        return {}
    loads.begin_test(kind, "held-failover")
    try:
        late = late_seconds(options.held_containers)
    finally:
        loads.end_test()
    if late > LATE_SECONDS_MAX:
        loads.FAILURES.append(f"The last container runs again {late:.1f} s after the healing threshold.")
    name = f"last of {options.held_containers} starts after the healing threshold (target: at most {LATE_SECONDS_MAX})"
    return {name: (late, "s", False)}


PARTS = {"held-failover": part_held_failover}
