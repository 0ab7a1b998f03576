"""Backups to an S3 bucket: schedules, retention and encryption, and that no failure costs an older backup."""
import contextlib
import hashlib
import io
import os
import pathlib
import signal
import subprocess
import tarfile
from datetime import datetime, timedelta

from background import speed_up
from crashes import allow_crashes, crash_at, wait_for_crash
from clock import Clock
from exact_copies import sql
from harness import Cluster, RestError, certificate_body, client_certificate, main, refused, test, wait_until
from s3_server import ACCESS_KEY, BUCKET, SECRET_KEY, S3Server

SECONDS = 90
LATE = "Scheduled backup is late or has failed"
BACKUPS = "/1.0/instances/c1/backups"
TARGET = "/1.0/backup-targets/off"
OTHER_KEY = "f" * 64


def prepare(count):
    speed_up(10)
    cluster, clock = Cluster(0, formed=False), Clock()
    for _ in range(count):
        member = allow_crashes(cluster.add(start=False))
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
        member.start()
    server = S3Server(f"{cluster.prefix}.50")
    cluster.form(config=server.config("off"))
    cluster.import_image()
    return cluster, clock, server


def fails(member, text, *arguments):
    result = member.covey(*arguments, check=False)
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stdout, result.stderr)


def late(member):
    return [one["last_message"] for one in member.rest.get("/1.0/warnings?recursion=1")
            if one["type"] == LATE and one["status"] != "resolved"]


def wait_idle(cluster):
    def is_idle():
        files = [name for member in cluster for _, _, names in os.walk(f"{member.dir}/backups") for name in names]
        return not (files or sql(cluster[1], "SELECT id FROM scheduled_runs WHERE start_at > 0 AND failures = 0") or
                    cluster[1].rest.get("/1.0/operations").get("running"))
    wait_until(is_idle, SECONDS, "no running operation, and no file of a backup on a member")


def fill(member, name, megabytes):
    """Writes data that does not compress, and returns its digest."""
    data = os.urandom(megabytes << 20)
    member.rest.post(f"/1.0/instances/{name}/files?path=/root/data", data)
    return hashlib.sha256(data).digest()


def digest_in(archive):
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return hashlib.sha256(tar.extractfile("backup/container/rootfs/root/data").read()).digest()


def export(member, key):
    reply = member.rest.request("GET", f"{TARGET}/export?key={key}")
    assert reply.code == 200, reply.body
    return reply.body


def check_settings(member, server):
    for key, value, rule in (("url", "ftp://x", "URL"), ("bucket", "a/b", "letters"), ("path", "a/../b", "path"),
                             ("encryption_key", "hunter2", "hexadecimal"), ("ca_cert", "x", "PEM")):
        error = refused(400, rule, member.rest.patch, "/1.0", {"config": {f"backups.target.off.{key}": value}})
        assert key in error.text and "hunter2" not in error.text, error.text
    fails(member, "backups.target", "config", "set", "c1", "backups.target=a/b")
    fails(member, 'target "none" not found', "backup", "create", "none", "c1")
    for changes, text in (({"secret_key": "wrong"}, "SignatureDoesNotMatch"), ({"ca_cert": ""}, "certificate"),
                          ({"bucket": "absent"}, "NoSuchBucket")):
        member.rest.patch("/1.0", {"config": server.config("bad", **changes)})
        fails(member, text, "backup", "create", "bad", "c1")
    member.rest.patch("/1.0", {"config": server.config("plain", encryption_key="none", path="plain text")})
    fails(member, "private keys", "backup", "create", "plain", "--database")
    assert server.objects() == []


