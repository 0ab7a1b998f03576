"""What covey predicts before the disaster, and its comparison with the cluster afterwards."""
import dataclasses
import math
import pathlib
import time

import leftovers
from data_walk.hosts import POOLS

from .alerts import seconds_of
from .disasters import EXTRA
from .plan import Instance


def ask_what_if(world, victims):
    return world.rest.get(f"/1.0/cluster/what-if?members={','.join(victims)}")


def wait_for_steady_forecast(world, victims):
    """Leases and the replicas of stopped instances follow the set-up in the background."""
    if world.plan.healing:
        world.eventually("unlimited leases", lambda: [
            one for one in ask_what_if(world, victims)["instances"] if "limited lease yet" in one["reason"]])


class Prediction:
    """`what-if` speaks for the instances that fail over. For the others, the lists of replicas and backups do."""

    def __init__(self, world):
        self.world, plan = world, world.plan
        self.voters = {name for name, role in world.hosts.roles().items() if role == "voter"}
        self.backups = world.rest.get(f"/1.0/backup-targets/{world.target.name}/backups")
        self.kept_until = {}  # by disk: no earlier write may be lost. A disk without an entry may be lost altogether.
        self.promotable = []
        self.false_alarms = []  # `covey info` has predicted a total loss, although a replica survives
        asked_at, forecast = time.time(), ask_what_if(world, plan.victims)
        world.note(f"what-if: {forecast}")
        self.quorum = forecast["quorum"]
        self.failovers = {one["name"]: one for one in forecast["instances"] if one["fails_over"]}
        unnamed = {one.name for one in plan.instances if one.member in plan.victims} - {
            one["name"] for one in forecast["instances"]}
        assert not unnamed, f"what-if omits {unnamed}"
        for one in [one for one in plan.instances if one.member in plan.victims]:
            taken = self.newest_replica(one)
            if one.name in self.failovers:
                taken = asked_at - self.failovers[one.name]["data_loss_seconds"] - 1
            if taken:
                cost = world.rest.get(one.url("/protection"))["host_loss"]
                self.false_alarms += [f"{one.name}: {cost['summary']}"] * (cost["outcome"] == "lost")
                self.promotable.append(one)
                self.kept_until |= dict.fromkeys(one.disks, taken)
        for disk in plan.instances + plan.volumes:
            if taken := self.newest_backup(disk) if plan.is_hit(disk) else math.inf:
                self.kept_until.setdefault(disk, taken)

    def newest_replica(self, instance):
        """The time of a surviving replica that has all disks, even if it would not take over automatically."""
        listed = self.world.rest.get(instance.url("/replicas"))
        self.world.note(f"replicas of {instance.name}: {listed}")
        return max((seconds_of(one["taken_at"]) for one in listed if one["location"] not in self.world.plan.victims
                    and len(one["volumes"]) == len(instance.disks) - 1), default=None)

    def newest_backup(self, disk):
        """An attached volume comes back with the backup of any of its instances."""
        with_users = [taken for one in self.world.plan.users(disk) if (taken := self.newest_backup(one))]
        return min(with_users, default=None) or max(
            (seconds_of(one["created_at"]) for one in self.backups if one["name"] == disk.name), default=None)

    def has_quorum_now(self):
        return 2 * len(self.voters - self.world.away) > len(self.voters)


def check_failovers(world, prediction):
    """They happen without any command. A job that ends meanwhile can change the best destination."""
    def differences():
        records = world.records()
        for one in [one for one in world.plan.instances if one.name in prediction.failovers]:
            found, fate = records[one.name], prediction.failovers[one.name]
            targets = [name for name in world.members if world.plan.jobs or name in fate["reason"]]
            if found["location"] not in targets or found["status"] != ("Running" if one.running else "Stopped"):
                yield f"{one.name} is {found['status']} on {found['location']}, but: {fate['reason']}"
    world.eventually("what-if was wrong", lambda: list(differences()))
    world.taken += ["failover"] * len(prediction.failovers)


