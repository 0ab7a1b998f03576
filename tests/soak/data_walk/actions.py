"""What several steps share. Each function changes the cluster and the model alike."""
import contextlib

import machines

from . import checks, guests
from .model import Instance, Volume

INSTANCES_MAX = 4
VOLUMES_MAX = 4
SNAPSHOTS_MAX = 3


def start(walk, instance):
    """Also waits for the guest, which cannot shut down cleanly before it has booted."""
    if not instance.port:
        checks.publish(walk, instance)
    if not instance.running:
        walk.request("PUT", instance.url("/state"), {"action": "start"})
        instance.running = True
        checks.check_files(walk, instance)


def stop(walk, instance, force=False):
    if instance.running:
        wait_for_agent(walk, instance)
        walk.request("PUT", instance.url("/state"), {"action": "stop", "force": force or walk.dice.random() < 0.5,
                                                     "timeout": checks.MACHINE_SECONDS})
        instance.running = False


@contextlib.contextmanager
def stopped(walk, *instances):
    for instance in instances:
        stop(walk, instance)
    yield
    for instance in instances:
        start(walk, instance)


def wait_for_agent(walk, instance):
    if instance.kind == guests.MACHINE:
        checks.eventually(walk, f"{instance.name} has no agent",
                          lambda: walk.rest.get(instance.url("/state"))["processes"] <= 0)


def create(walk, instance, image=None, ephemeral=False):
    """Instances in the btrfs pool have their root disk from the profile."""
    line = f"init {image or instance.kind} {instance} --target {instance.member}" + " --ephemeral" * ephemeral
    if instance.pool != "btrfs":
        line += f" -s {instance.pool}"
    if instance.kind == guests.MACHINE:
        line += " --vm -d root,size=160MiB" + "".join(f" -c {key}={value}" for key, value
                                                      in (machines.SMALL | machines.BIOS).items())
    walk.covey(line)
    walk.model.instances.append(instance)
    return instance


def create_volume(walk, volume):
    walk.covey(f"storage volume create {volume} --target {volume.member}" + " --type block size=8MiB" * volume.block)
    walk.model.volumes.append(volume)
    return volume


def delete(walk, disk):
    if isinstance(disk, Volume):
        walk.request("DELETE", disk.url())
        walk.model.volumes.remove(disk)
        return
    stop(walk, disk, force=True)
    walk.request("DELETE", disk.url())
    walk.model.instances.remove(disk)
    checks.withdraw(walk, disk)


def attach(walk, instance, volume):
    walk.covey(f"config device add {instance} data disk pool={volume.pool} source={volume.name}"
               + " path=/data" * (not volume.block))
    instance.attached = volume.key


def detach(walk, instance):
    if instance.attached:
        walk.covey(f"config device remove {instance} data")
        instance.attached = None


def run_script(walk, instance, script):
    wait_for_agent(walk, instance)
    status = walk.request("POST", instance.url("/exec"), {"command": ["sh", "-ec", script]})["metadata"]["return"]
    assert status == 0, f"the script in {instance.name} has exited with {status}"


def write(walk, instance):
    """The guest changes a file on each of its disks, and syncs them."""
    start(walk, instance)
    machine = instance.kind == guests.MACHINE
    parent = "work" if instance.attached or machine else walk.dice.choice(["work", "data"])
    command, files = guests.choose_change(walk.dice, instance.files, parent, guests.STAGE, walk.new_name("t"))
    script, results = f"cd /; umask 022; {command}; sync -f work", [files]
    if volume := walk.model.volume(instance.attached):
        command, files = guests.choose_change(walk.dice, volume.files, "data", f"data/{guests.STAGE}",
                                              walk.new_name("t"))
        script += (f"; {guests.OPEN_BLOCK_VOLUME}{command}; {guests.CLOSE_BLOCK_VOLUME}" if machine
                   else f"; {command}; sync -f data")
        results.append(files)
    run_script(walk, instance, script)
    for disk, files in zip(walk.model.disks(instance), results):
        disk.store(files)


@contextlib.contextmanager
def arriving(walk, copy):
    """Around the command that creates a copy of an instance. That needs a volume of the recorded name on its member,
    and gives the volume up afterwards, because a shared volume would keep its instances from moving."""
    stand_in = None
    if volume := walk.model.volume(copy.attached):
        copy.member = volume.location or copy.member
    elif copy.attached:
        pool, name = copy.attached
        stand_in = create_volume(walk, Volume(name, copy.member, pool, block=copy.kind == guests.MACHINE))
    yield
    walk.model.instances.append(copy)
    detach(walk, copy)
    if stand_in:
        delete(walk, stand_in)


def examine_volume(walk, volume):
    """Lets a guest read a volume that is not attached."""
    kind = guests.MACHINE if volume.block else guests.APPLICATION
    member = volume.location or walk.dice.choice(walk.members)
    reader = create(walk, Instance(walk.new_name("i"), member, "btrfs", kind=kind))
    attach(walk, reader, volume)
    start(walk, reader)
    delete(walk, reader)


def admit(walk, copy, keep=True):
    """Checks a new instance or volume. It stays in the walk if there is room, so that copies are copied again."""
    if isinstance(copy, Volume):
        examine_volume(walk, copy)
        room = len(walk.model.volumes) <= VOLUMES_MAX
    else:
        start(walk, copy)
        room = len(walk.model.instances) <= INSTANCES_MAX and copy.kind != guests.MACHINE
    if not (keep and room):
        listed = checks.list_names(walk, copy, "snapshots")
        assert listed == sorted(copy.snapshots), f"{copy.name} has the snapshots {listed}, not {list(copy.snapshots)}"
        delete(walk, copy)
