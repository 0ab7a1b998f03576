"""Restores see all backup targets: they use the newest backup, or name the target that has it."""
import pathlib
import re

import harness
from harness import Cluster, Member, main, needs_covey, test
from restic_targets import TARGET, directory_config
from s3_server import ENCRYPTION_KEY


def create_servers(count: int) -> list[Member]:
    needs_covey("LXD has no backup targets")
    members = list(Cluster(count, formed=False))
    for member in members:
        member.bootstrap(directory_config(format="archive"))
    add_second_target(members[0])
    return members


def add_second_target(member: Member) -> None:
    directory = pathlib.Path(harness.CURRENT.dir, "second")
    directory.mkdir(exist_ok=True)
    member.covey("backup", "target", "add", "second", str(directory), "format=archive",
                 f"encryption_key={ENCRYPTION_KEY}")


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def state_of(member: Member, name: str) -> str:
    return str(member.rest.get(f"/1.0/instances/{name}")["config"]["user.state"])


@test(180)
def a_cluster_is_restored_from_two_targets() -> None:
    old, new = create_servers(2)
    run(old, "init --empty both -c user.state=old", "init --empty first -c user.state=new",
        "init --empty apart -c user.state=new -c backups.target=second", "backup create off both first",
        "config set both user.state=new", "init --empty late -c user.state=new", "backup create second both apart late")
    old.stop()
    result = new.covey("backup", "restore-cluster", "off", "--dry-run")
    assert "apart: NO BACKUP" in result.stdout and "a target second, which this cluster lacks" in result.stderr, result

    add_second_target(new)
    released = {one["name"]: one for one in new.rest.get(f"{TARGET}/cluster-choice")["objects"]}
    assert released["both"]["backup"]["backup_target"] == "off" and not released["apart"]["backup"], released
    assert all("The target second has" in released[name]["notes"][0]["text"] for name in ("both", "apart")), released

    new.covey("config", "set", f"backups.target.third.directory={harness.CURRENT.dir}/absent",
              "backups.target.third.encryption_key=none")
    result = new.covey("backup", "restore-cluster", "off")
    assert "not known whether the target third has newer backups" in result.stderr, result
    assert [state_of(new, name) for name in ("both", "first", "apart", "late")] == ["new"] * 4
    run(new, "backup restore-cluster second", "backup confirm")


@test(180)
def a_second_loss_names_the_backups_of_the_first_cluster() -> None:
    first, second, third = create_servers(3)
    run(first, "init --empty early", "init --empty late -c user.state=old", "backup create off early late")
    first.stop()
    run(second, "backup restore-cluster off", "backup confirm", "init --empty never")
    cluster = second.covey("backup", "create", "off", "early").stdout.split("/")[0]
    second.stop()
    result = third.covey("backup", "restore-cluster", "off", "--cluster", cluster, check=False)
    assert "late: NO BACKUP" in result.stdout and "never: NO BACKUP" in result.stdout, result
    advice, = re.findall(r'has a backup under this name.*"covey (.*)"', result.stderr)
    run(third, advice)
    assert state_of(third, "late") == "old"


@test(180)
def a_rehearsal_reads_a_volume_in_another_target() -> None:
    member, = create_servers(1)
    member.covey("image", "import", harness.busybox_image(), "--alias", "busybox")
    run(member, "init busybox web --volume data:/data", "backup create off web --no-volumes")
    member.covey("storage", "volume", "file", "push", "-", "default", "data/note", stdin="kept")
    rehearse = ("backup", "rehearse", "off", "web", "--command", "grep kept /data/note")
    assert "no backup of the attached volume default/data" in member.covey(*rehearse, check=False).stderr
    run(member, "backup create second default/data")
    assert not member.covey(*rehearse).stderr
    assert [one["rehearsal"] for one in member.rest.get("/1.0/backup-targets/second/backups")
            if one["kind"] == "volume"] == ["passed"]


@test(120)
def a_restore_names_the_target_with_a_newer_backup() -> None:
    member, = create_servers(1)
    run(member, "init --empty web -c user.state=old", "init --empty apart", "backup create off web",
        "config set web user.state=new", "backup create second web apart")
    newer = "The target second has a newer backup of instance web"
    assert newer in member.covey("backup", "restore", "off", "web", "copy").stderr
    assert state_of(member, "copy") == "old"
    assert newer in member.covey("backup", "export", "off", "web", f"{harness.CURRENT.dir}/web.tar").stderr
    assert member.covey("backup", "restore", "second", "web", "other", "--dry-run").stderr == ""
    assert "the target second has a backup" in member.covey("backup", "restore", "off", "apart", check=False).stderr

    run(member, "storage volume create default data", "storage volume attach default data web /data",
        "backup create second default/data", "backup create off web --no-volumes")
    result = member.covey("backup", "restore", "off", "web", "other", "--dry-run", check=False)
    assert "The target second has a backup of volume default/data" in result.stderr, result

    pathlib.Path(harness.CURRENT.dir, "second/covey-backup-target").unlink()
    result = member.covey("backup", "restore", "off", "web", "other", "--dry-run", "--keep-volumes")
    assert "not known whether the target second has newer backups" in result.stderr, result


@test(180)
def a_rehearsal_names_the_target_with_a_newer_backup() -> None:
    member, = create_servers(1)
    member.covey("image", "import", harness.busybox_image(), "--alias", "busybox")
    run(member, "init busybox web", "backup create off web", "backup create second web")
    assert "The target second has a newer backup" in member.covey("backup", "rehearse", "off", "web").stderr


main()
