"""`dir` pools on an XFS that covey creates: their life cycle, their snapshots and their replicas."""
import ctypes
import fcntl
import os
import pathlib
import random
import re
import subprocess
import time

from crashes import allow_crashes, waiting_at
from harness import Cluster, Member, main, needs_covey, test, volumes_in, wait_until
from hostile_writer import Writer, assert_same, describe, files_of
from moving import create_pool, sent_bytes
from pool_usage import await_sizes
from replicated import SECONDS, create, fails, problems, settle, shell, start_cluster, wait_for_updates
from restic_program import use_restic
from restic_targets import back_up, directory_config, pull
from silent_changes import alter_image, wait_until_settled
from spare_disks import Disk

MIB, BLOCK = 1 << 20, 4096
XFS = "dir.filesystem=xfs"
AT_FDCWD, RENAME_EXCHANGE = -100, 2
SHUT_DOWN, WITHOUT_FLUSH = 0x8004587D, b"\2\0\0\0"  # an ioctl of XFS, and its argument


def output(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, capture_output=True, text=True).stdout.strip()


def pool_of(member: Member) -> pathlib.Path:
    return pathlib.Path(member.dir, "storage-pools", "fast")


def files_in(member: Member, kind: str) -> pathlib.Path:
    """The `rootfs` of the member's only volume of this kind, once the former ones are gone."""
    def find() -> list[str]:
        names = [name for name in volumes_in(f"{pool_of(member)}/{kind}") if name[0] != "."]
        return names if len(names) == 1 else []
    return pool_of(member) / kind / wait_until(find, SECONDS, f"one volume in {kind}")[0] / "rootfs"


def space_mib(member: Member, figure: str = "used") -> float:
    output("sync", "-f", pool_of(member))
    return member.rest.get(f"/1.0/storage-pools/fast/resources?target={member.name}")["space"][figure] / MIB


def check_refusals(member: Member) -> None:
    directory = pathlib.Path(member.test.dir, "plain")
    directory.mkdir()
    fails(member, "not xfs", "storage", "create", "bad", "dir", "dir.filesystem=ext4")
    fails(member, "needs the driver dir", "storage", "create", "bad", "btrfs", "--xfs")
    fails(member, "Invalid option", "storage", "create", "bad", "btrfs", XFS)
    fails(member, f"a size only with {XFS}", "storage", "create", "bad", "dir", "size=1GiB")
    fails(member, f"a size only with {XFS}", "storage", "set", "default", "size=1GiB", "--target", member.name)
    fails(member, "when the pool is created", "storage", "set", "default", XFS)
    assert member.rest.get("/1.0/storage-pools") == ["/1.0/storage-pools/default"]
    for text, key in ("at least 300MiB", "size=100MiB"), ("isn't a block device", f"source={directory}"):
        fails(member, text, "storage", "create", "bad", "dir", XFS, key)
        member.covey("storage", "delete", "bad", check=False)
    assert member.rest.get("/1.0/storage-pools") == ["/1.0/storage-pools/default"] and directory.exists()


