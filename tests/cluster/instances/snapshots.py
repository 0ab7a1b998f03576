"""Instance snapshots: creating, listing, restoring, renaming and expiry. A crash leaves no incomplete snapshot."""
import subprocess
import time

from crashes import allow_crashes, crash_during
from harness import Cluster, main, needs_covey, refused, test, wait_until


def names(member, instance):
    return [one["name"] for one in member.rest.get(f"/1.0/instances/{instance}/snapshots?recursion=1")]


def volumes(member):
    """IDs of the pool's volumes other than instance roots."""
    found = member.run(["sh", "-c", f"ls -A {member.dir}/storage-pools/default/snapshots 2>/dev/null || true"]).stdout
    return sorted(name for name in found.split() if not name.startswith("."))


def failed_move(source, target):
    """The target receives the snapshots but fails on the root, and must keep nothing."""
    folder = f"{target.dir}/storage-pools/default/containers"
    subprocess.run(["mount", "--bind", folder, folder], check=True)
    try:
        subprocess.run(["mount", "-o", "remount,bind,ro", folder], check=True)
        result = source.lxc("move", "c1", "--target", target.name, "--stateless", check=False)
        assert result.returncode != 0 and "Read-only file system" in result.stderr, result.stderr
        wait_until(lambda: volumes(target) == [], 30, "the end of what the failed move has brought")
    finally:
        subprocess.run(["umount", folder], check=True)
    assert len(names(source, "c1")) == len(volumes(source)) == 4


@test(240, cost="quick")
def snapshots():
    cluster = Cluster(2)
    one, other = cluster[1], cluster[2]
    cluster.import_image()
    one.lxc("launch", "busybox", "c1", "--target", other.name, "-c", "user.colour=red")
    one.covey("exec", "c1", "--", "sh", "-c", "echo before >/root/kept")

    # names: generated from the pattern, explicit, and invalid
    one.lxc("snapshot", "c1")
    one.lxc("snapshot", "c1")
    one.lxc("config", "set", "c1", "snapshots.expiry=1M")
    one.lxc("snapshot", "c1", "given", "--no-expiry")
    assert one.rest.get("/1.0/instances/c1/snapshots/given")["expires_at"].startswith("0001-")
    one.lxc("config", "unset", "c1", "snapshots.expiry")
    for text, key, value in (("Invalid value for snapshots.expiry", "expiry", "2X"),
                             ("Cannot contain", "pattern", "a/%d")):
        refused(400, text, one.rest.patch, "/1.0/instances/c1", {"config": {f"snapshots.{key}": value}})
    assert names(one, "c1") == ["snap0", "snap1", "given"], names(one, "c1")
    assert one.rest.get("/1.0/instances/c1/snapshots")[0] == "/1.0/instances/c1/snapshots/snap0"
    assert "given" in one.lxc("info", "c1").stdout and "given" in one.covey("info", "c1").stdout
    assert one.lxc("list", "-f", "csv", "-c", "S", "c1").stdout.strip() == "3"
    refused(409, "already exists", one.rest.post, "/1.0/instances/c1/snapshots", {"name": "given"})
    refused(400, 'Cannot contain "/"', one.rest.post, "/1.0/instances/c1/snapshots", {"name": "a/b"})
    for path in ("snapshots", "snapshots/given", "backups"):
        for name in ("a\x1b[31m", "a\x9b"):
            refused(400, "control characters", one.rest.post, f"/1.0/instances/c1/{path}", {"name": name})
    refused(404, "Snapshot not found", one.rest.get, "/1.0/instances/c1/snapshots/none")
    refused(400, "is not stateful", one.rest.put, "/1.0/instances/c1", {"restore": "given", "stateful": True})
    one.lxc("config", "set", "c1", "snapshots.pattern", "day-{{ creation_date|date:'2006' }}-%d")
    one.lxc("snapshot", "c1")
    assert names(one, "c1")[-1] == time.strftime("day-%Y-0", time.gmtime())

    # a restore includes the configuration, and restarts a running instance
    one.covey("exec", "c1", "--", "sh", "-c", "echo after >/root/kept; touch /root/new")
    one.lxc("config", "set", "c1", "user.colour", "blue")
    one.lxc("restore", "c1", "snap0")
    shown = one.rest.get("/1.0/instances/c1")
    assert shown["status"] == "Running" and shown["config"]["user.colour"] == "red", shown
    assert one.covey("exec", "c1", "--", "sh", "-c", "cat /root/kept; ls /root").stdout.split() == ["before", "kept"]

    # copies: to the other member with all snapshots, on the same one without, of a snapshot
    one.covey("exec", "c1", "--", "sh", "-c", "echo now >/root/kept")
    one.lxc("copy", "c1", "c3", "--target", one.name, "--stateless")
    one.lxc("copy", "c1", "c4", "--target", other.name, "--instance-only", "-c", "user.colour=green")
    one.covey("copy", "c1/snap0", "c5", "--target", one.name)
    assert names(one, "c3") == names(one, "c1") and names(one, "c4") == names(one, "c5") == []
    for name, text, colour in (("c3", "now", "red"), ("c4", "now", "green"), ("c5", "before", "red")):
        one.lxc("start", name)
        assert one.covey("exec", name, "--", "cat", "/root/kept").stdout.strip() == text, name
        assert one.rest.get(f"/1.0/instances/{name}")["config"]["user.colour"] == colour
    one.lxc("restore", "c3", "snap0")
    assert one.covey("exec", "c3", "--", "cat", "/root/kept").stdout.strip() == "before"
    one.lxc("delete", "--force", "c3", "c4", "c5")
    wait_until(lambda: len(volumes(one)) == 4 * cluster.single, 30, "the end of the copies' snapshots")

    if not cluster.single:  # snapshots move with their instance, in both directions
        for there, left in ((one, other), (other, one)):
            one.lxc("move", "c1", "--target", there.name, "--stateless")
            assert len(names(one, "c1")) == 4
            wait_until(lambda left=left: volumes(left) == [], 30, "the former volumes' end")
            assert len(volumes(there)) == 4

        failed_move(other, one)

    # rename, expiry, and deletion together with its volume
    one.lxc("move", "c1/given", "c1/renamed")
    one.lxc("delete", "c1/snap1")
    assert sorted(names(one, "c1"))[1:] == ["renamed", "snap0"], names(one, "c1")
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    one.rest.put("/1.0/instances/c1/snapshots/renamed", {"expires_at": now})
    wait_until(lambda: "renamed" not in names(one, "c1"), 30, "the expired snapshot's end")
    wait_until(lambda: len(volumes(other)) == 2, 30, "the volumes of those that are left")

    one.lxc("delete", "--force", "c1")
    assert volumes(other) == []


