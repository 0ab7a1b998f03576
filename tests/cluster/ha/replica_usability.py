"""Replicas that could not be used are reported as such and repaired."""
import contextlib
import glob
import os
import pathlib
import re
import shutil
import signal

import leftovers
from harness import main, test, wait_until
from moving import create_pool
from replicated import (HEALING, SECONDS, create, fails, forecast, locations, problems, replicas, settle, shell,
                        start_cluster)


@contextlib.contextmanager
def refusing_copies(members, pool):
    with contextlib.ExitStack() as stack:
        for member in members:
            path = f"{member.dir}/storage-pools/{pool}/containers"
            os.makedirs(path, exist_ok=True)
            member.run(["chattr", "+i", path])
            stack.callback(member.run, ["chattr", "-i", path])
        yield


@test(300, cost="long")
def replica_repair_after_a_pool_move():
    first, second, home = cluster = start_cluster(HEALING)
    create_pool(cluster, "other", "dir")
    create(home, "db")
    first.covey("snapshot", "db", "good")
    first.covey("replica", "update", "db")
    with refusing_copies((first, second), "other"):
        first.covey("move", "db", "--storage", "other")
        fate = forecast(first, home)["db"]
        assert not fate["fails_over"] and "former storage pool" in fate["reason"], fate
        assert [one["usable"] for one in replicas(first, "db").values()] == [False, False]
        assert "former storage pool" in problems(first, "replica-unusable")[0]
        assert "keeps failing" in settle(first)
    wait_until(lambda: all(one["usable"] and not one["missing_snapshots"] for one in replicas(first, "db").values()),
               SECONDS, "the repair")
    leftovers.power_off(home)
    wait_until(lambda: locations(first)["db"] != home.name, SECONDS, "the failover")
    first.covey("restore", "db", "good")
    wait_until(lambda: [(one["usable"], one["missing_snapshots"]) for one in replicas(first, "db").values()]
               == [(True, 0)], SECONDS, "a complete replica after the failover")


@test(300, cost="long")
def replicas_of_a_strict_group():
    first, _, home = start_cluster(HEALING)
    together = ("-c", "placement.together=shop", "-c", "placement.together.strict=true")
    create(home, "a", *together)
    create(home, "b", *together, count=1)
    assert settle(first) == ""
    target, = replicas(first, "b")
    first.covey("init", "--empty", "filler", "--target", target)  # alone, "a" would now prefer the other member
    assert [one["target"] for one in forecast(first, home).values()] == [target, target]
    leftovers.power_off(home)
    wait_until(lambda: locations(first).items() >= {("a", target), ("b", target)}, SECONDS, "both on one member")


def only_copy(member, pool, kind, name):
    """Former copies are removed in the background."""
    def find():
        found = set(map(os.path.realpath, glob.glob(f"{member.dir}/storage-pools/{pool}/{kind}/*/rootfs/{name}")))
        return len(found) == 1 and found.pop()
    return wait_until(find, SECONDS, f"one copy of {name} in {kind}")


def flip_a_byte(path):
    """Keeps the size and the modification time."""
    before = os.stat(path)
    with open(path, "r+b") as file:
        file.write(b"X")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def finds_and_repairs(member, holder, *parts):
    printed = fails(member, "of 8 copies", "replica", "verify", "db")
    assert re.findall(r"^db on (.+): different$", printed, re.M) == [f"{holder.name}: {one}" for one in parts], printed
    assert settle(member) == ""
    assert member.covey("replica", "verify", "db").stdout.count(": equal\n") == 8


@test(300, cost="costly")
def replica_verification():
    """The root is on btrfs, which keeps the snapshot that was sent, and the volume on dir, which does not."""
    first, holder, home = cluster = start_cluster({})
    for member in cluster:
        first.covey("storage", "create", "fast", "btrfs", "size=300MiB", "--target", member.name)
    first.covey("storage", "create", "fast", "btrfs")
    create(home, "db", "--storage", "fast", "-c", "volumes.follow=true", count=0)
    fails(first, "has no replicas", "replica", "verify", "db")
    first.covey("storage", "volume", "create", "default", "data", "--target", home.name)
    first.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    first.covey("start", "db")
    shell(first, "db", "for to in /in-root /data/in-volume; do echo text >$to; chown 7:8 $to; ln -s $to $to.link;"
                       " mkfifo $to.pipe; echo end | dd of=$to.sparse bs=1M seek=9; done")
    first.covey("snapshot", "db", "s0", "--disk-volumes=root")
    first.covey("storage", "volume", "snapshot", "default", "data", "v0")
    first.covey("config", "set", "db", "replica.members=2")
    settle(first)
    shell(first, "db", "echo later | tee /later >/data/later")
    before = replicas(first, "db")
    assert first.covey("replica", "verify", "db").stdout.count(": equal\n") == 8
    assert replicas(first, "db") == before

    flip_a_byte(only_copy(holder, "default", "snapshots", "in-volume"))
    finds_and_repairs(first, holder, "snapshot v0 of volume default/data")
    flip_a_byte(only_copy(holder, "fast", "containers", "in-root"))
    flip_a_byte(only_copy(holder, "default", "custom", "in-volume"))
    finds_and_repairs(first, holder, "root disk", "volume default/data")
    shutil.rmtree(only_copy(holder, "default", "custom", "in-volume").removesuffix("/rootfs/in-volume"))
    finds_and_repairs(first, holder, "volume default/data")


