"""Backup targets with format=restic, for scenarios."""
import os
import pathlib
import urllib.parse
from typing import Any

import harness
from harness import Member
from s3_server import ENCRYPTION_KEY

TARGET = "/1.0/backup-targets/off"
SECONDS = 300


def directory_config(**more: str) -> dict[str, str]:
    """Creates the directory of the target `off`, and returns the server's keys for it."""
    directory = pathlib.Path(harness.CURRENT.dir, "backups")
    directory.mkdir(exist_ok=True)
    (directory / "covey-backup-target").touch()
    keys = {"directory": str(directory), "format": "restic", "encryption_key": ENCRYPTION_KEY,
            "verify_schedule": "@never", "prune_schedule": "@never"}
    return {f"backups.target.off.{key}": value for key, value in (keys | more).items()}


def configure(member: Member, **keys: str) -> None:
    member.rest.patch("/1.0", {"config": {f"backups.target.off.{key}": value for key, value in keys.items()}})


def lose_retired_keys(member: Member) -> None:
    """covey forgets keys only if the target's present location has no backup that needs them."""
    path = member.rest.get(TARGET)["config"].get("path", "")
    configure(member, path="elsewhere")
    member.covey("backup", "target", "edit", "off", "--forget-retired-keys")
    configure(member, path=path)


def repository(top: pathlib.Path | None = None, project: str = "default") -> pathlib.Path:
    """The only cluster's repository in the target's directory, or in the directory of a bucket."""
    clusters = (top or pathlib.Path(harness.CURRENT.dir, "backups")).glob("restic/*")
    found, = [path for one in clusters if ((path := harness.HostPath(one) / project) / "config").exists()]
    return found


def files_in(directory: pathlib.Path) -> list[pathlib.Path]:
    return [pathlib.Path(parent, name) for parent, _, names in os.walk(directory) for name in names]


def stored_bytes(directory: pathlib.Path) -> int:
    return sum(path.stat().st_size for path in files_in(directory))


def back_up(member: Member, url: str, **fields: Any) -> str:
    """`url` is that of an instance or a volume. Returns the backup's key."""
    done = member.rest.post(f"{url}/backups", {"target": {"name": "off"}, **fields}, timeout=SECONDS)
    return str(done["metadata"]["key"])


def restore(member: Member, key: str, name: str, **fields: str) -> None:
    """An instance gets only its root disk, and shares the volumes of its original."""
    member.rest.post(f"{TARGET}/import", {"key": key, "name": name, "share_volumes": True, **fields}, timeout=SECONDS)


def query(action: str, key: str, **fields: str) -> str:
    return f"{TARGET}/{action}?{urllib.parse.urlencode({'key': key, **fields})}"


def pull(member: Member, key: str, path: str, **fields: str) -> bytes:
    reply = member.rest.request("GET", query("file", key, path=path, **fields), timeout=SECONDS)
    assert reply.code == 200, reply.body
    return bytes(reply.body)
