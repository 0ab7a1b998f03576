"""The parts `moves` and `replica-moves` of tests/bench/run: the outage and the traffic of a container's move."""
import concurrent.futures
import os
import statistics
import time

import harness
import prepare
from loads import FAILURES, begin_test, end_test, three_voters
from moving import Mover, create_pool

FILES_PER_DIRECTORY = 100
MOVE_SECONDS = 1800
BTRFS_RATIO_MAX = 3
DIR_SHARE_MAX = 0.2
SENT_PERCENT_MAX = 2


def add_options(parser):
    parser.add_argument("--move-files", type=prepare.positive(int), default=20000, help="of the part moves")
    parser.add_argument("--move-megabytes", type=prepare.positive(int), default=1000, help="in those files together")
    parser.add_argument("--move-rounds", type=prepare.positive(int), default=3, help="of the part moves")


def fill(mover, member, options):
    top = f"{mover.root(member)}/root"
    owner = os.stat(top).st_uid
    for number in range(options.move_files):
        directory = f"{top}/{number // FILES_PER_DIRECTORY}"
        if number % FILES_PER_DIRECTORY == 0:
            os.mkdir(directory)
            os.chown(directory, owner, owner)
        with open(f"{directory}/{number}", "wb") as file:
            file.write(os.urandom(options.move_megabytes * 1_000_000 // options.move_files))
            os.fchown(file.fileno(), owner, owner)


def wait_for_removal(cluster, pool, roots):
    """The removal of former copies would compete with the next move for the disk that all members share."""
    harness.wait_until(lambda: roots == sum(len(harness.volumes_in(f"{member.dir}/storage-pools/{pool}/containers"))
                                            for member in cluster), MOVE_SECONDS, "the removal of former copies")
    os.sync()


def time_move(mover, asked, target):
    """Returns the seconds from the exit of init until it runs on the target, and those of the whole move."""
    before = len(mover.reports())

    def reported(count):
        harness.wait_until(lambda: len(mover.reports()) >= before + count, MOVE_SECONDS, "the move", every=0.002)
        return time.monotonic()

    with concurrent.futures.ThreadPoolExecutor(1) as executor:
        started = time.monotonic()
        move = executor.submit(mover.move, asked, target, timeout=MOVE_SECONDS)
        stopped, running = reported(1), reported(2)
        move.result()
    return running - stopped, running - started


def time_whole_copy(mover, asked, target):
    asked.rest.put(f"{mover.url}/state", {"action": "stop", "force": True})
    started = time.monotonic()
    mover.move(asked, target, timeout=MOVE_SECONDS)
    return time.monotonic() - started


def measure(driver, options):
    """Returns the medians of the empty container's outage, of the full one's, and of its whole move, and the time
    that moving it takes while it is stopped."""
    cluster = harness.Cluster(3)
    three_voters(cluster)
    cluster.import_image()
    create_pool(cluster, "bench", driver, f"{options.move_megabytes * (options.move_rounds + 2) + 1000}MB")
    empty, full = (Mover(cluster, name, cluster[1], "bench") for name in ("empty", "full"))
    fill(full, cluster[1], options)
    times = {empty: [], full: []}
    for mover in times:
        mover.start(cluster[1])
    for number in range(options.move_rounds):
        for mover, results in times.items():
            wait_for_removal(cluster, "bench", len(times))
            results.append(time_move(mover, cluster[1], cluster[(number + 1) % 3 + 1]))
    wait_for_removal(cluster, "bench", len(times))
    whole = time_whole_copy(full, cluster[1], cluster[(options.move_rounds + 1) % 3 + 1])
    return (statistics.median(outage for outage, _ in times[empty]),
            *(statistics.median(column) for column in zip(*times[full], strict=True)), whole)


def part_moves(kind, options):
    """the outage of a running container with 1 GB in 20,000 files that moves to another member, on btrfs and dir"""
    if kind == "lxd":
        return {}
    rows = {}
    for driver in ("btrfs", "dir"):
        begin_test(kind, f"moves-{driver}")
        try:
            empty, outage, move, whole = measure(driver, options)
        finally:
            end_test()
        ratio, limit, unit = ((outage / empty, BTRFS_RATIO_MAX, "the empty container's") if driver == "btrfs" else
                              (outage / whole, DIR_SHARE_MAX, "the whole copy"))
        rows |= {f"{driver}: outage of an empty container": (empty, "s", False),
                 f"{driver}: outage with {options.move_files:,} files": (outage, "s", False),
                 f"{driver}: that move from request to start": (move, "s", False),
                 f"{driver}: the whole copy, of the stopped container": (whole, "s", False),
                 f"{driver}: outage relative to {unit} (target: {limit})": (ratio, "times", False)}
        if kind == "covey" and ratio > limit:
            FAILURES.append(f"The outage of a move on {driver} is {ratio:.2f} times {unit}; the target is {limit}.")
    return rows


def loopback_bytes():
    """All members talk over this interface."""
    with open("/proc/net/dev", encoding="ascii") as file:
        return next(int(line.split(":")[1].split()[0]) for line in file if line.strip().startswith("lo:"))


def measure_with_replica(driver, options):
    """Returns the outages and durations of both moves, and all their traffic in percent of the data."""
    first, second = cluster = harness.Cluster(2)
    cluster.import_image()
    create_pool(cluster, "bench", driver, f"{options.move_megabytes * 4 + 1000}MB")
    mover = Mover(cluster, "full", first, "bench")
    fill(mover, first, options)
    mover.start(first)
    first.rest.patch(mover.url, {"config": {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}})
    for _ in range(2):  # the second waits for the automatic first update
        first.rest.post(f"{mover.url}/replicas", {}, timeout=MOVE_SECONDS)
    os.sync()
    before = loopback_bytes()
    there, back = time_move(mover, first, second), time_move(mover, first, first)
    return there, back, (loopback_bytes() - before) / (options.move_megabytes * 10_000)


def part_replica_moves(kind, options):
    """a running container with 1 GB moves to a member with its current replica, and back, on btrfs and dir"""
    if kind == "lxd":
        return {}
    rows = {}
    for driver in ("btrfs", "dir"):
        begin_test(kind, f"replica-moves-{driver}")
        try:
            there, back, percent = measure_with_replica(driver, options)
        finally:
            end_test()
        for name, (outage, whole) in (("to the replica", there), ("back", back)):
            rows |= {f"{driver}: move {name}, outage": (outage, "s", False),
                     f"{driver}: move {name}, from request to start": (whole, "s", False)}
        rows[f"{driver}: traffic of both moves"] = (percent, "% of the data", False)
        if kind == "covey" and driver == "btrfs" and percent > SENT_PERCENT_MAX:
            FAILURES.append(f"Two moves with a replica sent {percent:.1f} %; the target is {SENT_PERCENT_MAX}.")
    return rows


PARTS = {"moves": part_moves, "replica-moves": part_replica_moves}
