"""The disk space and the memory that virtual machines occupy on their host."""
import fcntl
import glob
import os
import re
import struct
from collections.abc import Iterator

from harness import Member, on_host
from live_moves import qemu_pid, sql

MIB = 1 << 20
FS_IOC_FIEMAP, FS_IOC_GETFLAGS, FIEMAP_FLAG_SYNC, FS_NOCOW_FL = 0xC020660B, 0x80086601, 1, 0x800000
REQUEST, EXTENT, EXTENTS_MAX = struct.Struct("QQIIII"), struct.Struct("QQQ32x"), 1024


def disks_in(member: Member, pool: str) -> list[str]:
    """The disks of all roots, replicas, block volumes and snapshots, except the hidden snapshots of replica updates."""
    top = on_host(f"{member.dir}/storage-pools/{pool}")
    hidden = [row[0] for row in sql(member, "SELECT volume FROM instances_replicas_parts WHERE kind = 3") or ()]
    paths = {os.path.realpath(path) for kind in ("containers", "custom", "snapshots")
             for path in glob.glob(f"{top}/{kind}/*/rootfs/root.img")}
    return sorted(path for path in paths if not any(volume in path for volume in hidden))


def _extents(path: str) -> Iterator[tuple[int, int]]:
    with open(path, "rb") as file:
        position, count = 0, EXTENTS_MAX
        while count == EXTENTS_MAX:
            answer = bytearray(REQUEST.pack(position, 1 << 62, FIEMAP_FLAG_SYNC, 0, EXTENTS_MAX, 0)
                               + bytes(EXTENT.size * EXTENTS_MAX))
            fcntl.ioctl(file, FS_IOC_FIEMAP, answer)
            count = REQUEST.unpack_from(answer)[3]
            for index in range(count):
                logical, physical, length = EXTENT.unpack_from(answer, REQUEST.size + index * EXTENT.size)
                position = logical + length
                yield physical, physical + length


def occupied_bytes(member: Member, pool: str) -> int:
    """Of those disks. Shared data counts once."""
    total = reached = 0
    for start, end in sorted(extent for path in disks_in(member, pool) for extent in _extents(path)):
        total += max(0, end - max(start, reached))
        reached = max(reached, end)
    return total


def has_copy_on_write(path: str) -> bool:
    with open(path, "rb") as file:
        return not struct.unpack_from("I", fcntl.ioctl(file, FS_IOC_GETFLAGS, bytes(8)))[0] & FS_NOCOW_FL


def resident_bytes(member: Member, name: str, field: str = "VmRSS") -> int:
    """Of the machine's QEMU. The field VmHWM is its peak."""
    with open(f"/proc/{qemu_pid(member, name)}/status", encoding="ascii") as file:
        return int(re.findall(rf"{field}:\s*(\d+)", file.read())[0]) << 10
