"""Steps that change or copy a custom volume."""
from . import actions, checks, guests, instance_steps, names, profiles, refusals
from .instance_steps import any_snapshot
from .model import CEPH, CEPHFS, DEVICES, Instance, Snapshot, Volume
from .session import require, step


def unused_volumes(walk):
    return [one for one in walk.model.volumes if not walk.model.users(one) and one.location not in walk.away]


def choose_volume(walk, instance):
    return walk.dice.choice(walk.model.volumes_of(instance) or require(unused_volumes(walk)))


def transfer_arguments(source, destination, snapshot=""):
    return (f"{source.pool}/{source.name}{snapshot and '/'}{snapshot} {destination.pool}/{destination.name}"
            + f" --project {source.project}"
            + f" --target-project {destination.project}" * (destination.project != source.project)
            + f" --target {source.member}" * (not source.shared)
            + f" --destination-target {destination.member}" * (not destination.shared))


def create_for(walk, instance, device="data"):
    block = instance.kind == guests.MACHINE
    place = names.place_volume(walk, block, member=instance.member, project=walk.model.volume_project(instance.project))
    return actions.create_volume(walk, Volume(block=block, device=device, **place))


def move(walk, volume, **place):
    """Returns False if a namesake has prevented the move."""
    moved = volume.copy(**place)
    line = f"storage volume move {transfer_arguments(volume, moved)}"
    if (moved.project, moved.location) != (volume.project, volume.location):  # which no profile can follow
        profiles.release(walk, volume)
    if walk.model.is_taken(moved):
        walk.refused(refusals.TAKEN, line)
        return False
    walk.covey(line)
    volume.project, volume.pool, volume.member = moved.project, moved.pool, moved.member
    return True


def attach_any(walk, instance, by_profile):
    """A machine has only one volume."""
    is_machine = instance.kind == guests.MACHINE
    device = walk.dice.choice(require([one for one in (["data"] if is_machine else DEVICES)
                                       if one not in instance.attached]))
    place = {"member": instance.member, "project": walk.model.volume_project(instance.project)}
    unused = [one for one in unused_volumes(walk)
              if (one.block, one.device) == (is_machine, device) and names.is_free(walk, one.copy(**place))]
    volume = walk.dice.choice(unused) if unused else create_for(walk, instance, device)
    if not walk.model.reaches(instance, volume):
        move(walk, volume, **place)
    actions.attach(walk, instance, volume, by_profile)


@step(6, degraded=True)
def attach_volume(walk, instance):
    attach_any(walk, instance, by_profile=False)


@step(5, degraded=True)
def attach_by_profile(walk, instance):
    """All profiles are in the project "default", and can name only its volumes."""
    require(walk.model.volume_project(instance.project) == "default")
    attach_any(walk, instance, by_profile=True)


@step(1.5, degraded=True)
def create_volume(walk, _):
    require(actions.has_room(walk, volumes=1))
    actions.create_volume(walk, Volume(device=walk.dice.choice(list(DEVICES)), **names.place_volume(walk, block=False)))


@step(2, degraded=True)
def detach_volume(walk, instance):
    actions.detach(walk, instance, walk.dice.choice(require(walk.model.volumes_of(instance))))


@step(1.5)
def run_ephemeral_job(walk, _):
    """The job is deleted when its init exits, also after a move. Its results remain in its volume."""
    job = actions.create(walk, Instance(kind=guests.CONTAINER, **names.place_instance(walk)), ephemeral=True)
    volume = create_for(walk, job)
    actions.attach(walk, job, volume)
    actions.write(walk, job)
    walk.take(walk.dice.choice(["move", "move_to_pool", "snapshot_root"]), job)
    actions.write(walk, job)
    walk.attempt(f"exec {job} -- kill -PWR 1")  # the exit may end the command
    checks.eventually(walk, f"{job.name} still exists", lambda: job.key in checks.list_instances(walk))
    walk.model.instances.remove(job)
    actions.admit(walk, volume)


@step(6, ceph=True)
def share_volume(walk, instance):
    """A guest on another member writes to the volume that the instance is using. Both need the same UID/GID map."""
    volume = walk.dice.choice(require([one for one in walk.model.volumes_of(instance) if one.pool == CEPHFS]))
    require(walk.rest.get(instance.url())["config"].get("security.idmap.isolated") != "true")
    actions.start(walk, instance)
    place = names.place_instance(walk, member=walk.another(walk.members, instance.member), pool="btrfs",
                                 project=instance.project)
    other = actions.create(walk, Instance(kind=guests.APPLICATION, **place))
    actions.attach(walk, other, volume)
    for writer in (other, instance):
        actions.write(walk, writer)
        checks.check_all(walk)
    actions.delete(walk, other)


