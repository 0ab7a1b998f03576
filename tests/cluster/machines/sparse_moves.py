"""Moves and saved state keep disks shared with their snapshots and without copy-on-write, and unused memory free."""
import filecmp
import hashlib
import os
import random

import boot_media
import harness
import machines
from crashes import crash_at, waiting_at
from harness import main, refused, test, wait_until
from live_moves import SECONDS, Traveller, never_twice, qemu_pid, scribble, sql
from machine_space import MIB, disks_in, has_copy_on_write, occupied_bytes, resident_bytes
from moving import create_pool, sent_bytes
from replicated import replicas

GROWTH_MAX = 1.2
DATA_BYTES, BLOCK_BYTES = 8 * MIB, 4096
ONE_REPLICA = ("replica.members=1", "replica.schedule=0 0 1 1 *")


def form_cluster():
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/point"  # for waiting_at
    cluster = harness.Cluster(2)
    machines.allow_emulation(*cluster)
    for pool in ("a", "b"):
        create_pool(cluster, pool, "btrfs")
    return cluster


def wait_for_removals(member):
    wait_until(lambda: not sql(member, "SELECT id FROM live_moves UNION SELECT id FROM volume_copies"), SECONDS,
               "the end of all moves and copies")


def root_disk(member, pool, name="v1"):
    return harness.on_host(f"{member.dir}/storage-pools/{pool}/containers/{name}/rootfs/root.img")


def volume_disk(member, pool, name="data"):
    return harness.on_host(f"{member.dir}/storage-pools/{pool}/custom/default_{name}/root.img")


