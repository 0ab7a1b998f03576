"""Creating empty instances with 16 clients as the cluster grows to --instances; 60 launches with the stock client.

Every instance is created through the API and has its volume on disk. A creation counts when its operation has
succeeded. CPU is that of the daemons, their gateways and the helper programs that they have waited for."""
import concurrent.futures
import itertools
import json
import resource
import statistics
import subprocess
import sys
import time

import cpu_shares
import harness
import instances
import loads
import prepare

CLIENTS = 16
ROUNDS = 5  # each with a slice of plain writes and a slice of creations
GROW_SLICE_SECONDS = 2
LAUNCHES = 60
LAUNCHES_AT_ONCE = 8


def add_options(parser):
    parser.add_argument("--instances", type=prepare.positive(int), default=50_000, help="of the part creating")
    parser.add_argument("--grow-seconds", type=prepare.positive(float), default=600,
                        help="the longest time to create them; the part fails if that is not enough")


def members_cpu(cluster):
    return sum(instances.cpu_seconds(member) for member in cluster)


class Creator:
    """The clients of one cluster."""

    def __init__(self, cluster, client):
        self.cluster, self.client, self.slices = cluster, client, itertools.count()
        self.created = 0

    def create(self, seconds):
        """Returns the rate and the members' CPU seconds per instance."""
        body = json.dumps({"name": f"s{next(self.slices)}-%N", "source": {"type": "none"}})
        command = [loads.driver(), "--address", ",".join(member.core_address for member in self.cluster),
                   "--cert", self.client, "--method", "POST", "--path", "/1.0/instances", "--body", body, "--wait",
                   "--connections", str(CLIENTS), "--seconds", str(seconds)]
        spent = members_cpu(self.cluster)
        run = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 60, check=False)
        if run.returncode:
            sys.exit(f"bench: no instance was created: {run.stderr.strip()}")
        if run.stderr:
            print(f"  {run.stderr.strip()}", file=sys.stderr)
        result = json.loads(run.stdout)
        self.created += result["requests"]
        return result["per_second"], (members_cpu(self.cluster) - spent) / result["requests"]

    def write(self, seconds):
        result = loads.load(self.cluster, self.client, seconds, CLIENTS, *loads.LOADS[0][1:])
        if not result:
            sys.exit("bench: no plain write was answered")
        return result["per_second"]

    def compare(self, seconds):
        """Alternates plain writes and creations. Returns the medians of the creation rate, the write rate, their
        ratio and the CPU seconds per creation."""
        rounds = []
        for _ in range(ROUNDS):
            writes = self.write(seconds / ROUNDS)
            rate, spent = self.create(seconds / ROUNDS)
            rounds.append((rate, writes, rate / writes, spent))
        return [statistics.median(column) for column in zip(*rounds)]


def rows_of(name, rate, writes, share, spent):
    return {f"{name}: creating empty instances, {CLIENTS} clients": (rate, "/s", True),
            f"{name}: plain REST writes, {CLIENTS} clients": (writes, "/s", True),
            f"{name}: creations per plain write": (100 * share, "%", True),
            f"{name}: CPU of all members for a creation": (1000 * spent, "ms", False)}


def part_creating(kind, options):
    """creating empty instances compared with plain writes, in a new cluster and beside --instances others; no peer"""
    if kind == "lxd":
        return {}
    loads.begin_test(kind, "creating")
    try:
        cluster = harness.Cluster(3)
        loads.three_voters(cluster)
        cluster[1].rest.post("/1.0/profiles", {"name": "bench"})
        creator = Creator(cluster, loads.trusted_client(cluster, "bench"))
        first = creator.compare(options.seconds)
        until = time.monotonic() + options.grow_seconds
        while creator.created < options.instances and time.monotonic() < until:
            creator.create(GROW_SLICE_SECONDS)
        reached = creator.created
        if reached < options.instances:
            loads.FAILURES.append(f"creating: {kind} reached only {reached:,} of {options.instances:,} instances "
                                  f"within --grow-seconds {options.grow_seconds:g}, so no full cluster was measured")
            return rows_of("new cluster", *first)
        last = creator.compare(options.seconds)
        return (rows_of("new cluster", *first) | {"full cluster: instances": (reached, "", True)}
                | rows_of("full cluster", *last)
                | {"full cluster: creation rate relative to the new one": (100 * last[0] / first[0], "%", True)})
    finally:
        loads.end_test()


def clients_cpu():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def launch_rows(cluster, profile):
    for member in cluster:  # every member gets the image
        cluster[1].lxc("launch", "busybox", f"warm-{member.name}", "--target", member.name)
    name = f"{LAUNCHES} launches, {LAUNCHES_AT_ONCE} at a time, with lxc"
    with cpu_shares.profiled(name, profile):
        servers, clients, started = members_cpu(cluster), clients_cpu(), time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(LAUNCHES_AT_ONCE) as pool:
            list(pool.map(lambda number: cluster[1].lxc("launch", "busybox", f"c{number}"), range(LAUNCHES)))
        took, servers, clients = time.monotonic() - started, members_cpu(cluster) - servers, clients_cpu() - clients
    return {name: (LAUNCHES / took, "/s", True),
            f"{name}: CPU of all members for one": (1000 * servers / LAUNCHES, "ms", False),
            f"{name}: CPU of lxc for one": (1000 * clients / LAUNCHES, "ms", False)}


def stop_instances(member):
    def stop(url):
        member.rest.put(f"{url}/state", {"action": "stop", "timeout": 30, "force": True})

    with concurrent.futures.ThreadPoolExecutor(LAUNCHES_AT_ONCE) as pool:
        list(pool.map(stop, member.rest.get("/1.0/instances")))


def part_launches(kind, options):
    """concurrent launches with the stock client"""
    loads.begin_test(kind, "launches")
    try:
        cluster = harness.Cluster(0, formed=False)
        for _ in range(3):
            member = cluster.add(start=False)
            member.launcher = instances.with_ids(harness.CURRENT.dir)
            member.start()
        cluster.form()
        loads.three_voters(cluster)
        cluster.import_image()
        rows = launch_rows(cluster, options.profile)
        stop_instances(cluster[1])
        return rows
    finally:
        loads.end_test()


PARTS = {"creating": part_creating, "launches": part_launches}
