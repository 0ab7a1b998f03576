"""Checks the files named on standard input for lines over 120 columns, and C files for chained status assignments."""
import re
import sys

COLUMNS_MAX = 120
# `status = status == STATUS_OK ? next() : status`, `rc = rc ? rc : next()`,
# `return status == STATUS_OK && wanted ? next() : status` and their variants.
CHAIN = re.compile(r"\b(?P<name>status|rc)\s*=\s*\(?\s*!?(?P=name)\s*(?:[=!]=|\?|&&|\|\|)"
                   r"|\breturn\s+(?:(?P<tested>status|rc)\s*==\s*(?:STATUS_OK|0)\s*(?:&&[^;?]*)?\?"
                   r"[^;]*:\s*(?P=tested)\s*;"
                   r"|(?P<failed>status|rc)\s*(?:!=\s*(?:STATUS_OK|0)\s*)?\?\s*(?P=failed)\s*:)")


def problems(path):
    with open(path, encoding="utf-8") as file:
        text = file.read()
    for number, line in enumerate(text.splitlines(), 1):
        if len(line) > COLUMNS_MAX:
            yield f"{path}:{number}: the line has {len(line)} columns; the limit is {COLUMNS_MAX}"
    if path.endswith((".c", ".h")):
        for chain in CHAIN.finditer(text):
            number = text.count("\n", 0, chain.start()) + 1
            yield f"{path}:{number}: chained status; check the status and return early"


def main():
    found = [problem for path in sys.stdin.read().split() for problem in problems(path)]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
