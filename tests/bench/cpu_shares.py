"""The option --profile of tests/bench/run: the machine's CPU time during a measurement, by program and library."""
import collections
import contextlib
import os
import re
import shutil
import subprocess
import sys

import harness

PROFILED_PARTS = ("idle", "launches", "writes")
SHARE_MIN = 0.01  # smaller shares are added up as "others"
SAMPLE = re.compile(r"^ *(.*?) +(\d+)/(\d+) +[0-9a-f]+ \((.*)\)$", re.MULTILINE)  # thread name, PID, TID, file


def idle_and_total_ticks():
    with open("/proc/stat", encoding="ascii") as file:
        ticks = [int(field) for field in file.readline().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def samples_by_program(path):
    """Counts the samples of each program by library. A thread counts for its process, if that still exists."""
    text = subprocess.run(["perf", "script", "-i", path, "-F", "comm,pid,tid,ip,dso"], stdout=subprocess.PIPE,
                          text=True, errors="replace", check=True).stdout
    programs = collections.defaultdict(collections.Counter)
    for (name, pid, tid, library), count in collections.Counter(SAMPLE.findall(text)).items():
        if pid != tid:
            with contextlib.suppress(OSError), open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as file:
                name = file.read().strip()
        if pid != "0":  # the idle task
            programs[name][os.path.basename(library).strip("[]").partition(".")[0]] += count
    return programs


def shares(counts):
    """Pairs of a name and its share as text, the largest first."""
    total = counts.total()
    large = [(name, count) for name, count in counts.most_common() if count >= SHARE_MIN * total]
    rest = total - sum(count for _, count in large)
    return [(name, f"{100 * count / total:.0f} %") for name, count in large + ([("others", rest)] if rest else [])]


@contextlib.contextmanager
def profiled(name, enabled):
    """Samples all cores while the body runs, and prints the shares."""
    if not enabled:
        yield
        return
    if not shutil.which("perf"):
        sys.exit("bench: --profile needs perf (deploy/deps bench)")
    path = os.path.join(harness.CURRENT.dir, "perf.data")
    # perf records for as long as cat runs. It has begun when cat returns a line.
    command = ["perf", "record", "-a", "-e", "cpu-clock", "-F", "999", "-q", "--no-buildid", "-o", path, "cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as perf:
        perf.stdin.write(b"\n")
        if not perf.stdout.readline():
            sys.exit("bench: `perf record -a -e cpu-clock` does not work on this machine")
        before = idle_and_total_ticks()
        yield
        idle, total = (now - then for now, then in zip(idle_and_total_ticks(), before))
    programs = samples_by_program(path)
    totals = collections.Counter({program: counts.total() for program, counts in programs.items()})
    print(f"profile of {name}: the cores were {100 * idle / total:.0f} % idle; {totals.total()} samples of the rest")
    for program, share in shares(totals):
        libraries = ", ".join(map(" ".join, shares(programs[program])))
        print(f"  {program:16} {share:>5}  {libraries}".rstrip())
