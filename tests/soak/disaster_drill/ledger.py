"""Follows each acknowledged write through the hosts' pools. covey says which copies it lists, but not what they have.

A write is a file of its own in a container or a volume, and a range of its own on the disk of a machine."""
import contextlib
import os
import pathlib
from typing import NamedTuple

WRITE_BYTES = 16 << 10
FIRST_OFFSET = 1 << 20
MACHINE_DISK_MIB = 22
HALTING_BOOT_SECTOR = bytes.fromhex("faf4ebfd").ljust(510, b"\0") + bytes.fromhex("55aa")  # cli, hlt, jump back
CHECK_SECONDS = 30  # a copy can change between its listing and its reading

PLACE = "JOIN storage_pools p ON p.id = d.storage_pool_id JOIN nodes n ON n.id = d.node_id"
OWNER = "JOIN instances i ON i.id = d.instance_id"
VOLUMES = f"""
SELECT n.name, p.name, 'containers', coalesce(nullif(d.volume, ''), (
    SELECT value FROM instances_config WHERE instance_id = d.id AND key = 'volatile.uuid')), d.name, ''
  FROM instances d {PLACE}
UNION ALL SELECT n.name, p.name, 'custom', d.volume, d.name, '' FROM storage_volumes d {PLACE}
UNION ALL SELECT n.name, p.name, 'containers', d.volume, i.name, i.name FROM instances_replicas d {PLACE} {OWNER}
  WHERE d.snapshot_id = 0
UNION ALL SELECT n.name, p.name, 'custom', d.volume, v.name, i.name FROM instances_replicas_parts d {PLACE} {OWNER}
  JOIN storage_volumes v ON v.id = d.storage_volume_id WHERE d.kind = 1"""


class Write(NamedTuple):
    disk: str
    content: bytes
    earlier: frozenset  # the numbers of the writes that the disk had


class Copy(NamedTuple):
    member: str
    pool: str
    name: str  # of the instance or the volume
    replica_of: str  # the instance, if this is a part of its replica
    directory: pathlib.Path

    @property
    def place(self):
        return self.member, self.pool

    def __str__(self):
        return f"{'the replica of ' * bool(self.replica_of)}{self.name} on {self.member}"


def offset_of(number):
    return FIRST_OFFSET + number * WRITE_BYTES


