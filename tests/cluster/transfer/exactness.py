"""Copies equal their sources, and moves and repairs never cost the last usable replica."""
import concurrent.futures
import contextlib
import glob
import os
import pathlib
import shutil
import subprocess

from crashes import allow_crashes, crash_during, waiting_at
from exact_copies import Subject, check_every_way, sql
from harness import Cluster, main, needs_covey, test, volumes_in, wait_until
from hostile_writer import describe
from moving import MOVE, create_pool, sent_bytes
from replicated import wait_for_updates
from rest import RestError

MIB = 1 << 20


def start_cluster(driver, members=2, size="1GiB"):
    needs_covey("LXD has no replicas, and compares files by size and time")
    cluster = Cluster(0, formed=False)
    for _ in range(members):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form()
    cluster.import_image()
    create_pool(cluster, "own", driver, size)
    return cluster


def wait_for_empty(members, pool, kinds=("containers", "custom", "snapshots")):
    wait_until(lambda: not any(volumes_in(f"{member.dir}/storage-pools/{pool}/{kind}")
                               for member in members for kind in kinds), 60, f"no volumes in pool {pool}")


@test(300, cost="slow")
def copies_are_exact_on_dir():
    check_every_way(start_cluster("dir"), "own", "dir")


@test(300, cost="costly")
def copies_are_exact_on_btrfs():
    check_every_way(start_cluster("btrfs"), "own", "btrfs")


@test(300, cost="long")
def copies_are_exact_on_xfs():
    check_every_way(start_cluster("xfs"), "own", "dir")


@test(300, cost="long")
def evacuation_of_a_full_pool():
    """An instance with a snapshot fills 70 % of a pool, first without a replica and then with one."""
    cluster = start_cluster("btrfs", size="500MiB")
    subject = Subject(cluster, "own")
    subject.covey("exec", "c1", "--", "dd", "if=/dev/zero", "of=/root/bulk", "bs=1M", "count=345")
    early = subject.snapshot("early")
    for replicated in (False, True):
        if replicated:
            subject.replicate()
        before = sent_bytes(cluster)
        for action, member in (("evacuate", "node2"), ("restore", "node1")):
            wanted = subject.change()
            subject.covey("cluster", action, "node1", "--force")
            assert cluster[1].rest.get("/1.0/instances/c1")["location"] == member
            subject.check(wanted)
    subject.replicate()
    assert 0 < sent_bytes(cluster) - before < 7 * MIB, sent_bytes(cluster) - before
    subject.check_restored(early, "early")
    subject.covey("delete", "--force", "c1")
    subject.covey("storage", "volume", "delete", "own", "data")
    wait_for_empty(cluster, "own")


def small_pool_of(member):
    return f"{member.dir}/storage-pools/small"


def start_with_small_dir_pool():
    cluster = start_cluster("dir")
    for member in cluster:
        disk = small_pool_of(member)
        os.mkdir(disk)
        # A copy leaves 128 MiB free, which must fit into the other 30 %.
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", f"{member.dir}.img", "600M"], check=True)
        subprocess.run(["mount", f"{member.dir}.img", disk], check=True)
        os.rmdir(f"{disk}/lost+found")
    create_pool(cluster, "small", "dir")
    return cluster, Subject(cluster, "small")


def fill_dir_pool():
    """Returns two members, and a subject that has grown to 70 % of their pools since its last replica update."""
    cluster, subject = start_with_small_dir_pool()
    for share in (4, 3):
        size = shutil.disk_usage(small_pool_of(cluster[1])).total * share // 10
        subject.covey("exec", "c1", "--", "sh", "-c", f"yes {share} | head -c {size} >>/root/bulk")
        if share == 4:
            subject.change()
            subject.replicate()
    return cluster, subject


def bulk_checksum(subject):
    return subject.covey("exec", "c1", "--", "md5sum", "/root/bulk")