@test(300)
def xfs_pool_limits_shares_and_grows() -> None:
    needs_covey("LXD creates no file system for a dir pool")
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    check_refusals(member)
    member.covey("storage", "create", "fast", "dir", XFS, "size=500MiB")
    has_quotas = os.path.exists("/proc/fs/xfs/xqm")  # vm/xfs_quotas has such a kernel
    member.covey("storage", "unset", "fast", "dir.filesystem")  # like the source, it stays
    assert "state: " in member.covey("storage", "info", "fast").stdout
    member.covey("launch", "busybox", "db", "--storage", "fast", "-c", "boot.host_shutdown_timeout=1")
    member.covey("storage", "volume", "create", "fast", "data")
    said = member.covey("storage", "volume", "set", "fast", "data", "size=60MiB", check=has_quotas).stderr
    assert ("cannot enforce" in said) != has_quotas, said
    member.covey("storage", "volume", "attach", "fast", "data", "db", "/data")
    said = shell(member, "db", "dd if=/dev/zero of=/data/more bs=1M count=70 2>&1; rm /data/more")
    assert ("No space left" in said) == has_quotas, said
    digest = shell(member, "db", "head -c 40000000 /dev/urandom >/data/table; md5sum /data/table")

    before = space_mib(member)
    for name in "first", "second":
        member.covey("storage", "volume", "snapshot", "fast", "data", name)
    member.covey("storage", "volume", "copy", "fast/data", "fast/twin")
    member.covey("copy", "db", "other", "--share-volumes")
    assert space_mib(member) < before + 10
    users = await_sizes(member, "fast", member.name, {"volume data": (38, 42), "snapshot data/first": (38, 42)})
    assert users["snapshot data/first"]["shared"], users

    shell(member, "db", "echo changed 1<>/data/table")
    member.covey("stop", "--force", "db")
    member.covey("storage", "volume", "restore", "fast", "data", "first")
    member.covey("storage", "set", "fast", "size=800MiB", "--target", member.name)
    assert space_mib(member, "total") > 700
    fails(member, "can only grow", "storage", "set", "fast", "size=400MiB", "--target", member.name)

    member.expected_down = True
    member.admin("shutdown")
    wait_until(lambda: not member.alive(), SECONDS, "the end of the daemon")
    assert not os.path.ismount(pool_of(member))
    member.start()
    member.covey("start", "db", "other")
    assert shell(member, "db", "md5sum /data/table") == digest
    image = f"{member.dir}/disks/fast.img"
    supports_direct_io = output("findmnt", "-no", "FSTYPE", "--target", image) in ("ext4", "xfs")
    assert output("losetup", "-nO", "DIO", "--associated", image) == str(int(supports_direct_io))

    member.covey("delete", "--force", "db", "other")
    for name in "data", "twin":
        member.covey("storage", "volume", "delete", "fast", name)
    member.covey("storage", "delete", "fast")
    assert not os.path.exists(image) and not pool_of(member).exists()


def start_with_note(**config: str) -> Member:
    """The instance `db` runs in the pool, and has a note on its disk."""
    needs_covey("LXD creates no file system for a dir pool")
    cluster = Cluster(1, config=config)
    cluster.import_image()
    cluster[1].covey("storage", "create", "fast", "dir", XFS, "size=320MiB")
    cluster[1].covey("launch", "busybox", "db", "--storage", "fast")
    shell(cluster[1], "db", "echo kept >/note; sync -f /note")
    return cluster[1]


def fill_pool(member: Member) -> None:
    """Also fills the directories of the volumes, so that a new name needs a block. Removed volumes are gone by then."""
    wait_until(lambda: not list(pool_of(member).glob("*/.tmp-gone*")), SECONDS, "the removal of volumes")
    script = ('for size in 1M 4k; do dd if=/dev/zero of=filler$size bs=$size oflag=append conv=notrunc,fsync; done; '
              'for d in containers custom; do for n in $(seq 999); do ln filler4k $d/.f$n-$$ || break; done; done')
    for _ in range(3):
        subprocess.run(["sh", "-c", script], cwd=pool_of(member), check=False, capture_output=True)


@test(300, cost="long")
def full_xfs_pool_is_backed_up_and_emptied() -> None:
    use_restic()
    member = start_with_note(**directory_config())
    member.covey("config", "set", "db", "backups.schedule=@yearly", "backups.target=off")
    member.covey("storage", "volume", "create", "fast", "data")
    member.covey("storage", "volume", "file", "push", "-", "fast", "data/note", stdin="also kept")
    member.covey("storage", "volume", "create", "fast", "disk", "--type=block", "size=8MiB")
    fill_pool(member)
    assert "or stop the instance" in fails(member, 'pool "fast" has no space', "backup", "create", "off", "db")
    wait_until(lambda: "or stop the instance" in str(problems(member, "backup")), SECONDS, "the condition")
    member.covey("stop", "--force", "db")
    fill_pool(member)
    assert pull(member, back_up(member, "/1.0/instances/db"), "/note") == b"kept\n"
    assert pull(member, back_up(member, "/1.0/storage-pools/fast/volumes/custom/data"), "/note") == b"also kept"
    back_up(member, "/1.0/storage-pools/fast/volumes/custom/disk")
    member.covey("export", "db", f"{member.test.dir}/db.tar.gz")
    reserve = output("xfs_io", "-xc", "resblks", pool_of(member)).splitlines()[0]
    for command in "storage volume delete fast data", "delete db", "storage volume delete fast disk":
        fill_pool(member)
        member.covey(*command.split())
    assert output("xfs_io", "-xc", "resblks", pool_of(member)).splitlines()[0] == reserve


