"""A failover whose start fails: the next replica, and the return to the host's newer data."""
import os
import shutil

import harness
from ceph_hosts import CephHosts
from crashes import allow_crashes, crash_at, wait_for_crash
from harness import main, needs_covey, test, wait_until
from leftovers import power_off
from replicated import (HEALING, SECONDS, create, fails, forecast, locations, problems, replicas, settle, shell,
                        start_cluster, wait_for_updates)
from start_faults import StartFault

VOLUMES = "/1.0/storage-pools/default/volumes/custom"


class Lab:
    """Instances on `home` with a volume. The replicas have "old" and the snapshot "early"; `home` has more."""

    def __init__(self, *names, count=3):
        needs_covey("LXD has no replicas")
        self.cluster = start_cluster(HEALING, count)
        self.restart_with_crash_points()
        self.member, self.home = self.cluster.leader(), self.cluster.followers()[0]
        self.others = [one for one in self.cluster if one is not self.home]
        self.faults = {name: StartFault(f"{harness.CURRENT.dir}/fault-{name}", self.cluster) for name in names}
        for name in names:
            self.member.covey("storage", "volume", "create", "default", name, "--target", self.home.name)
            create(self.home, name, "-c", "volumes.follow=true", "-c", f"raw.lxc={self.faults[name].raw_lxc}", count=0)
            self.member.covey("storage", "volume", "attach", "default", name, name, "/data")
            self.member.covey("start", name)
            self.write(name, "old", "early")
            self.member.covey("config", "set", name, "replica.members=2")
        settle(self.member)
        wait_for_updates(self.member)
        for name in names:
            self.write(name, "new", "late")

    def restart_with_crash_points(self):
        for member in self.cluster:
            allow_crashes(member).restart()
        settle(self.cluster.leader())

    def write(self, name, text, snapshot):
        shell(self.member, name, f"echo {text} | tee /order >/data/order; sync")
        self.member.covey("snapshot", "create", name, snapshot, "--disk-volumes=root")
        self.member.covey("storage", "volume", "snapshot", "default", name, snapshot)

    def contents(self, name):
        """The root's file and snapshots, and then the volume's."""
        covey, rest = self.member.covey, self.member.rest
        found = [covey("file", "pull", f"{name}/order", "-").stdout.strip(),
                 [one["name"] for one in rest.get(f"/1.0/instances/{name}/snapshots?recursion=1")],
                 covey("storage", "volume", "file", "pull", "default", f"{name}/order", "-").stdout.strip(),
                 [one["name"].split("/")[-1] for one in rest.get(f"{VOLUMES}/{name}/snapshots?recursion=1")]]
        assert found[:2] == found[2:], found
        return found[0], found[1]

    def wait_for_failover(self):
        def has_ended():
            running = self.member.rest.get("/1.0/operations?recursion=1&all-projects=true").get("running", [])
            places = locations(self.member)
            return (all(places[name] != self.home.name for name in self.faults) and
                    not any(one["description"] == "Starting instances from replicas" for one in running))
        wait_until(has_ended, SECONDS, "the end of the failover")

    def report(self, name):
        found = [one for one in problems(self.member, "failover") if f'"{name}" moved' in one]
        return found[0] if found else ""

    def restore_home(self):
        wait_until(lambda: self.member.rest.get(f"/1.0/cluster/members/{self.home.name}")["status"] != "Offline" and
                   not problems(self.member, "member"), SECONDS, "the return of the host")
        self.member.covey("cluster", "restore", self.home.name, "--force")

    def check_reclaimed(self, name):
        wait_until(lambda: locations(self.member, "Running").get(name) == self.home.name, SECONDS, f"{name} at home")
        assert self.contents(name) == ("new", ["early", "late"])
        assert shell(self.member, name, "cat /order /data/order").split() == ["new", "new"]
        assert self.contents(f"{name}-lost") == ("old", ["early"])
        assert locations(self.member, "Stopped")[f"{name}-lost"] != self.home.name
        assert not self.report(name)

    def check_not_reclaimed(self, name):
        assert self.member.covey("file", "pull", f"{name}/order", "-").stdout.strip() == "old"
        assert self.contents(f"{name}-lost") == ("new", ["early", "late"])
        assert locations(self.member)[f"{name}-lost"] == self.home.name


