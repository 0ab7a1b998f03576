"""Checks that every test runs in CI or in a shard of the release check, and that tests/suites names what exists.

Usage: lint_suites.py BUILD_DIRECTORY"""
import fnmatch
import os
import re
import sys

import suites
from discovery import SCENARIO_DIRECTORIES, find_tests

TESTS = suites.DIRECTORY.parent
PROGRAM_DIRECTORIES = ("fuzz", "history", "portability", "sim", "soak", "upgrade")
SCENARIO = re.compile(r"^@(?:test|scenario)\(.*\n(?:@.*\n)*def (\w+)", re.MULTILINE)


def programs():
    """The tests that are started as commands."""
    return [path for directory in PROGRAM_DIRECTORIES for path in sorted((TESTS / directory).glob("*"))
            if path.is_file() and not path.suffix and os.access(path, os.X_OK)]


def placement_errors(names):
    for name in names:
        share, shard = suites.ci_share(name), suites.shard_of(name)
        if share is None and shard is None:
            yield f"{name} runs neither in CI nor in a shard; add it to tests/suites/shards"
        elif share is not None and share not in (suites.ALWAYS, *suites.SHARES):
            yield f"{name} is in share {share} of CI, which does not exist"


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


def stale_line_errors(names):
    lists = {file: suites.read_patterns(file) for file in ("quick", "slow", "by-name")}
    for file in ("ci", "shards"):
        lists[file] = [line for section in suites.read_sections(file).values() for line in section.patterns]
    for world in suites.WORLDS:
        lists[f"worlds/{world}"] = [line.split()[1] for line in suites.read_patterns(f"worlds/{world}")]
    for file, lines in lists.items():
        for line in lines:
            if not any(suites.line_matches(name, line) for name in fnmatch.filter(names, line.split()[-1])):
                yield f"tests/suites/{file}: no test matches {line}"
    for name in suites.read_patterns("quick"):
        if suites.suite_of(name) != "main":
            yield f"tests/suites/quick: {name} is not in the main suite"


def record_errors():
    if sorted(line.split()[0] for line in suites.read_patterns("passed")) != sorted(suites.shards()):
        yield "tests/suites/passed must have one line for each shard; that of a new shard is `NAME - -`"


def main():
    names = sorted(test.name for test in find_tests(os.path.abspath(sys.argv[1]), suites.WORLDS, [""], True))
    errors = [*placement_errors(names), *program_errors(), *unlisted_errors(names), *stale_line_errors(names),
              *record_errors()]
    for error in errors:
        print(error)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
