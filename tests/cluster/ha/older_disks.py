"""A host returns with an older state of a data disk. The newer replicas stay as -lost copies, and only then."""
import os
import shutil
import subprocess

from harness import main, needs_covey, test, wait_until
from lost_hosts import NO_HEALING, bring_back, lose
from moving import create_pool
from replicated import SECONDS, create, fails, locations, problems, replicas, settle, start_cluster, wait_for_updates


def start(driver="xfs"):
    """Pool `fast` has the root of `db`, the volume of `web`, and nothing of `calm`."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster(NO_HEALING)
    first, _, home = cluster
    create_pool(cluster, "fast", driver)
    create(home, "db", "--storage", "fast")
    create(home, "web", "-c", "volumes.follow=true", count=1)
    create(home, "calm", count=1)
    home.covey("storage", "volume", "create", "fast", "data", "--target", home.name)
    home.covey("storage", "volume", "attach", "fast", "data", "web", "/data")
    settle(home)
    return first, home


def write(member, text, *names):
    for name in names:
        command = ("storage", "volume", "file", "push", "-", "fast", "data/note") if name == "web" else (
            "file", "push", "-", f"{name}/note")
        member.covey(*command, stdin=text)
        member.covey("replica", "update", name)
    wait_for_updates(member)


def copy_disk(home, source, target, asked=None):
    home.expected_down = True
    home.admin("shutdown", "--force")  # unmounts the pools
    home.process.wait(SECONDS)
    subprocess.run(["cp", "--sparse=always", source, f"{target}.new"], check=True)
    os.rename(f"{target}.new", target)
    if asked is not None:  # as after a power cut; the return from a shutdown updates all replicas
        asked.admin("sql", "global", "DELETE FROM nodes_shutdowns")
    home.start()


def copy_while_off(asked, home, source, target):
    copy_disk(home, source, target, asked)
    wait_until(lambda: asked.members()[home.name]["status"] == "Online" and not locations(asked, "Error"), SECONDS,
               "the member's return")


@test(400, cost="slow")
def older_disk_does_not_overwrite_newer_replicas():
    first, home = start()
    names = "db", "web", "calm", "unprotected", "moved", "unsent"
    disk, saved = f"{home.dir}/disks/fast.img", f"{home.dir}/older.img"
    create(first, "moved", "--storage", "fast", count=1)
    create(home, "unsent", "--storage", "fast", count=0)
    create(home, "unprotected", "--storage", "fast", count=1)
    write(first, "old", *names[:-1])
    first.covey("move", "moved", "--target", home.name)
    copy_while_off(first, home, disk, saved)
    first.covey("config", "set", "unsent", "replica.members=1")
    write(first, "new", *names)
    assert sorted(locations(first)) == sorted(names)
    first.covey("config", "set", "moved", "replica.schedule=@never")
    first.admin("sql", "global",  # an instance that has failed gets no automatic update
                "UPDATE instances SET power_error = 'It has failed' WHERE name IN ('db', 'unsent', 'unprotected')")
    copy_while_off(first, home, saved, disk)

    wait_until(lambda: {"moved-lost2", "web-lost2"} <= set(locations(first)), SECONDS, "updates before their schedule")
    first.covey("config", "set", "unprotected", "replica.members=0")
    wait_until(lambda: not replicas(first, "unprotected"), SECONDS, "the end of the unwanted replica")
    os.mkdir(target := f"{first.test.dir}/backups")
    first.covey("backup", "target", "add", "offsite", target, "format=archive")
    first.covey("backup", "create", "offsite", "db")
    plan = first.covey("backup", "restore", "offsite", "db", "--in-place", "--dry-run")
    assert (plan.stdout + plan.stderr).count("stays as a -lost copy") == 2, plan
    for name in "db", "unsent":
        fails(first, "have gone back to an older state", "move", name, "--target", first.name)
        fails(first, "that its member may have lost", "delete", name)
    for text in "later", "last":
        write(first, text, *(name for name in names if name != "unprotected"))
    copies = "db-lost2", "db-lost3", "moved-lost2", "unsent-lost2"
    assert set(locations(first)) == {*names, *copies, "web-lost2", "unprotected-lost2"}, locations(first)
    assert first.covey("file", "pull", "unprotected-lost2/note", "-").stdout == "new"
    for copy in copies:
        assert first.covey("file", "pull", f"{copy}/note", "-").stdout == "new"
        assert f'"{copy}"' in first.covey("info", copy.split("-")[0]).stdout
    assert first.covey("storage", "volume", "file", "pull", "fast", "data-lost2/note", "-").stdout == "new"
    assert any('instance "db" lacks' in one for one in problems(first, "lost-copy"))
    assert len(replicas(first, "db")) == 2
    first.covey("replica", "verify", "db")


@test(400, cost="long")
def older_disk_without_a_snapshot_gets_new_replicas():
    first, home = start()
    disk, saved = f"{home.dir}/disks/fast.img", f"{home.dir}/older.img"

    def take_snapshots(name):
        first.covey("snapshot", "create", "db", name)
        first.covey("storage", "volume", "snapshot", "fast", "data", name)

    def snapshots(url):
        return [one.split("?")[0].rsplit("/", 1)[1] for one in first.rest.get(f"/1.0/{url}/snapshots")]

    take_snapshots("early")
    write(first, "old", "db", "web")
    copy_while_off(first, home, disk, saved)
    take_snapshots("late")
    write(first, "new", "db", "web")
    copy_while_off(first, home, saved, disk)
    wait_until(lambda: {"db-lost2", "web-lost2"} <= set(locations(first)), SECONDS, "the -lost copies")
    settle(first)
    assert [one["usable"] for name in ("db", "web") for one in replicas(first, name).values()] == [True] * 3
    for url in "instances/db", "storage-pools/fast/volumes/custom/data":
        assert (snapshots(url), snapshots(f"{url}-lost2")) == (["early"], ["early", "late"]), url
    first.covey("snapshot", "restore", "db-lost2", "late")
    assert first.covey("file", "pull", "db-lost2/note", "-").stdout == "old"


@test(400, cost="long")
def lost_copies_on_an_older_disk_are_not_offered():
    """`db-lost` was the root of an instance, and `other-lost2` a replica."""
    first, home = start()
    disk, saved, newest = f"{home.dir}/disks/fast.img", f"{home.dir}/older.img", f"{home.dir}/newest.img"
    second = next(name for name in first.members() if name not in (first.name, home.name))
    create(first, "other", "--storage", "fast")
    write(first, "old", "db", "other")
    copy_while_off(first, home, disk, saved)
    write(first, "new", "db", "other")
    first.covey("start", "db")
    lose(first, home)
    first.covey("replica", "promote", "db", "--host-is-off", "--force")
    first.admin("sql", "global",  # as if the other replica had missed an update
                "UPDATE instances_replicas SET lineage = '0:0.1' WHERE instance_id = (SELECT id FROM instances WHERE"
                f" name = 'other') AND node_id = (SELECT id FROM nodes WHERE name = '{second}')")
    first.covey("replica", "promote", "other", "--target", second, "--force")
    bring_back(first, home)

    def offers():
        report = " ".join(first.covey("doctor", "--details", check=False).stdout.split())
        info = first.covey("info", "other").stdout
        return [f"they are on {home.name}" in report, "file pull db-lost/PATH" in report,
                "former replica has data" in report, "file pull other-lost2/PATH" in info,
                "so db-lost or one of its volumes lacks writes" not in report]
    wait_until(lambda: all(offers()), SECONDS, "the offers of both copies", every=2)
    copy_while_off(first, home, disk, newest)
    assert all(offers()), offers()
    copy_while_off(first, home, saved, disk)
    wait_until(lambda: not any(offers()), SECONDS, "the end of the offers", every=2)
    copy_while_off(first, home, newest, disk)
    wait_until(lambda: all(offers()), SECONDS, "the offers on the newest disk", every=2)


@test(400, cost="long")
def volume_that_is_rolled_back_alone_keeps_the_newer_replica():
    first, home = start("btrfs")
    pool = f"{home.dir}/storage-pools/fast"
    write(first, "old", "db", "web")
    volume = os.path.dirname(os.path.realpath(f"{pool}/custom/default_data"))
    subprocess.run(["btrfs", "-q", "subvolume", "snapshot", volume, f"{pool}/saved"], check=True)
    first.covey("storage", "volume", "snapshot", "fast", "data", "old")
    write(first, "new", "db", "web")
    first.covey("storage", "volume", "restore", "fast", "data", "old")
    write(first, "restored", "web")
    assert sorted(locations(first)) == ["calm", "db", "web"], locations(first)

    subprocess.run(["btrfs", "-q", "subvolume", "delete", volume], check=True)
    os.rename(f"{pool}/saved", volume)
    fails(first, '"covey replica update web"', "storage", "volume", "move", "fast/data", "default/data")
    first.covey("replica", "update", "web")
    assert first.covey("storage", "volume", "file", "pull", "fast", "data-lost2/note", "-").stdout == "restored"
    write(first, "later", "db", "web")
    assert sorted(locations(first)) == ["calm", "db", "web", "web-lost2"], locations(first)


@test(400, cost="long")
def older_data_on_request_is_no_older_disk():
    first, home = start()
    write(first, "old", "db", "web")
    first.covey("snapshot", "create", "db", "old")
    first.covey("storage", "volume", "snapshot", "fast", "data", "old")
    write(first, "new", "db", "web")
    first.covey("snapshot", "restore", "db", "old")
    first.covey("storage", "volume", "restore", "fast", "data", "old")
    write(first, "restored", "db", "web")

    first.covey("storage", "volume", "detach", "fast", "data", "web")
    first.covey("replica", "update", "web")
    first.covey("storage", "volume", "attach", "fast", "data", "web", "/data")
    write(first, "attached", "web")

    # The former root becomes a replica, and then the root again.
    first.covey("move", "db", "--target", first.name)
    first.covey("replica", "promote", "db", "--target", home.name, "--force")
    wait_for_updates(first)
    write(first, "promoted", "db")

    # A directory under its temporary name keeps a mark from being replaced, as a full pool does.
    marks = f"{home.dir}/storage-pools/default/.covey-places"
    for mark in os.listdir(marks):
        os.mkdir(f"{marks}/{mark}.tmp")
    for text in "overwritten", "overwritten again":
        write(first, text, "calm")
    assert sorted(locations(first)) == ["calm", "db", "db-lost", "web"], locations(first)


def pretend_a_boot(member):
    """All replicas are then older than their sources' last boot."""
    member.admin("sql", "global", "UPDATE instances_replicas SET ahead = taken_date - 1")


