"""Pools whose files a scenario can change without changing their times, as a failing disk does."""
import mmap
import os
import pathlib
import subprocess
import time

import harness
from harness import wait_until

SETTLE_SECONDS = 2


def wait_until_settled(*tops: pathlib.Path) -> None:
    """covey trusts only change times that are old enough."""
    newest = max(path.lstat().st_ctime for top in tops for path in (top, *top.rglob("*")))
    wait_until(lambda: time.time() > newest + SETTLE_SECONDS + 0.1, 30, "settled change times")


class Disk:
    """A file system in an image. A `with` block unmounts it at the end."""

    def __init__(self, name: str, file_system: str = "ext4", size: int = 256 << 20) -> None:
        self.path = pathlib.Path(harness.CURRENT.dir, name)
        self.image = self.path.with_suffix(".img")
        self.path.mkdir()
        self.image.touch()
        os.truncate(self.image, size)
        subprocess.run([f"mkfs.{file_system}", "-q", self.image], check=True, capture_output=True)
        self.mount()
        self.pool = self.path / "pool"
        self.pool.mkdir()

    def __enter__(self) -> "Disk":
        return self

    def __exit__(self, *_: object) -> None:
        self.unmount()

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self.image, self.path], check=True)

    def unmount(self) -> None:
        subprocess.run(["umount", "--lazy", self.path], check=True)

    def alter(self, file: pathlib.Path, old: bytes, new: bytes) -> None:
        alter_image(self.image, file, old, new)


def alter_image(path: pathlib.Path, file: pathlib.Path, old: bytes, new: bytes) -> None:
    """Replaces the bytes `old`, which must be unique to the file, in the image of its file system."""
    assert len(old) == len(new)
    subprocess.run(["sync", "-f", file], check=True)
    with path.open("r+b") as image, mmap.mmap(image.fileno(), 0) as memory:
        at = 0
        while (at := next_data(image.fileno(), at)) >= 0:
            end = os.lseek(image.fileno(), at, os.SEEK_HOLE)
            while (found := memory.find(old, at, end)) >= 0:
                memory[found:found + len(old)] = new
            at = end
    with file.open("rb") as cached:
        os.posix_fadvise(cached.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def next_data(fd: int, at: int) -> int:
    try:
        return os.lseek(fd, at, os.SEEK_DATA)
    except OSError:
        return -1
