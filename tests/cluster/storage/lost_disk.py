"""A member's part of a pool is created again after the loss of its disk, and counts as lost only then."""
import os
import re
import shutil
import sys

import leftovers
from faults import advised_commands, is_about_the_test_host
from harness import ROOT, Cluster, main, needs_covey, test, wait_until
from moving import create_pool
from replicated import SECONDS, create, fails, locations, problems, replicas, shell, wait_for_updates


def source(member):
    return member.rest.get(f"/1.0/storage-pools/data?target={member.name}")["config"]["source"]


def lose(directory, name, member):
    """In one step, because the member's background jobs create and remove files in a pool."""
    os.rename(directory, os.path.join(member.test.dir, name))


@test(300, cost="long")
def pool_is_recreated_on_a_new_disk():
    needs_covey("LXD cannot create a member's part of a pool again")
    cluster = Cluster(2)
    cluster.import_image()
    first, second = cluster
    old, new = (os.path.join(first.test.dir, name) for name in ("old", "new"))
    os.mkdir(old)
    first.covey("storage", "create", "data", "dir", "--target", first.name)
    first.covey("storage", "create", "data", "dir", f"source={old}", "--target", second.name)
    first.covey("storage", "create", "data", "dir")
    for member, name in (first, "kept"), (second, "lost"):
        create(member, name, "--storage", "data", count=1)
        first.covey("replica", "update", name)
    for name in "files", "spool":
        first.covey("storage", "volume", "create", "data", name, "--target", second.name)
    nas = os.path.join(first.test.dir, "nas")
    os.mkdir(nas)
    first.covey("backup", "target", "add", "offsite", nas, "format=archive")
    first.covey("storage", "volume", "file", "push", "-", "data", "files/order", stdin="paid")
    first.covey("backup", "create", "offsite", "data/files")
    wait_for_updates(first)
    before = {name: replicas(first, name) for name in ("kept", "lost")}

    recreate = ("storage", "create", "data", "dir", "--recreate", "--target", second.name)
    fails(first, "is available on this member", *recreate, f"source={new}")
    lose(old, "lost-data", second)
    fails(first, "Name the member", *recreate[:-2], f"source={new}")
    fails(first, "Name the new disk", *recreate)
    fails(first, "doesn't exist", *recreate, f"source={new}")
    assert source(second) == old and list(replicas(first, "kept")) == [second.name]

    os.mkdir(new)
    said = first.covey(*recreate, f"source={new}").stderr
    assert "1 instance and 2 custom volumes" in said, said
    assert source(second) == new
    assert replicas(first, "kept").get(second.name, {}).get("taken_at") != before["kept"][second.name]["taken_at"]

    def can_be_replicated():
        """The leader's condition about the pool lasts until the member's next check."""
        first.rest.get("/1.0/cluster/problems")
        return first.covey("replica", "update", "kept", check=False).returncode == 0
    wait_until(can_be_replicated, SECONDS, "a replica on the new disk", every=1)
    assert list(replicas(first, "kept")) == [second.name]

    for command in ("start", "lost"), ("replica", "update", "lost"):
        assert first.covey(*command, check=False).returncode != 0, command
    assert replicas(first, "lost")[first.name]["taken_at"] == before["lost"][first.name]["taken_at"]
    fails(first, "that its member may have lost", "delete", "lost")
    first.covey("config", "set", "lost", "replica.members=0")
    wait_until(lambda: "lost-lost2" in locations(first), SECONDS, "the -lost copy")
    first.covey("delete", "lost", "lost-lost2")
    first.covey("storage", "volume", "delete", "data", "spool")
    first.covey("backup", "restore", "offsite", "data/files", "--in-place", "--yes")
    assert first.covey("storage", "volume", "file", "pull", "data", "files/order", "-").stdout == "paid"
    first.covey("launch", "busybox", "fresh", "--storage", "data", "--target", second.name)
    assert shell(first, "fresh", "echo runs") == "runs"

    first.covey("delete", "kept")
    first.covey("storage", "create", "inner", "dir", "--target", first.name)
    first.covey("storage", "create", "inner", "dir", "--target", second.name)
    first.covey("storage", "create", "inner", "dir")
    mount_point = os.path.join(first.dir, "storage-pools", "inner")
    lose(mount_point, "lost-inner", first)
    for directory in mount_point, old:
        os.mkdir(directory)
    first.covey("storage", "create", "inner", "dir", f"source={old}", "--recreate", "--target", first.name)
    assert os.readlink(mount_point) == old


