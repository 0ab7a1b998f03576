"""Custom volumes match their records after a refresh, during a move, without their disk, and after a crash."""
import os
import subprocess
import time

from crashes import allow_crashes, crash_during
from harness import Cluster, main, needs_covey, refused, test, volumes_in, wait_until

POOLS = "/1.0/storage-pools"
VOLUMES = f"{POOLS}/default/volumes/custom"
NOT_MOUNTED = 'Storage pool "ext" is not available'


def note_path(member, volume):
    return f"{member.dir}/storage-pools/default/custom/default_{volume}/note"


def write_note(member, volume, text):
    path = note_path(member, volume)
    with open(path, "w", encoding="ascii") as file:
        file.write(text)
    owner = os.stat(os.path.dirname(path))
    os.chown(path, owner.st_uid, owner.st_gid)


def read_note(member, volume):
    with open(note_path(member, volume), encoding="ascii") as file:
        return file.read()


def migrate(source, path, target, name, refresh=False):
    offer = source.rest.post(f"{VOLUMES}/{path}", {"migration": True}, wait=False)
    target.rest.post(VOLUMES, {"name": name, "source": {
        "type": "migration", "mode": "pull", "secrets": offer["metadata"], "certificate": source.certificate(),
        "operation": f"https://{source.core_address}/1.0/operations/{offer['id']}", "refresh": refresh}})


def refresh_replaces_snapshots(one, other):
    """A snapshot that was taken again under its name replaces the copy's; one that is the same is not copied again."""
    def copy_both(refresh):
        one.rest.post(VOLUMES, {"name": "spare", "source": {"type": "copy", "name": "data", "refresh": refresh}})
        migrate(one, "data", other, "spare", refresh)

    def snapshots_on_disk(member):
        return set(volumes_in(f"{member.dir}/storage-pools/default/snapshots"))
    one.rest.post(VOLUMES, {"name": "data"})
    write_note(one, "data", "monday")
    for name in ("weekly", "nightly"):
        one.rest.post(f"{VOLUMES}/data/snapshots", {"name": name})
    taken = int(time.time())
    copy_both(False)
    first = snapshots_on_disk(other)
    write_note(one, "data", "tuesday")
    one.rest.delete(f"{VOLUMES}/data/snapshots/nightly")
    wait_until(lambda: int(time.time()) > taken, 5, "the next second: servers exchange times in seconds")
    one.rest.post(f"{VOLUMES}/data/snapshots", {"name": "nightly"})
    write_note(one, "data", "wednesday")
    copy_both(True)
    assert len(first & snapshots_on_disk(other)) == 1
    for member in (one, other):
        assert read_note(member, "spare") == "wednesday"
        for snapshot, day in (("nightly", "tuesday"), ("weekly", "monday")):
            member.rest.put(f"{VOLUMES}/spare", {"restore": snapshot})
            assert read_note(member, "spare") == day, (member.name, snapshot)
    for target in (one, other):
        migrate(one, "data/snapshots/nightly", target, "single")
        assert read_note(target, "single") == "tuesday" and target.rest.get(f"{VOLUMES}/single/snapshots") == []
    refused(404, "not found", one.rest.post, f"{VOLUMES}/data/snapshots/none", {"migration": True})
    one.rest.post(VOLUMES, {"name": "disk", "content_type": "block", "config": {"size": "1MiB"}})
    refused(400, "content type", one.rest.post, VOLUMES,
            {"name": "disk", "source": {"type": "copy", "name": "data", "refresh": True}})


def refresh_finds_the_copy(one, two, other):
    """The copies are on another member than the source, and than the one that is asked."""
    def places(name):
        return [volume["location"] for volume in one.rest.get(f"{VOLUMES}?recursion=1") if volume["name"] == name]
    copy = ("storage", "volume", "copy", "default/data", "default/far")
    one.covey(*copy, "--destination-target", two.name)
    for number, client in enumerate((one.covey, one.lxc)):
        write_note(one, "data", f"refresh {number}")
        client(*copy, "--refresh")
        assert places("far") == [two.name] and read_note(two, "far") == f"refresh {number}"
    one.covey(*copy, "--refresh", "--destination-target", one.name)
    assert "--destination-target" in one.covey(*copy, "--refresh", check=False).stderr

    migrate(other, "spare", two, "arrived")
    write_note(other, "spare", "thursday")
    migrate(other, "spare", one, "arrived", refresh=True)
    assert places("arrived") == [two.name] and read_note(two, "arrived") == "thursday"


