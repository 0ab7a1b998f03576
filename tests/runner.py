"""Selects tests, runs them and reports the results. tests/run builds first and then calls this program.

Test names are unit/DIRECTORY/NOUN, lint/PART, cluster/NAME, compat/NAME, vm/NAME, and a world followed by one.
The exit status is 0 only if at least one test passed and none failed. A failed test is never repeated.
"""
import argparse
import collections
import compileall
import contextlib
import dataclasses
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(HERE)
sys.path.insert(0, os.path.join(HERE, "lib"))
sys.dont_write_bytecode = True
import suites  # noqa: E402
from discovery import MODULES, TIME_FACTOR, find_tests  # noqa: E402
from scheduler import Scheduler  # noqa: E402
from suites import matches, read_patterns, without_world  # noqa: E402

OUTPUT_HEAD_LINES = 40
OUTPUT_TAIL_LINES = 80
SLOWEST_SHOWN = 10
CAUSE_CHARACTERS = 400
SKIPPED = 77  # exit status of a scenario
NEEDS_MICROMAMBA = "is missing; see deploy/deps"  # ends the reason of a skip for want of a program from conda-forge
VM_SHARD_JOBS = 2


def is_selected(test, options):
    if options.ci:
        return options.ci in suites.ci_shares(test)
    if options.shard:
        return suites.shard_of(test) == options.shard
    if options.suite == "quick":
        return suites.is_quick(test)
    if options.suite == "vm":
        return suites.needs_kernel(test.traits.needs) and not suites.world_of(test.name)
    return options.suite is None or suites.suite_of(test) == options.suite


def with_prefix(tests, prefixes):
    return [test for test in tests if f"{test.name}$".startswith(prefixes)]


def select(options):
    """Exits if a prefix, or the selection as a whole, has no test."""
    prefixes = tuple(options.prefixes) or ("",)
    cost = "quick" if options.suite == "quick" and not options.prefixes else None
    found = with_prefix(find_tests(options.build, options.world, prefixes, options.list, cost), prefixes)
    tests = [test for test in found if is_selected(test, options)]
    for prefix in prefixes:
        if with_prefix(tests, prefix):
            continue
        if not prefix:
            sys.exit("runner: this selection has no tests")
        if with_prefix(found, prefix):
            sys.exit(f"runner: this selection has no test whose name begins with {prefix}; "
                     f"`tests/run --explain {prefix}` shows where those tests run")
        sys.exit(f"runner: no test has a name that begins with {prefix}")
    # A long test that starts last would run on an otherwise idle machine.
    return sorted(tests, key=lambda test: -test.seconds)


def describe_places(test):
    """The command, the runs of CI and the shard that include the test."""
    world = suites.world_of(test.name)
    if world and not suites.is_in_world(world, dataclasses.replace(test, name=without_world(test.name))):
        return f"tests/run {test.name}, because tests/suites/worlds/{world} omits it; CI: never; shard: none"
    suite, shares, shard = suites.suite_of(test), suites.ci_shares(test), suites.shard_of(test)
    command = f"tests/run --{suite}" if suite else f"tests/run --world {world}"
    runs = {suites.SHARES: "every run", (): "never"}.get(shares, f"share {', '.join(map(str, shares))}")
    return f"{'tests/run' if suites.is_quick(test) else command}; CI: {runs}; shard: {shard or 'none'}"


def explain(test):
    traits = [f"cost {test.traits.cost}"]
    traits += [f"needs {test.traits.needs}"] if test.traits.needs else []
    traits += ["every CI run"] if test.traits.every_ci_run else []
    print(f"{test.name}\n  declares  {', '.join(traits)} ({test.source})\n  runs in   {describe_places(test)}")
    for world in suites.WORLDS:
        if not suites.world_of(test.name) and suites.is_in_world(world, test):
            repeat = dataclasses.replace(test, name=f"{world}/{test.name}")
            print(f"  repeats   {describe_places(repeat)} (tests/suites/worlds/{world})")


class Times:
    """Keeps each test's last duration in the file test-times of the build directory: name, seconds, CPU seconds."""

    def __init__(self, build):
        self.path, self.lines = os.path.join(build, "test-times"), {}

    def add(self, result):
        self.lines[result.test.name] = f"{result.test.name} {result.seconds:.1f} {result.cpu_seconds:.1f}\n"

    def close(self):
        try:
            with open(self.path, "a+", encoding="utf-8") as file:
                file.seek(0)
                lines = {line.partition(" ")[0]: line for line in file} | self.lines
                file.truncate(0)
                file.writelines(sorted(lines.values()))
        except OSError as error:
            print(f"the tests' times are not recorded: {error}")


