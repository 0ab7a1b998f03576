"""Ceph pools in a cluster: an instance moves between members without copying its data."""
import json
import os
import subprocess

import leftovers
from harness import Cluster, Skip, execute, main, refused, test, wait_until


def rbd(*arguments):
    command = ["rbd", *arguments, "--format", "json"]
    return json.loads(subprocess.run(command, check=True, capture_output=True, timeout=60).stdout or "{}")


def run(member, name, command):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert code == 0, (code, out, err)
    return out.decode()


def image_of(pool):
    """The RBD image of the only instance."""
    entries = rbd("image-meta", "list", f"{pool}/covey-volumes")
    found = [value.split()[0] for key, value in entries.items() if key.startswith("containers/")]
    assert len(found) == 1, entries
    return found[0]


def unpacked(osd):
    """Images that all members clone."""
    return [name for name in rbd("ls", osd) if name.startswith("covey-image-")]


def lock_for(osd, member, image):
    """Locks the image as that member would."""
    entries = rbd("image-meta", "list", f"{osd}/covey-volumes")
    name = next(key[len("member."):] for key, value in entries.items() if key.startswith("member.") and value == member)
    subprocess.run(["rbd", "lock", "add", image, name], check=True, timeout=60)


def image_of_a_member_that_dies(first, second, osd):
    """A member dies while unpacking an image. The next user unpacks it again, and the partial one is removed."""
    body = {"name": "dies", "source": {"type": "image", "alias": "busybox"},
            "devices": {"root": {"type": "disk", "path": "/", "pool": "remote"}}}
    operation = first.rest.post("/1.0/instances?target=node2", body, wait=False)
    wait_until(lambda: len(rbd("ls", osd)) > 1, 30, "it has begun", every=0.1)
    assert unpacked(osd) == []
    second.kill()
    first.lxc("init", "busybox", "lives", "--storage", "remote", "--target", "node1")
    image = unpacked(osd)
    assert len(image) == 1
    second.start()
    wait_until(lambda: first.members()["node2"]["status"] == "Online", 30, "the member is back")
    first.rest.request("GET", f"/1.0/operations/{operation['id']}/wait?timeout=60")  # it may have continued
    for name in ("dies", "lives"):
        first.lxc("delete", name, check=name == "lives")
    left = sorted([*image, "covey-volumes"])
    wait_until(lambda: sorted(rbd("ls", osd)) == left, 60, "the half image is gone", every=0.5)


VOLUMES = "/1.0/storage-pools/remote/volumes/custom"


def volumes_are_of_all_members(first, second):
    """All members see the same volume. Instances on two members can use it in turn, never concurrently."""
    first.rest.post(VOLUMES, {"name": "v", "config": {"size": "40MiB"}})
    refused(409, "already exists", second.rest.post, f"{VOLUMES}?target=node2", {"name": "v"})
    for member in (first, second):
        listed = member.rest.get(f"{VOLUMES}?recursion=1&target={member.name}")
        assert [(one["name"], one["location"]) for one in listed] == [("v", "")], listed
        name = f"on-{member.name}"
        member.lxc("init", "busybox", name, "--target", member.name)
        member.lxc("storage", "volume", "attach", "remote", "v", name, "data", "/data")
    first.lxc("start", "on-node1")
    run(first, "on-node1", "echo one >/data/file; sync")
    result = second.lxc("start", "on-node2", check=False)
    assert result.returncode != 0 and 'The running instance "on-node1" uses it' in result.stderr, result.stderr
    second.lxc("storage", "volume", "snapshot", "remote", "v", "s0")
    first.lxc("stop", "-f", "on-node1")
    second.lxc("start", "on-node2")
    assert run(second, "on-node2", "cat /data/file; echo two >/data/file; sync") == "one\n"
    second.lxc("storage", "volume", "detach", "remote", "v", "on-node2")
    first.lxc("start", "on-node1")
    assert run(first, "on-node1", "cat /data/file") == "two\n"
    first.lxc("storage", "volume", "detach", "remote", "v", "on-node1")
    # the volume is attached to the running instance
    second.lxc("storage", "volume", "attach", "remote", "v", "on-node2", "data", "/data")
    assert run(second, "on-node2", "cat /data/file") == "two\n"
    second.lxc("storage", "volume", "detach", "remote", "v", "on-node2")

    second.lxc("storage", "volume", "restore", "remote", "v", "s0")
    first.lxc("storage", "volume", "copy", "remote/v", "remote/copied")
    second.lxc("storage", "volume", "rename", "remote", "copied", "renamed")
    # Count the objects, because not every kernel can grow a mounted file system.
    first.lxc("storage", "volume", "set", "remote", "renamed", "size", "39MiB")
    first.lxc("storage", "volume", "attach", "remote", "renamed", "on-node1", "data", "/data")
    assert run(first, "on-node1", "cat /data/file") == "one\n"
    names = sorted(one["name"] for one in second.rest.get(f"{VOLUMES}?recursion=1"))
    assert names == ["renamed", "renamed/s0", "v", "v/s0"], names
    refused(400, "still in use", second.rest.delete, f"{VOLUMES}/renamed")
    first.lxc("delete", "-f", "on-node1", "on-node2")
    for name in ("renamed", "v"):
        second.rest.delete(f"{VOLUMES}/{name}?target=node2")
    assert first.rest.get(VOLUMES) == []


