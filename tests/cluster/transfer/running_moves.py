"""A running container is copied while it runs, stops only for the last changes, and takes its volumes along."""
import contextlib
import glob
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import threading
import time

import harness
import hostile_writer
from crashes import allow_crashes, crash_at, wait_for_crash
from harness import Cluster, main, needs_covey, program, refused, test, volumes_in, wait_until
from hostile_writer import Writer, assert_same, describe, files_of
from moving import MOVE, Mover, create_pool

OWNER = 1_000_000
IDS = [{"Isuid": uid, "Isgid": not uid, "Hostid": OWNER, "Nsid": 0, "Maprange": 65536} for uid in (True, False)]
BULK_BYTES = 16 << 20
LAST_PASS_BYTES = r"transfer\.pass .* last=1 .* bytes=(\d+)"
SETTLE_SECONDS = 3.1  # until a pass trusts a file's change time


class Copy:
    """A directory that the helper program updates in passes, without a daemon."""

    def __init__(self, source, name, ids=None):
        self.source, self.path, self.manifest = source, f"{harness.CURRENT.dir}/{name}", ""
        self.stream, self.count = f"{self.path}.stream", 0
        self.ids = IDS if ids is None else ids
        os.mkdir(self.path)

    @staticmethod
    def helper(command, arguments):
        path = os.path.join(os.path.dirname(program("coveyd")), "..", "libexec", "covey", "covey-archive")
        return json.loads(subprocess.run([path, command], input=json.dumps(arguments), capture_output=True, text=True,
                                         check=False).stdout)

    def send(self, last=False):
        return self.helper("send-changes", {"volume": self.source, "size": 65536, "manifest": self.manifest,
                                            "last": last, "stream": self.stream})

    def apply(self, last=False):
        self.count += 1
        self.manifest = "" if last else f"{self.path}.{self.count}"
        return self.helper("apply-changes", {"target": self.path, "ids": self.ids, "empty": self.count == 1,
                                             "manifest": self.manifest, "stream": self.stream})

    def update(self, last=False):
        """Returns how many files were touched, and how many bytes were written."""
        sent = self.send(last)
        applied = self.apply(last)
        assert "entries" in applied, (sent, applied)
        return applied["entries"], applied["bytes"]

    def check(self):
        assert_same(describe(f"{self.source}/rootfs"), describe(f"{self.path}/rootfs"))


class RecordedCopy(Copy):
    """Records each pass first, and applies each of its segments twice, as after an interruption."""

    def apply(self, last=False):
        if self.count == 0:
            return super().apply(last)
        self.count += 1
        self.manifest, delta = "" if last else f"{self.path}.{self.count}", f"{self.path}.delta{self.count}"
        os.mkdir(delta)
        result = self.helper("record-changes", {"target": delta, "ids": self.ids, "manifest": self.manifest,
                                                "stream": self.stream})
        for segment in sorted(2 * glob.glob(f"{delta}/instance.changes.*")):
            applied = self.helper("apply-changes", {"target": self.path, "ids": self.ids, "stream": segment,
                                                    "recorded": True})
            assert "entries" in applied, applied
        return result