class Ledger:
    def __init__(self, world):
        self.world = world
        self.attempts = 0
        self.writes = {}  # the acknowledged ones, by number
        self.held = {}  # by copy: the numbers of its writes, when its disk was last readable
        self.unplugged = set()  # the members and pools whose disks are missing or dead
        self.backups = {}  # by key: the numbers of its writes

    def is_readable(self, copy):
        return copy.member not in self.world.away and copy.place not in self.unplugged

    def list_copies(self):
        """Those that the API lists. Only the database has the names of their directories."""
        world = self.world
        records = world.records()
        listed = {(one["location"], one["name"], "") for one in [*records.values(), *world.volume_records()]}
        for name, record in records.items():
            for one in world.rest.get(f"/1.0/instances/{name}/replicas?project={record['project']}"):
                parts = [name, *(volume.rpartition("/")[2] for volume in one["volumes"])]
                listed |= {(one["location"], part, name) for part in parts}
        rows = world.rest.post("/internal/sql", {"database": "global", "query": VOLUMES})["Results"][0].get("rows")
        return [Copy(member, pool, name, replica_of, pathlib.Path(folder, volume, "rootfs"))
                for member, pool, folder, volume, name, replica_of in rows or ()
                if (member, name, replica_of) in listed]

    def path_of(self, copy):
        return self.world.hosts.named(copy.member).pool_directory(copy.pool) / copy.directory

    def read(self, directory):
        """The numbers of the writes whose every byte is there."""
        def content(number):
            with contextlib.suppress(FileNotFoundError):
                if not is_machine:
                    return (directory / f"write{number}").read_bytes()
                with (directory / "root.img").open("rb") as disk:
                    return os.pread(disk.fileno(), WRITE_BYTES, offset_of(number))
            return None
        is_machine = (directory / "root.img").exists()
        return frozenset(number for number, one in self.writes.items() if content(number) == one.content)

    def find(self, disk):
        """The instance's root or the volume itself."""
        found = [one for one in self.list_copies() if (one.name, one.replica_of) == (disk.name, "")]
        assert len(found) == 1, f"{disk.name} is listed {len(found)} times"
        return found[0]

    def present_writes(self, disk):
        return self.read(self.path_of(self.find(disk)))

    def write_boot_sector(self, machine):
        """Without one, the firmware would keep a CPU busy while it tries to boot from the network."""
        with (self.path_of(self.find(machine)) / "root.img").open("r+b", buffering=0) as file:
            file.write(HALTING_BOOT_SECTOR)
            os.fsync(file)

    def write(self, disk):
        """Raises an error if the write is not acknowledged. The drill takes the place of a machine's guest."""
        self.attempts += 1
        number, content, copy = self.attempts, os.urandom(WRITE_BYTES), self.find(disk)
        path, disk.member = self.path_of(copy), copy.member
        earlier = self.read(path)
        if disk.machine:
            assert offset_of(number + 1) <= MACHINE_DISK_MIB << 20, "the machine's disk has no space for more writes"
            with (path / "root.img").open("r+b", buffering=0) as file:
                assert os.pwrite(file.fileno(), content, offset_of(number)) == WRITE_BYTES
                os.fsync(file)
        else:
            self.world.rest.post(disk.url("/files") + f"&path=/write{number}", content, timeout=self.world.seconds)
            for one in path / f"write{number}", path:
                descriptor = os.open(one, os.O_RDONLY)
                try:
                    os.fsync(descriptor)
                finally:
                    os.close(descriptor)
        self.writes[number] = Write(disk.name, content, earlier)
        self.held[copy] = earlier | {number}
        self.world.note(f"  write {number} to {copy}")

    def list_backups(self):
        return {one["key"] for one in self.world.rest.get(f"/1.0/backup-targets/{self.world.target.name}/backups")}

    @contextlib.contextmanager
    def backing_up(self, disks):
        """The disks must not change meanwhile."""
        before = self.list_backups()
        yield
        numbers = frozenset().union(*map(self.present_writes, disks))
        self.backups |= dict.fromkeys(self.list_backups() - before, numbers)

    def destroy(self, member, pools):
        """The drill has destroyed these disks, so their writes need not survive."""
        self.held = {copy: numbers for copy, numbers in self.held.items()
                     if copy.member != member or copy.pool not in pools}

    def give_up(self, name):
        """The operator has deleted this instance or volume."""
        deleted = frozenset().union(*(numbers for copy, numbers in self.held.items()
                                      if name in (copy.name, copy.replica_of)))
        self.held = {copy: numbers - deleted for copy, numbers in self.held.items()}

    def differences(self):
        """Without any, the present copies replace the former ones.

        A copy on an absent host excuses nothing, because covey cannot know that the host will return."""
        found = {copy: self.read(self.path_of(copy)) for copy in self.list_copies() if self.is_readable(copy)}
        kept = frozenset().union(*found.values(), *(self.backups.get(key, ()) for key in self.list_backups()))
        complaints = [f"{copy} had the writes {sorted(numbers - kept)}, which no listed copy has any more"
                      for copy, numbers in self.held.items() if self.is_readable(copy) and numbers - kept]
        complaints += [f"{copy} has the writes {sorted(numbers)}, which were never on a disk together"
                       for copy, numbers in found.items()
                       if numbers and numbers - {max(numbers)} != self.writes[max(numbers)].earlier]
        if complaints:
            return f"{complaints}; listed: {describe(found)}"
        present = {copy: numbers for copy, numbers in self.held.items() if not self.is_readable(copy)} | found
        if present != self.held:
            self.world.note(f"  copies: {describe(found)}")
        self.held = present
        return None

    def check(self):
        """Call this after each step, and before each fault. It needs a quorum."""
        self.world.eventually("acknowledged writes are lost", self.differences,
                              CHECK_SECONDS * self.world.plan.slowness)


def describe(copies):
    return "; ".join(sorted(f"{copy.name}{'*' * bool(copy.replica_of)}@{copy.member} {sorted(numbers)}"
                            for copy, numbers in copies.items()))
