"""Steps that change or copy a custom volume."""
from . import actions, checks, guests, instance_steps
from .instance_steps import any_snapshot
from .model import CEPH, CEPHFS, Instance, Snapshot, Volume
from .session import require, step


def anywhere(walk, block):
    return {"name": walk.new_name("v"), "member": walk.dice.choice(walk.members),
            "pool": walk.dice.choice(walk.volume_pools(block))}


def unused_volumes(walk):
    return [one for one in walk.model.volumes if not walk.model.users(one) and one.location not in walk.away]


def choose_volume(walk, instance):
    return walk.model.volume(instance.attached) or walk.dice.choice(require(unused_volumes(walk)))


def transfer_arguments(source, destination, snapshot=""):
    return (f"{source.pool}/{source.name}{snapshot and '/'}{snapshot} {destination.pool}/{destination.name}"
            + f" --target {source.member}" * (not source.shared)
            + f" --destination-target {destination.member}" * (not destination.shared))


@step(7, degraded=True)
def attach_volume(walk, instance):
    require(not instance.attached)
    block = instance.kind == guests.MACHINE
    unused = [one for one in unused_volumes(walk) if one.block == block]
    volume = walk.dice.choice(unused) if unused else actions.create_volume(
        walk, Volume(walk.new_name("v"), instance.member, walk.dice.choice(walk.volume_pools(block)), block=block))
    if not volume.is_on(instance.member):
        walk.covey(f"storage volume move {transfer_arguments(volume, volume.copy(member=instance.member))}")
        volume.member = instance.member
    actions.attach(walk, instance, volume)


@step(2, degraded=True)
def detach_volume(walk, instance):
    require(instance.attached)
    actions.detach(walk, instance)


@step(1.5)
def run_ephemeral_job(walk, _):
    """The job is deleted when its init exits, also after a move. Its results remain in its volume."""
    job = actions.create(walk, Instance(kind=guests.CONTAINER, **instance_steps.anywhere(walk)), ephemeral=True)
    volume = actions.create_volume(walk, Volume(**anywhere(walk, block=False) | {"member": job.member}))
    actions.attach(walk, job, volume)
    actions.write(walk, job)
    walk.take(walk.dice.choice(["move", "move_to_pool", "snapshot"]), job)
    actions.write(walk, job)
    walk.attempt(f"exec {job} -- kill -PWR 1")  # the exit may end the command
    checks.eventually(walk, f"{job.name} still exists", lambda: job.name in checks.list_instances(walk))
    walk.model.instances.remove(job)
    checks.withdraw(walk, job)
    actions.admit(walk, volume)


@step(6, ceph=True)
def share_volume(walk, instance):
    """A guest on another member writes to the volume that the instance is using. Both need the same UID/GID map."""
    volume = walk.model.volume(instance.attached)
    require(volume and volume.pool == CEPHFS)
    require(walk.rest.get(instance.url())["config"].get("security.idmap.isolated") != "true")
    actions.start(walk, instance)
    other = actions.create(walk, Instance(walk.new_name("i"), walk.another(walk.members, instance.member), "btrfs",
                                          kind=guests.APPLICATION))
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
    volume, name = choose_volume(walk, instance), walk.new_name("v")
    with actions.stopped(walk, *walk.model.users(volume)):
        walk.covey(f"storage volume rename {volume} {name}")
        walk.model.rename_volume(volume, volume.pool, name)
    checks.check_volumes_of_snapshots(walk)


@step(2, degraded=True)
def move_volume_to_pool(walk, instance):
    volume = choose_volume(walk, instance)
    pool, member = walk.another(walk.volume_pools(volume.block), volume.pool), volume.location or instance.member
    with actions.stopped(walk, *walk.model.users(volume)):
        walk.covey(f"storage volume move {transfer_arguments(volume, volume.copy(pool=pool, member=member))}")
        walk.model.rename_volume(volume, pool, volume.name)
        volume.member = member
    checks.check_volumes_of_snapshots(walk)


@step(1, degraded=True)
def grow_volume(walk, instance):
    """Not every host may grow a mounted file system."""
    volume = choose_volume(walk, instance)
    require(volume.block or volume.pool != CEPH)
    size = walk.rest.get(volume.url())["config"].get("size", "32MiB")
    mib = int(size.removesuffix("MiB")) if size.endswith("MiB") else int(size.removesuffix("B")) >> 20
    walk.request("PATCH", volume.url(), {"config": {"size": f"{mib + 1}MiB"}})  # REST accepts it in every pool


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
    twin = volume.copy(**anywhere(walk, volume.block))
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
    volume = require(walk.model.volume(instance.attached))
    twin = create_copy(walk, volume)
    walk.take(walk.dice.choice(["snapshot_volume", "delete_volume_snapshot", "restore_volume"]), instance)
    checks.check_all(walk)
    actions.write(walk, instance)
    walk.covey(f"storage volume copy --refresh {transfer_arguments(volume, twin)}")
    twin.store(volume.files)
    twin.snapshots = volume.copy().snapshots
    actions.admit(walk, twin)
