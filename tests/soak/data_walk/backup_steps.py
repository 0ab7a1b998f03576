"""Steps that back up instances and volumes to files and to their member, and restore them."""
import json
import pathlib

import harness

from . import actions, instance_steps, volume_steps
from .model import Volume
from .session import require, step


def backup_file():
    return pathlib.Path(harness.CURRENT.dir, "backup")


def import_backup(walk, saved, stored=None, **place):
    """Creates an instance or a volume from backup_file(), or from `stored`, which is a target and a key."""
    if isinstance(saved, Volume):
        copy = saved.copy(**volume_steps.anywhere(walk, saved.block) | place)
        command = (f"backup import {stored} --storage {copy.pool}" if stored
                   else f"storage volume import {copy.pool} {backup_file()}")
        walk.covey(f"{command} {copy.name} --target {copy.member}")
        walk.model.volumes.append(copy)
        return copy
    copy = saved.copy(**instance_steps.anywhere(walk) | place)
    command = f"backup import {stored}" if stored else f"import {backup_file()}"
    with actions.arriving(walk, copy):
        walk.covey(f"{command} {copy} --storage {copy.pool} --target {copy.member}")
    return copy


@step(2)
def export_and_import(walk, instance):
    disk, optimized = walk.dice.choice(walk.model.disks(instance)), walk.dice.random() < 0.5
    walk.covey("storage volume " * (disk is not instance) + f"export {disk} {backup_file()} --compression "
               + walk.dice.choice(["none", "lz4"]) + " --optimized-storage" * optimized)
    actions.admit(walk, import_backup(walk, disk, **({"pool": disk.pool} if optimized else {})))


@step(1.5, atomic=True)
def back_up_on_member(walk, instance):
    disk, name = walk.dice.choice(walk.model.disks(instance)), walk.new_name("b")
    require(not disk.backups)
    walk.covey(f"query --wait -X POST {disk.url('/backups')} -d", json.dumps({"name": name}))
    disk.backups[name] = disk.copy()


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
