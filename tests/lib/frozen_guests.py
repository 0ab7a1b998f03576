"""Reads what a copy of the small machine's disk holds, without booting it, and types on a guest's serial console."""
import pathlib
import subprocess

import disks
from harness import Member
from rest import Console

ROOT_OFFSET = 41 << 20  # of the root partition (deploy/make-vm-image)
# Keeps the guest from writing its cache back while a scenario runs.
DELAY_WRITEBACK = "echo 100000 >/proc/sys/vm/dirty_expire_centisecs; mount -o remount,commit=1000 /"


def debugfs(image: pathlib.Path, command: str, offset: int = ROOT_OFFSET) -> str:
    """It does not replay the journal, so it sees only what was flushed completely. -c skips the allocation bitmaps,
    whose checksums can be wrong until then."""
    return subprocess.run(["debugfs", "-c", "-R", command, f"{image}?offset={offset}"], capture_output=True, text=True,
                          check=True).stdout


def is_clean(image: pathlib.Path, offset: int = ROOT_OFFSET) -> bool:
    """A mounted ext4 needs no recovery only while it is frozen."""
    features = debugfs(image, "features", offset)
    assert "has_journal" in features, features
    return "needs_recovery" not in features


def disk_of(member: Member, name: str, snapshot: str | None = None) -> pathlib.Path:
    return pathlib.Path(disks.root_of(member, name, snapshot), "root.img")


def take_snapshot(member: Member, name: str, snapshot: str, *flags: str) -> str:
    """Returns its consistency, after checking that against the disk and the client's output."""
    said = member.covey("snapshot", name, snapshot, *flags, seconds=200).stderr
    consistency = str(member.rest.get(f"/1.0/instances/{name}/snapshots/{snapshot}").get("consistency", ""))
    assert ("crash-consistent" in said) == (consistency == "crash"), (said, consistency)
    assert consistency == "" or is_clean(disk_of(member, name, snapshot)) == (consistency == "filesystem"), consistency
    return consistency


def freeze_problems(member: Member) -> str:
    return " ".join(one["description"] for one in member.rest.get("/1.0/cluster/problems")
                    if one["check"] == "crash-consistent")


class SerialShell:
    """The root shell of the serial console, which needs no agent."""

    def __init__(self, member: Member, name: str) -> None:
        self.console = Console(member.rest, name, force=True)

    def type(self, line: str) -> None:
        self.console.streams["0"].send(f"{line}\n".encode())

    def run(self, line: str) -> str:
        self.type(f'out=$( {line} ); echo "<$((6 * 7)) $out $((6 * 7))>"')
        return str(self.console.read_until(b" 42>", 120).decode().rpartition("<42 ")[2].partition(" 42>")[0])
