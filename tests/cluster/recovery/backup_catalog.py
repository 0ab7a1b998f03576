"""Restores take the right backup whatever the clock showed, and retention never removes the last way back."""
import pathlib
from typing import Any

import harness
from clock import Clock
from harness import Cluster, Member, main, needs_covey, test
from restic_targets import TARGET, back_up, directory_config, files_in

WEB, DATA = "/1.0/instances/web", "/1.0/storage-pools/default/volumes/custom/data"
DAY_HOURS = 24


def start(clock: Clock | None = None) -> Member:
    needs_covey("LXD has no backup targets")
    cluster = Cluster(0, formed=False)
    member: Member = cluster.add(start=False)
    member.extra_environment |= {"COVEY_TEST_CLOCK_OFFSET_S": f"@{clock.path}"} if clock else {}
    member.start()
    cluster.form(config=directory_config(format="archive"))
    cluster.import_image()
    return member


def create_web(member: Member, *keys: str) -> None:
    """With the volume `data`. The schedule is only there for the volume to follow."""
    member.covey("init", "busybox", "web")
    member.covey("config", "set", "web", "backups.target=off", "backups.schedule=0 0 29 2 *", "backups.keep=1", *keys)
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("storage", "volume", "attach", "default", "data", "web", "/data")
    write_volume(member, "orders")


def write_volume(member: Member, text: str) -> None:
    member.covey("storage", "volume", "file", "push", "-", "default", "data/note", stdin=text)


def listed(member: Member, name: str) -> list[dict[str, Any]]:
    found = [one for one in member.rest.get(f"{TARGET}/backups") if one["name"] == name]
    return sorted(found, key=lambda one: one["order"])


def keys_of(member: Member, name: str) -> list[str]:
    return [one["key"] for one in listed(member, name)]


def nightly(member: Member) -> str:
    return back_up(member, WEB, scheduled=True)


def plan_of(member: Member, **fields: Any) -> tuple[str, str]:
    """The backup that a recovery of web would take, and its notes."""
    request = {"source": "web", "name": "copy", "dry_run": True} | fields
    reply = member.rest.request("POST", f"{TARGET}/recover", request)
    assert reply.code < 300, reply.body
    plan = reply.json["metadata"]["plan"]
    return plan["objects"][0]["key"], "\n".join(one["text"] for one in plan["notes"])


def move_clock(clock: Clock, days: int) -> None:
    clock.hour += days * DAY_HOURS
    clock.set(20)


@test(180)
def catalog_orders_backups_despite_the_clock() -> None:
    clock = Clock()
    member = start(clock)
    member.covey("init", "--empty", "web", "-c", "backups.keep=2", "-c", "backups.keep.daily=2")
    first = nightly(member)
    move_clock(clock, 400)
    future = nightly(member)
    move_clock(clock, -399)
    key, notes = plan_of(member)
    assert key == first and "future" in notes and future in notes, (key, notes)
    assert [one["future"] for one in listed(member, "web")] == [False, True]

    member.restart()  # the order must come from the target
    member.covey("init", "--empty", "later")
    second = nightly(member)
    assert plan_of(member) == (second, "") and keys_of(member, "web") == [first, future, second]
    move_clock(clock, -3)
    behind = nightly(member)
    move_clock(clock, 4)
    assert plan_of(member)[0] == behind == member.rest.get(f"{TARGET}/choice?source=web")["backup"]["key"]
    assert {first, second} < set(keys_of(member, "web")), "the backup under a slow clock has displaced the daily ones"
    chosen = member.rest.get(f"{TARGET}/cluster-choice")["objects"]
    assert [(one["name"], (one["backup"] or {}).get("key")) for one in chosen] == [("web", behind), ("later", None)]


