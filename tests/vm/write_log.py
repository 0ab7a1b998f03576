"""Records a disk's writes with dm-log-writes, and reconstructs the disk as a power loss at any point would leave it.

The kernel logs a write only once the disk has been asked to flush it. A prefix of the log therefore lacks everything
that was still in memory or in the disk's cache. See the kernel's admin-guide/device-mapper/log-writes.rst.
"""
import collections
import contextlib
import os
import struct
import subprocess

NAME = "logged"
MAGIC = 0x6A736677736872
DISCARD, MARK = 4, 8
DISK_BYTES = 16 << 30  # sparse

# `mark` is a mark's text, or None for a write. The data of a write is at `log_offset`.
Entry = collections.namedtuple("Entry", "mark disk_offset log_offset size")


def run(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def create_sparse(path):
    with open(path, "wb") as file:
        file.truncate(DISK_BYTES)
    return path


@contextlib.contextmanager
def recording(log, scratch):
    """Yields an empty block device whose writes go to the file `log`. `scratch` is a file for its content."""
    run("modprobe", "dm_log_writes")
    loops = [run("losetup", "--find", "--show", create_sparse(path)) for path in (scratch, log)]
    run("dmsetup", "create", "--noudevsync", NAME, "--table", f"0 {DISK_BYTES // 512} log-writes {' '.join(loops)}")
    run("dmsetup", "mknodes", NAME)
    yield f"/dev/mapper/{NAME}"
    run("dmsetup", "remove", "--noudevsync", "--retry", NAME)
    run("losetup", "--detach", *loops)
    os.unlink(scratch)


def mark(text):
    run("dmsetup", "message", NAME, "0", "mark", text)


def read_entries(log):
    entries = []
    with open(log, "rb") as file:
        magic, version, count, sector_bytes = struct.unpack("<QQQI", file.read(28))
        assert (magic, version) == (MAGIC, 1), "the log has an unknown format"
        file.seek(sector_bytes)
        for _ in range(count):
            header = file.read(sector_bytes)
            sector, sectors, flags, text_bytes = struct.unpack_from("<4Q", header)
            assert not flags & DISCARD, "discards are not replayed"
            text = header[32:32 + text_bytes].decode() if flags & MARK else None
            entries.append(Entry(text, sector * sector_bytes, file.tell(), sectors * sector_bytes))
            file.seek(sectors * sector_bytes, os.SEEK_CUR)
    return entries


def replay(log, entries, disk):
    with open(log, "rb") as source, open(disk, "r+b") as target:
        for entry in entries:
            os.pwrite(target.fileno(), os.pread(source.fileno(), entry.size, entry.log_offset), entry.disk_offset)
