"""Checks that no advice has a hand-written covey command, which would lack its action (server/model/advice.h).

Run it in the root of a tree.
"""
import pathlib
import re
import sys

from lint_warnings import blank

CALL = re.compile(r"\b(?:advise|last_resort|PLAIN_ADVICE)\(")
KINDS = pathlib.Path("server/model/conditions.c")  # all its texts are advice
COMMAND = re.compile(r'\\"(?:"\s*")?covey(?:"\s*")? ')


def calls(source):
    """The start and the end of each call that makes advice."""
    code = blank(source, strings=True)
    for call in CALL.finditer(code):
        depth, end = 1, call.end()
        while depth:
            depth += {"(": 1, ")": -1}.get(code[end], 0)
            end += 1
        yield call.start(), end


def main():
    faults = set()
    for path in pathlib.Path("server").rglob("*.[ch]"):
        source = blank(path.read_text(encoding="utf-8"), strings=False)
        for start, end in [(0, len(source))] if path == KINDS else calls(source):
            for command in COMMAND.finditer(source, start, end):
                line = source.count("\n", 0, command.start()) + 1
                faults.add(f"{path}:{line}: write this command as an action; see server/model/advice.h")
    sys.exit("\n".join(sorted(faults)) or None)


main()
