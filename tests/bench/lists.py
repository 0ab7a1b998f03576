"""The full instance list, a list filtered by name, and the leader's memory, at 5,000 and 50,000 records.

The cost of a list is the CPU time of all three members, for a client with TLS. The records are those of records.py."""
import statistics
import time
import urllib.parse

import harness
import records
from loads import begin_test, cpu_of, end_test, family, peak_mib, private_mib, three_voters, trusted_client

FULL = "/1.0/instances?recursion=1"
BY_NAME = FULL + "&filter=" + urllib.parse.quote("name eq r77")
ROUNDS = 5
FILTERED_REQUESTS = 5  # in one round
SETTLE_SECONDS = 7  # the daemon and the gateway return free memory within this time


def add_options(parser):
    parser.add_argument("--records", type=int, nargs="+", default=[5000, 50_000], help="sizes of the part lists")


def list_cost(cluster, client, path, requests=1):
    """CPU seconds of all members and elapsed seconds for one request; the medians of ROUNDS."""
    pids = [pid for member in cluster for pid in family(member)]
    rounds = []
    for _ in range(ROUNDS):
        spent, started = cpu_of(pids), time.monotonic()
        for _ in range(requests):
            reply = client.request("GET", path)
            assert reply.code == 200, reply.body[:300]
        rounds.append((cpu_of(pids) - spent, time.monotonic() - started))
    return tuple(statistics.median(column) / requests for column in zip(*rounds))


def measure_size(cluster, certificate, count):
    leader = cluster.leader()
    near, far = (member.tls(certificate, keep_alive=True)
                 for member in (leader, next(member for member in cluster if member is not leader)))
    for client in (near, far):
        listed = client.request("GET", FULL).body.count(b'"expanded_config"')
        assert listed == count, f"{listed} of {count} records were listed"
    assert len(near.get(BY_NAME)) == 1
    cpu, elapsed = list_cost(cluster, near, FULL)
    forwarded, _ = list_cost(cluster, far, FULL)
    filtered, _ = list_cost(cluster, near, BY_NAME, FILTERED_REQUESTS)
    time.sleep(SETTLE_SECONDS)
    rows = {"CPU per record": (1e6 * cpu / count, "µs"),
            "time per record": (1e6 * elapsed / count, "µs"),
            "CPU per record through another member": (1e6 * forwarded / count, "µs"),
            "CPU when filtered by name": (1e3 * filtered, "ms"),
            "the same as a share of the full list": (100 * filtered / cpu, "%"),
            "leader's private memory afterwards": (private_mib(leader), "MiB"),
            "leader's peak resident memory": (peak_mib(leader), "MiB")}
    return {f"list of {count:,}: {name}": (*row, False) for name, row in rows.items()}


def measure(kind, options):
    """the full instance list, a list filtered by name, and the leader's memory, for each of --records"""
    if kind == "lxd":
        return {}
    begin_test(kind, "lists")
    try:
        cluster = harness.Cluster(3)
        three_voters(cluster)
        certificate, rows, present = trusted_client(cluster, "lists"), {}, 0
        for count in sorted(options.records):
            records.fill(cluster.leader(), count - present, first=present + 1)
            present = count
            rows |= measure_size(cluster, certificate, count)
        return rows
    finally:
        end_test()


PARTS = {"lists": measure}