def check_round_trip(cluster, server, digest):
    """Returns the key of a manual backup, which has several parts in both directions."""
    member = cluster[1]
    key, volume_key = member.covey("backup", "create", "off", "c1", "--compression", "none").stdout.split()
    assert "/volume/default/default/data/" in volume_key and member.rest.get(BACKUPS) == []
    for name in server.objects():
        content = (server.bucket / name).read_bytes()
        assert content.startswith(b"CVYENC01") and b"backup/index.yaml" not in content and b"profiles" not in content
    assert digest_in(export(member, key)) == digest
    assert key in member.covey("backup", "list", "off", "--format", "csv").stdout
    member.covey("backup", "import", "off", volume_key, "data2")
    member.covey("storage", "volume", "delete", "default", "data2")

    member.rest.patch("/1.0", {"config": {"backups.target.off.encryption_key": OTHER_KEY}})
    member.rest.patch("/1.0", {"config": server.config("other", encryption_key=OTHER_KEY)})
    fails(member, "another key", "backup", "import", "other", key, "c2")
    member.covey("backup", "target", "remove", "other")
    member.covey("backup", "import", "off", key, "c2", "--target", cluster[2].name, "-d", "data,source=data")
    assert hashlib.sha256(member.rest.request("GET", "/1.0/instances/c2/files?path=/root/data").body).digest() == digest
    member.covey("delete", "c2")

    whole = (server.bucket / volume_key).read_bytes()
    for damaged in (whole[:-1], whole[:100] + bytes([whole[100] ^ 1]) + whole[101:], whole[:10]):
        server.put(volume_key, damaged)
        fails(member, "incomplete", "backup", "import", "off", volume_key, "data2")
    member.covey("backup", "delete", "off", volume_key)
    fails(member, "has no backup", "backup", "delete", "off", volume_key)
    return key


def check_clients(cluster, server):
    """Incus's request works for administrators. A tenant can only send to named targets."""
    member, plain = cluster[1], S3Server(f"{cluster.prefix}.50", 9001, tls=False)
    incus = {"protocol": "s3", "url": plain.url, "bucket_name": BUCKET, "path": "a b/c1.tar.gz",
             "access_key": ACCESS_KEY, "secret_key": SECRET_KEY}
    for field in incus:
        refused(400, f"target.{field}", member.rest.post, BACKUPS, {"target": incus | {field: "a" * 1000000}})
    for key in ("backups.target.plain.secret_key", "backups.target.plain.session_token"):
        refused(400, "at most 16384 bytes", member.rest.patch, "/1.0", {"config": {key: "a" * 1000000}})
    member.rest.post(BACKUPS, {"target": incus})
    assert "backup/index.yaml" in tarfile.open(plain.bucket / incus["path"]).getnames()
    plain.stop()
    member.rest.post("/1.0/projects", {"name": "team", "config": {"restricted": "true"}})
    member.rest.post("/1.0/storage-pools/default/volumes/custom?project=team", {"name": "v"})
    base = client_certificate("tenant")
    member.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(base), "restricted": True,
                                           "projects": ["team"]})
    tenant, url = member.tls(cert=base), "/1.0/storage-pools/default/volumes/custom/v/backups?project=team"
    refused(403, "allow for backup", tenant.post, url, {"target": {"name": "plain"}})
    member.covey("project", "set", "team", "restricted.backups=allow")
    refused(403, "must name a backup target", tenant.post, url, {"target": incus})
    key = tenant.post(url, {"target": {"name": "plain"}})["metadata"]["key"]
    assert "backup/index.yaml" in tarfile.open(server.bucket / "plain text" / key).getnames()
    refused(403, "", tenant.get, "/1.0/backup-targets/plain/backups")
    refused(403, "", tenant.post, "/1.0/backup-targets/plain/import?project=team", {"key": key, "name": "w"})
    check_configurations_stay(server, tenant, url)
    member.covey("config", "set", "backups.database.encrypted=false")
    key = member.covey("backup", "create", "plain", "--database").stdout.strip()
    assert not (server.bucket / "plain text" / key).read_bytes().startswith(b"CVYENC01")
    member.covey("config", "unset", "backups.database.encrypted")


def check_configurations_stay(server, tenant, url):
    """Later configurations, as a tenant can cause them, do not displace the one of an older backup."""
    def configurations():
        return [name for name in server.objects("/configuration/") if name.startswith("plain text/")]

    first, = configurations()
    directory, name = os.path.split(first)
    created, rest = name.split("_", 1)
    server.stop()
    for number in range(1, 111):
        later = datetime.strptime(created, "%Y%m%dT%H%M%S.%fZ") + timedelta(milliseconds=number)
        (server.bucket / directory / f"{later.strftime('%Y%m%dT%H%M%S.%f')[:-3]}Z_{rest}").write_bytes(b"{}")
    server.start()
    tenant.post("/1.0/profiles?project=team", {"name": "change"})
    tenant.post(url, {"target": {"name": "plain"}})
    assert configurations()[0] == first and len(configurations()) == 101, configurations()