class TestRecord:
    """Tests of one build, in the file that a variable names: COVEY_TEST_PASSED has those that need not run again, and
    COVEY_TEST_FAILED collects those that fail."""

    def __init__(self, variable, build):
        self.path, self.build = os.environ.get(variable) or os.devnull, os.path.basename(build)
        with open(self.path, "a+", encoding="utf-8") as file:
            file.seek(0)
            self.lines = set(file)

    def __contains__(self, test):
        return f"{self.build} {test.name}\n" in self.lines

    def add(self, test):
        with open(self.path, "a", encoding="utf-8") as file:
            file.write(f"{self.build} {test.name}\n")


def describe_exception(output):
    """The places and the message of a scenario's first traceback, in one short line each."""
    found = re.search(r"Traceback \(most recent call last\):\n((?: .*\n)+)((?:.+\n?)*)", output)
    if not found:
        return []
    places = re.findall(r'^  File ".*/(.*)", line (\d+)', found.group(1), re.MULTILINE)
    message, half = " | ".join(found.group(2).splitlines()), CAUSE_CHARACTERS // 2
    if len(message) > CAUSE_CHARACTERS:  # a failed command's output is at the end
        message = f"{message[:half]} … {message[-half:]}"
    return [" > ".join(map(":".join, places)), message]


class Report:
    def __init__(self, strict, excuses_conda):
        """`strict`: a skip fails unless suites/allowed-skips lists it, or `excuses_conda` and the test lacks a program
        that only micromamba installs."""
        self.excuses_conda = excuses_conda
        self.allowed_skips = read_patterns("allowed-skips") if strict else ["*"]
        self.passed = 0
        self.skipped = 0
        self.failed = []
        self.causes = []
        self.times = []
        self.group_seconds = collections.Counter()
        self.passed_earlier = 0

    def add_skip(self, name, reason):
        listed = matches(name, self.allowed_skips) or matches(without_world(name), self.allowed_skips)
        if listed or self.excuses_conda and reason.endswith(NEEDS_MICROMAMBA):
            self.skipped += 1
            print(f"skip {name}: {reason}")
        else:
            self.failed.append(name)
            print(f"FAIL {name}: skipped ({reason}), and tests/suites/allowed-skips does not list it")

    def add_failure(self, result):
        self.failed.append(result.test.name)
        limit = "" if result.code is not None else f" (time limit of {result.test.seconds:.0f} s)"
        print(f"FAIL {result.test.name} {result.seconds:.1f}{limit}")
        self.causes += [f"{result.test.name}: {line}" for line in describe_exception(result.output)]
        lines = result.output.splitlines()
        if len(lines) > OUTPUT_HEAD_LINES + OUTPUT_TAIL_LINES:
            lines = lines[:OUTPUT_HEAD_LINES] + ["…"] + lines[-OUTPUT_TAIL_LINES:]
        with tempfile.NamedTemporaryFile("w", encoding="utf-8", prefix="covey-test-output-", delete=False) as file:
            file.write(result.output)
        print(f"  whole output: {file.name}")
        if result.left_behind:
            lines.append(f"left behind: {', '.join(result.left_behind)}")
        for line in lines:
            print(f"  | {line}")

    def add(self, result):
        """Returns whether the test passed."""
        name, failures = result.test.name, len(self.failed)
        self.group_seconds[result.test.group] += result.seconds
        self.times.append((result.seconds, name))
        if result.code == SKIPPED:
            reason = re.search(r"skipped: (.*)", result.output)
            self.add_skip(name, reason.group(1) if reason else "no reason given")
        elif result.code != 0 or result.left_behind:
            self.add_failure(result)
        else:
            self.passed += 1
            print(f"ok   {name} {result.seconds:.1f}")
            # cmocka names a skipped case twice: when it is skipped, and in its summary.
            for case in dict.fromkeys(re.findall(r"^\[  SKIPPED \] (?!.*test\(s\))(.+)$", result.output, re.MULTILINE)):
                self.add_skip(f"{name}:{case}", "a case of this program")
        sys.stdout.flush()
        return result.code == 0 and len(self.failed) == failures

    def finish(self):
        if len(self.times) > SLOWEST_SHOWN:
            slowest = sorted(self.times, reverse=True)[:SLOWEST_SHOWN]
            print("slowest:", ", ".join(f"{name} {seconds:.0f} s" for seconds, name in slowest))
            groups = self.group_seconds.most_common()
            print("time per directory:", ", ".join(f"{group} {seconds:.0f} s" for group, seconds in groups))
        if self.passed_earlier:
            print(f"not repeated: {self.passed_earlier} tests that passed earlier")
        if self.failed:
            print("failed:", *self.failed)
        for line in self.causes:
            print(f"cause: {line}")
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        print(f"{self.passed} passed, {len(self.failed)} failed{skipped}")
        return 0 if self.passed + self.passed_earlier and not self.failed else 1


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=os.path.abspath, help="build directory")
    parser.add_argument("prefixes", nargs="*",
                        help="run only the tests whose names begin with one of these; NAME$ selects only NAME")
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--suite", choices=("quick", "main", "slow", "long", "vm"),
                           help="default: quick, but a prefix selects from all suites")
    selection.add_argument("--only-main", dest="suite", action="store_const", const="main", help="like --suite main")
    selection.add_argument("--ci", type=int, choices=suites.SHARES, help="CI's tests, with this share of the rotation")
    selection.add_argument("--shard", choices=list(suites.shards()), help="the tests of a shard, without its commands")
    parser.add_argument("--world", choices=suites.WORLDS, action="append", default=[],
                        help="adds the tests with that prefix; a world's own build is beside the build directory")
    parser.add_argument("--list", action="store_true", help="only print the names of the selected tests")
    parser.add_argument("--explain", action="store_true", help="only print where the selected tests run, and why")
    options = parser.parse_intermixed_args()
    options.list = options.list or options.explain
    if not (options.prefixes or options.suite or options.ci or options.shard):
        options.suite = "quick"
    return options