@test(300, cost="long")
def failed_xfs_pool_is_repaired_by_its_advice() -> None:
    member = start_with_note()
    pool = os.open(pool_of(member), os.O_RDONLY)
    fcntl.ioctl(pool, SHUT_DOWN, WITHOUT_FLUSH)
    os.close(pool)
    for _ in range(2):
        assert "when its instances on this member have stopped" in problems(member, "pool-unavailable")[0]
    member.covey("stop", "--force", "db")
    member.covey("start", "db")
    assert shell(member, "db", "cat /note") == "kept"

    member.covey("stop", "--force", "db")
    output("umount", pool_of(member))
    with open(f"{member.dir}/disks/fast.img", "r+b") as image:
        image.write(bytes(4096))
    fails(member, "must be moved away", "storage", "create", "fast", "dir", "--recreate", "--target", member.name)
    said = fails(member, "xfs_repair", "start", "db")
    output(*re.findall(r'run "(xfs_repair .*?)"', said)[0].split())
    member.covey("start", "db")
    assert shell(member, "db", "cat /note") == "kept"


def change_unnoticeably(top: pathlib.Path) -> None:
    """Leaves the times of the affected files as they are."""
    assert ctypes.CDLL(None).renameat2(AT_FDCWD, bytes(top / "pair/left"), AT_FDCWD, bytes(top / "pair/right"),
                                       RENAME_EXCHANGE) == 0
    (top / "one").rename(top / "former")
    (top / "two").rename(top / "one")


@test(300, cost="long")
def xfs_snapshot_has_the_changes_between_its_passes() -> None:
    needs_covey("LXD creates no file system for a dir pool")
    member = Cluster(1)[1]
    allow_crashes(member).restart()
    member.covey("storage", "create", "fast", "dir", XFS, "size=400MiB")
    member.covey("storage", "volume", "create", "fast", "data")
    top = files_in(member, "custom")
    with files_of(top.stat().st_uid):
        for path in "pair/left", "pair/right", "one/deep/file", "two/deep/file", "hostile/first", "still/file":
            (top / path).parent.mkdir(parents=True, exist_ok=True)
            (top / path).write_text(path)
        writer = Writer(str(top / "hostile"), random.randrange(1 << 32))
    wait_until_settled(top)
    url = "/1.0/storage-pools/fast/volumes/custom/data/snapshots"
    with waiting_at(member, "snapshot:before-pause", lambda: member.rest.post(url, {"name": "now"}, wait=False)):
        with files_of(top.stat().st_uid):
            change_unnoticeably(top)
            for _ in range(200):
                writer.step()
    assert_same(describe(str(top)), describe(str(files_in(member, "snapshots"))))
    writer.mapping.close()


def write_every_second_block(table: int) -> None:
    for offset in range(0, os.fstat(table).st_size, 2 * BLOCK):
        os.pwrite(table, os.urandom(BLOCK), offset)
    os.fsync(table)


