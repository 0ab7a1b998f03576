"""Steps that import the disks of other hypervisors. Only a machine can read them."""
import os

import foreign
from oci_images import directory, entry, layer

from . import actions, guests, names
from .model import Instance, Volume
from .session import require, step

VIRTIO_FORMATS = ("raw", "qcow2", "compressed", "subclusters")  # the others get SATA, which the image cannot boot from


def converted(raw, kind):
    """Each import replaces the file of the previous one."""
    path = foreign.convert(raw, kind).rename(foreign.path_of("imported"))
    raw.unlink()
    return path


@step(3, atomic=True, degraded=True)
def import_data_disk(walk, _):
    """A later step attaches the volume, or the final checks read it."""
    require(guests.MACHINE in walk.kinds and len(walk.model.volumes) < actions.VOLUMES_MAX)
    token, raw = walk.new_name("t"), foreign.path_of("data.raw")
    raw.write_bytes(layer(directory("data"), entry("data/imported", token)))
    os.truncate(raw, 8 << 20)
    volume = Volume(files={"data/imported": guests.File(token.encode())}, block=True,
                    **names.place_volume(walk, block=True))
    disk = converted(raw, walk.dice.choice(sorted(foreign.FORMATS)))
    walk.covey(f"storage volume import {volume.pool} {disk} {volume.name} --type=disk "
               f"--project {volume.project} --target {volume.member}")
    walk.model.volumes.append(volume)


@step(3)
def import_machine(walk, instance):
    """The new machine replaces the walk's, so that later steps move, copy and back it up."""
    require(instance.kind == guests.MACHINE)
    token = walk.new_name("t")
    disk = converted(guests.machine_disk({"work/imported": token}), walk.dice.choice(VIRTIO_FORMATS))
    imported = Instance(kind=guests.MACHINE, files={"work/imported": guests.File(token.encode())},
                        **names.place_instance(walk))
    actions.delete(walk, instance)
    walk.covey(f"import {disk} {imported} --storage {imported.pool} --target {imported.member}")
    walk.model.instances.append(imported)
    walk.covey(f"config set {imported} limits.memory=256MiB")
    actions.write(walk, imported)