def write_at(path, offset, data):
    """Keeps the modification time of an existing file."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    before = os.fstat(descriptor)
    os.pwrite(descriptor, data, offset)
    os.utime(descriptor, ns=(before.st_atime_ns, before.st_mtime_ns))
    os.close(descriptor)


def check_known_traps(source, top):
    """Each change hides from one simple rule. All files are old enough to be skipped by their change times."""
    for directory in ("x", "y", "links", "shared", "other"):
        os.mkdir(f"{top}/{directory}")
    for name in ("x/same", "y/same", "rewritten", "links/a", "shared/z", "other/z", "becomes-directory"):
        write_at(f"{top}/{name}", 0, name.encode().ljust(20))
        os.utime(f"{top}/{name}", ns=(1, 1))
    os.link(f"{top}/links/a", f"{top}/m")
    os.link(f"{top}/shared/z", f"{top}/z")
    write_at(f"{top}/large", 0, os.urandom(BULK_BYTES))
    write_at(f"{top}/sparse", 1 << 27, b"end")
    os.mkdir(f"{top}/busy")
    writer = Writer(f"{top}/busy", 1)
    written = time.time()
    wait_until(lambda: time.time() > written + SETTLE_SECONDS, 30, "old change times")
    copy = Copy(source, "traps")
    copy.send()
    writer.write_mapped()  # into a page that was dirty before the pass, and before apply() flushes the same disk
    assert copy.apply()["bytes"] < BULK_BYTES + (2 << 20)
    copy.update()
    copy.check()
    assert os.stat(f"{copy.path}/rootfs/sparse").st_blocks * 512 < 1 << 20
    assert copy.update()[1] == 0

    write_at(f"{top}/rewritten", 0, b"R")
    write_at(f"{top}/large", 5_000_000, b"changed")
    for old, new in (("x", "t"), ("y", "x"), ("t", "y"), ("links", "zlinks"), ("shared", "t"), ("other", "shared")):
        os.rename(f"{top}/{old}", f"{top}/{new}")
    os.unlink(f"{top}/becomes-directory")
    os.mkdir(f"{top}/becomes-directory")
    assert copy.update()[1] < 1 << 20
    copy.check()

    writer.write_mapped()
    os.truncate(f"{top}/large", 1000)
    os.truncate(f"{top}/large", 9_000_000)
    copy.update(last=True)
    copy.check()
    return writer


def check_damaged_input(source):
    copy = Copy(source, "damaged")
    copy.update()
    copy.send()
    os.truncate(copy.stream, os.path.getsize(copy.stream) - 1)
    os.truncate(copy.manifest, os.path.getsize(copy.manifest) - 1)
    manifest = copy.manifest
    assert "ended early" in json.dumps(copy.apply())
    copy.manifest = manifest
    assert "manifest of the volume's copy is damaged" in json.dumps(copy.send())


def check_raw_acls():
    """XFS shows a privileged reader each ACL under a second name, and removing that name removes the ACL. A similar
    name stands for it here, so that any file system will do."""
    source, name = f"{harness.CURRENT.dir}/privileged", "trusted.SGI_ACL_TEST"
    os.makedirs(f"{source}/rootfs")
    copy = Copy(source, "raw-acls", ids=[])
    copy.update()
    os.setxattr(f"{copy.path}/rootfs", name, b"raw")
    copy.update(last=True)
    assert name in os.listxattr(f"{copy.path}/rootfs")


@contextlib.contextmanager
def writing(writer):
    done = threading.Event()

    def write():
        while not done.is_set():
            writer.step()
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def run_passes(source):
    top = f"{source}/rootfs"
    os.mkdir(top)
    writer = check_known_traps(source, top)
    for name in ("large", "sparse"):
        os.unlink(f"{top}/{name}")
    for number in range(int(os.environ.get("COVEY_ROUNDS", "4"))):
        copy = (RecordedCopy if number % 2 else Copy)(source, f"random{number}")
        with writing(writer):
            for _ in range(3):
                copy.update()
        copy.update(last=True)
        copy.check()
    check_damaged_input(source)


@test(240)
def passes_are_exact():
    """The helper program alone, with prepared changes and then with a writer that runs during the passes."""
    needs_covey("it tests a helper program")
    source = f"{harness.CURRENT.dir}/source"
    os.mkdir(source)
    os.chown(source, OWNER, OWNER)
    with files_of(OWNER):
        run_passes(source)
    check_raw_acls()


def logged(cluster, pattern):
    found = []
    for member in cluster:
        with open(member.logfile, encoding="utf-8") as file:
            found += [(line.split()[0], int(match[1])) for line in file if (match := re.search(pattern, line))]
    return [number for _, number in sorted(found)]


def wait_for_one_copy(cluster, pool, member):
    def counts():
        return {(one.name, kind): len(volumes_in(f"{one.dir}/storage-pools/{pool}/{kind}"))
                for one in cluster for kind in ("containers", "custom")}
    wait_until(lambda: all(count == (name == member.name) for (name, _), count in counts().items()), 60,
               "one root and one custom volume")


def move_under_writer(mover, source, target, move):
    """The target equals the stopped source."""
    def directories(member):
        return [f"{mover.root(member)}/root/busy", f"{mover.data(member)}/busy"]

    owner = os.stat(f"{mover.root(source)}/etc").st_uid
    for directory in directories(source):
        os.makedirs(directory, exist_ok=True)
        os.chown(directory, owner, owner)
    pid = source.rest.get(f"{mover.url}/state")["pid"]
    with subprocess.Popen(["nsenter", "--pid", "--no-fork", "--target", str(pid), sys.executable,
                           hostile_writer.__file__, *directories(source)], stdout=subprocess.PIPE, text=True) as writer:
        try:
            assert writer.stdout.readline() == "writing\n"
            move()
            stopped = json.loads(writer.stdout.readline())
        except BaseException:
            writer.kill()
            raise
    mover.wait_started()
    wait_for_one_copy(mover.cluster, mover.pool, target)
    for wanted, directory in zip(stopped, directories(target), strict=True):
        assert_same(wanted, describe(directory))


def check_driver(cluster, pool, last_bytes):
    """Only the changes travel after the stop, and the volume keeps its snapshot."""
    first, second, third = cluster
    mover = Mover(cluster, f"on-{pool}", first, pool, volume=True)
    mover.start(first)
    volume = f"/1.0/storage-pools/{pool}/volumes/custom/{mover.name}"
    first.covey("exec", mover.name, "--", "sh", "-c",
                f"head -c {BULK_BYTES} /dev/urandom | tee /root/bulk >/data/bulk; echo old >/data/version")
    first.rest.post(f"{volume}/snapshots", {"name": "before"})
    first.covey("exec", mover.name, "--", "sh", "-c", "echo new >/data/version")
    move_under_writer(mover, first, second, lambda: mover.move(third, second))
    sent = logged(cluster, last_bytes)[-2:]
    assert len(sent) == 2 and max(sent) < BULK_BYTES / 4, sent
    assert first.rest.get(volume)["location"] == second.name
    assert first.covey("exec", mover.name, "--", "cat", "/data/version", "/data/stops").stdout == "new\n\n"
    first.rest.put(f"{mover.url}/state", {"action": "stop", "force": True})
    first.rest.put(volume, {"restore": "before"})
    mover.move(first, first)  # a stopped instance takes the volume along too
    mover.start(first)
    assert first.covey("exec", mover.name, "--", "cat", "/data/version").stdout == "old\n"
    wait_for_one_copy(cluster, pool, first)
    return mover


def check_subvolumes(cluster, mover):
    """A stream cannot carry a nested subvolume, so the passes send files. The instance is on node1."""
    def btrfs(*arguments):
        return subprocess.run(["btrfs", *arguments], check=True, capture_output=True, text=True).stdout

    inner = f"{mover.root(cluster[1])}/root/inner"
    parent = os.stat(os.path.dirname(inner))
    btrfs("subvolume", "create", inner)
    os.chown(inner, parent.st_uid, parent.st_gid)
    cluster[1].covey("exec", mover.name, "--", "sh", "-c", "echo inside >/root/inner/file")
    btrfs("property", "set", "-ts", inner, "ro", "true")
    mover.move(cluster[1], cluster[3])
    assert logged(cluster, LAST_PASS_BYTES)[-1] < BULK_BYTES / 4
    assert btrfs("property", "get", "-ts", f"{mover.root(cluster[3])}/root/inner", "ro") == "ro=true\n"
    assert cluster[1].covey("exec", mover.name, "--", "cat", "/root/inner/file").stdout == "inside\n"


def check_plans(cluster, mover):
    """The instance is on node1."""
    first, second, third = cluster
    volumes = f"/1.0/storage-pools/{mover.pool}/volumes/custom"

    def planned():
        plan = first.rest.get(f"/1.0/cluster/members/{first.name}/state/plan?action=evacuate")["instances"]
        return next(one for one in plan if one["name"] == mover.name)

    # The device of the host would keep the instance, whatever its volumes.
    devices = mover.get(first)["devices"]
    del devices["host"]
    first.rest.put(mover.url, mover.get(first) | {"devices": devices})
    for member in (second, third):
        first.rest.post(f"{volumes}?target={member.name}", {"name": mover.name})
    refused(400, '"node2" already has a volume of that name', mover.move, first, second, wait=False)
    entry = planned()
    assert entry["to"] == first.name and "with the name of one that follows" in entry["why"], entry
    first.rest.delete(f"{volumes}/{mover.name}?target={third.name}")
    assert planned()["to"] == third.name

    first.rest.post(f"/1.0/instances?target={first.name}",
                    {"name": "sharer", "source": {"type": "none"}, "devices": {"data": devices["data"]}})
    assert "attaches a volume of this member" in planned()["why"]
    refused(400, "does not have the storage volume", mover.move, first, third)
    first.rest.delete("/1.0/instances/sharer")
    first.rest.patch(mover.url, {"config": {"volumes.follow": "false"}})
    assert "attaches a volume of this member" in planned()["why"]
    refused(400, "volumes.follow", first.rest.patch, mover.url, {"config": {"volumes.follow": "perhaps"}})
    first.rest.patch(mover.url, {"config": {"volumes.follow": ""}})

    for action, member in (("evacuate", third), ("restore", first)):
        passes = len(logged(cluster, LAST_PASS_BYTES))
        second.rest.post(f"/1.0/cluster/members/{first.name}/state", {"action": action})
        assert (mover.member(first), mover.get(first)["status"]) == (member, "Running")
        assert first.covey("exec", mover.name, "--", "cat", "/data/version").stdout == "old\n"
        assert len(logged(cluster, LAST_PASS_BYTES)) == passes + 2


@test(300, cost="costly")
def running_moves_are_exact():
    needs_covey("LXD stops a container for the whole copy, and leaves its volumes behind")
    cluster = Cluster(3)
    cluster.import_image()
    create_pool(cluster, "cow", "btrfs")
    on_btrfs = check_driver(cluster, "cow", r"stream\.sent bytes=(\d+)")
    check_subvolumes(cluster, on_btrfs)
    cluster[1].covey("delete", "--force", on_btrfs.name)
    mover = check_driver(cluster, "default", LAST_PASS_BYTES)
    check_plans(cluster, mover)

    # Another pool of the same member.
    cluster[1].rest.post(mover.url, MOVE | {"pool": "cow"})
    assert logged(cluster, LAST_PASS_BYTES)[-1] < BULK_BYTES / 4
    assert cluster[1].covey("exec", mover.name, "--", "stat", "-c%s", "/root/bulk").stdout == f"{BULK_BYTES}\n"


def check_settled(mover, asked):
    """The instance runs once, with every stop recorded in its root and in its volume."""
    def idle():
        operations = asked.rest.get("/1.0/operations?recursion=1").values()
        return not [one for group in operations for one in group if one["status_code"] < 200]
    wait_until(lambda: idle() and mover.get(asked)["status"] == "Running", 90, "a running instance")
    mover.wait_started()
    reports, member = mover.reports(), mover.member(asked)
    assert reports == ["start", "stop"] * (len(reports) // 2) + ["start"], reports
    stops = asked.covey("exec", mover.name, "--", "sh", "-c", "wc -l </root/stops; wc -l </data/stops").stdout.split()
    assert stops == [str(len(reports) // 2)] * 2, (stops, reports)
    assert asked.rest.get(f"/1.0/storage-pools/default/volumes/custom/{mover.name}")["location"] == member.name
    return member


def crash_moves(roles):
    """The leader dies at each step. It is also the source or the target, as `roles` says."""
    needs_covey("LXD has no crash points")
    cluster = Cluster(3, formed=False)
    for member in cluster:
        allow_crashes(member).restart()
    cluster.form()
    cluster.import_image()
    mover = Mover(cluster, "c1", cluster[1], volume=True)
    mover.start(cluster[1])
    mover.move(cluster[1], cluster[2])
    for role in roles:
        for point in ("move:begun", "move:passed", "migrate:stopped", "move:copied", "move:over"):
            wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
            leader = cluster.leader()
            asked, third = (member for member in cluster if member is not leader)
            if (mover.member(asked) is leader) != (role == "source"):
                mover.move(asked, leader if role == "source" else asked)
            source = check_settled(mover, asked)
            target = leader if role == "target" else third if source is not third else asked
            before = len(mover.reports())
            crash_at(leader, point)
            mover.move(asked, target, wait=False)
            wait_for_crash(leader)
            leader.start()
            place = check_settled(mover, asked)
            assert place is target or (role != "leader" and point != "move:over"), (role, point)
            if role == "leader" and point in ("migrate:stopped", "move:copied"):  # it runs during the second copy
                assert mover.reports()[before:] == ["stop", "start"] * 2, (point, mover.reports()[before:])
    wait_for_one_copy(cluster, "default", place)
    return cluster, mover


def member_state(leader, member, action, **options):
    body = {"action": action, "mode": "migrate" if action == "evacuate" else ""}
    return leader.rest.post(f"/1.0/cluster/members/{member.name}/state", body, **options)


def check_lost_target(mover, leader, source, target):
    """An evacuation's target dies after the stop. The instance runs on the source while it is copied to the leader."""
    before, hold = len(mover.reports()), pathlib.Path(mover.hold)
    leader.rest.post(f"/1.0/instances?target={leader.name}", {"name": "filler", "source": {"type": "none"}})
    hold.touch()
    operation = member_state(leader, source, "evacuate", wait=False)
    wait_until(lambda: mover.reports()[before:] == ["stop"], 60, "the stop")
    assert volumes_in(f"{target.dir}/storage-pools/default/containers")
    target.kill()
    hold.unlink()
    entry, = leader.rest.wait(f"/1.0/operations/{operation['id']}", 120)["metadata"]["instances"]
    assert (entry["to"], entry["running"], entry["why"]) == (leader.name, True, ""), entry
    target.start()
    assert check_settled(mover, leader) is leader
    assert mover.reports()[before:] == ["stop", "start"] * 2, mover.reports()[before:]


