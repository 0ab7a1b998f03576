"""Each cause is one incident and at most three messages under one subject, with one and with twenty instances."""
import os

import replicated
from alert_receivers import WebReceiver, receiver_config
from background import SHORT_OFFLINE, speed_up
from faults import is_about_the_test_host
from harness import Cluster, main, needs_covey, test, wait_until
from hidden_files import in_mounts_of
from host_cluster import HostCluster
from namespaces import inside

SECONDS = 240
SIZES = (1, 20)


class Watch:
    """What the doctor shows, and what a receiver gets from now on."""

    def __init__(self, asked, web=None):
        self.asked, self.web, self.seen = asked, web or WebReceiver(), 0
        asked.rest.patch("/1.0", {"config": receiver_config("hook", self.web.keys("webhook", "/hook"))})

    def incidents(self):
        return [one for one in self.asked.rest.get("/1.0/incidents")["incidents"]
                if not all(map(is_about_the_test_host, one["problems"]))]

    def messages(self):
        """The alerts of each message since the last story. A message can arrive twice after a change of the leader."""
        unique = {message["id"]: message["alerts"] for message in self.web.messages("/hook")}
        found = ([one for one in alerts if not is_about_the_test_host(one)] for alerts in unique.values())
        return [alerts for alerts in found if alerts][self.seen:]

    def await_incident(self, title, names):
        def check():
            found = self.incidents()
            if [one["title"] for one in found] != [title] or not set(names) <= {
                    one["entity_url"].rpartition("/")[2] for one in found[0]["problems"]}:
                raise ValueError(found)
            return found[0]
        incident = wait_until(check, SECONDS, f"only the incident {title}", every=2)
        self.await_alert("began", title)
        print(self.asked.covey("doctor", check=False).stdout)
        return incident

    def await_alert(self, state, subject):
        def check():
            if not any((one["state"], one["subject"]) == (state, subject) for one in sum(self.messages(), [])):
                raise ValueError(self.messages())
            return True
        wait_until(check, SECONDS, f"the alert {state} about {subject}", every=0.5)

    def expect_story(self, *subjects):
        messages = self.messages()
        assert len(messages) <= 3 and {one["subject"] for one in sum(messages, [])} == set(subjects), messages
        assert sum(any(one["state"] != "began" for one in alerts) for alerts in messages) == 1, messages
        self.seen += len(messages)

    def expect_end(self, subject):
        wait_until(lambda: not self.incidents(), SECONDS, "no incident", every=2)
        self.await_alert("ended", subject)
        self.expect_story(subject)


def names_up_to(count):
    return [f"c{number:02}" for number in range(count)]


def growing():
    """Yields all names, and those that are new, for each size."""
    for before, count in zip((0, *SIZES), SIZES):
        yield names_up_to(count), names_up_to(count)[before:]


def three_members(config):
    speed_up(4)
    cluster = Cluster(3, config=config)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    return cluster


def create_replicated(home, names, *options):
    for name in names:
        home.covey("init", "--empty", name, "--target", home.name, "-c", "replica.members=2",
                   "-c", "replica.schedule=0 0 1 1 *", *options)
    replicated.settle(home)
    replicated.wait_for_updates(home)


def update_replicas(home, names):
    for name in names:
        home.covey("replica", "update", name, check=False)


@test(900, cost="long")
def incident_messages_of_a_host_that_returns():
    needs_covey("LXD has no incidents")
    cluster = three_members(SHORT_OFFLINE | {"cluster.offline_threshold": "10"})
    cluster.import_image()
    away = cluster.followers()[0]
    watch = Watch(cluster.leader())
    for names, new in growing():
        for name in new:
            away.covey("launch", "busybox", name, "--target", away.name, "-c", "boot.host_shutdown_timeout=1")
        away.kill()
        incident = watch.await_incident(f"{away.name} is offline", names)
        assert incident["affected"] == names and incident["manual"] == "reference/conditions.md#member", incident
        assert incident["steps"][-1]["actions"] == [
            {"command": "cluster remove", "member": away.name, "flags": ["force", "host-is-off"], "last_resort": True,
             "command_line": f"covey cluster remove --force --host-is-off {away.name}"}], incident
        brief, full = (watch.asked.covey("doctor", *flags, check=False).stdout for flags in ((), ("--details",)))
        assert f"Fix: Bring {away.name} back" in brief and "/conditions.md#member" in brief, brief
        assert "cluster remove" not in brief and "--details" in brief and "Last resort: " in full, (brief, full)
        assert "Last resort: " in watch.asked.covey("status", "--details", check=False).stdout
        print(watch.asked.covey("status", check=False).stdout)
        away.start()
        watch.expect_end(f"{away.name} is offline")
    away.covey("stop", "--all", "--force")


def remove_dead_host(count):
    needs_covey("LXD has no incidents")
    cluster = three_members(SHORT_OFFLINE | {"cluster.offline_threshold": "10", "cluster.healing_threshold": "600"})
    home, dead, names = cluster.leader(), cluster.followers()[0], names_up_to(count)
    create_replicated(home, names)
    watch = Watch(home)
    dead.kill()
    watch.await_incident(f"{dead.name} is offline", ())
    update_replicas(home, names)
    watch.await_incident(f"{dead.name} is offline", names)
    home.covey("cluster", "remove", "--force", "--host-is-off", "--yes", dead.name, seconds=SECONDS)
    report = home.covey("status", "--details", check=False).stdout
    assert dead.name not in report, report
    watch.await_incident("The cluster has too few members", names)
    watch.await_alert("ended", f"{dead.name} is offline")
    watch.expect_story(f"{dead.name} is offline", "The cluster has too few members")


