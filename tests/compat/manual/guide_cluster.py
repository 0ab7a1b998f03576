"""The guide's pages on instances, storage, the cluster and backups. guide_blocks.py assigns them to the scenarios."""
import pathlib
import re

from forming import assert_formed
from guide_blocks import follows_guide
from guide_reader import NETWORK, ROUTER, Reader, form_cluster
from harness import main, test, wait_until
from restic_program import RESTIC, use_restic
from s3_server import ACCESS_KEY, BUCKET, SECRET_KEY, S3Server

SECONDS = 120


def write(reader, path, text):
    reader.covey("file", "push", "-", path, stdin=text)


def read(reader, path):
    return reader.covey("file", "pull", path, "-")


@test(300, cost="long")
@follows_guide
def guide_forming():
    reader = Reader(formed=False)
    reader.follow("forming.md")
    assert_formed(reader.hosts.members, "btrfs")
    assert reader.covey("config", "get", "cluster.shutdown_action") == "evacuate\n"


@test(300, cost="long")
@follows_guide
def guide_forming_by_hand():
    reader = Reader(2, formed=False)
    reader.follow("forming.md")
    reader.hosts.wait_online()


@test(300, cost="long")
@follows_guide
def guide_instances():
    reader = Reader()
    reader.follow("instances.md")
    assert reader.first.rest.get("/1.0/instances") == []
    reader.follow("devices.md")
    assert set(reader.instance("web")["devices"]) == {"http", "data", "eth0", "serial"}
    reader.follow("moves.md")
    assert reader.first.rest.get("/1.0/storage-pools/local/volumes/custom/data")["location"] == "node3"
    assert reader.instance("db")["status"] == "Running"


@test(300, cost="long")
@follows_guide
def guide_snapshots():
    reader = Reader()
    reader.follow("snapshots.md")
    assert reader.covey("list", "--format", "csv", "--columns", "ns") == "old,STOPPED\nweb,RUNNING\nweb2,STOPPED\n"


@test(300, cost="long")
@follows_guide
def guide_storage():
    reader = Reader()
    assert "hello\n" in reader.follow("storage.md")
    reader.covey("storage", "volume", "file", "pull", "fast", "data/here", "-")
    assert "state: healthy" in reader.follow("disk-health.md")


@test(300, cost="long")
@follows_guide
def guide_placement():
    reader = Reader()
    reader.follow("placement.md", until="Rebalance the cluster")
    assert reader.instance("app")["location"] == reader.instance("db")["location"]
    reader.follow("placement.md")
    assert "node3" in reader.follow("scriptlet.md")


@test(400, cost="long")
@follows_guide
def guide_members():
    reader = Reader(4)
    reader.covey("launch", "debian", "web", "--target", "node2")
    assert "web" in reader.follow("maintenance.md")
    assert reader.instance("web")["location"] == "node2"
    reader.follow("members.md")
    assert reader.instance("train")["location"] == "node3"
    reader.covey("delete", "train", "--force")  # No other member is in its group.
    reader.hosts[4].kill()
    reader.follow("leaving.md", "Remove a dead member")
    reader.follow("leaving.md")
    assert sorted(reader.first.members()) == ["node1", "rack2-db1"]


@test(600, cost="long")
@follows_guide
def guide_high_availability():
    reader, page = Reader(), "high-availability.md"
    reader.covey("backup", "target", "add", "offsite", str(reader.home / "backups"))
    for command in "covey protect", "covey unprotect", "covey replica promote":
        reader.answer(command)
    assert "It would fail over" in reader.follow(page, "Protect instances")
    reader.covey("delete", "db", "--force")
    reader.follow(page, until="After a failover")

    write(reader, "web/root/orders", "late")
    write(reader, "web/data/orders.db", "later")
    lost = next(member for member in reader.hosts if member.name == reader.instance("web")["location"])
    reader.first = reader.hosts[3]
    lost.expected_down = True
    lost.admin("shutdown", "--force")
    wait_until(lambda: not lost.alive(), SECONDS, "the shutdown")
    reader.follow(page, "Promote a replica")
    assert reader.instance("web")["location"] != lost.name
    lost.start()
    wait_until(lambda: reader.instance("web-lost")["status"] == "Stopped", SECONDS, "the lost copy")
    reader.follow(page)
    assert [(reader.home / name).read_text() for name in ("orders", "orders.db")] == ["late", "later"]


