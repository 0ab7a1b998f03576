"""Which backups `backup restore` takes, and what it says about the objects that it leaves out."""
import pathlib

from harness import Cluster, Member, main, needs_covey, test
from restic_targets import TARGET, back_up, directory_config

VOLUMES = ("data", "wal")


def create_servers() -> tuple[Member, Member]:
    needs_covey("LXD has no backup targets")
    old, new = Cluster(2, formed=False)
    for member in (old, new):
        member.bootstrap(directory_config(format="archive"))
    return old, new


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def back_up_database(member: Member, text: str) -> dict[str, str]:
    """Returns the keys of the set by the names of its objects."""
    for volume in VOLUMES:
        member.covey("storage", "volume", "file", "push", "-", "default", f"{volume}/note", stdin=text)
    key = back_up(member, "/1.0/instances/db")
    return {one["name"]: one["key"] for one in member.rest.get(f"{TARGET}/backups") if one["set"] == key}


def notes(member: Member) -> list[str]:
    return [member.covey("storage", "volume", "file", "pull", "default", f"{volume}/note", "-").stdout
            for volume in VOLUMES]


@test(180)
def restore_takes_one_set() -> None:
    """The last backup was interrupted after one volume. The one before it turns out to be unreadable."""
    old, new = create_servers()
    run(old, "init --empty db")
    for volume in VOLUMES:
        run(old, f"storage volume create default {volume}", f"storage volume attach default {volume} db /{volume}")
    _, second, third = (back_up_database(old, text) for text in ("one", "two", "three"))
    for name in ("db", "wal"):
        old.covey("backup", "delete", "off", third[name])
    old.stop()
    pathlib.Path(old.test.dir, "backups", second["db"]).write_bytes(b"")

    result = new.covey("backup", "restore", "off", check=False)
    assert result.returncode == 1 and "Failed: instance db" in result.stderr, result
    assert notes(new) == ["two", "two"]
    new.covey("backup", "delete", "off", second["db"])
    result = new.covey("backup", "restore", "off", check=False)
    assert result.returncode == 1 and "an earlier run has restored the volume default/data" in result.stderr, result
    run(new, *(f"storage volume delete default {volume}" for volume in VOLUMES), "backup restore off")
    assert notes(new) == ["one", "one"]


@test(120)
def restore_tells_omissions_from_losses() -> None:
    old, new = create_servers()
    run(old, "init --empty db", "init --empty job --ephemeral", "init --empty cache -c backups.schedule=@never",
        "storage volume create default spool", "storage volume attach default spool cache /spool",
        "storage volume create default scratch backups.schedule=@never",
        "config set alerts.receiver.ops.type=webhook alerts.receiver.ops.url=http://127.0.0.1:1/secret",
        "backup create off db")
    result = new.covey("backup", "restore", "off")
    for label in ("instance job", "instance cache", "volume default/spool", "volume default/scratch"):
        assert f"{label}: left out" in result.stdout, result
    assert "not restored: ops" in result.stderr, result
    assert "not restored: ops" in new.covey("backup", "confirm").stderr

    run(old, "init --empty forgotten", "storage volume attach default spool forgotten /spool", "backup create off db")
    run(new, "delete db")
    result = new.covey("backup", "restore", "off", check=False)
    assert result.returncode == 1 and "no backup: 2" in result.stderr, result
    assert "instance forgotten: NO BACKUP" in result.stdout and "spool: NO BACKUP" in result.stdout, result


main()
