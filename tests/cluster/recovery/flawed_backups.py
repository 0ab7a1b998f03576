"""A backup that is inconsistent, or whose repository is gone, is reported and displaces no sound backup."""
import pathlib
import shutil
import subprocess
from typing import Any

import harness
from background import speed_up
from faults import follow_fix
from harness import Cluster, Member, busybox_image, main, needs_covey, test, wait_until
from restic_program import use_restic
from restic_targets import SECONDS, TARGET, back_up, configure, directory_config, files_in, query, repository
from s3_server import ENCRYPTION_KEY

WEB, VOLUMES = "/1.0/instances/web", "/1.0/storage-pools/default/volumes/custom"
NEW_KEY = "8" * 64


def problems(member: Member, check: str) -> list[dict[str, Any]]:
    return [one for one in member.rest.get("/1.0/cluster/problems") if one["check"] == check]


def listed(member: Member, name: str) -> list[dict[str, Any]]:
    return [one for one in member.rest.get(f"{TARGET}/backups") if one["name"] == name]


def start_with_small_pool() -> Member:
    """The running instance `web` has the volume `data`, and keeps one backup."""
    needs_covey("LXD reads volumes while they are in use")
    speed_up(10)
    server: Member = Cluster(0, formed=False).add()
    source = pathlib.Path(harness.CURRENT.dir, "disk")
    source.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=150M", "none", source], check=True)
    server.covey("storage", "create", "default", "dir", f"source={source}")
    server.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    server.covey("image", "import", busybox_image(), "--alias", "busybox")
    server.rest.patch("/1.0", {"config": directory_config(format="archive")})
    server.covey("launch", "busybox", "web", "--volume", "data:/data", "-c", "backups.target=off",
                 "-c", "backups.schedule=0 0 29 2 *", "-c", "backups.keep=1")
    server.covey("exec", "web", "--", "touch", "/data/note")
    return server


def fill_pool(server: Member) -> None:
    """A temporary copy must leave 128 MiB free. Without one, only this key makes a backup inconsistent."""
    server.covey("config", "set", "web", "backups.freeze=false")
    server.covey("exec", "web", "--", "dd", "if=/dev/zero", "of=/data/bulk", "bs=1M", "count=20")


def remove_pool(server: Member) -> None:
    server.covey("delete", "--force", "web")
    server.stop()
    subprocess.run(["umount", "--lazy", pathlib.Path(harness.CURRENT.dir, "disk")], check=True)


@test(300)
def torn_sets_keep_the_last_consistent_one() -> None:
    server = start_with_small_pool()
    sound = back_up(server, WEB, scheduled=True)
    fill_pool(server)
    back_up(server, WEB, scheduled=True)
    torn = back_up(server, WEB, scheduled=True)
    for name in ("web", "data"):
        assert [(one["set"], one.get("consistency"), one["hold"]) for one in listed(server, name)] == [
            (sound, None, "last-consistent"), (torn, "none", "")], listed(server, name)
    server.covey("config", "unset", "web", "backups.freeze")
    wait_until(lambda: [(one["entity_url"], sound in one["description"]) for one in problems(server, "backup-flawed")]
               == [(WEB, True)], SECONDS, "one condition for the set")
    assert "the last consistent one is of" in server.covey("backup", "restore", "off", torn, "x", "--dry-run").stderr
    server.covey("storage", "create", "roomy", "dir")
    assert f"choose it by its key, {torn}" in server.covey("backup", "restore", "off", "web", "x", "-s", "roomy").stderr
    assert server.covey("storage", "volume", "file", "pull", "roomy", "x-data/bulk", "-", check=False).returncode != 0

    server.covey("config", "set", "web", "backups.freeze=false")
    wait_until(lambda: not problems(server, "backup-flawed"), SECONDS, "the end of the condition by consent")
    server.covey("config", "unset", "web", "backups.freeze")
    server.covey("exec", "web", "--", "rm", "/data/bulk")
    follow_fix(server, ends="backup-flawed")
    last = back_up(server, WEB, scheduled=True)
    assert [one["key"] for one in listed(server, "web") if one["scheduled"]] == [last]
    remove_pool(server)


@test(300)
def advice_about_a_torn_backup_quotes_the_name_of_its_volume() -> None:
    server = start_with_small_pool()
    server.covey("storage", "volume", "create", "default", "x;id", "backups.target=off", "backups.schedule=0 0 29 2 *")
    server.covey("storage", "volume", "attach", "default", "x;id", "web", "odd", "/odd")
    server.covey("exec", "web", "--", "dd", "if=/dev/zero", "of=/odd/bulk", "bs=1M", "count=20")
    server.covey("config", "set", "web", "backups.freeze=false")
    back_up(server, f"{VOLUMES}/x%3Bid", scheduled=True)
    server.covey("config", "unset", "web", "backups.freeze")
    problem, = wait_until(lambda: problems(server, "backup-flawed"), SECONDS, "the condition")
    assert "covey backup create off 'default/x;id'" in problem["fix"], problem
    remove_pool(server)


