"""The part `flood` of tests/bench/run: one restricted tenant floods all members with requests, while another tenant
sends one request at a time. The run fails if that tenant's p99 latency exceeds five times its value on the idle
cluster, or if a request of either tenant fails.

Three comparisons show where the latency comes from: clients that do not compete with the members for the cores,
cores that are busy without a flood, and a second cluster that shares only the cores with the flooded one."""
import concurrent.futures
import contextlib
import functools
import os
import subprocess
import time

import harness
import records
from loads import FAILURES, begin_test, cpu_of, end_test, family, grpc_load, load, three_voters, trusted_client
from scheduler import LOWEST_PRIORITY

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
CLIENTS = {  # the launchers of the flood's generator and of the quiet tenant's
    "competing clients": ((), ()),
    # As if on other hosts: the flood's generator delays no member, and the quiet tenant never waits for a core.
    "separated clients": (("setsid", *LOWEST_PRIORITY, "chrt", "--idle", "0"), ("chrt", "--fifo", "1")),
}


def tenant(cluster, name, certificate):
    cluster[1].rest.post("/1.0/projects", {"name": name})
    return trusted_client(cluster, certificate, restricted=True, projects=[name])


def errors_of(what, result):
    """The failures in a load generator's result, which is None if the generator gave up."""
    if not result:
        return [f"{what} failed"]
    return [f"{what} had {result['errors']} errors"] if result["errors"] else []


def probe(member, client, seconds, launcher, phase, failures):
    """The p99 latency of each kind of request in milliseconds, or None if no such request succeeded."""
    latencies = {}
    for name, request in PROBES.items():
        result = load([member], client, seconds, 1, *request, launcher=launcher)
        failures += errors_of(f"{phase}: the quiet tenant's {name}s", result)
        latencies[name] = result and result["p99_ms"]
    return latencies


def ratio_rows(phase, latencies, idle):
    rows = {}
    for name, value in latencies.items():
        rows[f"{phase}: p99 of a {name}"] = (value, "ms", False)
        rows[f"{phase}: p99 of a {name}, relative to idle"] = (value and idle[name] and value / idle[name], "x", False)
    return rows


@contextlib.contextmanager
def busy_cores():
    """Occupies each core with a program that has nothing to do with covey. Like a member, each has its own session."""
    command = ["sh", "-c", "while kill -0 $PPID; do :; done"]
    loops = [subprocess.Popen(command, start_new_session=True) for _ in os.sched_getaffinity(0)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


class SecondCluster(harness.Cluster):
    def member(self, index, host, core_host):
        return super().member(index + self.size, host, core_host)


def add_quiet_tenant(cluster, certificate):
    """Returns the follower that the tenant asks, and its certificate."""
    three_voters(cluster)
    return cluster.followers()[0], tenant(cluster, "quiet", certificate)


def during_flood(cluster, flood, quiet_probe, other_probe, phase, failures):
    """Calls both probes during the flood. Returns the first one's latencies, and rows that show who used the cores."""
    pids = [pid for member in cluster for pid in family(member)]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(flood)
        time.sleep(RAMP_SECONDS)
        used, started = cpu_of(pids), time.monotonic()
        latencies = quiet_probe(phase, failures)
        members = (cpu_of(pids) - used) / (time.monotonic() - started)
        others = other_probe(phase, failures)
        if running.done():
            failures.append(f"{phase} ended before the measurement did")
    result = running.result()
    failures += errors_of(phase, result)
    return latencies, {
        f"{phase}: its own rate": (result and result["per_second"], "/s", True),
        f"{phase}: CPU of its generator": (result and result["cpu_us"] * result["per_second"] / 1e6, "cores", False),
        f"{phase}: CPU of the members": (members, "cores", False),
        **{f"{phase}: p99 of a {name} in the second cluster": (value, "ms", False) for name, value in others.items()}}


def measure(kind, options):
    """a client's p99 latency while a restricted tenant floods the cluster, relative to its idle value; no peer"""
    if kind == "lxd":
        return {}
    begin_test(kind, "flood")
    try:
        cluster = harness.Cluster(3)
        entry, quiet = add_quiet_tenant(cluster, "quiet")
        other_entry, other = add_quiet_tenant(SecondCluster(3), "other")
        noisy = tenant(cluster, "noisy", "noisy")
        cluster[1].rest.post("/1.0/profiles?project=noisy", {"name": "unused"})
        records.fill(cluster[1], RECORDS, project="noisy")
        failures = FAILURES if kind == "covey" else []  # another version is only compared
        seconds, rows = RAMP_SECONDS + 2 * len(PROBES) * options.seconds + 1, {}
        for clients, (flood_launcher, probe_launcher) in CLIENTS.items():
            quiet_probe = functools.partial(probe, entry, quiet, options.seconds, probe_launcher)
            other_probe = functools.partial(probe, other_entry, other, options.seconds, probe_launcher)
            idle = quiet_probe(f"{clients}, idle cluster", failures)
            rows |= {f"{clients}, idle cluster: p99 of a {name}": (value, "ms", False) for name, value in idle.items()}
            with busy_cores():
                phase = f"{clients}, no flood, busy cores"
                rows |= ratio_rows(phase, quiet_probe(phase, failures), idle)
            for what, (generator, *request) in FLOODS.items():
                phase = f"{clients}, flood of {what}"
                flood = functools.partial(generator, cluster, noisy, seconds, OUTSTANDING, *request,
                                          launcher=flood_launcher)
                latencies, shares = during_flood(cluster, flood, quiet_probe, other_probe, phase, failures)
                rows |= shares | ratio_rows(phase, latencies, idle)
                for name, value in latencies.items():
                    if value and idle[name] and value > RATIO_MAX * idle[name]:
                        failures.append(f"{phase}: the p99 of a {name} is {value / idle[name]:.2f} times idle; "
                                        f"the limit is {RATIO_MAX}")
        return rows
    finally:
        end_test()


PARTS = {"flood": measure}