def users_of_one_volume_stay_together(member):
    """An evacuation moves a running instance only if no other one needs its volume. The plan says the same."""
    def change(action):
        plan = member.rest.get(f"/1.0/cluster/members/node2/state/plan?action={action}")["instances"]
        done = member.rest.post("/1.0/cluster/members/node2/state", {"action": action, "allow_stop": True}, timeout=300)
        assert done["metadata"]["instances"] == plan, (plan, done)
        return [(one["to"] == "node2", one["running"]) for one in plan]
    member.rest.post(VOLUMES, {"name": "both", "config": {"size": "40MiB"}})
    for name in ("a", "b"):
        member.lxc("launch", "busybox", name, "--target", "node2", "-c", "boot.host_shutdown_timeout=1")
        member.lxc("storage", "volume", "attach", "remote", "both", name, "data", "/data")
    run(member, "a", "echo shared >/data/file")
    assert change("evacuate") == [(True, False), (True, False)]
    assert change("restore") == [(True, True), (True, True)]
    assert run(member, "b", "cat /data/file") == "shared\n"

    member.lxc("stop", "-f", "b")
    member.lxc("config", "set", "b", "cluster.evacuate=stop")
    assert change("evacuate") == [(False, True), (True, False)]
    # As after a failover of `a` alone: `b` can start only when `a` is back.
    member.admin("sql", "global",
                 "UPDATE instances SET power = 'running', power_generation = power_generation + 1 WHERE name = 'b'")
    assert change("restore") == [(True, True), (True, True)]
    member.lxc("delete", "-f", "a", "b")
    member.rest.delete(f"{VOLUMES}/both")


def locks(osd):
    return [name for name in rbd("ls", osd) if rbd("lock", "list", f"{osd}/{name}")]


def idle_volumes_outlive_their_member(cluster, osd):
    """A member unlocks what it does not use, so its failure keeps no such volume from the others. No healing is set."""
    first, second, _ = cluster
    first.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10"}})
    for name, volume, member in (("writer", "idle", "node2"), ("holder", "busy", "node2"), ("reader", "idle", "node1")):
        if member == "node2":
            second.rest.post(VOLUMES, {"name": volume, "config": {"size": "40MiB"}})
        first.lxc("init", "busybox", name, "--target", member)
        first.lxc("storage", "volume", "attach", "remote", volume, name, "data", "/data")
    first.lxc("start", "writer", "holder")
    run(first, "writer", "echo before >/data/file; sync")
    first.lxc("storage", "volume", "snapshot", "remote", "idle", "s0")
    run(first, "writer", "echo after >/data/file")
    first.lxc("stop", "-f", "writer")
    wait_until(lambda: len(locks(osd)) == 1, 120, "a lock on the attached volume only", every=2)
    run(first, "holder", "echo still >/data/file; sync")
    second.kill()
    wait_until(lambda: first.members()["node2"]["status"] == "Offline", 60, "the member is offline")
    first.lxc("start", "reader")
    assert run(first, "reader", "cat /data/file") == "after\n"
    first.lxc("stop", "-f", "reader")
    first.lxc("storage", "volume", "restore", "remote", "idle", "s0")
    first.lxc("start", "reader")
    assert run(first, "reader", "cat /data/file") == "before\n"
    result = first.lxc("storage", "volume", "attach", "remote", "busy", "reader", "more", "/more", check=False)
    assert result.returncode != 0 and "used it last is offline" in result.stderr, result.stderr
    second.start()
    wait_until(lambda: first.members()["node2"]["status"] == "Online", 60, "the member is back")
    assert run(first, "holder", "cat /data/file") == "still\n"
    first.lxc("delete", "-f", "writer", "holder", "reader")
    for name in ("idle", "busy"):
        first.rest.delete(f"{VOLUMES}/{name}")


