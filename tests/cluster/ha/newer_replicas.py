"""An instance continues from a replica that is not its newest copy. The newer copies stay, and reports name them."""
import os
import re
import shlex

from clock import Clock
from harness import main, needs_covey, test, wait_until
from leftovers import power_off
from lost_hosts import NO_HEALING, add_target, advice, lose, marks, start, volumes, write_late
from lost_hosts import launch as launch_marked
from moving import create_pool
from older_databases import assert_snapshots, checksums, checksums_of_copy, launch, snapshot, write
from replicated import (HEALING, SECONDS, create, fails, forecast, locations, problems, replicas, settle,
                        start_cluster, wait_for_updates)


class Lab:
    """Instances on `home`, each with a volume and with replicas on `newer` and `older`."""

    def __init__(self, config, *names, count=3, pool="default"):
        needs_covey("LXD has no replicas")
        self.cluster, self.pool = start_cluster(config, count), pool
        self.older, self.newer, self.home, *self.spares = self.cluster
        if pool != "default":
            create_pool(self.cluster, pool, "btrfs")
        for spare in self.spares:  # they keep the quorum, and get no replicas
            self.home.covey("cluster", "evacuate", spare.name, "--force")
        self.old = {name: launch(self.home, name, None, pool) for name in names}
        for name in names:
            self.home.covey("config", "set", name, "replica.members=2", "volumes.follow=true")
        settle(self.home)
        wait_for_updates(self.home)

    def update_only_newer(self, name):
        """Leaves `older` offline, and returns the checksums of the newer replica."""
        lose(self.home, self.older)
        sums = write(self.home, name)
        snapshot(self.home, name, "since", self.pool)
        fails(self.home, "Only 1 of 2", "replica", "update", name)
        wait_for_updates(self.home)
        return sums

    def swap(self, failing, returning, asked):
        power_off(failing)
        returning.start()
        wait_until(lambda: asked.covey("cluster", "list", check=False).returncode == 0 and
                   asked.members()[failing.name]["status"] != "Online" and
                   asked.members()[returning.name]["status"] != "Offline", SECONDS, "the exchange of the members")

    def lose_one(self, member):
        """Keeps the quorum."""
        def has_voters():
            roles = self.cluster.roles()
            return [roles.get(one.name) for one in self.cluster if one.alive()].count("voter") == 3
        wait_until(has_voters, SECONDS, "three voters")
        lose(self.spares[0], member)

    def check_kept(self, member, copy, sums):
        assert locations(member)[copy] == self.newer.name
        devices = member.rest.get(f"/1.0/instances/{copy}")["devices"]
        assert [one["source"] for one in devices.values() if "source" in one] == ["db-data-lost2"], devices
        assert checksums_of_copy(member, copy) == sums
        member.covey("snapshot", "restore", copy, "before")
        member.covey("stop", copy, "--force")
        member.covey("storage", "volume", "restore", self.pool, "db-data-lost2", "before")
        assert checksums_of_copy(member, copy) == self.old["db"]
        member.covey("stop", copy, "--force")
        member.covey("snapshot", "restore", copy, "since")
        member.covey("storage", "volume", "restore", self.pool, "db-data-lost2", "since")
        assert checksums_of_copy(member, copy) == sums


def update_survivor(member):
    """Too few members are left for both replicas."""
    fails(member, "Only 1 of 2", "replica", "update", "db")


def report(member):
    return "\n".join(problems(member, "failover"))


@test(600, cost="slow")
def newer_replica_survives_the_promotion_of_an_older_one():
    lab = Lab(NO_HEALING, "db", pool="fast")
    member = lab.newer
    add_target(member)
    new = lab.update_only_newer("db")
    backed_up = write(member, "db")
    member.covey("backup", "create", "off", "db")
    lab.swap(lab.home, lab.older, member)

    promote = ("replica", "promote", "db", "--target", lab.older.name, "--host-is-off")
    plan = member.covey(*promote, "--dry-run").stdout
    assert f"on {lab.newer.name} has data that the one on {lab.older.name} lacks" in plan, plan
    member.covey(*promote, "--force")
    assert checksums(member, "db") == lab.old["db"]
    update_survivor(member)
    member.covey("replica", "verify", "db")
    assert '"covey file pull db-lost2/PATH ."' in report(member), report(member)
    assert '"db-lost2"' in member.covey("info", "db").stdout
    assert any('instance "db" lacks' in one for one in problems(member, "lost-copy"))
    lab.check_kept(member, "db-lost2", new)
    member.covey(*shlex.split(re.search(r'"covey (backup restore [^"]*)"', report(member))[1]))
    assert checksums_of_copy(member, "db-backup") == backed_up
    assert_snapshots(member, "db", {"before": lab.old["db"]}, lab.pool)


