"""btrfs pools: created by a preseed, across daemon and host restarts, full, resized and deleted."""
import contextlib
import ctypes
import os
import pathlib
import select
import shutil
import subprocess
import tarfile

from crashes import allow_crashes, crash_during
from harness import PASSWORD, Cluster, execute, main, refused, test, volumes_in, wait_until

MIB = 1 << 20
ROOT = {"path": "/", "pool": "fast", "type": "disk"}


def state(member, name, action):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, "timeout": 30, "force": action == "stop"})


def run(member, name, command, code=0):
    found, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert found == code, (found, out, err)
    return out.decode()


def check_pool_size(member, name, mib, target=""):
    """The total leaves out the space for metadata."""
    total = member.rest.get(f"/1.0/storage-pools/{name}/resources{target}")["space"]["total"]
    assert (mib - 100) * MIB < total <= mib * MIB, total


def suspended_quotas(member):
    """The kernel stops counting usage when it marks the quotas as inconsistent. The member has them counted again."""
    pool = f"{member.dir}/storage-pools/fast"
    member.lxc("launch", "busybox", "counted", "-d", "root,size=30MiB")
    volume = f"{member.dir}/containers/counted/rootfs"
    uuid = subprocess.check_output(["findmnt", "-no", "UUID", pool], text=True).strip()
    number = subprocess.check_output(["btrfs", "inspect-internal", "rootid", volume], text=True).strip()
    subprocess.run(["btrfs", "qgroup", "create", "1/1", pool], check=True)
    # This fails with a warning about the inconsistency in some versions.
    subprocess.run(["btrfs", "qgroup", "assign", "--no-rescan", f"0/{number}", "1/1", pool], check=False)
    flag = pathlib.Path(f"/sys/fs/btrfs/{uuid}/qgroups/inconsistent")
    wait_until(lambda: flag.read_text(encoding="ascii") == "0\n", 30, "a rescan")
    run(member, "counted", "dd if=/dev/zero of=/root/big bs=1M count=20 && sync")
    run(member, "counted", "dd if=/dev/zero of=/root/more bs=1M count=15 && sync", 1)
    member.lxc("delete", "-f", "counted")


def full_instance(member):
    """An instance that has exhausted its quota can be copied, restored and moved."""
    member.lxc("launch", "busybox", "full", "--target", "node1", "-d", "root,size=30MiB")
    run(member, "full", "dd if=/dev/zero of=/root/big bs=64k; sync")
    member.lxc("snapshot", "full", "s")
    member.lxc("copy", "full", "again", "--target", "node1")
    member.lxc("restore", "full", "s")
    run(member, "full", "dd if=/dev/zero of=/root/more bs=1M count=8 && sync", 1)  # a few bytes may still fit
    member.lxc("move", "full", "--target", "node2", "--stateless")
    assert run(member, "full", "ls /root").split()[0] == "big"
    member.lxc("delete", "-f", "full", "again")


def pushed_while_it_moves(cluster):
    """A stopped instance is transferred from a snapshot. Later writes are refused rather than lost."""
    first, second = cluster
    path = "/1.0/instances/pushed/files?path=/root"
    first.lxc("init", "busybox", "pushed", "--target", "node1")
    assert first.rest.request("POST", f"{path}/old", b"x").code == 200
    second.pause()
    move = first.rest.post("/1.0/instances/pushed?target=node2", {"name": "pushed", "migration": True}, wait=False)
    refusal = wait_until(lambda: (reply := first.rest.request("POST", f"{path}/new", b"x")).code != 200 and reply, 10,
                         "a refusal", every=0.01)
    gone = first.rest.request("DELETE", f"{path}/old")
    second.resume()
    assert gone.code == 503, gone.body
    assert refusal.code == 503 and b"being moved" in refusal.body, refusal.body
    first.rest.wait(f"/1.0/operations/{move['id']}")
    assert first.rest.request("POST", f"{path}/newer", b"x").code == 200
    assert "newer" in first.rest.get(path)
    first.lxc("delete", "pushed")


def streams(cluster):
    """Each snapshot is sent as a difference to the previous one, and a refreshed copy shares unchanged data."""
    first, second = cluster
    first.lxc("launch", "busybox", "sent", "--target", "node1")
    for name in ("s0", "s1"):
        run(first, "sent", f"dd if=/dev/urandom of=/root/{name} bs=1M count=8 2>/dev/null; sync")
        first.lxc("snapshot", "sent", name)
    digest = run(first, "sent", "cat /root/s0 /root/s1 | sha256sum")
    with open(first.logfile, encoding="utf-8") as log:
        log.read()
        first.lxc("move", "sent", "--target", "node2", "--stateless")
        sizes = [int(line.split("bytes=")[1].split()[0]) for line in log if " stream.sent " in line]
    assert sizes[0] > 8 * MIB and 8 * MIB < sizes[1] < 9 * MIB and max(sizes[2:]) < MIB, sizes
    assert run(first, "sent", "cat /root/s0 /root/s1 | sha256sum") == digest
    first.lxc("copy", "sent", "kept", "--target", "node1", "--stateless")
    first.lxc("restore", "sent", "s0")
    first.lxc("copy", "sent", "kept", "--refresh", "--stateless")
    first.lxc("start", "kept")
    assert run(first, "kept", "ls /root").split() == ["s0"]
    first.lxc("delete", "-f", "sent", "kept")