@test(300, cost="long")
def emptied_pool_is_reported_as_lost():
    needs_covey("LXD has no replicas")
    cluster = Cluster(2, config={"cluster.healing_threshold": "600"})
    cluster.import_image()
    first, second = cluster
    directory = os.path.join(first.test.dir, "data")
    os.mkdir(directory)
    first.covey("storage", "create", "data", "dir", "--target", first.name)
    first.covey("storage", "create", "data", "dir", f"source={directory}", "--target", second.name)
    first.covey("storage", "create", "data", "dir")
    create(first, "kept", "--storage", "data", count=1)

    def empty():
        """The hidden marker stays."""
        for name in os.listdir(directory):
            if not name.startswith("."):
                shutil.rmtree(os.path.join(directory, name))

    def is_usable():
        first.rest.get("/1.0/cluster/problems")
        first.covey("replica", "update", "kept", check=False)
        return replicas(first, "kept").get(second.name, {}).get("usable")

    def recreate():
        problem, = (one for one in first.rest.get("/1.0/cluster/problems") if one["check"] == "pool-unavailable")
        command = advised_commands(problem, ends="pool-unavailable", does="storage create")[-1]
        first.covey(*({"DRIVER": "dir", "source=NEW-DISK": f"source={directory}"}.get(one, one) for one in command))
        wait_until(is_usable, SECONDS, "a new replica", every=1)
        wait_for_updates(first)

    wait_until(is_usable, SECONDS, "the replica", every=1)
    wait_for_updates(first)
    empty()
    assert "[pool-unavailable]" in first.covey("status", check=False).stdout
    assert first.covey("replica", "update", "kept", check=False).returncode != 0 or not is_usable()
    assert not os.path.exists(os.path.join(directory, "containers"))
    recreate()

    first.covey("launch", "busybox", "lost", "--storage", "data", "--target", second.name)
    leftovers.power_off(second)
    empty()
    second.start()
    cluster.wait_online(SECONDS)
    wait_until(lambda: "offline" not in replicas(first, "kept")[second.name]["problem"], SECONDS, "the member")
    assert "does not work" in replicas(first, "kept")[second.name]["problem"]
    assert re.search(r"Affects: .*lost", first.covey("doctor", check=False).stdout)
    recreate()
    first.covey("delete", "lost")
    problem, = (one for one in first.rest.get("/1.0/cluster/problems") if one["check"] == "disk-lost")
    first.covey(*advised_commands(problem, ends="disk-lost")[-1])
    wait_until(lambda: all(is_about_the_test_host(one) or one["check"] == "quorum"
                           for one in first.rest.get("/1.0/cluster/problems")), SECONDS, "a healthy cluster", every=1)


@test(240, cost="long")
def new_pools_survive_a_power_loss():
    """Nothing has flushed the pools since their creation. A pool without its directories would count as emptied."""
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from data_walk.hosts import Hosts
    cluster = Hosts(3)
    cluster.create_pools(512)
    cluster.create_xfs_pool(512)
    leader = cluster.leader()
    victim = next(one for one in cluster if one is not leader)
    cluster.power_off(victim)
    cluster.boot(victim)
    victim.wait_ready()
    cluster.wait_online(60)
    results = {pool: leader.covey("storage", "volume", "create", pool, "data", "--target", victim.name, check=False)
               for pool in victim.pool_paths}
    failures = {pool: result.stderr for pool, result in results.items() if result.returncode}
    assert not failures, failures


