"""The part `flood` of tests/bench/run: one restricted tenant floods all members with requests, while another tenant
sends one request at a time. The run fails if that tenant's p99 latency exceeds five times its value on the idle
cluster, or if a request of either tenant fails."""
import concurrent.futures
import time

import harness
import records
from loads import FAILURES, begin_test, end_test, grpc_load, load, three_voters, trusted_client

OUTSTANDING = 256
RATIO_MAX = 5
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


def errors_of(what, result):
    """The failures in a load generator's result, which is None if the generator gave up."""
    if not result:
        return [f"{what} failed"]
    return [f"{what} had {result['errors']} errors"] if result["errors"] else []


def probe(member, client, seconds, phase, failures):
    """The p99 latency of each kind of request in milliseconds, or None if no such request succeeded."""
    latencies = {}
    for name, request in PROBES.items():
        result = load([member], client, seconds, 1, *request)
        failures += errors_of(f"{phase}: the quiet tenant's {name}s", result)
        latencies[name] = result and result["p99_ms"]
    return latencies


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
        failures = FAILURES if kind == "covey" else []  # another version is only compared
        idle = probe(entry, quiet, options.seconds, "idle cluster", failures)
        rows = {f"idle cluster: p99 of a {name}": (value, "ms", False) for name, value in idle.items()}
        seconds = RAMP_SECONDS + len(PROBES) * options.seconds
        for what, (generator, *request) in FLOODS.items():
            phase = f"flood of {what}"
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                flood = pool.submit(generator, cluster, noisy, seconds + 1, OUTSTANDING, *request)
                time.sleep(RAMP_SECONDS)
                flooded = probe(entry, quiet, options.seconds, phase, failures)
                lasted = not flood.done()
            result = flood.result()
            failures += errors_of(phase, result)
            if not lasted:
                failures.append(f"{phase} ended before the measurement did")
            rows[f"{phase}: its own rate"] = (result and result["per_second"], "/s", True)
            for name, value in flooded.items():
                ratio = value / idle[name] if lasted and value and idle[name] else None
                rows[f"{phase}: p99 of a {name}, relative to idle"] = (ratio, "x", False)
                if ratio and ratio > RATIO_MAX:
                    failures.append(f"{phase}: the p99 of a {name} is {ratio:.2f} times idle; the limit is {RATIO_MAX}")
        return rows
    finally:
        end_test()


PARTS = {"flood": measure}