def replicate_after_a_snapshot(home):
    home.covey("launch", "busybox", "db", "--target", home.name, "-c", "boot.host_shutdown_timeout=1")
    shell(home, "db", "echo good >/early")
    home.covey("snapshot", "db", "s0")
    shell(home, "db", "rm /early")
    home.covey("config", "set", "db", "replica.members=2", "replica.schedule=0 0 1 1 *")
    settle(home)


@test(300, cost="long")
def restore_keeps_the_replicas():
    first, _, home = start_cluster({})
    replicate_after_a_snapshot(home)
    first.covey("restore", "db", "s0")
    first.covey("replica", "update", "db")
    assert [one["usable"] for one in replicas(first, "db").values()] == [True, True]


@test(300, cost="long")
def damaged_snapshot_does_not_spread():
    """A move does not adopt a damaged copy, and a verification does not replace good copies."""
    first, holder, home = start_cluster({})
    replicate_after_a_snapshot(home)

    def path(member):
        return pathlib.Path(only_copy(member, "default", "snapshots", "early"))
    flip_a_byte(path(holder))
    first.covey("move", "db", "--target", holder.name, "--stateless")
    assert path(holder).read_text() == "good\n"
    intact = path(home)
    first.covey("move", "db", "--target", home.name, "--stateless")
    assert path(home) == intact, "an equal copy is not sent again"
    flip_a_byte(intact)
    fails(first, f"the snapshot on {home.name} may be damaged", "replica", "verify", "db")
    fails(first, f"The replica on {holder.name} is kept", "move", "db", "--target", holder.name, "--stateless")
    settle(first)
    assert path(first).read_text() == path(holder).read_text() == "good\n"
    holder.kill()
    wait_until(lambda: first.rest.get(f"/1.0/cluster/members/{holder.name}")["status"] == "Offline", 120, "offline")
    fails(first, "until the other copies can be read", "replica", "verify", "db")
    assert path(first).read_text() == "good\n"


@test(300, cost="long")
def absent_holder_is_a_passing_shortage():
    """The doctor must not advise turning replicas off while a member is silent but not yet offline."""
    first, holder, home = start_cluster({"cluster.offline_threshold": "300"})
    create(home, "db")
    settle(first)
    wanted = first.rest.get("/1.0/instances/db")["config"]["replica.members"]
    first.covey("config", "set", "db", "replica.members=3")
    problem, = wait_until(lambda: [one for one in first.rest.get("/1.0/cluster/problems")
                                   if one["check"] == "replica-impossible"], SECONDS, "the lasting shortage", every=1)
    assert problem["fix"].startswith("Add a host") and f"set db replica.members={wanted}" in problem["fix"], problem
    first.covey("config", "set", "db", f"replica.members={wanted}")
    wait_until(lambda: not problems(first, "replica-impossible"), SECONDS, "the end of that shortage", every=1)
    settle(first)
    holder.kill()

    def reported():
        first.covey("replica", "update", "db", check=False)
        assert not problems(first, "replica-impossible")
        return any("can be placed" in one for one in problems(first, "replica-missing"))
    wait_until(reported, SECONDS, "the shortage", every=1)


def launch_marked(home, name):
    create(home, name, count=0)
    home.covey("file", "push", "-", f"{name}/is-{name}", stdin="kept")
    home.covey("config", "set", name, "replica.members=2")


def root_of(member, name):
    return os.path.dirname(only_copy(member, "default", "containers", f"is-{name}"))


