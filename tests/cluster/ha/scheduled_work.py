"""The failure of scheduled work is a condition, and the reports show only the copies that exist."""
import contextlib
import os
import re
import subprocess

from applied import change_conditions
from background import speed_up
from clock import Clock
from exact_copies import sql
from harness import Cluster, main, needs_covey, test, wait_until
from s3_server import S3Server

SECONDS = 90
INSTANCE, VOLUME = "/1.0/instances/c1", "/1.0/storage-pools/default/volumes/custom/data"
LIMITS, DEVICES = 1, 2  # enum change_part
KEYS = ("snapshots.schedule", "backups.schedule")


def create_server():
    """A standalone server with an instance and a volume."""
    needs_covey("conditions and cluster metrics")
    speed_up(10)
    cluster, clock = Cluster(0, formed=False), Clock()
    server = cluster.add(start=False)
    server.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    server.start()
    server.covey("storage", "create", "default", "dir")
    server.covey("init", "--empty", "c1", "-s", "default", "-c", "snapshots.schedule.stopped=true")
    server.covey("storage", "volume", "create", "default", "data")
    return cluster, server, clock


@contextlib.contextmanager
def immutable(*directories):
    for directory in directories:
        os.makedirs(directory, exist_ok=True)
    subprocess.run(["chattr", "-R", "+i", *directories], check=True, timeout=SECONDS)
    try:
        yield
    finally:
        subprocess.run(["chattr", "-R", "-i", *directories], check=True, timeout=SECONDS)


def failures(server):
    return {(one["entity_url"], re.search(r"last run of (\S+)", one["description"])[1])
            for one in server.rest.get("/1.0/cluster/problems") if one["check"] == "schedule"}


@test(300, cost="costly")
def scheduled_failures_are_conditions():
    _, server, clock = create_server()
    everything = {(url, key) for url in (INSTANCE, VOLUME) for key in KEYS}
    for url in (INSTANCE, VOLUME):
        server.rest.patch(url, {"config": dict.fromkeys(KEYS, "0 * * * *")})
    with immutable(f"{server.dir}/backups", f"{server.dir}/storage-pools/default/snapshots"):
        assert server.covey("snapshot", "create", "c1", check=False).returncode == 1
        assert not failures(server), "the user has seen this failure"
        clock.next_hour()
        wait_until(lambda: failures(server) == everything, SECONDS, "all four failures", every=0.5)
        clock.set(20)
        server.restart()
        assert failures(server) == everything
        server.covey("storage", "volume", "unset", "default", "data", "backups.schedule")
        assert failures(server) == everything - {(VOLUME, "backups.schedule")}
        server.covey("storage", "volume", "rename", "default", "data", "data2")
        assert (f"{VOLUME}2", "snapshots.schedule") in failures(server)
        server.covey("storage", "volume", "rename", "default", "data2", "data")
    clock.next_hour()
    wait_until(lambda: not failures(server), SECONDS, "the next runs to succeed", every=0.5)


@test(300, cost="long")
def failing_cleanup_is_a_condition():
    """The snapshot has expired and is no longer listed, but its files still use disk space."""
    _, server, clock = create_server()

    def reported():
        return any("Failed to free" in one["description"] for one in server.rest.get("/1.0/cluster/problems"))
    server.covey("config", "set", "c1", "snapshots.expiry=1H")
    server.covey("snapshot", "create", "c1")
    with immutable(f"{server.dir}/storage-pools/default/snapshots"):
        clock.next_hour()
        clock.next_hour()
        wait_until(reported, SECONDS, "the condition", every=2)
    wait_until(lambda: not reported(), SECONDS, "the cleanup", every=1)
    assert not [one for one in server.rest.get("/1.0/cluster/problems") if one["check"] == "schedule"]


def mark_pending(server, part):
    sql(server, f"INSERT INTO instances_changes (instance_id, generation, parts) SELECT id, 1, {part} FROM instances"
                " WHERE name = 'web'")


@test(300, cost="long")
def failing_retry_for_an_instance_is_a_condition():
    """A profile's device has not reached a running instance, and its source has vanished since."""
    cluster, server, _ = create_server()
    source = f"{server.dir}.share"
    cluster.import_image(member=server)
    server.covey("launch", "busybox", "web", "-s", "default")
    sql(server, "INSERT INTO instances_devices (instance_id, name) SELECT id, 'share' FROM instances"
                " WHERE name = 'web'")
    for key, value in (("type", "disk"), ("source", source), ("path", "/share")):
        sql(server, "INSERT INTO instances_devices_config (instance_device_id, key, value)"
                    f" SELECT id, '{key}', '{value}' FROM instances_devices WHERE name = 'share'")
    mark_pending(server, DEVICES)

    def reported():
        return any(source in text for text in change_conditions(server, "web"))
    wait_until(reported, SECONDS, "the condition", every=2)
    os.mkdir(source)
    wait_until(lambda: not reported(), SECONDS, "the retry to succeed", every=1)
    server.covey("exec", "web", "--", "test", "-d", "/share")


@test(300, cost="long")
def failing_sweep_of_limits_is_a_condition():
    """The stored configuration of a running instance cannot be applied. No request triggers the later success."""
    cluster, server, _ = create_server()
    cluster.import_image(member=server)
    server.covey("launch", "busybox", "web", "-s", "default")
    sql(server, "INSERT INTO instances_config (instance_id, key, value) SELECT id, 'linux.kernel_modules',"
                " 'covey_absent' FROM instances WHERE name = 'web'")
    mark_pending(server, LIMITS)

    def reported():
        return any("covey_absent" in text for text in change_conditions(server, "web"))
    wait_until(reported, SECONDS, "the condition", every=2)
    sql(server, "DELETE FROM instances_config WHERE key = 'linux.kernel_modules'")
    wait_until(lambda: not reported(), SECONDS, "the retry to succeed", every=1)


@test(300, cost="costly")
def metrics_show_the_copies_that_exist():
    cluster, server, _ = create_server()

    def expect(*copies):
        def match():
            text = server.rest.request("GET", "/1.0/metrics").body.decode()
            found = re.findall(r'^covey_\w*copy_age_seconds\{copy="(\w+)",project="default",name="(\w+)"', text, re.M)
            return "covey_backup_age_seconds{" in text and set(found) == set(copies)
        wait_until(match, SECONDS, f"the copies {copies}", every=1)
    server.covey("config", "set", "c1", "backups.schedule=0 * * * *", "backups.target=off")
    server.rest.patch("/1.0", {"config": S3Server(f"{cluster.prefix}.50").config("off")})
    expect()
    server.covey("snapshot", "create", "c1")
    server.rest.post(f"{INSTANCE}/backups", {})
    key = server.rest.post(f"{VOLUME}/backups", {"target": {"name": "off"}})["metadata"]["key"]
    expect(("snapshot", "c1"), ("backup", "c1"), ("bucket", "data"))
    server.covey("backup", "delete", "off", key)
    expect(("snapshot", "c1"), ("backup", "c1"))


main()
