"""Which target a schedule uses, and that a reference never leads to a later target of the same name."""
import contextlib
import pathlib
import sqlite3

import harness
from background import speed_up
from clock import Clock
from harness import Cluster, Member, main, needs_covey, test, wait_until
from replicated import fails, problems

VOLUMES = "storage-pools/default/volumes/custom"
RARE = "backups.schedule=@yearly"


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split(), stdin="")


def add_target(member: Member, name: str, directory: str) -> None:
    path = pathlib.Path(harness.CURRENT.dir, directory)
    path.mkdir()
    run(member, f"backup target add {name} {path} format=archive")


def target_of(member: Member, path: str) -> str | None:
    value: str | None = member.rest.get(f"/1.0/{path}")["config"].get("backups.target")
    return value


def users(member: Member, target: str) -> set[str]:
    return {url.rsplit("/", 1)[1] for url in member.rest.get(f"/1.0/backup-targets/{target}")["used_by"]}


def check_second_target(member: Member) -> None:
    run(member, "profile create saved", f"profile set saved {RARE}", "init --empty heir -p default -p saved",
        "profile create mixed", f"profile set mixed {RARE}", "profile create near",
        "profile set near backups.target=@member", "init --empty kept -p default -p near -p mixed",
        "init --empty split -p default -p mixed", f"init --empty own -c {RARE}", "init --empty none",
        f"storage volume create default alone {RARE}", f"storage volume create default held {RARE}",
        "storage volume attach default held kept /held")
    add_target(member, "off", "first")
    implied = {"saved", "split", "own", "alone"}
    assert users(member, "off") == implied
    fails(member, "is in use", "backup", "target", "remove", "off")
    fails(member, "is in use", "config", "unset", "backups.target.off.directory")
    assert target_of(member, "instances/own") is None
    add_target(member, "far", "far")
    assert users(member, "off") == implied and not users(member, "far")
    assert target_of(member, "profiles/saved") == target_of(member, f"{VOLUMES}/alone") == "off"


def check_removal(member: Member) -> None:
    run(member, "config set backups.database.target=off", "snapshot own s", "storage volume snapshot default alone s",
        "backup target remove off --force")
    add_target(member, "off", "second")
    assert not users(member, "off")
    run(member, "copy own/s copy", "storage volume copy default/alone/s default/twin", "config set own user.note=1")
    for path in "profiles/saved", "instances/own", "instances/copy", f"{VOLUMES}/alone", f"{VOLUMES}/twin":
        assert target_of(member, path) == "off@removed", path
    assert member.rest.get("/1.0")["config"]["backups.database.target"] == "off@removed"
    wait_until(lambda: 'target "off" was removed' in " ".join(problems(member, "backup")), 30, "the report", every=0.5)
    run(member, "config set own backups.target=off")
    assert users(member, "off") == {"own"}


@test(180)
def references_stay_with_their_target() -> None:
    needs_covey("LXD has no backup targets")
    member = Cluster(1)[1]
    check_second_target(member)
    check_removal(member)


@test(180)
def schedules_without_a_target_use_the_only_one() -> None:
    needs_covey("LXD has no backup targets")
    speed_up(10)
    cluster, clock = Cluster(0, formed=False), Clock()
    member = cluster.add(start=False)
    member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    member.start()
    cluster.form()
    add_target(member, "off", "off")
    member.covey("init", "--empty", "db", "--volume", "wal:/wal", "--volume", "cache:/cache",
                 "-c", "backups.schedule=0 * * * *")
    member.covey("storage", "volume", "set", "default", "wal", "backups.schedule=30 * * * *")
    run(member, "storage volume set default cache backups.schedule=@never")

    def expect(*names: str) -> None:
        wait_until(lambda: sorted(one["name"] for one in member.rest.get("/1.0/backup-targets/off/backups?recursion=1")
                                  if one["name"]) == list(names), 60, f"backups of {names}", every=0.3)
    clock.next_hour()
    expect("db", "wal")
    clock.set(30)
    expect("db", "wal", "wal")
    result = member.covey("backup", "restore", "off", "db", "copy", "--dry-run", check=False)
    assert "default/wal gets its data from the instant of the instance's backup" in result.stderr, result


@test(30)
def upgrade_marks_references_to_removed_targets() -> None:
    steps = sorted(pathlib.Path(harness.ROOT, "storage/schema").glob("[0-9]*.sql"))
    marking = next(step for step in steps if step.name.endswith("_removed_targets.sql"))
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        for step in steps[:64]:  # those of version 0.5
            database.executescript(step.read_text(encoding="utf-8"))
        database.executescript("""
            INSERT INTO config (key, value) VALUES ('backups.target.a.b.url', 'x'), ('backups.database.target', 'a');
            INSERT INTO instances_config (instance_id, key, value) VALUES (1, 'backups.target', 'a.b');
            INSERT INTO profiles_config (profile_id, key, value) VALUES (1, 'backups.target', 'b');
            INSERT INTO storage_volumes_config (storage_volume_id, key, value) VALUES (1, 'backups.target', 'c');""")
        database.executescript(marking.read_text(encoding="utf-8"))
        values = [database.execute(f"SELECT value FROM {table} WHERE key LIKE 'backups%target'").fetchone()[0]
                  for table in ("config", "instances_config", "profiles_config", "storage_volumes_config")]
    assert values == ["a@removed", "a.b", "b@removed", "c@removed"], values


main()