@test(400, cost="long")
def lost_files_do_not_replace_replicas():
    """The source has lost files; then the manual's rescue. An emptied root keeps its contents in a snapshot."""
    first, second, home = start_cluster({"cluster.offline_threshold": "6"})
    names = ("missing", "emptied", "broken")
    for name in names:
        launch_marked(home, name)
    settle(first)
    missing, emptied, broken = (root_of(home, name) for name in names)
    shutil.rmtree(missing)
    shutil.rmtree(emptied)
    os.mkdir(emptied)
    fails(first, "has lost its files", "replica", "update", "missing")
    for name in names[:2]:
        fails(first, "has lost its files", "move", name, "--target", second.name)
    first.covey("replica", "update", "emptied")
    first.covey("move", "emptied", "--target", second.name)
    first.covey("move", "emptied", "--target", home.name)
    first.covey("replica", "update", "emptied")
    for entry in ("is-broken", "bin/busybox"):
        os.unlink(f"{broken}/{entry}")
    assert first.covey("start", "broken", check=False).returncode != 0
    home.stop(signal.SIGPWR, SECONDS)
    assert root_of(first, "broken") and root_of(second, "broken"), "a failed instance sends no last changes"
    first.covey("replica", "promote", "broken", "--force", seconds=2 * SECONDS)
    for name in names[:2]:
        first.covey("replica", "promote", name, "--force", seconds=2 * SECONDS)
    kept, = first.rest.get("/1.0/instances/emptied/snapshots")
    first.covey("restore", "emptied", kept.rpartition("/")[2])
    for name in names:
        assert first.covey("file", "pull", f"{name}/is-{name}", "-").stdout == "kept"


@test(300, cost="long")
def unusable_replica_is_not_promoted():
    """The replicas are from before a move to another pool. The instance keeps its row, and its data when it returns."""
    first, second, home = cluster = start_cluster({"cluster.offline_threshold": "6"})
    create_pool(cluster, "other", "dir")
    launch_marked(home, "db")
    settle(first)
    with refusing_copies((first, second), "other"):
        first.covey("move", "db", "--storage", "other")
        leftovers.power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "an offline member")
    for target in ((), ("--target", second.name)):
        refusal = fails(first, "cannot start from a replica", "replica", "promote", "db", "--force", "--host-is-off",
                        *target)
        assert "former storage pool" in refusal, refusal
    assert locations(first) == {"db": home.name}
    home.start()
    cluster.wait_online()
    assert first.covey("file", "pull", "db/is-db", "-").stdout == "kept"


@test(400, cost="long")
def rescue_after_a_forced_shutdown():
    """The manual's steps for damage that no check can tell from the instance's own changes."""
    first, _, home = start_cluster({"cluster.offline_threshold": "6"})
    launch_marked(home, "db")
    settle(first)
    os.unlink(f"{root_of(home, 'db')}/is-db")
    first.covey("config", "set", "db", "replica.schedule=@never")
    home.expected_down = True
    home.admin("shutdown", "--force")
    first.covey("replica", "promote", "db", "--force", seconds=2 * SECONDS)
    assert first.covey("file", "pull", "db/is-db", "-").stdout == "kept"


@test(400, cost="long")
def failover_avoids_a_replica_without_files():
    first, second, home = start_cluster(HEALING)
    names = ("x1", "x2", "y1", "y2")
    for member in (first, second, home):
        first.covey("storage", "volume", "create", "default", "local", "--target", member.name)
    for name in names:
        launch_marked(home, name)
    first.covey("config", "set", "x1", "volumes.follow=false")
    first.covey("storage", "volume", "attach", "default", "local", "x1", "/local")
    settle(first)
    assert '"local" is not replicated' in forecast(first, home)["x1"]["reason"]
    assert '"local" is not replicated' in first.covey("replica", "promote", "x1", "--dry-run").stdout
    shutil.rmtree(root_of(first, "x1"))

    def doctor_finds_it():
        """The doctor draws no conclusion about a member that answers slowly."""
        first.covey("admin", "doctor", check=False)
        return "replicas.damaged" in pathlib.Path(first.logfile).read_text()
    wait_until(doctor_finds_it, SECONDS, "the damage", every=1)
    settle(first)
    first.covey("replica", "update", *names)
    for member, suffix in ((first, "1"), (second, "2")):
        shutil.rmtree(os.path.dirname(root_of(member, f"x{suffix}")))
        shutil.rmtree(root_of(member, f"y{suffix}"))
    leftovers.power_off(home)
    wait_until(lambda: home.name not in map(locations(first).get, names), SECONDS, "the failover")
    assert [locations(first)[name] for name in names] == [second.name, first.name] * 2
    for name in names:
        assert first.covey("file", "pull", f"{name}/is-{name}", "-").stdout == "kept"
    assert any('"local" is not replicated' in one for one in problems(first, "failover"))
    for warning in first.rest.get("/1.0/warnings"):
        first.rest.put(warning, {"status": "acknowledged"})
    assert not problems(first, "failover")


main()