@test(400, cost="long")
def unmarked_replicas_are_replaced_only_on_evidence():
    first, home = start()
    default, fast = (f"{home.dir}/storage-pools/{pool}/.covey-places" for pool in ("default", "fast"))

    def pretend_an_upgrade():
        first.admin("sql", "global", "UPDATE instances_replicas SET sources = '*', is_marked = 0")
        for marks in default, fast:
            shutil.rmtree(marks)

    # The daemon's restart suffices to get the marks.
    write(first, "old", "db", "calm")
    pretend_an_upgrade()
    home.kill()
    home.start()
    wait_until(lambda: os.path.isdir(default) and sum(one.endswith(".directory") for one in os.listdir(default)) == 2,
               SECONDS, "the marks of both roots")
    pretend_a_boot(first)
    write(first, "marked", "calm")

    # No mark can be created in the default pool. The other pool has the snapshot that was sent.
    pretend_an_upgrade()
    open(default, "w").close()
    for text in "same boot", "last":
        write(first, text, "calm")
    pretend_a_boot(first)
    write(first, "new", "db")
    assert sorted(locations(first)) == ["calm", "db", "web"], locations(first)
    write(first, "doubtful", "calm")
    assert sorted(locations(first)) == ["calm", "calm-lost2", "db", "web"], locations(first)
    assert first.covey("file", "pull", "calm-lost2/note", "-").stdout == "last"


