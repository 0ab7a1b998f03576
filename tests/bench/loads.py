"""Shared by the parts of tests/bench/run: clusters, the load generators, and CPU time."""
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time

import harness
import leftovers

BUILD = os.path.join(harness.ROOT, "build", "release")
LOADS = [  # (what, method, path, body)
    ("write (PUT profile)", "PUT", "/1.0/profiles/bench",
     '{"config": {"user.n": "%N"}, "description": "", "devices": {}}'),
    ("GET instances?recursion=1", "GET", "/1.0/instances?recursion=1", ""),
    ("GET cluster/members?recursion=1", "GET", "/1.0/cluster/members?recursion=1", ""),
    ("GET /1.0", "GET", "/1.0", ""),
]
GRPC_LOADS = [  # LXD has no gRPC
    ("gRPC write (UpdateProfile)", "covey.v1.Profiles/UpdateProfile", '{"name": "bench", "config": {"user.n": "%N"}}'),
    ("gRPC read (ListMembers)", "covey.v1.Cluster/ListMembers", '{"recursion": 1}'),
]
FAILURES = []  # parts add sentences, which tests/bench/run prints after its table before it exits with status 1


def driver():
    path = os.environ.get("COVEY_BENCH")
    if path:
        return path
    for folder, _, files in os.walk(BUILD):
        if "covey_bench" in files:
            return os.path.join(folder, "covey_bench")
    sys.exit("bench: covey_bench is not built (cmake --build build/release --target covey_bench)")


def load(cluster, base, seconds, connections, method, path, body, token=None, launcher=()):
    caller = ["--token", token] if token else ["--cert", base]
    command = [*launcher, driver(), "--address", ",".join(member.core_address for member in cluster), *caller,
               "--method", method, "--path", path, "--body", body,
               "--connections", str(connections), "--seconds", str(seconds)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 60, check=False)
    if result.stderr:
        print(f"  {result.stderr.strip()}", file=sys.stderr)
    return json.loads(result.stdout) if result.returncode == 0 else None


def grpc_load(cluster, base, seconds, connections, call, text, launcher=()):
    server = os.path.join(cluster[1].dir, "cluster.crt")
    return grpc_calls([member.address for member in cluster], server, base, seconds, connections, call, text, launcher)


def grpc_calls(addresses, server, base, seconds, connections, call, text, launcher=()):
    program = driver() + "_grpc"
    if not os.path.exists(program):
        sys.exit("bench: covey_bench_grpc is not built: "
                 "install libnghttp2-dev (deploy/deps test), then configure and build again")
    command = [*launcher, program, "--address", ",".join(addresses), "--cert", base, "--server-cert", server,
               "--call", call, "--json", text, "--connections", str(connections), "--seconds", str(seconds)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 60, check=False)
    if result.stderr:
        print(f"  {result.stderr.strip()}", file=sys.stderr)
    return json.loads(result.stdout) if result.returncode == 0 else None


def family(member):
    """The daemon and its children (the gateway)."""
    return [member.process.pid] + [pid for name in ("covey-gateway",) for pid in member.children(name)]


def cpu_of(pids):
    """CPU seconds of the processes, without their children. The clock IDs are those of clock_getcpuclockid(3)."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def memory_mib(member, name, prefix):
    """The sum of the lines of /proc/PID/NAME that start with the prefix, for the daemon and the gateway."""
    total = 0
    for pid in family(member):
        with open(f"/proc/{pid}/{name}", encoding="ascii") as file:
            total += sum(int(line.split()[1]) for line in file if line.startswith(prefix))
    return total / 1024


def private_mib(member):
    return memory_mib(member, "smaps_rollup", "Private_")


def peak_mib(member):
    return memory_mib(member, "status", "VmHWM")


def idle_cpu(members, seconds):
    """Waits, and returns the percentage of a core that each member used meanwhile."""
    pids = {member: family(member) for member in members}
    before, started = {member: cpu_of(pids[member]) for member in pids}, time.monotonic()
    time.sleep(seconds)
    took = time.monotonic() - started
    return {member: 100 * (cpu_of(pids[member]) - before[member]) / took for member in pids}


def three_voters(cluster):
    harness.wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")


def trusted_client(cluster, name, **fields):
    base = harness.client_certificate(name)
    cluster[1].rest.post("/1.0/certificates",
                         {"type": "client", "name": name, "certificate": harness.certificate_body(base), **fields})
    return base


@contextlib.contextmanager
def version_in(directory):
    """Members and commands that start inside use the covey installed in this directory. None changes nothing."""
    former = os.environ.get("COVEY_PREFIX", "")
    os.environ["COVEY_PREFIX"] = directory or former
    try:
        yield
    finally:
        os.environ["COVEY_PREFIX"] = former


def begin_test(kind, name):
    os.environ["COVEY_PEER"] = "lxd" if kind == "lxd" else ""
    harness.CURRENT = harness.Test(f"bench-{kind}-{name}")


def end_test():
    """Stops and removes all that the current test owns."""
    try:
        for member in harness.CURRENT.members:
            try:
                member.stop()
            except AssertionError as error:
                print(error, file=sys.stderr)
    finally:  # also if the run is interrupted while members stop
        leftovers.clean(harness.CURRENT.id, harness.CURRENT.record, keep=True)
        shutil.rmtree(harness.CURRENT.dir, ignore_errors=True)
