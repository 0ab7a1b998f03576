"""The protected clusters and the restic targets that versions 0.3 to 0.5 stored (tests/data) open completely."""
import lzma
import os
import pathlib
import re
import subprocess
import time

import disks
import harness
import leftovers
from alert_receivers import WebReceiver
from harness import ROOT, Cluster, Member, Skip, main, needs_covey, test, wait_until
from restic_program import use_restic
from restic_targets import TARGET, back_up, directory_config, restore

DATA = pathlib.Path(ROOT, "tests", "data", "format-8")
DATA_OF_0_4 = DATA.with_name("format-9")
DATA_OF_0_5 = DATA.with_name("format-10")
STORED_TIMES = {DATA: 1798801875, DATA_OF_0_4: 1798801976, DATA_OF_0_5: 1799492214}
DISK_DIGESTS = ["88fcc16d9f9d151d95c6d9d4995575aed505008648cef1b28a1693d1bea27908",
                "b971e01a9635b5c39a81e26ee41a14b2d1e1c62f87141e8e1bf50c07bd4d6833"]
SECONDS = 120


def unpack(*names: str, data: pathlib.Path = DATA) -> None:
    use_restic()
    if os.uname().machine != "x86_64":
        raise Skip("the stored instances are for x86-64")
    for name in names:
        subprocess.run(["tar", "-C", harness.CURRENT.dir, "--numeric-owner", "--xattrs", "-xpf", data / name],
                       check=True, timeout=SECONDS)


def add_member(cluster: Cluster, data: pathlib.Path = DATA) -> Member:
    """Its clock continues where that of the stored cluster has stopped."""
    member = cluster.add(start=False)
    member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = str(STORED_TIMES[data] + 60 - int(time.time()))
    return member


class StoredCluster(Cluster):
    def __init__(self, receiver: WebReceiver, data: pathlib.Path = DATA) -> None:
        super().__init__(0, formed=False)
        unpack("members.tar.xz", "target.tar.xz", data=data)
        top = harness.CURRENT.dir
        for _ in range(3):
            member = add_member(self, data)
            pathlib.Path(member.dir, "database", "patch.global.sql").write_text(  # the state had other paths and ports
                f"UPDATE storage_pools_config SET value = '{top}/' || node_id || '/storage-pools/default' "
                "WHERE key = 'source';\n"
                f"UPDATE config SET value = '{top}/backups' WHERE key = 'backups.target.off.directory';\n"
                f"UPDATE config SET value = '{top}/plain' WHERE key = 'backups.target.plain.directory';\n"
                f"UPDATE config SET value = '{receiver.url}/ops' WHERE key = 'alerts.receiver.ops.url';\n")
            member.start(wait=False)
        for member in self:
            member.wait_ready()
        self.wait_online()

    def network(self, count: int) -> str:
        return "127.0.7"


def notes(member: Member, instance: str = "db") -> list[str]:
    return [member.covey("file", "pull", f"{instance}{path}", "-").stdout.strip() for path in ("/note", "/data/note")]


def await_running(member: Member, name: str, other_than: str = "") -> str:
    """Returns the instance's member."""
    def location() -> str:
        found = member.rest.get(f"/1.0/instances/{name}")
        return found["location"] if found["status"] == "Running" and found["location"] != other_than else ""
    return str(wait_until(location, SECONDS, f"{name} to run", every=0.5))


def stored_files() -> dict[pathlib.Path, bytes]:
    return {path: path.read_bytes() for path in pathlib.Path(harness.CURRENT.dir, "backups").rglob("*")
            if path.is_file()}


@test(420, cost="costly")
def released_protection_continues() -> None:
    """The due start, the queued alert, the backups and the failover."""
    receiver = WebReceiver()
    cluster = StoredCluster(receiver)
    await_running(cluster[1], "web")
    holder = await_running(cluster[1], "db")
    member = next(one for one in cluster if one.name != holder)
    wait_until(lambda: any("db-lost" in str(one) for one in receiver.messages("/ops")), SECONDS, "the queued alert")
    member.covey("backup", "recover", "off", "db", "copy", "--start", seconds=SECONDS)
    assert notes(member, "copy") == ["second root", "second volume"]
    member.covey("delete", "copy", "--force")
    member.covey("backup", "create", "off", "db", seconds=SECONDS)
    member.covey("backup", "verify", "off", seconds=SECONDS)
    assert {one["verdict"] for one in member.rest.get(f"{TARGET}/backups")} == {"good"}

    wait_until(lambda: cluster.role_counts() == (3, 0, 0), SECONDS, "three voters")
    leftovers.power_off(next(one for one in cluster if one.name == holder))
    member.covey("cluster", "remove", holder, "--force", "--host-is-off", "--yes", seconds=SECONDS)
    await_running(member, "db", other_than=holder)
    assert notes(member) == ["second root", "second volume"]