def subvolumes(cluster):
    """Nested subvolumes arrive as subvolumes on another member, and survive a refresh."""
    first, second = cluster

    def root(member, name):
        return f"{member.dir}/containers/{name}/rootfs"

    def shell(command):
        subprocess.run(command, shell=True, check=True, capture_output=True, timeout=30)
    first.lxc("init", "busybox", "deep", "--target", "node1")
    inner = root(first, "deep") + "/srv/inner"
    shell(f"mkdir -p {root(first, 'deep')}/srv; btrfs subvolume create {inner}; echo 1 >{inner}/f;"
          f" btrfs property set {inner} ro true")
    first.lxc("snapshot", "deep", "s0")
    first.lxc("copy", "deep", "kept", "--target", "node2", "--stateless")
    there = root(second, "kept") + "/srv/inner"
    shell(f"btrfs subvolume show {there}; grep 1 {there}/f; ! touch {there}/g")
    shell(f"btrfs property set {inner} ro false; echo 2 >{inner}/f; btrfs property set {inner} ro true")
    first.lxc("snapshot", "deep", "s1")
    first.lxc("copy", "deep", "kept", "--refresh", "--stateless")
    shell(f"btrfs subvolume show {there}; grep 2 {there}/f; ! touch {there}/g")

    # They also reach another server. As in LXD, a backup has a separate stream for each.
    first.lxc("remote", "add", "there", first.core_address, "--accept-certificate", "--password", PASSWORD)
    first.lxc("copy", "deep", "there:sent")
    archive = f"{first.dir}/deep.tar"
    first.lxc("export", "deep", archive, "--optimized-storage", "--compression", "none")
    with tarfile.open(archive) as tar:
        names = [name for name in tar.getnames() if name.endswith(".bin")]
    parts = "_rootfs-srv-inner"
    assert names == [f"backup/{name}{part}.bin" for name in ("snapshots/s0", "snapshots/s1", "container")
                     for part in ("", parts)], names
    first.lxc("delete", "deep")
    first.lxc("import", archive)
    for name in ("sent", "deep"):
        (one,) = [member for member in cluster if os.path.exists(f"{root(member, name)}")]
        there = root(one, name) + "/srv/inner"
        shell(f"btrfs subvolume show {there}; grep 2 {there}/f; ! touch {there}/g")
        first.lxc("restore", name, "s0")
        shell(f"btrfs subvolume show {there}; grep 1 {there}/f; ! touch {there}/g")
    first.lxc("delete", "deep", "kept", "sent")
    custom_subvolumes(cluster, shell)


def custom_subvolumes(cluster, shell):
    """Another server also gets the nested subvolumes of custom volumes and of each snapshot."""
    first = cluster[1]

    def place(name):
        folders = [f"{member.dir}/storage-pools/fast/custom" for member in cluster]
        (files,) = [f"{folder}/default_{name}" for folder in folders if os.path.exists(f"{folder}/default_{name}")]
        return f"{files}/srv/inner"
    first.lxc("storage", "volume", "create", "fast", "deep", "--target", "node1")
    inner = place("deep")
    shell(f"mkdir {os.path.dirname(inner)}; btrfs subvolume create {inner}; echo 1 >{inner}/f;"
          f" chown -R --reference={inner}/../.. {inner}/..")
    first.lxc("storage", "volume", "snapshot", "fast", "deep", "s0")
    shell(f"echo 2 >{inner}/f; btrfs property set {inner} ro true")
    first.lxc("storage", "volume", "copy", "fast/deep", "there:fast/sent")
    there = place("sent")
    shell(f"btrfs subvolume show {there}; grep 2 {there}/f; ! touch {there}/g")
    first.lxc("storage", "volume", "restore", "fast", "sent", "s0")
    there = place("sent")
    shell(f"btrfs subvolume show {there}; grep 1 {there}/f; touch {there}/g")
    for name in ("deep", "sent"):
        first.lxc("storage", "volume", "delete", "fast", name)


