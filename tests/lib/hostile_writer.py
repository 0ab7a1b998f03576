"""Changes a directory in the ways that hide changes from a comparison of sizes and modification times.

As a program, `nsenter --pid --no-fork --target INIT python3 hostile_writer.py DIRECTORY...` writes until that
container stops, and then prints describe() of each directory as JSON. The container counts as running until then."""
import contextlib
import ctypes
import fcntl
import hashlib
import json
import mmap
import os
import random
import shutil
import stat
import struct
import sys
import time
from collections.abc import Iterator
from typing import Any

MAPPED_BYTES = 1 << 20
FILE_BYTES = 64
OLD_NS = 1_000_000_000_123_456_789
NO_ID = 0xFFFFFFFF
GET_FLAGS = 0x80086601
KEPT_FLAGS = 0x100F8  # S, i, a, d, A and D of chattr


def flags_of(path: str) -> int:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return int(struct.unpack("I", fcntl.ioctl(descriptor, GET_FLAGS, bytes(4)))[0]) & KEPT_FLAGS
    finally:
        os.close(descriptor)


def describe(top: str) -> dict[str, Any]:
    """Everything below the directory that a container can see, except inode numbers, access times and change times."""
    found: dict[str, Any] = {}
    first_names: dict[tuple[int, int], str] = {}
    paths = sorted(os.path.join(parent, name) for parent, directories, files in os.walk(top)
                   for name in directories + files)
    for path in paths:
        info, name, content = os.lstat(path), os.path.relpath(path, top), ""
        if stat.S_ISREG(info.st_mode):
            with open(path, "rb") as file:
                content = hashlib.file_digest(file, "sha256").hexdigest()
        elif stat.S_ISLNK(info.st_mode):
            content = os.readlink(path)
        attributes = {key: os.getxattr(path, key, follow_symlinks=False).hex()
                      for key in os.listxattr(path, follow_symlinks=False)}
        found[name] = [oct(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns, content, attributes,
                       first_names.setdefault((info.st_dev, info.st_ino), name),
                       flags_of(path) if stat.S_ISREG(info.st_mode) or stat.S_ISDIR(info.st_mode) else 0]
    return found


def assert_same(wanted: dict[str, Any], found: dict[str, Any]) -> None:
    differences = {name: (wanted.get(name), found.get(name)) for name in wanted | found
                   if wanted.get(name) != found.get(name)}
    assert wanted and not differences, list(differences.items())[:5]


class Writer:
    """All files but the mapped one have the same size and modification time."""

    def __init__(self, top: str, seed: int):
        self.top, self.random, self.owner = top, random.Random(seed), os.stat(top).st_uid
        with open(f"{top}/mapped", "wb+") as file:
            file.write(bytes(MAPPED_BYTES))
            file.flush()
            os.fchown(file.fileno(), self.owner, self.owner)
            self.mapping = mmap.mmap(file.fileno(), MAPPED_BYTES)
        self.write_mapped()
        for _ in range(60):
            self.step()

    def path(self) -> str:
        return os.path.join(self.top, *(self.random.choice("abc") for _ in range(self.random.randint(1, 3))))

    def write_mapped(self) -> None:
        self.mapping[:8] = self.random.randbytes(8)

    def own(self, path: str) -> None:
        os.lchown(path, self.owner + self.random.randrange(2), self.owner)

    def write(self, path: str) -> None:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK)
        os.fchown(descriptor, self.owner, self.owner)
        os.write(descriptor, self.random.randbytes(FILE_BYTES))
        os.utime(descriptor, ns=(OLD_NS, OLD_NS))
        os.close(descriptor)

    def set_acl(self, path: str) -> None:
        entries = ((1, 7, NO_ID), (2, 6, self.owner + 5), (4, 5, NO_ID), (16, 7, NO_ID), (32, 5, NO_ID))
        os.setxattr(path, f"system.posix_acl_{self.random.choice(['access', 'default'])}",
                    struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries),
                    follow_symlinks=False)

    def step(self) -> None:
        """One random change; many are impossible, and are skipped."""
        one, other = self.path(), self.path()
        changes: list[Any] = [
            *[lambda: self.write(one)] * 4, *[lambda: os.mkdir(one)] * 4, *[lambda: os.rename(one, other)] * 4,
            *[lambda: os.link(one, other, follow_symlinks=False)] * 4, lambda: os.unlink(one), lambda: os.rmdir(one),
            lambda: shutil.rmtree(one) if os.path.isdir(one) and os.path.dirname(one) != self.top else None,
            lambda: os.symlink("nowhere", one), lambda: os.mkfifo(one), lambda: self.own(one),
            lambda: os.chmod(one, self.random.choice([0o755, 0o6750, 0o1777])), lambda: self.set_acl(one),
            lambda: os.setxattr(one, "user.mark", self.random.randbytes(4)), lambda: os.removexattr(one, "user.mark")]
        with contextlib.suppress(OSError):
            self.random.choice(changes)()
        self.write_mapped()


@contextlib.contextmanager
def files_of(owner: int) -> Iterator[None]:
    """The new files of this thread, and of those that it starts, belong to `owner`. It keeps its capabilities."""
    libc, set_securebits, no_setuid_fixup = ctypes.CDLL(None), 28, 4
    assert libc.prctl(set_securebits, no_setuid_fixup, 0, 0, 0) == 0
    libc.setfsuid(owner)
    libc.setfsgid(owner)
    try:
        yield
    finally:
        libc.setfsuid(0)
        libc.setfsgid(0)
        libc.prctl(set_securebits, 0, 0, 0, 0)


def write_until_stopped(directories: list[str]) -> None:
    writers = [Writer(directory, random.randrange(1 << 32)) for directory in directories]
    child = os.fork()
    while child == 0:  # in the container's PID namespace, so the kernel kills it when init exits
        for writer in writers:
            writer.step()
        time.sleep(0.001)
    print("writing", flush=True)
    os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)  # init's exit is not complete until the child is reaped
    print(json.dumps([describe(directory) for directory in directories]), flush=True)
    os.waitpid(child, 0)


if __name__ == "__main__":
    with files_of(os.stat(sys.argv[1]).st_uid):
        write_until_stopped(sys.argv[1:])