@test(600, cost="long")
@follows_guide
def guide_recovery():
    reader, page = Reader(), "recovery.md"
    hosts, others = reader.hosts, reader.hosts.members[1:]
    for command in "rescue", "recover-from-quorum-loss", "restore":
        reader.answer(f"covey admin cluster {command}")
    reader.words["covey admin recover"] = "yes | covey admin recover"

    def without_the_others(heading):
        for member in others:
            member.kill()
        wait_until(lambda: not reader.first.status(digest=False).get("leader_id"), SECONDS, "no leader")
        reader.follow(page, heading)
        reader.covey("profile", "set", "default", f"user.step={heading}")
        reader.control_daemons(others, "start")
        hosts.wait_online(SECONDS)
        wait_until(lambda: list(hosts.roles().values()).count("voter") == 3, SECONDS, "three voters")
    without_the_others("Rescue the cluster")
    without_the_others("Recover from one member")

    hosts.add_address(reader.first, f"{NETWORK}.42")
    for heading, url in (("Change the address of one member", f"https://{NETWORK}.42:8443"),
                         ("Change all addresses at once", f"https://{NETWORK}.42:9443")):
        reader.follow(page, heading)
        wait_until(lambda url=url: hosts[2].members()["node1"]["url"] == url, SECONDS, url)
        hosts.wait_online(SECONDS)

    reader.follow(page, "Back up the database")
    reader.covey("launch", "debian", "late", "--target", "node2")
    reader.control_daemons(hosts.members, "stop")
    reader.follow(page, "Restore the database")
    reader.control_daemons(others, "start")
    hosts.wait_online(SECONDS)
    assert reader.first.rest.get("/1.0/instances") == []
    reader.follow(page)
    assert reader.instance("late")["location"] == "node2"


def restore_new_cluster(reader, key):
    reader.covey("stop", "--all", "--force")
    reader.control_daemons(reader.hosts.members, "stop")
    reader.first = reader.hosts.add()
    form_cluster([reader.first])
    reader.covey("backup", "target", "add", "offsite", str(reader.home / "backups"), stdin=key)
    reader.follow("restoring.md", "Restore into a new cluster")
    assert reader.instance("web")["status"] == "Running" and read(reader, "web/data/note") == "saved"


@test(900, cost="long")
@follows_guide
def guide_backups():
    use_restic()
    reader = Reader()
    server = S3Server(ROUTER, launcher=("nsenter", f"--net=/run/netns/{reader.hosts.switch}"), tls=False)
    (reader.home / "secret.txt").write_text(SECRET_KEY)
    reader.words |= {"https://s3.example.net/covey": f"{server.url}/{BUCKET}", "=ACCESS": f"={ACCESS_KEY}"}
    reader.follow("backups.md")
    server.stop()
    reader.covey("backup", "target", "remove", "cloud")
    reader.covey("delete", "web2")
    for volume in "web2-volume0", "data2":
        reader.covey("storage", "volume", "delete", "local", volume)
    for path in "web/root/note", "web/data/note":
        write(reader, path, "saved")
    reader.covey("backup", "create", "offsite", "web")
    reader.follow("rehearsals.md")

    write(reader, "web/data/note", "damaged")
    reader.follow("restoring.md", until="Restore into a new cluster")
    assert read(reader, "web/data/note") == read(reader, "web-copy/root/note") == "saved"
    assert "localhost" in (reader.home / "hosts.old").read_text()

    key = re.match(r"[0-9a-f]{64}", reader.covey("config", "get", "backups.target.offsite.encryption_key")).group()
    cluster, = pathlib.Path(reader.home, "backups").glob("restic/*/default")
    reader.words |= {"CLUSTER": cluster.parent.name, "ENCRYPTION_KEY": key, "\nrestic ": f"\n{RESTIC} --no-cache "}
    reader.follow("restoring.md", "Recover with restic alone")
    assert (reader.home / "web/rootfs/root/note").read_text() == "saved"
    restore_new_cluster(reader, key)


main()
