"""Deleting files frees space in a full pool, although covey keeps hidden copies of them."""
import os
import pathlib
import re
import shlex
import subprocess

from harness import Cluster, Member, main, needs_covey, test, wait_until
from moving import create_pool
from replicated import SECONDS, create, fails, replicas, settle, shell, start_cluster, wait_for_updates

MIB = 1 << 20


def pool_of(member: Member) -> pathlib.Path:
    return pathlib.Path(member.dir, "storage-pools", "fast")


def free_mib(member: Member) -> float:
    subprocess.run(["sync", "-f", pool_of(member)], check=True)
    figures = os.statvfs(pool_of(member))
    return figures.f_bavail * figures.f_frsize / MIB


def fill_pool(member: Member) -> None:
    wait_until(lambda: not list(pool_of(member).glob("*/.tmp-gone*")), SECONDS, "the removal of volumes")
    script = "for size in 1M 4k; do dd if=/dev/zero of=filler$size bs=$size oflag=append conv=notrunc,fsync; done"
    for _ in range(3):
        subprocess.run(["sh", "-c", script], cwd=pool_of(member), check=False, capture_output=True)


def start_with_log(kind: str, count: int, mib: int = 60) -> Cluster:
    """The instance `db` on the first member has a large file, and so do its replicas."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    create_pool(cluster, "fast", kind, f"{340 + mib}MiB")
    if count == 1:
        cluster[1].covey("cluster", "set", cluster[3].name, "scheduler.instance=manual")
    create(cluster[1], "db", "--storage", "fast", count=0)
    cluster[1].covey("start", "db")
    shell(cluster[1], "db", f"head -c {mib * MIB} /dev/urandom >/log; sync")
    cluster[1].covey("config", "set", "db", f"replica.members={count}")
    settle(cluster[1])
    wait_for_updates(cluster[1])
    assert len(replicas(cluster[1], "db")) == count
    return cluster


def await_space(member: Member, mib: int = 40) -> None:
    wait_until(lambda: free_mib(member) > mib, 2 * SECONDS, f"free space on {member.name}")


def check_base_gives_way(kind: str) -> None:
    """No update is due, so nothing else would replace the base."""
    home = start_with_log(kind, 1)[1]
    home.covey("config", "set", "db", "replica.schedule=@never")
    fill_pool(home)
    shell(home, "db", "rm /log")
    home.covey("stop", "--force", "db")
    assert "instance db (6" not in " ".join(home.covey("doctor", "--details", check=False).stdout.split())
    before = replicas(home, "db")
    await_space(home)
    assert list(replicas(home, "db")) == list(before)
    home.covey("replica", "update", "db")
    assert "differ" not in home.covey("replica", "verify", "db").stdout


@test(400, cost="long")
def replica_base_gives_way_on_xfs() -> None:
    check_base_gives_way("xfs")


@test(400, cost="long")
def replica_base_gives_way_on_btrfs() -> None:
    check_base_gives_way("btrfs")


@test(400, cost="long")
def only_replica_shrinks_in_full_pool() -> None:
    home, other, _ = start_with_log("xfs", 1)
    fill_pool(other)
    shell(home, "db", f"head -c {3 * MIB} /dev/urandom >/new")
    fails(home, "No space left", "replica", "update", "db")  # growth gets nothing of the reserve

    shell(home, "db", f"rm /log; head -c {30 * MIB} /dev/urandom >/large")  # this exceeds the reserve
    kept = replicas(home, "db")[other.name]["taken_at"]
    fails(home, "No space left", "replica", "update", "db")
    assert replicas(home, "db")[other.name]["taken_at"] == kept

    shell(home, "db", "rm /large")
    home.covey("replica", "update", "db")
    await_space(other)
    assert "differ" not in home.covey("replica", "verify", "db").stdout


@test(400, cost="long")
def preallocation_does_not_refuse_update() -> None:
    """XFS preallocates up to 256 MiB behind a file that grows, and counts that space as used."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    home = cluster[1]
    create_pool(cluster, "fast", "xfs", "600MiB")
    create(home, "db", "--storage", "fast")
    home.covey("start", "db")
    for mib in 100, 200:
        shell(home, "db", f"yes | head -c {mib * MIB} >>/log; sync")
        home.covey("replica", "update", "db")


def leave_free(member: Member, mib: int) -> None:
    fill_pool(member)
    filler = pool_of(member) / "filler1M"
    os.truncate(filler, filler.stat().st_size - mib * MIB)


@test(400, cost="long")
def shrinking_replica_takes_all_free_space() -> None:
    home, other, _ = start_with_log("xfs", 1, 180)
    leave_free(other, 90)
    shell(home, "db", f"head -c {70 * MIB} /dev/urandom >/large")
    fails(home, "No space left", "replica", "update", "db")  # growth must leave 128 MiB
    shell(home, "db", "rm /log")
    check_current(home, other)


def exceed_reserve(kind: str) -> tuple[Cluster, str]:
    """Returns the error of an update that would free space, but whose new data does not fit."""
    cluster = home, other, _ = start_with_log(kind, 1, 180)
    leave_free(other, 8)
    shell(home, "db", f"rm /log; head -c {24 * MIB} /dev/urandom >/large")
    return cluster, fails(home, "its new data needs space before the former replica", "replica", "update", "db")