def scheduled(server):
    """The scheduled backups of the instance, of its volume and of the database."""
    return [[name for name in server.objects(f"/{kind}/") if ".scheduled" in name and not name.startswith("other/")]
            for kind in ("instance", "volume", "database")]


def run_schedules(cluster, clock, server):
    before = scheduled(server)
    clock.next_hour()
    wait_until(lambda: all(set(now) - set(was) for now, was in zip(scheduled(server), before)), SECONDS, "new backups")
    wait_idle(cluster)
    return scheduled(server)


def check_schedules(cluster, clock, server, manual):
    member = cluster[1]
    member.covey("config", "set", "c1", "backups.schedule=0 * * * *", "backups.target=off", "backups.keep=2")
    member.covey("config", "set", "backups.database.target=off", "backups.database.schedule=0 * * * *",
                 "backups.database.keep=1", "backups.target.off.grace_period=5")
    first = run_schedules(cluster, clock, server)
    foreign = ["other/" + first[0][0].split("/", 1)[1], os.path.dirname(first[0][0]) + "/notes.txt"]
    for name in foreign:
        server.put(name, b"not this cluster's")
    run_schedules(cluster, clock, server)
    third = run_schedules(cluster, clock, server)
    assert [len(names) for names in third] == [2, 2, 1] and not set(sum(first, [])) & set(sum(third, [])), third
    assert {manual, *foreign} <= set(server.objects()) and late(member) == []
    member.admin("cluster", "backup", f"{member.test.dir}/database")
    assert export(member, third[2][0])[:8] == pathlib.Path(member.test.dir, "database").read_bytes()[:8]
    ages = ("covey_backup_age_seconds{", "covey_volume_backup_age_seconds{", "covey_database_backup_age_seconds{")
    wait_until(lambda: all(age.encode() in cluster.leader().rest.request("GET", "/1.0/metrics").body for age in ages),
               SECONDS, "the metrics")


def check_conditions(cluster, clock, server):
    member, before = cluster[1], server.objects()
    clock.next_hour(30)  # too late to catch up
    wait_until(lambda: sum("no backup since" in one for one in late(member)) == 3, SECONDS, "late backups")
    assert "or the cluster was down at its time" in member.admin("doctor", check=False).stdout
    server.stop()
    clock.next_hour()
    wait_until(lambda: sum("connect" in one for one in late(member)) == 3, SECONDS, "the unreachable bucket")
    assert "[backup]" in member.admin("doctor", check=False).stdout
    wait_idle(cluster)
    assert server.objects() == before
    server.start()
    clock.set(30)
    wait_until(lambda: not sql(member, "SELECT id FROM scheduled_runs WHERE start_at > 0 OR operation <> ''"), SECONDS,
               "the repetitions")
    assert set(server.objects()) - set(before)
    wait_until(lambda: late(member) == [], SECONDS, "the end of the warnings")


def check_borrowed_schedules(cluster, clock, server):
    """A volume of the default project gives a restricted project no backups. A detached volume loses none."""
    rest, volumes = cluster[1].rest, "/1.0/storage-pools/default/volumes/custom"
    keys = {"backups.schedule": "0 * * * *", "backups.target": "off"}
    rest.post("/1.0/projects", {"name": "guest", "config": {"restricted": "true", "features.storage.volumes": "false"}})
    rest.post(f"{volumes}?target={cluster[1].name}", {"name": "common"})
    rest.post(f"/1.0/instances?project=guest&target={cluster[1].name}", {
        "name": "g1", "source": {"type": "none"}, "config": keys,
        "devices": {"root": {"type": "disk", "pool": "default", "path": "/"},
                    "common": {"type": "disk", "pool": "default", "source": "common", "path": "/common"}}})
    before = run_schedules(cluster, clock, server)[1]
    assert server.objects("/common/") == []
    rest.delete("/1.0/instances/g1?project=guest")
    for key, value in keys.items():
        refused(403, "allow for backup", rest.patch, f"{volumes}/common?project=guest", {"config": {key: value}})

    cluster[1].covey("storage", "volume", "detach", "default", "data", "c1")  # as if during a scheduled backup
    for _ in range(2):
        rest.post(f"{volumes}/data/backups", {"scheduled": True, "target": {"name": "off"}})
    assert len(before) == 2 and set(before) < set(scheduled(server)[1]), scheduled(server)