@test(900, cost="long")
def newer_replica_survives_on_a_member_that_is_offline_during_two_failovers():
    """The replicas of `equal` have the same writes, so it gets no further copies."""
    lab = Lab(HEALING, "db", "equal", count=5)
    member, spare = lab.spares
    new = lab.update_only_newer("db")
    wait_until(lambda: member.members()[lab.older.name]["status"] == "Evacuated", SECONDS, "the healing")
    lab.older.start()  # it gets no update before its restore
    lab.lose_one(lab.newer)
    lab.lose_one(lab.home)
    member.covey("cluster", "restore", lab.older.name, "--force")
    wait_until(lambda: locations(member, "Running") == dict.fromkeys(("db", "equal"), lab.older.name), 2 * SECONDS,
               "the failover")
    assert sorted(locations(member)) == ["db", "db-lost", "db-lost2", "equal", "equal-lost"]
    assert '"db-lost2"' in report(member) and list(replicas(member, "equal")) == [lab.newer.name]

    member.covey("cluster", "restore", spare.name, "--force")
    second = write(member, "db")
    update_survivor(member)
    lab.newer.start()
    lab.lose_one(lab.older)
    wait_until(lambda: locations(member, "Running").get("db") == spare.name, 2 * SECONDS, "the second failover")
    assert checksums(member, "db") == second
    member.covey("cluster", "restore", lab.newer.name, "--force")
    update_survivor(member)
    member.covey("move", "db", "--stateless", "--target", lab.newer.name)
    member.covey("config", "set", "db", "replica.members=0")
    wait_until(lambda: not replicas(member, "db"), SECONDS, "the deletion of the replicas")
    lab.check_kept(member, "db-lost2", new)


@test(600, cost="long")
def newer_replica_survives_a_forced_removal():
    lab = Lab(NO_HEALING, "db")
    member = lab.newer
    new = lab.update_only_newer("db")
    member.covey("cluster", "evacuate", lab.newer.name, "--force")
    lab.swap(lab.home, lab.older, member)
    assert "would stay as a -lost copy" in advice(member, "replica promote db")
    member.covey("cluster", "remove", lab.home.name, "--force", "--host-is-off", "--yes")
    assert locations(member) == {"db": lab.older.name, "db-lost2": lab.newer.name}
    member.covey("cluster", "restore", lab.newer.name, "--force")
    update_survivor(member)
    assert '"db-lost2"' in report(member)
    lab.check_kept(member, "db-lost2", new)


@test(600, cost="long")
def newer_replica_survives_a_restore_without_the_host():
    lab = Lab(NO_HEALING, "db")
    member = lab.newer
    add_target(member)
    backed_up = write(member, "db")
    member.covey("backup", "create", "off", "db")
    new = lab.update_only_newer("db")
    lab.swap(lab.home, lab.older, member)
    member.covey("backup", "restore", "off", "db", "--in-place", "--host-is-off", "--yes")
    assert checksums(member, "db") == backed_up
    assert sorted(locations(member)) == ["db", "db-lost", "db-lost2"]
    assert volumes(member)["db-data-lost"] == lab.home.name
    lab.check_kept(member, "db-lost2", new)


def sends_nothing(member, name):
    query = "sql", "global", "SELECT volume FROM instances_replicas ORDER BY volume"
    before = member.admin(*query).stdout
    member.covey("replica", "update", name)
    return member.admin(*query).stdout == before


