"""What a running container really has, as its host shows it, and what its configuration says."""
import os
import subprocess
from typing import Any, NamedTuple

from harness import Member, wait_until

MIB = 1 << 20
SECONDS = 120


class Applied(NamedTuple):
    processes: str  # the limit
    mounts: list[str]  # the names of the directories that are mounted below /mnt
    size: int | None  # of the root in bytes; None if it has no limit


def process_limit_file(pid: int) -> str:
    with open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
        groups = dict(line.strip().split(":", 2)[1:] for line in file)
    path = "/sys/fs/cgroup" + ("/pids" + groups["pids"] if "pids" in groups else groups[""])
    while not os.path.basename(path).startswith("lxc.payload") and path != "/":
        path = os.path.dirname(path)
    return f"{path}/pids.max"


def btrfs_quota(pid: int) -> int | None:
    shown = subprocess.run(["btrfs", "qgroup", "show", "-rf", "--raw", f"/proc/{pid}/root/"], capture_output=True,
                           text=True, check=False).stdout
    limits = [line.split()[3] for line in shown.splitlines() if line.startswith("0/")]
    return int(limits[0]) if limits and limits[0] != "none" else None


def in_effect(pid: int) -> Applied:
    """Needs no daemon."""
    with open(process_limit_file(pid), encoding="ascii") as file:
        processes = file.read().strip()
    with open(f"/proc/{pid}/mounts", encoding="utf-8") as file:
        places = [line.split()[1] for line in file]
    return Applied(processes, sorted(one.removeprefix("/mnt/") for one in places if one.startswith("/mnt/")),
                   btrfs_quota(pid))


def configured(record: dict[str, Any]) -> Applied:
    """Sizes must be given in bytes."""
    devices = record["expanded_devices"]
    paths = [device.get("path", "") for device in devices.values()]
    size = devices["root"].get("size")
    return Applied(record["expanded_config"].get("limits.processes", "max"),
                   sorted(one.removeprefix("/mnt/") for one in paths if one.startswith("/mnt/")),
                   int(size) if size else None)


def pending_items(record: dict[str, Any]) -> dict[str, str]:
    """Maps each item that is not in effect to what the instance has instead."""
    return {one["name"]: one["in_effect"] for one in record.get("pending_items", [])}


def change_conditions(member: Member, name: str) -> list[str]:
    return [one["description"] for one in member.rest.get("/1.0/cluster/problems")
            if one["check"] == "change" and one["entity_url"] == f"/1.0/instances/{name}"]


def wait_until_applied(member: Member, name: str, pid: int) -> Applied:
    """Waits until nothing is pending, and then requires that the container has its configuration."""
    def settled() -> Any:
        record = member.rest.get(f"/1.0/instances/{name}")
        return record["status"] == "Running" and "pending_changes" not in record and record
    wanted = configured(wait_until(settled, SECONDS, f"the pending changes of {name}"))
    assert in_effect(pid) == wanted, (in_effect(pid), wanted)
    return wanted
