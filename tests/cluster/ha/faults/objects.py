"""Faults of pools, networks, replicas and stored values."""
import os
import time

from faults import Finding, fault, run_fix
from harness import wait_until

SECONDS = 120


@fault("pool-errored", "network-errored")
def creation_fails_on_one_member(cluster):
    first, broken = cluster[1], cluster[2]
    broken.shell("ip", "link", "add", "taken0", "type", "veth", "peer", "name", "taken1")
    for member in cluster:
        source = [f"source={first.test.dir}/missing"] if member is broken else []
        first.covey("storage", "create", "fast", "dir", *source, "--target", member.name)
        first.covey("network", "create", "taken0", "--target", member.name)
    assert first.covey("storage", "create", "fast", "dir", check=False).returncode
    assert first.covey("network", "create", "taken0", "ipv6.address=none", check=False).returncode
    findings = (Finding("pool-errored", broken.name, "/missing", url="/1.0/storage-pools/fast"),
                Finding("network-errored", broken.name, url="/1.0/networks/taken0"))
    yield findings
    cluster.leader().restart()  # The next leader has not seen the failures, but must still know their causes.
    pool, network = yield findings
    run_fix(first, pool, ends="pool-errored", does="storage delete")
    run_fix(first, network, ends="network-errored", does="network delete")
    broken.run(["ip", "link", "del", "taken1"], check=False)


@fault("replica-impossible")
def volume_prevents_replicas(cluster):
    first = cluster[1]
    first.covey("storage", "volume", "create", "default", "data", "--target", first.name)
    first.covey("init", "--empty", "shop", "--target", first.name)
    first.covey("storage", "volume", "attach", "default", "data", "shop", "/srv")
    first.covey("config", "set", "shop", "replica.members=1", "volumes.follow=false")
    problem = yield Finding("replica-impossible", 'volume "data", which does not follow because volumes.follow',
                            url="/1.0/instances/shop")
    (forecast,) = first.rest.get(f"/1.0/cluster/what-if?members={first.name}")["instances"]
    assert 'volume "data"' in forecast["reason"] and "yet" not in forecast["reason"], forecast
    run_fix(first, problem, ends="replica-impossible", does="config set")
    yield
    first.covey("delete", "shop")
    first.covey("storage", "volume", "delete", "default", "data")


@fault("replica")
def late_replica(cluster):
    first, then = cluster[1], time.gmtime(time.time() - 7200)
    config = {"replica.members": "1", "replica.schedule": f"{then.tm_min} {then.tm_hour} * * *"}
    first.covey("config", "set", "cluster.healing_threshold=60")
    first.rest.post("/1.0/instances", {"name": "late", "source": {"type": "none"}, "config": config})
    wait_until(lambda: first.rest.get("/1.0/instances/late/replicas")
               and not first.rest.get("/1.0/operations").get("running"), SECONDS, "a replica")
    first.admin("sql", "global", f"UPDATE instances_replicas SET taken_date = taken_date - {3 * 3600 * 10**9}")
    run_fix(first, (yield Finding("replica", "no new replica since", url="/1.0/instances/late")), ends="replica")
    yield
    first.covey("delete", "late")
    first.covey("config", "unset", "cluster.healing_threshold")


def in_mounts_of(member, *command):
    member.run(["nsenter", "--target", str(member.process.pid), "--mount", *command])


@fault("pool", "pool-unavailable")
def pool_fills_up_and_loses_its_disk(cluster):
    first, member = cluster[1], cluster[2]
    disk = f"{first.test.dir}/small"
    os.mkdir(disk)
    first.run(["truncate", "-s", "16M", f"{disk}.img"])
    first.run(["mkfs.ext4", "-q", "-m", "20", f"{disk}.img"])  # Only root may use the last fifth.
    in_mounts_of(member, "mount", "-o", "loop", f"{disk}.img", disk)
    in_mounts_of(member, "mkdir", f"{disk}/pool")
    for one in cluster:
        source = [f"source={disk}/pool"] if one is member else []
        first.covey("storage", "create", "small", "dir", *source, "--target", one.name)
    first.covey("storage", "create", "small", "dir")
    in_mounts_of(member, "sh", "-c", f"fallocate -l $(($(stat -f -c '%a * %S' {disk}))) {disk}/filler")
    yield Finding("pool", "small is full: no space is available", member=member, url="/1.0/storage-pools/small")
    in_mounts_of(member, "rm", f"{disk}/filler")
    yield
    in_mounts_of(member, "sh", "-c", f"umount -l {member.dir}/storage-pools/small {disk}; test ! -e {disk}/pool")
    yield Finding("pool-unavailable", "small", member=member, url="/1.0/storage-pools/small")
    in_mounts_of(member, "mount", "-o", "loop", f"{disk}.img", disk)
    yield
    first.covey("init", "busybox", "stored", "--storage", "small", "--target", member.name)
    in_mounts_of(member, "sh", "-c", f"umount -l {disk}; mkdir {disk}/pool")  # an empty mount point
    yield Finding("pool-unavailable", "is not mounted", member=member, url="/1.0/storage-pools/small")
    assert 'pool "small" is not available' in first.covey("start", "stored", check=False).stderr
    in_mounts_of(member, "mount", "-o", "loop", f"{disk}.img", disk)
    first.covey("delete", "stored")
    yield
    first.covey("storage", "delete", "small")
    in_mounts_of(member, "umount", disk)