@test(300, cost="long")
def restore_after_a_lost_disk_replaces_empty_snapshots():
    needs_covey("LXD cannot create a pool again")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    old, new, nas = (os.path.join(member.test.dir, name) for name in ("old", "new", "nas"))
    for directory in old, new, nas:
        os.mkdir(directory)
    member.covey("storage", "create", "data", "dir", f"source={old}", "--target", member.name)
    member.covey("storage", "create", "data", "dir")
    member.covey("backup", "target", "add", "offsite", nas, "format=archive")
    member.covey("init", "busybox", "web", "--storage", "data")
    member.covey("storage", "volume", "create", "data", "files")
    member.covey("storage", "volume", "attach", "data", "files", "web", "/files")

    def take_snapshots(name):
        member.covey("snapshot", "create", "web", name, "--disk-volumes=root")
        member.covey("storage", "volume", "snapshot", "data", "files", name)

    def snapshots():
        return [[url.split("?")[0].rsplit("/", 1)[1] for url in member.rest.get(f"/1.0/{owner}/snapshots")]
                for owner in ("instances/web", "storage-pools/data/volumes/custom/files")]
    take_snapshots("early")
    member.covey("backup", "create", "offsite", "web")
    take_snapshots("late")
    restore = ("backup", "restore", "offsite", "web", "--in-place", "--yes")
    member.covey(*restore)
    assert snapshots() == [["early", "late"]] * 2

    lose(old, "lost-data", member)
    member.covey("storage", "create", "data", "dir", f"source={new}", "--recreate", "--target", member.name)
    result = member.covey(*restore)
    assert "no data for 2 snapshots of web" in result.stdout + result.stderr, result
    assert snapshots() == [["early"]] * 2
    member.covey("backup", "create", "offsite", "web")
    member.covey("snapshot", "restore", "web", "early")
    member.covey("storage", "volume", "restore", "data", "files", "early")


@test(300, cost="long")
def restore_after_a_lost_disk_keeps_newer_replicas():
    needs_covey("LXD has no replicas")
    cluster = Cluster(2)
    cluster.import_image()
    first, second = cluster
    old, new, nas = (os.path.join(first.test.dir, name) for name in ("old", "new", "nas"))
    for directory in old, new, nas:
        os.mkdir(directory)
    first.covey("storage", "create", "data", "dir", "--target", first.name)
    first.covey("storage", "create", "data", "dir", f"source={old}", "--target", second.name)
    first.covey("storage", "create", "data", "dir")
    first.covey("backup", "target", "add", "offsite", nas, "format=archive")
    create(second, "web", "--storage", "data", count=1)
    first.covey("storage", "volume", "create", "data", "files", "--target", second.name)
    first.covey("storage", "volume", "attach", "data", "files", "web", "/files")

    def write(text):
        first.covey("file", "push", "-", "web/order", stdin=text)
        first.covey("storage", "volume", "file", "push", "-", "data", "files/order", stdin=text)
        first.covey("replica", "update", "web")
        wait_for_updates(first)

    def read(suffix):
        return {first.covey("file", "pull", f"web{suffix}/order", "-").stdout,
                first.covey("storage", "volume", "file", "pull", "data", f"files{suffix}/order", "-").stdout}
    write("early")
    first.covey("backup", "create", "offsite", "web")
    write("mistake")
    restore = ("backup", "restore", "offsite", "web", "--in-place", "--yes")
    first.covey(*restore)
    assert first.rest.get("/1.0/instances") == ["/1.0/instances/web"], "a rollback keeps no replica"

    first.covey("snapshot", "create", "web", "late")
    write("late")
    lose(old, "lost-data", second)
    first.covey("storage", "create", "data", "dir", f"source={new}", "--recreate", "--target", second.name)
    plan = first.covey(*restore, "--dry-run")
    assert "stays as a -lost copy" in " ".join((plan.stdout + plan.stderr).split()), plan
    assert first.rest.get("/1.0/instances") == ["/1.0/instances/web"]
    first.covey(*restore)
    wait_until(lambda: first.covey("replica", "update", "web", check=False).returncode == 0, SECONDS, "a new replica",
               every=1)
    assert (read(""), read("-lost2")) == ({"early"}, {"late"})
    assert len(first.rest.get("/1.0/instances/web-lost2/snapshots")) == 1
    first.covey("replica", "verify", "web")


