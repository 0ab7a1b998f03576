"""Checks that the directories of server/ include each other in one direction only.

The order is the picture in docs/design/architecture.md ("Layers of server/"). A line names a directory, an indented
line names its subdirectories, and a description follows after two spaces. A file may include only its own directory
and those that come later. From `agent` on, nothing may include storage/.
"""
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
SERVER = ROOT / "server"
PICTURE = ROOT / "docs" / "design" / "architecture.md"
NO_DATABASE_FROM = "agent"


def read_order():
    """The directories below server/, from the top layer to the bottom one."""
    found = re.search(r"^## Layers of server/$.*?^```\n(.*?)^```$", PICTURE.read_text(), re.DOTALL | re.MULTILINE)
    if found is None:
        sys.exit(f"layers: {PICTURE} has no picture of server/")
    order, top = [], None
    for line in found.group(1).splitlines():
        names = line.strip().split("  ")[0].split()
        if line.startswith(" "):
            order += [f"{top}/{name}" for name in names]
        elif names:
            top = names[0].rstrip("/")
            order.append(top)
    return order


def directory_of(path):
    return str(path.parent.relative_to(SERVER))


def included(path):
    """The project's files that `path` includes."""
    for name in re.findall(r'^#include "([^"]+)"', path.read_text(), re.MULTILINE):
        yield (path.parent / name).resolve() if (path.parent / name).exists() else ROOT / name


def problems(order):
    sources = sorted(SERVER.rglob("*.[ch]"))
    for directory in sorted({directory_of(path) for path in sources} - set(order)):
        yield f"server/{directory} is missing from the picture"
    for directory in order:
        if not (SERVER / directory).is_dir():
            yield f"the picture lists {directory}, which is not a directory of server/"
    rank = {directory: index for index, directory in enumerate(order)}
    for path in sources:
        own = rank.get(directory_of(path), 0)
        for header in included(path):
            if header.is_relative_to(SERVER):
                upward = rank.get(directory_of(header), own) < own
            else:
                upward = header.is_relative_to(ROOT / "storage") and own >= rank[NO_DATABASE_FROM]
            if upward:
                yield f"{path.relative_to(ROOT)} includes {header.relative_to(ROOT)}, which is in a higher layer"


def main():
    found = list(problems(read_order()))
    for problem in found:
        print(f"layers: error: {problem}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
