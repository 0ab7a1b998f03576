"""Finds the tests of this tree: a build's unit tests, the linters, the scenarios, and their repeats in worlds."""
import collections
import concurrent.futures
import dataclasses
import glob
import json
import os
import re
import subprocess
import sys

from scheduler import Test
from suites import OWN_BUILDS, Traits, is_in_world, matches, without_world, world_patterns

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
MODULES = os.path.join(TESTS, "lib")
SCENARIO_DIRECTORIES = ("cluster", "compat", "vm")
LINTERS = ("format", "tidy", "python", "ui", "api", "errors", "style", "layers", "docs", "site", "suites")
SLOW_LINTERS = ("tidy", "errors")
UNIT_SECONDS = 180
LINT_SECONDS = 3600  # linters run at the lowest priority
TIME_FACTOR = {"asan": 4, "tsan": 8, "arm64": 8, "coverage": 2, "timers": 6}  # of time limits, by build or world


def environment():
    suppressions = os.path.join(TESTS, "tsan.supp")
    leaks = os.path.join(TESTS, "lsan.supp")
    defaults = {"TSAN_OPTIONS": f"suppressions={suppressions}:second_deadlock_stack=1:ignore_noninstrumented_modules=1",
                "LSAN_OPTIONS": f"suppressions={leaks}:print_suppressions=0",
                "UBSAN_OPTIONS": "print_stacktrace=1:halt_on_error=1"}
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin"  # On Debian, only root's PATH has it.
    return defaults | dict(os.environ, PATH=path, PYTHONPATH=MODULES, PYTHONDONTWRITEBYTECODE="1")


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
                          [sys.executable, os.path.join(TESTS, "lib", "user_host.py"), *program],
                          properties.get("WORKING_DIRECTORY", build), environment(), group="unit",
                          traits=Traits("quick"), source=f"tests/unit/{one['name']}_test.c"))
    return tests


def names_cost(source, cost):
    """Whether a file may have a scenario of this cost. `tests/lint suites` checks that this overlooks none."""
    return bool(re.search(rf"cost *= *['\"]{cost}", source, re.IGNORECASE))


def scenarios_of_file(path, prefixes, cost):
    directory = os.path.relpath(path, TESTS).split(os.sep)[0]
    with open(path, encoding="utf-8") as file:
        source = file.read()
    functions = re.findall(r"^def (\w+)", source, re.MULTILINE)
    runs_tests = re.search(r"^\s*(harness\.)?main\(\)$", source, re.MULTILINE)
    if not runs_tests or not any(f"{directory}/{name}$".startswith(prefixes) for name in functions):
        return []
    if cost and not names_cost(source, cost):
        return []
    command = [sys.executable, path]
    listing = subprocess.run([*command, "--list"], capture_output=True, text=True, check=False, env=environment(),
                             timeout=120)
    if listing.returncode:
        sys.exit(f"runner: cannot list the tests of {path}:\n{listing.stderr}")
    return [Test(f"{directory}/{one['name']}", one["seconds"], [*command, one["name"]], TESTS, environment(),
                 alone=one["alone"], group=os.path.relpath(os.path.dirname(path), TESTS),
                 traits=Traits(**one["traits"]), source=os.path.relpath(path, os.path.dirname(TESTS)))
            for one in map(json.loads, listing.stdout.splitlines())]


def scenario_tests(prefixes, cost):
    paths = [path for directory in SCENARIO_DIRECTORIES
             for path in sorted(glob.glob(os.path.join(TESTS, directory, "**", "*.py"), recursive=True))]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        files = pool.map(lambda path: scenarios_of_file(path, prefixes, cost), paths)
        return [test for tests in files for test in tests]


def lint_tests(build):
    """Linters only compute, so they run in the background, on the CPU time that scenarios leave."""
    return [Test(f"lint/{part}", LINT_SECONDS, [os.path.join(TESTS, "lint"), part, build], TESTS, environment(),
                 background=True, group="lint", source="tests/lib/discovery.py",
                 traits=Traits("slow" if part in SLOW_LINTERS else "usual", every_ci_run=True))
            for part in LINTERS]


def world_tests(world, build, scenarios, named, for_listing):
    """The tests that suites/worlds/WORLD selects, and any other whose whole name is in `named`."""
    variables = {"COVEY_WORLD": world}
    if world in OWN_BUILDS:
        own_build = os.path.join(os.path.dirname(build), world)
        variables["COVEY_PREFIX"] = os.path.join(own_build, "stage")
        if os.path.isdir(own_build) or not for_listing:
            build = own_build
    launcher = [os.path.join(TESTS, "lib", "on-debian13")] if world == "debian13" else []

    def environment_of(test):
        in_default = matches(test.name, world_patterns(world, "default-project"))
        return test.environment | variables | ({"COVEY_DEFAULT_PROJECT": "1"} if in_default else {})
    return [dataclasses.replace(test, name=f"{world}/{test.name}", seconds=test.seconds * TIME_FACTOR.get(world, 1),
                                command=launcher + test.command, environment=environment_of(test), group=world)
            for test in unit_tests(build) + scenarios
            if f"{world}/{test.name}" in named or is_in_world(world, test)]


def find_tests(build, worlds, prefixes, for_listing=False, cost=None):
    """At least the tests whose names, followed by `$`, begin with a prefix, and that declare `cost` if it is given.
    Other files are not loaded, as they may need further packages. With `for_listing`, the unit tests of `build` stand
    in for those of an unbuilt world."""
    names = [prefix.removesuffix("$") for prefix in prefixes]
    scenarios = scenario_tests(tuple(map(without_world, prefixes)), cost)
    tests = unit_tests(build) + lint_tests(build) + scenarios
    for test in tests:
        test.seconds *= TIME_FACTOR.get(os.path.basename(build), 1)
    for world in worlds:
        tests += world_tests(world, build, scenarios, names, for_listing)
    duplicates = sorted(name for name, count in collections.Counter(test.name for test in tests).items() if count > 1)
    if duplicates:
        sys.exit(f"runner: more than one test is named {', '.join(duplicates)}")
    return tests
