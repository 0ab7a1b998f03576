"""Each scenario follows covey's printed advice, or the manual's steps, until the cluster is whole again."""
import glob
import os
import re
import shlex
import shutil

import harness
from background import SHORT_OFFLINE, speed_up
from faults import is_about_the_test_host
from forming import unattended
from harness import Member, RestError, main, test, wait_until
from host_cluster import HostCluster, pid_of
from leftovers import power_off
from replicated import create, fails, shell, wait_for_updates

SECONDS = 120


def start_cluster(size: int = 3) -> HostCluster:
    speed_up()
    cluster = HostCluster(size, config=SHORT_OFFLINE)
    cluster.import_image()
    return cluster


def advice(text: str, words: str) -> list[list[str]]:
    """The arguments of the covey commands in a text that begin with these words."""
    found = dict.fromkeys(re.findall(rf'covey ({words}[^"\n]*)', " ".join(text.split()).replace(" covey ", "\ncovey ")))
    assert found, f"no advice to run covey {words} in:\n{text}"
    return [shlex.split(command) for command in found]


def doctor(member: Member) -> str:
    return member.admin("doctor", check=False).stdout


def start_empty(member: Member) -> Member:
    shutil.rmtree(member.dir)
    os.mkdir(member.dir, 0o711)
    return member.start()


def assert_whole(cluster: HostCluster) -> None:
    """Three voters have the same state, the doctor finds nothing, and each member can run a new instance."""
    asked = cluster[1]
    asked.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    cluster.wait_online(SECONDS)
    wait_until(lambda: cluster.role_counts() == (3, 0, 0), SECONDS, "three voters")
    cluster.assert_equal_state(SECONDS)
    for member in cluster:
        asked.covey("launch", "busybox", "probe", "--target", member.name)
        asked.covey("delete", "--force", "probe")

    def is_healthy() -> bool:
        problems = [one for one in asked.rest.get("/1.0/cluster/problems") if not is_about_the_test_host(one)]
        if problems:
            raise ValueError(problems)
        return True
    wait_until(is_healthy, SECONDS, "a doctor without findings", every=1)


def is_refused_as_removed(member: Member) -> bool:
    try:
        member.rest.get("/1.0/profiles")
    except RestError as error:
        return "This server was removed from the cluster" in error.text
    return False


@test(600, cost="long")
def disaster_dead_member_is_replaced() -> None:
    """The host returns after its removal, and is then reused with its old name and address."""
    first, _, lost = cluster = start_cluster()
    directory = os.path.join(harness.CURRENT.dir, "nas")
    os.mkdir(directory)
    first.covey("backup", "target", "add", "offsite", directory, "format=archive")
    first.covey("launch", "busybox", "db", "--target", lost.name)
    shell(first, "db", "echo paid >/order")
    first.covey("backup", "create", "offsite", "db")
    power_off(lost, silently=True)
    wait_until(lambda: first.members()[lost.name]["status"] == "Offline", SECONDS, "an offline member")

    first.covey("backup", "restore", "offsite", "db", "meanwhile", "--start")
    assert shell(first, "meanwhile", "cat /order") == "paid"
    first.covey("delete", "--force", "meanwhile")
    wait_until(lambda: "cluster remove" in doctor(first), SECONDS, "the doctor's advice", every=1)
    first.covey(*advice(doctor(first), "cluster remove")[0], "--yes")

    lost.start(wait=False)
    wait_until(lambda: is_refused_as_removed(lost), SECONDS, "the former member to learn of its removal")
    lost.expected_down = True
    lost.admin("shutdown")
    wait_until(lambda: not lost.alive(), SECONDS, "the shutdown")
    start_empty(lost)
    for command in [unattended(first, "--expect", "3", "--yes"), unattended(lost, "--join")]:
        command.ends(0)
    first.covey("backup", "restore", "offsite", "db", "--start")
    assert shell(first, "db", "cat /order") == "paid"
    assert_whole(cluster)