def change(path, dice, new_bytes=0):
    """Rewrites blocks all over the data, and adds data behind it. The first MiB stays empty, so nothing boots."""
    with open(path, "r+b") as disk:
        for block in dice.sample(range(DATA_BYTES // BLOCK_BYTES), 40):
            os.pwrite(disk.fileno(), dice.randbytes(BLOCK_BYTES), MIB + block * BLOCK_BYTES)
        os.pwrite(disk.fileno(), dice.randbytes(new_bytes), MIB + DATA_BYTES)


def contents(member, *pools):
    """The distinct contents of all disks, which must not have copy-on-write."""
    found = set()
    for path in (path for pool in pools for path in disks_in(member, pool)):
        assert not has_copy_on_write(path), path
        with open(path, "rb") as disk:
            found.add(hashlib.file_digest(disk, "md5").hexdigest())
    return found


class Disks:
    """A machine without a system, with a block volume. Each disk has two snapshots, and has changed since."""

    def __init__(self, cluster):
        self.cluster, self.member, self.dice = cluster, cluster[1], random.Random(1)
        covey, here = self.member.covey, ("--target", self.member.name)
        covey("init", "--empty", "--vm", "v1", "-s", "a", "-d", "root,size=32MiB", "-c", "limits.memory=64MiB", *here,
              *(f"-c{key}={value}" for key, value in machines.BIOS.items()), stdin="")
        covey("storage", "volume", "create", "a", "data", "--type", "block", "size=32MiB", *here)
        covey("config", "device", "add", "v1", "data", "disk", "pool=a", "source=data")
        for path in root_disk(self.member, "a"), volume_disk(self.member, "a"):
            with open(path, "r+b") as disk:
                os.pwrite(disk.fileno(), self.dice.randbytes(DATA_BYTES), MIB)
        self.take_snapshots("first")
        self.take_snapshots("second")

    def take_snapshots(self, name):
        self.member.covey("snapshot", "v1", name, "--disk-volumes=root")
        self.member.covey("storage", "volume", "snapshot", "a", "data", name)
        self.change()

    def change(self, new_bytes=0):
        for path in root_disk(self.member, "a"), volume_disk(self.member, "a"):
            change(path, self.dice, new_bytes)
        wait_for_removals(self.member)
        self.contents, self.bytes = contents(self.member, "a", "b"), self.occupied()

    def start(self):
        """A live move would wait for running firmware to release the share `config`."""
        self.member.covey("start", "v1")
        self.member.covey("pause", "v1")

    def occupied(self):
        return occupied_bytes(self.member, "a") + occupied_bytes(self.member, "b")

    def other(self):
        return next(one for one in self.cluster if one is not self.member)

    def expect(self, member):
        self.member = member
        wait_for_removals(member)
        assert contents(member, "a", "b") == self.contents
        assert self.occupied() <= GROWTH_MAX * self.bytes, (self.occupied(), self.bytes)

    def move(self, *options):
        """Returns the bytes that the members have sent."""
        target, before = self.other(), sent_bytes(self.cluster)
        self.member.covey("move", "v1", "--target", target.name, *options, seconds=SECONDS)
        self.expect(target)
        return sent_bytes(self.cluster) - before

    def move_to_pool(self, pool, *options):
        self.member.covey("move", "v1", "--storage", pool, *options, seconds=SECONDS)
        self.expect(self.member)


def check_volume_moves(disks):
    covey = disks.member.covey
    covey("config", "device", "remove", "v1", "data")
    for source, destination in ("a", "b"), ("b", "a"):
        covey("storage", "volume", "move", f"{source}/data", f"{destination}/data")
        disks.expect(disks.member)
    covey("config", "device", "add", "v1", "data", "disk", "pool=a", "source=data")


def check_replica(disks):
    """The data that is written before the last snapshot is newer than the first replica."""
    covey, source, target = disks.member.covey, disks.member, disks.other()
    covey("config", "set", "v1", *ONE_REPLICA)
    wait_until(lambda: replicas(source, "v1"), SECONDS, "the first replica")
    disks.change(DATA_BYTES)
    disks.take_snapshots("third")
    covey("replica", "update", "v1", seconds=SECONDS)
    disks.change()
    replica = contents(target, "a")

    leader = disks.cluster.leader()
    with waiting_at(leader, "live:sending", lambda: source.rest.post(
            f"/1.0/instances/v1?target={target.name}", {"migration": True}, wait=False)) as operation:
        leader.rest.delete(f"/1.0/operations/{operation['id']}")
    assert leader.rest.get(f"/1.0/operations/{operation['id']}/wait", timeout=SECONDS)["status"] == "Cancelled"
    wait_for_removals(source)
    assert contents(target, "a") == replica and replicas(source, "v1")[target.name]["usable"]

    for _ in "there", "back":
        former, sent = disks.member, disks.move()
        assert 0 < sent < DATA_BYTES // 10, sent
        assert list(replicas(former, "v1")) == [former.name] and contents(former, "a") == disks.contents
        assert not os.path.lexists(harness.on_host(f"{former.dir}/containers/v1"))
        disks.change()
    covey("replica", "update", "v1", seconds=SECONDS)
    covey("replica", "verify", "v1", seconds=SECONDS)
    covey("config", "unset", "v1", "replica.members")


def check_imports(disks):
    covey, path = disks.member.covey, os.path.join(harness.CURRENT.dir, "backup.tar")
    here = ("--target", disks.member.name)
    for options in (), ("--optimized-storage",):
        covey("export", "v1", path, "--compression", "none", *options)
        covey("import", path, "v2", "--storage", "b", *here)
        covey("storage", "volume", "export", "a", "data", path, "--compression", "none", *options)
        covey("storage", "volume", "import", "b", path, "imported", *here)
        assert contents(disks.member, "b") == disks.contents
        covey("delete", "v2", "--volumes")
        covey("storage", "volume", "delete", "b", "imported")
        wait_for_removals(disks.member)


@test(300, cost="slow")
def moves_keep_disks_shared():
    disks = Disks(form_cluster())
    disks.move()
    disks.move_to_pool("b")
    check_volume_moves(disks)
    disks.start()
    disks.move_to_pool("a")
    disks.move()
    check_replica(disks)


@test(300, cost="long", needs="machine")
def other_copies_of_disks_have_no_copy_on_write():
    disks = Disks(form_cluster())
    check_imports(disks)
    disks.member.covey("config", "set", "v1", "boot.host_shutdown_timeout=1")
    disks.start()
    disks.move_to_pool("b", "--stateless")
    disks.move("--stateless")
    disks.member.covey("stop", "v1", "--force")
    disks.member.covey("move", "v1", "--storage", "default")
    disks.move("--storage", "b")


# ---- with a guest ----

def unnamed_disks(member, pool):
    """Those of the machine and its volume that the database does not name yet, by size."""
    copies = {row[0] for row in sql(member, "SELECT volume FROM volume_copies WHERE operation <> ''")}
    return sorted((path for path in disks_in(member, pool) if path.split("/")[-3] in copies
                   and "/snapshots/" not in path), key=os.path.getsize)


def move_and_compare(machine, target, pool):
    """While the guest is paused, the copies equal its disks."""
    source, leader = machine.member(), machine.cluster.leader()
    ours = [volume_disk(source, "a")] * (target is not source) + [root_disk(source, "a")]
    url = machine.url + f"?target={target.name}" * (target is not source)
    with waiting_at(leader, "live:sent", lambda: source.rest.post(url, {"migration": True, "pool": pool},
                                                                  wait=False)) as operation:
        for one, copy in zip(ours, unnamed_disks(target, pool), strict=True):
            assert filecmp.cmp(one, copy, shallow=False), one
    leader.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    machine.expect(target)


@test(900, cost="long", needs="live-move")
def live_moves_keep_memory_free_and_disks_exact():
    cluster = form_cluster()
    one, two = cluster[1], cluster[2]
    machines.import_image(one)
    one.covey("storage", "volume", "create", "a", "data", "--type", "block", "size=32MiB", "--target", one.name)
    with open(volume_disk(one, "a"), "r+b") as disk:
        disk.write(os.urandom(32 * MIB))
    machines.init(one, "v1", "-s", "a", "-d", "root,size=256MiB", "--target", one.name,
                  config={"limits.memory": "1GiB"})
    one.covey("config", "device", "add", "v1", "data", "disk", "pool=a", "source=data")
    one.covey("start", "v1")
    machines.wait_for_agent(one, "v1")
    machine = Traveller(cluster, "v1")
    one.covey("snapshot", "v1", "booted", "--disk-volumes=root")
    one.covey("config", "set", "v1", *ONE_REPLICA)
    wait_until(lambda: replicas(one, "v1"), SECONDS, "the first replica")
    scribble(machine, machine.find_disk("data"))
    limit = GROWTH_MAX * resident_bytes(one, "v1")
    assert limit < 640 * MIB, "the guest leaves too little memory unused"

    with never_twice(cluster, "v1"):
        with waiting_at(one, "machine-move:paused", lambda: machine.move(two, wait=False)) as operation:
            os.kill(qemu_pid(two, "v1"), 9)
        assert one.rest.get(f"/1.0/operations/{operation['id']}/wait", timeout=SECONDS)["status"] == "Failure"
        machine.expect(one)
        assert resident_bytes(one, "v1") < limit
        wait_for_removals(one)

        move_and_compare(machine, two, "a")
        assert resident_bytes(two, "v1", "VmHWM") < limit
        wait_for_removals(two)
        move_and_compare(machine, two, "b")
    machines.shell(two, "v1", "touch /run/enough")
    two.covey("config", "unset", "v1", "replica.members")
    two.covey("stop", "v1", "--stateful", seconds=SECONDS)
    two.covey("start", "v1", seconds=SECONDS)
    machine.expect(two)
    assert resident_bytes(two, "v1", "VmHWM") < limit
    two.covey("config", "device", "remove", "v1", "data")
    two.covey("snapshot", "v1", "saved", "--stateful", seconds=SECONDS)
    assert resident_bytes(two, "v1") < limit
    machine.expect(two)


def start_idle_machine(memory):
    """It has no system, and so uses almost none of its memory."""
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/point"
    cluster = harness.Cluster(2)
    machines.allow_emulation(*cluster)
    boot_media.init_empty(cluster[1], "v1", "--target", cluster[1].name, "-d", "root,size=8MiB")
    cluster[1].covey("config", "set", "v1", f"limits.memory={memory}")
    cluster[1].covey("start", "v1")
    cluster[1].covey("pause", "v1")  # A move would otherwise wait for the guest to release its config share.
    return cluster


@test(600, cost="long", needs="live-move")
def live_move_frees_memory_on_its_source():
    """QEMU can read ahead by as many empty pages as the sockets hold, which is less than 1 GiB."""
    one, two = start_idle_machine("2GiB")
    before = resident_bytes(one, "v1")
    with waiting_at(one, "machine-move:paused", lambda: one.rest.post(
            f"/1.0/instances/v1?target={two.name}", {"migration": True}, wait=False)) as operation:
        growth = resident_bytes(one, "v1", "VmHWM") - before
    one.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    print(f"the source grew by {growth // MIB} MiB")
    assert growth < 1024 * MIB


@test(600, cost="long", needs="live-move")
def live_move_checks_hardware_before_it_copies():
    one, two = start_idle_machine("128MiB")
    url = f"/1.0/instances/v1?target={two.name}"
    if b"[spice]" in one.rest.request("GET", "/1.0/instances/v1/logs/qemu.conf").body:  # optional in Debian 13
        crash_at(one, "live:prepared")  # the end of the first copies must not be reached
        with machines.without_spice():
            refused(400, "module ui-spice-core", one.rest.post, url, {"migration": True}, timeout=SECONDS)
        os.unlink(f"{harness.CURRENT.dir}/point")
        one.expected_down = False
    one.rest.post(url, {"migration": True}, timeout=SECONDS)
    with open(f"/proc/{qemu_pid(two, 'v1')}/cmdline", "rb") as file:
        assert b"virtio-net-device.queue_reset=off" in file.read()


main()
