"""Writes files as the table `ui_files` of gateway/ui_files.h. Usage: embed.py OUTPUT.c FILE…"""
import hashlib
import sys
from pathlib import Path

CONTENT_TYPES = {".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8",
                 ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}


def table_row(path: Path) -> str:
    data = path.read_bytes()
    etag = hashlib.sha256(data).hexdigest()[:32]
    return (f'{{"{path.name}", "{CONTENT_TYPES[path.suffix]}", "\\"{etag}\\"",\n'
            f'(const unsigned char[]){{\n#embed "{path}"\n}}, {len(data)}}},\n')


def main() -> None:
    rows = "".join(table_row(Path(name)) for name in sys.argv[2:])
    table = f"const struct ui_file ui_files[] = {{\n{rows}{{0}}}};\n"
    Path(sys.argv[1]).write_text('#include "gateway/ui_files.h"\n' + table)


if __name__ == "__main__":
    main()