@test(600, cost="long")
def incident_messages_of_a_removed_host_with_one_instance():
    remove_dead_host(SIZES[0])


@test(600, cost="long")
def incident_messages_of_a_removed_host_with_many_instances():
    remove_dead_host(SIZES[1])


def cluster_with_small_pool():
    """Returns the cluster, the member whose part of the pool is on a disk of its own, and that disk's mount point."""
    cluster = three_members({"cluster.offline_threshold": "600", "cluster.healing_threshold": "600"})
    member = cluster.followers()[0]
    disk = f"{member.dir}.disk"
    os.mkdir(disk)
    member.run(["truncate", "-s", "32M", f"{disk}.img"])
    member.run(["mkfs.ext4", "-q", "-m", "0", f"{disk}.img"])
    in_mounts_of(member, "mount", "-o", "loop", f"{disk}.img", disk)
    in_mounts_of(member, "mkdir", f"{disk}/pool")
    for one in cluster:
        source = [f"source={disk}/pool"] if one is member else []
        member.covey("storage", "create", "small", "dir", *source, "--target", one.name)
    member.covey("storage", "create", "small", "dir")
    return cluster, member, disk


@test(900, cost="long")
def incident_messages_of_a_full_pool():
    needs_covey("LXD has no incidents")
    cluster, member, disk = cluster_with_small_pool()
    home, title = cluster.leader(), f"Storage pool is short of space (small on {member.name})"
    watch = Watch(member)
    for names, new in growing():
        create_replicated(home, new, "--storage", "small")
        in_mounts_of(member, "sh", "-c", f"cat /dev/zero >{disk}/filler 2>&-; sync -f {disk}")
        incident = watch.await_incident(title, names)
        offered = [(one["command"], one["pool"], one["member"]) for one in incident["steps"][0]["actions"]]
        assert offered == [("storage info", "small", member.name)], incident  # this pool has no size to raise
        leader = cluster.leader()
        leader.stop()  # another member takes over
        leader.start()
        cluster.wait_online()
        watch.await_incident(title, names)
        in_mounts_of(member, "rm", f"{disk}/filler")
        watch.expect_end(title)
    in_mounts_of(member, "umount", "-l", disk)


@test(900, cost="long")
def incident_messages_of_an_unavailable_pool():
    needs_covey("LXD has no incidents")
    cluster, member, disk = cluster_with_small_pool()
    home, title = cluster.leader(), f"Storage pool unavailable (small on {member.name})"
    watch = Watch(home)
    for names, new in growing():
        create_replicated(home, new, "--storage", "small")
        in_mounts_of(member, "umount", "-l", disk)
        watch.await_incident(title, names)
        in_mounts_of(member, "mount", "-o", "loop", f"{disk}.img", disk)
        watch.expect_end(title)
    in_mounts_of(member, "umount", "-l", disk)


@test(900, cost="long")
def incident_messages_of_an_unmounted_target():
    needs_covey("LXD has no incidents")
    speed_up(4)
    member, title = Cluster(1)[1], "Backup target does not work (far)"
    server, mount = f"{member.dir}.server", f"{member.dir}.mount"
    os.mkdir(server)
    os.mkdir(mount)
    in_mounts_of(member, "sh", "-c", f"mount -t tmpfs none {server} && mount --bind {server} {mount}")
    member.covey("backup", "target", "add", "far", mount)
    watch = Watch(member)
    for names, new in growing():
        for name in new:
            member.covey("init", "--empty", name, "-c", "backups.target=far", "-c", "backups.schedule=0 0 1 1 *")
        in_mounts_of(member, "umount", mount)
        replicated.fails(member, "far", "backup", "create", "far", names[-1])
        watch.await_incident(title, names)
        in_mounts_of(member, "mount", "--bind", server, mount)
        member.covey("backup", "create", "far", names[-1])
        watch.expect_end(title)
    in_mounts_of(member, "umount", mount, server)


@test(900, cost="long")
def incident_messages_of_a_broken_network():
    needs_covey("LXD has no incidents")
    speed_up(4)
    cluster = HostCluster(1)
    cluster.import_image()
    member = cluster[1]
    member.run(["ip", "link", "add", "br0", "up", "type", "bridge"])
    member.covey("profile", "create", "lan")
    member.covey("profile", "device", "add", "lan", "eth0", "nic", "nictype=bridged", "parent=br0")
    with inside(member):
        web = WebReceiver()
    watch = Watch(member, web)
    for names, new in growing():
        for name in new:
            member.covey("launch", "busybox", name, "-p", "default", "-p", "lan")
        member.run(["ip", "link", "set", "br0", "down"])
        objects = names[0] if len(names) == 1 else f"{names[0]}, {names[1]} and {len(names) - 2} more"
        title = f"Device is not applied ({objects} on {member.name})"
        watch.await_incident(title, names)
        member.run(["ip", "link", "set", "br0", "up"])
        watch.expect_end(title)
    member.covey("stop", "--all", "--force")


main()