@test(300, cost="long")
def xfs_snapshot_is_atomic_for_a_writer_that_is_not_paused() -> None:
    """The file has many extents, so it is cloned range by range. The host writes to the first range when that has
    been cloned, and then to the last one."""
    needs_covey("LXD creates no file system for a dir pool")
    member = Cluster(1)[1]
    allow_crashes(member).restart()
    member.covey("storage", "create", "fast", "dir", XFS, "size=400MiB")
    member.covey("storage", "volume", "create", "fast", "data")
    path, size = files_in(member, "custom") / "table", 8001 * BLOCK
    url = "/1.0/storage-pools/fast/volumes/custom/data/snapshots"
    with path.open("w+b") as file:
        table = file.fileno()
        os.truncate(table, size)
        write_every_second_block(table)
        with waiting_at(member, "snapshot:before-pause", lambda: member.rest.post(url, {"name": "now"}, wait=False)):
            [clone] = pool_of(member).glob("snapshots/*/rootfs/table")
            assert clone.read_bytes() == path.read_bytes()
            write_every_second_block(table)
            watched = os.open(clone, os.O_RDONLY)
            before, until = os.fstat(watched).st_ctime_ns, time.monotonic() + SECONDS
        while os.fstat(watched).st_ctime_ns == before:
            assert time.monotonic() < until, "the last pass has not begun"
        os.close(watched)
        os.pwrite(table, b"first", 0)
        os.pwrite(table, b"last", size - 4)
    kept = (files_in(member, "snapshots") / "table").read_bytes()
    assert kept[5:-4] == path.read_bytes()[5:-4] and (kept.startswith(b"first") or not kept.endswith(b"last"))


def change_table(path: pathlib.Path, dice: random.Random) -> None:
    """Keeps the modification time."""
    with path.open("r+b") as table:
        for _ in range(4):
            os.pwrite(table.fileno(), dice.randbytes(dice.randint(1, 9000)), dice.randrange(path.stat().st_size))
        os.truncate(table.fileno(), path.stat().st_size + dice.randint(-9000, 9000))
    output("fallocate", "--punch-hole", "--offset", dice.randrange(path.stat().st_size), "--length", 20000, path)
    os.utime(path, (1, 1))


def replicate(cluster: Cluster) -> pathlib.Path:
    """The instance is on the first member, and has a table of 32 MiB in a volume. Returns that volume's files."""
    home = cluster[1]
    create_pool(cluster, "fast", "xfs", "500MiB")
    create(home, "db", "--storage", "fast", "-c", "volumes.follow=true", count=0)
    home.lxc("storage", "volume", "create", "fast", "data", "size=100MiB")  # covey refuses it without XFS quotas
    home.covey("storage", "volume", "attach", "fast", "data", "db", "/data")
    home.covey("start", "db")
    shell(home, "db", "head -c 33554432 /dev/urandom >/data/table; echo the only copy of this line >/data/note")
    home.covey("config", "set", "db", "replica.members=2")
    settle(home)
    wait_for_updates(home)
    return files_in(home, "custom")


def update(cluster: Cluster, *options: str) -> int:
    """Returns the bytes that were sent."""
    before = sent_bytes(cluster)
    cluster[1].covey("replica", "update", "db", *options)
    wanted = [describe(str(files_in(cluster[1], kind))) for kind in ("custom", "containers")]
    for member in cluster[2], cluster[3]:
        for kind, files in zip(("custom", "containers"), wanted):
            assert_same(files, describe(str(files_in(member, kind))))
    return sent_bytes(cluster) - before


def differences_received(member: Member) -> int:
    return pathlib.Path(member.logfile).read_text(encoding="utf-8").count(" transfer.difference ")


@test(400, cost="costly")
def xfs_replicas_get_exactly_the_changes() -> None:
    needs_covey("LXD has no replicas")
    cluster, seed = start_cluster({}), int(os.environ.get("COVEY_SEED", random.randrange(1 << 32)))
    print("seed", seed)
    home, top, dice = cluster[1], replicate(cluster), random.Random(seed)
    with files_of(top.stat().st_uid):
        writer = Writer(str(top), seed)
    (top / "locked").mkdir()
    os.chown(top / "locked", top.stat().st_uid, top.stat().st_gid)
    inodes = []
    for number in range(6):
        output("chattr", "-R", "-i", top / "locked")
        with files_of(top.stat().st_uid):
            change_table(top / "table", dice)
            for name in "same", f"new{number}":
                (top / "locked" / name).write_text(str(number))
            for _ in range(100):
                writer.step()
        output("chattr", "-R", "+i", top / "locked")
        before = differences_received(cluster[2])
        assert update(cluster) < 3 * MIB  # both copies of the mapped file, which one write can dirty entirely
        assert differences_received(cluster[2]) == before + 2
        inodes.append((files_in(cluster[2], "custom") / "note").stat().st_ctime_ns)
    assert inodes[-1] == inodes[-3], "an update has written an unchanged file again"
    writer.mapping.close()
    assert space_mib(cluster[2]) < space_mib(home) + 10 < 110
    assert "differ" not in home.covey("replica", "verify", "db").stdout

    home.covey("delete", "--force", "db")
    home.covey("storage", "volume", "delete", "fast", "data")
    wait_until(lambda: not any(volumes_in(f"{pool_of(member)}/{kind}") for member in cluster
                               for kind in ("containers", "custom", "snapshots")), SECONDS, "empty pools")


