"""Steps that back up instances and volumes to files and to their member, and restore them."""
import json
import pathlib

import harness

from . import actions, checks, instance_steps, names, refusals, volume_steps
from .model import Volume
from .session import require, step


def backup_file():
    return pathlib.Path(harness.CURRENT.dir, "backup")


def import_backup(walk, saved, stored=None, **fixed):
    """Creates an instance or a volume from backup_file(), or from `stored`, which is a target and a key. `saved` is a
    result of Model.save()."""
    if isinstance(saved[0], Volume):
        copy = saved[0].twin(**names.place_volume(walk, saved[0].block, **fixed))
        command = (f"backup import {stored} --storage {copy.pool}" if stored
                   else f"storage volume import {copy.pool} {backup_file()}")
        walk.covey(f"{command} {copy.name} --project {copy.project} --target {copy.member}")
        walk.model.volumes.append(copy)
        return copy
    copy = walk.model.add_twin(*saved, place=names.place_instance(walk, **fixed))
    walk.covey(import_command(copy, stored))
    return copy


def import_command(copy, stored=None):
    command = f"backup import {stored}" if stored else f"import {backup_file()}"
    return f"{command} {copy} --storage {copy.pool} --target {copy.member}"


def import_without_volumes(walk, saved, stored=None):
    """The backup's disks name volumes, which is input. The import attaches a volume of such a name only if nobody owns
    it. `saved` is a result of Model.save()."""
    def find(volume):
        key = model.volume_project(place["project"]), volume.pool, volume.name
        return next((one for one in model.volumes if one.key == key and one.is_on(place["member"])), None)
    model, (instance, *volumes) = walk.model, saved
    place = names.place_instance(walk, **({"member": instance.member, "project": instance.project}
                                          if walk.dice.random() < 0.7 else {}))
    found, line = {one: find(one) for one in volumes}, import_command(instance.twin(**place), stored)
    if reasons := [refusals.FOREIGN if one else refusals.MISSING for one in found.values()
                   if not one or model.users(one)]:
        walk.refused("|".join(reasons), line)
    elif all((old.block, old.device) == (new.block, new.device) for old, new in found.items()):
        walk.covey(line)
        copy = model.add_twin(instance, place=place, shared={old.identity: new.identity for old, new in found.items()})
        actions.start(walk, copy)
        checks.check_all(walk)
        actions.delete(walk, copy)


@step(3)
def export_and_import(walk, instance):
    disk, optimized = walk.dice.choice(walk.model.disks(instance)), walk.dice.random() < 0.5
    walk.covey("storage volume " * (disk is not instance) + f"export {disk} {backup_file()} --compression "
               + walk.dice.choice(["none", "lz4"]) + " --optimized-storage" * optimized)
    actions.admit(walk, import_backup(walk, walk.model.save(disk), **({"pool": disk.pool} if optimized else {})))


@step(1.5, atomic=True)
def back_up_on_member(walk, instance):
    disk, name = walk.dice.choice(walk.model.disks(instance)), walk.new_name("b")
    require(not disk.backups)
    walk.covey(f"query --wait -X POST {disk.url('/backups')} -d", json.dumps({"name": name}))
    disk.backups[name] = walk.model.save(disk)


def import_from_member(walk, disk, name):
    reply = walk.rest.request("GET", disk.url(f"/backups/{name}/export"))
    assert reply.code == 200, f"the backup {name} of {disk.name}: {reply.body}"
    backup_file().write_bytes(reply.body)
    return import_backup(walk, disk.backups[name])


@step(6)
def restore_from_member(walk, instance):
    disk = walk.dice.choice(require([one for one in walk.model.disks(instance) if one.backups]))
    name = min(disk.backups)
    actions.admit(walk, import_from_member(walk, disk, name))
    walk.covey(f"query --wait -X DELETE {disk.url(f'/backups/{name}')}")
    del disk.backups[name]


def check_saved_copies(walk, disk):
    """Every snapshot of the disk, and every backup on a member, restores."""
    from_snapshot = volume_steps.create_copy if isinstance(disk, Volume) else instance_steps.create_from_snapshot
    for name in disk.snapshots:
        actions.admit(walk, from_snapshot(walk, disk, name), keep=False)
    for name in disk.backups:
        actions.admit(walk, import_from_member(walk, disk, name), keep=False)
