"""Snapshots, restores, copies and moves of custom volumes. After any crash there is exactly one complete volume."""
import os
import tempfile
import threading
import time

from crashes import allow_crashes, crash_at, crash_during
from harness import Cluster, execute, main, needs_covey, on_host, refused, test, volumes_in, wait_until

POOLS = "/1.0/storage-pools"
VOLUMES = f"{POOLS}/default/volumes/custom"


def on_disk(member, pool="default"):
    """Custom volumes and snapshots in a pool of a member."""
    found = []
    for kind in ("custom", "snapshots"):
        found += [name for name in volumes_in(f"{member.dir}/storage-pools/{pool}/{kind}") if name[0] != "."]
    return len(found)


def names(member, volume, pool="default"):
    listed = member.rest.get(f"{POOLS}/{pool}/volumes/custom/{volume}/snapshots?recursion=1")
    assert all(one["name"].startswith(volume + "/") for one in listed), listed
    return [one["name"].partition("/")[2] for one in listed]


def run(member, command):
    code, out, err = execute(member.rest, "c1", ["sh", "-c", command])
    assert code == 0, (code, out, err)
    return out.decode().split()


def snapshots(one, other):
    """Snapshots are taken while an instance writes, then shown, updated, and restored once the volume is unused."""
    one.lxc("storage", "volume", "set", "default", "data", "user.colour=red")
    run(one, "echo before >/data/note")
    one.lxc("storage", "volume", "snapshot", "default", "data")
    one.lxc("storage", "volume", "set", "default", "data", "user.colour=blue", "snapshots.expiry=1d")
    one.covey("storage", "volume", "snapshot", "default", "data", "kept", "--no-expiry", "--description", "by hand")
    assert names(other, "data") == ["snap0", "kept"]
    first, kept = (one.rest.get(f"{VOLUMES}/data/snapshots/{name}") for name in ("snap0", "kept"))
    assert first["config"]["user.colour"] == "red" and kept["config"]["user.colour"] == "blue", (first, kept)
    assert kept["description"] == "by hand" and kept["expires_at"].startswith("0001-"), kept
    one.lxc("storage", "volume", "snapshot", "default", "data")
    assert not one.rest.get(f"{VOLUMES}/data/snapshots/snap1")["expires_at"].startswith("0001-")
    listed = one.lxc("storage", "volume", "list", "default", "-f", "csv").stdout.splitlines()
    assert [line.split(",")[1] for line in listed if line.startswith("custom")] == [
        "data", "data/kept", "data/snap0", "data/snap1"], listed
    refused(409, "already in use", one.rest.post, f"{VOLUMES}/data/snapshots", {"name": "kept"})
    refused(400, "Cannot contain", one.rest.post, f"{VOLUMES}/data/snapshots", {"name": "a/b"})
    refused(404, "Snapshot not found", one.rest.get, f"{VOLUMES}/data/snapshots/none")
    refused(400, "cannot be changed", one.rest.post, f"{POOLS}/default/volumes/container/c1/snapshots", {"name": "a"})

    one.lxc("storage", "volume", "rename", "default", "data/kept", "data/mine")
    one.covey("storage", "volume", "rename", "default", "data/mine", "data/kept")
    one.covey("storage", "volume", "delete", "default", "data/snap1")
    assert names(one, "data") == ["snap0", "kept"] and "kept" in one.covey("storage", "volume", "info", "default",
                                                                           "data").stdout

    run(one, "echo after >/data/note; touch /data/new")
    refused(400, 'running instance "c1"', one.rest.put, f"{VOLUMES}/data", {"restore": "snap0"})
    one.lxc("storage", "volume", "detach", "default", "data", "c1")
    one.lxc("storage", "volume", "restore", "default", "data", "snap0")
    one.covey("storage", "volume", "attach", "default", "data", "c1", "/data")
    assert run(one, "cat /data/note; ls /data") == ["before", "note"]
    assert one.rest.get(f"{VOLUMES}/data")["config"]["user.colour"] == "blue"