@test(600, cost="long")
def disaster_lost_majority_is_replaced() -> None:
    first, *lost = cluster = start_cluster()
    first.covey("launch", "busybox", "web", "--target", first.name)
    pid = pid_of(first, "web")
    for member in lost:
        power_off(member, silently=True)
    wait_until(lambda: not first.status(digest=False).get("leader_id"), SECONDS, "no leader")

    rescue, = advice(doctor(first), "admin cluster rescue")
    removals = advice(first.covey(*rescue, stdin="yes\n", seconds=2 * SECONDS).stdout, "cluster remove")
    assert [command[-1] for command in removals] == [member.name for member in lost], removals
    first.wait_ready()
    for command in removals:
        first.covey(*command, "--yes")
    for member in lost:
        start_empty(member).join(first, "token")
    assert_whole(cluster)
    assert pid_of(first, "web") == pid


def overwrite(path: str, offset: int) -> None:
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(b"\xa5" * 4096)


def damage_log(member: Member) -> None:
    largest = max(glob.glob(f"{member.dir}/database/global/[0-9]*-[0-9]*"), key=os.path.getsize)
    overwrite(largest, os.path.getsize(largest) // 2)


def damage_local_database(member: Member) -> None:
    for path in glob.glob(f"{member.dir}/database/local.db*"):
        overwrite(path, 0)


@test(600, cost="long")
def disaster_damaged_member_is_replaced() -> None:
    first, *others = cluster = start_cluster()
    for member, damage, text in zip(others, (damage_log, damage_local_database), ("raft log", "Local database")):
        damage(member.stop())
        member.start(wait=False).expected_down = True
        wait_until(lambda member=member: not member.alive(), SECONDS, "the daemon to exit")
        assert text in member.log_tail(), member.log_tail()
        first.covey("cluster", "remove", "--force", "--yes", member.name)
        start_empty(member).join(first, "token")
        wait_until(lambda: cluster.role_counts() == (3, 0, 0), SECONDS, "three voters")
    assert_whole(cluster)


@test(600, cost="long")
def disaster_database_is_restored_on_a_new_host() -> None:
    """Only the backup is left. It lists a pool and an image whose files no longer exist."""
    first, second = cluster = start_cluster(2)
    backup = os.path.join(harness.CURRENT.dir, "cluster.backup")
    first.covey("profile", "create", "kept", stdin="")
    first.admin("cluster", "backup", backup)
    late = cluster.add()
    late.join(first)
    for member in cluster:
        power_off(member, silently=True)

    start_empty(first).stop()
    first.admin("cluster", "restore", backup, "--member", first.name, stdin="yes\n")
    first.start().covey("cluster", "remove", "--force", "--yes", second.name)
    for member in (second, late):
        start_empty(member).join(first, "token")
    fails(first, "delete the image and import it again", "launch", "busybox", "web")
    first.covey("image", "delete", "busybox")

    # The first host lacks the disk of its pool, so it is replaced too.
    wait_until(lambda: cluster.role_counts() == (3, 0, 0), SECONDS, "three voters")
    first.stop()
    second.covey("cluster", "remove", "--force", "--yes", first.name)
    start_empty(first).join(second, "token")
    cluster.import_image()
    assert_whole(cluster)
    assert late.rest.get("/1.0/profiles/kept")["name"] == "kept"


@test(600, cost="long")
def disaster_damaged_instance_uses_its_replica() -> None:
    first, _, home = cluster = start_cluster()
    create(home, "db")
    first.covey("start", "db")
    first.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    shell(first, "db", "echo paid >/order")
    first.covey("replica", "update", "db")
    first.covey("config", "set", "db", "replica.schedule=@never")
    wait_for_updates(first)
    shell(first, "db", "echo garbage >/order")

    home.expected_down = True
    home.admin("shutdown", "--force")
    wait_until(lambda: not home.alive(), SECONDS, "the shutdown")
    first.covey("replica", "promote", "db", stdin="yes\n", seconds=2 * SECONDS)
    first.covey("config", "unset", "db", "replica.schedule")
    assert shell(first, "db", "cat /order") == "paid"

    home.start()
    wait_until(lambda: first.rest.get("/1.0/instances/db-lost")["status"] == "Stopped", SECONDS, "the damaged copy")
    first.covey("delete", "db-lost")
    first.covey("cluster", "restore", home.name, "--force", seconds=2 * SECONDS)
    assert shell(first, "db", "cat /order") == "paid"
    first.covey("delete", "--force", "db")  # The doctor would advise turning healing on.
    assert_whole(cluster)


main()
