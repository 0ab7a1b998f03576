"""Releases killed processes that wait for a dead FUSE server.

A child of ceph-fuse inherits /dev/fuse. If that child is waiting for an answer when both are killed, it keeps the
connection open, and never exits.
"""
import contextlib
import pathlib
import subprocess
from collections.abc import Iterable

ABORT = 'mount -t fusectl none /mnt && for number; do echo 1 >"/mnt/$number/abort"; done'


def connections(pid: int, mark: str) -> set[str]:
    """The FUSE connections whose mount points contain `mark`, if the process has /dev/fuse open."""
    process = pathlib.Path(f"/proc/{pid}")
    with contextlib.suppress(OSError):  # it has exited
        if any(str(descriptor.readlink()) == "/dev/fuse" for descriptor in (process / "fd").iterdir()):
            lines = (process / "mountinfo").read_text(encoding="utf-8", errors="replace").splitlines()
            mounts = [line.split() for line in lines if " - fuse." in line]
            return {fields[2].removeprefix("0:") for fields in mounts if mark in fields[4]}
    return set()


def abort(survivors: Iterable[int], mark: str) -> None:
    """`survivors` have outlived a SIGKILL. A connection may end by itself meanwhile."""
    if numbers := {number for pid in survivors for number in connections(pid, mark)}:
        subprocess.run(["unshare", "--mount", "sh", "-c", ABORT, "sh", *numbers], stderr=subprocess.DEVNULL,
                       check=False)