@test(400, cost="long")
def evacuation_of_a_full_dir_pool():
    """No member has space for a second copy. The first move starts from a replica that lacks 30 % of the pool."""
    cluster, subject = fill_dir_pool()
    checksum = bulk_checksum(subject)
    for action, member in (("evacuate", "node2"), ("restore", "node1")):
        wanted = subject.change()
        subject.covey("cluster", action, "node1", "--force")
        assert cluster[1].rest.get("/1.0/instances/c1")["location"] == member
        subject.check(wanted)
    wanted = subject.change()
    subject.replicate()
    subject.check_merged_replica(wanted, cluster[2])
    subject.covey("replica", "verify", "c1")
    assert bulk_checksum(subject) == checksum
    subject.covey("delete", "--force", "c1")
    subject.covey("storage", "volume", "delete", "small", "data")
    wait_for_empty(cluster, "small")


@test(600, cost="long")
def interruptions_in_a_full_dir_pool():
    """The former replica stays whole until the switch, and the new one is whole after a crash in its merge."""
    cluster, subject = fill_dir_pool()
    first, second = cluster
    former, checksum = [describe(top) for top in subject.replica(second)], bulk_checksum(subject)
    wanted = subject.change()

    def restart_second():
        second.start()
        cluster.wait_online()

    def wait_for_cleanup():
        wait_until(lambda: not sql(first, "SELECT id FROM volume_copies"), 120, "the removal of unused copies")

    with waiting_at(first, "move:copied",
                    lambda: first.rest.post("/1.0/instances/c1?target=node2", MOVE, wait=False)) as operation:
        sql(first, "UPDATE volume_copies SET operation = ''")  # as a new leader does, which abandons the copy
        wait_for_cleanup()
    with contextlib.suppress(RestError):
        first.rest.wait(f"/1.0/operations/{operation['id']}", 120)
    assert first.rest.get("/1.0/instances/c1")["location"] == first.name
    subject.check_replica(former, second)

    crash_during(second, "delta:applied", first.rest.post, "/1.0/instances/c1/replicas", {})
    restart_second()
    subject.check_merged_replica(wanted, second)
    subject.move(second)
    subject.check(wanted)
    assert bulk_checksum(subject) == checksum


def leave_free(member, size):
    """Resizes a file that takes the rest of the member's small pool."""
    with open(f"{small_pool_of(member)}/filler", "wb", buffering=0) as filler:
        os.sync()
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small_pool_of(member)).free - size - MIB)
        filler.seek(0, os.SEEK_END)
        with contextlib.suppress(OSError):
            while size == 0:
                filler.write(bytes(4096))


def start_update(member):
    return member.rest.post("/1.0/instances/c1/replicas", {}, wait=False)


@test(300, cost="long")
def pool_fills_before_a_merge():
    """A delta has reserved the space for its merge. If that fails nevertheless, the replica counts as unusable."""
    cluster, subject = start_with_small_dir_pool()
    first, second = cluster
    subject.replicate()

    def replica():
        return first.rest.get("/1.0/instances/c1/replicas")[0]

    def update_while_filling(name, takes_reserve):
        subject.covey("exec", "c1", "--", "dd", "if=/dev/urandom", f"of=/{name}", "bs=1M", "count=8")
        wanted = subject.change()
        leave_free(second, 100 * MIB)
        with waiting_at(first, "replica:fetched", lambda: start_update(first)) as operation:
            reserves = set(map(os.path.realpath, glob.glob(f"{small_pool_of(second)}/*/*/*.changes.0000000000")))
            assert len(reserves) == 2, reserves
            for reserve in reserves if takes_reserve else ():
                os.truncate(reserve, os.path.getsize(reserve))
            leave_free(second, 0)
        first.rest.wait(f"/1.0/operations/{operation['id']}", 120)
        return wanted

    subject.check_merged_replica(update_while_filling("one", takes_reserve=False), second)
    wanted = update_while_filling("two", takes_reserve=True)
    wait_until(lambda: "could not be applied" in str(replica()), 60, "the failure of the merge")
    assert not replica()["usable"]
    assert "cannot be applied" in first.covey("admin", "doctor", check=False).stdout
    os.unlink(f"{small_pool_of(second)}/filler")
    subject.check_merged_replica(wanted, second)
    wait_until(lambda: replica()["usable"], 60, "a usable replica")
    assert "cannot be applied" not in first.covey("admin", "doctor", check=False).stdout