def copies(one, other):
    """To the same pool, another pool, the other member and another project; snapshots come along."""
    copy = ("storage", "volume", "copy")
    one.lxc(*copy, "default/data", "default/twin")
    one.lxc(*copy, "default/data", "second/data", "--volume-only")
    one.lxc(*copy, "default/data/snap0", "second/old")
    if not Cluster.single:
        one.lxc(*copy, "default/data", "default/data", "--destination-target", other.name)
    one.covey(*copy, "default/data", "default/data", "--target", one.name, "--target-project", "apart")
    assert names(one, "twin") == ["snap0", "kept"] and names(one, "data", "second") == []
    assert one.rest.get(f"{VOLUMES}/twin/snapshots/snap0")["config"]["user.colour"] == "red"
    assert one.rest.get(f"{POOLS}/second/volumes/custom/old")["config"]["user.colour"] == "red"
    assert one.rest.get(f"{VOLUMES}/data?project=apart")["location"] == one.name
    shown = one.rest.get(f"{VOLUMES}/data?target={other.name}")
    assert (shown["location"], shown["config"]["user.colour"]) == (other.name, "blue"), shown
    result = one.lxc(*copy, "default/twin", "second/data", check=False)
    assert result.returncode != 0 and "already exists" in result.stderr, result.stderr
    refused(404, "volume not found", one.rest.post, VOLUMES, {"name": "x", "source": {"type": "copy", "name": "none"}})

    one.lxc("storage", "volume", "snapshot", "default", "twin", "late")
    one.lxc("storage", "volume", "delete", "default", "twin/kept")
    one.covey(*copy, "default/twin", "second/data", "--refresh", "--replace")
    assert names(one, "data", "second") == ["snap0", "late"], names(one, "data", "second")
    if not Cluster.single:
        one.lxc("storage", "volume", "delete", "default", "data", "--target", other.name)
        wait_until(lambda: on_disk(other) == 0, 30, "the end of the other member's copy")


def moves(one, other):
    """Devices follow a rename or move. A change that would leave an instance without its volume is refused."""
    move = ("storage", "volume", "move")
    result = one.covey(*move, "default/data", "second/moved", check=False)
    assert result.returncode != 0 and "running instance" in result.stderr, result.stderr
    one.lxc("stop", "--force", "c1")
    one.covey(*move, "default/data", "second/moved")
    device = one.rest.get("/1.0/instances/c1")["devices"]["data"]
    assert (device["pool"], device["source"]) == ("second", "moved"), device
    assert names(one, "moved", "second") == ["snap0", "kept"]
    if not Cluster.single:
        result = one.covey(*move, "second/moved", "second/moved", "--destination-target", other.name, check=False)
        assert result.returncode != 0 and "detach it first" in result.stderr, result.stderr
    one.lxc("start", "c1")
    assert run(one, "cat /data/note") == ["before"]
    one.lxc("delete", "--force", "c1")
    one.covey(*move, "second/moved", "default/back", "--destination-target", other.name)
    one.lxc(*move, "default/back", "default/again")  # the stock client copies and deletes
    one.covey("storage", "volume", "rename", "default", "again", "back")
    links = f"{other.dir}/storage-pools/default/custom"
    assert os.path.isdir(on_host(f"{links}/default_back")) and not os.path.lexists(on_host(f"{links}/default_again"))
    assert one.rest.get(f"{VOLUMES}/back")["location"] == other.name and names(one, "back") == ["snap0", "kept"]
    one.covey(*move, "default/back", "default/back", "--target-project", "apart")
    refused(404, "volume not found", one.rest.get, f"{VOLUMES}/back")
    assert len(one.rest.get(f"{VOLUMES}/back/snapshots?project=apart")) == 2
    one.rest.delete(f"{VOLUMES}/back?project=apart")
    if not Cluster.single:
        wait_until(lambda: on_disk(other) == 0, 30, "the end of what has moved")