def check_local_volume_schedule(cluster, clock):
    member, url = cluster[1], "/1.0/storage-pools/default/volumes/custom/v/backups?project=team"
    member.covey("storage", "volume", "set", "--project", "team", "default", "v", "backups.schedule=0 * * * *",
                 "backups.keep=1")
    for name in ("backup0", "backup1"):
        clock.next_hour()
        wait_until(lambda: [f"/{name}" in one for one in member.rest.get(url)] == [True], SECONDS, f"only {name}")


def check_hung_bucket(cluster, server):
    """The stop of a server that cannot hand its operation over does not wait for the bucket. The backup is completed
    after the next start."""
    alone = cluster.add().bootstrap(server.config("off", path="alone"))
    server.process.send_signal(signal.SIGSTOP)
    try:
        alone.rest.post(f"{TARGET}/database", {}, wait=False)
        wait_until(lambda: alone.children("covey-download"), SECONDS, "a request to the bucket")
        alone.stop(seconds=25)
    finally:
        server.process.send_signal(signal.SIGCONT)
    alone.start()
    wait_until(lambda: [name for name in server.objects("alone/") if "/database/" in name], SECONDS, "the backup")


@test(600, cost="costly")
def backups_to_s3():
    cluster, clock, server = prepare(2)
    member = cluster[1]
    member.covey("init", "busybox", "c1", "--target", cluster[2].name)
    member.covey("storage", "volume", "create", "default", "data", "--target", cluster[2].name)
    member.covey("storage", "volume", "attach", "default", "data", "c1", "/data")
    check_settings(member, server)
    manual = check_round_trip(cluster, server, fill(member, "c1", 34))
    fill(member, "c1", 1)
    check_clients(cluster, server)
    check_schedules(cluster, clock, server, manual)
    check_conditions(cluster, clock, server)
    check_borrowed_schedules(cluster, clock, server)
    check_local_volume_schedule(cluster, clock)
    check_hung_bucket(cluster, server)


@contextlib.contextmanager
def small_disk(directory):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=50M", "bucket", directory], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


@test(600, cost="long")
def s3_backups_killed_or_full():
    cluster, _, server = prepare(3)
    holder = next(member for member in cluster if member is not cluster.leader())
    holder.covey("init", "busybox", "c1", "--target", holder.name, "-c", "backups.keep=1")
    digest = fill(holder, "c1", 17)
    request = {"target": {"name": "off"}, "scheduled": True, "compression_algorithm": "none"}

    def only_backup():
        wait_idle(cluster)
        key, = server.objects("/instance/")
        assert digest_in(export(holder, key)) == digest
        return key

    def crash(member, point):
        """Returns the error of a backup during which the member dies, or None."""
        asked = next(one for one in cluster if one is not member)
        crash_at(member, point)
        operation = asked.rest.post(BACKUPS, request, wait=False)
        wait_for_crash(member)
        try:
            asked.rest.wait(f"/1.0/operations/{operation['id']}")
            return None
        except RestError as error:
            return error.text
        finally:
            member.start()
            cluster.wait_online(SECONDS)

    with small_disk(server.bucket):
        holder.rest.post(BACKUPS, request)
        key = only_backup()
        assert crash(holder, "backup:part-read") and only_backup() == key
        for point in ("backup:part-sent", "backup:stored"):
            leader = cluster.leader()
            if leader is holder:
                holder.restart()
                cluster.wait_online(SECONDS)
                leader = cluster.leader()
            failure, before = crash(leader, point), key
            key = only_backup()
            assert leader is holder or (failure is None and key != before), (point, failure)
        (server.bucket / "filler").write_bytes(bytes(20 << 20))
        refused((400, 500, 503), 'Backup target "off"', holder.rest.post, BACKUPS, request)
        assert only_backup() == key


main()
