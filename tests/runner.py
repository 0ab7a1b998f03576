"""Selects tests, runs them and reports the results. tests/run builds first and then calls this program.

Test names are unit/DIRECTORY/NOUN, lint/PART, cluster/NAME, compat/NAME, vm/NAME, and a world followed by one.
The exit status is 0 only if at least one test passed and none failed. A failed test is never repeated.
"""
import argparse
import collections
import compileall
import concurrent.futures
import dataclasses
import fnmatch
import functools
import glob
import json
import os
import re
import signal
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(HERE)
MODULES = [os.path.join(HERE, "lib")]
sys.path[:0] = MODULES
sys.dont_write_bytecode = True
from scheduler import Scheduler, Test  # noqa: E402

UNIT_SECONDS = 180
LINT_SECONDS = 3600  # linters run at the lowest priority
OUTPUT_HEAD_LINES = 40
OUTPUT_TAIL_LINES = 80
SLOWEST_SHOWN = 10
CAUSE_CHARACTERS = 400
SKIPPED = 77  # exit status of a scenario
TIME_FACTOR = {"asan": 4, "tsan": 8, "arm64": 8, "coverage": 2, "timers": 6}  # of time limits, by build or world
OWN_BUILDS = ("debian13", "asan", "tsan")
WORLDS = ("single", "timers", "names", *OWN_BUILDS)


@functools.cache
def read_patterns(name):
    """The shell patterns in a file of tests/suites, one per line."""
    with open(os.path.join(HERE, "suites", name), encoding="utf-8") as file:
        return [line.split("#")[0].strip() for line in file if line.split("#")[0].strip()]


def matches(name, patterns):
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def environment():
    suppressions = os.path.join(HERE, "tsan.supp")
    defaults = {"TSAN_OPTIONS": f"suppressions={suppressions}:second_deadlock_stack=1:ignore_noninstrumented_modules=1",
                "LSAN_OPTIONS": f"suppressions={os.path.join(HERE, 'lsan.supp')}:print_suppressions=0",
                "UBSAN_OPTIONS": "print_stacktrace=1:halt_on_error=1"}
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin"  # On Debian, only root's PATH has it.
    return defaults | dict(os.environ, PATH=path, PYTHONPATH=os.pathsep.join(MODULES), PYTHONDONTWRITEBYTECODE="1")


def unit_tests(build):
    listing = subprocess.run(["ctest", "--test-dir", build, "--show-only=json-v1"], capture_output=True, text=True,
                             check=False)
    if listing.returncode:
        sys.exit(f"runner: ctest cannot list the unit tests:\n{listing.stdout}{listing.stderr}")
    tests = []
    for one in json.loads(listing.stdout)["tests"]:
        properties = {item["name"]: item["value"] for item in one.get("properties", [])}
        program = one.get("command") or ["/nonexistent/not-built"]
        tests.append(Test(f"unit/{one['name']}", properties.get("TIMEOUT", UNIT_SECONDS),
                          [sys.executable, os.path.join(HERE, "lib", "user_host.py"), *program],
                          properties.get("WORKING_DIRECTORY", build), environment(), group="unit"))
    return tests


def scenarios_of_file(path, prefixes):
    directory = os.path.relpath(path, HERE).split(os.sep)[0]
    with open(path, encoding="utf-8") as file:
        source = file.read()
    functions = re.findall(r"^def (\w+)", source, re.MULTILINE)
    runs_tests = re.search(r"^\s*(harness\.)?main\(\)$", source, re.MULTILINE)
    if not runs_tests or not any(f"{directory}/{name}".startswith(prefixes) for name in functions):
        return []
    command = [sys.executable, path]
    listing = subprocess.run([*command, "--list"], capture_output=True, text=True, check=False, env=environment(),
                             timeout=120)
    if listing.returncode:
        sys.exit(f"runner: cannot list the tests of {path}:\n{listing.stderr}")
    return [Test(f"{directory}/{name}", float(seconds), [*command, name], HERE, environment(), alone=bool(alone),
                 group=os.path.relpath(os.path.dirname(path), HERE))
            for name, seconds, *alone in map(str.split, listing.stdout.splitlines())]


def scenario_tests(prefixes):
    paths = [path for directory in ("cluster", "compat", "vm")
             for path in sorted(glob.glob(os.path.join(HERE, directory, "**", "*.py"), recursive=True))]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        return [test for tests in pool.map(lambda path: scenarios_of_file(path, prefixes), paths) for test in tests]


def lint_tests(build):
    return [Test(f"lint/{part}", LINT_SECONDS, [os.path.join(HERE, "lint"), part, build], HERE, environment(),
                 group="lint")
            for part in ("format", "tidy", "python", "ui", "errors", "style", "layers", "docs")]


def without_world(name):
    world, _, rest = name.partition("/")
    return rest if world in WORLDS else name


def world_patterns(world, kind):
    """The patterns of suites/worlds/WORLD that follow the word `kind`, such as ci, all or except."""
    return [line.split()[1] for line in read_patterns(f"worlds/{world}") if line.split()[0] == kind]


