"""When backups or their data are missing, covey says so, and its advice leads to a complete result."""
import pathlib
import re
import shlex
import shutil
import subprocess

import harness
from exact_copies import sql
from harness import Cluster, Member, main, needs_covey, test, wait_until
from replicated import fails, problems
from restic_program import use_restic
from restic_targets import directory_config

SECONDS = 90


def create_servers(count: int, kind: str = "archive") -> list[Member]:
    needs_covey("LXD has no backup targets")
    members = list(Cluster(count, formed=False))
    for member in members:
        member.bootstrap(directory_config(format=kind))
    return members


def target_directory() -> pathlib.Path:
    return pathlib.Path(harness.CURRENT.dir, "backups")


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def volumes_of(member: Member, name: str) -> list[str]:
    devices = member.rest.get(f"/1.0/instances/{name}")["devices"].values()
    return sorted(device["source"] for device in devices if "source" in device)


@test(180)
def a_repeated_restore_reports_a_volume_that_is_back() -> None:
    old, new = create_servers(2)
    run(old, "init --empty db --volume data:/data", "init --empty web --volume files:/files", "init --empty late",
        "backup create off db web late", "storage volume create default extra",
        "storage volume attach default extra late /extra", "backup create off default/extra")
    old.stop()
    volumes = next(target_directory().glob("*/volume"))
    aside = volumes.rename(pathlib.Path(harness.CURRENT.dir, "aside"))
    result = new.covey("backup", "restore-cluster", "off", check=False)
    assert result.returncode == 1 and "run the command again. Otherwise" in result.stderr, result
    assert "backup confirm" not in result.stdout, "the confirmation would prevent the repetition"

    aside.rename(volumes)
    for flags in (["--dry-run"], []):
        printed = fails(new, "instance db: An earlier run has restored it without the volume default/data",
                        "backup", "restore-cluster", "off", *flags)
    assert "instance late: It had the volume default/extra" in printed and "backup confirm" not in printed, printed
    fails(new, "The restore is incomplete", "backup", "confirm")
    run(new, "delete db", "storage volume attach default files web /files")
    assert "Incomplete" not in new.covey("backup", "restore-cluster", "off").stderr
    assert volumes_of(new, "db") == ["data"]
    run(new, "backup confirm")


@test(120)
def a_repeated_restore_names_the_backup_that_an_instance_keeps() -> None:
    old, new = create_servers(2)
    run(old, "init --empty db", "backup create off db")
    latest = target_directory() / old.covey("backup", "create", "off", "db").stdout.strip()
    old.stop()
    aside = latest.rename(pathlib.Path(harness.CURRENT.dir, "aside"))
    run(new, "backup restore-cluster off")
    aside.rename(latest)
    assert "instance db: keeps the backup of" in new.covey("backup", "restore-cluster", "off").stdout
    run(new, "delete db", "backup restore-cluster off")
    assert "keeps" not in new.covey("backup", "restore-cluster", "off").stdout


@test(120)
def both_users_of_a_volume_are_restored() -> None:
    member, = create_servers(1)
    run(member, "init --empty one --volume shared:/shared", "init --empty two --volume own:/own",
        "storage volume attach default shared two /shared", "backup create off one two")
    for flags in ([], ["--in-place"]):
        run(member, "delete one two", "storage volume delete default shared", "storage volume delete default own",
            "backup restore off one")
        member.covey("storage", "volume", "file", "push", "-", "default", "shared/note", stdin="later")
        assert "shared is attached with its present data" in member.covey("backup", "restore", "off", "two",
                                                                          *flags).stderr
        assert volumes_of(member, "two") == ["own", "shared"]
        assert member.covey("storage", "volume", "file", "pull", "default", "shared/note", "-").stdout == "later"
    fails(member, "keeps its present data", "backup", "restore", "off", "two", "--in-place")


@test(180)
def an_emptied_directory_gets_backups_again() -> None:
    use_restic()
    member, = create_servers(1, "restic")
    run(member, "init --empty db -c backups.schedule=@yearly -c backups.target=off", "backup create off db")
    for kind in ("restic", "archive"):
        run(member, f"config set backups.target.off.format={kind}")
        shutil.rmtree(target_directory())
        target_directory().mkdir()
        advice, = re.findall(r'run "(.*)"', fails(member, "was emptied", "backup", "create", "off", "db"))
        subprocess.run(shlex.split(advice), check=True, timeout=SECONDS)
        run(member, "backup create off db", "backup verify off", f"backup restore off db {kind}", f"delete {kind}")
    wait_until(lambda: not problems(member, "backup"), SECONDS, "the end of the condition", every=0.5)


@test(120)
def a_verification_notices_absent_backups() -> None:
    member, = create_servers(1)
    run(member, "init --empty db", "init --empty web", "backup create off db web",
        "config set backups.database.target=off backups.database.schedule=@yearly", "backup create off --database")
    wait_until(lambda: sql(member, "SELECT 1 FROM scheduled_failures WHERE work = 'backups.database.seen'"), SECONDS,
               "the record of the backup")
    assert not member.covey("backup", "verify", "off").stderr
    shutil.rmtree(next(target_directory().glob("*/database")))
    assert "has had backups of the database, but none is left" in member.covey("backup", "verify", "off").stderr
    wait_until(lambda: "none is left" in str(problems(member, "backup")), SECONDS, "the condition", every=0.5)
    shutil.rmtree(next(target_directory().glob("*/instance")))
    assert "No damage" not in fails(member, "has no backups of instances", "backup", "verify", "off")


@test(120)
def errors_name_a_snapshot_without_data() -> None:
    member, = create_servers(1)
    run(member, "init --empty db", "snapshot db monday", "storage volume create default data",
        "storage volume snapshot default data friday")
    for snapshot in pathlib.Path(member.dir, "storage-pools/default/snapshots").iterdir():
        shutil.rmtree(snapshot)
    for command in "backup create off db", "restore db monday", "copy db copy", "copy db/monday copy":
        fails(member, 'data of snapshot "db/monday" is missing', *command.split())
    for command in ("backup create off default/data", "storage volume restore default data friday",
                    "storage volume copy default/data default/copy"):
        fails(member, 'data of snapshot "friday" is missing', *command.split())
    run(member, "delete db/monday", "storage volume delete default data/friday", "backup create off db default/data")


@test(120)
def an_export_names_the_volumes_that_it_omits() -> None:
    member, = create_servers(1)
    directory = pathlib.Path(harness.CURRENT.dir)
    run(member, "project create shop -c features.profiles=false", "init --empty plain",
        "init --empty db --project shop --volume data:/data --volume lists:/lists:ro")
    assert not member.covey("export", "plain", str(directory / "plain.tar.gz")).stderr
    warning = member.covey("export", "db", str(directory / "db.tar.gz"), "--project", "shop").stderr
    assert '"lists" (it is read-only)' in warning and '"data"' not in warning, warning


main()