def settings_of_instances(one):
    """Users' keys on an instance's volume, kept and restored with its snapshots."""
    volume = f"{POOLS}/default/volumes/container/c1"
    one.lxc("storage", "volume", "set", "default", "container/c1", "user.foo=old")
    one.lxc("snapshot", "c1", "s")
    one.lxc("storage", "volume", "set", "default", "container/c1", "user.foo=new")
    refused(400, '"size" property cannot be changed', one.rest.patch, volume, {"config": {"size": "1GiB"}})
    assert one.lxc("storage", "volume", "get", "default", "container/c1/s", "user.foo").stdout == "old\n"
    assert one.rest.get(volume)["config"] == {"user.foo": "new"}
    shown = one.lxc("storage", "volume", "show", "default", "container/c1/s").stdout
    edited = shown.replace('description: ""', "description: before")
    assert edited != shown, shown
    one.lxc("storage", "volume", "edit", "default", "container/c1/s", stdin=edited)
    kept = one.rest.get(f"{volume}/snapshots/s")
    assert (kept["description"], kept["config"]) == ("before", {"user.foo": "old"}), kept
    refused(400, '"expires_at" cannot be changed here', one.rest.put, f"{volume}/snapshots/s",
            {"description": "", "expires_at": "2099-01-01T00:00:00Z"})
    refused(404, "Snapshot not found", one.rest.put, f"{volume}/snapshots/none", {"description": ""})
    one.lxc("restore", "c1", "s")
    assert one.rest.get(volume)["config"] == {"user.foo": "old"}

    # The symbolic links by name that users' scripts rely on.
    pool, kept = f"{one.dir}/storage-pools/default", on_host(f"{one.dir}/snapshots/c1/s")
    assert os.path.samefile(on_host(f"{one.dir}/containers/c1/rootfs"), on_host(f"{pool}/containers/c1/rootfs"))
    assert os.path.isdir(f"{kept}/rootfs") and os.path.isdir(on_host(f"{pool}/custom/default_data"))
    one.lxc("delete", "c1/s")
    wait_until(lambda: not os.path.lexists(kept), 10, "the end of the snapshot's link")


def disks(one, other):
    """Block volumes have their size and snapshots, can be copied anywhere, and cannot be attached to containers."""
    one.lxc("storage", "volume", "create", "default", "disk", "--type=block", "size=4MiB")
    assert one.rest.get(f"{VOLUMES}/disk")["content_type"] == "block"
    one.lxc("storage", "volume", "snapshot", "default", "disk")
    assert one.rest.get(f"{VOLUMES}/disk/snapshots/snap0")["content_type"] == "block"
    result = one.lxc("storage", "volume", "attach", "default", "disk", "c1", "/disk", check=False)
    assert result.returncode != 0 and "cannot be used on containers" in result.stderr, result.stderr
    one.lxc("storage", "volume", "set", "default", "disk", "size=8MiB")
    refused(400, "cannot be made smaller", one.rest.patch, f"{VOLUMES}/disk", {"config": {"size": "1MiB"}})
    assert one.rest.get(f"{VOLUMES}/disk/state")["usage"]["total"] == 8 << 20
    one.covey("storage", "volume", "copy", "default/disk", "second/disk", "--destination-target", other.name)
    folder = on_host(f"{other.dir}/storage-pools/second/custom")
    image = [f"{folder}/{name}/rootfs/root.img" for name in volumes_in(folder) if name[0] != "."]
    assert [os.stat(path).st_size for path in image] == [8 << 20], image
    one.rest.delete(f"{POOLS}/second/volumes/custom/disk")
    one.rest.delete(f"{VOLUMES}/disk")


