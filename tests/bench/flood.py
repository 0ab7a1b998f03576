"""The part `flood` of tests/bench/run: one restricted tenant floods all members with requests, while another tenant
sends one request at a time. The budget for that tenant's p99 latency is five times its value on the idle cluster."""
import concurrent.futures
import sys
import time

import harness
import records
from loads import begin_test, end_test, grpc_load, load, three_voters, trusted_client

OUTSTANDING = 256
RECORDS = 200  # in the flooding tenant's project
RAMP_SECONDS = 3  # for the flood's TLS handshakes
PROFILE = '{"config": {"user.n": "%N"}, "description": "", "devices": {}}'
PROBES = {
    "read": ("GET", "/1.0/profiles/default?project=quiet", ""),
    "write": ("PUT", "/1.0/profiles/default?project=quiet", PROFILE),
}
FLOODS = {
    "REST writes": (load, "PUT", "/1.0/profiles/unused?project=noisy", PROFILE),
    # The filters differ, so that the gateway cannot answer several requests with one call.
    "REST lists": (load, "GET", "/1.0/instances?recursion=1&project=noisy&filter=description+ne+%N", ""),
    "gRPC writes": (grpc_load, "covey.v1.Profiles/UpdateProfile",
                    '{"project": "noisy", "name": "unused", "config": {"user.n": "%N"}}'),
}


def tenant(cluster, name):
    cluster[1].rest.post("/1.0/projects", {"name": name})
    return trusted_client(cluster, name, restricted=True, projects=[name])


def probe(member, client, seconds):
    """The p99 latency of each kind of request, in milliseconds."""
    results = {name: load([member], client, seconds, 1, *request) for name, request in PROBES.items()}
    if not all(result and not result["errors"] for result in results.values()):
        sys.exit("bench: requests of the quiet tenant failed")
    return {name: result["p99_ms"] for name, result in results.items()}


def measure(kind, options):
    """a client's p99 latency while a restricted tenant floods the cluster, relative to its idle value; no peer"""
    if kind == "lxd":
        return {}
    begin_test(kind, "flood")
    try:
        cluster = harness.Cluster(3)
        three_voters(cluster)
        noisy, quiet = tenant(cluster, "noisy"), tenant(cluster, "quiet")
        cluster[1].rest.post("/1.0/profiles?project=noisy", {"name": "unused"})
        records.fill(cluster[1], RECORDS, project="noisy")
        leader = cluster.leader()
        entry = next(member for member in cluster if member is not leader)
        idle = probe(entry, quiet, options.seconds)
        rows = {f"idle cluster: p99 of a {name}": (value, "ms", False) for name, value in idle.items()}
        seconds = RAMP_SECONDS + len(PROBES) * options.seconds
        for what, (generator, *request) in FLOODS.items():
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                flood = pool.submit(generator, cluster, noisy, seconds + 1, OUTSTANDING, *request)
                time.sleep(RAMP_SECONDS)
                flooded = probe(entry, quiet, options.seconds)
                if flood.done() or not flood.result():
                    sys.exit(f"bench: the flood of {what} ended before the measurement")
            rows[f"flood of {what}: its own rate"] = (flood.result()["per_second"], "/s", True)
            for name, value in flooded.items():
                rows[f"flood of {what}: p99 of a {name}, relative to idle"] = (value / idle[name], "x", False)
        return rows
    finally:
        end_test()


PARTS = {"flood": measure}
