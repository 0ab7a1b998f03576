"""The part `members` of tests/bench/run: starts and forms a cluster of many real members, and leaves it idle."""
import statistics
import sys
import time

import harness
import prepare
from loads import begin_test, cpu_of, end_test, family, idle_cpu, private_mib

STARTED_AT_ONCE = 10
SMALL_CLUSTER = 10  # the size that the time for all members is compared with
SETTLE_SECONDS = 15


def add_options(parser):
    parser.add_argument("--members", type=prepare.positive(int), default=100, help="of the part members")


def start_members(cluster, count):
    """Starts servers until the cluster object has `count`, and returns the new ones. They have not joined yet."""
    added = [cluster.add(start=False) for _ in range(count - len(cluster.members))]
    for first in range(0, len(added), STARTED_AT_ONCE):
        batch = added[first:first + STARTED_AT_ONCE]
        for member in batch:
            member.start(wait=False)
        for member in batch:
            member.wait_ready()
    return added


def kill_members():
    """Clean stops would hand the database over again and again."""
    for member in harness.CURRENT.members:
        member.kill()


def form(cluster):
    count, pids = len(cluster.members), [pid for member in cluster for pid in family(member)]
    rows, spent, started = {}, cpu_of(pids), time.monotonic()
    cluster[1].bootstrap()
    times = []
    for member in cluster.members[1:]:
        member.join(cluster[1])
        times.append(time.monotonic() - started)
    rows[f"forming a cluster of {count}"] = (times[-1], "s", False)
    if count > SMALL_CLUSTER:
        rows[f"the same, relative to its first {SMALL_CLUSTER}"] = (times[-1] / times[SMALL_CLUSTER - 2], "x", False)
    rows["the same, CPU of all members for one join"] = (1000 * (cpu_of(pids) - spent) / len(times), "ms", False)
    cluster.wait_online(300)
    return rows | {"the same until all are online for all": (time.monotonic() - started, "s", False)}


def idle(cluster, seconds):
    time.sleep(SETTLE_SECONDS)
    spent, roles, count = idle_cpu(cluster, seconds), cluster.roles(), len(cluster.members)
    leader = next(member for member in cluster if member.name == roles[""])
    groups = {"all": list(cluster), "leader": [leader]}
    for name, role in (("other voters", "voter"), ("stand-bys", "stand-by"), ("spares", "spare")):
        groups[name] = [member for member in cluster if roles[member.name] == role and member is not leader]
    rows = {f"idle CPU of a member of {count}: {name} ({len(members)})":
            (statistics.mean(spent[member] for member in members), "% of a core", False)
            for name, members in groups.items() if members}
    rows[f"private memory of a member of {count} (mean)"] = (statistics.mean(map(private_mib, cluster)), "MiB", False)
    rows[f"private memory of the leader of {count}"] = (private_mib(leader), "MiB", False)
    if any(one["status"] != "Online" for one in cluster[1].members().values()):
        sys.exit("bench: not all members are online any more")
    return rows


def measure(kind, options):
    """starting and forming a cluster of --members, its idle CPU by role, and its memory; no peer"""
    if kind == "lxd":
        return {}
    if options.members < 2:
        sys.exit("bench: --members must be at least 2")
    begin_test(kind, "members")
    try:
        started = time.monotonic()
        cluster = harness.Cluster(0, formed=False)
        start_members(cluster, options.members)
        rows = {f"starting {options.members} members": (time.monotonic() - started, "s", False)}
        spent = statistics.mean(cpu_of(family(member)) for member in cluster)
        rows["the same, CPU of one first start"] = (1000 * spent, "ms", False)
        return rows | form(cluster) | idle(cluster, options.idle_seconds)
    finally:
        kill_members()
        end_test()


PARTS = {"members": measure}
