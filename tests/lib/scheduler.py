"""Runs tests as processes, several at a time, and removes what each leaves behind.

Most scenarios spend their time waiting, so a fixed number of jobs either leaves the CPUs idle or overloads them. The
scheduler keeps one test per CPU running, and starts more while the CPUs have idle time. Background tests (linters and
builds) run one per CPU at the lowest priority and use the time that is left.
"""
import dataclasses
import os
import queue
import select
import signal
import subprocess
import tempfile
import threading
import time

import leftovers
from suites import Traits

SAMPLE_SECONDS = 0.5     # interval at which idle time is measured; at most one extra test starts per interval
IDLE_SHARE_MIN = 0.35    # of all CPUs, for an extra test to start
JOBS_PER_CPU_MAX = 3
TERMINATE_SECONDS = 20   # for a test to clean up after its time limit
# Each test is a session, and with autogroups the kernel applies a nice value only within a session.
LOWEST_PRIORITY = ("sh", "-c", '[ ! -w /proc/self/autogroup ] || echo 19 >/proc/self/autogroup; exec "$@"', "sh",
                   "nice", "-n", "19")


@dataclasses.dataclass
class Test:
    name: str
    seconds: float  # time limit
    command: list
    directory: str
    environment: dict
    alone: bool = False
    background: bool = False
    group: str = ""  # the directory under which the report adds up its time
    traits: Traits = Traits()
    source: str = ""  # the file that declares the traits


@dataclasses.dataclass
class Result:
    test: Test
    code: int | None  # None: the time limit was reached
    output: str
    seconds: float = 0
    left_behind: list = dataclasses.field(default_factory=list)
    cpu_seconds: float = 0


def cpu_seconds_of(pid):
    """The CPU time of a process and of the descendants that it has waited for, which excludes instances."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:
            return sum(map(int, file.read().rpartition(")")[2].split()[11:15])) / os.sysconf("SC_CLK_TCK")
    except OSError:  # terminate() has already waited for the process
        return 0


class IdleMeter:
    """Measures the share of CPU time that was idle or used at low priority."""

    def __init__(self):
        self.last, self.when = self.read(), time.monotonic()

    @staticmethod
    def read():
        with open("/proc/stat", encoding="ascii") as file:
            user, nice, system, idle, iowait, *rest = map(int, file.readline().split()[1:9])
        return nice + idle + iowait, user + nice + system + idle + iowait + sum(rest)

    def has_capacity(self):
        """True at most once per interval."""
        if time.monotonic() - self.when < SAMPLE_SECONDS:
            return False
        now = self.read()
        free, total = now[0] - self.last[0], now[1] - self.last[1]
        self.last, self.when = now, time.monotonic()
        return free > IDLE_SHARE_MIN * total


class Scheduler:
    def __init__(self, jobs=None):
        """`jobs`: a fixed number of tests at a time, instead of the adaptive one."""
        cpus = len(os.sched_getaffinity(0))
        self.jobs_min = jobs or cpus
        self.jobs_max = jobs or cpus * JOBS_PER_CPU_MAX
        self.processes = set()
        self.results = queue.Queue()

    def terminate(self):
        """Asks the running tests to end; they clean up."""
        for process in list(self.processes):
            process.terminate()

    def _wait(self, process, seconds):
        """Returns the exit status, which is None after the time limit, and the CPU seconds."""
        with open(os.pidfd_open(process.pid), "rb", buffering=0) as handle:
            exited, _, _ = select.select([handle], [], [], seconds)
        cpu_seconds = cpu_seconds_of(process.pid)
        if exited:
            return process.wait(), cpu_seconds
        process.terminate()
        try:
            process.wait(TERMINATE_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
        return None, cpu_seconds

    def _execute(self, test):
        test_id = f"coveytest-{os.getpid()}-{os.urandom(4).hex()}"
        command = [*LOWEST_PRIORITY, *test.command] if test.background else test.command
        started = time.monotonic()
        with tempfile.TemporaryFile() as output, tempfile.NamedTemporaryFile(prefix=f"{test_id}-record") as record:
            environment = dict(test.environment, COVEY_TEST_ID=test_id, COVEY_TEST_RECORD=record.name)
            process = subprocess.Popen(command, cwd=test.directory, stdin=subprocess.DEVNULL, stdout=output,
                                       stderr=output, start_new_session=True, env=environment)
            self.processes.add(process)
            try:
                code, cpu_seconds = self._wait(process, test.seconds)
            finally:
                self.processes.discard(process)
                seconds = time.monotonic() - started
                left = leftovers.clean(test_id, record.name, keep=True)
            output.seek(0)
            return Result(test, code, output.read().decode(errors="replace"), seconds, left, cpu_seconds)

    def _report(self, test):
        try:
            result = self._execute(test)
        except Exception as error:  # a result must arrive, or run() would wait for ever
            result = Result(test, 127, f"cannot run {test.command[0]}: {error!r}\n")
        self.results.put(result)

    def _run_together(self, tests):
        waiting = {kind: [test for test in tests if test.background == kind] for kind in (False, True)}
        running = {False: 0, True: 0}
        meter = IdleMeter()

        def start(kind):
            running[kind] += 1
            threading.Thread(target=self._report, args=(waiting[kind].pop(0),)).start()

        for _ in tests:
            while True:
                for kind in (False, True):
                    while waiting[kind] and running[kind] < self.jobs_min:
                        start(kind)
                if meter.has_capacity() and waiting[False] and running[False] < self.jobs_max:
                    start(False)
                try:
                    result = self.results.get(timeout=SAMPLE_SECONDS)
                    break
                except queue.Empty:
                    pass
            running[result.test.background] -= 1
            yield result

    def run(self, tests):
        """Starts the tests in the given order and yields a Result as each one ends."""
        yield from self._run_together([test for test in tests if not test.alone])
        for test in tests:
            if test.alone:
                yield from self._run_together([test])
