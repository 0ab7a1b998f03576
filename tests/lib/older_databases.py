"""Instances whose data changes after a backup of the database, and the restore of that backup."""
import os
import re
import shlex

import harness
import leftovers
from faults import advised_commands
from harness import wait_until
from replicated import SECONDS, create, locations, problems, replicas, settle, shell

CHECK = "unlisted-data"
FILES = ("/note", "/data/note")


def launch(home, name, holder, pool="default"):
    """An instance with a volume, a snapshot of each, and a replica on `holder` if there is one."""
    home.covey("storage", "volume", "create", pool, f"{name}-data", "--target", home.name)
    create(home, name, "--storage", pool, count=0)
    home.covey("storage", "volume", "attach", pool, f"{name}-data", name, "/data")
    home.covey("start", name)
    sums = write(home, name)
    snapshot(home, name, "before", pool)
    if holder is not None:
        home.covey("config", "set", name, "replica.members=1", "volumes.follow=true")
        home.covey("replica", "update", name)
        assert list(replicas(home, name)) == [holder.name], replicas(home, name)
    return sums


def snapshot(member, name, label, pool="default"):
    member.covey("snapshot", name, label, "--disk-volumes=root")
    member.covey("storage", "volume", "snapshot", pool, f"{name}-data", label)


def write(member, name):
    shell(member, name, "; ".join(f"head -c 65536 /dev/urandom >{path}" for path in FILES) + "; sync")
    return checksums(member, name)


def checksums(member, name):
    wait_until(lambda: name in locations(member, "Running"), SECONDS, f"the start of {name}")
    return shell(member, name, f"md5sum {' '.join(FILES)}")


def checksums_of_copy(member, name):
    member.covey("start", name)
    return checksums(member, name)


def back_up(member):
    settle(member)
    file = os.path.join(harness.CURRENT.dir, "cluster.backup")
    member.admin("cluster", "backup", file)
    return file


def restore(cluster, file, *members):
    """The first member gets the backup, and the others follow."""
    for member in cluster:
        member.stop()
    assert '"covey admin recover"' in members[0].admin("cluster", "restore", file, stdin="yes\n").stdout
    for member in members:
        member.start()
    wait_until(lambda: all(members[0].members()[one.name]["status"] == "Online" for one in members), SECONDS,
               "the members")


def reported(member, text):
    def listed():
        return [one for one in member.rest.get("/1.0/cluster/problems")
                if one["check"] == CHECK and text in one["description"]]
    return wait_until(listed, SECONDS, f"the report {text}", every=0.5)[0]


def recover(member, problem):
    said = member.covey(*advised_commands(problem, ends="unlisted-data")[0], stdin="yes\nyes\n").stdout
    assert problems(member, CHECK) == [], problems(member, CHECK)
    return said


def assert_snapshots(member, name, sums, pool="default"):
    """`sums` has the checksums by snapshot."""
    for label, expected in sums.items():
        member.covey("stop", "--force", name)
        member.covey("storage", "volume", "restore", pool, f"{name}-data", label)
        member.covey("restore", name, label)
        assert checksums_of_copy(member, name) == expected, label


def promote_as_advised(member, name):
    advice = wait_until(lambda: re.search(f'"covey (replica promote {name}[^"]*)"', member.covey(
        "doctor", "--details", check=False).stdout), SECONDS, "the advice", every=1)[1]
    assert "--as-is" not in advice, advice
    member.covey(*shlex.split(advice), stdin="yes\n")


def check_later_replicas(cluster, pools, lose=leftovers.power_off):
    """The last member is lost, and the one before it has the replicas. `pools` maps instances to their pools."""
    *survivors, home = cluster
    first, holder = survivors[0], survivors[-1]
    old = {name: launch(home, name, holder, pool) for name, pool in pools.items()}
    file = back_up(first)
    between, new = {}, {}
    for name, pool in pools.items():
        between[name] = write(first, name)
        snapshot(first, name, "since", pool)
        new[name] = write(first, name)
        first.covey("replica", "update", name)
        first.covey("replica", "verify", name)
    later = {f"later-{pool}": launch(home, f"later-{pool}", holder, pool) for pool in pools.values()}
    lose(home)
    restore(cluster, file, *survivors)

    for pool in pools.values():
        problem = reported(first, f'a replica of instance "later-{pool}"')
    for name, pool in pools.items():
        promote_as_advised(first, name)
        assert checksums(first, name) == new[name]
        assert_snapshots(first, name, {"since": between[name], "before": old[name]}, pool)
    assert "becomes a copy with the suffix -lost" in recover(first, problem)
    for name, sums in later.items():
        assert checksums_of_copy(first, f"{name}-lost") == sums
    assert "Nothing to do" in first.admin("recover", stdin="yes\n").stdout