@test(400)
def failed_start_tries_next_replica_and_returns_to_newer_data():
    lab = Lab("next", "back")
    member = lab.member
    lab.faults["next"].fail_once()
    lab.faults["back"].fail_on(lab.others)
    power_off(lab.home)
    lab.wait_for_failover()

    first, second = lab.faults["next"].starts()
    assert first != second and locations(member, "Running") == {"next": second}
    assert lab.contents("next") == ("old", ["early"])
    assert f"moved to {second} " in lab.report("next") and "Unless" not in lab.report("next")
    assert replicas(member, "next")[first]["missing_snapshots"] == 0
    assert set(lab.faults["back"].starts()) == {one.name for one in lab.others}
    assert f"moved to {locations(member)['back']} " in lab.report("back") and "Unless it runs" in lab.report("back")
    assert sorted(locations(member)) == ["back", "back-lost", "next", "next-lost"]

    lab.home.start()
    wait_until(lambda: locations(member)["back"] == lab.home.name, SECONDS, "the switch, without a restore")
    lab.restore_home()
    lab.check_reclaimed("back")
    lab.check_not_reclaimed("next")
    assert any("old copy" in one for one in problems(member, "lost-copy"))
    settle(member)
    for name in lab.faults:
        member.covey("replica", "verify", name)
    member.covey("snapshot", "restore", "back", "late")
    assert member.rest.get("/1.0/instances/back")["devices"]["back"]["source"] == "back"


@test(600, cost="long")
def failed_start_keeps_a_copy_that_was_used():
    changes = {
        "pushed": lambda name: member.covey("file", "push", "-", f"{name}/note", stdin="mine"),
        "filled": lambda name: member.covey("storage", "volume", "file", "push", "-", "default", f"{name}/note",
                                            stdin="mine"),
        "restored": lambda name: member.covey("snapshot", "restore", name, "early", check=False),
    }
    lab = Lab(*changes, "damaged", "tried")
    member = lab.member
    for fault in lab.faults.values():
        fault.fail_on(lab.others)
    root = member.rest.get("/1.0/instances/damaged")["config"]["volatile.uuid"]
    power_off(lab.home)
    lab.wait_for_failover()
    for name, change in changes.items():
        change(name)
    assert member.covey("start", "tried", check=False).returncode == 1
    member.covey("copy", "tried", "safety", "--instance-only", "--share-volumes")
    shutil.rmtree(os.path.realpath(f"{lab.home.dir}/storage-pools/default/containers/{root}/rootfs"))
    lab.home.start()
    lab.restore_home()
    for name in changes:
        lab.check_not_reclaimed(name)
    assert member.covey("file", "pull", "pushed/note", "-").stdout == "mine"
    assert member.covey("storage", "volume", "file", "pull", "default", "filled/note", "-").stdout == "mine"
    assert lab.contents("damaged") == ("old", ["early"])
    lab.check_reclaimed("tried")
    assert member.rest.get("/1.0/instances/safety")["devices"]["tried"]["source"] == "tried-lost"
    assert "Unless it runs" not in lab.report("damaged")


@test(400, cost="long")
def failed_start_keeps_a_newer_replica():
    lab = Lab("db")
    member, (newer, older) = lab.member, lab.others
    member.admin("sql", "global", "UPDATE instances_replicas SET lineage = '0:1.0' WHERE snapshot_id = 0 AND"
                 f" node_id = (SELECT id FROM nodes WHERE name = '{older.name}')")
    assert [one["usable"] for one in replicas(member, "db").values()] == [True, True]
    lab.faults["db"].fail_on([newer])
    power_off(lab.home)
    lab.wait_for_failover()
    assert lab.faults["db"].starts() == [newer.name, older.name]
    assert locations(member) == {"db": older.name, "db-lost": lab.home.name, "db-lost2": newer.name}
    assert lab.contents("db") == lab.contents("db-lost2") == ("old", ["early"])
    assert all(text in lab.report("db") for text in (f"moved to {older.name} ", '"db-lost"', '"db-lost2"'))