@test(400, cost="long")
def xfs_replicas_follow_renamed_files() -> None:
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    home, top, dice = cluster[1], replicate(cluster), random.Random(1)
    shell(home, "db", "cd /data; mkdir logs; for n in 0 1 2; do head -c 3000001 /dev/urandom >logs/$n; done")
    update(cluster)

    def check(script: str, changed: str) -> None:
        shell(home, "db", f"cd /data; {script}")
        with files_of(top.stat().st_uid):
            change_table(top / changed, dice)
        before = differences_received(cluster[2])
        assert update(cluster) < MIB, script
        assert differences_received(cluster[2]) == before + 2
    check("mv table zebra", "zebra")
    check("cd logs; echo more >>0; mv 1 2; mv 0 1; echo new >0", "logs/1")
    check("mv logs/1 other; mv logs/2 logs/1; mv other logs/2; ln logs/2 logs/twin", "logs/2")
    check("mv logs archive; mv zebra archive/table; mkdir zebra", "archive/table")
    with files_of(top.stat().st_uid):
        output("cp", "--reflink=always", top / "archive/table", top / "clone")
    check("true", "clone")
    check("yes a line that compresses well | head -c 4000001 >text", "text")
    assert space_mib(cluster[2]) < space_mib(home) + 10
    assert "transfer.whole" not in pathlib.Path(cluster[2].logfile).read_text(encoding="utf-8")

    fill_pool(cluster[3])
    shell(home, "db", "head -c 9000000 /dev/urandom >/data/new")
    fails(home, f"the replica on {cluster[3].name}", "replica", "update", "db")


