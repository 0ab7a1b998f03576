"""The advice about a lost host is true, and its commands bring the right data back."""
import pathlib

import harness
from harness import Cluster, main, needs_covey, test, wait_until
from lost_hosts import (NO_HEALING, advice, bring_back, follow, incidents, launch, lose, marks, start, volumes,
                        write_late)
from replicated import SECONDS, create, fails, locations, settle


def read_mark(member, target):
    return member.covey("storage", "volume", "file", "pull", "default", "data/mark", "-", "--target", target).stdout


@test(400, cost="long")
def lost_volume_comes_back_beside_its_namesake():
    cluster = start(NO_HEALING)
    leader = cluster.leader()
    spare, home = cluster.followers()
    for member in home, leader:
        leader.covey("storage", "volume", "create", "default", "data", "--target", member.name)
        leader.covey("storage", "volume", "file", "push", "-", "default", "data/mark", "--target", member.name,
                     stdin=member.name)
        leader.covey("backup", "create", "off", "default/data", "--target", member.name)
    lose(leader, home)
    follow(leader, advice(leader, "volume default/data back"))
    assert (read_mark(leader, spare.name), read_mark(leader, leader.name)) == (home.name, leader.name)


@test(400, cost="long")
def lost_host_advice_names_the_backup_of_a_restored_instance():
    first, _, home = start(NO_HEALING)
    for name in "web", "namesake":
        launch(home, name)
        first.covey("backup", "create", "off", name)
        first.covey("delete", "--force", name)
    first.covey("backup", "restore", "off", "web", "--start", "--target", home.name)
    launch(home, "namesake")
    lose(first, home)
    fails(first, f"covey cluster give-up {home.name} namesake", "delete", "namesake")
    command = advice(first, "web back from its backup")
    assert "namesake back" not in str(incidents(first))
    follow(first, command)
    assert marks(first, "web") == ["early", "early"]


@test(400, cost="long")
def lost_host_advice_passes_over_a_damaged_backup():
    """The last backup of `web` is damaged. So is that of the volume of `db`, which spoils the set of `db`."""
    first, _, home = start(NO_HEALING)
    for name, damaged in ("web", "web"), ("db", "pages"):
        launch(home, name, *(["--volume", "pages:/data"] if name == "db" else []))
        first.covey("backup", "create", "off", name)
        write_late(home, name)
        key = next(key for key in first.covey("backup", "create", "off", name).stdout.split() if f"/{damaged}" in key)
        archive = pathlib.Path(harness.CURRENT.dir, "off", key)
        archive.write_bytes(archive.read_bytes()[:-64] + bytes([0xff]) * 64)
    assert first.covey("backup", "verify", "off", check=False).returncode != 0
    lose(first, home)
    for name in "web", "db":
        follow(first, advice(first, f"{name} back from its backup"))
        assert marks(first, name) == ["early", "early"]


@test(400, cost="long")
def lost_host_advice_offers_a_backup_that_is_newer_than_the_replica():
    first, _, home = start(NO_HEALING)
    launch(home, "db", count=1)
    write_late(home, "db")
    first.covey("backup", "create", "off", "db")
    lose(first, home)
    replica, _, backup = advice(first, "db back from its replica").partition("Its backup in off is newer.")
    assert "covey replica promote db" in replica, replica
    follow(first, backup)
    assert marks(first, "db") == ["late", "late"]


@test(400, cost="long")
def lost_host_advice_names_a_newer_backup_of_an_attached_volume():
    first, _, home = start(NO_HEALING)
    for name in "web", "plain":
        launch(home, name, "--volume", f"{name}-pages:/data")
        first.covey("backup", "create", "off", name)
    write_late(home, "web")
    first.covey("backup", "create", "off", "default/web-pages")
    lose(first, home)
    assert "newer" not in advice(first, "plain back from its backup")
    instance, _, volume = advice(first, "web back from its backup").partition("Volume default/web-pages has a newer")
    follow(first, instance)
    assert marks(first, "web") == ["early", "early"]
    first.covey("stop", "--force", "web")
    follow(first, volume)
    first.covey("start", "web")
    assert marks(first, "web") == ["early", "late"]


@test(300, cost="long")
def lost_host_of_two_is_promised_no_failover():
    needs_covey("LXD has no replicas")
    cluster = Cluster(2)
    cluster.import_image()
    first, home = cluster
    first.covey("config", "set", "cluster.offline_threshold=11", "cluster.healing_threshold=300")
    create(home, "idle", count=1)
    settle(first)
    first.covey("replica", "update", "idle")
    assert "replica lacks no changes" in " ".join(first.covey("info", "idle").stdout.split())
    launch(home, "db", count=1)
    lose(first, home)
    command = advice(first, "db back from its replica")
    assert "covey starts the instances" not in str(incidents(first))
    follow(first, command)


@test(400, cost="long")
def lost_volume_is_not_written_by_an_old_run():
    """Only the daemon was dead, so the user of the volume has kept running."""
    first, _, home = start(NO_HEALING)
    launch(home, "web", "--volume", "pages:/data")
    launch(home, "bystander")
    home.kill()
    wait_until(lambda: first.members()[home.name]["status"] != "Online", SECONDS, "an offline member")
    first.covey("cluster", "give-up", home.name, "default/pages", "--host-is-off", "--yes")
    bring_back(first, home)
    wait_until(lambda: list(locations(first, "Running")) == ["bystander"], SECONDS, "the end of the old run")
    assert list(volumes(first)) == ["pages-lost"]


@test(400, cost="long")
def removed_member_is_no_longer_a_home():
    first, _, home = start(NO_HEALING)
    launch(home, "db", count=1)
    lose(first, home)
    follow(first, advice(first, "db back from its replica"))
    assert first.covey("config", "get", "db", "volatile.evacuate.origin").stdout.strip() == home.name
    first.covey("cluster", "remove", "--force", "--yes", home.name)
    assert first.covey("config", "get", "db", "volatile.evacuate.origin").stdout.strip() == ""


main()
