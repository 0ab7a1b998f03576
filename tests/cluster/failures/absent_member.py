"""The instances of a member that is down can be read, watched and changed, and no change takes anything from them."""
import json

from applied import pending_items, wait_until_applied
from background import speed_up
from exact_copies import sql
from harness import Member, main, needs_covey, test, wait_until
from host_cluster import HostCluster, pid_of
from leftovers import power_off
from replicated import SECONDS, create, fails, locations, replicas, settle, shell, start_cluster, wait_for_updates
from rest import EventStream
from typed_api import Api

OFFLINE = {"cluster.offline_threshold": "6"}
COVEY_ONLY = "LXD cannot change the instances of an offline member"
RESERVED = "is reserved for another instance"


def run(member: Member, script: str) -> str:
    """Runs a command for each line, and returns their warnings."""
    return "".join(member.covey(*line.split(), stdin="").stderr for line in script.strip().splitlines())


def record(member: Member, name: str) -> dict:
    return member.rest.get(f"/1.0/instances/{name}")


def volume(member: Member, name: str) -> dict:
    return member.rest.get(f"/1.0/storage-pools/default/volumes/custom/{name}")


def wait_until_offline(asked: Member, lost: Member) -> None:
    wait_until(lambda: asked.members()[lost.name]["status"] != "Online", SECONDS, "an offline member")


def wait_for_announcement(events: EventStream, name: str, is_unknown: bool) -> None:
    wanted = {"action": "instance-updated", "source": f"/1.0/instances/{name}",
              "context": {"state_unknown": is_unknown}}
    events.wait_for(lambda event: wanted.items() <= event["metadata"].items(), SECONDS, str(wanted))


def sweep_replicas(member: Member) -> None:
    """The doctor runs the sweep that deletes unwanted replicas."""
    member.rest.get("/1.0/cluster/problems")


def check_reads(asked: Member, before: dict) -> None:
    expected = before | {"status": "Error", "status_code": 112, "state_unknown": True}
    assert record(asked, "db") == expected, (record(asked, "db"), expected)
    assert asked.rest.get("/1.0/instances?recursion=1&filter=config.user.job+eq+7") == [expected]
    page = Api(asked).call("Instances/ListInstances", page_size=5, filter="type eq container")
    assert [(one.name, one.state_unknown) for one in page.instances] == [("db", True)], page
    for form in ({}, {"recursion": 1}, {"page_size": 5}):
        for text, code in (("status eq Running", 1), ("status eq Running and config.user.job eq 8", 0),
                           (f"status eq Running and location ne {before['location']}", 0)):
            said = asked.covey("rpc", "Instances/ListInstances", json.dumps(form | {"filter": text}), check=False)
            assert said.returncode == said.stderr.count("would be incomplete") == code and "db" not in said.stdout, said
    assert f"State: unknown, because its member {before['location']}" in asked.covey("info", "db").stdout


@test(300)
def absent_member_gets_changes_at_its_return() -> None:
    """Only the daemon is down, so the container keeps running with its former settings."""
    needs_covey(COVEY_ONLY)
    asked, _, lost = start_cluster(OFFLINE)
    create(lost, "db", "-c", "user.job=7", "-c", "volumes.follow=true", "-c", "security.devlxd=false", count=1)
    run(asked, f"""storage volume create default data --target {lost.name}
                   storage volume attach default data db data /mnt/data
                   start db
                   profile create small
                   profile set small limits.processes=77""")
    settle(asked)
    before, pid = record(asked, "db"), pid_of(asked, "db")
    events = EventStream(asked.rest, "lifecycle")
    lost.kill()
    wait_for_announcement(events, "db", is_unknown=True)
    events.wait_for(lambda event: event["metadata"].get("context") == {"online": False}, SECONDS)
    check_reads(asked, before)

    asked.lxc("profile", "add", "db", "small")
    assert f"deleted when its member {lost.name} returns" in run(asked, "config set db replica.members=0")
    assert "is not in effect yet" in run(asked, """storage volume detach default data db
                                                   config set db security.devlxd=true
                                                   config device add db bad disk source=/absent path=/mnt/bad""")
    fails(asked, "limits.memory", "config", "set", "db", "limits.memory=much")
    assert pending_items(record(asked, "db")).keys() == {"limits.processes", "data", "bad"}
    sweep_replicas(asked)
    assert replicas(asked, "db") and volume(asked, "data")["used_by"] == ["/1.0/instances/db"]

    events = EventStream(asked.rest, "lifecycle")
    lost.start()
    wait_for_announcement(events, "db", is_unknown=False)
    assert record(asked, "db")["status"] == "Running"
    wait_until(lambda: "/absent" in record(asked, "db").get("pending_error", ""), SECONDS, "the host's refusal")
    assert pending_items(record(asked, "db")).keys() == {"bad"} and not volume(asked, "data")["used_by"]
    run(asked, "config device remove db bad")
    assert wait_until_applied(asked, "db", pid).processes == "77"
    shell(asked, "db", "test -S /dev/lxd/sock")
    wait_until(lambda: not replicas(asked, "db"), SECONDS, "the deletion of the replica")


