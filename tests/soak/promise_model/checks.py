"""Compares what covey promises with what a restore gives, and what retention has deleted with what it had to keep."""
import dataclasses
import re

from harness import RestError

from .model import EMPTY, Instance, instants
from .world import SECONDS, attached_volumes, read_contents

ROUNDING_SECONDS = 2
CAPTURE_SECONDS = SECONDS  # a copy's time is chosen before its data is read


@dataclasses.dataclass
class Promise:
    """What `covey info` says about one kind of loss. The copy is from a time between `earliest` and `latest`."""
    outcome: str
    summary: str
    earliest: float
    latest: float
    warnings: list

    @property
    def target(self):
        return re.search(r"backup in (\S+) ", self.summary)[1]

    def excuses(self, volume):
        return any(re.search(rf"\b{volume.name}\b", one) and "lack" in one for one in self.warnings)


def read_promises(world, instance):
    """Returns those for the loss of the instance's host, and for the loss of all hosts."""
    before = world.clock.now()
    report = world.rest.get(instance.url("/protection"), timeout=SECONDS)
    after = world.clock.now()
    return [Promise(cost["outcome"], cost["summary"], before - cost["data_loss_seconds"] - ROUNDING_SECONDS,
                    after - cost["data_loss_seconds"], report["warnings"])
            for cost in (report["host_loss"], report["total_loss"])]


def broken_promise(instance, promise, contents, clock_error=0):
    """Returns how these contents, by device, differ from the promise. `clock_error` is that of the copy's creation.

    Nobody can know the true age of a copy from a wrong clock, unless its time still lies in the future."""
    lacking = [one.name for one in instance.volumes if one.uid not in contents and not promise.excuses(one)]
    if lacking:
        return f"the volumes {lacking} are missing, but the warnings are {promise.warnings}"
    promised = {disk: contents[device] for device, disk in instance.disks.items()
                if device in contents and (disk is instance or not promise.excuses(disk))}
    periods = instants(promised)
    if not periods:
        return f"the disks never had these contents together: {contents}"
    earliest = promise.earliest - (clock_error if 0 < clock_error < promise.latest - instance.history[0].begin else 0)
    if all(end < earliest for _, end in periods):
        return f"{contents} is {earliest - max(end for _, end in periods):.0f} s older than promised: {promise.summary}"
    if not clock_error and all(begin > promise.latest + CAPTURE_SECONDS for begin, _ in periods):
        return f"{contents} is newer than promised: {promise.summary}"
    return None


def recover(world, instance, target, **fields):
    """Returns the plan. Unless `fields` has a key, covey chooses the backup."""
    body = {"allow_incomplete": True} | ({} if "key" in fields else {"source": instance.name}) | fields
    done = world.rest.post(f"/1.0/backup-targets/{target}/recover?project={instance.project}", body, timeout=SECONDS)
    return done.get("metadata", done)["plan"]  # a dry run is no operation


def choose(world, instance, promise):
    """The backup that a user gets. A recovery by name may differ from the catalog's choice only if the recovery is
    refused or incomplete, and if the promise has a warning."""
    target = promise.target
    key = world.rest.get(f"/1.0/backup-targets/{target}/choice?project={instance.project}&source={instance.name}",
                         timeout=SECONDS)["backup"]["key"]
    world.observe_backups()
    try:
        plan = recover(world, instance, target, name="check", dry_run=True)
    except RestError:
        if not promise.warnings:
            raise
    else:
        is_announced = promise.warnings and any(one["incomplete"] for one in plan["notes"])
        assert plan["objects"][0]["key"] == key or is_announced, f"{key} is promised, but the recovery is {plan}"
    return world.backups[target, key]


def restored_contents(world, instance, backup):
    """Restores a copy, reads it, and deletes it."""
    copy = Instance("", name=world.new_name("check"), project=instance.project)
    world.note(f"  restoring {instance.name} from {backup.target} as {copy.name}")
    plan = recover(world, instance, backup.target, key=backup.key, name=copy.name, to_project=instance.project)
    record = world.rest.get(copy.url())
    contents = read_contents(world.rest, record)
    world.eventually(f"the deletion of {copy.name}", lambda: not world.rest.delete(copy.url()))
    for one in plan["objects"]:
        if one["kind"] == "volume" and one["action"] == "create":
            url = f"/1.0/storage-pools/{one['pool']}/volumes/custom/{one['name']}?target={record['location']}"
            world.eventually(f"the deletion of {one['name']}", lambda: world.rest.delete(url) and None)
    restored = {(one["pool"], one["name"]) for one in plan["objects"] if one["key"]}
    return {device: content for device, content in contents.items()
            if device not in attached_volumes(record) or attached_volumes(record)[device] in restored}


