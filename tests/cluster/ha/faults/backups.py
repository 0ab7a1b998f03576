"""Faults of backups to S3. tests/cluster/transfer/s3_backups.py has those that need a bucket."""
import pathlib

from faults import Finding, fault, run_fix
from restic_targets import TARGET, back_up, configure, query, repository


@fault("backup", "restore-unconfirmed")
def backups_do_not_run(cluster):
    member = cluster[1]
    member.covey("config", "set", "backups.database.schedule=@weekly")
    yield Finding("backup", "Database", "without a target")
    member.covey("config", "set", "backups.database.target=absent", "backups.database.schedule=")
    yield Finding("backup", "Database", 'Backup target "absent" not found')
    member.covey("config", "set", "backups.database.target=", 'backups.unconfirmed_restore={"complete": true}')
    for problem in (yield (Finding("restore-unconfirmed", "paused"),)):
        run_fix(member, problem, ends="restore-unconfirmed", does="backup confirm")


@fault("rehearsal")
def backup_cannot_be_restored(cluster):
    """tests/cluster/recovery/rehearsals.py has the success that ends this condition."""
    member = cluster[1]
    member.covey("init", "--empty", "unproven")
    member.covey("config", "set", f"backups.target.gone.directory={member.dir}/absent",
                 "backups.target.gone.encryption_key=none")
    assert member.covey("backup", "rehearse", "gone", "unproven", check=False).returncode == 1
    yield Finding("rehearsal", "unproven", "covey backup rehearse", url="/1.0/instances/unproven")
    member.covey("delete", "unproven")
    member.covey("backup", "target", "remove", "gone")


@fault("backup-unencrypted", lab="restic")
def earlier_version_has_stored_a_target_without_a_key(cluster):
    member = cluster[1]
    directory = pathlib.Path(member.test.dir, "plain")
    directory.mkdir()
    (directory / "covey-backup-target").touch()

    def store_target():
        member.covey("admin", "sql", "global",
                     f"INSERT INTO config (key, value) VALUES ('backups.target.plain.directory', '{directory}')")
        member.covey("config", "set", "backups.target.plain.grace_period=90")
        return Finding("backup-unencrypted", '"plain" has no encryption_key')
    problem = yield store_target()
    run_fix(member, problem, ends="backup-unencrypted", does="backup target edit")
    yield
    member.covey("backup", "target", "remove", "plain")

    problem = yield store_target()
    sealed = pathlib.Path(member.test.dir, "sealed")
    sealed.mkdir()
    run_fix(member, problem, "sealed", str(sealed), ends="backup-unencrypted", does="backup target add")
    member.covey("backup", "target", "remove", "plain")
    yield
    member.covey("backup", "target", "remove", "sealed")


@fault("backup-damage", "backup-maintenance", lab="restic")
def repository_is_damaged_or_missing(cluster):
    member = cluster[1]
    member.covey("storage", "volume", "create", "default", "v")
    key = back_up(member, "/1.0/storage-pools/default/volumes/custom/v")
    top = repository()
    snapshot, = pathlib.Path(top, "snapshots").iterdir()
    snapshot.unlink()
    assert member.covey("backup", "verify", "off", check=False).returncode == 1
    problem = yield Finding("backup-damage", key, "covey backup verify")
    member.rest.delete(query("backups", key))
    run_fix(member, problem, ends="backup-damage", does="backup verify")
    yield
    key = back_up(member, "/1.0/storage-pools/default/volumes/custom/v")
    away = top.rename(top.with_name("away"))
    configure(member, prune_schedule="0 * * * *")
    cluster.clock.next_hour()
    problem, _ = yield Finding("backup-maintenance", "pruning", "has failed"), Finding("backup-damage", key)
    away.rename(top)
    run_fix(member, problem, ends="backup-maintenance", does="backup prune")
    member.covey("storage", "volume", "delete", "default", "v")


@fault("backup-flawed", lab="restic")
def set_has_lost_a_volume(cluster):
    """tests/cluster/recovery/flawed_backups.py has the inconsistent backups."""
    member = cluster[1]
    member.covey("init", "--empty", "partial")
    member.covey("storage", "volume", "create", "default", "part")
    member.covey("storage", "volume", "attach", "default", "part", "partial", "/data")
    key = back_up(member, "/1.0/instances/partial")
    volume, = (one["key"] for one in member.rest.get(f"{TARGET}/backups") if one["name"] == "part")
    member.rest.delete(query("backups", volume))
    problem = yield Finding("backup-flawed", "has lost 1 of its volumes", url="/1.0/instances/partial")
    run_fix(member, problem, ends="backup-flawed", does="backup create")
    yield
    member.rest.delete(query("backups", key))
    member.covey("delete", "partial")
    member.covey("storage", "volume", "delete", "default", "part")


@fault("backup-clock", lab="restic")
def backup_is_dated_in_the_future(cluster):
    member = cluster[1]
    member.covey("storage", "volume", "create", "default", "early")
    cluster.clock.set(50)
    key = back_up(member, "/1.0/storage-pools/default/volumes/custom/early")
    cluster.clock.set(20)
    yield Finding("backup-clock", key, "clock")
    member.rest.delete(query("backups", key))
    member.covey("storage", "volume", "delete", "default", "early")


@fault("backup-emptied", lab="restic")
def volume_has_become_empty(cluster):
    member, url = cluster[1], "/1.0/storage-pools/default/volumes/custom/spool"
    member.covey("storage", "volume", "create", "default", "spool")
    member.covey("storage", "volume", "file", "push", "-", "default", "spool/job", stdin="data")
    key = back_up(member, url)
    member.covey("storage", "volume", "file", "delete", "default", "spool/job")
    back_up(member, url)
    yield Finding("backup-emptied", key, "protection.keep_last_contents=false")
    member.covey("storage", "volume", "set", "default", "spool", "protection.keep_last_contents=false")
    yield
    member.covey("storage", "volume", "delete", "default", "spool")