@test(600, cost="slow")
def absent_member_keeps_replicas_of_changed_instances() -> None:
    """Each instance loses its replicas or its volume in another way, and is then promoted with all its data."""
    needs_covey(COVEY_ONLY)
    asked, _, lost = start_cluster({"cluster.offline_threshold": "600"})
    names = ("detached", "profiled", "unprotected")
    run(asked, "profile create kept\n profile set kept replica.members=1 volumes.follow=true")
    for name in names:
        run(asked, f"init busybox {name} --target {lost.name}")
        run(asked, f"storage volume create default {name} --target {lost.name}")
    run(asked, """storage volume attach default detached detached data /mnt/data
                  storage volume attach default unprotected unprotected data /mnt/data
                  profile device add kept data disk pool=default source=profiled path=/mnt/data
                  profile add profiled kept
                  config set detached replica.members=1 volumes.follow=true
                  protect --yes --no-backups unprotected""")
    for name in names:
        run(asked, f"start {name}")
        shell(asked, name, f"echo {name} > /mnt/data/note")
        run(asked, f"replica update {name}")
    run(asked, "config unset cluster.healing_threshold")
    wait_for_updates(asked)
    leases = "SELECT count(*) FROM nodes_leases WHERE longest_ms > 0"
    wait_until(lambda: sql(asked, leases) == [[0]], SECONDS, "an unlimited lease")

    power_off(lost, silently=True)
    run(asked, "profile unset kept replica.members")  # while the member still counts as online
    sweep_replicas(asked)
    run(asked, "profile device remove kept data\n config set cluster.offline_threshold=6")
    wait_until_offline(asked, lost)
    run(asked, "config device remove detached data\n unprotect --yes unprotected")
    fails(asked, "still in use", "storage", "volume", "delete", "default", "detached")
    sweep_replicas(asked)
    for name in names:
        run(asked, f"replica promote {name} --host-is-off --force")
        assert volume(asked, name)["location"] == record(asked, name)["location"] != lost.name
        assert asked.covey("storage", "volume", "file", "pull", "default", f"{name}/note", "-").stdout == f"{name}\n"
    wait_until(lambda: not volume(asked, "detached")["used_by"], SECONDS, "the end of the reservation")
    assert "data" not in shell(asked, "detached", "cat /proc/mounts | cut -d ' ' -f 2")


@test(600, cost="slow")
def absent_member_keeps_an_instance_that_is_protected_too_late() -> None:
    """The host has never heard of the protection, so it would not have fenced the instance."""
    needs_covey(COVEY_ONLY)
    asked, _, lost = start_cluster(OFFLINE | {"cluster.healing_threshold": "20"})
    create(lost, "early", count=1)
    run(asked, f"start early\n launch busybox late --target {lost.name}\n replica update early")
    power_off(lost)
    wait_until_offline(asked, lost)
    assert "no copy is made" in fails(asked, "The keys are set", "protect", "--yes", "--no-backups", "late")
    wait_until(lambda: "early" in locations(asked, "Running"), SECONDS, "the failover")
    assert locations(asked)["late"] == lost.name and not replicas(asked, "late")
    lost.start()
    wait_until(lambda: replicas(asked, "late"), SECONDS, "the first replica")


