"""Schedules that are valid, but match no date."""
import tempfile

from faults import Finding, fault

CHECK = "schedule-never-fires"
APRIL_31 = "0 0 31 4 *"


@fault(CHECK)
def schedules_never_fire(cluster):
    member = cluster[2]
    member.covey("init", "--empty", "idle")
    member.covey("profile", "create", "rare")
    member.covey("storage", "volume", "create", "default", "spool")
    with tempfile.TemporaryDirectory(dir=member.test.dir) as directory:
        added = member.covey("backup", "target", "add", "nas", directory, "format=archive",
                             f"prune_schedule={APRIL_31}")
        assert "backups.target.nas.prune_schedule never fires" in added.stderr, added
        yield Finding(CHECK, "backups.target.nas.prune_schedule")
        member.covey("backup", "target", "remove", "nas")
    places = ((("config", "set", "idle"), "snapshots.schedule"),
              (("profile", "set", "rare"), "backups.schedule"),
              (("storage", "volume", "set", "default", "spool"), "snapshots.schedule"),
              (("storage", "set", "default"), "volume.snapshots.schedule"),
              (("config", "set"), "backups.database.schedule"))
    for command, key in places:
        warning = member.covey(*command, f"{key}={APRIL_31}").stderr
        assert warning.count(f"{key} never fires") == 1, (command, warning)
    yield (Finding(CHECK, APRIL_31, url="/1.0/instances/idle"),
           Finding(CHECK, "Profile rare", "backups.schedule"),
           Finding(CHECK, "spool", "snapshots.schedule"),
           Finding(CHECK, "volume.snapshots.schedule", url="/1.0/storage-pools/default"),
           Finding(CHECK, "backups.database.schedule"))
    for command, key in places:
        assert not member.covey(*command, f"{key}=@never").stderr, command
    yield
    member.covey("config", "unset", "backups.database.schedule")
    member.covey("storage", "unset", "default", "volume.snapshots.schedule")
    member.covey("storage", "volume", "delete", "default", "spool")
    member.covey("profile", "delete", "rare")
    member.covey("delete", "idle")