@test(400, cost="long")
def xfs_replicas_show_one_instant() -> None:
    """A program writes a counter to three files in turn, so theirs differ by at most one at any instant."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    home = cluster[1]
    replicate(cluster)
    home.covey("exec", "db", "--", "setsid", "sh", "-c",
               "i=1000000; while i=$((i+1)); do for f in /data/table /root/counter /data/note; do echo $i 1<>$f; done; "
               "usleep 500; done </dev/null >/dev/null 2>&1 &")
    wait_until(lambda: shell(home, "db", "head -c 1 /data/note") == "1", SECONDS, "the first round")
    latest = 0
    for _ in range(5):
        home.covey("replica", "update", "db")
        volume, root = (files_in(cluster[2], kind) for kind in ("custom", "containers"))
        first, second, third = (int(path.read_bytes()[:7])
                                for path in (volume / "table", root / "root/counter", volume / "note"))
        assert first >= second >= third >= first - 1 and third > latest, (first, second, third, latest)
        latest = third


@test(400, cost="long")
def xfs_replicas_are_compared_on_any_doubt() -> None:
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    home, top, dice = cluster[1], replicate(cluster), random.Random(1)
    change_table(files_in(cluster[2], "custom") / "table", dice)
    update(cluster)

    for snapshot in pool_of(home).glob("snapshots/[!.]*/rootfs/table"):  # as if it had the next change already
        (top / "late").touch()
        output("cp", "--archive", top / "late", snapshot.parent)
    update(cluster)

    for repair in lambda: fails(home, "differ", "replica", "verify", "db"), lambda: update(cluster, "--read-all"):
        change_table(top / "table", dice)
        update(cluster)
        note = files_in(cluster[3], "custom") / "note"
        wait_until(lambda: [path.read_text() for path in pool_of(cluster[3]).glob("custom/.tmp-spare-*/rootfs/note")],
                   SECONDS, "a spare, whose page cache then hides the damage")
        alter_image(pathlib.Path(cluster[3].dir, "disks", "fast.img"), note, b"the only copy", b"a broken copy")
        assert note.read_text().startswith("a broken copy")
        repair()
        settle(home)
        wait_for_updates(home)
        update(cluster)

    home.covey("snapshot", "db", "kept")
    home.covey("stop", "--force", "db")
    for member in cluster[2], home:  # the instance and a replica change places twice
        home.covey("move", "db", "--target", member.name)
        change_table(files_in(member, "custom") / "table", dice)
        wait_for_updates(home)
    update(cluster)
    assert "differ" not in home.covey("replica", "verify", "db").stdout


@test(300, cost="long")
def protect_says_what_updates_write() -> None:
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    home = cluster[1]
    for pool in "btrfs", "xfs":
        create_pool(cluster, pool, pool, "400MiB")
    for pool in "btrfs", "xfs", "default":
        home.covey("init", "busybox", f"in-{pool}", "--storage", pool, "--target", home.name)
    home.covey("file", "push", "-", "in-default/table", stdin="x" * 20 * MIB)
    await_sizes(home, "default", home.name, {"instance in-default": (20, 25)})

    def plan(name: str, *options: str) -> str:
        return " ".join(home.covey("protect", name, "--no-backups", *options, stdin="no\n", check=False).stdout.split())
    said = plan("in-xfs")
    assert "updated every minute. Each update pauses it for a moment." in said and "However small" not in said, said
    said = plan("in-btrfs")
    assert "writes about 9.8 MiB on its 3 hosts together: about 14 GiB a day" in said, said
    assert "However small" not in plan("in-btrfs", "--replica-schedule", "@hourly")
    said = plan("in-default", "--replica-schedule", "* * * * *")
    assert re.search(r"all its files in pool default again on 3 hosts: up to 9\d GiB a day", said), said


@test(300, cost="long")
def xfs_pool_is_on_disks_and_is_recreated() -> None:
    needs_covey("LXD creates no file system for a dir pool")
    cluster = Cluster(2)
    first, second = cluster
    used, disk = Disk("used"), Disk("spare", formatted=False)
    first.covey("storage", "create", "fast", "dir", f"source={used.path}", "--target", second.name)
    fails(first, "existing filesystem", "storage", "create", "fast", "dir", XFS)
    first.covey("storage", "delete", "fast")
    assert used.content() == "ext4"
    for member in (first, second):
        first.covey("storage", "create", "plain", "dir", "size=400MiB", "--target", member.name)
    fails(first, "has a size only with dir.filesystem=xfs", "storage", "create", "plain", "dir")
    first.covey("storage", "delete", "plain")
    first.covey("storage", "create", "fast", "dir", "size=400MiB", "--target", first.name)
    first.covey("storage", "create", "fast", "dir", f"source={disk.path}", "--target", second.name)
    first.covey("storage", "create", "fast", "dir", XFS)
    assert first.rest.get(f"/1.0/storage-pools/fast?target={second.name}")["config"]["source"] == disk.content("UUID")

    first.covey("storage", "volume", "create", "fast", "data", "--target", first.name)
    first.covey("storage", "volume", "file", "push", "-", "fast", "data/table", stdin="x" * 20 * MIB)
    for name in "abc":
        first.covey("storage", "volume", "snapshot", "fast", "data", name)
    before = space_mib(second)
    first.covey("storage", "volume", "move", "fast/data", "fast/data", "--target", first.name,
                "--destination-target", second.name)
    assert space_mib(second) < before + 50
    output("umount", pool_of(second))
    assert len(first.covey("storage", "volume", "file", "pull", "fast", "data/table", "-").stdout) == 20 * MIB

    recreate = ("storage", "create", "fast", "dir", "--recreate", "--target", first.name, "size=350MiB")
    fails(first, "is available on this member", *recreate)
    os.unlink(f"{first.dir}/disks/fast.img")
    output("umount", "--lazy", pool_of(first))
    first.covey(*recreate)
    first.covey("storage", "volume", "create", "fast", "new", "--target", first.name)
    assert space_mib(first, "total") < 350
    for name in "data", "new":
        first.covey("storage", "volume", "delete", "fast", name)
    first.covey("storage", "delete", "fast")


main()
