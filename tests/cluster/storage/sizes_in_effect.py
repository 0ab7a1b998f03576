"""A root size that is not in effect does not take effect through a new volume, and a full volume obstructs no work of
covey's own."""
import pathlib

import harness
import leftovers
from applied import MIB, SECONDS, btrfs_quota, pending_items
from background import speed_up
from crashes import allow_crashes, crash_during
from harness import Cluster, main, needs_covey, test, volumes_in, wait_until
from moving import create_pool

LARGE, SMALL, FULL = 200 * MIB, 30 * MIB, 20 * MIB


def run(member, name, script, **options):
    return member.covey("exec", name, "--", "sh", "-c", script, seconds=SECONDS, **options)


def quota(member, name):
    return btrfs_quota(member.rest.get(f"/1.0/instances/{name}/state")["pid"])


def expect_refused_size(member, name, size):
    """The host refuses the stored size, and the instance has this one."""
    def is_refused():
        record = member.rest.get(f"/1.0/instances/{name}")
        return "The volume holds" in record.get("pending_error", "") and pending_items(record)
    assert wait_until(is_refused, SECONDS, f"the refusal for {name}") == {"size": str(size or "none")}
    expect_size(member, name, size)


def expect_size(member, name, size):
    assert quota(member, name) == size, (name, quota(member, name))
    run(member, name, "dd if=/dev/urandom of=/small bs=1k count=64 conv=fsync")


def refuse_a_size(former, *config):
    """c1 runs on the last member, and holds more than the size that its profile has got while that was down."""
    needs_covey("pending changes")
    speed_up(10)
    leader, _, home = cluster = Cluster(3, config={"cluster.offline_threshold": "10"})
    cluster.import_image()
    create_pool(cluster, "limited", "btrfs")
    root = {"type": "disk", "path": "/", "pool": "limited"}
    leader.rest.patch("/1.0/profiles/default", {"config": {"boot.host_shutdown_timeout": "0"},
                                                "devices": {"root": root | ({"size": str(former)} if former else {})}})
    leader.covey("launch", "busybox", "c1", "--target", home.name, *config)
    run(leader, "c1", "dd if=/dev/urandom of=/big bs=1M count=40 conv=fsync")
    home.stop()
    leader.covey("profile", "device", "set", "default", "root", f"size={SMALL}")
    home.start()
    cluster.wait_online(SECONDS)
    expect_refused_size(leader, "c1", former)
    return cluster


@test(600, cost="costly")
def refused_size_survives_moves_and_copies():
    leader, other, _ = refuse_a_size(LARGE)
    leader.covey("move", "c1", "--target", other.name, "--stateless", seconds=SECONDS)
    expect_refused_size(leader, "c1", LARGE)
    leader.covey("snapshot", "create", "c1", "s1")

    for options in ("--target", leader.name), ("--refresh",):
        leader.covey("copy", "c1", "copied", *options, seconds=SECONDS)
        leader.covey("start", "copied")
        expect_refused_size(leader, "copied", LARGE)
        leader.covey("stop", "-f", "copied")

    for request in ("copy", "c1", "small"), ("move", "copied", "--target", other.name):
        result = leader.covey(*request, "-d", f"root,size={FULL}", seconds=SECONDS, check=False)
        assert "The volume holds" in result.stderr, result

    archive = f"{harness.CURRENT.dir}/c1.tar"
    leader.covey("export", "c1", archive, "--instance-only", "--compression", "none", seconds=SECONDS)
    leader.covey("import", archive, "imported", seconds=SECONDS)
    leader.covey("start", "imported")
    assert leader.rest.get("/1.0/instances/imported")["devices"]["root"]["size"] == str(LARGE)
    expect_size(leader, "imported", LARGE)

    run(leader, "c1", "rm /big; sync -f /")
    wait_until(lambda: "pending_changes" not in leader.rest.get("/1.0/instances/c1"), SECONDS, "the smaller size")
    expect_size(leader, "c1", SMALL)
    leader.covey("snapshot", "restore", "c1", "s1", seconds=SECONDS)
    expect_size(leader, "c1", LARGE)


