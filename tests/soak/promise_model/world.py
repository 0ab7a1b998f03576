"""One seed's cluster, targets, clock and model; and the table of steps."""
import contextlib
import datetime
import math
import os
import pathlib
import re
import struct
import time
import urllib.parse

import background
import harness
from data_walk.hosts import Hosts
from random_session import SECONDS, NotApplicable, Session
from restic_program import use_restic

from . import targets
from .model import EMPTY, ROOT, Backup, Instance

DAY = 86400
NIGHT = "0 3 * * *"
MONTH = "0 3 1 * *"
SPEEDUP = 5
REQUEST_ID_SECONDS = 900  # the cluster remembers a request for ten minutes of real time, and forgets it somewhat later
OFFLINE_SECONDS, HEALING_SECONDS = 20, 30
PROJECTS = ("default", "second")
STEPS = {}


def step(weight):
    """Registers function(world, instance), which runs commands and applies their effects to the model."""
    def add(function):
        STEPS[function.__name__] = (function, weight)
        return function
    return add


class Clock:
    """The true time jumps from night to night. The hosts' wall clock shows it with an error, which is usually 0."""

    def __init__(self):
        self.path, self.offset, self.error = pathlib.Path(harness.CURRENT.dir, "clock"), 0, 0
        self.went_back = False  # since the last night
        self.last_error = 0
        self.nights = {}  # when the hosts last saw each night, in real time, by the number of its day
        self.path.write_bytes(bytes(8))
        # Ahead of the real time, so that no error leads to a time before the certificates; and far from any night.
        self.go_to(40, 12 * 3600)

    def now(self):
        return time.time() + self.offset

    def set_error(self, seconds):
        self.went_back |= seconds < self.error
        self.error, self.last_error = seconds, seconds or self.last_error
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", self.offset + self.error))

    def error_at(self, stamp):
        """Of a backup that has just appeared. It may have begun before the clock was corrected."""
        shown = datetime.datetime.fromisoformat(stamp).timestamp()
        return self.error or self.last_error * (abs(shown - self.now() - self.last_error) < 3600)

    def go_to(self, days, second_of_day):
        self.offset += (int(self.now()) // DAY + days) * DAY + second_of_day - int(self.now())
        self.set_error(self.error)

    def go_to_night(self, days):
        """Passes over a night that the hosts have just seen under another error. The scheduler would rightly take its
        requests for repetitions, because only minutes have really passed. A scheduler that has seen the clock go back
        needs some seconds before the time of the schedules."""
        today = int(self.now()) // DAY + self.error // DAY
        while self.nights.get(today + days, -math.inf) > time.monotonic() - REQUEST_ID_SECONDS:
            days += 1
        self.nights[today + days] = time.monotonic()
        self.go_to(days, 3 * 3600 - 20 * self.went_back)
        self.went_back = False

    def shows_first_of_month(self, after_days=0):
        return time.gmtime(self.now() + self.error + after_days * DAY).tm_mday == 1


def is_lost_copy(record):
    return re.search(r"-lost\d*$", record["name"]) is not None


def read_content(rest, disk_url):
    reply = rest.request("GET", f"{disk_url}&path=/v", timeout=SECONDS)
    assert reply.code in (200, 404), f"{disk_url}: {reply.body}"
    return reply.body.decode().strip() if reply.code == 200 else EMPTY


def attached_volumes(record):
    """The pool and name of each custom volume of an instance, by device."""
    return {name: (one["pool"], one["source"]) for name, one in record["expanded_devices"].items()
            if one["type"] == "disk" and one.get("pool") and one.get("source")}


def read_contents(rest, record, clustered=True):
    """What the disks of any instance contain, by device."""
    found = {ROOT: read_content(rest, f"/1.0/instances/{record['name']}/files?project={record['project']}")}
    for device, (pool, name) in attached_volumes(record).items():
        member = record["location"] if clustered else ""
        found[device] = read_content(rest, f"/1.0/storage-pools/{pool}/volumes/custom/{name}/files?target={member}")
    return found


class World(Session):
    def __init__(self, seed):
        super().__init__(seed)
        self.instances, self.volumes = [], []
        self.backups = {}  # all that the targets have ever listed, by target and key
        self.listed = {}  # the records of those that they list now
        self.faults = {}  # by the name of the target that has one now
        self.damaged = set()  # the names of targets with a damaged object
        self.target_changes = 0  # counts faults and damage, which can change a restore but not its promise
        self.clock = Clock()
        background.speed_up(SPEEDUP)
        use_restic()
        formats = ("restic", "archive") if seed % 2 else ("archive", "restic")
        self.directory = targets.Directory(formats[0])
        os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{self.clock.path}"
        self.hosts = Hosts(3, config={"cluster.offline_threshold": str(OFFLINE_SECONDS)})
        self.hosts.create_pools(512)
        if seed % 4 >= 2:
            self.hosts.create_xfs_pool(1024)
        self.targets = {one.name: one for one in (self.directory, targets.Bucket(formats[1], self.hosts))}
        self.restic_target, = [one for one in self.targets.values() if one.format == "restic"]
        for target in self.targets.values():
            self.rest.patch("/1.0", {"config": target.config()})
        self.hosts.import_image()
        for line in ("profile device set default root pool=btrfs",
                     "storage delete default",
                     "profile set default boot.host_shutdown_timeout=1",
                     "project create second -c features.images=false -c features.profiles=false "
                     "-c features.storage.volumes=false",
                     "config set backups.compression_algorithm=lz4"):
            self.covey(line)

    def wait_for_members(self):
        for member in self.hosts:
            member.wait_ready()
        self.eventually("members are missing", lambda: self.problems("member", "quorum"))

    def records(self):
        return self.rest.get("/1.0/instances?recursion=1&all-projects=true")

    def locate(self):
        """Takes the names, places and attachments of the model's disks from covey. The copies that a check has
        restored are deleted before this runs."""
        listed = [one | {"pool": pool} for pool in self.hosts.file_pools
                  for one in self.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1")
                  if "/" not in one["name"] and one["location"] not in self.away and not is_lost_copy(one)]
        for volume in self.volumes:
            for one in [one for one in listed if one["config"].get("user.model") == volume.uid]:
                volume.name, volume.pool, volume.member = one["name"], one["pool"], one["location"]
        records = {one["config"].get("user.model"): one for one in self.records()
                   if one["location"] not in self.away and not is_lost_copy(one)}
        for instance in self.instances:
            if record := records.get(instance.uid):
                instance.name, instance.project, instance.member = record["name"], record["project"], record["location"]
                instance.pool = record["expanded_devices"][ROOT]["pool"]
                instance.running = record["status"] == "Running"
                instance.volumes = [self.volume(device) for device in sorted(attached_volumes(record))]
            else:
                assert instance.member in self.away, f"{instance.name} has disappeared"

    def volume(self, uid):
        return next(one for one in self.volumes if one.uid == uid)

    def users(self, volume):
        return [one for one in self.instances if volume in one.volumes]

    def shares_volume(self, instance):
        return any(len(self.users(one)) > 1 for one in instance.volumes)

    def findings_about(self, instance):
        """The doctor's findings about backups that name the instance."""
        return [one for one in self.problems("backup") if instance.name in one["description"] + one["entity_url"]]

    @contextlib.contextmanager
    def writing(self, contents):
        """Around whatever gives these disks these contents."""
        begin = self.clock.now()
        yield
        for disk, content in contents.items():
            disk.record(content, begin, self.clock.now())

    def observe_backups(self):
        """Lists the targets that can be listed. A backup belongs to the disk that had its name when it appeared."""
        for name in self.targets:
            if self.faults.get(name) == "unmounted":
                continue
            found = {(name, one["key"]): one for one in self.rest.get(f"/1.0/backup-targets/{name}/backups")}
            self.listed = {key: one for key, one in self.listed.items() if key[0] != name} | found
            for key in sorted(set(found) - set(self.backups), key=lambda key: found[key]["created_at"]):
                self.backups[key] = self.describe(name, found[key])

    def describe(self, target, record):
        def is_owner(disk):
            if isinstance(disk, Instance):
                return (record["kind"], record["project"], record["name"]) == ("instance", disk.project, disk.name)
            return (record["kind"], record["pool"], record["name"]) == ("volume", disk.pool, disk.name)
        disk = next(filter(is_owner, self.instances + self.volumes), None)
        self.note(f"  {target} has gained {record['key']}")
        return Backup(record["key"], target, disk, bool(disk and disk.content), len(self.backups),
                      self.clock.error_at(record["created_at"]), record["scheduled"], record["created_at"],
                      (record["project"], record["name"]), record.get("consistency") == "none")

    def backups_of(self, disk, target=None):
        """Those that are listed, oldest first."""
        found = [self.backups[key] for key in self.listed if target in (None, key[0])]
        return sorted((one for one in found if one.disk is disk), key=lambda one: one.number)

    def set_of(self, backup):
        """The backups that were made together with this one, whether they still exist or not."""
        return [one for one in self.backups.values() if (one.target, one.stamp) == (backup.target, backup.stamp)]

    def delete_backup(self, backup):
        self.request("DELETE", f"/1.0/backup-targets/{backup.target}/backups?key={urllib.parse.quote(backup.key)}")
        del self.listed[backup.target, backup.key]
        backup.gone = True
        self.harm(backup)

    def harm(self, backup):
        for one in self.set_of(backup):
            one.harmed = True

    def take(self, name, instance):
        self.note(f"step {len(self.taken) + 1}: {name} {instance.name}, "
                  f"{time.strftime('%F', time.gmtime(self.clock.now()))}")
        self.taken.append(name)
        try:
            STEPS[name][0](self, instance)
        except NotApplicable:
            self.taken.pop()
            return False
        return True
