"""The test of exactness: every way of copying a container and its volume, in a pool of any driver."""
import os
import struct
import subprocess
from typing import Any

import harness
from harness import Cluster, Member
from hostile_writer import OLD_NS, Writer, assert_same, describe, files_of
from replicated import wait_for_updates

SECONDS = 900
HOLE_BYTES = 4 << 20
PLACES = ("root/files", "data/files")
PARTS = ("copies", "replicas")
State = list[dict[str, Any]]


def sql(member: Member, query: str) -> Any:
    return member.rest.post("/internal/sql", {"database": "global", "query": query})["Results"][0].get("rows") or []


class Subject:
    """The running container c1 on the first member, with the following volume `data`. Each has files that change
    without changing their sizes or modification times."""

    def __init__(self, cluster: Cluster, pool: str, flags: str = "SdA"):
        self.cluster, self.asked, self.pool, self.flags, self.changes = cluster, cluster[1], pool, flags, 0
        self.covey("storage", "volume", "create", pool, "data", "--target", self.asked.name)
        self.covey("launch", "busybox", "c1", "-s", pool, "--target", self.asked.name, "-c", "volumes.follow=true",
                   "-c", "replica.schedule=0 0 1 1 *")
        self.covey("storage", "volume", "attach", pool, "data", "c1", "data", "/data")
        self.covey("exec", "c1", "--", "mkdir", *(f"/{place}" for place in PLACES))

    def covey(self, *arguments: str) -> str:
        return str(self.asked.covey(*arguments, seconds=SECONDS).stdout)

    def places(self, name: str = "c1") -> list[str]:
        pid = self.asked.rest.get(f"/1.0/instances/{name}/state")["pid"]
        return [f"/proc/{pid}/root/{place}" for place in PLACES]

    def change(self) -> State:
        self.changes += 1
        for top in self.places():
            with files_of(os.stat(top).st_uid):
                Writer(top, self.changes).mapping.close()
                self.write_known_files(top)
            # One file keeps its flags, and the others gain or lose nothing but flags.
            odd, even = ("+", "-") if self.changes % 2 else ("-", "+")
            for sign, names in ((odd, ["odd", "directory"]), (even, ["directory/even"])):
                subprocess.run(["chattr", sign + self.flags, *names], cwd=top, check=True)
            if self.changes == 1:
                subprocess.run(["chattr", "+d", "always"], cwd=top, check=True)
        return [describe(top) for top in self.places()]

    def write_known_files(self, top: str) -> None:
        if self.changes == 1:
            os.mkdir(f"{top}/directory")
            for name in ("odd", "directory/even", "always", "release"):
                os.mknod(f"{top}/{name}")
            os.link(f"{top}/release", f"{top}/twin")
        with open(f"{top}/release", "rb+") as file:
            file.seek(HOLE_BYTES)
            file.write(b"%04d" % self.changes)
        os.setxattr(f"{top}/release", "security.capability",
                    struct.pack("<6I", 0x03000001, 1 << 10, 0, 0, 0, os.stat(top).st_uid))
        os.utime(f"{top}/release", ns=(OLD_NS, OLD_NS))

    def snapshot(self, name: str) -> State:
        wanted = self.change()
        self.covey("snapshot", "c1", name, "--disk-volumes=root")
        self.covey("storage", "volume", "snapshot", self.pool, "data", name)
        return wanted

    def replicate(self, members: int = 1) -> None:
        self.covey("config", "set", "c1", f"replica.members={members}")
        self.covey("replica", "update", "c1")
        wait_for_updates(self.asked)

    def move(self, target: Member) -> None:
        self.covey("move", "c1", "--target", target.name, "--stateless")

    def replica(self, member: Member, snapshot: str = "") -> list[str]:
        """The directories of the member's replica, or of one of its snapshots."""
        found = []
        for table, snapshots, kind, path in (
                ("instances_replicas", "instances_snapshots", "containers", PLACES[0]),
                ("(SELECT * FROM instances_replicas_parts WHERE kind < 3)", "storage_volumes_snapshots", "custom",
                 "files")):
            (pool, volume), = sql(self.asked, f"""
                SELECT p.name, r.volume FROM {table} r JOIN storage_pools p ON p.id = r.storage_pool_id
                JOIN nodes n ON n.id = r.node_id LEFT JOIN {snapshots} s ON s.id = r.snapshot_id
                WHERE n.name = '{member.name}' AND coalesce(s.name, '') = '{snapshot}'""".strip())
            folder = "snapshots" if snapshot else kind
            found.append(harness.on_host(f"{member.dir}/storage-pools/{pool}/{folder}/{volume}/rootfs/{path}"))
        return found

    def check_replica(self, wanted: State, member: Member, snapshot: str = "") -> None:
        """An automatic update may replace the replica while it is being read."""
        def read() -> State:
            places = self.replica(member, snapshot)
            found = [describe(top) for top in places]
            return found if places == self.replica(member, snapshot) else []
        for one, found in zip(wanted, harness.wait_until(read, 60, f"the replica on {member.name}"), strict=True):
            assert_same(one, found)

    def check_merged_replica(self, wanted: State, member: Member) -> None:
        """In a full pool, the new replica has its files once the former one is deleted."""
        harness.wait_until(lambda: not sql(self.asked, "SELECT id FROM volume_copies"), 120, "the merge")
        self.check_replica(wanted, member)

    def check(self, wanted: State, name: str = "c1", unit_ns: int = 1) -> None:
        def rounded(files: dict[str, Any]) -> dict[str, Any]:
            return {path: [*facts[:3], facts[3] // unit_ns, *facts[4:]] for path, facts in files.items()}
        for one, top in zip(wanted, self.places(name), strict=True):
            assert_same(rounded(one), rounded(describe(top)))
            assert os.stat(f"{top}/release").st_blocks * 512 < HOLE_BYTES

    def check_restored(self, wanted: State, snapshot: str) -> None:
        self.covey("stop", "--force", "c1")
        self.covey("restore", "c1", snapshot)
        self.covey("storage", "volume", "restore", self.pool, "data", snapshot)
        self.covey("start", "c1")
        self.check(wanted)

    def check_copy(self, wanted: State, name: str, volume: str, unit_ns: int = 1) -> None:
        self.asked.rest.patch(f"/1.0/instances/{name}", {"devices": {
            "data": {"type": "disk", "pool": self.pool, "source": volume, "path": "/data"}}})
        self.covey("start", name)
        self.check(wanted, name, unit_ns)
        self.covey("stop", "--force", name)
        self.covey("config", "device", "remove", name, "data")


def check_copies(subject: Subject) -> None:
    """Copies and refreshes, on the same member and on another."""
    pool, covey = subject.pool, subject.covey
    for options in ((), ("--refresh",)):
        wanted = subject.change()
        for member in subject.cluster:
            name = f"on-{member.name}"
            covey("storage", "volume", "copy", f"{pool}/data", f"{pool}/{name}", "--target", subject.asked.name,
                  "--destination-target", member.name, *options)
            covey("copy", "c1", name, "--stateless", "--target", member.name, "-d", f"data,source={name}", *options)
            subject.check_copy(wanted, name, name)


def check_archives(subject: Subject) -> None:
    """Backups and images."""
    pool, covey, file = subject.pool, subject.covey, f"{harness.CURRENT.dir}/backup"
    here = ("--target", subject.asked.name)
    wanted = subject.snapshot("published")
    covey("storage", "volume", "export", pool, "data", f"{file}-data.tar.gz", "--volume-only")
    covey("storage", "volume", "import", pool, f"{file}-data.tar.gz", "imported", *here)
    covey("export", "c1", f"{file}.tar.gz", "--instance-only")
    covey("import", f"{file}.tar.gz", "imported")
    subject.check_copy(wanted, "imported", "imported")
    covey("publish", "c1/published", "--alias", "published")
    covey("init", "published", "published", "-s", pool, *here)
    subject.check_copy(wanted, "published", "imported", unit_ns=10**9)  # images have times in whole seconds


def check_moves(subject: Subject, replicas: bool) -> None:
    """There while the container runs, and back while it is stopped."""
    first, second = subject.cluster
    for source, target in ((first, second), (second, first)):
        wanted = subject.change()
        if target is first:
            subject.covey("stop", "--force", "c1")
        subject.move(target)
        if target is first:
            subject.covey("start", "c1")
        subject.check(wanted)
        if replicas:
            subject.check_replica(wanted, source)


def check_replicas(subject: Subject) -> None:
    for _ in range(2):
        wanted = subject.change()
        subject.replicate()
        subject.check_replica(wanted, subject.cluster[2])


def check_every_way(cluster: Cluster, pool: str, driver: str, parts: tuple[str, ...] = PARTS) -> None:
    """The cluster has two members and the image. `parts` lets an emulated host divide the work."""
    subject = Subject(cluster, pool, "d" if driver == "zfs" else "SdA")
    if "copies" in parts:
        check_copies(subject)
        check_archives(subject)
    snapshots = {"early": subject.snapshot("early")}
    if "copies" in parts:
        check_moves(subject, replicas=False)
    if "replicas" in parts and driver != "ceph":  # a shared pool needs no replicas
        check_replicas(subject)
        subject.check_replica(snapshots["early"], cluster[2], "early")
        snapshots["late"] = subject.snapshot("late")
        check_moves(subject, replicas=True)
        check_replicas(subject)
    for name, wanted in snapshots.items():
        subject.check_restored(wanted, name)
    for member in cluster:
        with open(member.logfile, encoding="utf-8") as log:
            fallbacks = [line for line in log
                         if " transfer.whole " in line or (driver == "btrfs" and " transfer.stream " in line)]
        assert not fallbacks, fallbacks