@test(420, cost="costly")
def cluster_of_0_4_continues() -> None:
    """The pending change, the history of operations, the stored failure, the backups and the replica."""
    cluster = StoredCluster(WebReceiver(), DATA_OF_0_4)
    member = cluster[1]
    assert member.rest.get("/1.0/cluster/groups/default")["config"] == {"user.site": "kept"}
    kept = member.admin("sql", "global", "SELECT uuid FROM operations_history ORDER BY position LIMIT 1").stdout
    assert member.rest.get(f"/1.0/operations/{re.search('[0-9a-f-]{36}(?= )', kept)[0]}")["status_code"] >= 200
    wait_until(lambda: "is not mounted" in member.covey("doctor", check=False).stdout, SECONDS, "the stored failure")
    await_running(member, "db")
    assert member.rest.get("/1.0/instances/web")["expanded_config"]["limits.processes"] == "77"
    wait_until(lambda: "| 0 " in member.admin("sql", "global", "SELECT sum(parts) FROM instances_changes").stdout,
               SECONDS, "the pending change")

    member.covey("backup", "recover", "off", "db", "copy", "--start", seconds=SECONDS)
    assert notes(member, "copy") == ["third root", "third volume"]
    member.covey("backup", "create", "off", "db", seconds=SECONDS)
    member.covey("backup", "verify", "off", seconds=SECONDS)
    assert {one["verdict"] for one in member.rest.get(f"{TARGET}/backups")} == {"good"}
    member.covey("replica", "update", "db", seconds=SECONDS)
    member.covey("replica", "verify", "db", seconds=SECONDS)


@test(420, cost="costly")
def cluster_of_0_5_continues() -> None:
    """The changes that were stored for an absent member, the interrupted copy, the backups and the replicas."""
    subprocess.run(["ip", "link", "add", "keptlan", "up", "type", "bridge"], check=True, timeout=SECONDS)
    member = StoredCluster(WebReceiver(), DATA_OF_0_5)[1]
    rest = member.rest
    trusted = {one["name"]: one for one in rest.get("/1.0/certificates?recursion=1")}
    assert trusted["alice"]["description"] == "the laptop of alice" and not trusted["admin"]["restricted"]
    assert trusted["alice"]["restricted"] and trusted["alice"]["projects"] == ["shop"]
    assert rest.get("/1.0/networks/lan")["status"] == "Created"
    assert rest.get("/1.0/storage-pools/default/volumes/custom/sized")["config"]["size"] == "20MiB"
    for work in ("sum(parts) FROM instances_changes", "count(*) FROM instances_reserved_volumes",
                 "count(*) FROM nodes_stale_runs", "count(*) FROM copied_sources"):
        wait_until(lambda: "| 0 " in member.admin("sql", "global", f"SELECT {work}").stdout, SECONDS, work)
    for volume, user in ("data", "db"), ("data-lost", "db-lost"), ("store", "idle"):
        assert rest.get(f"/1.0/storage-pools/default/volumes/custom/{volume}")["used_by"] == [f"/1.0/instances/{user}"]
    assert rest.get("/1.0/instances/away")["config"]["limits.processes"] == "55"
    member.covey("start", "twin", "idle")
    assert rest.get("/1.0/instances/idle-lost")["location"] == "node3"
    assert member.covey("file", "pull", "resting/note", "-").stdout == "pushed\n"
    await_running(member, "db")
    member.covey("backup", "recover", "off", "db", "copy", "--start", seconds=SECONDS)
    assert notes(member, "copy") == ["third root", "third volume"]
    member.covey("backup", "create", "off", "db", seconds=SECONDS)
    member.covey("backup", "verify", "off", seconds=SECONDS)
    for name in "db", "resting":
        member.covey("replica", "update", name, seconds=SECONDS)
        member.covey("replica", "verify", name, seconds=SECONDS)


@test(300)
def released_disk_backups_restore() -> None:
    """The first backup has the disk as one file, and the second one has it in segments."""
    unpack("disks.tar.xz", data=DATA_OF_0_5)
    member = add_member(Cluster(0, formed=False), DATA_OF_0_5).start().bootstrap(directory_config())
    keys = sorted(one["key"] for one in member.rest.get(f"{TARGET}/backups") if one["kind"] == "volume")
    for number, key in enumerate(keys):
        restore(member, key, f"copy{number}")
    assert [disks.digest(disks.volume_disk(member, f"copy{number}")) for number in range(len(keys))] == DISK_DIGESTS
    restore(member, back_up(member, "/1.0/storage-pools/default/volumes/custom/copy0"), "again")
    assert disks.digest(disks.volume_disk(member, "again")) == DISK_DIGESTS[0]


@test(300)
def released_restic_target_restores() -> None:
    """Reading the target changes nothing in it."""
    unpack("target.tar.xz")
    member = add_member(Cluster(0, formed=False)).start().bootstrap(directory_config())
    before = stored_files()
    first, second = (one for one in member.rest.get(f"{TARGET}/backups") if one["kind"] == "instance")
    assert second["newest"] and not first["newest"] and second["missing_volumes"] == 0, (first, second)
    assert member.covey("backup", "pull", "off", first["key"], "/note", "-").stdout == "first root\n"
    assert member.covey("backup", "pull", "off", "default/data", "/note", "-").stdout == "second volume\n"
    result = member.covey("backup", "restore", "off", seconds=SECONDS)
    for text in ("instance db-lost: left out", "volume default/data-lost: left out"):
        assert text in result.stdout, result
    assert "no alert receiver" in result.stderr, result
    assert stored_files() == before
    member.covey("start", "db")
    assert notes(member) == ["second root", "second volume"]


@test(120)
def released_standalone_backup_restores() -> None:
    needs_covey("its own data")
    subprocess.run(["ip", "link", "add", "keptup", "type", "veth"], check=True, timeout=SECONDS)  # an uplink's parent
    member = Cluster(0, formed=False).add(start=False)
    file = pathlib.Path(member.test.dir, "standalone.backup")
    file.write_bytes(lzma.decompress((DATA / "standalone.backup.xz").read_bytes()))
    member.admin("cluster", "restore", str(file), "--quiet")
    member.start()
    assert member.rest.get("/1.0")["config"]["user.colour"] == "red"
    assert member.rest.get("/1.0/instances/c1")["profiles"] == ["default", "web"]


main()
