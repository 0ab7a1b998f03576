"""Steps that send an instance with its volumes to a target of either format, and import, recover or rehearse them."""
import json
import shlex

from . import actions, guests, names, profiles
from .backup_steps import backup_file, import_backup, import_without_volumes
from .model import BackupSet, visible_files
from .session import TARGETS, require, step

SETS_MAX = 3


def list_backups(walk, target):
    return {one["key"]: one for one in json.loads(walk.covey(f"backup list {target} --format json"))
            if one["kind"] in ("instance", "volume")}


def delete_set(walk, saved):
    for key in saved.disks:
        walk.covey(f"backup delete {saved.target} {key}")
    walk.model.sets.remove(saved)


@step(1.5)
def back_up_to_target(walk, instance):
    if len(walk.model.sets) == SETS_MAX:
        delete_set(walk, walk.model.sets[0])
    target, disks = walk.dice.choice(list(TARGETS)), walk.model.disks(instance)
    walk.covey(f"backup create {target} {instance}")
    known = {key for saved in walk.model.sets for key in saved.disks}
    added = {(one["name"], one["kind"] == "volume" and one["pool"]): one
             for key, one in list_backups(walk, target).items() if key not in known}
    wanted = {(disk.name, disk is not instance and disk.pool): disk for disk in disks}
    assert set(added) == set(wanted), f"the target has gained {added}"
    marks = {(one["format"], one["set"]) for one in added.values()}
    assert marks == {(TARGETS[target], added[instance.name, False]["key"])}, f"these are not one set: {added}"
    walk.model.sets.append(BackupSet(target, walk.model.projects[instance.project],
                                     {added[name]["key"]: disk.copy() for name, disk in wanted.items()},
                                     bool(profiles.inherited_devices(walk.rest.get(instance.url())))))


@step(0.7)
def import_from_target(walk, _):
    saved = walk.dice.choice(require(walk.model.sets))
    key = walk.dice.choice(list(saved.disks))
    if key == saved.key and saved.volumes:
        require(not saved.has_inherited_disks)  # the profiles may have changed
        import_without_volumes(walk, list(saved.disks.values()), f"{saved.target} {key}")
    else:
        actions.admit(walk, import_backup(walk, [saved.disks[key]], f"{saved.target} {key}"))


@step(1)
def export_from_target(walk, _):
    """The file has the whole set."""
    saved = walk.dice.choice(require(walk.model.sets))
    walk.covey(f"backup export {saved.target} {saved.key} {backup_file()}")
    actions.admit(walk, import_backup(walk, list(saved.disks.values())))


def recover_copy(walk, saved, keep=True):
    """The copy and its snapshots attach only volumes of their own."""
    place = names.place_instance(walk)
    if (place["project"], place["name"]) == saved.instance.key:  # that would be no copy
        place["name"] = walk.new_name("i")
    copy = walk.model.add_twin(*saved.disks.values(), place=place)
    walk.covey(f"backup recover {saved.target} {saved.key} {copy.name} --target {copy.member} --storage {copy.pool} "
               f"--target-project {copy.project}")
    actions.admit(walk, copy, keep)


@step(1)
def recover_beside(walk, _):
    recover_copy(walk, walk.dice.choice(require(walk.model.sets)))


def sets_of(walk, instance):
    return require([saved for saved in walk.model.sets if saved.instance.key == instance.key])


@step(3, atomic=True)
def recover_in_place(walk, instance):
    """Existing snapshots stay, and deleted ones come back."""
    saved = walk.dice.choice(sets_of(walk, instance))
    line = f"backup recover {saved.target} {saved.key} --in-place"
    if saved.instance.identity != instance.identity:
        walk.refused("only has its name", line)
        return
    require(saved.instance.attached == instance.attached)
    walk.covey(line)
    for disk, former in zip(walk.model.disks(instance), saved.restored()):
        disk.store(former.files)
        disk.snapshots = former.snapshots | disk.snapshots


@step(3, atomic=True)
def rehearse(walk, instance):
    """The check after each step finds whatever the rehearsal leaves or changes."""
    newest = sets_of(walk, instance)[-1]
    require(newest.project == walk.model.projects[instance.project])
    require([saved for saved in walk.model.sets if saved.instance.identity == instance.identity][-1:] == [newest])
    script = guests.comparison(instance.kind, visible_files(*newest.disks.values()))
    output = walk.covey(f"backup rehearse {newest.target} {instance} --command", shlex.join(["sh", "-exc", script]))
    assert newest.key in output or walk.failures, f"another backup than {newest.key} was rehearsed: {output}"


def check_all_sets(walk):
    """Every set restores, and can be deleted."""
    for saved in list(walk.model.sets):
        recover_copy(walk, saved, keep=False)
        delete_set(walk, saved)
    assert not any(list_backups(walk, target) for target in TARGETS), "a target lists deleted backups"
