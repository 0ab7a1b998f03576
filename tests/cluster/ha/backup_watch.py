"""What covey reports of scheduled backups stays true through changes of the leader and wrong clocks."""
import pathlib
import re
import shutil
import subprocess

import harness
from background import speed_up, wait_for_background
from clock import Clock
from exact_copies import sql
from faults import follow_fix
from harness import Cluster, Member, main, needs_covey, test, wait_until
from hidden_files import hidden
from host_cluster import HostCluster
from replicated import fails, problems

SECONDS = 90
HOURLY = ("-c", "backups.schedule=0 * * * *", "-c", "backups.target=off")


def start(count: int) -> tuple[Cluster, Clock, pathlib.Path]:
    needs_covey("conditions of backups")
    speed_up(10)
    cluster, clock, target = Cluster(0, formed=False), Clock(), pathlib.Path(harness.CURRENT.dir, "off")
    target.mkdir()
    for _ in range(count):
        member = cluster.add(start=False)
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
        member.start()
    cluster.form()
    cluster[1].covey("backup", "target", "add", "off", str(target), "format=archive", stdin="")
    return cluster, clock, target


def stored(member: Member, name: str) -> int:
    return sum(one["name"] == name for one in member.rest.get("/1.0/backup-targets/off/backups?recursion=1"))


def wait_for_backups(member: Member, counts: dict[str, int]) -> None:
    wait_until(lambda: {name: stored(member, name) for name in counts} == counts and not sql(
        member, "SELECT id FROM scheduled_runs WHERE start_at > 0 OR operation <> ''"), SECONDS, str(counts), every=0.5)


@test(240)
def failed_backup_lasts_until_a_success() -> None:
    """The target can be listed, but takes no backup. No repetition follows the change of the leader."""
    cluster, clock, target = start(3)
    leader, (holder, _) = cluster.leader(), cluster.followers()
    holder.covey("init", "--empty", "db", "--target", holder.name, *HOURLY)
    holder.covey("backup", "create", "off", "db")
    directory = next(target.glob("*/instance/default/db"))
    subprocess.run(["chattr", "+i", directory], check=True, timeout=SECONDS)
    try:
        clock.next_hour()
        failure, = wait_until(lambda: problems(holder, "backup"), SECONDS, "the failure", every=0.5)
        assert f"on {holder.name}" in failure, failure
        holder.covey("config", "set", "db", "backups.schedule=@yearly")
        holder.covey("admin", "sql", "global", "DELETE FROM scheduled_runs")
        wait_for_background(leader, "backups.queue")  # it may be starting a repetition
        wait_until(lambda: not sql(holder, "SELECT id FROM backups"), SECONDS, "the end of the attempts")
    finally:
        subprocess.run(["chattr", "-i", directory], check=True, timeout=SECONDS)
    holder.covey("rename", "db", "renamed")
    leader.stop()
    wait_until(lambda: any("renamed" in text for text in problems(holder, "backup")), SECONDS,
               "the next leader's condition", every=0.5)
    assert "The last backup has failed" in " ".join(holder.covey("info", "renamed").stdout.split())
    follow_fix(holder, ends="backup")


@test(180)
def failed_database_backup_is_reported() -> None:
    cluster, clock, target = start(1)
    member = cluster[1]
    member.covey("config", "set", "backups.database.schedule=0 * * * *")
    follow_fix(member, ends="backup", about="without a target",
               **{"backups.database.target=TARGET": "backups.database.target=off"})
    member.covey("backup", "create", "off", "--database")
    directory = next(target.glob("*/database"))
    subprocess.run(["chattr", "+i", directory], check=True, timeout=SECONDS)
    try:
        clock.next_hour()
        wait_until(lambda: "Database" in str(problems(member, "backup")), SECONDS, "the failure", every=0.5)
    finally:
        subprocess.run(["chattr", "-i", directory], check=True, timeout=SECONDS)
    member.covey("backup", "create", "off", "--database")
    wait_until(lambda: not problems(member, "backup"), SECONDS, "its end", every=0.5)


def is_warned(member: Member) -> bool:
    """Unlike the doctor, this causes no check."""
    return any(one["type"].startswith("Scheduled backup") and one["status"] != "resolved"
               for one in member.rest.get("/1.0/warnings?recursion=1"))