@test(400, cost="long")
def newer_copy_is_found_although_the_clock_went_back():
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    first, _, home = start(NO_HEALING)
    names = "backup-last", "replica-last", "idle", "former", "partial"
    for name in names:
        launch_marked(home, name, count=1)
    first.covey("snapshot", "create", "partial", "only-replicated")
    first.covey("replica", "update", "partial")
    first.covey("backup", "create", "off", "partial", "--no-snapshots")
    write_late(home, "former")
    wait_until(lambda: sends_nothing(first, "idle"), SECONDS, "an update that sends nothing")
    first.covey("backup", "create", "off", "replica-last", "idle", "former")
    first.admin("sql", "global", "DELETE FROM instances_backup_places"  # as for a backup of version 0.5
                " WHERE instance_id = (SELECT id FROM instances WHERE name = 'former')")
    assert sends_nothing(first, "idle")

    clock.set(17)
    write_late(home, "backup-last")
    first.covey("backup", "create", "off", "backup-last")
    write_late(home, "replica-last")
    first.covey("replica", "update", "replica-last")
    wait_for_updates(first)
    lose(first, home)

    def plan(name):
        return " ".join(first.covey("replica", "promote", name, "--host-is-off", "--dry-run").stdout.split())
    assert "in off is newer than the replica" in plan("backup-last"), plan("backup-last")
    assert "in off may be newer than the replica" in plan("former"), plan("former")
    assert "Its backup" not in plan("replica-last") + plan("idle")
    assert "Its backup in off is newer" in advice(first, "backup-last back from its replica")
    for name, fate in zip(names, ("is deleted", "is newer than", "is deleted", "may have data", "may have data")):
        said = first.covey("backup", "restore", "off", name, "--in-place", "--host-is-off", "--yes")
        assert re.search(f"The replica of {name} on \\S+ {fate}", said.stdout + said.stderr), said
    kept = sorted(name for name in locations(first) if name.endswith("-lost2"))
    assert kept == ["former-lost2", "partial-lost2", "replica-last-lost2"], kept
    assert first.covey("file", "pull", "replica-last-lost2/mark", "-").stdout == "late\n"
    assert marks(first, "backup-last") == ["late", "late"]
    assert first.rest.get("/1.0/instances/partial-lost2/snapshots")


@test(400, cost="long")
def newer_backup_of_a_volume_is_found_although_the_clock_went_back():
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    first, _, home = start(NO_HEALING)
    names = "backup-last", "replica-last", "idle"
    for name in names:
        create(home, name, "-c", "volumes.follow=true", count=1)
        home.covey("storage", "volume", "create", "default", name, "--target", home.name)
        home.covey("storage", "volume", "attach", "default", name, name, "/data")
    settle(home)
    wait_until(lambda: sends_nothing(first, "idle"), SECONDS, "an update that sends nothing")
    for name in "replica-last", "idle":
        first.covey("backup", "create", "off", f"default/{name}")
    assert sends_nothing(first, "idle")

    clock.set(17)
    for name in names[:2]:
        first.covey("storage", "volume", "file", "push", "-", "default", f"{name}/mark", stdin="earlier")
        first.covey("replica", "update", name)
    wait_for_updates(first)
    first.covey("config", "set", "backup-last", "replica.schedule=@never")
    first.covey("storage", "volume", "file", "push", "-", "default", "backup-last/mark", stdin="late")
    first.covey("backup", "create", "off", "default/backup-last")
    lose(first, home)

    plans = [" ".join(first.covey("replica", "promote", name, "--host-is-off", "--dry-run").stdout.split())
             for name in names]
    assert "The backup of volume" not in plans[1] + plans[2], plans
    assert "The backup of volume default/backup-last" in advice(first, "backup-last back from its replica")
    command = re.search(r'in off is newer than the replica on \S+ "covey (backup restore [^"]+)"', plans[0])
    assert command, plans[0]
    first.covey(*shlex.split(command[1]))
    assert first.covey("storage", "volume", "file", "pull", "default", "backup-last-backup/mark", "-").stdout == "late"


@test(400, cost="long")
def newer_replica_of_unknown_descent_is_never_replaced():
    """An upgrade can leave such a replica."""
    lab = Lab(HEALING, "db")
    member = lab.home
    add_target(member)
    new = write(member, "db")
    snapshot(member, "db", "since")
    member.covey("replica", "update", "db")
    wait_for_updates(member)
    write(member, "db")
    member.covey("backup", "create", "off", "db")
    assert "Its backup of" in forecast(member, lab.home)["db"]["reason"]
    member.admin("sql", "global", "UPDATE instances_replicas SET lineage = 'unknown:0.1' WHERE snapshot_id = 0 AND"
                 f" node_id = (SELECT id FROM nodes WHERE name = '{lab.newer.name}')")
    fails(member, "may have writes that the instance lacks", "move", "db", "--stateless", "--target", lab.newer.name)
    member.covey("replica", "update", "db")
    member.covey("replica", "verify", "db")
    assert len(replicas(member, "db")) == 2
    lab.check_kept(member, "db-lost2", new)


main()
