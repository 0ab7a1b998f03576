"""An update of replicas that has nothing to send writes to no pool, and misses no change."""
import mmap
import os
import pathlib
import time

from clock import Clock
from harness import Cluster, Member, main, test, volumes_in, wait_until
from moving import create_pool
from replicated import SECONDS, create, problems, replicas, settle, shell, start_cluster

POOLS = ("fast", "default")


def copies(member: Member) -> set[str]:
    """Each update that sends something creates volumes with new IDs."""
    return {name for pool in POOLS for kind in ("containers", "custom")
            for name in volumes_in(f"{member.dir}/storage-pools/{pool}/{kind}") if name[0] != "."}


def sends(holder: Member) -> bool:
    """Updates the replica, and returns whether that has replaced it."""
    before, date = copies(holder), replicas(holder, "db")[holder.name]["taken_at"]
    holder.covey("replica", "update", "db")
    assert replicas(holder, "db")[holder.name]["taken_at"] != date
    return bool(copies(holder) - before)


def become_idle(holder: Member) -> None:
    wait_until(lambda: not sends(holder), SECONDS, "an update that sends nothing")


def notices(holder: Member, what: str) -> None:
    assert sends(holder), f"the update has missed {what}"
    become_idle(holder)


def on_host(member: Member, pool: str, kind: str, name: str) -> pathlib.Path:
    """The one volume that has this file."""
    def find() -> list[pathlib.Path]:
        directory = pathlib.Path(member.dir, "storage-pools", pool, kind)
        found = {path.resolve() for path in directory.glob(f"[!.]*/rootfs/{name}")}
        return list(found) if len(found) == 1 else []
    return wait_until(find, SECONDS, f"one copy of {name}")[0]


def generations(cluster: Cluster) -> list[str]:
    result = []
    for member in cluster:
        pool = f"{member.dir}/storage-pools/fast"
        member.run(["btrfs", "filesystem", "sync", pool])
        result.append(member.run(["btrfs", "subvolume", "list", pool]).stdout)
    return result


def start_database() -> tuple[Cluster, Member, Member]:
    """The root is on btrfs, and the volume on dir."""
    cluster = start_cluster({})
    home = cluster[3]
    create_pool(cluster, "fast", "btrfs", "300MiB")
    create(home, "db", "--storage", "fast", "-c", "volumes.follow=true", count=0)
    home.covey("storage", "volume", "create", "default", "data", "--target", home.name)
    home.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    home.covey("start", "db")
    shell(home, "db", "echo old >/in-root; echo old >/data/in-volume")
    home.covey("config", "set", "db", "replica.members=1")
    settle(home)
    holder = next(member for member in cluster if member.name in replicas(home, "db"))
    become_idle(holder)
    return cluster, home, holder


def check_mapped_writes(home: Member, holder: Member, pool: str, kind: str, name: str) -> None:
    """Only the first write to a clean page changes the file's times."""
    with on_host(home, pool, kind, name).open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        for text in (b"one", b"two", b"six"):
            memory[:3] = text
            assert sends(holder), f"the update has missed a mapped write to {name}"
            assert on_host(holder, pool, kind, name).read_bytes() == text + b"\n"
    become_idle(holder)


@test(400, cost="slow")
def idle_replica_misses_no_change() -> None:
    _, home, holder = start_database()
    for pool, kind, name, path in (("fast", "containers", "in-root", "/in-root"),
                                   ("default", "custom", "in-volume", "/data/in-volume")):
        source = on_host(home, pool, kind, name)
        times = source.stat()
        shell(home, "db", f"echo new | dd of={path} conv=notrunc")
        os.utime(source, ns=(times.st_atime_ns, times.st_mtime_ns))
        notices(holder, f"a cached write to {path}")
        os.setxattr(source, "user.note", b"x")
        notices(holder, f"an attribute of {path}")
        check_mapped_writes(home, holder, pool, kind, name)
        on_host(holder, pool, kind, name).write_text("bad\n")
        home.run(["sync", "-f", f"{holder.dir}/storage-pools/{pool}"])
        notices(holder, f"damage to the copy of {path}")
        assert on_host(holder, pool, kind, name).read_text() == "six\n"
    home.covey("storage", "volume", "snapshot", "default", "data", "v0")
    notices(holder, "a snapshot")
    home.lxc("storage", "volume", "set", "default", "data", "size=50MiB")
    notices(holder, "the size of the volume")
    home.admin("sql", "global", "DELETE FROM instances_replicas_digests")
    notices(holder, "that the replica cannot be verified")
    home.admin("sql", "global", "UPDATE instances_replicas SET rest_mark = -1, fingerprint = ''")  # as from 0.3
    snapshots = set(volumes_in(f"{holder.dir}/storage-pools/default/snapshots"))
    notices(holder, "that the replica is from an earlier version")
    assert set(volumes_in(f"{holder.dir}/storage-pools/default/snapshots")) - snapshots, "the snapshot is compared too"
    nested = on_host(home, "fast", "containers", "in-root").with_name("nested")
    home.run(["btrfs", "subvolume", "create", str(nested)])
    notices(holder, "a nested subvolume")
    (nested / "file").write_text("deep")
    notices(holder, "a file in the nested subvolume")
    assert on_host(holder, "fast", "containers", "nested/file").read_text() == "deep"
    assert holder.covey("replica", "verify", "db").stdout.count(": equal\n") == 3


@test(400, cost="long")
def scheduled_idle_update_writes_to_no_pool() -> None:
    cluster, home, holder = start_database()
    wait_until(lambda: len(copies(holder)) == 2, SECONDS, "the removal of the former copies")
    home.covey("config", "set", "db", "replica.schedule=* * * * *")
    become_idle(holder)

    def next_update_is_idle() -> bool:
        wait_until(lambda: len(copies(holder)) == 2 and not any(".tmp-" in one for one in generations(cluster)),
                   SECONDS, "the end of all removals")
        before, date = (generations(cluster), copies(holder)), replicas(home, "db")[holder.name]["taken_at"]
        wait_until(lambda: replicas(home, "db")[holder.name]["taken_at"] != date, SECONDS, "a scheduled update",
                   every=1)
        return (generations(cluster), copies(holder)) == before
    # The first read of a file after its last write changes its access time, which is a change on btrfs.
    assert any(next_update_is_idle() for _ in range(3))
    assert holder.covey("replica", "verify", "db").stdout.count(": equal\n") == 2


@test(300, cost="long")
def replica_of_a_fast_clock_is_not_fresh() -> None:
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    first, _, home = start_cluster({})
    create(home, "db", "-c", "replica.schedule=@never")
    settle(first)
    clock.hour += 400 * 24
    clock.set(20)
    first.covey("replica", "update", "db")
    clock.hour -= 400 * 24
    clock.next_hour(20)
    assert "in the future" in problems(first, "replica")[0]
    assert first.covey("replica", "list").stdout.count(" unknown ") == 2
    first.covey("config", "set", "db", "replica.schedule=0 0 1 1 *")
    today = time.strftime("%Y-%m-%dT%H", time.gmtime(clock.hour * 3600))
    wait_until(lambda: [one["taken_at"][:len(today)] for one in replicas(first, "db").values()] == [today] * 2,
               SECONDS, "an update that needs no schedule")
    assert not problems(first, "replica")
    first.covey("replica", "update", "db")


main()
