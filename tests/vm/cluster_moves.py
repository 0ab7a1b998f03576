#!/usr/bin/python3
"""For tests/vm/run: a running container and the volume that follows it move between two members, and back.

    cluster_moves.py zfs|lvm
    cluster_moves.py zfs|lvm|ceph exact    runs the test of exactness instead; a further word selects one part
    cluster_moves.py zfs|lvm own           snapshots, restores, copies and exports a container with its own volume
    cluster_moves.py lvm full              a replicated container fills 70 % of a pool without thin provisioning
    cluster_moves.py zfs|lvm recovery      a restored database finds the later replicas of a lost host
"""
import pathlib
import re
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
sys.dont_write_bytecode = True
import harness  # noqa: E402
import leftovers  # noqa: E402
import own_volumes  # noqa: E402
from exact_copies import PARTS, Subject, check_every_way  # noqa: E402
from older_databases import back_up, check_later_replicas, promote_as_advised, restore  # noqa: E402

BULK_BYTES = 4 << 20
SECONDS = 900
VOLUME = "/1.0/storage-pools/own/volumes/custom/data"
NAME_KEYS = {"zfs": "zfs.pool_name", "lvm": "lvm.vg_name"}
LAST_PASSES = {"zfs": r"stream\.sent bytes=(\d+)", "lvm": r"transfer\.pass .* last=1 .* bytes=(\d+)"}
LOSE = leftovers.kill_host_processes  # power_off() needs firewall rules that the user-mode kernel lacks


def run(member, script):
    return member.covey("exec", "c1", "--", "sh", "-ec", script).stdout


def create_pool(cluster, driver, thick):
    rest = cluster[1].rest
    for member in cluster:
        config = {"size": "1GiB", NAME_KEYS[driver]: f"own-{member.name}"} if driver in NAME_KEYS else {}
        config |= {"size": "316MiB"} if thick else {}  # the pool's directory takes 128 MiB
        rest.post(f"/1.0/storage-pools?target={member.name}", {"name": "own", "driver": driver, "config": config})
    config = {"volume.size": "64MiB"} | ({"ceph.osd.pg_num": "8"} if driver == "ceph" else {})
    config |= {"lvm.use_thinpool": "false"} if thick else {}
    rest.post("/1.0/storage-pools", {"name": "own", "driver": driver, "config": config}, timeout=SECONDS)
    cluster.import_image()


def create_instance(cluster):
    rest, first = cluster[1].rest, cluster[1].name
    rest.post(f"/1.0/storage-pools/own/volumes/custom?target={first}", {"name": "data"}, timeout=SECONDS)
    rest.post(f"/1.0/instances?target={first}", {
        "name": "c1", "source": {"type": "image", "alias": "busybox"},
        "devices": {"root": {"type": "disk", "pool": "own", "path": "/"},
                    "data": {"type": "disk", "pool": "own", "source": "data", "path": "/data"}}}, timeout=SECONDS)
    rest.put("/1.0/instances/c1/state", {"action": "start"}, timeout=SECONDS)


def check_moves(cluster, driver):
    first, second = cluster
    run(first, f"head -c {BULK_BYTES} /dev/urandom | tee /root/bulk >/data/bulk")
    first.rest.post(f"{VOLUME}/snapshots", {"name": "before"}, timeout=SECONDS)
    for source, target in ((first, second), (second, first)):
        digest = "cat /root/bulk /data/bulk /data/log | sha256sum"
        wanted = run(first, f"echo {target.name} >>/data/log; {digest}")
        first.rest.post(f"/1.0/instances/c1?target={target.name}", {"migration": True, "live": False}, timeout=SECONDS)
        assert [first.rest.get(path)["location"] for path in ("/1.0/instances/c1", VOLUME)] == [target.name] * 2
        assert run(first, digest) == wanted and len(first.rest.get(f"{VOLUME}/snapshots")) == 1
        log = pathlib.Path((source if driver == "zfs" else cluster.leader()).logfile).read_text(encoding="utf-8")
        sent = [int(size) for size in re.findall(LAST_PASSES[driver], log)[-2:]]
        print(f"{driver}: to {target.name}, the last passes sent {sent} bytes", flush=True)
        assert len(sent) == 2 and max(sent) < BULK_BYTES / 4, sent


def check_full_pool(cluster):
    subject = Subject(cluster, "own")
    for _ in range(2):
        wanted = subject.change()
        subject.replicate()
        subject.check_merged_replica(wanted, cluster[2])
    for target in (cluster[2], cluster[1]):
        wanted = subject.change()
        subject.move(target)
        subject.check(wanted)
    check_later_delta(cluster, subject)


def check_later_delta(cluster, subject):
    """The restored database lists the former replica, into which the later one's changes are merged."""
    home, holder = cluster
    subject.replicate()
    file = back_up(home)
    wanted = subject.change()
    subject.replicate()
    LOSE(home)
    restore(cluster, file, holder)
    promote_as_advised(holder, "c1")
    subject.asked = holder
    subject.check(wanted)


def check(driver, mode):
    harness.CURRENT = harness.Test(f"moves-{driver}")
    try:
        cluster = harness.Cluster(2)
        create_pool(cluster, driver, thick=mode == ["full"])
        if mode == ["full"]:
            check_full_pool(cluster)
        elif mode == ["own"]:
            own_volumes.Check(cluster, "own", "own").run()
        elif mode == ["recovery"]:
            check_later_replicas(cluster, {"db": "own"}, LOSE)
        elif mode[:1] == ["exact"]:
            check_every_way(cluster, "own", driver, tuple(mode[1:]) or PARTS)
        else:
            create_instance(cluster)
            check_moves(cluster, driver)
    except BaseException:
        for member in harness.CURRENT.members:
            print(member.name, member.log_tail(), flush=True)
        raise
    finally:
        if driver == "ceph":  # the others end with their machine
            leftovers.clean(harness.CURRENT.id, harness.CURRENT.record_path(), keep=True)


if __name__ == "__main__":
    check(sys.argv[1], sys.argv[2:])