@test(180)
def retention_keeps_the_last_contents() -> None:
    member = start()
    create_web(member)
    filled = nightly(member)
    member.rest.post(f"{DATA}/backups", {"name": "filled", "scheduled": True})
    member.rest.post(f"{DATA}/backups", {"name": "expiring", "expires_at": "2099-01-01T00:00:00Z"})
    member.covey("storage", "volume", "file", "delete", "default", "data/note")
    for number in range(2):
        last = nightly(member)
        member.rest.post(f"{DATA}/backups", {"name": f"empty{number}", "scheduled": True})
    assert keys_of(member, "web") == [filled, last]
    assert [(one["set"], one["hold"], one["empty"]) for one in listed(member, "data")] == [
        (filled, "last-contents", False), (last, "", True)]
    assert "volume default/data is empty" in plan_of(member)[1]
    held = [(one["name"], one.get("hold")) for one in member.rest.get(f"{DATA}/backups?recursion=1")]
    assert held == [("filled", "last-contents"), ("expiring", None), ("empty1", None)], held
    member.rest.delete(f"{DATA}/backups/expiring")

    member.covey("storage", "volume", "set", "default", "data", "protection.keep_last_contents=false")
    last = nightly(member)
    member.rest.post(f"{DATA}/backups", {"name": "spool", "scheduled": True})
    assert keys_of(member, "web") == [last] and len(listed(member, "data")) == 1
    assert [one["name"] for one in member.rest.get(f"{DATA}/backups?recursion=1")] == ["spool"]
    stored = [path for path in files_in(pathlib.Path(harness.CURRENT.dir, "backups")) if ".facts" in path.name]
    assert len(stored) == 2, f"the marks of deleted backups have stayed: {stored}"


@test(240)
def retention_keeps_the_last_rehearsed_backup() -> None:
    member = start()
    create_web(member, "backups.rehearsal.command=grep -q orders /data/note", "backups.rehearsal.timeout=2")
    good = nightly(member)
    member.covey("backup", "rehearse", "off", "web", "--timeout", "60")
    write_volume(member, "broken")
    bad = back_up(member, WEB)
    assert member.covey("backup", "rehearse", "off", "web", check=False).returncode == 1
    assert [(one["rehearsal"], one["hold"]) for one in listed(member, "web")] == [
        ("passed", "last-rehearsed"), ("failed", "")]
    assert "failed its last rehearsal" in plan_of(member)[1]

    member.rest.delete(f"{TARGET}/backups?key={bad}")
    member.restart()
    write_volume(member, "orders")
    repaired = nightly(member)
    assert keys_of(member, "web") == [good, repaired] and listed(member, "data")[0]["set"] == good
    member.covey("backup", "rehearse", "off", "web", "--timeout", "60")
    last = nightly(member)
    assert keys_of(member, "web") == [last]


@test(240, cost="long")
def retention_keeps_the_rehearsed_backup_of_a_volume() -> None:
    """Only the volume has a schedule, so it is in no set."""
    member = start()
    create_web(member, "backups.rehearsal.command=grep -q orders /data/note", "backups.rehearsal.timeout=2")
    member.covey("config", "unset", "web", "backups.schedule")
    member.covey("storage", "volume", "set", "default", "data", "backups.target=off", "backups.schedule=0 1 29 2 *",
                 "backups.keep=1")
    good = back_up(member, DATA, scheduled=True)
    nightly(member)
    member.covey("backup", "rehearse", "off", "web", "--timeout", "60")
    write_volume(member, "broken")
    bad = back_up(member, DATA)
    nightly(member)
    assert member.covey("backup", "rehearse", "off", "web", check=False).returncode == 1
    member.rest.delete(f"{TARGET}/backups?key={bad}")
    last = back_up(member, DATA, scheduled=True)
    assert [(one["key"], one["hold"]) for one in listed(member, "data")] == [(good, "last-rehearsed"), (last, "")]


@test(180)
def going_back_keeps_the_protection_keys() -> None:
    member = start()
    member.covey("profile", "create", "long")
    member.covey("profile", "set", "long", "backups.keep.monthly=12")
    create_web(member, "snapshots.expiry=1d", "user.age=early")
    member.covey("storage", "volume", "set", "default", "data", "backups.keep=1", "user.age=early")
    member.covey("snapshot", "web", "early")
    key = back_up(member, WEB)
    today = {"backups.keep": "30", "backups.keep.monthly": "12", "snapshots.expiry": None, "user.age": "early"}

    for command in (("restore", "web", "early"), ("backup", "recover", "off", key, "--in-place")):
        member.rest.patch(WEB, {"profiles": ["default", "long"], "config": {
            "backups.keep": "30", "backups.keep.monthly": "", "snapshots.expiry": "", "user.age": "late"}})
        member.covey("storage", "volume", "set", "default", "data", "backups.keep=20", "user.age=late")
        result = member.covey(*command)
        assert "backups.keep=30" in result.stdout + result.stderr, result
        config = member.rest.get(WEB)["expanded_config"]
        assert {name: config.get(name) for name in today} == today, config
    config = member.rest.get(DATA)["config"]
    assert (config["backups.keep"], config["user.age"]) == ("20", "early"), config


main()
