"""The cluster and the bucket that version 0.2 stored (tests/data/format-7) open completely."""
import os
import pathlib
import subprocess
import time

import boot_media
import harness
import leftovers
import machines
from harness import ROOT, Cluster, Skip, main, needs_covey, refused, test, wait_until
from s3_server import S3Server

DATA = pathlib.Path(ROOT, "tests", "data", "format-7")
VOLUME = "/1.0/storage-pools/default/volumes/custom/data"
SECONDS = 60


def unpack(name, directory):
    needs_covey("its own data")
    if os.uname().machine != "x86_64":
        raise Skip("the stored instances are for x86-64")
    subprocess.run(["tar", "-C", directory, "--numeric-owner", "--xattrs", "-xpf", DATA / name], check=True,
                   timeout=SECONDS)


class StoredCluster(Cluster):
    def __init__(self):
        super().__init__(0, formed=False)
        unpack("members.tar.xz", harness.CURRENT.dir)
        now = time.time_ns()  # an upgrade without a reboot; otherwise the replica would stay as a -lost copy
        dates = "".join(f"UPDATE {table} SET taken_date = {now} WHERE taken_date < {now};\n"
                        for table in ("instances_replicas", "instances_replicas_parts"))
        for _ in range(3):
            member = self.add(start=False)
            pathlib.Path(member.dir, "database", "patch.global.sql").write_text(  # the state had another path
                f"UPDATE storage_pools_config SET value = '{member.test.dir}/' || node_id || '/storage-pools/default' "
                f"WHERE key = 'source';\n{dates}")
            member.start(wait=False)
        for member in self:
            member.wait_ready()
        self.wait_online()
        wait_until(lambda: self.role_counts() == (3, 0, 0), SECONDS, "three voters")

    def network(self, count):
        return "127.0.7"

    def lose_database_host(self):
        leftovers.power_off(self[3])
        self[1].covey("cluster", "remove", self[3].name, "--force", "--host-is-off", "--yes")
        wait_until(lambda: self[1].rest.get("/1.0/instances/db")["location"] != self[3].name, SECONDS, "the failover")


def read(member, path):
    return member.covey("file", "pull", path, "-").stdout.strip()


def check_database(member):
    def contents():
        member.covey("start", "db")
        found = read(member, "db/note"), read(member, "db/data/note")
        member.covey("stop", "--force", "db")
        return found
    assert contents() == ("late root", "late volume")
    member.covey("restore", "db", "early")
    member.rest.put(VOLUME, {"restore": "early"})
    assert contents() == ("early root", "early volume")


def check_application(member):
    member.covey("start", "app")
    machines.wait_for_console(member, "app", "of the application", seconds=SECONDS)
    init = member.rest.get("/1.0/instances/app/state")["pid"]
    assert b"COLOUR=green" in pathlib.Path(f"/proc/{init}/environ").read_bytes()
    member.covey("stop", "--force", "app")


@test(180)
def released_instances_and_roles():
    member = StoredCluster()[1]
    check_database(member)
    check_application(member)
    viewer = member.tls(cert=os.path.join(member.test.dir, "watchers"))
    assert len(viewer.get("/1.0/instances")) == 3
    refused(403, "", viewer.delete, "/1.0/instances/app")


@test(180)
def released_replica_takes_over():
    cluster = StoredCluster()
    cluster.lose_database_host()
    check_database(cluster[1])


@test(180)
def released_replica_is_corrected():
    """The replica has old contents in a file whose size and time are right. Nobody requests an update."""
    cluster = StoredCluster()
    pool = pathlib.Path(cluster[1].dir, "storage-pools", "default")
    wait_until(lambda: {path.read_text() for path in pool.glob("containers/*/rootfs/version")} == {"1.0.2\n"}, SECONDS,
               "the repair")
    cluster.lose_database_host()
    assert read(cluster[1], "db/version") == "1.0.2"
    check_database(cluster[1])


@test(300)
def released_saved_state_continues():
    """The guest writes a greeting when it boots, and then only dots."""
    machines.need_machines()
    member = StoredCluster()[1]
    with machines.without_spice():
        result = member.covey("start", "vm", check=False)
        assert result.returncode == 1 and "module ui-spice-core" in result.stderr, result
        boot_media.init_empty(member, "new")
        member.covey("start", "new")
        member.covey("delete", "--force", "new")
    member.covey("start", "vm")
    machines.wait_for_console(member, "vm", "." * 8, seconds=SECONDS)
    assert "booted" not in machines.console_log(member, "vm")
    member.covey("stop", "--force", "vm")


@test(180)
def s3_backups_of_release_restore():
    server = S3Server("127.0.0.1", tls=False)
    server.stop()
    unpack("bucket.tar.xz", server.bucket)
    server.start()
    member = Cluster(1, config=server.config("off"))[1]
    assert "without groups and roles" in member.covey("backup", "restore", "off").stderr
    for text, *command in (("only another cluster", "recover", "off", "db", "--in-place"),
                           ("no backup", "rehearse", "off", "db")):
        result = member.covey("backup", *command, check=False)
        assert result.returncode == 1 and text in result.stderr, result
    released = max((one for one in member.rest.get("/1.0/backup-targets/off/backups")
                    if (one["kind"], one["name"]) == ("instance", "db")), key=lambda one: one["created_at"])
    member.covey("backup", "confirm")
    assert read(member, "db/version") == "1.0.2"
    check_database(member)
    check_application(member)
    member.covey("backup", "recover", "off", "db", "--in-place", "--cluster", released["cluster"])
    assert read(member, "db/version") == "1.0.2"
    check_database(member)


main()