@test(300, cost="long")
def clients_wait_for_a_frozen_update():
    """The source has no space for snapshots, so the target reads the volumes themselves."""
    cluster, subject = start_with_small_dir_pool()
    first, second = cluster
    subject.change()
    subject.replicate()
    wanted = subject.change()  # an update of an unchanged instance may fetch nothing
    leave_free(first, 100 * MIB)
    changes = (("storage", "volume", "file", "push", __file__, "small", "data/files/direct"),
               ("file", "push", __file__, "c1/data/files/pushed"), ("file", "delete", "c1/root/files/always"))
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with waiting_at(first, "replica:fetched", lambda: start_update(first)) as operation:
            clients = [threads.submit(subject.covey, *change) for change in changes]
            assert not concurrent.futures.wait(clients, 3, concurrent.futures.FIRST_COMPLETED).done
            subject.check(wanted)
        first.rest.wait(f"/1.0/operations/{operation['id']}", 120)
        for client in clients:
            client.result()
    subject.check_replica(wanted, second)
    subject.covey("exec", "c1", "--", "sh", "-c", "cd /data/files && cmp direct pushed && ! ls /root/files/always")


@test(300, cost="long")
def replica_requests_wait_for_a_long_update():
    """A first update of a large instance takes longer than the minute for which other locks wait."""
    first, second = cluster = start_cluster("dir")
    subject = Subject(cluster, "own")
    subject.replicate()
    subject.change()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with waiting_at(first, "replica:fetched", lambda: start_update(first)):
            wanted = subject.change()
            clients = [threads.submit(subject.covey, "replica", verb, "c1") for verb in ("update", "verify")]
            assert not concurrent.futures.wait(clients, 65, concurrent.futures.FIRST_COMPLETED).done
        for client in clients:
            client.result()
    subject.check_replica(wanted, second)


@test(300, cost="long")
def replica_requests_wait_across_a_rename():
    first, _ = start_cluster("dir")
    first.covey("init", "busybox", "c1", "--target", first.name, "-creplica.schedule=@yearly")

    def replicate():
        first.covey("config", "set", "c1", "replica.members=1")
        start_update(first)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with waiting_at(first, "replica:fetched", replicate):
            first.covey("rename", "c1", "renamed")
            update = threads.submit(first.covey, "replica", "update", "renamed")
            assert not concurrent.futures.wait([update], 8).done
        update.result()
    assert [one["usable"] for one in first.rest.get("/1.0/instances/renamed/replicas")] == [True]


@test(300, cost="long")
def move_replaces_an_altered_snapshot():
    """On btrfs, a move takes the snapshots of a replica over without reading their contents."""
    _, second = cluster = start_cluster("btrfs")
    subject = Subject(cluster, "own")
    snapshots = {name: subject.snapshot(name) for name in ("altered", "intact")}
    subject.replicate()
    for top in subject.replica(second, "altered"):
        before = os.stat(f"{top}/release")
        with open(f"{top}/release", "rb+") as file:
            file.write(b"wrong")
        os.utime(f"{top}/release", ns=(before.st_atime_ns, before.st_mtime_ns))
    intact = subject.replica(second, "intact")
    subject.move(second)
    assert all(sql(cluster[1], f"SELECT 1 FROM {table} WHERE instr('{top}', volume)")
               for table, top in zip(("instances_snapshots", "storage_volumes_snapshots"), intact))
    for name, wanted in snapshots.items():
        subject.check_restored(wanted, name)