@test(600, cost="long")
def failed_start_survives_a_second_failover():
    """The instance is also moved to the members without a replica, and the last of them is lost too."""
    lab = Lab("db", count=5)
    lab.faults["db"].fail_on(lab.others)
    power_off(lab.home)
    lab.wait_for_failover()
    assert set(lab.faults["db"].starts()) == {one.name for one in lab.others}
    last = next(one for one in lab.others if one.name == locations(lab.member)["db"])
    lab.member = next(one for one in lab.others if one is not last)
    wait_until(lambda: [lab.cluster.roles().get(one.name) for one in lab.others].count("voter") == 3, SECONDS, "voters")
    power_off(last)
    wait_until(lambda: locations(lab.member)["db"] != last.name, 2 * SECONDS, "the second failover")
    lab.wait_for_failover()
    report, = problems(lab.member, "failover")
    assert f"moved to {locations(lab.member)['db']} " in report and f"on {lab.home.name}," in report, report
    last.start()
    lab.home.start()
    lab.restore_home()
    lab.check_reclaimed("db")


@test(1200, cost="long", needs="ceph")
def ceph_failover_tries_the_next_member():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        member, home = lab.leader(), lab.followers()[0]
        others = [one for one in lab if one is not home]
        fault = StartFault(f"{harness.CURRENT.dir}/fault", lab)
        member.covey("config", "set", "cluster.offline_threshold=10", "cluster.healing_threshold=20")
        member.covey("storage", "set", "ceph", "volume.size=200MiB")
        lab.import_image()
        home.run(["ip", "link", "add", "brlan", "up", "type", "bridge"])
        member.covey("launch", "busybox", "db", "--target", home.name, "--network", "brlan",
                     "-c", f"raw.lxc={fault.raw_lxc}", seconds=600)
        shell(member, "db", "echo paid >/order; sync /order")
        fails(member, "brlan", "protect", "db", "--no-backups", "--dry-run")
        assert "brlan" in forecast(member, home)["db"]["reason"] and len(problems(member, "failover-unfit")) == 2
        for one in others:
            one.run(["ip", "link", "add", "brlan", "up", "type", "bridge"])
        wait_until(lambda: forecast(member, home)["db"]["fails_over"], SECONDS, "the promise")
        assert not problems(member, "failover-unfit")
        fault.fail_on([one for one in others if one.name == forecast(member, home)["db"]["target"]])
        home.power_off()
        wait_until(lambda: locations(member, "Running").get("db", home.name) != home.name, 600, "the failover", every=1)
        assert set(fault.starts()) == {one.name for one in others}
        assert shell(member, "db", "cat /order") == "paid"


def crash_leader(lab, point, action):
    """The leader exits at the point, and the remaining two members elect one again."""
    for member in lab.others:
        crash_at(member, point)
    action()
    wait_until(lambda: not all(one.alive() for one in lab.others), SECONDS, f"a crash at {point}")
    for member in lab.others:
        crash_at(member, "")
        if not member.alive():
            member.start()
        member.expected_down = False
    for member in lab.others:
        member.wait_ready()


@test(600, cost="long")
def failed_start_outlives_its_leader():
    """The record survives each change of the leader, as long as no start is unanswered."""
    lab = Lab("db")
    lab.faults["db"].fail_on(lab.others)
    crash_leader(lab, "takeover:released", lambda: power_off(lab.home))
    crash_leader(lab, "takeover:next", lambda: None)
    lab.wait_for_failover()
    assert f"moved to {locations(lab.member)['db']} " in lab.report("db")
    leader = lab.cluster.leader()
    crash_at(leader, "reclaim:switched")
    lab.home.start()
    wait_for_crash(leader)
    leader.start()
    lab.restore_home()
    lab.check_reclaimed("db")


@test(600, cost="long")
def failed_start_without_confirmation_proves_nothing():
    lab = Lab("db")
    lab.faults["db"].fail_on(lab.others)
    crash_leader(lab, "start:refused", lambda: power_off(lab.home))
    lab.wait_for_failover()
    assert f"moved to {locations(lab.member)['db']} " in lab.report("db") and "Unless" not in lab.report("db")
    lab.home.start()
    lab.restore_home()
    lab.check_not_reclaimed("db")


main()
