"""Work that exceeds the limits of one message or one minute: large recovery descriptions, and pushes to slow disks."""
import glob
import json
import os
import subprocess

from harness import Cluster, Skip, main, needs_covey, test, wait_until

MESSAGE_BYTES = 16 << 20
SILENT_SECONDS = 60  # after which a file command without progress is aborted
THROTTLES = "/sys/fs/cgroup/blkio"


def description(member):
    (path,) = glob.glob(f"{member.dir}/storage-pools/default/containers/*-*/backup.yaml")
    with open(path, encoding="utf-8") as file:
        text = file.read()
    return len(text), json.loads(text)


@test(240, cost="long")
def large_description_stays_current():
    needs_covey("its own recovery description")
    cluster = Cluster(2)
    rest, holder = cluster[1].rest, cluster[2]
    config = {f"user.text{i}": "x" * 65_000 for i in range(13)}
    rest.post("/1.0/instances?target=node2", {"name": "c1", "source": {"type": "none"}, "config": config})
    for i in range(11):  # each has the configuration twice
        rest.post("/1.0/instances/c1/snapshots", {"name": f"s{i}"})
    rest.patch("/1.0/instances/c1", {"config": {"user.last": "1"}})
    wait_until(lambda: description(holder)[1]["container"]["config"].get("user.last"), 120, "the last change", every=1)
    size, content = description(holder)
    assert size > MESSAGE_BYTES and len(content["snapshots"]) == 11, size


def shell(script):
    return subprocess.run(["sh", "-ec", script], check=True, capture_output=True, text=True, timeout=60).stdout.strip()


def write(path, text):
    with open(path, "w", encoding="ascii") as file:
        file.write(text)


@test(400, cost="long")
def push_to_slow_disk():
    """A file with two names is written in place, after its last byte has arrived. That takes more than a minute."""
    needs_covey("its own limit")
    if not os.path.isdir(THROTTLES):
        raise Skip("only cgroup v1 throttles a single flush")
    cluster = Cluster(0, formed=False)
    member = cluster.add(start=False)
    disk, group = f"{member.test.dir}/disk", f"{THROTTLES}/covey-test-{member.test.id}"
    shell(f"truncate -s 256M {disk}.img; mkfs.ext4 -q {disk}.img; mkdir {disk}; mount -o loop {disk}.img {disk};"
          f"mkdir {disk}/pool {group}")
    try:
        member.start().lxc("storage", "create", "slow", "dir", f"source={disk}/pool")
        member.lxc("init", "--empty", "c1", "--storage", "slow")
        member.rest.post("/1.0/instances/c1/files?path=/file", b"old")
        (file,) = glob.glob(f"{disk}/pool/containers/*-*/rootfs/file")
        shell(f"ln {file} {file}.twin; chattr +S {file}")  # the kernel's own writeback would not be throttled
        wait_until(lambda: not member.children("covey-instance"), 30, "the exit of the idle helper")
        write(f"{group}/blkio.throttle.write_bps_device", f"{shell(f'findmnt -rno MAJ:MIN {disk}')} {1 << 20}")
        write(f"{group}/cgroup.procs", str(member.process.pid))
        data = os.urandom(1 << 20) * (SILENT_SECONDS + 10)
        with open(f"{disk}.data", "wb") as source:
            source.write(data)
        member.covey("file", "push", f"{disk}.data", "c1/file", seconds=300)
        with open(f"{file}.twin", "rb") as twin:
            assert twin.read() == data
    finally:
        member.stop()
        shell(f"umount {disk}; rmdir {group}")


main()