@test(300, cost="long")
def automatic_work_on_replicas_fails_no_request():
    """An update meets the restore of a volume and the deletion of a snapshot. Then the cleanup meets a move."""
    first, second = cluster = start_cluster("dir")
    subject = Subject(cluster, "own")
    early, late = subject.snapshot("early"), subject.change()
    subject.replicate()
    subject.covey("config", "set", "c1", "replica.schedule=@never")  # the test begins all updates itself
    subject.covey("stop", "--force", "c1")

    def wait(operation):
        first.rest.wait(f"/1.0/operations/{operation['id']}", 120)

    restore = ("storage", "volume", "restore", "own", "data", "early")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with waiting_at(first, "volume:filled", lambda: threads.submit(subject.covey, *restore)) as client:
            subject.covey("config", "set", "c1", "user.note=changed")  # so that the update has something to send
            operation = start_update(first)
            url = f"/1.0/operations/{operation['id']}"
            with contextlib.suppress(RestError):
                first.rest.get(f"{url}/wait?timeout=5")
            assert first.rest.get(url)["status_code"] < 200, "the update has read a volume during its restore"
            # The waiting update does not hold the instance up. Its volume is busy with the restore.
            subject.covey("snapshot", "c1", "meanwhile", "--disk-volumes=root")
        client.result()
    wait(operation)
    subject.check_replica([late[0], early[1]], second)

    subject.covey("storage", "volume", "snapshot", "own", "data", "brief")
    with waiting_at(first, "snapshot:one-of-several", lambda: start_update(first)) as operation:
        subject.covey("storage", "volume", "delete", "own", "data/brief")
    wait(operation)

    subject.covey("start", "c1")
    with waiting_at(first, "move:passed",
                    lambda: first.rest.post("/1.0/instances/c1?target=node2", MOVE, wait=False)) as operation:
        sql(first, "UPDATE instances_config SET value = '0' WHERE key = 'replica.members'")
        first.rest.get("/1.0/cluster/problems")  # this drops unwanted replicas at once
    wait(operation)
    subject.check([late[0], early[1]])
    wait_until(lambda: not sql(first, "SELECT id FROM instances_replicas"), 120, "the deletion of the replica")


@test(300, cost="long")
def pool_is_deleted_during_a_replica_update():
    """The update is still reading the hidden snapshot of an instance that has been deleted."""
    first, _ = start_cluster("dir")
    first.covey("init", "busybox", "c1", "-s", "own", "--target", first.name)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with waiting_at(first, "digest:reading", lambda: first.covey("config", "set", "c1", "replica.members=1")):
            first.covey("delete", "c1")
            client = threads.submit(first.covey, "storage", "delete", "own")
            assert not concurrent.futures.wait([client], 1).done, client.exception()
        client.result()
    wait_for_updates(first)
    assert " replicas.missing " not in first.log_tail(1000), "a warning about the deleted instance"


@test(300, cost="long")
def move_back_is_a_stream():
    """On btrfs, the stream that has brought a volume is the base for its way back, so no files are compared."""
    first, second = cluster = start_cluster("btrfs")
    subject = Subject(cluster, "own")
    early = subject.snapshot("early")
    subject.replicate()
    subject.replicate()  # after the automatic first update

    def comparisons():
        return sum(member.log_tail(10_000).count(" changes.sent ") for member in cluster)

    def check_move(target):
        wanted = subject.change()
        subject.move(target)
        subject.check(wanted)

    before = comparisons()
    for target in (second, first, second):
        check_move(target)
        assert comparisons() == before, target.name
    subject.check_restored(early, "early")  # these volumes do not descend from the last streams
    subject.move(first)
    subject.check(early)


@test(300, cost="long")
def update_repairs_a_replica():
    """Wrong contents as version 0.2 left them, with an interruption; then missing files, and the wrong pool."""
    first, second = cluster = start_cluster("btrfs")
    subject = Subject(cluster, "own")
    early, wanted = subject.snapshot("early"), subject.change()

    def check_update():
        subject.replicate()
        subject.check_replica(wanted, second)
        subject.check_replica(early, second, "early")

    check_update()
    for top in subject.replica(second, "early"):
        before = os.stat(f"{top}/release")
        with open(f"{top}/release", "rb+") as file:
            file.write(b"wrong")
        os.utime(f"{top}/release", ns=(before.st_atime_ns, before.st_mtime_ns))

    def repair():
        sql(first, "UPDATE instances_replicas SET exact = 0")
        first.rest.post("/1.0/instances/c1/replicas", {})
    crash_during(second, "pull:half", repair)
    subject.check_replica(wanted, second)
    second.start()
    cluster.wait_online()
    check_update()

    subject.covey("move", "c1", "--storage", "default", "--stateless")
    check_update()
    assert "/storage-pools/default/" in subject.replica(second, "early")[0]
    wait_for_empty(cluster, "own", ["containers"])
    subject.replicate()  # after the automatic update that the move has caused
    shutil.rmtree(subject.replica(second)[0].partition("/rootfs/")[0])
    check_update()