@test(300)
def torn_backups_on_a_member_keep_the_last_consistent_one() -> None:
    server = start_with_small_pool()
    backups = f"{VOLUMES}/data/backups"
    server.rest.post(backups, {"name": "sound", "scheduled": True})
    fill_pool(server)
    for name in ("first", "second"):
        server.rest.post(backups, {"name": name, "scheduled": True})
    assert [(one["name"], one.get("consistency"), one.get("hold")) for one in server.rest.get(f"{backups}?recursion=1")
            ] == [("sound", None, "last-consistent"), ("second", "none", None)]
    server.covey("config", "unset", "web", "backups.freeze")
    problem, = wait_until(lambda: problems(server, "backup-flawed"), SECONDS, "the condition")
    assert "on its member" in problem["description"], problem
    server.covey("exec", "web", "--", "rm", "/data/bulk")
    server.rest.post(backups, {"name": "again", "scheduled": True})
    assert [one["name"] for one in server.rest.get(f"{backups}?recursion=1")] == ["again"]
    wait_until(lambda: not problems(server, "backup-flawed"), SECONDS, "the end of the condition")
    remove_pool(server)


def start_with_restic() -> Member:
    use_restic()
    speed_up()
    member: Member = Cluster(1)[1]
    member.rest.patch("/1.0", {"config": directory_config()})
    member.covey("storage", "volume", "create", "default", "v")
    return member


def add_foreign_files(top: pathlib.Path) -> None:
    """In a bucket, other programs leave an object for each folder instead."""
    for folder in (top, *(top / name for name in ("snapshots", "index", "locks", "keys"))):
        folder.mkdir(exist_ok=True)
        (folder / "Thumbs.db").write_text("of a file manager")


@test(400)
def backups_of_a_lost_repository_are_damaged() -> None:
    member = start_with_restic()
    lost = back_up(member, f"{VOLUMES}/v")
    top = repository()
    away = top.rename(top.with_name("away"))
    assert [one["verdict"] for one in listed(member, "v")] == ["damaged"]
    away.rename(top)
    assert [one["verdict"] for one in listed(member, "v")] == ["unchecked"], "a passing absence has left a verdict"

    shutil.rmtree(top)
    add_foreign_files(top)
    assert [one["verdict"] for one in listed(member, "v")] == ["damaged"]
    assert "has lost its restic repository" in member.covey("backup", "create", "off", "default/v").stderr
    member.restart()
    assert [one["verdict"] for one in listed(member, "v")] == ["damaged", "unchecked"]
    assert "is damaged" in member.covey("backup", "restore", "off", lost, "copy", check=False).stderr
    problem, = wait_until(lambda: problems(member, "backup-damage"), SECONDS, "the condition")
    assert lost in problem["description"], problem
    member.rest.delete(query("backups", lost))
    wait_until(lambda: not problems(member, "backup-damage"), SECONDS, "the end of the condition")


@test(300)
def a_repository_without_its_snapshots_is_reported() -> None:
    """That is also the state after an earlier version has created a lost repository again."""
    member = start_with_restic()
    lost = back_up(member, f"{VOLUMES}/v")
    snapshot, = files_in(repository() / "snapshots")
    snapshot.unlink()
    add_foreign_files(repository())
    member.restart()
    problem, = wait_until(lambda: problems(member, "backup-damage"), SECONDS, "the condition")
    assert "fewer snapshots than backups" in problem["description"] and "Keep all" in problem["fix"], problem
    assert member.covey("backup", "verify", "off", check=False).returncode == 1
    wait_until(lambda: lost in str(problems(member, "backup-damage")), SECONDS, "the damaged backup")


def back_up_deleted_project(member: Member, project: str) -> tuple[str, pathlib.Path]:
    member.covey("project", "create", project)
    member.covey("storage", "volume", "create", "default", "v", "--project", project)
    key = member.covey("backup", "create", "off", "default/v", "--project", project).stdout.strip()
    member.covey("storage", "volume", "delete", "default", "v", "--project", project)
    member.covey("project", "delete", project)
    return key, repository(project=project)


@test(400, cost="long")
def prune_retires_the_repositories_of_deleted_projects() -> None:
    member = start_with_restic()
    key, opened = back_up_deleted_project(member, "opened")
    member.rest.delete(query("backups", key))
    add_foreign_files(opened)
    member.covey("backup", "prune", "off")
    assert {one.name for one in files_in(opened)} == {"Thumbs.db"}

    key, closed = back_up_deleted_project(member, "closed")
    other, unexplained = back_up_deleted_project(member, "unexplained")
    (unexplained / "snapshots" / ("0" * 64)).write_text("the snapshot of a lost record")
    kept = files_in(unexplained)
    configure(member, encryption_key=f"{NEW_KEY},{ENCRYPTION_KEY}")
    for one in (key, other):
        member.rest.delete(query("backups", one))
    configure(member, encryption_key=NEW_KEY)
    member.covey("backup", "target", "edit", "off", "--forget-retired-keys")
    assert "unexplained has no backups left" in member.covey("backup", "prune", "off").stderr
    assert not files_in(closed) and files_in(unexplained) == kept
    assert not files_in(pathlib.Path(member.test.dir, "backups/restic/deleted"))


main()