def await_doctor(member: Member, is_reported: bool) -> list[str]:
    """The doctor waits only some seconds for its check, so on a busy host the next call has the result."""
    wait_until(lambda: bool(problems(member, "backup")) == is_reported, 30, "the doctor's verdict")
    return problems(member, "backup")


@test(240)
def fault_of_a_target_reaches_the_doctor() -> None:
    """The periodic jobs have their real intervals, and no scheduled backup is due."""
    needs_covey("conditions of backups")
    cluster, target = HostCluster(2), pathlib.Path(harness.CURRENT.dir, "off")
    leader, (holder,) = cluster.leader(), cluster.followers()
    empty = pathlib.Path(harness.CURRENT.dir, "empty")
    target.mkdir()
    empty.mkdir()
    leader.covey("backup", "target", "add", "off", str(target), "format=archive", stdin="")
    leader.covey("init", "--empty", "db", "--target", holder.name, "-c", "backups.schedule=0 0 29 2 *",
                 "-c", "backups.target=off")
    leader.covey("backup", "create", "off", "db")
    await_doctor(leader, False)

    with hidden(holder, str(target), source=str(empty)):  # nobody has noticed it
        assert f"(on {holder.name})" in await_doctor(leader, True)[0]
    await_doctor(leader, False)

    with hidden(leader, str(target), source=str(empty)):
        assert "No backup can be used now" in leader.covey("info", "db").stdout
        wait_until(lambda: is_warned(leader), 30, "the warning after `info`")
    leader.covey("backup", "list", "off")
    wait_until(lambda: not is_warned(leader), 30, "its end after a list")

    with hidden(holder, str(target), source=str(target), options="bind,ro"):  # it can still be listed
        fails(leader, "test of the target failed", "backup", "target", "test", "off")
        assert "Read-only" in await_doctor(leader, True)[0]
    await_doctor(leader, False)

    with hidden(holder, str(target), source=str(target), options="bind,ro"):
        fails(leader, "Read-only", "backup", "create", "off", "db")
    assert "Read-only" in await_doctor(leader, True)[0]
    follow_fix(leader, ends="backup")


@test(180)
def vanished_backups_are_reported() -> None:
    """No scheduled time passes, and the leader that finds the loss has never seen the backups."""
    cluster, _, target = start(1)
    member, seen = cluster[1], "SELECT object FROM scheduled_failures WHERE work LIKE 'backups.%'"
    for name in ("db", "new"):
        member.covey("init", "--empty", name, "-c", "backups.schedule=0 0 29 2 *", "-c", "backups.target=off")
    member.covey("backup", "create", "off", "db")
    wait_until(lambda: sql(member, seen), SECONDS, "the record of the backup")
    await_doctor(member, False)
    member.stop()
    shutil.rmtree(next(target.glob("*/instance")))
    member.start()
    loss, = await_doctor(member, True)
    assert "db" in loss and "none is left" in loss, loss
    follow_fix(member, ends="backup")

    shutil.rmtree(next(target.glob("*/instance")))
    fails(member, "has no backups", "backup", "verify", "off")
    await_doctor(member, True)
    member.covey("config", "unset", "db", "backups.schedule")
    await_doctor(member, False)
    wait_until(lambda: not sql(member, seen), SECONDS, "the end of the record")


@test(180)
def shared_volume_goes_with_each_instance() -> None:
    cluster, clock, _ = start(1)
    member = cluster[1]
    member.covey("init", "--empty", "app", "--volume", "files:/files", "-c", "backups.schedule=0 0 29 2 *",
                 "-c", "backups.target=off", "-c", "backups.keep=1")
    member.covey("init", "--empty", "db", "--volume", "files:/files", *HOURLY)
    for count in (1, 2):
        clock.next_hour()
        wait_for_backups(member, {"app": 0, "db": count, "files": count})