@test(300, cost="slow")
def move_keeps_a_replica():
    """The target dies in a move. Then a move overtakes an update."""
    first, second = cluster = start_cluster("dir")
    subject = Subject(cluster, "own")
    early = subject.snapshot("early")
    subject.replicate()

    def move():
        return first.rest.post("/1.0/instances/c1?target=node2", MOVE, wait=False)

    def wait(operation):
        first.rest.wait(f"/1.0/operations/{operation['id']}", 120)

    with waiting_at(first, "move:passed", move) as operation:
        second.kill()
    try:
        wait(operation)
        raise AssertionError("the move succeeded without its target")
    except RestError:
        second.start()
    cluster.wait_online()
    wait_until(lambda: not sql(first, "SELECT id FROM volume_copies"), 90, "the removal of the unfinished copy")
    subject.check_replica(early, second, "early")
    subject.check_replica(early, second)

    wanted = subject.change()
    with waiting_at(first, "replica:fetched",
                    lambda: first.rest.post("/1.0/instances/c1/replicas", {}, wait=False)) as operation:
        wait(move())
        subject.check(wanted)
        wanted = subject.change()
    wait(operation)
    subject.check_replica(wanted, first)
    subject.check_restored(early, "early")


@test(120, cost="long")
def log_does_not_fail_a_move():
    first, second = start_cluster("dir")
    first.covey("launch", "busybox", "c1", "--target", "node1")
    with waiting_at(first, "move:passed",
                    lambda: first.rest.post("/1.0/instances/c1?target=node2", MOVE, wait=False)) as operation:
        (old, new), = sql(first, "SELECT i.volume, c.volume FROM instances i, volume_copies c")
        with open(f"{first.dir}/logs/{old}/lxc.log", "w", encoding="ascii") as file:
            file.write("output")
        os.makedirs(f"{second.dir}/logs/{new}/lxc.log")
    first.rest.wait(f"/1.0/operations/{operation['id']}", 90)
    assert " instance.logs " in first.log_tail(1000)
    assert first.covey("list", "-f", "csv", "-c", "sL").stdout == "RUNNING,node2\n"


@test(120)
def empty_container_without_a_root_directory():
    """Version 0.2 stored an empty container from LXD like this."""
    first, _ = start_cluster("dir")
    first.covey("init", "--empty", "hollow", "--target", "node1", stdin="")
    first.covey("snapshot", "hollow", "early")
    roots = glob.glob(f"{first.dir}/storage-pools/default/*/*/rootfs")
    roots = {os.path.realpath(root) for root in roots if not os.listdir(root)}
    assert len(roots) == 2, roots
    for root in roots:
        os.rmdir(root)
        pathlib.Path(root).with_name("instance.rootfs").unlink(missing_ok=True)  # version 0.2 had no such record
    archive = f"{first.dir}.tar.gz"
    first.covey("snapshot", "hollow", "late")
    first.covey("export", "hollow", archive)
    first.covey("import", archive, "imported")
    first.covey("copy", "hollow", "near", "--target", "node1")
    first.covey("copy", "hollow", "far", "--target", "node2")
    first.covey("move", "hollow", "--target", "node2")
    first.covey("move", "hollow", "--storage", "own")
    first.covey("config", "set", "hollow", "replica.members=1")
    first.covey("replica", "update", "hollow")
    first.covey("restore", "hollow", "early")
    assert first.covey("list", "-f", "csv", "-c", "nS").stdout == "far,2\nhollow,2\nimported,2\nnear,2\n"


main()
