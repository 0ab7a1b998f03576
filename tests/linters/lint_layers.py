"""Checks that the files of server/, client/ and gateway/ include each other in one direction only.

The order is in the pictures of docs/design/architecture.md ("Layers of server/" and so on). A line names layers, a line
that is indented further names the layers inside the last one, and a description follows after two spaces. A layer is a
directory, a file, a name that stands for its .c and .h file, or `*.c` or `*.h` for a directory's other files of that
kind. `DIRECTORY/**` includes the subdirectories. A file may include only its own layer and those that come later. From
`agent` on, nothing may include storage/.
"""
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
PICTURE = ROOT / "docs" / "design" / "architecture.md"
NO_DATABASE_FROM = "server/agent"
# What each tree may include from other trees, apart from proto/.
IMPORTS = {"server": ("storage/",),
           "client": ("server/model/", "server/lib/migration/", "server/lib/yaml/",
                      "server/helpers/download/download.h", "server/helpers/download/cipher.h"),
           "gateway": ()}
# The first file is in tests/lint.old.
EXCEPTIONS = {("client/cli/core/remote.c", "client/cli/commands/commands.h")}


def read_order(tree):
    """The layers of a tree, from the top one to the bottom one."""
    found = re.search(rf"^## Layers of {tree}/$.*?^```\n(.*?)^```$", PICTURE.read_text(), re.DOTALL | re.MULTILINE)
    if found is None:
        sys.exit(f"layers: {PICTURE} has no picture of {tree}/")
    order, parents = [], []
    for line in found.group(1).splitlines():
        depth = (len(line) - len(line.lstrip())) // 2
        names = [name.rstrip("/") for name in line.strip().split("  ")[0].split()]
        order += ["/".join([tree, *parents[:depth], name]) for name in names]
        parents[depth:] = names[-1:]
    return order


def layer_of(path, order):
    module = [path.with_suffix("")] if not (ROOT / path.with_suffix("")).is_dir() else []
    candidates = map(str, [path, *module, path.with_name(f"*{path.suffix}"), *(one / "**" for one in path.parents)])
    return next((name for name in candidates if name in order), str(path.parent))


def included(path):
    """The project's files that `path` includes, without generated ones."""
    for name in re.findall(r'^#include "([^"]+)"', (ROOT / path).read_text(), re.MULTILINE):
        header = next(filter(Path.exists, [ROOT / path.parent / name, ROOT / name]), None)
        if header is not None:
            yield header.resolve().relative_to(ROOT)


def problems(tree):
    order = read_order(tree)
    rank = {layer: index for index, layer in enumerate(order)}
    sources = sorted(path.relative_to(ROOT) for path in (ROOT / tree).rglob("*.[ch]")
                     if "node_modules" not in path.parts)
    layers = {path: layer_of(path, order) for path in sources}
    for layer in sorted(set(layers.values()) - set(order)):
        yield f"{layer} has files that are missing from the picture"
    for layer in order:
        if layer not in layers.values() and not (ROOT / layer).is_dir():
            yield f"the picture lists {layer}, which does not exist"
    for path in sources:
        own = rank.get(layers[path], 0)
        for header in included(path):
            if header.parts[0] == tree:
                refused = rank.get(layer_of(header, order), own) < own
            elif header.parts[0] == "storage" and own >= rank.get(NO_DATABASE_FROM, len(order)):
                refused = True
            else:
                refused = not str(header).startswith(("proto/", *IMPORTS[tree]))
            if refused and (str(path), str(header)) not in EXCEPTIONS:
                yield f"{path} includes {header}, which is not in a lower layer"


def main():
    found = [problem for tree in IMPORTS for problem in problems(tree)]
    for problem in found:
        print(f"layers: error: {problem}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