@test(240)
def missed_backups_are_made_up_once() -> None:
    """The server is down for three scheduled times. A time before a schedule was set has not been missed."""
    cluster, clock, _ = start(1)
    member = cluster[1]

    def pass_minute(minute: int) -> None:
        clock.set(minute)
        wait_for_scheduler(member)
        wait_until(lambda: not sql(member, "SELECT id FROM scheduled_runs WHERE start_at > 0 OR operation <> ''"),
                   SECONDS, "the end of the backups")
    member.covey("init", "--empty", "db", *HOURLY)
    member.covey("init", "--empty", "local", "-c", "backups.schedule=0 * * * *", "-c", "backups.target=@member")
    member.covey("init", "--empty", "later", "-c", "backups.target=off")
    member.covey("storage", "volume", "create", "default", "data", "backups.schedule=0 * * * *", "backups.target=off")
    member.covey("config", "set", "backups.database.schedule=0 * * * *", "backups.database.target=off")
    pass_minute(21)
    member.stop()
    clock.hour += 3
    clock.set(20)
    member.start()
    wait_until(lambda: stored(member, "db"), 30, "the missed backup")
    pass_minute(35)
    member.covey("config", "set", "later", "backups.schedule=30 * * * *")
    pass_minute(36)
    member.stop()
    clock.set(49)
    member.start()
    pass_minute(50)
    kinds = [one["name"] or one["kind"] for one in member.rest.get("/1.0/backup-targets/off/backups?recursion=1")]
    assert sorted(one for one in kinds if one != "configuration") == ["data", "database", "db"], kinds
    assert len(member.rest.get("/1.0/instances/local/backups")) == 1

    # The instances of a restored database may be outdated copies, whose backups would count as the newest.
    file = f"{member.test.dir}/database.backup"
    member.admin("cluster", "backup", file)
    member.stop()
    member.admin("cluster", "restore", file, stdin="yes\n")
    clock.hour += 3
    clock.set(20)
    member.start()
    pass_minute(21)
    assert len(member.rest.get("/1.0/instances/local/backups")) == 1


@test(240)
def first_backup_is_made_up_if_the_outage_follows_its_schedule() -> None:
    cluster, clock, _ = start(1)
    member = cluster[1]
    clock.set(21)
    wait_for_scheduler(member)
    member.covey("init", "--empty", "db", *HOURLY)
    member.stop()
    clock.hour += 3
    clock.set(20)
    member.start()
    wait_until(lambda: stored(member, "db"), 30, "the missed backup")


@test(240)
def backup_waits_for_its_member() -> None:
    cluster, clock, _ = start(3)
    leader, (holder, _) = cluster.leader(), cluster.followers()
    leader.covey("init", "--empty", "db", "--target", holder.name, *HOURLY)
    holder.stop()
    clock.next_hour()
    wait_until(lambda: sql(leader, "SELECT id FROM scheduled_runs WHERE failures > 0"), SECONDS, "the failure")
    clock.set(40)
    holder.start()
    wait_for_backups(leader, {"db": 1})


def age_s(member: Member) -> int:
    metrics = member.rest.request("GET", "/1.0/metrics").body.decode()
    found = re.search(r"^covey_backup_age_seconds\{.*\} (\d+)", metrics, re.M)
    return int(found[1]) if found else -1


def wait_for_scheduler(member: Member) -> None:
    """Returns when the schedules have seen the present time, which they must after the clock has gone back. The job
    that runs them deletes expired backups first."""
    volumes = "/1.0/storage-pools/default/volumes/custom"
    member.rest.post(volumes, {"name": "probe"})
    member.rest.post(f"{volumes}/probe/backups", {"name": "expired"})
    sql(member, "UPDATE backups SET expiry_date = 1 WHERE name = 'expired'")
    wait_until(lambda: not sql(member, "SELECT id FROM backups WHERE name = 'expired'"), SECONDS, "the expiry")
    wait_for_background(member, "backups")
    member.rest.delete(f"{volumes}/probe")


@test(180)
def backup_from_the_future_is_not_fresh() -> None:
    """The clock is a day ahead for one scheduled backup, and an instance is created meanwhile."""
    cluster, clock, _ = start(1)
    member = cluster[1]
    member.covey("init", "--empty", "db", *HOURLY)
    clock.hour += 23
    clock.next_hour()
    wait_for_backups(member, {"db": 1})
    member.covey("init", "--empty", "young", *HOURLY)
    clock.hour -= 24
    clock.set(50)
    wait_until(lambda: problems(member, "backup-clock"), SECONDS, "the condition", every=0.5)
    loss = member.rest.get("/1.0/instances/db/protection")["total_loss"]
    assert loss["age_unknown"] and "dated in the future" in loss["summary"] and loss["data_loss_seconds"] > 1500, loss
    wait_until(lambda: age_s(member) > 1500, SECONDS, "an age that counts from the creation", every=0.5)
    wait_for_scheduler(member)
    clock.next_hour()
    wait_for_backups(member, {"db": 2, "young": 1})
    assert "age_unknown" not in member.rest.get("/1.0/instances/db/protection")["total_loss"]


main()
