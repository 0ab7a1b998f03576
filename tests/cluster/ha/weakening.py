"""A request that weakens the protection of any instance warns of that, and other requests do not."""
import pathlib

import harness
from background import speed_up
from harness import Cluster, Member, main, needs_covey, test

BACKED_UP = ("backups.schedule=@daily", "backups.target=off")


def add_target(member: Member, name: str = "off") -> None:
    directory = pathlib.Path(harness.CURRENT.dir, name)
    directory.mkdir()
    member.covey("config", "set", f"backups.target.{name}.directory={directory}",
                 f"backups.target.{name}.encryption_key=none")


def warns(member: Member, command: str, *texts: str) -> None:
    """Each text is in exactly one warning, and there is no other warning."""
    found = [line for line in member.covey(*command.split(), stdin="").stderr.splitlines() if "Warning: " in line]
    assert len(found) == len(texts) and all(any(text in line for line in found) for text in texts), (command, found)


def check_keys(member: Member) -> None:
    warns(member, "config set a user.note=1 limits.cpu=1 backups.keep=30 backups.schedule=@hourly")
    warns(member, "config set a backups.keep=2", 'Instance "a": Retention keeps the newest 2 instead of 30')
    warns(member, "config unset a backups.schedule", "backed up less often: every day instead of every hour")
    member.covey("snapshot", "a", "s")
    warns(member, "config set a backups.schedule=@never", "no longer backed up to off")
    warns(member, "config unset a backups.schedule")
    warns(member, "profile remove a saved", "no longer backed up to off")
    warns(member, "profile add a saved")
    warns(member, "profile set saved user.note=1")
    warns(member, "profile unset saved backups.target")  # it is the only target
    warns(member, "profile set saved backups.target=@member", 'instances "a", "b": It is no longer backed up')
    warns(member, "profile set saved backups.target=off")


def check_volume_keys(member: Member) -> None:
    change = "storage volume set default data"
    warns(member, f"{change} protection.keep_last_contents=false", "If the volume default/data becomes empty")
    warns(member, f"{change} backups.snapshots=false", "volume default/data no longer contain its snapshots")
    warns(member, f"{change} backups.schedule=@hourly backups.target=off backups.keep=9")
    warns(member, f"{change} backups.keep=8", "volume default/data keeps the newest 8 instead of 9")
    add_target(member, "far")
    warns(member, f"{change} backups.target=far", "default/data is not backed up to off")
    warns(member, f"{change} backups.schedule=@daily", "default/data is backed up less often")
    warns(member, f"{change} backups.schedule=@never", "default/data is no longer backed up")
    for key in ("target", "keep", "schedule"):
        warns(member, f"storage volume unset default data backups.{key}")


def check_volumes(member: Member) -> None:
    warns(member, "storage volume create default data")
    warns(member, "storage volume attach default data a /data")
    check_volume_keys(member)
    warns(member, "storage volume set default data backups.schedule=@never", "default/data is not backed up to off")
    warns(member, "storage volume attach default data b /data", 'Instance "b": The volume default/data is not backed',
          "now shares")
    warns(member, "storage volume unset default data backups.schedule")
    warns(member, "config device add b srv disk source=/srv path=/srv", "host's path /srv")
    for name in ("a", "b"):
        warns(member, f"storage volume detach default data {name}")


def check_rest(member: Member) -> None:
    """The response of a synchronous request, and the metadata of an operation."""
    envelope = member.rest.request("PATCH", "/1.0/profiles/saved", {"config": {"backups.keep": "1"}}).json
    assert ['Instance "b": Retention keeps the newest 1' in text for text in envelope["warnings"]] == [True], envelope
    assert "warnings" not in member.rest.request("PATCH", "/1.0/profiles/saved", {"description": "x"}).json
    ended = member.rest.post("/1.0/instances/a", {"migration": True, "project": "other"})
    text, = ended["metadata"]["operation_warnings"]
    assert 'Instance "a" in project "other": It is no longer backed up to off' in text, ended


def check_target(member: Member) -> None:
    key, old, new = "backups.target.off.encryption_key", "a" * 64, "b" * 64
    warns(member, f"config set {key}={old}")
    warns(member, f"config set {key}={new},{old}")
    warns(member, f"config set {key}={new}")
    warns(member, f"config set {key}=none", "stored unencrypted")


@test(120)
def weakened_backups_are_warned_of() -> None:
    needs_covey("warnings of requests")
    member = Cluster(1, formed=False)[1]
    add_target(member)
    member.covey("storage", "create", "default", "dir")
    member.covey("project", "create", "other", "-c", "features.images=false", stdin="")
    for project in ("default", "other"):
        member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default",
                     "--project", project)
        member.covey("profile", "create", "saved", "--project", project, stdin="")
    member.covey("profile", "set", "saved", *BACKED_UP)
    for name in ("a", "b"):
        warns(member, f"init --empty {name} -p default -p saved")
    for check in (check_keys, check_volumes, check_target, check_rest):
        check(member)
    warns(member, "config set a --project other " + " ".join(BACKED_UP))
    warns(member, "project set other restricted=true", "its project lacks restricted.backups=allow")
    warns(member, "config unset a --project other backups.schedule")
    warns(member, "config set a --project other backups.schedule=@daily", "Its scheduled backups fail, because its")
    warns(member, "backup target remove off --force", 'Instance "b": It is no longer backed up to off')
    warns(member, "delete b")


@test(180)
def weakened_failover_is_warned_of() -> None:
    """The requests go to a member that forwards them."""
    needs_covey("warnings of requests")
    speed_up()
    cluster = Cluster(3, config={"cluster.healing_threshold": "60"})
    member, other = cluster.followers()
    member.covey("profile", "create", "safe", stdin="")
    member.covey("profile", "set", "safe", "replica.members=2", "replica.schedule=@daily")
    warns(member, f"init --empty db -p default -p safe --volume data:/data --target {member.name}")
    warns(member, "copy db test --no-profiles -s default --share-volumes", 'Instance "db": It can no longer fail over',
          "now shares")
    warns(member, "delete test")
    warns(member, "profile set safe replica.schedule=@weekly", "updated less often: every week instead of every day")
    warns(member, f"cluster set {other.name} scheduler.instance=manual", "It gets 1 replica instead of 2")
    warns(member, "config unset cluster.healing_threshold", "no longer fails over automatically")
    warns(member, "profile unset safe replica.members", "Its replicas are deleted, and it no longer fails over")


main()