def check_current(home: Member, holder: Member) -> None:
    home.covey("replica", "update", "db")
    assert list(replicas(home, "db")) == [holder.name]
    assert "differ" not in home.covey("replica", "verify", "db").stdout


@test(400, cost="long")
def only_replica_leaves_full_pool() -> None:
    (home, other, third), _ = exceed_reserve("xfs")
    home.covey("cluster", "unset", third.name, "scheduler.instance")
    check_current(home, third)
    await_space(other)


def check_advice(kind: str) -> None:
    (home, other, _), error = exceed_reserve(kind)
    commands = re.findall(r'"covey ([^"]*)"', error)
    report = " ".join(home.covey("doctor", "--details", check=False).stdout.split())
    assert len(commands) == 3 and all(command in report for command in commands), (error, report)
    drop, show, renew = map(shlex.split, commands)
    home.covey(*drop)
    wait_until(lambda: other.name not in home.covey(*show).stdout, SECONDS, "the deletion of the replica")
    home.covey(*renew)
    wait_until(lambda: replicas(home, "db"), 3 * SECONDS, "the new replica")
    wait_for_updates(home)
    check_current(home, other)


@test(400, cost="long")
def advice_renews_only_replica_on_xfs() -> None:
    check_advice("xfs")


@test(500, cost="long")
def advice_renews_only_replica_on_btrfs() -> None:
    check_advice("btrfs")


@test(400, cost="long")
def superseded_replica_gives_way_to_smaller_one() -> None:
    home, other, _ = start_with_log("xfs", 2)
    fill_pool(other)
    shell(home, "db", f"rm /log; head -c {20 * MIB} /dev/urandom >/large")
    home.covey("replica", "update", "db", check=False)
    await_space(other, 25)
    home.covey("doctor", check=False)  # it measures the pools
    wait_until(lambda: len(replicas(home, "db")) == 2, 2 * SECONDS, "the new replica")
    wait_for_updates(home)
    assert "differ" not in home.covey("replica", "verify", "db").stdout


@test(500, cost="long")
def one_of_two_equal_replicas_gives_way() -> None:
    home, *holders = start_with_log("xfs", 2)
    for holder in holders:
        fill_pool(holder)

    def look() -> dict[str, dict]:
        home.covey("doctor", check=False)  # it measures the pools
        found = replicas(home, "db")
        assert found, "both replicas were deleted"
        return found
    wait_until(lambda: not any(one.get("usable") for one in look().values()), SECONDS, "two full pools", every=1)
    former = {one["taken_at"] for one in look().values()}
    assert len(former) == 1, former
    shell(home, "db", f"head -c {20 * MIB} /dev/urandom >/large")
    fails(home, "No space left", "replica", "update", "db")
    assert len(look()) == 2  # the instance has grown, so a deletion would not help

    shell(home, "db", "rm /log")
    error = home.covey("replica", "update", "db", check=False).stderr
    assert "Enlarge the pool" not in error or "covey renews this replica" in error, error
    wait_until(lambda: [one["taken_at"] not in former for one in look().values()] == [True, True], 3 * SECONDS,
               "two new replicas", every=1)
    wait_for_updates(home)
    assert home.covey("replica", "verify", "db").stdout.count(": equal\n") == 2


def await_failures(home: Member, count: int) -> str:
    """Waits until so many further updates have failed, and returns the last message."""
    def find() -> dict:
        listed = home.rest.get("/1.0/warnings?recursion=1")
        return next((one for one in listed if "Failed to update the replica" in one["last_message"]), {"count": 0})
    before = find()["count"]
    wait_until(lambda: find()["count"] >= before + count, 3 * SECONDS, "the repetition of the update", every=0.5)
    return find()["last_message"]


def count_arrivals(member: Member) -> int:
    return pathlib.Path(member.logfile).read_text(encoding="utf-8").count(" transfer.difference ")


def empty_pool(member: Member) -> None:
    for filler in pool_of(member).glob("filler*"):
        filler.unlink()


@test(600, cost="long")
def replica_that_does_not_fit_waits_for_space() -> None:
    home, other, third = start_with_log("xfs", 1)
    leave_free(other, 20)
    leave_free(third, 70)
    home.covey("cluster", "unset", third.name, "scheduler.instance")
    shell(home, "db", f"head -c {30 * MIB} /dev/urandom >/large")
    began = count_arrivals(other)
    fails(home, "No space left", "replica", "update", "db")
    await_failures(home, 1)  # the space of the failed copy may have become free only now
    sent = count_arrivals(other)
    assert "No space left" in await_failures(home, 2) and count_arrivals(other) == sent > began
    assert "when there is more space" in " ".join(home.covey("doctor", "--details", check=False).stdout.split())

    empty_pool(third)
    wait_until(lambda: list(replicas(home, "db")) == [third.name], 3 * SECONDS, "the replica on another member")
    await_space(other, 70)
    leave_free(other, 70)
    home.covey("config", "set", "db", "replica.members=2")
    assert "the data needs at least" in await_failures(home, 1)
    empty_pool(other)
    wait_until(lambda: len(replicas(home, "db")) == 2, 3 * SECONDS, "the second replica")
    wait_for_updates(home)
    assert home.covey("replica", "verify", "db").stdout.count(": equal\n") == 2


main()
