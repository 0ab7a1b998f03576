"""Writes files as the table `ui_files` of gateway/ui_files.h. Usage: embed.py OUTPUT.c FILE…"""
import hashlib
import sys
from pathlib import Path

CONTENT_TYPES = {".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8",
                 ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}
BYTES_PER_LINE = 1024


def string_literal(data: bytes) -> str:
    escapes = [f"\\{byte:03o}" for byte in range(256)]
    return "\n".join('"' + "".join(escapes[byte] for byte in data[start:start + BYTES_PER_LINE]) + '"'
                     for start in range(0, len(data), BYTES_PER_LINE))


def table_row(path: Path) -> str:
    data = path.read_bytes()
    etag = hashlib.sha256(data).hexdigest()[:32]
    return (f'{{"{path.name}", "{CONTENT_TYPES[path.suffix]}", "\\"{etag}\\"",\n'
            f"(const unsigned char *){string_literal(data)}, {len(data)}}},\n")


def main() -> None:
    rows = "".join(table_row(Path(name)) for name in sys.argv[2:])
    table = f"const struct ui_file ui_files[] = {{\n{rows}{{0}}}};\n"
    Path(sys.argv[1]).write_text('#include "gateway/ui_files.h"\n' + table)


if __name__ == "__main__":
    main()
