"""Compares what covey promises with what a restore gives, and what retention has deleted with what it had to keep."""
import contextlib
import dataclasses
import re

from harness import RestError

from . import pools
from .model import EMPTY, ROOT, Instance, instants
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
    """Returns the plan. As a user would, the request names the instance and lets covey choose, unless it has a key."""
    body = {"allow_incomplete": True} | ({"to_project": instance.project} if "key" in fields
                                         else {"source": instance.name}) | fields
    done = world.rest.post(f"/1.0/backup-targets/{target}/recover?project={instance.project}", body, timeout=SECONDS)
    return done.get("metadata", done)["plan"]  # a dry run is no operation


def promised_backup(world, instance, promise):
    url = f"/1.0/backup-targets/{promise.target}/choice?project={instance.project}&source={instance.name}"
    key = world.rest.get(url, timeout=SECONDS)["backup"]["key"]
    world.observe_backups()
    return world.backups[promise.target, key]


def needs_key(world, instance, promise, backup):
    """Whether a recovery by name does not give the promised backup. The design permits that in one case: a later set is
    damaged or has lost a volume, and a recovery does not go back unasked. The recovery is then refused or incomplete,
    and both it and the promise name the key."""
    try:
        plan = recover(world, instance, backup.target, name="check", dry_run=True)
    except RestError as error:
        if not re.search(rf"is damaged.*the newest intact one is {re.escape(backup.key)}", error.text, re.I | re.S):
            raise
    else:
        if plan["objects"][0]["key"] == backup.key:
            return False
        assert any(one["incomplete"] for one in plan["notes"]) and any(
            backup.key in one["text"] for one in plan["notes"]), f"{backup.key} is promised, but the recovery is {plan}"
    later = [world.listed[one.target, one.key] for one in world.backups_of(instance, backup.target)
             if one.number > backup.number or backup.clock_error]
    assert any(one["verdict"] == "damaged" or one["damaged_volumes"] or one["missing_volumes"] for one in later), \
        f"a recovery by name does not give {backup.key}, although no later set is flawed"
    assert any(backup.key in one for one in promise.warnings), f"{promise.warnings} do not say to use {backup.key}"
    return True


@contextlib.contextmanager
def restored_copy(world, instance, target, **fields):
    """Yields the copy's record and the devices whose data has come from the backup, and then deletes the copy."""
    copy = Instance("", name=world.new_name("check"), project=instance.project)
    world.note(f"  restoring {instance.name} from {target} as {copy.name} {fields or ''}")
    plan = recover(world, instance, target, name=copy.name, **fields)
    record = world.rest.get(copy.url())
    restored = {(one["pool"], one["name"]) for one in plan["objects"] if one["key"]}
    yield record, [ROOT, *(device for device, volume in attached_volumes(record).items() if volume in restored)]
    world.eventually(f"the deletion of {copy.name}", lambda: not world.rest.delete(copy.url()))
    for one in plan["objects"]:
        if one["kind"] == "volume" and one["action"] == "create":
            url = f"/1.0/storage-pools/{one['pool']}/volumes/custom/{one['name']}?target={record['location']}"
            world.eventually(f"the deletion of {one['name']}", lambda: world.rest.delete(url) and None)


def restored_contents(world, instance, target, **fields):
    with restored_copy(world, instance, target, **fields) as (record, devices):
        contents = read_contents(world.rest, record)
    return {device: contents[device] for device in devices}


def is_reported_fault(world, target):
    """The test has broken or damaged the target, and the doctor reports a problem with backups."""
    return (target in world.faults or target in world.damaged) and bool(world.problems("backup"))


def is_reported_clock(world, backup):
    """The backup is from a clock that was ahead, so that its age is unknown, and the doctor reports that."""
    return backup.clock_error > 0 and bool(world.problems("backup", "clock"))


def wrong_choice(world, instance, chosen):
    """A backup from a clock that was ahead may be passed over, because covey cannot tell its age."""
    sound = [one for one in world.backups_of(instance, chosen.target) if one.is_sound and one.clock_error <= 0]
    if sound and sound[-1].number > chosen.number and chosen.target not in world.damaged:
        return f"covey chooses {chosen.key}, although {sound[-1].key} was made later"
    return None


def newest_backup(world, instance):
    """In any target. None if a wrong clock or a target's fault may keep covey from knowing which one that is."""
    backups = [one for one in world.backups_of(instance) if not one.harmed]
    if world.faults or world.damaged or any(one.clock_error for one in backups):
        return None
    return max(backups, key=lambda one: one.time, default=None)


