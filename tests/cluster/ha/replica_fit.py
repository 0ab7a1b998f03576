"""Replicas, promises and failovers follow what the hosts have."""
import os

from background import speed_up
from faults import is_about_the_test_host
from harness import main, needs_covey, test, wait_until
from hidden_files import in_mounts_of
from host_cluster import HostCluster
from leftovers import power_off
from replicated import HEALING, SECONDS, create, fails, forecast, locations, problems, replicas, settle, shell


def start_hosts():
    needs_covey("LXD has no replicas")
    speed_up(4)
    cluster = HostCluster(3, config=HEALING)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.import_image()
    return cluster


def add_bridge(member):
    member.run(["ip", "link", "add", "brlan", "up", "type", "bridge"])


def incidents(member):
    """The kinds of conditions in each incident."""
    listed = member.rest.get("/1.0/incidents")["incidents"]
    return [{problem["check"] for problem in one["problems"]} for one in listed
            if not all(map(is_about_the_test_host, one["problems"]))]


def usable(member, name):
    return {location: one["usable"] for location, one in replicas(member, name).items()}


@test(400, cost="long")
def replicas_follow_a_bridge():
    cluster = start_hosts()
    member, (home, other) = cluster.leader(), cluster.followers()
    add_bridge(home)
    for name in ("db", "web"):
        create(home, name, "--network", "brlan", count=0)
        member.covey("start", name)
    fails(member, 'has no bridge "brlan"', "protect", "db", "--no-backups", "--yes")

    add_bridge(other)
    member.covey("protect", "db", "web", "--no-backups", "--yes", "--replica-schedule", "0 0 1 1 *")
    assert usable(member, "db") == {other.name: True} and not problems(member, "failover-unfit")

    other.run(["ip", "link", "delete", "brlan"])
    wait_until(lambda: any("db, web could not fail over" in one["last_message"]
                           for one in member.rest.get("/1.0/warnings?recursion=1")), SECONDS, "a warning, unasked")
    fate = forecast(member, home)["db"]
    assert not fate["fails_over"] and "brlan" in fate["reason"], fate
    before = replicas(member, "db")[other.name]["taken_at"]
    shell(member, "db", "echo paid >/order")
    member.covey("replica", "update", "db", check=False)
    assert replicas(member, "db")[other.name]["taken_at"] > before, "its only replica must stay current"
    assert len(incidents(member)) == 1, incidents(member)

    add_bridge(member)

    def has_moved():
        found = usable(member, "db")
        assert found, "the old replica was deleted before the new one existed"
        return found == {member.name: True} == usable(member, "web")
    wait_until(has_moved, SECONDS, "the replicas on the member with the bridge")
    wait_until(lambda: not incidents(member), SECONDS, "the end of the incident")

    member.run(["ip", "link", "delete", "brlan"])
    wait_until(lambda: usable(member, "db") == {member.name: False}, SECONDS, "the loss of the bridge")
    power_off(home)
    wait_until(lambda: member.members()[home.name]["status"] == "Evacuated", SECONDS, "healing")
    assert "may not start or work on" in member.covey("replica", "promote", "db", "--dry-run").stdout
    assert locations(member) == {"db": home.name, "web": home.name}
    add_bridge(member)
    wait_until(lambda: locations(member, "Running") == {"db": member.name, "web": member.name}, SECONDS, "the failover")
    assert shell(member, "db", "cat /order") == "paid"


def fill_pool_of_replica():
    """Returns the leader, the member of the instance `db`, and that of its replica."""
    cluster = start_hosts()
    member, (home, full) = cluster.leader(), cluster.followers()
    disk = f"{member.test.dir}/small"
    os.mkdir(disk)
    in_mounts_of(full, "sh", "-c", f"mount -t tmpfs -o size=400m tmpfs {disk}; mkdir {disk}/pool")
    for one in cluster:
        member.covey("storage", "create", "small", "dir", "--target", one.name,
                     *([f"source={disk}/pool"] if one is full else []))
    member.covey("storage", "create", "small", "dir")
    member.covey("cluster", "set", member.name, "scheduler.instance=manual")
    create(home, "db", "--storage", "small", count=1)
    settle(member)
    assert usable(member, "db") == {full.name: True}

    in_mounts_of(full, "sh", "-c", f"cat /dev/zero >{disk}/filler || true")
    wait_until(lambda: problems(member, "failover-unfit"), SECONDS, "the condition")
    return member, home, full


@test(300, cost="long")
def replica_in_a_full_pool_can_be_promoted():
    member, home, full = fill_pool_of_replica()
    power_off(home)
    wait_until(lambda: member.members()[home.name]["status"] == "Evacuated", SECONDS, "healing")
    assert "is full" in member.covey("replica", "promote", "db", "--dry-run").stdout
    member.covey("replica", "promote", "db", "--force", seconds=SECONDS)
    assert locations(member)["db"] == full.name


@test(400, cost="long")
def replica_leaves_a_full_pool():
    member, home, _ = fill_pool_of_replica()
    assert not forecast(member, home)["db"]["fails_over"]
    member.covey("file", "push", "-", "db/order", stdin="paid")
    member.covey("replica", "update", "db", check=False)
    found = incidents(member)
    assert len(found) == 1 and {"pool", "failover-unfit"} <= found[0], found
    member.covey("cluster", "unset", member.name, "scheduler.instance")
    wait_until(lambda: usable(member, "db") == {member.name: True}, SECONDS, "the new replica")
    assert not problems(member, "failover-unfit")


@test(200, cost="long")
def protect_warns_of_a_stop_at_reboots():
    cluster = start_hosts()
    member = cluster.leader()
    for one in cluster:
        add_bridge(one)
    create(member, "lan", "--network", "brlan", count=0)
    create(member, "path", count=0)
    member.covey("config", "device", "add", "path", "share", "disk", "source=/usr/share", "path=/mnt", "readonly=true")

    def warns(name):
        result = member.covey("protect", name, "--no-backups", "--dry-run")
        return "stops it instead of moving it" in result.stdout + result.stderr
    assert not warns("path")
    member.covey("config", "set", "path", "replica.members=1")
    assert "stops it instead" in member.covey("config", "set", "cluster.shutdown_action=evacuate").stderr
    assert warns("path") and not warns("lan")
    member.covey("config", "set", "path", "cluster.evacuate=migrate")
    assert not warns("path")
    member.covey("config", "unset", "cluster.shutdown_action")


main()