def has_known_cause(world, target):
    return (target in world.faults or target in world.damaged) and world.problems("backup")


def wrong_choice(world, instance, chosen):
    """A backup from a clock that was ahead may be passed over, because covey cannot tell its age."""
    sound = [one for one in world.backups_of(instance, chosen.target) if not one.harmed and one.clock_error <= 0]
    if sound and sound[-1].number > chosen.number and chosen.target not in world.damaged:
        return f"covey chooses {chosen.key}, although {sound[-1].key} was made later"
    return None


def wrong_total_loss(world, instance, promise):
    if promise.outcome == "unknown":
        return not (world.faults or world.damaged) and promise.summary
    if promise.outcome == "lost":
        usable = [one.key for one in world.backups_of(instance)
                  if not one.harmed and one.clock_error <= 0 and not has_known_cause(world, one.target)]
        return usable and f"{promise.summary} But these exist: {usable}"
    target = promise.target
    try:
        chosen = choose(world, instance, promise)
        state = (chosen.key, tuple(instance.disks), tuple(promise.warnings), world.target_changes)
        if instance.proven[:1] != (state,):
            instance.proven = (state, restored_contents(world, instance, chosen))
    except RestError as error:
        return not has_known_cause(world, target) and f"{promise.summary} But the restore fails: {error}"
    wrong = broken_promise(instance, promise, instance.proven[1], chosen.clock_error)
    if wrong and chosen.clock_error > 0 and world.problems("backup", "clock"):
        wrong = None
    return wrong or wrong_choice(world, instance, chosen)


def stored_contents(world, member):
    """The contents of all volumes in the member's pools, whether they are replicas or not."""
    found = {EMPTY}
    for pool in world.hosts.file_pools:
        for path in world.hosts.named(member).pool_directory(pool).glob("*/*/rootfs/v"):
            found.add(path.read_text().strip())
    return found


def wrong_host_loss(world, instance, promise):
    """A failover takes most of a minute, so only some steps make a real one. This looks into the replicas' pools."""
    replicas = [one for one in world.rest.get(instance.url("/replicas")) if one["usable"]]
    if promise.outcome != "automatic":
        return None
    if not replicas:
        return f"{promise.summary} But no replica is usable."
    stored = set().union(*(stored_contents(world, one["location"]) for one in replicas))
    for disk in instance.disks.values():
        acceptable = {one.content for one in disk.history if one.end >= promise.earliest}
        if not acceptable & stored and (disk is instance or not promise.excuses(disk)):
            return f"{promise.summary} But no replica has any of {acceptable}"
    return None


def check_promises(world, instance):
    def wrong():
        host_loss, total_loss = read_promises(world, instance)
        return wrong_host_loss(world, instance, host_loss) or wrong_total_loss(world, instance, total_loss)
    world.eventually(f"the promise for {instance.name}", wrong, seconds=30)


def reason_to_keep(world, backup):
    """Why retention must not have deleted this backup."""
    disk = backup.disk
    if not backup.scheduled:
        return "it is a manual backup"
    siblings = [one for one in world.backups_of(disk, backup.target) if one.number > backup.number]
    if not isinstance(disk, Instance):
        if any(record["kind"] == "instance" and (key[0], record["created_at"]) == (backup.target, backup.stamp)
               for key, record in world.listed.items()):
            return "the backup of its instance is still there"
        if disk.content == EMPTY and backup.has_contents and not any(one.has_contents for one in siblings):
            return "it was the last backup with contents"
        return None
    if disk.rehearsal_fails and disk.passed_rehearsal == backup.key:
        return "it was the last backup that has passed a rehearsal"
    if sum(one.scheduled for one in siblings) < int(disk.keys.get("backups.keep", 1)) and not backup.harmed:
        return f"only {len(siblings)} later backups exist, and the keys are {disk.keys}"
    return None


def check_retention(world):
    world.observe_backups()
    for key, backup in world.backups.items():
        if key not in world.listed and not backup.gone:
            reason = backup.disk and reason_to_keep(world, backup)
            assert not reason, f"{backup.key} was deleted, although {reason}"
            backup.gone = True


def check_instances(world):
    """The live data and the protection keys are what the user has last made them."""
    records = {one["name"]: one for one in world.records()}
    for instance in world.instances:
        record = records[instance.name]
        keys = {key: record["expanded_config"].get(key, "") for key in instance.keys}
        assert keys == instance.keys, f"{instance.name} has the keys {keys}, expected {instance.keys}"
        expected = {device: disk.content for device, disk in instance.disks.items()}
        found = read_contents(world.rest, record)
        assert found == expected, f"{instance.name} contains {found}, expected {expected}"


def check_all(world):
    """After every step."""
    world.locate()
    check_retention(world)
    check_instances(world)
    for instance in world.instances:
        check_promises(world, instance)
