"""A skipped update hides no write after a crash, and a verification reads the data that updates skip."""
import pathlib
import subprocess

from exact_copies import sql
from faults import advised_commands
from harness import Member, main, test, volumes_in, wait_until
from moving import create_pool
from replicated import SECONDS, create, fails, problems, settle, start_cluster, wait_for_updates
from silent_changes import Disk, wait_until_settled


def table_in(pool: pathlib.Path) -> pathlib.Path:
    def find() -> list[pathlib.Path]:
        found = list({path.resolve() for path in pool.glob("containers/[!.]*/rootfs/table")})
        return found if len(found) == 1 else []
    return wait_until(find, SECONDS, "one copy of the table")[0]


def replicate(home: Member, pool: pathlib.Path, copies: pathlib.Path) -> None:
    """Ends with an update that was skipped."""
    create(home, "db", "--storage", "own", count=0)
    home.covey("file", "push", "-", "db/table", stdin="first contents")
    home.covey("config", "set", "db", "replica.members=1")
    settle(home)
    wait_for_updates(home)
    wait_until_settled(table_in(pool).parents[1])

    def is_skipped() -> bool:
        before = set(volumes_in(f"{copies}/containers"))
        home.covey("replica", "update", "db")
        return not {name for name in volumes_in(f"{copies}/containers") if name[0] != "."} - before
    wait_until(is_skipped, SECONDS, "an update that sends nothing")
    assert home.covey("replica", "verify", "db").stdout.count(": equal\n") == 1
    assert is_skipped(), "the verification has changed the volume"


def start_on(disk: Disk) -> tuple[Member, pathlib.Path]:
    """Returns the instance's member, and the pool of the replica."""
    cluster = start_cluster({})
    home = cluster[3]
    for member in cluster:
        home.covey("storage", "create", "own", "dir", "--target", member.name,
                   *([f"source={disk.pool}"] if member is home else []))
    home.covey("storage", "create", "own", "dir")
    home.covey("cluster", "set", cluster[2].name, "scheduler.instance=manual")
    copies = pathlib.Path(cluster[1].dir, "storage-pools", "own")
    replicate(home, disk.pool, copies)
    return home, copies


@test(300)
def replica_gets_a_write_whose_times_a_crash_has_lost() -> None:
    with Disk("disk") as disk:
        home, copies = start_on(disk)
        home.stop()
        disk.alter(table_in(disk.pool), b"first contents", b"synced a write")
        disk.unmount()
        disk.mount()
        home.start()
        settle(home)
        home.covey("replica", "update", "db")
        assert table_in(copies).read_text() == "synced a write"


def hold_replica(home: Member, disk: Disk) -> None:
    disk.alter(table_in(disk.pool), b"first contents", b"other contents")
    home.covey("replica", "update", "db")
    fails(home, "may be damaged", "replica", "verify", "db")
    settle(home)


@test(300)
def replica_is_kept_when_the_source_changes_silently() -> None:
    with Disk("disk") as disk:
        home, copies = start_on(disk)
        hold_replica(home, disk)
        home.covey("replica", "update", "db")
        home.covey("file", "push", "-", "db/later", stdin="a later write")
        holder = home.rest.get("/1.0/instances/db/replicas")[0]["location"]
        fails(home, f"The replica on {holder} is kept", "replica", "update", "db")
        fails(home, f"The replica on {holder} is kept", "move", "db", "--target", holder)
        fails(home, "an earlier verification", "replica", "verify", "db")
        assert table_in(copies).read_text() == "first contents"
        problem, = [one for one in home.rest.get("/1.0/cluster/problems") if one["check"] == "replica-unverified"]
        for command in advised_commands(problem, ends="replica-unverified"):
            home.covey(*command)
        assert not problems(home, "replica-unverified")
        assert table_in(copies).read_text() == "other contents"


@test(300, cost="slow")
def replica_on_an_absent_member_is_held() -> None:
    with Disk("disk") as disk:
        home, copies = start_on(disk)
        holder, = [one for one in home.test.members if one.dir == str(copies.parents[1])]
        holder.kill()
        wait_until(lambda: home.rest.get(f"/1.0/cluster/members/{holder.name}")["status"] == "Offline", SECONDS,
                   "an offline member")
        disk.alter(table_in(disk.pool), b"first contents", b"other contents")
        fails(home, "may be damaged", "replica", "verify", "db")
        holder.start().wait_ready()
        home.covey("file", "push", "-", "db/later", stdin="a later write")
        fails(home, f"The replica on {holder.name} is kept", "replica", "update", "db")
        assert table_in(copies).read_text() == "first contents"


@test(300)
def held_replica_is_released_when_the_source_is_right_again() -> None:
    with Disk("disk") as disk:
        home, copies = start_on(disk)
        hold_replica(home, disk)
        disk.alter(table_in(disk.pool), b"other contents", b"first contents")
        home.covey("replica", "verify", "db")
        assert not problems(home, "replica-unverified")
        home.covey("file", "push", "-", "db/table", stdin="a later write")
        home.covey("replica", "update", "db")
        assert table_in(copies).read_text() == "a later write"


@test(300)
def replica_gets_a_change_that_btrfs_has_not_shown() -> None:
    """The snapshot that was sent and its copy both lack a write."""
    cluster = start_cluster({})
    home = cluster[3]
    create_pool(cluster, "own", "btrfs", "300MiB")
    home.covey("cluster", "set", cluster[2].name, "scheduler.instance=manual")
    pool, copies = (pathlib.Path(member.dir, "storage-pools", "own") for member in (home, cluster[1]))
    replicate(home, pool, copies)
    (sent,), = sql(home, "SELECT volume FROM instances_replicas_parts")
    for table in (pool / "snapshots" / sent / "rootfs" / "table", table_in(copies)):
        subprocess.run(["btrfs", "property", "set", "-f", table.parents[1], "ro", "false"], check=True)
        table.write_text("stale contents")
    fails(home, "no update has noticed", "replica", "verify", "db")
    assert table_in(copies).read_text() == "first contents"
    assert not problems(home, "replica-unverified")


main()
