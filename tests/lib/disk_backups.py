"""Incremental backups of disks: what they have read, and the checks that every pool with snapshots must pass."""
import os
import pathlib
import re
import subprocess
from dataclasses import dataclass

import disks
import machines
from disks import MIB
from harness import Member, wait_until
from pool_usage import label, usage_on
from restic_targets import SECONDS, back_up, restore

SEGMENT = 4 * MIB
Content = tuple[int, str]


@dataclass
class Reading:
    """What one backup has read of a disk and its snapshots."""
    read_bytes: int
    reread_bytes: int
    reread_ms: int


def readings(member: Member) -> list[Reading]:
    """Those of all backups of disks that the member has made."""
    found = re.findall(r"restic\.disk .*read_bytes=(\d+) reread_bytes=(\d+) reread_ms=(\d+)", member.log_tail(10 ** 9))
    return [Reading(*map(int, numbers)) for numbers in found]


def write(path: pathlib.Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as disk:
        assert os.pwrite(disk.fileno(), data, offset) == len(data)
        os.fsync(disk)


def discard(path: pathlib.Path, offset: int, length: int) -> None:
    subprocess.run(["fallocate", "--punch-hole", "--offset", str(offset), "--length", str(length), path], check=True)


def content(path: pathlib.Path) -> Content:
    return path.stat().st_size, disks.digest(path)


class StoppedMachine:
    """A machine without a system on the target `off`. The test writes to its disk in place of a guest."""

    def __init__(self, member: Member, pool: str, name: str = "m", location: str = "") -> None:
        self.member, self.pool, self.name, self.location = member, pool, name, location
        self.snapshots: dict[str, Content] = {}
        machines.allow_emulation(member)
        self.covey("init", "--empty", "--vm", name, "--storage", pool, "--device", "root,size=42MiB")

    def covey(self, *arguments: str) -> None:
        self.member.covey(*arguments, stdin="", seconds=SECONDS)

    def disk_of(self, name: str, snapshot: str | None = None) -> pathlib.Path:
        self.member.rest.get(f"/1.0/instances/{name}/metadata")  # attaches the volume of a shared pool
        return pathlib.Path(disks.root_of(self.member, name, snapshot), "root.img")

    @property
    def disk(self) -> pathlib.Path:
        return self.disk_of(self.name)

    def snapshot(self, name: str) -> None:
        self.covey("snapshot", self.name, name)
        self.snapshots[name] = content(self.disk)

    def back_up(self, segments_max: int, segments_min: int = 0) -> str:
        """restic must read so many segments."""
        key = back_up(self.member, f"/1.0/instances/{self.name}")
        read = readings(self.member)[-1].read_bytes
        print(f"the backup has read {read / MIB:.0f} MiB", flush=True)
        assert segments_min * SEGMENT <= read <= segments_max * SEGMENT, f"the backup has read {read} bytes"
        return key

    def check_restore(self, key: str) -> None:
        """The backup has the present disk, and all snapshots."""
        restore(self.member, key, "copy")
        assert content(self.disk_of("copy")) == content(self.disk)
        for name, expected in self.snapshots.items():
            self.covey("restore", "copy", name)
            assert content(self.disk_of("copy")) == expected, name
        self.covey("delete", "copy")

    def has_base(self) -> bool:
        users = usage_on(self.member, self.pool, self.location)["users"]
        return f"backup-base {self.name}" in map(label, users)


def check_changed_segments(machine: StoppedMachine) -> None:
    """Backups read the segments that writes, discards and growth have touched, also in new snapshots."""
    write(machine.disk, 0, os.urandom(5 * SEGMENT))
    write(machine.disk, 42 * MIB - 9, b"last byte")
    machine.back_up(6, 5)
    machine.back_up(0)
    write(machine.disk, SEGMENT - 1, b"ab")
    discard(machine.disk, 3 * SEGMENT, SEGMENT)
    discard(machine.disk, 4 * SEGMENT + MIB, MIB)
    machine.member.restart()
    machine.check_restore(machine.back_up(4, 3))
    machine.snapshot("s0")
    write(machine.disk, 7 * SEGMENT + 5, b"where a hole was")
    write(machine.disk, 2 * SEGMENT, b"over data")
    machine.back_up(3, 3)
    machine.covey("config", "device", "set", machine.name, "root", "size=50MiB")
    write(machine.disk, 49 * MIB, b"in the new part")
    machine.check_restore(machine.back_up(3))
    wait_until(machine.has_base, SECONDS, "the base in the pool's usage", every=1)


def check_restored_snapshot(machine: StoppedMachine) -> None:
    """The disk goes back to before its base. It then shares its data with the snapshot, and loses some of that."""
    machine.covey("restore", machine.name, "s0")
    machine.back_up(12)
    discard(machine.disk, 0, SEGMENT)
    machine.check_restore(machine.back_up(3))