def job_count(options, tests):
    """0 lets the scheduler follow the idle CPU time."""
    if os.environ.get("COVEY_TEST_JOBS"):
        return int(os.environ["COVEY_TEST_JOBS"])
    if options.suite == "vm" or os.path.basename(options.build) in TIME_FACTOR:
        return 1
    return VM_SHARD_JOBS if options.shard and all(test.name.startswith("vm/") for test in tests) else 0


def run(options, report):
    passed, failed = TestRecord("COVEY_TEST_PASSED", options.build), TestRecord("COVEY_TEST_FAILED", options.build)
    runnable = []
    for test in select(options):
        if test in passed:
            report.passed_earlier += 1
        elif os.geteuid() != 0 and matches(without_world(test.name), read_patterns("need-root")):
            report.add_skip(test.name, "needs root")
        else:
            runnable.append(test)
    scheduler = Scheduler(job_count(options, runnable))

    def interrupted(number, _):
        scheduler.terminate()
        sys.exit(128 + number)
    signal.signal(signal.SIGTERM, interrupted)
    signal.signal(signal.SIGINT, interrupted)
    with contextlib.closing(Times(options.build)) as times:
        for result in scheduler.run(runnable):
            times.add(result)
            failures = len(report.failed)
            if report.add(result):
                passed.add(result.test)
            elif len(report.failed) > failures:
                failed.add(result.test)


def main():
    options = parse_options()
    os.environ["COVEY_CI_SHARE"] = str(options.ci or "")  # for tests/lint
    compileall.compile_dir(MODULES, quiet=1)  # otherwise every test would compile the harness again
    if options.list:
        for test in sorted(select(options), key=lambda test: test.name):
            if options.explain:
                explain(test)
            else:
                print(test.name)
        return 0
    report = Report(strict=bool(options.shard or os.environ.get("CI")),
                    excuses_conda=not options.shard and not shutil.which("micromamba"))
    with tempfile.TemporaryDirectory(prefix="covey-test-image-") as directory:
        image = os.environ.setdefault("COVEY_TEST_IMAGE", os.path.join(directory, "busybox.tar.gz"))
        if not os.path.exists(image):
            subprocess.run([os.path.join(ROOT, "deploy", "make-busybox-image"), image], check=True,
                           stdout=subprocess.DEVNULL)
        run(options, report)
    return report.finish()


if __name__ == "__main__":
    sys.exit(main())