def profiles_may_go(member):
    """A restore works even if one of the snapshot's profiles was deleted or renamed."""
    member.lxc("profile", "create", "then")
    member.lxc("init", "--empty", "c", "-p", "default", "-p", "then")
    member.lxc("snapshot", "c", "s")
    member.lxc("profile", "remove", "c", "then")
    member.lxc("restore", "c", "s")
    assert member.rest.get("/1.0/instances/c")["profiles"] == ["default", "then"]
    member.lxc("profile", "rename", "then", "now")
    member.lxc("restore", "c", "s")
    assert member.rest.get("/1.0/instances/c")["profiles"] == ["default", "now"]
    member.lxc("delete", "c")
    member.lxc("profile", "delete", "now")


def restrictions_hold(member):
    """A restore cannot bring back what the project now forbids."""
    member.rest.post("/1.0/projects", {"name": "tight", "config": {"features.images": "false"}})
    member.lxc("init", "--empty", "c", "-s", "default", "--project", "tight", "-c", "security.privileged=true")
    member.lxc("snapshot", "c", "privileged", "--project", "tight")
    member.lxc("config", "unset", "c", "security.privileged", "--project", "tight")
    member.lxc("config", "device", "add", "c", "etc", "disk", "source=/etc", "path=/mnt", "--project", "tight")
    member.lxc("snapshot", "c", "free", "--project", "tight")
    member.lxc("config", "device", "remove", "c", "etc", "--project", "tight")
    member.lxc("project", "set", "tight", "restricted=true")
    refused(403, "not backed by a pool", member.rest.put, "/1.0/instances/c?project=tight", {"restore": "free"})
    member.rest.put("/1.0/instances/c?project=tight", {"restore": "privileged"})
    assert "security.privileged" not in member.rest.get("/1.0/instances/c?project=tight")["config"]
    member.lxc("delete", "c", "--project", "tight")


@test(240, cost="long")
def snapshot_survives_its_leader():
    """The daemon dies between creating the volume and the record. The resumed operation uses the same volume."""
    needs_covey("crash points")
    member = allow_crashes(Cluster(0, formed=False).add(start=False)).start()
    member.bootstrap()
    member.lxc("init", "--empty", "c1")
    crash_during(member, "snapshot:made", member.lxc, "snapshot", "c1", "s", check=False)
    assert len(volumes(member)) == 1
    member.start()
    wait_until(lambda: names(member, "c1") == ["s"], 30, "the snapshot")
    assert len(volumes(member)) == 1
    member.lxc("delete", "c1")
    assert volumes(member) == []

    profiles_may_go(member)
    restrictions_hold(member)
    member.lxc("init", "--empty", "c2", "-c", "snapshots.schedule=* * * * *", "-c", "snapshots.schedule.stopped=true",
               "-c", "backups.schedule=* * * * *")
    member.lxc("storage", "volume", "create", "default", "v", "snapshots.schedule=* * * * *", "snapshots.pattern=at-%d")
    wait_until(lambda: "snap0" in names(member, "c2"), 100, "the snapshot that is due each minute")
    of_volume = "/1.0/storage-pools/default/volumes/custom/v/snapshots?recursion=1"
    # The volume may have missed the round in which the instance got its snapshot.
    wait_until(lambda: "v/at-0" in [one["name"] for one in member.rest.get(of_volume)], 100, "the volume's")
    wait_until(lambda: member.rest.get("/1.0/instances/c2/backups"), 100, "the backup that is due each minute")


main()
