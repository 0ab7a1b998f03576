"""The full instance list, a list filtered by name, and the leader's memory, at 5,000 and 50,000 records.

A list's time is that of a client with TLS; its CPU time is that of all three members. records.py has the records.
Two versions run at the same time and answer in turns, as in writes.py."""
import re
import statistics
import time
import urllib.parse

import prepare
import records
import writes
from loads import cpu_of, peak_mib, private_mib, version_in

FULL = "/1.0/instances?recursion=1"
BY_NAME = FULL + "&filter=" + urllib.parse.quote("name eq r77")
ROUNDS = 9
TLS_RECORD_BYTES = 16384
FILTERED_REQUESTS = 5  # in one round
NEW_LEADER_SECONDS = 13  # within this time a new leader starts to describe every instance, which is no cost of a list
SETTLE_SECONDS = 7  # the daemon and the gateway return free memory within this time


def add_options(parser):
    parser.add_argument("--records", type=prepare.positive(int), nargs="+", default=[5000, 50_000],
                        help="sizes of the part lists")


def discard_response(connection, path):
    """Receives a response into one small buffer. With http.client, the client would take longer than the gateway."""
    connection.sendall(f"GET {path} HTTP/1.1\r\nHost: bench\r\n\r\n".encode())
    record, start = bytearray(TLS_RECORD_BYTES), b""
    while b"\r\n\r\n" not in start:
        received = connection.read(len(record), record)
        assert received, "the connection was closed"
        start += record[:received]
    head, _, body = start.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 "), start[:500]
    left = int(re.search(rb"Content-Length: (\d+)", head)[1]) - len(body)
    while left > 0:
        received = connection.read(len(record), record)
        assert received, "the connection was closed"
        left -= received


def request_cost(them, client, path, requests):
    """CPU seconds of all members and elapsed seconds for one request."""
    spent, started = cpu_of(them.processes), time.monotonic()
    for _ in range(requests):
        discard_response(client.connection.sock, path)
    return (cpu_of(them.processes) - spent) / requests, (time.monotonic() - started) / requests


def list_costs(contestants, clients, path, requests=1):
    """The medians of request_cost() by kind. The order is reversed in each round."""
    found = {kind: [] for kind in contestants}
    for number in range(ROUNDS):
        for kind in list(found)[::1 if number % 2 == 0 else -1]:
            found[kind].append(request_cost(contestants[kind], clients[kind], path, requests))
    return {kind: [statistics.median(column) for column in zip(*rounds)] for kind, rounds in found.items()}


def checked_client(them, member, count):
    client = member.tls(them.client, keep_alive=True)
    listed = client.request("GET", FULL).body.count(b'"expanded_config"')
    assert listed == count, f"{listed} of {count} records were listed"
    assert len(client.get(BY_NAME)) == 1
    return client


def measure_size(contestants, count):
    leaders, near, far, rows = {}, {}, {}, {}
    for kind, them in contestants.items():
        leader = leaders[kind] = them.cluster.leader()
        near[kind] = checked_client(them, leader, count)
        far[kind] = checked_client(them, next(member for member in them.cluster if member is not leader), count)
    full = list_costs(contestants, near, FULL)
    forwarded = list_costs(contestants, far, FULL)
    filtered = list_costs(contestants, near, BY_NAME, FILTERED_REQUESTS)
    time.sleep(SETTLE_SECONDS)
    for kind, leader in leaders.items():
        cpu, elapsed = full[kind]
        found = {"CPU per record": (1e6 * cpu / count, "µs"),
                 "time per record": (1e6 * elapsed / count, "µs"),
                 "CPU per record through another member": (1e6 * forwarded[kind][0] / count, "µs"),
                 "CPU when filtered by name": (1e3 * filtered[kind][0], "ms"),
                 "the same as a share of the full list": (100 * filtered[kind][0] / cpu, "%"),
                 "leader's private memory afterwards": (private_mib(leader), "MiB"),
                 "leader's peak resident memory": (peak_mib(leader), "MiB")}
        rows[kind] = {f"list of {count:,}: {name}": (*row, False) for name, row in found.items()}
    return rows


def measure(kinds, counts, beside):
    """Rows for each kind."""
    rows, present = {kind: {} for kind in kinds}, 0
    with writes.running(kinds, beside, "lists") as contestants:
        time.sleep(NEW_LEADER_SECONDS)
        for count in sorted(counts):
            for kind, them in contestants.items():
                with version_in(beside if kind == "beside" else None):
                    records.fill(them.cluster.leader(), count - present, first=present + 1)
            present = count
            for kind, measured in measure_size(contestants, count).items():
                rows[kind] |= measured
    return rows
