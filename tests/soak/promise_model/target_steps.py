"""Backups in the other target, and those from before a rename, a move or a deletion."""
from random_session import require

from . import checks, steps
from .model import Instance
from .world import NIGHT, step


@step(1.5)
def back_up_elsewhere(world, instance):
    """The newest backup is then not in the target of the schedule."""
    steps.write(world, instance)
    steps.back_up(world, instance, world.another(list(world.targets), instance.keys["backups.target"]))


def has_plain_history(world, instance, target):
    """No flaw, hold or wrong clock gives covey a reason to keep one of its backups."""
    records = {one: world.listed[target, one.key] for one in world.backups_of(instance, target)}
    return all(one.is_sound and not (one.clock_error or record["hold"] or record.get("verdict_failed"))
               for one, record in records.items())


def expected_mark(world, backup):
    if backup.disk not in world.instances:
        return "deleted"
    return "renamed" if backup.is_renamed else ""


def instance_backups(world, target):
    return [world.backups[key] for key in world.listed
            if key[0] == target and isinstance(world.backups[key].disk, Instance)]


@step(1.5)
def clean_target(world, instance):
    """The list marks the superseded backups, and a cleanup deletes those for which a later sound backup exists."""
    target = instance.keys["backups.target"]
    require(not world.faults and not world.damaged)
    if not any(expected_mark(world, one) for one in instance_backups(world, target)):
        steps.rename(world, instance)
    if world.dice.random() < 0.5:
        steps.back_up(world, instance)
    world.wait_for_operations()
    checks.check_retention(world)
    before = instance_backups(world, target)
    for backup in before:
        mark = world.listed[target, backup.key].get("superseded", "")
        assert mark == expected_mark(world, backup), f"{backup.key} is marked as {mark!r}"
    plain = {one.disk for one in before if has_plain_history(world, one.disk, target)}
    last_sound = {one.disk: one for one in sorted(before, key=lambda one: one.number) if one.is_sound}
    world.note(world.covey(f"backup clean {target} --yes"))
    world.observe_backups()
    for backup in before:
        is_needed = not expected_mark(world, backup) or backup is last_sound.get(backup.disk)
        if (target, backup.key) in world.listed:
            assert is_needed or backup.disk not in plain, f"the cleanup has left {backup.key}"
        else:
            assert not is_needed, f"the cleanup has deleted {backup.key}"
    for key, backup in world.backups.items():
        if key not in world.listed and not backup.gone:
            assert not checks.has_listed_set(world, backup), f"the cleanup has taken {backup.key} from its set"
            backup.gone = True


def set_expiry(world, target, expires):
    world.covey(f"backup target edit {target} expire_superseded={str(expires).lower()}")
    world.targets[target].expires_superseded = expires


@step(1)
def expire_superseded(world, instance):
    """With the target's key, the scheduled backups from before a rename expire like the later ones."""
    target = instance.keys["backups.target"]
    require(not world.faults and not world.damaged)
    steps.set_keys(world, instance, {"backups.schedule": NIGHT, "backups.keep": "1"})
    if not any(one.scheduled for one in world.backups_of(instance, target)):
        steps.night(world, days=1)
        checks.check_retention(world)
    if not any(one.scheduled and one.is_renamed for one in world.backups_of(instance, target)):
        steps.rename(world, instance)
    set_expiry(world, target, True)
    steps.night(world, days=1)
    checks.check_retention(world)
    scheduled = [one.key for one in world.backups_of(instance, target) if one.scheduled]
    assert len(scheduled) == 1 or not has_plain_history(world, instance, target), f"retention has left {scheduled}"
    set_expiry(world, target, world.dice.random() < 0.5)
