"""A member whose disk is full, or whose copy of the database cannot be read: the cluster goes on, and the member comes back by itself."""
import contextlib
import os
import subprocess
import time

from alert_receivers import WebReceiver, receiver_config
from background import speed_up
from harness import Cluster, RestError, busybox_image, main, needs_covey, refused, test, wait_until

DISK = "96m"
WRITE_SECONDS_MAX = 10  # one election on a busy machine


class SmallDisks(Cluster):
    """Every member's folder is a file system of its own."""

    def member(self, index, host, core_host):
        member = super().member(index, host, core_host)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=711", "tmpfs", member.dir], check=True)
        return member


def fill(member):
    """Leaves no byte; returns the file that takes them."""
    path = os.path.join(member.dir, "ballast")
    with open(path, "wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            return path


def logged(member, text):
    with open(member.logfile, encoding="utf-8") as file:
        return text in file.read()


def told_soon(member):
    """Nobody waits for an answer as long as there is no room; what the last start held may have made some."""
    try:
        member.rest.get("/1.0/profiles", timeout=20)
    except RestError as error:
        assert error.code == 503 and "No space left in " in error.text, error


def write(member, name, count=30):
    """Large writes, none of which may fail or take long."""
    for number in range(count):
        begun = time.monotonic()
        member.rest.post("/1.0/profiles", {"name": f"{name}{number}", "description": "x" * 60000})
        took = time.monotonic() - begun
        assert took < WRITE_SECONDS_MAX, f"write {number} took {took:.1f} s"


@test(150)
def full_disk():
    """The leader's disk is full, then another voter's: writes go on, and both are back soon after there is room, in the same process."""
    needs_covey("it ends there")
    cluster = SmallDisks(3, config={"cluster.offline_threshold": "11"})
    with open(busybox_image(), "rb") as image:  # never the last of a disk that the database needs, too
        refused(503, "No space left for the image", cluster[1].rest.post, "/1.0/images", image.read(), headers={"Content-Type": "application/octet-stream"})
    assert not any(os.listdir(os.path.join(member.dir, "images")) for member in cluster)
    victim = None
    for name in ("leader", "follower"):
        wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
        leader = cluster.leader()
        victim = leader if name == "leader" else next(one for one in cluster if one not in (leader, victim))
        other = next(one for one in cluster if one not in (leader, victim))
        ballast = fill(victim)
        for batch in range(3):  # SQLite needs no space while it reuses its write-ahead log of 4 MiB
            write(other, f"{name}{batch}-")
            if logged(victim, "daemon.no-space"):
                break
        wait_until(lambda: logged(victim, "daemon.no-space"), 30, "a member that waits for room")
        told_soon(victim)
        os.unlink(ballast)
        victim.wait_ready()
        cluster.wait_online(60)
    cluster.assert_equal_state()


@test(90, cost="long")
def full_disk_at_checkpoint():
    """SQLite's write-ahead log still has space, but the database file cannot grow. The daemon waits and resumes."""
    needs_covey("it ends there")
    member = SmallDisks(1)[1]
    wal = os.path.join(member.dir, "database", "global.sqlite-wal")
    subprocess.run(["fallocate", "--keep-size", "--length", "16M", wal], check=True)
    ballast = fill(member)
    with contextlib.suppress(OSError, RestError):  # the write that meets the checkpoint
        write(member, "large", 100)
    wait_until(lambda: not member.alive() or logged(member, "daemon.no-space"), 30, "a member that waits for space")
    assert member.alive() and logged(member, "checkpoint"), member.log_tail()
    os.unlink(ballast)
    member.wait_ready()
    assert "/1.0/profiles/large0" in member.rest.get("/1.0/profiles")


@test(240, cost="long")
def alerts_of_a_single_server_with_a_full_disk():
    """Once while the daemon runs on, and once when a write makes it restart and wait."""
    needs_covey("LXD sends no alerts")
    speed_up(10)
    member, web = SmallDisks(1)[1], WebReceiver()
    member.rest.patch("/1.0", {"config": receiver_config("hook", web.keys("webhook", "/hook"))})

    def states():
        return [alert["state"] for alert in web.alerts("/hook", "disk") if alert["id"].startswith("no-space")]
    ballast = fill(member)
    wait_until(lambda: states() == ["began"], 60, "the alert")
    os.unlink(ballast)
    wait_until(lambda: len(states()) == 2, 60, "its end")
    member.wait_ready()
    subprocess.run(["fallocate", "--keep-size", "--length", "16M", f"{member.dir}/database/global.sqlite-wal"], check=True)
    ballast = fill(member)
    with contextlib.suppress(OSError, RestError):
        write(member, "large", 100)
    wait_until(lambda: logged(member, "daemon.no-space"), 30, "a member that waits for space")
    assert states()[2:] == ["began"], states()
    os.unlink(ballast)
    wait_until(lambda: len(states()) == 4, 90, "the end after the restart")
    assert states() == ["began", "ended"] * 2, states()


@test(120, cost="long")
def unreadable_copy():
    """The leader's copy of the database is damaged under it: it makes another one from the log, in the same process, and nothing acknowledged is missing."""
    needs_covey("its own files")
    cluster = Cluster(3, config={"cluster.offline_threshold": "11"})
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 30, "three voters")
    leader = cluster.leader()
    other = next(one for one in cluster if one is not leader)
    other.rest.post("/1.0/profiles", {"name": "before"})
    for ending in ("", "-wal"):
        path = os.path.join(leader.dir, "database", "global.sqlite" + ending)
        size = os.path.getsize(path)
        with open(path, "r+b") as file:
            file.write(os.urandom(size))

    def answers():
        try:
            return {one["name"] for one in other.rest.get("/1.0/profiles?recursion=1")} == {"default", "before"} and logged(leader, "database.lost")
        except RestError:
            return False
    wait_until(answers, 30, "everything from a member with a good copy")
    other.rest.post("/1.0/profiles", {"name": "after"})
    cluster.wait_online(60)
    cluster.assert_equal_state()


main()
