"""Copies equal their sources, and moves and repairs never cost the last usable replica."""
import os
import shutil
import subprocess

from crashes import allow_crashes, crash_during, waiting_at
from exact_copies import Subject, check_every_way, sql
from harness import Cluster, main, needs_covey, test, volumes_in, wait_until
from moving import MOVE, create_pool, sent_bytes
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


@test(300)
def copies_are_exact_on_dir():
    check_every_way(start_cluster("dir"), "own", "dir")


@test(300)
def copies_are_exact_on_btrfs():
    check_every_way(start_cluster("btrfs"), "own", "btrfs")


@test(300)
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


@test(300)
def evacuation_of_a_full_dir_pool():
    """On dir, a snapshot or a replica update needs a second copy, so an instance that fills 70 % has neither."""
    cluster = start_cluster("dir")
    for member in cluster:
        disk = f"{member.dir}/storage-pools/small"
        os.mkdir(disk)
        # A copy leaves 128 MiB free, which must fit into the other 30 %.
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", f"{member.dir}.img", "600M"], check=True)
        subprocess.run(["mount", f"{member.dir}.img", disk], check=True)
        os.rmdir(f"{disk}/lost+found")
    create_pool(cluster, "small", "dir")
    subject = Subject(cluster, "small")
    size = shutil.disk_usage(disk).total * 7 // 10
    subject.covey("exec", "c1", "--", "sh", "-c", f"head -c {size} /dev/urandom >/root/bulk")
    for action, member in (("evacuate", "node2"), ("restore", "node1")):
        wanted = subject.change()
        subject.covey("cluster", action, "node1", "--force")
        assert cluster[1].rest.get("/1.0/instances/c1")["location"] == member
        subject.check(wanted)


@test(300)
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


@test(300)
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


@test(120)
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


main()
