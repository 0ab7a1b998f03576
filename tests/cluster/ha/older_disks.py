"""A host returns with an older state of a data disk. The newer replicas stay as -lost copies, and only then."""
import os
import subprocess

from harness import main, needs_covey, test, wait_until
from lost_hosts import NO_HEALING
from moving import create_pool
from replicated import SECONDS, create, fails, locations, problems, replicas, settle, start_cluster, wait_for_updates


def start():
    """Pool `fast` has the root of `db`, the volume of `web`, and nothing of `calm`."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster(NO_HEALING)
    first, _, home = cluster
    create_pool(cluster, "fast", "xfs")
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


def copy_while_off(asked, home, source, target):
    home.expected_down = True
    home.admin("shutdown", "--force")  # unmounts the pools
    home.process.wait(SECONDS)
    subprocess.run(["cp", "--sparse=always", source, f"{target}.new"], check=True)
    os.rename(f"{target}.new", target)
    home.start()
    wait_until(lambda: asked.members()[home.name]["status"] == "Online" and not locations(asked, "Error"), SECONDS,
               "the member's return")


@test(400, cost="slow")
def older_disk_does_not_overwrite_newer_replicas():
    first, home = start()
    names = "db", "web", "calm"
    disk, saved = f"{home.dir}/disks/fast.img", f"{home.dir}/older.img"
    write(first, "old", *names)
    copy_while_off(first, home, disk, saved)
    write(first, "new", *names)
    assert sorted(locations(first)) == sorted(names)
    copy_while_off(first, home, saved, disk)

    fails(first, "has gone back to an older state", "move", "db", "--target", first.name)
    for text in "later", "last":
        write(first, text, *names)
    assert sorted(locations(first)) == ["calm", "db", "db-lost2", "db-lost3", "web", "web-lost2"], locations(first)
    for copy in "db-lost2", "db-lost3":
        assert first.covey("file", "pull", f"{copy}/note", "-").stdout == "new"
        assert f'"{copy}"' in first.covey("info", "db").stdout
    assert first.covey("storage", "volume", "file", "pull", "fast", "data-lost2/note", "-").stdout == "new"
    assert any('instance "db" lacks' in one for one in problems(first, "lost-copy"))
    assert len(replicas(first, "db")) == 2
    first.covey("replica", "verify", "db")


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

    # A directory under its temporary name makes the write of a mark fail, as a full pool does.
    marks = f"{home.dir}/storage-pools/default/.covey-places"
    for mark in os.listdir(marks):
        os.mkdir(f"{marks}/{mark}.tmp")
    for text in "unmarked", "still unmarked":
        write(first, text, "calm")
    assert sorted(locations(first)) == ["calm", "db", "db-lost", "web"], locations(first)


main()