@test(600, cost="slow")
def absent_member_keeps_its_addresses() -> None:
    needs_covey(COVEY_ONLY)
    speed_up(4)
    cluster = HostCluster(3, config=OFFLINE)
    asked, lost = cluster[1], cluster[3]
    for member in cluster:
        run(asked, f"network create br0 --target {member.name}")
    run(asked, f"""network create br0 ipv4.address=10.98.0.1/24 ipv6.address=none
        network create net0 bridge.mode=overlay ipv4.address=10.99.0.1/24 ipv4.dhcp.ranges=10.99.0.9-10.99.0.9
        profile create wired
        profile device add wired eth1 nic network=net0
        init --empty old --target {lost.name} -p default -p wired
        init --empty new --target {asked.name}
        config device add old eth0 nic network=br0 ipv4.address=10.98.0.7 hwaddr=02:00:00:00:00:aa""")

    def check_reserved() -> None:
        add = ("config", "device", "add", "new", "eth0", "nic")
        fails(asked, RESERVED, *add, "network=br0", "ipv4.address=10.98.0.7")
        fails(asked, RESERVED, *add, "network=br0", "hwaddr=02:00:00:00:00:AA")
        fails(asked, RESERVED, *add, "network=net0", "ipv4.address=10.99.0.9")
        fails(asked, "has no free IPv4 address", *add, "network=net0")

    remove = "config device remove old eth0\n profile device remove wired eth1"
    restore = """config device add old eth0 nic network=br0 ipv4.address=10.98.0.7 hwaddr=02:00:00:00:00:aa
                 profile device add wired eth1 nic network=net0"""
    take = """config device add new eth0 nic network=br0 ipv4.address=10.98.0.7 hwaddr=02:00:00:00:00:aa
              config device add new eth1 nic network=net0"""
    lost.kill()
    wait_until_offline(asked, lost)
    leases = asked.covey("network", "list-leases", "br0", check=False)
    assert leases.returncode == 1 and "10.98.0.7" in leases.stdout and lost.name in leases.stderr, leases
    run(asked, f"{remove}\n{restore}\n{remove}")  # The instance itself can have them back.
    check_reserved()
    lost.start()
    wait_until(lambda: "pending_changes" not in record(asked, "old"), SECONDS, "the applied change")
    run(asked, f"{take}\n config device remove new eth0 eth1\n {restore}")

    lost.kill()
    wait_until_offline(asked, lost)
    run(asked, remove)
    check_reserved()
    asked.rest.delete(f"/1.0/cluster/members/{lost.name}?force=1")
    run(asked, take)


@test(900, cost="long")
def absent_member_is_announced_by_the_next_leader() -> None:
    """The events need several writes, and a restricted project's watcher gets them too."""
    needs_covey(COVEY_ONLY)
    cluster = start_cluster(OFFLINE)
    leader = cluster.leader()
    other, lost = (member for member in cluster if member is not leader)
    run(leader, """project create shop -c restricted=true -c restricted.cluster.target=allow
                   profile device add default root disk path=/ pool=default --project shop""")
    names = [f"c{number}" for number in range(300)]
    for name in names:
        leader.rest.post(f"/1.0/instances?project=shop&target={lost.name}", {"name": name, "source": {"type": "none"}})
    events = EventStream(other.rest, "lifecycle", "&project=shop")
    lost.kill()
    for name in names:
        wait_for_announcement(events, f"{name}?project=shop", is_unknown=True)
    fails(other, "rivileged", "config", "set", "c0", "security.privileged=true", "--project", "shop")
    api = Api(other)
    number = api.call("Instances/ListInstances", project="shop", page_size=1).event_number
    leader.kill()
    lost.start()
    missing = set(names)
    for event in api.stream("Events/Watch", [{"project": "shop", "after": number}]):
        missing.discard(event.lifecycle.name)
        if not missing:
            break
    assert {one["status"] for one in other.rest.get("/1.0/instances?recursion=1&project=shop")} == {"Stopped"}


main()