@test(180)
def btrfs_pools():
    cluster = Cluster(2, formed=False)
    first, second = cluster
    known = first.rest.get("/1.0")["environment"]["storage_supported_drivers"]
    drivers = {one["Name"]: one["Version"] for one in known}
    assert {"dir", "btrfs"} <= set(drivers) and drivers["btrfs"][0].isdigit(), drivers
    for driver in ("lvm", "zfs", "ceph"):
        refused((400, 500), f'Storage driver "{driver}" is not available on this host',
                first.rest.post, "/1.0/storage-pools",
                {"name": "x", "driver": driver})

    # A standalone server, set up by a preseed.
    first.preseed({"config": {"core.https_address": first.core_address, "core.trust_password": PASSWORD},
                   "storage_pools": [{"name": "fast", "driver": "btrfs", "config": {"size": "300MiB"}}],
                   "profiles": [{"name": "default", "devices": {"root": ROOT}}]})
    check_pool_size(first, "fast", 300)
    assert first.rest.get("/1.0")["environment"]["storage"] == "btrfs", first.rest.get("/1.0")["environment"]
    fingerprint = cluster.import_image()
    first.lxc("launch", "busybox", "c1")
    first.lxc("launch", "busybox", "c2", "-s", "fast", "-d", "root,size=30MiB")
    assert os.path.isdir(f"{first.dir}/storage-pools/fast/images/{fingerprint}")
    (image,) = first.rest.get("/1.0/storage-pools/fast/volumes/image?recursion=1")
    assert image["name"] == fingerprint and image["used_by"] == [f"/1.0/images/{fingerprint}"], image
    run(first, "c1", "echo kept >/root/note")

    # The root disk's `size` is enforced, and can change while the instance runs.
    fill = "dd if=/dev/zero of=/root/big bs=1M count=40 && sync"
    run(first, "c2", fill, 1)
    first.lxc("config", "device", "set", "c2", "root", "size=80MiB")
    run(first, "c2", fill)
    wait_until(lambda: first.rest.get("/1.0/instances/c2/state")["disk"]["root"]["usage"] > 40 * MIB, 40, "the usage")
    refused((400, 500), "more than a size of", first.rest.patch, "/1.0/instances/c2",
            {"devices": {"root": ROOT | {"size": "1MiB"}}})
    first.lxc("delete", "-f", "c2")

    # The daemon restarts while the container runs; then the whole host restarts.
    first.restart()
    assert run(first, "c1", "cat /root/note") == "kept\n"
    state(first, "c1", "stop")
    first.stop()
    subprocess.run(["umount", f"{first.dir}/storage-pools/fast"], check=True)
    first.start()
    state(first, "c1", "start")
    assert run(first, "c1", "cat /root/note") == "kept\n"

    # A pool can grow but not shrink.
    first.lxc("storage", "set", "fast", "size", "400MiB")
    check_pool_size(first, "fast", 400)
    refused((400, 500), "can only grow", first.rest.patch, "/1.0/storage-pools/fast", {"config": {"size": "200MiB"}})
    assert first.rest.get("/1.0/storage-pools/fast")["config"]["size"] == "400MiB"

    suspended_quotas(first)

    first.lxc("storage", "set", "fast", "btrfs.mount_options", "noatime")
    with open("/proc/mounts", encoding="utf-8") as mounts:
        (options,) = [line.split()[3] for line in mounts if line.split()[1] == f"{first.dir}/storage-pools/fast"]
    assert "noatime" in options.split(","), options

    # A size that the host's disk could not hold is accepted with a warning.
    first.covey("storage", "create", "huge", "btrfs", "size=300MiB")
    size = (shutil.disk_usage(first.dir).total >> 30) + 1
    said = first.covey("storage", "set", "huge", f"size={size}GiB").stderr
    assert f"a size of {size}.0 GiB, but the host's disk has only" in said, said
    first.covey("storage", "delete", "huge")

    if cluster.single:
        return

    # A joining member creates its own part of the pool.
    first.preseed({"cluster": {"server_name": "node1", "enabled": True}})
    second.join(first, member_config=[{"entity": "storage-pool", "name": "fast", "key": "size", "value": "200MiB"}])
    cluster.wait_online()
    check_pool_size(first, "fast", 200, "?target=node2")
    first.lxc("launch", "busybox", "c3", "--target", "node2")
    first.lxc("stop", "-f", "c1")
    first.lxc("move", "c1", "--target", "node2")
    first.lxc("start", "c1")
    assert run(second, "c1", "cat /root/note") == "kept\n"

    full_instance(first)
    pushed_while_it_moves(cluster)
    streams(cluster)
    subvolumes(cluster)

    # A full pool gives a clear error and keeps its data. A new instance is created completely or not at all.
    run(second, "c3", "dd if=/dev/zero of=/root/big bs=64k; sync", 0)
    result = first.lxc("init", "busybox", "c4", "--target", "node2", check=False)
    if result.returncode:
        refused(404, "", first.rest.get, "/1.0/instances/c4")
    else:  # btrfs frees the space of deleted volumes in the background
        result = first.lxc("start", "c4", check=False)
    assert result.returncode == 0 or "No space left" in result.stderr, result.stderr
    assert run(second, "c1", "cat /root/note") == "kept\n"

    refused((400, 500), "currently in use", first.rest.delete, "/1.0/storage-pools/fast")
    for name in ("c1", "c3", "c4"):
        first.lxc("delete", "-f", name, check=name != "c4")
    first.rest.put("/1.0/profiles/default", {"devices": {}, "config": {}, "description": ""})
    first.rest.delete(f"/1.0/images/{fingerprint}")
    first.rest.delete("/1.0/storage-pools/fast")
    for member in cluster:
        for path in ("disks/fast.img", "storage-pools/fast"):
            assert not os.path.exists(f"{member.dir}/{path}")
        with open("/proc/mounts", encoding="utf-8") as mounts:
            assert f"{member.dir}/" not in mounts.read()


