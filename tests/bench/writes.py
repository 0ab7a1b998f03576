"""Compares covey's writes with its peers'. All clusters run at the same time and receive each load in short alternating
slices, because the speed of the machine and its disk varies from second to second."""
import contextlib
import functools
import os
import statistics

import cpu_shares
import etcd
import harness
import loads

OUTSTANDING = [1, 64, 256]
REST_CLIENTS = [8, 64]  # operations that etcd does not have
ROUNDS = 10  # at least
SLICE_SECONDS = 0.4  # at most


class Covey:
    """Three members of the given build (None means this tree), with a trusted client."""

    def __init__(self, name, folder):
        with loads.version_in(folder):
            self.cluster = harness.Cluster(3)
            self.client = loads.trusted_client(self.cluster, name)
            self.cluster[1].rest.post("/1.0/profiles", {"name": "bench"})
            loads.three_voters(self.cluster)
        self.processes = [pid for member in self.cluster for pid in loads.family(member)]

    def database_bytes(self):
        return os.path.getsize(os.path.join(self.cluster.leader().dir, "database", "global.sqlite"))

    def grpc(self, seconds, outstanding):
        _, call, text = loads.GRPC_LOADS[0]
        return loads.grpc_load(self.cluster, self.client, seconds, outstanding, call, text)

    def rest(self, seconds, clients):
        _, method, path, body = loads.LOADS[0]
        return loads.load(self.cluster, self.client, seconds, clients, method, path, body)

    def stop(self):
        """The enclosing test stops the members."""


class Etcd:
    """Three members of etcd, which has no comparable REST API."""

    def __init__(self):
        self.client = harness.client_certificate("etcd-client")
        self.peer = etcd.Etcd(3, self.client)
        harness.wait_until(self.peer.ready, etcd.READY_SECONDS, "etcd answers")
        self.processes = [process.pid for process in self.peer.processes]
        self.database_bytes = self.peer.database_bytes
        self.rest = None
        self.stop = self.peer.stop

    def grpc(self, seconds, outstanding):
        return loads.grpc_calls(self.peer.addresses, self.peer.server + ".crt", self.client, seconds, outstanding,
                                "etcdserverpb.KV/Put", "%N")


def start(kind, beside):
    return Etcd() if kind == "etcd" else Covey(kind, beside if kind == "beside" else None)


@contextlib.contextmanager
def running(kinds, beside, name):
    """A running cluster of each kind, by kind."""
    contestants, tests = {}, []
    try:
        for kind in kinds:
            loads.begin_test(kind, name)
            tests.append(harness.CURRENT)
            contestants[kind] = start(kind, beside)
        yield contestants
    finally:
        for them in contestants.values():
            them.stop()
        for test in tests:
            harness.CURRENT = test
            loads.end_test()


def slice_of(them, load, seconds, name):
    """One slice: rate, p99, CPU time per request of the members and of the load generator, and the request count."""
    spent = loads.cpu_of(them.processes)
    result = load(them, seconds)
    if not result or not result["requests"]:
        raise SystemExit(f"bench: {name}: no request was answered")
    used = (loads.cpu_of(them.processes) - spent) / result["requests"] * 1e6
    return result["per_second"], result["p99_ms"], used, result["cpu_us"], result["requests"]


def turns(contestants, load, seconds, name, rounds=None):
    """Each contender's results per slice of `load(contender, seconds)`. The order is reversed in each round."""
    found = {kind: [] for kind in contestants}
    rounds = rounds or max(ROUNDS, round(seconds / SLICE_SECONDS))
    for number in range(rounds):
        for kind in list(found)[::1 if number % 2 == 0 else -1]:
            found[kind].append(slice_of(contestants[kind], load, seconds / rounds, name))
    return found


def rows_of(name, measured):
    rate, p99, used, load, _ = (statistics.median(column) for column in zip(*measured))
    return {name: (rate, "/s", True), f"{name}: p99": (p99, "ms", False),
            f"{name}: CPU of all members for one": (used, "µs", False),
            f"{name}: CPU of the load for one": (load, "µs", False)}


def beside_covey(name, found):
    """covey's advantage within a round: the median, the worst and the best of all rounds."""
    for kind, measured in found.items():
        if kind == "covey" or "covey" not in found:
            continue
        ratios = sorted(ours[0] / theirs[0] for ours, theirs in zip(found["covey"], measured))
        other = "etcd" if kind == "etcd" else "the other version"
        print(f"{name}: {statistics.median(ratios):.2f} times the rate of {other}, "
              f"{ratios[0]:.2f} to {ratios[-1]:.2f} in single rounds")


def write(method, clients, them, seconds):
    return getattr(them, method)(seconds, clients)


def measure(kinds, seconds, beside, profile):
    """Rows for each kind."""
    rows, writes = {kind: {} for kind in kinds}, {kind: 0 for kind in kinds}
    rounds = 1 if profile else None  # each slice begins with TLS handshakes, which would distort a profile
    with running(kinds, beside, "writes") as contestants:
        before = {kind: them.database_bytes() for kind, them in contestants.items()}
        for what, method, numbers in (("gRPC writes, {} outstanding", "grpc", OUTSTANDING),
                                      ("REST writes, {} clients", "rest", REST_CLIENTS)):
            able = {kind: them for kind, them in contestants.items() if getattr(them, method)}
            for number in numbers:
                name = what.format(number)
                with cpu_shares.profiled(name, profile):
                    found = turns(able, functools.partial(write, method, number), seconds, name, rounds)
                beside_covey(name, found)
                for kind, measured in found.items():
                    rows[kind] |= rows_of(name, measured)
                    writes[kind] += sum(one[-1] for one in measured)
        for kind, them in contestants.items():
            size = them.database_bytes()
            rows[kind]["database after them"] = (size / 2**20, "MiB", False)
            rows[kind]["bytes of it for a write"] = ((size - before[kind]) / writes[kind], "B", False)
    return rows
