"""What several steps share. Each function changes the cluster and the model alike."""
import contextlib

import machines

from . import checks, guests, markers, names, profiles
from .model import DEVICES, Instance, Volume

INSTANCES_MAX = 4
VOLUMES_MAX = 5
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
    walk.covey(f"storage volume create {volume}" + " --type block size=8MiB" * volume.block)
    walk.model.volumes.append(volume)
    return volume


def delete(walk, disk, with_volumes=False):
    if isinstance(disk, Volume):
        profiles.release(walk, disk)
        walk.request("DELETE", disk.url())
        walk.model.volumes.remove(disk)
        return
    stop(walk, disk, force=True)
    if with_volumes and disk.attached:
        remove_with_volumes(walk, disk, lambda: walk.covey(f"delete {disk} --volumes"))
    else:
        walk.request("DELETE", disk.url())
        walk.model.instances.remove(disk)


def remove_with_volumes(walk, instance, command):
    """The command must keep the volumes that a profile names, which are then deleted separately."""
    kept = [one for one in walk.model.volumes_of(instance) if profiles.naming(walk, one)]
    command()
    walk.model.remove(instance)
    walk.model.volumes += kept
    for volume in kept:
        delete(walk, volume)


def remove_device(walk, instance, device):
    """Also one of the type none, which a restore may have left, and the profiles that have such a disk."""
    record = walk.rest.get(instance.url())
    for name in profiles.for_device(record, device):
        walk.covey(f"profile remove {instance} {name}")
    if device in walk.rest.get(instance.url())["devices"]:
        walk.covey(f"config device remove {instance} {device}")


def attach(walk, instance, volume, by_profile=False):
    remove_device(walk, instance, volume.device)
    if by_profile:
        walk.covey(f"profile add {instance} {profiles.create(walk, volume)}")
    else:
        walk.covey(f"config device add {instance} {volume.device} disk", *map("=".join, volume.disk_options.items()))
    instance.attached = instance.attached | {volume.device: volume.identity}


def detach(walk, instance, volume):
    remove_device(walk, instance, volume.device)
    instance.attached = {device: one for device, one in instance.attached.items() if device != volume.device}


def run_script(walk, instance, script):
    wait_for_agent(walk, instance)
    status = walk.request("POST", instance.url("/exec"), {"command": ["sh", "-ec", script]})["metadata"]["return"]
    assert status == 0, f"the script in {instance.name} has exited with {status}"


def choose_changes(walk, instance, *volumes):
    """Returns a script that changes a file on each disk and syncs them, and each disk's resulting files."""
    machine = instance.kind == guests.MACHINE
    parent = "work" if "data" in instance.attached or machine else walk.dice.choice(["work", "data"])
    command, files = guests.choose_change(walk.dice, instance.files, parent, guests.STAGE, walk.new_name("t"))
    script, results = f"cd /; umask 022; {command}; sync -f work", {instance: files}
    for volume in volumes:
        command, files = guests.choose_change(walk.dice, volume.files, "data", f"data/{guests.STAGE}",
                                              walk.new_name("t"))
        marker = markers.wanted(walk.model, volume)
        if volume.block and files.get(guests.MARKER) != marker:
            command += f"; printf {marker.data.decode()} >{guests.MARKER}"
            files = files | {guests.MARKER: marker}
        script += (f"; {guests.OPEN_BLOCK_VOLUME}{command}; {guests.CLOSE_BLOCK_VOLUME}" if machine
                   else f"; cd /{DEVICES[volume.device]}; {command}; sync -f data")
        results[volume] = files
    return script, results


def write(walk, instance):
    start(walk, instance)
    script, results = choose_changes(walk, *walk.model.disks(instance))
    run_script(walk, instance, script)
    for disk, files in results.items():
        disk.store(files)


def rename_volume(walk, volume, name):
    with stopped(walk, *walk.model.users(volume)):
        walk.covey(f"storage volume rename {volume} {name}")
        volume.name = name


def own_volume(walk, instance):
    """One of them."""
    if not instance.attached:
        walk.take("attach_volume", instance)
    return walk.dice.choice(walk.model.volumes_of(instance))


def free_members(walk, instance):
    """The other members to which the instance's volumes can follow it."""
    return [one for one in walk.members if one != instance.member and not walk.model.meets_namesake(instance, one)]


def has_namesake(walk, instance):
    return any(walk.model.meets_namesake(instance, one) for one in walk.members)


def give_unique_names(walk, instance):
    """To its volumes."""
    for volume in walk.model.volumes_of(instance):
        if walk.model.namesakes(volume):
            rename_volume(walk, volume, walk.new_name("v"))


def allow_leaving(walk, instance):
    """Returns the members that can take the instance. If there is none, its volumes first get names of their own."""
    if not free_members(walk, instance):
        give_unique_names(walk, instance)
        walk.take("update_replicas", instance)
    return free_members(walk, instance)


def examine_volume(walk, volume):
    """Lets a guest read a volume that is not attached."""
    kind = guests.MACHINE if volume.block else guests.APPLICATION
    member = volume.location or walk.dice.choice(walk.members)
    reader = create(walk, Instance(kind=kind, **names.place_instance(walk, member=member, pool="btrfs",
                                                                     project=volume.project)))
    attach(walk, reader, volume)
    start(walk, reader)
    delete(walk, reader)


def has_room(walk, instances=0, volumes=0):
    return (len(walk.model.instances) + instances <= INSTANCES_MAX
            and len(walk.model.volumes) + volumes <= VOLUMES_MAX)


def admit(walk, copy, keep=True):
    """Checks a new instance or volume. It stays in the walk if there is room, so that copies are copied again."""
    checks.check_records(walk)
    if isinstance(copy, Volume):
        examine_volume(walk, copy)
        room = len(walk.model.volumes) <= VOLUMES_MAX
    else:
        start(walk, copy)
        room = (has_room(walk) if copy.attached else len(walk.model.instances) <= INSTANCES_MAX)
        room = room and copy.kind != guests.MACHINE
        if copy.attached and markers.update(walk):
            checks.check_data(walk)
    if not (keep and room):
        delete(walk, copy, with_volumes=True)