def deleted_image_is_removed_after_an_outage(cluster, osd):
    """Ceph refuses the members while the image is deleted. Continues with the unpacked image of busybox."""
    assert len(unpacked(osd)) == 1
    cluster[1].lxc("storage", "set", "remote", "ceph.user.name=unknown")
    cluster[1].lxc("image", "delete", "busybox")
    assert len(unpacked(osd)) == 1
    cluster[1].lxc("storage", "unset", "remote", "ceph.user.name")
    wait_until(lambda: not unpacked(osd), 120, "the removal of the unpacked image", every=2)
    cluster.import_image()


def where(member, name):
    """The instance's member, even if that member is dead."""
    return next(one["location"] for one in member.rest.get("/1.0/instances?recursion=1") if one["name"] == name)


def copies_that_run(cluster, name):
    """Returns the member of each monitor process of a container of that name."""
    found = {}
    for process in os.listdir("/proc"):
        try:
            with open(f"/proc/{process}/cmdline", encoding="utf-8", errors="replace") as file:
                words = file.read().replace("\0", " ").split()
            with open(f"/proc/{process}/stat", encoding="utf-8", errors="replace") as file:
                parent = file.read().rpartition(")")[2].split()[1]
        except (OSError, IndexError):
            continue
        if words[:2] == ["[lxc", "monitor]"] and words[-1].endswith(name):
            found.update({process: (parent, one.name) for one in cluster if words[2].startswith(f"{one.dir}/")})
    # A child of a monitor, such as the container's init, has the same command line until it executes its program.
    return sorted(member for parent, member in found.values() if parent not in found)


def what_a_dead_member_had_goes_on_elsewhere(cluster):
    """The daemon is dead, and its containers run until the lease expires. Other members then break its locks."""
    first, second, third = cluster
    first.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "11"}})
    second.rest.post(VOLUMES, {"name": "v"})
    for name in ("goes", "stays"):
        first.lxc("launch", "busybox", name, "--storage", "remote", "--target", "node2")
        run(first, name, f"echo {name} >/root/file; sync")
    first.lxc("config", "set", "stays", "cluster.evacuate", "stop")
    first.lxc("snapshot", "goes", "s0")

    def forecast():
        return {one["name"]: one["target"] for one in first.rest.get("/1.0/cluster/what-if?members=node2")["instances"]}

    wait_until(lambda: forecast()["goes"], 120, "a failover in the forecast", every=0.5)
    assert forecast()["stays"] == ""
    second.kill()
    assert copies_that_run(cluster, "goes") == ["node2"]

    def went():
        members = copies_that_run(cluster, "goes")
        assert len(members) < 2, members
        return where(first, "goes") != "node2" and first.rest.get("/1.0/instances/goes")["status"] == "Running"

    wait_until(went, 120, "the instance runs elsewhere", every=0.5)
    assert run(first, "goes", "cat /root/file; echo later >/root/file; sync") == "goes\n"
    first.lxc("storage", "volume", "attach", "remote", "v", "goes", "data", "/data")
    run(first, "goes", "echo volume >/data/file; sync")
    assert where(first, "stays") == "node2"
    first.lxc("move", "stays", "--target", "node3")
    first.lxc("start", "stays")
    assert run(first, "stays", "cat /root/file") == "stays\n"

    second.start()  # its mounts are no longer usable
    wait_until(lambda: first.members()["node2"]["status"] == "Online", 30, "the member is back")
    first.lxc("stop", "-f", "goes")
    first.lxc("move", "goes", "--target", "node2")
    first.lxc("start", "goes")
    assert run(first, "goes", "cat /root/file /data/file") == "later\nvolume\n"


