"""Snapshots of a container that include its own custom volumes."""
import datetime
import json
import os

from background import speed_up, wait_for_background
from crashes import allow_crashes, crash_during
from exact_copies import sql
from harness import Cluster, main, needs_covey, refused, test, wait_until
from replicated import fails, shell

ALL, ROOT = "--disk-volumes=all-exclusive", "--disk-volumes=root"
C1 = "/1.0/instances/c1"


def volume_snapshots(member, volume):
    listed = member.rest.get(f"/1.0/storage-pools/default/volumes/custom/{volume}/snapshots?recursion=1")
    return {one["name"].rpartition("/")[2]: one for one in listed}


def attach(member, instance, volume, path):
    member.covey("config", "device", "add", instance, path, "disk", "pool=default", f"source={volume}", f"path=/{path}")


def write(member, text):
    shell(member, "c1", f"for place in /root /own /shared; do echo {text} >$place/file; done")


def read(member):
    return shell(member, "c1", "cat /root/file /own/file /shared/file").split()


def check_creation_and_restore(member):
    write(member, "first")
    assert '"shared" (another instance attaches it too)' in member.covey("snapshot", "c1", "all").stderr
    member.covey("snapshot", "c1", "root", ROOT)
    taken, own = member.rest.get(f"{C1}/snapshots/all"), volume_snapshots(member, "own")
    assert list(own) == ["snap0"] and not volume_snapshots(member, "shared"), own
    assert (own["snap0"]["created_at"], own["snap0"]["expires_at"]) == (taken["created_at"], taken["expires_at"])
    assert sorted(json.loads(taken["config"]["volatile.attached_volumes"])) == ["again", "own"]
    assert "with volumes" in member.covey("info", "c1").stdout

    write(member, "second")
    member.covey("restore", "c1", "all", ROOT)
    assert '"own" (the snapshot was taken without it)' in member.covey("restore", "c1", "root").stderr
    assert read(member) == ["first", "second", "second"]
    assert "volume default/own (disk own): rolls back" in member.covey("restore", "c1", "all").stdout
    assert read(member) == ["first", "first", "second"]
    assert "volatile.attached_volumes" not in member.rest.get(C1)["config"]


def check_refusals(member):
    """None of them stops the instance."""
    pid = member.rest.get(f"{C1}/state")["pid"]
    refused(400, "disk_volumes_mode: must be", member.rest.post, f"{C1}/snapshots", {"disk_volumes_mode": "all"})
    refused(400, "disk-volumes: must be", member.rest.delete, f"{C1}/snapshots/all?disk-volumes=all")
    fails(member, "taken without custom volumes", "restore", "c1", "root", ALL)
    attach(member, "c2", "own", "own")
    fails(member, "another instance attaches it", "restore", "c1", "all", ALL)
    member.covey("config", "device", "remove", "c2", "own")
    member.covey("snapshot", "c1", "lost")
    member.covey("storage", "volume", "delete", "default", "own/snap1")
    fails(member, 'volume "own" cannot be rolled back to "lost"', "restore", "c1", "lost")
    member.covey("delete", "c1/lost")
    assert member.rest.get(f"{C1}/state")["pid"] == pid


def check_deletion_and_expiry(member):
    member.covey("snapshot", "c1", "both")
    member.rest.delete(f"{C1}/snapshots/both")
    assert list(volume_snapshots(member, "own")) == ["snap0"]
    member.covey("snapshot", "c1", "expires")
    past = datetime.datetime.now(datetime.timezone.utc).isoformat()
    member.rest.put(f"{C1}/snapshots/expires", {"expires_at": past})
    wait_until(lambda: list(volume_snapshots(member, "own")) == ["snap0"], 60, "the expiry")


def check_interrupted_creation(member):
    """The snapshots of the first attempt would not match the later ones."""
    write(member, "before")
    crash_during(member, "snapshot:one-of-several", member.rest.post, f"{C1}/snapshots", {"name": "resumed"})
    member.start()
    member.expected_down = False
    wait_until(lambda: len(volume_snapshots(member, "own")) == 2, 60, "the resumed operation")
    write(member, "after")
    member.covey("restore", "c1", "resumed", ALL)
    assert read(member) == ["before", "before", "after"]
    member.covey("delete", "c1/resumed", ROOT)
    assert len(volume_snapshots(member, "own")) == 2


def check_failed_resumption(member):
    """The first run restores the volume, and the second fails before it has restored anything."""
    member.covey("snapshot", "c1", "mixed")
    write(member, "later")
    (hidden,), = sql(member, "SELECT volume FROM storage_volumes_snapshots ORDER BY id DESC LIMIT 1")
    path = f"{member.dir}/storage-pools/default/snapshots/{hidden}"
    crash_during(member, "restore:done", member.rest.put, C1, {"restore": "mixed"})
    os.rename(path, f"{member.dir}/hidden")
    member.start()
    failed, = wait_until(lambda: [one for one in member.rest.get("/1.0/operations?recursion=1").get("failure", [])
                                  if one["description"] == "Restoring snapshot"], 60, "the failure of the restore")
    assert "repeat the restore" in failed["err"], failed
    member.restart()
    wait_for_background(member)
    assert member.rest.get(C1)["status"] == "Stopped"
    os.rename(f"{member.dir}/hidden", path)
    for command in (("restore", "c1", "mixed"), ("delete", "c1/mixed"), ("start", "c1")):
        member.covey(*command)
    assert read(member) == ["before", "before", "later"]
    write(member, "after")


@test(300, cost="slow")
def snapshots_with_volumes():
    needs_covey("LXD 5.0 has no such snapshots")
    speed_up()
    cluster = Cluster(1, formed=False)
    member = cluster[1]
    member.stop()
    allow_crashes(member).start()
    cluster.form()
    cluster.import_image()
    for name in ("c1", "c2"):
        member.covey("init", "busybox", name, "-c", "snapshots.expiry=2H", "-c", "boot.host_shutdown_timeout=0")
    for volume in ("own", "shared"):
        member.covey("storage", "volume", "create", "default", volume, "snapshots.expiry=1H")
        attach(member, "c1", volume, volume)
    attach(member, "c1", "own", "again")
    attach(member, "c2", "shared", "shared")
    member.covey("start", "c1")
    check_creation_and_restore(member)
    check_refusals(member)
    check_deletion_and_expiry(member)
    check_interrupted_creation(member)
    check_failed_resumption(member)

    # The snapshots belong together after renames, and schedules include volumes.
    member.covey("stop", "c1", "--force")
    member.covey("storage", "volume", "rename", "default", "own/snap0", "own/renamed")
    member.covey("storage", "volume", "rename", "default", "own", "mine")
    member.covey("rename", "c1/all", "c1/whole")
    member.covey("restore", "c1", "whole")
    member.covey("config", "set", "c1", "snapshots.schedule=@startup")
    member.covey("start", "c1")
    assert read(member) == ["first", "first", "after"]
    assert len(volume_snapshots(member, "mine")) == 3
    member.covey("config", "set", "c1", "snapshots.schedule=* * * * *")
    wait_until(lambda: len(volume_snapshots(member, "mine")) > 3, 130, "the schedule", every=0.5)


if __name__ == "__main__":
    main()
