"""Checks the C files named on standard input for wrong include guards, and for functions that nothing uses.

The compiler reports unused static functions. This finds the others by name, so a test counts as a user.
"""
import re
import subprocess
import sys
from pathlib import Path

COMMENT_OR_STRING = re.compile(r"""/\*.*?\*/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])'""", re.DOTALL)
DEFINITION = re.compile(r"^(?!static)\w[\w *]*?\b(\w+)\([^;{}]*\)\n\{", re.MULTILINE)
# The start of a declaration or a definition, up to its name.
DECLARATOR = re.compile(r"^\w+ [\w *]*?\b\w+(?=[(;])", re.MULTILINE)
# The C runtime, the linker, the sanitizers and OpenSSL call these.
CALLED_FROM_OUTSIDE = re.compile(r"main|__\w+|SSL_CTX_set_client_CA_list")


def code_of(path):
    return COMMENT_OR_STRING.sub("", Path(path).read_text(encoding="utf-8"))


def guard_problems(headers):
    """A guard is COVEY, some of the directories of the header in their order, and the header's name."""
    owners = {}
    for path in headers:
        full = "COVEY_" + re.sub(r"\W", "_", path).upper()
        found = re.search(r"^#ifndef (\w+)\n#define \1$", code_of(path), re.MULTILINE)
        guard, words = found.group(1) if found else "", iter(full.split("_"))
        if not guard.endswith(Path(path).name.replace(".", "_").upper()) or \
                not all(word in words for word in guard.split("_")) or owners.setdefault(guard, path) != path:
            yield f"{path}: the include guard must be unique and match the path, such as {full}"


def unused_functions(sources):
    tracked = subprocess.run(["git", "ls-files", "*.c", "*.h", "*.inc"], capture_output=True, text=True, check=True)
    used = set()
    for path in filter(Path.exists, map(Path, tracked.stdout.splitlines())):
        used.update(re.findall(r"\w+", DECLARATOR.sub("", code_of(path))))
    for path in sources:
        for name in DEFINITION.findall(code_of(path)):
            if name not in used and not CALLED_FROM_OUTSIDE.fullmatch(name):
                yield f"{path}: nothing uses {name}()"


def main():
    paths = sys.stdin.read().split()
    found = [*guard_problems(path for path in paths if path.endswith(".h")),
             *unused_functions(path for path in paths if path.endswith(".c") and not path.startswith("tests/"))]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
