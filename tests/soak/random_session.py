"""What the random tests on several hosts share: their random numbers, their log, and commands on any member."""
import itertools
import random
import subprocess
import time

from faults import is_about_the_test_host
from harness import RestError, program

COMMAND_SECONDS = 400
SECONDS = 120


class NotApplicable(Exception):
    """The step has done nothing, and is not counted."""


def require(condition):
    if not condition:
        raise NotApplicable
    return condition


class Session:
    def __init__(self, seed):
        self.dice, self.numbers = random.Random(seed), itertools.count(1)
        self.hosts = None  # the subclass creates them
        self.away = set()  # the names of members that take no requests and no instances
        self.failures = None  # while this is a list, it collects failed commands, which then raise nothing
        self.taken = []  # the names of the steps so far

    @property
    def members(self):
        return [one.name for one in self.hosts if one.name not in self.away]

    @property
    def rest(self):
        return self.hosts.named(self.members[0]).rest

    def note(self, text):
        """The daemons' logs use UTC too."""
        now = time.time()
        print(f"{time.strftime('%T', time.gmtime(now))}.{int(now % 1 * 1000):03} {text}", flush=True)

    def new_name(self, prefix):
        return f"{prefix}{next(self.numbers):05}"

    def another(self, choices, current):
        return self.dice.choice([one for one in choices if one != current])

    def eventually(self, what, complaints, seconds=SECONDS):
        """Waits until complaints() returns nothing."""
        began = time.monotonic()
        while True:
            try:
                found = complaints()
            except (OSError, RestError) as error:
                found = repr(error)
            if not found:
                return
            assert time.monotonic() - began < seconds, f"{what}: {found}"
            time.sleep(min(0.1 + (time.monotonic() - began) / 4, 1.5))

    def wait_for_operations(self):
        def running():
            listed = self.rest.get("/1.0/operations?recursion=1&all-projects=true")
            return [one["description"] for status in ("pending", "running") for one in listed.get(status, [])]
        self.eventually("unfinished operations", running)

    def problems(self, *kinds):
        """The findings of the doctor whose check begins with one of these words."""
        return [one for one in self.rest.get("/1.0/cluster/problems")
                if one["check"].startswith(kinds or "") and not is_about_the_test_host(one)]

    def attempt(self, line, *arguments, stdin="", member=None):
        """Runs a command on some member. `line` is split at spaces, and `arguments` are not."""
        member = member or self.dice.choice(self.members)
        self.note(f"  {member}: covey {' '.join([*line.split(), *map(str, arguments)])}")
        result = subprocess.run([program("covey"), *line.split(), *arguments], input=stdin, text=True,
                                env=self.hosts.named(member).environment(), capture_output=True,
                                timeout=COMMAND_SECONDS, check=False)
        if result.returncode:
            self.note(f"    exit {result.returncode}: {result.stderr.strip()}")
        return result

    def covey(self, line, *arguments, **options):
        result = self.attempt(line, *arguments, **options)
        if result.returncode:
            assert self.failures is not None, f"covey {line}: {result.stdout}{result.stderr}"
            self.failures.append(line)
        return result.stdout

    def request(self, method, url, body=None):
        """For the most frequent actions, because a request costs a fraction of the client's start."""
        member = self.dice.choice(self.members)
        self.note(f"  {member}: {method} {url} {body or ''}")
        return self.hosts.named(member).rest.call(method, url, body, timeout=COMMAND_SECONDS)
