"""Samples the resources that a cluster uses, and decides whether one of them grows.

Several of them rise and fall in a healthy cluster: the Raft log until its next snapshot, worker threads until they are
idle. A leak raises the floor of that curve, so the verdict compares the minima of two consecutive windows."""
import collections
import os

import harness
import leftovers
import user_host

WARM_UP_SHARE = 0.4  # of the run; the rest is divided into the two windows
# Request IDs are kept for ten minutes, so memory and the database grow until then.
CACHES_FULL_SECONDS = 11 * 60
MIB = 1 << 20
FULL_WAL_BYTES = 4 * MIB  # SQLite reuses its write-ahead log from this size on

Resource = collections.namedtuple("Resource", "unit tolerance needs_full_caches")
RESOURCES = {
    "memory": Resource("MiB", 3, True),
    "disk use": Resource("MiB", 3, True),
    "files": Resource("", 4, True),  # segments of the Raft log
    "descriptors": Resource("", 16, False),  # database readers open on demand, and an exec keeps one for a minute
    "threads": Resource("", 8, False),
    "processes": Resource("", 0, False),
    "mounts": Resource("", 0, False),
}


def process_sample(pid):
    with open(f"/proc/{pid}/status", encoding="utf-8") as file:
        status = {name: value.split() for name, _, value in (line.partition(":") for line in file)}
    return {"memory": (int(status["RssAnon"][0]) + int(status["VmSwap"][0])) * 1024 / MIB,
            "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
            "threads": int(status["Threads"][0])}


def directory_sample(top):
    used = count = 0
    for parent, directories, files in os.walk(top):
        for name in directories + files:
            try:
                size = os.lstat(os.path.join(parent, name)).st_blocks * 512
                used += max(size, FULL_WAL_BYTES) if name.endswith("-wal") else size
                count += 1
            except FileNotFoundError:  # deleted meanwhile
                pass
    return {"disk use": used / MIB, "files": count}


def sample(cluster):
    """Returns {(owner, resource): value}."""
    owners = {"host": {"mounts": len(user_host.mounts()), "processes": len(leftovers.processes(harness.CURRENT.id))}}
    for member in cluster:
        assert member.alive(), f"the daemon of {member.name} has exited"
        gateway, = member.children("covey-gateway")
        member.first_gateway = getattr(member, "first_gateway", gateway)
        assert gateway == member.first_gateway, f"the gateway of {member.name} was restarted"
        owners[f"{member.name} daemon"] = process_sample(member.process.pid)
        owners[f"{member.name} gateway"] = process_sample(gateway)
        owners[f"{member.name} state directory"] = directory_sample(member.dir)
    return {(owner, resource): value for owner, values in owners.items() for resource, value in values.items()}


def summary(values):
    totals = collections.Counter()
    for (_, resource), value in values.items():
        totals[resource] += value
    return ", ".join(f"{name} {totals[name]:.0f} {rule.unit}".rstrip() for name, rule in RESOURCES.items())


def judge(samples):
    """Takes [(seconds since the start, sample)]. Returns a table as text, and the names of the resources that grew."""
    end = samples[-1][0]
    warm = end * WARM_UP_SHARE
    middle = (warm + end) / 2
    earlier = [values for at, values in samples if warm <= at < middle]
    later = [values for at, values in samples if at >= middle]
    assert earlier and later, "the run was too short to compare two windows"
    lines, findings = [f"{'':40}{f'from {warm:.0f} s':>14}{f'from {middle:.0f} s':>14}"], []
    for key in later[0]:
        name, rule = " ".join(key), RESOURCES[key[1]]
        before, after = (min(values[key] for values in window) for window in (earlier, later))
        verdict = "ok"
        if rule.needs_full_caches and warm < CACHES_FULL_SECONDS:
            verdict = f"not checked in less than {CACHES_FULL_SECONDS / WARM_UP_SHARE / 60:.0f} minutes"
        elif after - before > rule.tolerance:
            verdict = "GROWS"
            findings.append(name)
        digits = 1 if rule.unit else 0
        lines.append(f"{name:40}{before:14.{digits}f}{after:14.{digits}f} {rule.unit:4} {verdict}")
    return "\n".join(lines), findings
