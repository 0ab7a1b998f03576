"""Packs a directory that has a .dist-info directory into a wheel. Usage: make_wheel.py DIRECTORY WHEEL

The same files and SOURCE_DATE_EPOCH give the same wheel."""
import base64
import hashlib
import os
import sys
import time
import zipfile
from pathlib import Path

WHEEL = b"Wheel-Version: 1.0\nGenerator: covey\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def record(name: str, data: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(data)}\n"


def main(directory: Path, wheel: Path) -> None:
    info, = (path.name for path in directory.glob("*.dist-info"))
    names = [str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()]
    names.sort(key=lambda name: (name.startswith(info), name))
    files = {name: (directory / name).read_bytes() for name in names} | {f"{info}/WHEEL": WHEEL}
    files[f"{info}/RECORD"] = ("".join(record(*file) for file in files.items()) + f"{info}/RECORD,,\n").encode()
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name, time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"]))[:6])
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
