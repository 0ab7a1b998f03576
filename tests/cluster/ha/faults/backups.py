"""Faults of backups to S3. tests/cluster/transfer/s3_backups.py has those that need a bucket."""
from faults import Finding, fault, run_fix


@fault("backup", "restore-unconfirmed")
def backups_do_not_run(cluster):
    member = cluster[1]
    member.covey("config", "set", "backups.database.target=absent")
    yield Finding("backup", "Database", "backups.target.absent.url")
    member.covey("config", "set", "backups.database.target=", 'backups.unconfirmed_restore={"complete": true}')
    for problem in (yield (Finding("restore-unconfirmed", "paused"),)):
        run_fix(member, problem)


@fault("rehearsal")
def backup_cannot_be_restored(cluster):
    """tests/cluster/recovery/rehearsals.py has the success that ends this condition."""
    member = cluster[1]
    member.covey("init", "--empty", "unproven")
    member.covey("config", "set", f"backups.target.gone.directory={member.dir}/absent")
    assert member.covey("backup", "rehearse", "gone", "unproven", check=False).returncode == 1
    yield Finding("rehearsal", "unproven", "covey backup rehearse", url="/1.0/instances/unproven")
    member.covey("delete", "unproven")
    member.covey("config", "unset", "backups.target.gone.directory")
