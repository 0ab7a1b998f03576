"""Disks that die or lose data, and following the advice about them."""
import contextlib
import mmap
import os
import pathlib
import re
import subprocess

from harness import Member, wait_until
from silent_changes import next_data

SECONDS = 90
SCRUB_RESULTS = "/var/lib/btrfs"


def kill_disk(disk) -> None:
    """The loop device of a spare_disks.Disk fails every read and write from now on."""
    os.truncate(disk.image, 0)
    subprocess.run(["losetup", "--set-capacity", disk.path], check=True)


@contextlib.contextmanager
def reported_offline(disk):
    """In this scenario's mounts, sysfs shows a spare_disks.Disk as a SCSI disk that the kernel has given up.
    Meanwhile no container can start, because the kernel refuses it a sysfs of which a part is hidden."""
    directory = pathlib.Path("/sys/class/block", os.path.basename(disk.path)).resolve()
    number = (directory / "dev").read_bytes()
    subprocess.run(["mount", "-t", "tmpfs", "offline", directory], check=True)
    try:
        (directory / "dev").write_bytes(number)
        (directory / "device").mkdir()
        (directory / "device/state").write_text("offline\n", encoding="utf-8")
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def marked_data(size: int = 2 << 20) -> tuple[bytes, bytes]:
    """Returns contents for a file, and a mark that occurs only in their last block."""
    mark = os.urandom(32)
    return os.urandom(size - len(mark)) + mark, mark


def corrupt(image, mark: bytes, *directories) -> None:
    """Changes each occurrence of the mark on the disk, behind the back of the file system that has the directories."""
    subprocess.run(["sync", "-f", directories[0]], check=True)
    count = 0
    with open(image, "r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        at = 0
        while (at := next_data(file.fileno(), at)) >= 0:
            end = os.lseek(file.fileno(), at, os.SEEK_HOLE)
            while (found := memory.find(mark, at, end)) >= 0:
                memory[found:found + len(mark)] = bytes(len(mark))
                count += 1
            at = end
    assert count > 0, "the mark is not on the disk"
    for path in (one for top in directories for one in pathlib.Path(top).rglob("*")):
        with contextlib.suppress(FileNotFoundError):  # the daemon removes its temporary files
            if path.is_file() and not path.is_symlink():
                with path.open("rb") as cached:
                    os.posix_fadvise(cached.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.contextmanager
def private_scrub_results():
    """btrfs-progs records each scrub in a directory of the host."""
    os.makedirs(SCRUB_RESULTS, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "scrubs", SCRUB_RESULTS], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", SCRUB_RESULTS], check=True)


def health(member: Member, pool: str, of: Member | None = None) -> dict:
    listed = member.rest.get(f"/1.0/storage-pools/{pool}/health")["members"]
    return next(one for one in listed if of is None or one["location"] == of.name)


def disk_incidents(member: Member) -> list[dict]:
    return [one for one in member.rest.get("/1.0/incidents")["incidents"]
            if any(problem["check"] in ("disk-fault", "pool-damage") for problem in one["problems"])]


def only_disk_incident(member: Member, words: str) -> dict:
    """Waits until there is exactly one, and it has these words."""
    def found():
        listed = disk_incidents(member)
        if len(listed) != 1 or words not in str(listed[0]):
            raise ValueError(listed)
        return listed[0]
    return wait_until(found, SECONDS, f"one incident with {words!r}", every=0.5)


def run_advice(text: str, program: str, new_disk: str = "") -> None:
    """Runs each quoted command whose program matches that pattern, in order."""
    commands = re.findall(f'"((?:{program}) [^"]+)"', text)
    assert commands, text
    for command in commands:
        subprocess.run(command.replace("NEW-DISK", new_disk), shell=True, check=True, timeout=SECONDS)