def check_crash_in_copy(mover, leader, target, request):
    """The init is killed while the target is paused in the copy, and the move still starts the instance."""
    source, before = mover.member(leader), len(mover.reports())
    pid = source.rest.get(f"{mover.url}/state")["pid"]
    wait_until(lambda: not copies_of(leader), 60, "the removal of earlier copies")
    target.pause()
    try:
        operation = request()
        wait_until(lambda: copies_of(leader), 60, "the beginning of the copy")
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: source.rest.get(f"{mover.url}/state")["status"] == "Stopped", 60, "the crash")
    finally:
        target.resume()
    leader.rest.wait(f"/1.0/operations/{operation['id']}", 120)
    assert (mover.member(leader), mover.get(leader)["status"]) == (target, "Running")
    wait_until(lambda: mover.reports()[before:] == ["start"], 60, "one start")


def copies_of(leader):
    query = {"database": "global", "query": "SELECT id FROM volume_copies"}
    return leader.rest.post("/internal/sql", query)["Results"][0]["rows"]


@test(600, cost="long")
def running_move_crashes():
    """The leader dies, and then the source and the target in the middle of a pass. Then the target dies after the
    stop, and the container during the copy."""
    cluster, mover = crash_moves(["leader"])
    for point in ("fetch:half", "pull:half"):
        leader = cluster.leader()
        if mover.member(leader) is leader:
            mover.move(leader, next(member for member in cluster if member is not leader))
        source = check_settled(mover, leader)
        target = next(member for member in cluster if member not in (leader, source))
        victim, before = source if point == "fetch:half" else target, mover.reports()
        crash_at(victim, point)
        mover.move(leader, target, wait=False)
        wait_for_crash(victim)
        assert mover.reports() == before, "the instance keeps running during a pass"
        victim.start()
        wait_for_one_copy(cluster, "default", check_settled(mover, leader))

    leader = cluster.leader()
    home, other = (member for member in cluster if member is not leader)
    if mover.member(leader) is not home:
        mover.move(leader, home)
    check_settled(mover, leader)
    check_lost_target(mover, leader, home, other)
    check_crash_in_copy(mover, leader, home, lambda: member_state(leader, home, "restore", wait=False))
    check_crash_in_copy(mover, leader, other, lambda: mover.move(leader, other, wait=False))


@test(600, cost="long")
def running_move_loses_source_or_target():
    crash_moves(["source", "target"])


main()
