"""Checks that suites/key-effects names a test for every key and device option that protects or limits something."""
import pathlib
import re
import sys

TESTS = pathlib.Path(__file__).parent.parent
LIST = "tests/suites/key-effects"
PROTECTIVE = re.compile(r"limits\.|security\.(?!.*logged)|restricted|readonly|^(volume\.)?size$|max_\w*size|bwlimit"
                        r"|raw\.(apparmor|idmap|seccomp)|authentication|trust|allowed|audience|token_expiry|encrypt"
                        r"|firewall|hidden_flags|peers\.\*\.(key|password)")


def reference():
    """Yields SECTION:KEY for each key of the configuration reference that is neither ignored nor refused."""
    section = ""
    for line in (TESTS.parent / "docs/guide/configuration.md").read_text(encoding="utf-8").splitlines():
        if line.startswith("#"):
            section = line.split()[-1].lower()
        elif (row := re.match(r"\| `([^`]+)` \|", line)) and "| never |" not in line:
            yield f"{section}:{row[1]}"


def listed():
    """Maps each key of the list to its test's path."""
    tests, path = {}, None
    for line in (TESTS.parent / LIST).read_text(encoding="utf-8").splitlines():
        words = line.partition("#")[0].split()
        if line.startswith(" "):
            tests |= dict.fromkeys(words, path)
        elif words:
            path = words[0]
    return tests


def problems():
    keys, tests = list(reference()), listed()
    for key in keys:
        if PROTECTIVE.search(key.partition(":")[2]) and key not in tests:
            yield f"{key} protects or limits something; write a test of its effect, and add it to {LIST}"
    for key, path in tests.items():
        ending = re.split("[:.]", key.removesuffix(".*"))[-1]  # tests compose the names of keys
        if key not in keys:
            yield f"{LIST}: the configuration reference has no {key}"
        elif not (TESTS / path).is_file() or ending not in (TESTS / path).read_text(encoding="utf-8"):
            yield f"{LIST}: tests/{path} does not mention {key}"


if __name__ == "__main__":
    sys.exit("\n".join(problems()) or None)