@test(600, cost="long")
def refused_size_survives_an_evacuation_and_a_failover():
    """The root has had no size, so the pools have not counted any usage."""
    leader, other, home = refuse_a_size(None, "-c", "replica.members=1")
    leader.covey("cluster", "set", leader.name, "scheduler.instance=manual")
    leader.covey("cluster", "evacuate", home.name, "--force", seconds=SECONDS)
    assert leader.rest.get("/1.0/instances/c1")["location"] == other.name
    expect_refused_size(leader, "c1", None)
    leader.covey("cluster", "restore", home.name, "--force", seconds=SECONDS)
    leader.covey("replica", "update", "c1", seconds=SECONDS)
    leftovers.power_off(home)
    wait_until(lambda: leader.members()[home.name]["status"] == "Offline", SECONDS, "an offline member")
    leader.covey("replica", "promote", "c1", "--force", "--host-is-off", seconds=3 * SECONDS)
    wait_until(lambda: leader.rest.get("/1.0/instances/c1")["status"] == "Running", SECONDS, "the start")
    expect_refused_size(leader, "c1", None)


def fill(member, directory):
    run(member, "c1", f"cd {directory}; for i in 1 2 3; do cat /dev/urandom >>log; sync -f .; done; "
                      "for i in $(seq 500); do echo x >f$i-$$ || break; done", check=False)
    assert run(member, "c1", f"head -c 1000000 /dev/urandom >{directory}/more", check=False).returncode != 0


@test(300, cost="costly")
def full_volumes_obstruct_no_own_file():
    needs_covey("crash points")
    cluster = Cluster(0, formed=False)
    member = allow_crashes(cluster.add(start=False))
    member.start()
    cluster.form()
    cluster.import_image()
    create_pool(cluster, "limited", "btrfs")
    member.covey("storage", "volume", "create", "limited", "data", f"size={FULL}")
    member.covey("launch", "busybox", "c1", "-s", "limited", "-d", f"root,size={FULL}")
    member.covey("storage", "volume", "attach", "limited", "data", "c1", "/data")
    fill(member, "/data")
    fill(member, "/")

    metadata = "/1.0/instances/c1/metadata"
    member.rest.post(f"{metadata}/templates?path=motd.tpl", b"{{ instance.name }}" + b"." * 100000,
                     headers={"Content-Type": "application/octet-stream"})
    member.rest.patch(metadata, {"templates": {"/motd": {"when": ["start"], "template": "motd.tpl"}}})
    member.covey("config", "set", "c1", "security.idmap.isolated=true", "user.note=" + "described" * 5000)
    containers = f"{member.dir}/storage-pools/limited/containers"
    description = pathlib.Path(containers, *volumes_in(containers), "backup.yaml")
    wait_until(lambda: description.exists() and "described" in description.read_text(encoding="utf-8"), SECONDS,
               "the description")
    assert quota(member, "c1") == FULL

    # Both volumes are shifted, and the daemon dies while the root has its margin.
    member.covey("stop", "-f", "c1")
    crash_during(member, "volume:margin", member.rest.put, "/1.0/instances/c1/state", {"action": "start"})
    member.start()
    wait_until(lambda: member.rest.get("/1.0/instances/c1")["status"] == "Running", SECONDS, "the start")
    assert run(member, "c1", "stat -c %u /log /data/log; head -c 2 /motd").stdout == "0\n0\nc1"
    wait_until(lambda: not list(pathlib.Path(member.dir, "raised-limits").iterdir()), SECONDS, "the former limits")
    assert quota(member, "c1") == FULL
    assert run(member, "c1", "head -c 1000000 /dev/urandom >/data/more", check=False).returncode != 0

    # New volumes are as full as their source, and get templates and other owners at their first start.
    fill(member, "/")
    member.covey("storage", "volume", "detach", "limited", "data", "c1")
    member.covey("snapshot", "create", "c1", "s1")
    member.covey("snapshot", "restore", "c1", "s1", seconds=SECONDS)
    member.covey("copy", "c1", "copied", seconds=SECONDS)
    archive = f"{harness.CURRENT.dir}/c1.tar"
    member.covey("export", "c1", archive, "--compression", "none", seconds=SECONDS)
    member.covey("import", archive, "imported", seconds=SECONDS)
    for name in "copied", "imported":
        member.covey("start", name, seconds=SECONDS)
        assert run(member, name, f"head -c {len(name)} /motd").stdout == name and quota(member, name) == FULL


main()