def find_copies(world, disk, suffixes=("",), prefixes=("",)):
    """The listed instances or volumes that have the disk's name with one of these prefixes and suffixes."""
    names = [prefix + disk.name + suffix for prefix in prefixes for suffix in suffixes]
    listed = world.records().values() if isinstance(disk, Instance) else world.volume_records()
    return [dataclasses.replace(disk, name=one["name"], member=one["location"], pool=one.get("pool", disk.pool))
            for one in listed if one["name"] in names]


def check_returned_members(world, prediction, names):
    """They still have their last writes, under the old name or in a `-lost` copy."""
    def lacking():
        return [disk.name for disk, writes in world.writes.items() if disk.member in names
                and writes[-1].content not in map(world.read, find_copies(world, disk, ("", "-lost")))]
    world.eventually(f"{names} are back without the last writes", lacking)
    for disk in [disk for disk in world.writes if disk.member in names]:
        if not find_copies(world, disk, ["-lost"]):
            prediction.kept_until[disk] = math.inf


def count_instances(host):
    def is_monitor(pid):
        try:
            program = pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().partition(b"\0")[0]
            return program.startswith(b"[lxc monitor]") or b"qemu-system" in program
        except OSError:
            return False
    return sum(map(is_monitor, leftovers.processes(host.dir)))


def check_removed_host(world, host):
    """It learns of its removal, runs nothing, and keeps its data."""
    world.eventually(f"{host.name} has not learned of its removal",
                     lambda: b"was removed from the cluster" not in host.rest.request("GET", "/1.0/profiles").body)
    assert not count_instances(host), f"{host.name} has started instances after its removal"
    if not any(host.pool_directory("btrfs").iterdir()):
        host.run(["mount", "-o", "loop", str(host.disks["btrfs"]), host.pool_paths["btrfs"]])
    stored = {path.read_bytes() for pool in POOLS for path in host.pool_directory(pool).glob("*/*/rootfs/v")}
    lacking = [disk.name for disk, writes in world.writes.items()
               if disk.member == host.name and writes[-1].content not in stored]
    assert not lacking, f"the disks of the removed host {host.name} have lost {lacking}"


def check_data(world, prediction):
    assert not prediction.false_alarms, prediction.false_alarms
    for disk, writes in world.writes.items():
        copies = find_copies(world, disk)
        if not copies and disk not in prediction.kept_until:
            world.note(f"{disk.name} is lost, as predicted")
            continue
        assert len(copies) == 1, f"{disk.name} was to survive, but exists {len(copies)} times"
        promised = max(1, sum(one.synced_at < prediction.kept_until.get(disk, 0) for one in writes))
        content = world.read(copies[0])
        result = f"{disk.name} has {content.splitlines()[:1]}; write {promised} of {len(writes)} was predicted"
        world.note(result)
        assert content in [one.content for one in writes[promised - 1:]], result


def check_instances(world):
    """Each is in its former state, with its volume if that has survived. The hosts run nothing else."""
    def differences():
        records = world.records()
        for one in [one for one in world.plan.instances if one.name in records]:
            found = records[one.name]
            if found["status"] != ("Running" if one.running else "Stopped"):
                yield f"{one.name} is {found['status']}"
            for volume in find_copies(world, one.volume) if one.volume else ():
                if (found["devices"].get("data", {}).get("source"), found["location"]) != (volume.name, volume.member):
                    yield f"{one.name} lacks its volume"
        for host in world.hosts:
            listed = sum((one["location"], one["status"]) == (host.name, "Running") for one in records.values())
            if (count := count_instances(host)) != listed:
                yield f"{host.name} runs {count} instances, and lists {listed}"
    world.eventually("after the recovery", lambda: list(differences()))


def check_results_of_jobs(world):
    """An interrupted copy or restore has left a complete instance or none."""
    for _, one in world.plan.jobs:
        for copy in find_copies(world, one, prefixes=[EXTRA]):
            content = world.read(copy)
            assert content in [write.content for write in world.writes[one]], f"{copy.name} has {content[:200]}"


def check_members(world):
    """All have the same database, and those that were hit can run a new instance."""
    world.hosts.wait_online()
    for name in world.plan.victims:
        world.covey(f"launch busybox probe --target {name} --storage {world.dice.choice(world.plan.lost_pools)}")
        world.covey("delete --force probe")
    world.hosts.assert_equal_state()