def output_lines(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout.splitlines()


def switch_off(member):
    """Simulates a power loss of the member's host."""
    leftovers.kill_host_processes(member)
    # Remove its mounts and devices too. tests/vm/rbd keeps them in a directory that is named after the member.
    own = (f"{member.dir}/", f"/run/covey-rbd/{member.dir.replace('/', '_')}/")
    for line in output_lines("losetup", "--noheadings", "--raw", "--output", "NAME,BACK-FILE"):
        device, _, path = line.partition(" ")
        if path.startswith(own):
            subprocess.run(["losetup", "--detach", device], check=True, timeout=60)
    for target in reversed(output_lines("findmnt", "--list", "--noheadings", "--output", "TARGET")):
        if target.startswith(own):
            subprocess.run(["umount", "--lazy", "--no-canonicalize", target], check=True, timeout=60)


def what_a_removed_member_had_stays(cluster, osd):
    """Continues from the previous step: one instance on node3, and one on node2 with the volume."""
    first, _, third = cluster
    subprocess.run(["rbd", "create", "--size", "1M", f"{osd}/covey-half"], check=True, timeout=60)  # half removed
    lock_for(osd, "3", f"{osd}/covey-half")
    switch_off(third)
    first.covey("cluster", "remove", "--force", "--host-is-off", "--yes", "node3")
    wait_until(lambda: "covey-half" not in rbd("ls", osd), 30, "what it was still to remove is gone", every=0.5)
    assert where(first, "stays") in ("node1", "node2")
    first.lxc("start", "stays", check=False)  # unless it was started with the removal
    assert run(first, "stays", "cat /root/file") == "stays\n"
    first.lxc("delete", "-f", "stays", "goes")
    first.rest.delete(f"{VOLUMES}/v")


def let_another_have(osd, name):
    """Gives that member the lock of the instance's image, as a leader that dies during a move would leave it."""
    image = f"{osd}/{image_of(osd)}"
    for lock in rbd("lock", "list", image):
        command = ["rbd", "lock", "remove", "--rbd_blocklist_on_break_lock=false", image, lock["id"], lock["locker"]]
        subprocess.run(command, check=True, timeout=60)
    lock_for(osd, name, image)


@test(1800)
def instances_on_ceph_change_members_without_a_copy():
    """Needs a Ceph cluster and a host that can map its images. vm/ceph_cluster provides both."""
    if not os.path.exists("/etc/ceph/ceph.conf"):
        raise Skip("there is no Ceph cluster")
    cluster = Cluster(3)
    first, second, _ = cluster
    known = first.rest.get("/1.0")["environment"]["storage_supported_drivers"]
    if "ceph" not in [driver["Name"] for driver in known]:
        raise Skip("this host cannot map images of Ceph")
    osd = f"covey-test-{os.getpid()}"
    pool = {"name": "remote", "driver": "ceph"}
    for member in cluster:
        first.rest.post(f"/1.0/storage-pools?target={member.name}", {**pool, "config": {"source": osd}})
    first.rest.post("/1.0/storage-pools", {**pool, "config": {"volume.size": "200MiB", "ceph.osd.pg_num": "8"}})
    cluster.import_image()
    image_of_a_member_that_dies(first, second, osd)
    deleted_image_is_removed_after_an_outage(cluster, osd)
    volumes_are_of_all_members(first, second)
    users_of_one_volume_stay_together(first)
    idle_volumes_outlive_their_member(cluster, osd)

    first.lxc("launch", "busybox", "c1", "--storage", "remote", "--target", "node1")
    run(first, "c1", "echo kept >/root/file; sync")
    first.lxc("snapshot", "c1", "s0")
    image = image_of(osd)
    volumes = first.rest.get("/1.0/storage-pools/remote/volumes/container?recursion=1")
    assert [volume["location"] for volume in volumes] == ["", ""]
    first.rest.post("/1.0/instances/c1/exec", {"command": ["echo", "recorded"], "record-output": True})
    first.lxc("stop", "-f", "c1")
    (log,) = [url for url in first.rest.get("/1.0/instances/c1/logs") if url.endswith(".stdout")]
    first.lxc("move", "c1", "--target", "node2")
    assert first.rest.get("/1.0/instances/c1")["location"] == "node2"
    assert first.rest.request("GET", log).body == b"recorded\n"
    assert image_of(osd) == image
    first.lxc("start", "c1")
    assert run(first, "c1", "cat /root/file; echo more >/root/file; sync") == "kept\n"
    first.lxc("stop", "-f", "c1")
    first.lxc("restore", "c1", "s0")  # which the second member has not had before
    first.lxc("move", "c1", "--target", "node1")
    first.lxc("start", "c1")
    assert run(second, "c1", "cat /root/file") == "kept\n"
    first.lxc("stop", "-f", "c1")
    let_another_have(osd, "2")
    first.lxc("move", "c1", "--target", "node3")
    first.lxc("start", "c1")
    assert run(second, "c1", "cat /root/file") == "kept\n"

    first.lxc("delete", "-f", "c1")
    what_a_dead_member_had_goes_on_elsewhere(cluster)
    assert len(unpacked(osd)) == 1  # on three members
    what_a_removed_member_had_stays(cluster, osd)
    first.lxc("image", "delete", "busybox")
    assert unpacked(osd) == []
    switch_off(second)  # which has no data in the pool now
    first.lxc("cluster", "remove", "--force", "--yes", "node2")
    first.lxc("storage", "delete", "remote")
    listed = subprocess.run(["ceph", "osd", "pool", "ls"], check=True, capture_output=True, text=True, timeout=60)
    assert osd not in listed.stdout.split()


if __name__ == "__main__":
    main()
