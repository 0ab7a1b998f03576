#!/usr/bin/python3
"""Checks that the folders of server/ include each other in one direction only.

The order is the picture in docs/design/architecture.md ("Layers of server/"): a folder may include what
stands on a lower line, or further right on its own. Those from `host` on know no database: nothing of storage/.
"""
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PICTURE = ROOT / "docs" / "design" / "architecture.md"
NO_DATABASE_FROM = "host"


def read_order() -> list[str]:
    """The folders from the roof to the ground."""
    text = PICTURE.read_text()
    found = re.search(r"^## Layers of server/$.*?^```\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
    if found is None:
        sys.exit(f"house: {PICTURE} has no picture of server/")
    return [folder for line in found.group(1).splitlines() for folder in line.split("  ")[0].split()]


def included(path: Path) -> list[str]:
    """What the file includes by a quoted name, from the root of the project."""
    names = re.findall(r'^#include "([^"]+)"', path.read_text(), re.MULTILINE)
    local = [str((path.parent / name).relative_to(ROOT)) if (path.parent / name).exists() else name for name in names]
    return [name for name in local if name.startswith(("server/", "storage/"))]


def main() -> int:
    order = read_order()
    folders = {path.name for path in (ROOT / "server").iterdir() if path.is_dir()}
    wrong = [f"server/{folder} is missing in the picture" for folder in sorted(folders - set(order))]
    wrong += [f"{folder} of the picture is no folder of server/" for folder in order if folder not in folders]
    for path in sorted((ROOT / "server").rglob("*.[ch]")):
        own = path.relative_to(ROOT).parts[1]
        for name in included(path) if own in order else []:
            parts = name.split("/")
            if parts[0] == "storage":
                up = order.index(own) >= order.index(NO_DATABASE_FROM)
            else:
                up = parts[1] not in order or order.index(parts[1]) < order.index(own)
            if up:
                wrong.append(f'{path.relative_to(ROOT)} includes "{name}", which stands above server/{own}')
    for line in wrong:
        print(f"house: error: {line}")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