def changes_during_move(one, two):
    two.pause()
    try:
        move = one.rest.post(f"{VOLUMES}/data", {"name": "data", "to_member": two.name}, wait=False)
        refused(400, "busy", one.rest.post, f"{VOLUMES}/data", {"name": "renamed"})
        refused(400, "busy", one.rest.patch, f"{VOLUMES}/data", {"config": {"size": "50MiB"}})
        refused(400, "busy", one.rest.post, f"{VOLUMES}/data", {"name": "again", "pool": "default"})
        one.rest.patch(f"{VOLUMES}/data", {"config": {"user.note": "harmless"}})
    finally:
        two.resume()
    one.rest.wait(f"/1.0/operations/{move['id']}", 60)
    moved = one.rest.get(f"{VOLUMES}/data")
    assert (moved["location"], moved["config"]) == (two.name, {"user.note": "harmless"}), moved
    one.rest.post(f"{VOLUMES}/data", {"name": "renamed"})


def failed_copy_stays_failed(member):
    """The daemon dies between undoing a copy and recording the end of its operation."""
    body = {"name": "copy", "source": {"type": "copy", "pool": "default", "name": "spare"}}
    crash_during(member, "volume:undone", member.rest.post, f"{POOLS}/ext/volumes/custom", body, wait=False)
    member.start(wait=False)

    def ended():
        lists = member.rest.get("/1.0/operations?recursion=1")
        return [one for status in ("success", "failure") for one in lists.get(status, [])
                if "/ext/volumes/custom/copy" in str(one["resources"])]
    (operation,) = wait_until(ended, 60, "the end of the operation")
    assert operation["status"] == "Failure" and NOT_MOUNTED in operation["err"], operation
    member.wait_ready()


def without_disk(member):
    disk, source = f"{member.dir}-disk", f"{member.dir}-source"
    volume = f"{POOLS}/ext/volumes/custom/v"
    instance = {"source": {"type": "none"}, "devices": {"root": {"type": "disk", "path": "/", "pool": "ext"}}}
    for directory in (disk, source):
        os.mkdir(directory)
    subprocess.run(["mount", "--bind", disk, source], check=True)
    try:
        member.lxc("storage", "create", "ext", "dir", f"source={source}")
        member.rest.post("/1.0/instances", instance | {"name": "c"})
        member.rest.post("/1.0/instances/c/snapshots", {"name": "s"})
        member.rest.post(f"{POOLS}/ext/volumes/custom", {"name": "v"})
        member.rest.post(f"{volume}/snapshots", {"name": "s"})
        subprocess.run(["umount", source], check=True)
        paths = ["/1.0/instances/c/snapshots/s", "/1.0/instances/c", f"{volume}/snapshots/s", volume]
        for path in paths:
            refused(400, NOT_MOUNTED, member.rest.delete, path)
            member.rest.get(path)
        refused(400, NOT_MOUNTED, member.rest.post, "/1.0/instances", instance | {"name": "new"})
        refused(400, NOT_MOUNTED, member.rest.post, "/1.0/instances",
                {"name": "copy", "source": {"type": "copy", "source": "c"}})
        assert member.rest.get("/1.0/instances") == ["/1.0/instances/c"]
        failed_copy_stays_failed(member)
        subprocess.run(["mount", "--bind", disk, source], check=True)
        for path in paths:
            member.rest.delete(path)
        wait_until(lambda: member.rest.delete(f"{POOLS}/ext") or True, 60, "the deletion of the empty pool")
    finally:
        subprocess.run(["umount", source], check=False, capture_output=True)


@test(240, cost="slow")
def volume_consistency():
    needs_covey("crash points")
    cluster = Cluster(2)
    other = cluster.add(start=False)
    allow_crashes(other)
    other.start()
    other.preseed({"config": {"core.https_address": other.core_address},
                   "storage_pools": [{"name": "default", "driver": "dir"}]})
    refresh_replaces_snapshots(cluster[1], other)
    refresh_finds_the_copy(cluster[1], cluster[2], other)
    changes_during_move(cluster[1], cluster[2])
    without_disk(other)


main()
