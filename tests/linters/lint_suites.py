"""Checks that every test runs in CI or in a shard of the release check, and that tests/suites names what exists.

Usage: lint_suites.py BUILD_DIRECTORY"""
import fnmatch
import os
import re
import sys

import suites
from discovery import SCENARIO_DIRECTORIES, find_tests, names_cost

TESTS = suites.DIRECTORY.parent
PROGRAM_DIRECTORIES = ("fuzz", "history", "portability", "sim", "soak", "upgrade")
SCENARIO = re.compile(r"^@(?:test|scenario)\(.*\n(?:[@ )].*\n)*def (\w+)", re.MULTILINE)


def programs():
    """The tests that are started as commands."""
    return [path for directory in PROGRAM_DIRECTORIES for path in sorted((TESTS / directory).glob("*"))
            if path.is_file() and not path.suffix and os.access(path, os.X_OK)]


def placement_errors(tests):
    for test in tests:
        if suites.is_quick(test) and not test.name.startswith("unit/") and \
                not names_cost((TESTS.parent / test.source).read_text(encoding="utf-8"), "quick"):
            yield f'{test.source}: plain tests/run finds {test.name} only if the file has the text cost="quick"'
        if suites.ci_shares(test) != suites.SHARES and suites.shard_of(test) is None:
            world = suites.world_of(test.name)
            line = f"world {world}" if world else f"needs {test.traits.needs or 'nothing'}"
            yield f"{test.name} is in no shard, because tests/suites/shards has no line `{line}`"


def program_errors():
    started = {TESTS.parent / command.split()[0] for shard in suites.shards().values() for command in shard.commands}
    for path in programs():
        if path not in started:
            yield f"no shard in tests/suites/shards runs {path.relative_to(TESTS.parent)}"
    for path in sorted(started):
        if not os.access(path, os.X_OK):
            yield f"tests/suites/shards: {path.relative_to(TESTS.parent)} is not a program"


def unlisted_errors(names):
    """Tests that the runner cannot find. A scenario outside its directories needs a program that starts it."""
    for path in sorted((TESTS / "unit").rglob("*_test.c")):
        if str(path.relative_to(TESTS)).removesuffix("_test.c") not in names:
            yield f"{path.relative_to(TESTS.parent)} is not registered with covey_unit_test"
    starters = "".join(path.read_text(encoding="utf-8") for path in programs() + sorted((TESTS / "vm").glob("*.py")))
    for path in sorted(TESTS.rglob("*.py")):
        directory = path.relative_to(TESTS).parts[0]
        for function in SCENARIO.findall(path.read_text(encoding="utf-8")):
            if directory in SCENARIO_DIRECTORIES:
                runs = f"{directory}/{function}" in names
            else:
                runs = re.search(rf'["/]{re.escape(path.name)}', starters)
            if not runs:
                yield f"{path.relative_to(TESTS.parent)}: nothing runs the scenario {function}"


def stale_line_errors(tests):
    names = [test.name for test in tests]
    for world in suites.WORLDS:
        for line in suites.read_patterns(f"worlds/{world}"):
            if not fnmatch.filter(names, line.split()[1]):
                yield f"tests/suites/worlds/{world}: no test matches {line}"
    taken = {(suites.world_of(test.name), need) for test in tests for need in (test.traits.needs, None)}
    for name, shard in suites.shards().items():
        for world, need in shard.takes:
            if (world, need) not in taken:
                yield f"tests/suites/shards: no test matches a line of {name} (world {world}, needs {need})"


def record_errors():
    if sorted(line.split()[0] for line in suites.read_patterns("passed")) != sorted(suites.shards()):
        yield "tests/suites/passed must have one line for each shard; that of a new shard is `NAME - -`"


def main():
    tests = sorted(find_tests(os.path.abspath(sys.argv[1]), suites.WORLDS, [""], True), key=lambda test: test.name)
    errors = [*placement_errors(tests), *program_errors(), *unlisted_errors({test.name for test in tests}),
              *stale_line_errors(tests), *record_errors()]
    for error in errors:
        print(error)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
