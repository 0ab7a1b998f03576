"""Measures the elapsed time and the CPU time of a piece of work, for parts whose work runs in helper programs."""
import collections
import contextlib
import os
import resource
import time

Cost = collections.namedtuple("Cost", "seconds cpu_seconds")


def tree_cpu_seconds(roots):
    """CPU time of these processes and of all their descendants, including those that have exited."""
    children, ticks = collections.defaultdict(list), {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
            children[int(fields[1])].append(pid)
            ticks[pid] = sum(map(int, fields[11:15]))

    def total(pid):
        return ticks[pid] + sum(map(total, children[pid]))
    return sum(map(total, roots)) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(cluster):
    """CPU time of the members and of the client programs that have run."""
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return clients.ru_utime + clients.ru_stime + tree_cpu_seconds([member.process.pid for member in cluster])


def cost_of(cluster, work, *arguments):
    cpu_before = cpu_seconds(cluster)
    started = time.monotonic()
    work(*arguments)
    return Cost(time.monotonic() - started, cpu_seconds(cluster) - cpu_before)