@test(240)
def volume_snapshots():
    cluster = Cluster(2)
    one, other = cluster[1], cluster[2]
    cluster.import_image()
    for target in (None,) if cluster.single else (one.name, other.name, None):
        one.lxc("storage", "create", "second", "dir", *(("--target", target) if target else ()))
    own = {"features.images": "false", "features.profiles": "false"}
    one.rest.post("/1.0/projects", {"name": "apart", "config": own})
    one.lxc("storage", "volume", "create", "default", "data")
    one.lxc("launch", "busybox", "c1", "--target", one.name)
    one.covey("storage", "volume", "attach", "default", "data", "c1", "/data")
    settings_of_instances(one)
    snapshots(one, other)
    disks(one, other)
    copies(one, other)
    moves(one, other)
    for volume in one.rest.get(f"{POOLS}/second/volumes/custom") + [f"{VOLUMES}/twin", f"{VOLUMES}/data?project=apart"]:
        if "/snapshots/" not in volume:
            one.rest.delete(volume)
    wait_until(lambda: on_disk(one) == on_disk(one, "second") == 0, 30, "the end of all")


def killed(member, point, path, body):
    """The leader crashes at this point, and restarts."""
    crash_during(member, point, member.rest.post, path, body)
    member.start()


@test(90, cost="long")
def volume_work_outlives_its_leader():
    """The leader dies between the host's work and its record. The resumed operation finishes without leftovers."""
    needs_covey("crash points")
    member = allow_crashes(Cluster(0, formed=False).add(start=False)).start()
    member.bootstrap()
    member.lxc("storage", "create", "second", "dir")
    member.lxc("storage", "volume", "create", "default", "v")
    killed(member, "snapshot:made", f"{VOLUMES}/v/snapshots", {"name": "s"})
    wait_until(lambda: names(member, "v") == ["s"], 30, "the snapshot")
    assert on_disk(member) == 2
    killed(member, "volume:brought", f"{POOLS}/second/volumes/custom",
           {"name": "w", "source": {"type": "copy", "pool": "default", "name": "v"}})
    wait_until(lambda: f"{POOLS}/second/volumes/custom/w" in str(member.rest.get(f"{POOLS}/second/volumes/custom")),
               30, "the copy")
    wait_until(lambda: on_disk(member, "second") == 2, 30, "the end of the first try")
    killed(member, "volume:brought", f"{VOLUMES}/v", {"name": "v", "pool": "second"})
    wait_until(lambda: member.rest.get(VOLUMES) == [], 30, "the move")
    wait_until(lambda: (on_disk(member), on_disk(member, "second")) == (0, 4), 30, "one volume that counts")
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    member.rest.put(f"{POOLS}/second/volumes/custom/v/snapshots/s", {"expires_at": now})
    wait_until(lambda: names(member, "v", "second") == [], 30, "the expired snapshot's end")


@test(60, cost="slow")
def volume_is_restored_once():
    """The leader dies after a restore but before responding. The next leader knows that the restore was done."""
    needs_covey("crash points")
    with tempfile.TemporaryDirectory() as own:
        os.environ["COVEY_TEST_CRASH_AT"] = f"@{own}/crash"
        cluster = Cluster(3)
        leader = cluster.leader()
        holder, asked = [member for member in cluster if member is not leader]
        holder.lxc("storage", "volume", "create", "default", "data", "--target", holder.name)
        holder.lxc("storage", "volume", "snapshot", "default", "data", "s")
        folder = f"{holder.dir}/storage-pools/default/custom"
        (volume,) = [name for name in volumes_in(folder) if name[0] != "."]
        seen, ended = [os.stat(f"{folder}/{volume}").st_ino], threading.Event()

        def watch():
            last = False
            while not last:
                last = ended.wait(0.005)
                inode = os.stat(f"{folder}/{volume}").st_ino
                if inode != seen[-1]:
                    seen.append(inode)
        watcher = threading.Thread(target=watch)
        watcher.start()
        crash_at(leader, "volume:restored")
        asked.rest.put(f"{VOLUMES}/data", {"restore": "s"})
        ended.set()
        watcher.join()
        wait_until(lambda: not leader.alive(), 20, "the leader's end")
        assert len(seen) == 2, seen


main()
