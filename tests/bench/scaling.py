"""The measurements of tests/bench/plot. Each grows one cluster step by step, and returns
{panel title: {series name: [(size, value)]}}."""
import itertools
import os
import statistics
import subprocess
import sys
import time

import harness
import loads
import records
from members import kill_members, start_members

DATABASE_MEMBERS = 5  # three voters and two stand-bys; simulated members can only be spares
SIMULATED_HOST = 250  # the last number of the simulated members' address, at which nothing listens
SETTLE_SECONDS = 12  # idle workers exit after ten
REQUESTS_MIN, REQUESTS_MAX = 3, 50  # of each kind, at each size
NUMBERS = itertools.count()


def sizes(first, last):
    """1, 3, 10, 30 and so on, from `first` to `last`, which are both included."""
    steps = (factor * 10**power for power in range(7) for factor in (1, 3))
    return sorted({first, last} | {size for size in steps if first < size < last * 0.7})


def record(panels, title, series, size, value):
    panels.setdefault(title, {}).setdefault(series, []).append((size, round(value, 3)))
    print(f"  {size:6} {title}, {series}: {value:.2f}", flush=True)


def median_ms(request, seconds):
    times, end = [], time.monotonic() + seconds
    while len(times) < REQUESTS_MIN or (len(times) < REQUESTS_MAX and time.monotonic() < end):
        started = time.monotonic()
        request()
        times.append(time.monotonic() - started)
    return 1000 * statistics.median(times)


def record_members(panels, series, leader, size, join_seconds, options):
    rest = leader.rest
    record(panels, "One join (ms)", series, size, 1000 * join_seconds)
    time.sleep(SETTLE_SECONDS)
    record(panels, "CPU of the idle leader (% of a core)", series, size,
           loads.idle_cpu([leader], 2 * options.seconds)[leader])
    record(panels, "Private memory of the idle leader (MiB)", series, size, loads.private_mib(leader))
    record(panels, "Configuration change, applied by all members (ms)", series, size,
           median_ms(lambda: rest.patch("/1.0", {"config": {"user.n": str(next(NUMBERS))}}), options.seconds))
    seen = leader.members()
    if len(seen) != size or any(one["status"] != "Online" for one in seen.values()):
        sys.exit(f"plot: not all {size} members are online")
    if "database-leader" not in seen[leader.name]["roles"]:
        sys.exit("plot: the leader has changed")


def real_members(panels, options):
    cluster = harness.Cluster(1)
    for size in sizes(3, options.members):
        joiners = start_members(cluster, size)
        started = time.monotonic()
        for member in joiners:
            member.join(cluster[1])
        record_members(panels, "real", cluster[1], size, (time.monotonic() - started) / len(joiners), options)


def simulated_members(panels, options):
    cluster = harness.Cluster(DATABASE_MEMBERS, formed=False)
    leader = cluster[1].bootstrap(pool=False)
    for member in cluster.members[1:]:
        member.join(leader)
    levels = leader.admin("sql", "global", "SELECT schema, api_extensions, schema_floor, api_floor FROM nodes LIMIT 1")
    command = [loads.driver() + "_members", leader.address, os.path.join(leader.dir, "cluster.crt"), harness.PASSWORD,
               f"{cluster.prefix}.{SIMULATED_HOST}", *(word for word in levels.stdout.split() if word.isdigit())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as simulator:
        count = DATABASE_MEMBERS
        for size in sizes(10, options.simulated):
            started = time.monotonic()
            print(size - count, file=simulator.stdin, flush=True)
            if simulator.stdout.readline() != "ok\n":
                sys.exit("plot: the simulated members failed")
            record_members(panels, "simulated", leader, size, (time.monotonic() - started) / (size - count), options)
            count = size


def members(options):
    panels = {}
    for grow in (real_members, simulated_members):
        loads.begin_test("covey", grow.__name__)
        try:
            grow(panels, options)
        finally:
            kill_members()
            loads.end_test()
    return panels


def record_instances(panels, leader, size, options):
    rest = leader.rest

    def get_ms(path):
        def get():  # without decoding the JSON, which would cost more than the request
            if rest.request("GET", path).code != 200:
                sys.exit(f"plot: GET {path} failed")
        return median_ms(get, options.seconds)

    def create_and_delete():
        rest.post("/1.0/instances", {"name": "empty", "source": {"type": "none"}})
        rest.delete("/1.0/instances/empty")

    record(panels, "Full list, per instance (µs)", "list", size, 1000 * get_ms("/1.0/instances?recursion=1") / size)
    record(panels, "Finding one instance (ms)", "by URL", size, get_ms("/1.0/instances/r1"))
    record(panels, "Finding one instance (ms)", "by filter", size,
           get_ms("/1.0/instances?recursion=1&filter=name+eq+r1"))
    record(panels, "Creating and deleting an empty instance (ms)", "create", size,
           median_ms(create_and_delete, options.seconds))
    record(panels, "Private memory of the leader (MiB)", "leader", size, loads.private_mib(leader))


def instances(options):
    panels, count = {}, 0
    loads.begin_test("covey", "instances")
    try:
        leader = harness.Cluster(3).leader()
        for size in sizes(100, options.instances):
            records.fill(leader, size - count, first=count + 1)
            count = size
            record_instances(panels, leader, size, options)
        return panels
    finally:
        loads.end_test()


def clients(options):
    panels = {}
    loads.begin_test("covey", "clients")
    try:
        cluster = harness.Cluster(3)
        loads.three_voters(cluster)
        cluster[1].rest.post("/1.0/profiles", {"name": "bench"})
        client = loads.trusted_client(cluster, "bench")
        kinds = {("Writes", "REST"): (loads.load, *loads.LOADS[0][1:]),
                 ("Writes", "gRPC"): (loads.grpc_load, *loads.GRPC_LOADS[0][1:]),
                 ("Reads", "REST"): (loads.load, *loads.LOADS[2][1:]),
                 ("Reads", "gRPC"): (loads.grpc_load, *loads.GRPC_LOADS[1][1:])}
        for size in sizes(1, options.clients):
            for (what, protocol), (generator, *request) in kinds.items():
                result = generator(cluster, client, options.seconds, size, *request)
                if not result or result["errors"]:
                    sys.exit(f"plot: {protocol} {what.lower()} failed with {size} clients")
                record(panels, f"{what} per second", protocol, size, result["per_second"])
                record(panels, f"{what}: p99 latency (ms)", protocol, size, result["p99_ms"])
        return panels
    finally:
        loads.end_test()


PLOTS = {"members": members, "instances": instances, "clients": clients}