@step(1.5, degraded=True)
def delete_volume(walk, _):
    actions.delete(walk, walk.dice.choice(require(unused_volumes(walk))))


@step(2, degraded=True)
def rename_volume(walk, instance):
    volume = choose_volume(walk, instance)
    place = names.place_volume(walk, volume.block, project=volume.project, pool=volume.pool, member=volume.member)
    actions.rename_volume(walk, volume, place["name"])


@step(2, degraded=True)
def move_volume_to_pool(walk, instance):
    volume = choose_volume(walk, instance)
    place = {"pool": walk.another(walk.volume_pools(volume.block), volume.pool),
             "member": volume.location or instance.member}
    require(not walk.away or names.is_free(walk, volume.copy(**place)))
    with actions.stopped(walk, *walk.model.users(volume)):
        move(walk, volume, **place)


def resize(walk, volume, size):
    walk.request("PATCH", volume.url(), {"config": {"size": size}})  # REST accepts it in every pool


@step(1, degraded=True)
def grow_volume(walk, instance):
    """Not every host may grow a mounted file system. Its size is removed again, because it would forbid a copy into a
    dir pool."""
    volume = choose_volume(walk, instance)
    require(volume.block or volume.pool != CEPH)
    size = walk.rest.get(volume.url())["config"].get("size", "32MiB")
    mib = int(size.removesuffix("MiB")) if size.endswith("MiB") else int(size.removesuffix("B")) >> 20
    resize(walk, volume, f"{mib + 1}MiB")
    if not volume.block:
        checks.check_all(walk)
        resize(walk, volume, "")


@step(1.5, ceph=False)
def refresh_grown_volume(walk, instance):
    """The copy's volume gets the new size, and later loses its limit with the original."""
    volume = walk.dice.choice(require([one for one in walk.model.volumes_of(instance)
                                       if one.pool == "btrfs" and not one.block]))
    resize(walk, volume, "16MiB")
    twin = instance_steps.create_copy(walk, instance, pool=instance.pool)
    checks.check_records(walk)
    copy = walk.model.volume(twin.attached[volume.device])
    for size in (f"{32 << 20}B", ""):  # a refresh writes a size in bytes
        resize(walk, volume, size)
        actions.write(walk, instance)
        walk.covey(instance_steps.copy_command(instance, twin) + " --stateless --refresh")
        instance_steps.expect_refresh(walk, instance, twin)
        found = walk.rest.get(copy.url())["config"].get("size", "")
        assert found == size, f"the refreshed volume {copy} has the size {found!r}, expected {size!r}"
    actions.admit(walk, twin)


@step(5, atomic=True, degraded=True)
def snapshot_volume(walk, instance):
    volume, name = choose_volume(walk, instance), walk.new_name("s")
    require(len(volume.snapshots) < actions.SNAPSHOTS_MAX)
    walk.covey(f"storage volume snapshot {volume} {name}")
    volume.snapshots[name] = Snapshot(volume.files)


@step(3, atomic=True, degraded=True)
def delete_volume_snapshot(walk, instance):
    volume = choose_volume(walk, instance)
    name = any_snapshot(walk, volume)
    walk.covey(f"storage volume delete {volume}/{name}")
    del volume.snapshots[name]


@step(3, degraded=True)
def restore_volume(walk, instance):
    volume = choose_volume(walk, instance)
    name = any_snapshot(walk, volume)
    with actions.stopped(walk, *walk.model.users(volume)):
        walk.covey(f"storage volume restore {volume} {name}")
        volume.store(volume.snapshots[name].files)


def create_copy(walk, volume, snapshot=""):
    twin = volume.twin(**names.place_volume(walk, volume.block))
    if snapshot:
        twin.files, twin.snapshots = volume.snapshots[snapshot].files, {}
    walk.covey(f"storage volume copy {transfer_arguments(volume, twin, snapshot)}")
    walk.model.volumes.append(twin)
    return twin


@step(1.5)
def copy_volume(walk, instance):
    volume = choose_volume(walk, instance)
    actions.admit(walk, create_copy(walk, volume, walk.dice.choice(["", "", *sorted(volume.snapshots)])))


@step(1)
def refresh_volume(walk, instance):
    volume = walk.dice.choice(require(walk.model.volumes_of(instance)))
    twin = create_copy(walk, volume)
    walk.take(walk.dice.choice(["snapshot_volume", "delete_volume_snapshot", "restore_volume"]), instance)
    checks.check_all(walk)
    actions.write(walk, instance)
    walk.covey(f"storage volume copy --refresh {transfer_arguments(volume, twin)}")
    twin.store(volume.files)
    twin.snapshots = volume.copy().snapshots
    actions.admit(walk, twin)