def world_tests(world, build, scenarios, named):
    """The tests that suites/worlds/WORLD selects, and any other whose whole name is in `named`."""
    variables = {"COVEY_WORLD": world}
    if world in OWN_BUILDS:
        build = os.path.join(os.path.dirname(build), world)
        variables["COVEY_PREFIX"] = os.path.join(build, "stage")
    launcher = [os.path.join(HERE, "lib", "on-debian13")] if world == "debian13" else []
    included, excluded = world_patterns(world, "ci") + world_patterns(world, "all"), world_patterns(world, "except")

    def environment_of(test):
        in_default = matches(test.name, world_patterns(world, "default-project"))
        return test.environment | variables | ({"COVEY_DEFAULT_PROJECT": "1"} if in_default else {})
    return [dataclasses.replace(test, name=f"{world}/{test.name}", seconds=test.seconds * TIME_FACTOR.get(world, 1),
                                command=launcher + test.command, environment=environment_of(test), group=world)
            for test in unit_tests(build) + scenarios
            if f"{world}/{test.name}" in named or matches(test.name, included) and not matches(test.name, excluded)]


def suite_of(name):
    world, _, rest = name.partition("/")
    if world in WORLDS:
        return "slow" if matches(rest, world_patterns(world, "ci")) else None
    if matches(name, read_patterns("by-name")):
        return "long"
    if name.startswith("vm/") and not name.startswith("vm/ci_"):
        return "vm"
    return "slow" if name.startswith("vm/") or matches(name, read_patterns("slow")) else "main"


def select(options):
    prefixes = tuple(options.prefixes) or ("",)
    named = [prefix.removesuffix("$") for prefix in prefixes]
    scenarios = scenario_tests(tuple(map(without_world, named)))
    tests = unit_tests(options.build) + lint_tests(options.build) + scenarios
    for test in tests:
        test.seconds *= TIME_FACTOR.get(os.path.basename(options.build), 1)
    for world in options.world:
        tests += world_tests(world, options.build, scenarios, named)
    names = [test.name for test in tests]
    duplicates = sorted({name for name in names if names.count(name) > 1})
    if duplicates:
        sys.exit(f"runner: more than one test is named {', '.join(duplicates)}")
    for prefix in prefixes:
        if not any(f"{name}$".startswith(prefix) for name in names):
            sys.exit(f"runner: no test has a name that begins with {prefix}")
    tests = [test for test in tests if f"{test.name}$".startswith(prefixes)]
    if options.suite == "vm":
        tests = [test for test in tests if test.name.startswith("vm/")]
    elif options.suite != "main" or not options.prefixes or options.only_main:
        tests = [test for test in tests if suite_of(test.name) == options.suite]
    background = read_patterns("background")
    for test in tests:
        test.background = matches(test.name, background)
    # A long test that starts last would run on an otherwise idle machine.
    return sorted(tests, key=lambda test: -test.seconds)


class PassedTests:
    """The tests of one build that need not run again, in the file that COVEY_TEST_PASSED names."""

    def __init__(self, build):
        self.path, self.build = os.environ.get("COVEY_TEST_PASSED") or os.devnull, os.path.basename(build)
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
    def __init__(self, strict):
        self.allowed_skips = read_patterns("allowed-skips") if strict else ["*"]
        self.passed = 0
        self.skipped = 0
        self.failed = []
        self.causes = []
        self.times = []
        self.group_seconds = collections.Counter()
        self.passed_earlier = 0

    def add_skip(self, name, reason):
        if matches(name, self.allowed_skips) or matches(without_world(name), self.allowed_skips):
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


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=os.path.abspath, help="build directory")
    parser.add_argument("prefixes", nargs="*",
                        help="run only the tests whose names begin with one of these; NAME$ selects only NAME")
    parser.add_argument("--suite", choices=("main", "slow", "long", "vm"), default="main")
    parser.add_argument("--only-main", action="store_true", help="leave out slow tests that a prefix names")
    parser.add_argument("--world", choices=WORLDS, action="append", default=[],
                        help="adds the tests with that prefix; a world's own build is beside the build directory")
    options = parser.parse_intermixed_args()
    jobs = int(os.environ.get("COVEY_TEST_JOBS") or 0)
    if options.suite == "vm" or os.path.basename(options.build) in TIME_FACTOR:
        jobs = jobs or 1
    scheduler = Scheduler(jobs)

    def interrupted(number, _):
        scheduler.terminate()
        sys.exit(128 + number)
    signal.signal(signal.SIGTERM, interrupted)
    signal.signal(signal.SIGINT, interrupted)

    for directory in MODULES:  # otherwise every test would compile the harness again
        compileall.compile_dir(directory, quiet=1)
    report = Report(strict=bool(os.environ.get("CI")))
    with tempfile.TemporaryDirectory(prefix="covey-test-image-") as directory:
        image = os.environ.setdefault("COVEY_TEST_IMAGE", os.path.join(directory, "busybox.tar.gz"))
        if not os.path.exists(image):
            subprocess.run([os.path.join(ROOT, "deploy", "make-busybox-image"), image], check=True,
                           stdout=subprocess.DEVNULL)
        passed, runnable = PassedTests(options.build), []
        for test in select(options):
            if test in passed:
                report.passed_earlier += 1
            elif os.geteuid() != 0 and matches(without_world(test.name), read_patterns("need-root")):
                report.add_skip(test.name, "needs root")
            else:
                runnable.append(test)
        for result in scheduler.run(runnable):
            if report.add(result):
                passed.add(result.test)
    return report.finish()


if __name__ == "__main__":
    sys.exit(main())