@test(400, cost="long")
def replicas_on_an_older_disk_are_listed_as_they_are():
    needs_covey("LXD has no replicas")
    cluster = start_cluster(NO_HEALING)
    first, second, home = cluster
    create_pool(cluster, "fast", "xfs")
    create(home, "db", "--storage", "fast", "-c", "volumes.follow=true")
    home.covey("storage", "volume", "create", "fast", "data", "--target", home.name)
    home.covey("storage", "volume", "attach", "fast", "data", "db", "/data")
    create(second, "moved", "--storage", "fast")
    settle(home)
    disk, saved = f"{second.dir}/disks/fast.img", f"{second.dir}/older.img"
    first.covey("storage", "volume", "file", "push", "-", "fast", "data/note", stdin="old")
    write(first, "old", "db", "moved")
    copy_while_off(first, second, disk, saved)
    settle(first)
    first.covey("storage", "volume", "file", "push", "-", "fast", "data/note", stdin="new")
    write(first, "new", "db", "moved")
    first.covey("move", "moved", "--target", home.name)
    wait_for_updates(first)
    assert replicas(first, "moved")[second.name]["usable"]
    newest = replicas(first, "db")[second.name]["taken_at"]
    lose(first, home)
    copy_disk(second, saved, disk)

    def is_listed_as_it_is():
        if first.covey("replica", "list", "db", check=False).returncode != 0:
            return False
        db, moved = replicas(first, "db")[second.name], replicas(first, "moved")[second.name]
        return db["usable"] and db["taken_at"] < newest and "differs" in moved["problem"]
    wait_until(is_listed_as_it_is, SECONDS, "the replicas that the disk has", every=1)
    wait_until(lambda: first.members()[home.name]["status"] != "Online", SECONDS, "an offline member")
    first.covey("replica", "promote", "moved", "--host-is-off", "--force")
    assert first.covey("file", "pull", "moved/note", "-").stdout == "new"
    first.covey("replica", "promote", "db", "--target", second.name, "--host-is-off", "--force")
    assert [first.covey("file", "pull", f"{name}/note", "-").stdout for name in ("db", "db-lost2")] == ["old", "new"]
    assert first.covey("storage", "volume", "file", "pull", "fast", "data/note", "-").stdout == "old"


main()
