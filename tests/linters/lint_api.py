"""Checks the public API definition with buf: its style and descriptions, and that it breaks no client of the
preceding release. The rules are in proto/buf.yaml, and the released definition in tests/data."""
import os
import pathlib
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
BUF = ROOT / "tests/lib/buf/node_modules/.bin/buf"
DEFINITION = "definition.binpb.gz"


def buf(*arguments):
    """Returns whether buf has succeeded. It prints its findings."""
    with tempfile.TemporaryDirectory() as cache:
        environment = os.environ | {"BUF_CACHE_DIR": cache}
        return subprocess.run([BUF, *arguments], cwd=ROOT, env=environment, check=False).returncode == 0


def main():
    release, = (ROOT / "tests/data").glob(f"release-*/{DEFINITION}")
    passed = buf("lint", "proto")
    if not buf("breaking", "proto", "--against", release):
        print(f"the API definition is not compatible with {release.parent.name}", flush=True)
        passed = False
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