@contextlib.contextmanager
def opening_blocks(directory):
    """Blocks every process that opens the directory. Yields a descriptor that is readable once one has tried."""
    close_on_exec, class_content, mark_add, open_permission, on_directory = 0x1, 0x4, 0x1, 0x10000, 0x40000000
    libc = ctypes.CDLL(None, use_errno=True)
    group = libc.fanotify_init(close_on_exec | class_content, os.O_RDONLY)
    assert group >= 0, os.strerror(ctypes.get_errno())
    try:
        events = ctypes.c_uint64(open_permission | on_directory)
        assert libc.fanotify_mark(group, mark_add, events, -1, directory.encode()) == 0, os.strerror(ctypes.get_errno())
        yield group
    finally:
        os.close(group)


@test(120)
def removal_does_not_wait():
    """An instance is deleted once its name is gone. Its files are removed later, even if the daemon dies first."""
    cluster = Cluster(1)
    first = cluster[1]
    cluster.import_image()
    first.lxc("init", "busybox", "c1")
    folder = f"{first.dir}/storage-pools/default/containers"
    (volume,) = volumes_in(folder)
    with opening_blocks(f"{folder}/{volume}/rootfs/bin") as attempts:
        first.rest.delete("/1.0/instances/c1")
        assert select.select([attempts], [], [], 60)[0], "the removal has not begun"
        left = volumes_in(folder)
        first.kill()
    assert len(left) == 1 and left[0].startswith(".tmp-gone-"), left
    first.start()
    wait_until(lambda: not volumes_in(folder), 60, "the end of the removal")


@test(120, cost="slow")
def killed_while_storing():
    """The daemon dies while formatting pools and filling volumes. After a restart each is complete or absent."""
    cluster = Cluster(1)
    first = cluster[1]
    cluster.import_image()
    allow_crashes(first).restart()

    def dies(point, path, body):
        crash_during(first, point, first.rest.post, path, body)
        first.start()

    def whole(kind, count):
        """Nothing incomplete exists besides these."""
        folder = f"{first.dir}/storage-pools/fast/{kind}"
        wait_until(lambda: len(volumes_in(folder)) == count, 30, f"{count} volumes in {folder}: {os.listdir(folder)}")

    pool = {"name": "fast", "driver": "btrfs", "config": {"size": "300MiB"}}
    dies("pool:formatted", "/1.0/storage-pools", pool)
    first.rest.delete("/1.0/storage-pools/fast")
    assert os.listdir(f"{first.dir}/disks") in ([], [".tmp-fast"])
    first.rest.post("/1.0/storage-pools", pool)
    assert os.listdir(f"{first.dir}/disks") == ["fast.img"]

    instance = {"name": "c1", "source": {"type": "image", "alias": "busybox"}, "devices": {"root": ROOT}}
    for _ in range(2):  # the image's volume, then the instance's
        dies("volume:filled", "/1.0/instances", instance)
        wait_until(lambda: not first.rest.get("/1.0/operations").get("running"), 30, "the end of the creation")
        there = "/1.0/instances/c1" in first.rest.get("/1.0/instances")
        whole("containers", there)
        if there:
            first.rest.delete("/1.0/instances/c1")
        whole("containers", 0)
    first.rest.post("/1.0/instances", instance)
    dies("volume:filled", "/1.0/instances/c1/snapshots", {"name": "s1"})
    wait_until(lambda: not first.rest.get("/1.0/operations").get("running"), 30, "the end of the snapshot")
    whole("snapshots", len(first.rest.get("/1.0/instances/c1/snapshots")))
    state(first, "c1", "start")
    first.lxc("delete", "-f", "c1")
    whole("snapshots", 0)


if __name__ == "__main__":
    main()