@test(300, cost="long")
def restore_of_a_lost_volume_keeps_newer_replicas():
    needs_covey("LXD has no replicas")
    cluster = Cluster(2)
    cluster.import_image()
    first, second = cluster
    old, new, nas = (os.path.join(first.test.dir, name) for name in ("old", "new", "nas"))
    for directory in old, new, nas:
        os.mkdir(directory)
    first.covey("storage", "create", "data", "dir", "--target", first.name)
    first.covey("storage", "create", "data", "dir", f"source={old}", "--target", second.name)
    first.covey("storage", "create", "data", "dir")
    first.covey("backup", "target", "add", "offsite", nas, "format=archive")
    names = "web", "saved"
    for name in names:
        create(second, name, "-c", "volumes.follow=true", count=1)
        first.covey("storage", "volume", "create", "data", name, "--target", second.name)
        first.covey("storage", "volume", "attach", "data", name, name, "/files")

    def write(name, text):
        first.covey("storage", "volume", "file", "push", "-", "data", f"{name}/order", stdin=text)
        first.covey("replica", "update", name)
        wait_for_updates(first)

    def restore(name, *options):
        said = first.covey("backup", "restore", "offsite", f"data/{name}", "--in-place", "--yes", *options)
        return " ".join((said.stdout + said.stderr).split())
    write("web", "early")
    first.covey("backup", "create", "offsite", "data/web")
    write("web", "mistake")
    restore("web")
    for name in names:
        write(name, "late")
    first.covey("backup", "create", "offsite", "data/saved")

    lose(old, "lost-data", second)
    first.covey("storage", "create", "data", "dir", f"source={new}", "--recreate", "--target", second.name)
    assert "is newer than the backup, and stays as a -lost copy" in restore("web", "--dry-run")
    assert sorted(locations(first)) == ["saved", "web"], "neither a rollback nor a dry run keeps a replica"
    for name in names:
        restore(name)
        wait_until(lambda name=name: first.covey("replica", "update", name, check=False).returncode == 0, SECONDS,
                   "an update", every=1)
    assert sorted(locations(first)) == ["saved", "web", "web-lost2"]
    assert [first.covey("storage", "volume", "file", "pull", "data", f"{name}/order", "-").stdout
            for name in ("web", "web-lost2", "saved")] == ["early", "late", "late"]
    first.covey("replica", "verify", "web")


@test(300, cost="long")
def restore_after_a_lost_disk_starts_what_should_run():
    needs_covey("LXD cannot create a pool again")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    old, new, nas = (os.path.join(member.test.dir, name) for name in ("old", "new", "nas"))
    for directory in old, new, nas:
        os.mkdir(directory)
    member.covey("storage", "create", "data", "dir", f"source={old}", "--target", member.name)
    member.covey("storage", "create", "data", "dir")
    member.covey("backup", "target", "add", "offsite", nas, "format=archive")
    member.covey("launch", "busybox", "web", "--storage", "data")
    member.covey("backup", "create", "offsite", "web")
    leftovers.power_off(member)
    lose(old, "lost-data", member)
    member.start()
    member.covey("storage", "create", "data", "dir", f"source={new}", "--recreate", "--target", member.name)
    wait_until(lambda: any("root directory" in one for one in problems(member, "autostart")), SECONDS,
               "the failed start")
    member.covey("backup", "restore", "offsite", "web", "--in-place", "--yes")
    assert shell(member, "web", "echo runs") == "runs"
    assert problems(member, "autostart") == []


@test(300, cost="long")
def pool_is_recreated_in_a_new_loop_file():
    needs_covey("LXD cannot create a pool again")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    create_pool(cluster, "data", "btrfs")
    member.covey("init", "busybox", "lost", "--storage", "data")
    file = source(member)
    member.expected_down = True
    member.admin("shutdown", seconds=SECONDS)  # unlike a restart of the daemon, it unmounts the pool
    wait_until(lambda: not member.alive(), SECONDS, "the end of the daemon")
    os.unlink(file)
    member.start()
    fails(member, "not available", "start", "lost")
    fails(member, "driver", "storage", "create", "data", "lvm", "--recreate", "--target", member.name)
    member.covey("storage", "create", "data", "btrfs", "size=300MiB", "--recreate", "--target", member.name)
    assert os.path.getsize(file) == 300 << 20
    member.covey("delete", "lost")
    member.covey("launch", "busybox", "fresh", "--storage", "data")
    assert shell(member, "fresh", "echo runs") == "runs"


main()