def unnamed_target(world, instance, chosen):
    newest = newest_backup(world, instance)
    if not newest or newest.target == chosen.target or newest.time <= chosen.time:
        return None
    try:
        notes = recover(world, instance, chosen.target, name="check", dry_run=True)["notes"]
        said = " ".join(one["text"] for one in notes)
    except RestError as error:  # needs_key() has accepted this refusal
        said = error.text
    if f"target {newest.target} has" in said:
        return None
    return f"a recovery of {chosen.key} does not name {newest.target}, which has {newest.key}: {said}"


def wrong_restore(world, instance, promise):
    """Restores the promised backup, unless nothing has changed since the last time. Raises RestError if that fails."""
    chosen = promised_backup(world, instance, promise)
    try:
        fields = {"key": chosen.key} if needs_key(world, instance, promise, chosen) else {}
    except AssertionError:
        if promised_backup(world, instance, promise) is chosen:
            raise
        return f"a backup after {chosen.key} has appeared during the check"
    state = (chosen.key, tuple(instance.disks), tuple(promise.warnings), world.target_changes)
    if instance.proven[:1] != (state,):
        contents = restored_contents(world, instance, chosen.target, **fields)
        if promised_backup(world, instance, promise) is not chosen:
            return f"a backup after {chosen.key} has appeared during the restore"
        instance.proven = (state, contents)
    wrong = broken_promise(instance, promise, instance.proven[1], chosen.clock_error)
    if wrong and not is_reported_clock(world, chosen):
        return wrong
    return wrong_choice(world, instance, chosen) or unnamed_target(world, instance, chosen)


def wrong_total_loss(world, instance, promise):
    """Returns how the promise for the loss of all hosts is wrong, or None."""
    if promise.outcome == "unknown":
        has_cause = bool(world.faults or world.damaged)
        return None if has_cause else f"{promise.summary} But all targets work."
    if promise.outcome == "lost":
        usable = [one.key for one in world.backups_of(instance)
                  if not one.harmed and one.clock_error <= 0 and not is_reported_fault(world, one.target)]
        return f"{promise.summary} But these exist: {usable}" if usable else None
    try:
        return wrong_restore(world, instance, promise)
    except RestError as error:
        if is_reported_fault(world, promise.target):
            return None
        return f"{promise.summary} But the restore fails: {error}"


def read_replicas(world, instance, read):
    """Repeats the reading if an update disturbs it."""
    found = []
    world.eventually(f"reading the replicas of {instance.name}",
                     lambda: found.append(pools.read_replicas(world, instance, read)))
    return found[0]


def wrong_host_loss(world, instance, promise):
    """Returns how the promise for the loss of the host is wrong, or None. A failover takes most of a minute, so only
    some steps make a real one. This looks into the replicas' pools. A stopped instance must lose nothing."""
    if promise.outcome != "automatic":
        return None
    replicas = read_replicas(world, instance, pools.read_content)
    if not replicas:
        return f"{promise.summary} But no replica is usable."
    for device, disk in instance.disks.items():
        if disk is not instance and promise.excuses(disk):
            continue
        acceptable = {one.content for one in disk.history if one.end >= promise.earliest}
        if not instance.running:
            acceptable = {disk.content}
        if not any(one.get(device) in acceptable for one in replicas.values()):
            return (f"{promise.summary} But {device} of the {'running' if instance.running else 'stopped'} instance "
                    f"must be one of {acceptable}, and the replicas are {replicas}")
    return None


def check_promises(world, instance):
    def wrong():
        host_loss, total_loss = read_promises(world, instance)
        return wrong_host_loss(world, instance, host_loss) or wrong_total_loss(world, instance, total_loss)
    world.eventually(f"the promise for {instance.name}", wrong, seconds=30)


def has_listed_set(world, backup):
    return any(record["kind"] == "instance" and (key[0], record["created_at"]) == (backup.target, backup.stamp)
               for key, record in world.listed.items())


def reason_to_keep(world, backup):
    """Why retention must not have deleted this backup."""
    disk = backup.disk
    if not backup.scheduled:
        return "it is a manual backup"
    siblings = [one for one in world.backups_of(disk, backup.target) if one.number > backup.number]
    if not isinstance(disk, Instance):
        if has_listed_set(world, backup):
            return "the backup of its instance is still there"
        if disk.content == EMPTY and backup.has_contents and not any(one.has_contents for one in siblings):
            return "it was the last backup with contents"
        return None
    if disk not in world.instances:
        return "its instance is gone"
    if backup.is_renamed and not world.targets[backup.target].expires_superseded:
        return "it is from before a rename or a move"
    if backup.is_sound and not any(one.is_sound for one in siblings):
        return "it was the last sound backup"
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
