"""Steps with the options that keep volumes out of their instance's copies. Afterwards each has one owner again."""
from . import actions, checks, guests, instance_steps, names, refusals
from .backup_steps import backup_file, import_command, import_without_volumes
from .model import Instance, attachments
from .namesake_steps import create_user, namesake_of
from .session import require, step


def shareable_volumes(walk, instance):
    """All users of a volume need the same UID/GID map."""
    require(walk.rest.get(instance.url())["config"].get("security.idmap.isolated") != "true")
    require(instance.kind != guests.MACHINE)
    actions.own_volume(walk, instance)
    return walk.model.volumes_of(instance)


def local_volumes(walk, instance):
    return [one for one in walk.model.volumes_of(instance) if not one.shared]


def expect_sharer(walk, instance, *copied):
    """It attaches the instance's volumes, except for those that are `copied`."""
    model = walk.model
    projects = [one for one in model.projects if model.volume_project(one) == model.volume_project(instance.project)]
    place = names.place_instance(walk, member=instance.member, project=walk.dice.choice(projects))
    shared = {one.identity: one.identity for one in model.volumes_of(instance) if one not in copied}
    return model.add_twin(instance, *copied, place=place, shared=shared)


def snapshot_without_volumes(walk, instance, *own):
    """A plain snapshot and its restore leave all volumes alone, except for these."""
    name = walk.new_name("s")
    walk.covey(f"snapshot {instance} {name}")
    instance_steps.record_snapshot(walk, instance, name, own)
    checks.check_records(walk)
    actions.write(walk, instance)
    instance_steps.roll_back(walk, instance, name)
    checks.check_all(walk)
    instance_steps.remove_snapshot(walk, instance, name)


def restore_while_shared(walk, instance):
    """The snapshot may have the volumes, but another instance uses them now."""
    saved = sorted(name for name, one in instance.snapshots.items() if one.attached == instance.attached)
    if saved:
        instance_steps.roll_back(walk, instance, walk.dice.choice(saved))


def move_while_shared(walk, instance):
    """The volumes stay, and the instance does not take an unrelated instance's volume instead."""
    volumes, member = local_volumes(walk, instance), walk.another(walk.members, instance.member)
    if not volumes or instance.backups or walk.model.meets_namesake(instance, member):
        return
    user = create_user(walk, namesake_of(walk.dice.choice(volumes), member)) if walk.dice.random() < 0.5 else None
    walk.refused(refusals.STAYS, f"move {instance} --stateless --target {member}")
    checks.check_all(walk)
    if user:
        actions.delete(walk, user, with_volumes=True)


def copy_while_shared(walk, instance):
    """Even a plain copy attaches a volume that is shared, and must stay with it."""
    if local_volumes(walk, instance):
        far = instance.twin(**names.place_instance(walk, member=walk.another(walk.members, instance.member)))
        walk.refused(refusals.NOT_COPIED, instance_steps.copy_command(instance, far))
    third = expect_sharer(walk, instance)
    walk.covey(instance_steps.copy_command(instance, third))
    actions.write(walk, third)
    checks.check_all(walk)
    actions.delete(walk, third)


@step(2)
def share_with_copy(walk, instance):
    """A copy or an import attaches the volumes of its original, and both write to them."""
    shareable_volumes(walk, instance)
    if walk.dice.random() < 0.6:
        twin = expect_sharer(walk, instance)
        walk.covey(instance_steps.copy_command(instance, twin) + " --share-volumes")
    else:
        walk.covey(f"export {instance} {backup_file()} --compression none --no-volumes")
        twin = expect_sharer(walk, instance)
        walk.covey(import_command(twin) + " --share-volumes")
    checks.check_records(walk)
    for writer in (twin, instance):
        actions.write(walk, writer)
    checks.check_all(walk)
    uses = [snapshot_without_volumes, restore_while_shared, move_while_shared, copy_while_shared]
    for use in walk.dice.sample(uses, 2):
        use(walk, walk.dice.choice([instance, twin]))
        checks.check_all(walk)
    actions.stop(walk, twin, force=True)
    walk.covey(f"delete {twin} --volumes")  # which has none of its own
    walk.model.instances.remove(twin)


@step(2)
def share_one_volume(walk, instance):
    """The instance's other volume is still its own."""
    require(len(instance.attached) > 1)
    shared, own = walk.dice.sample(shareable_volumes(walk, instance), 2)
    place = names.place_instance(walk, member=instance.member, project=instance.project)
    other = actions.create(walk, Instance(kind=guests.APPLICATION, **place))
    actions.attach(walk, other, shared)
    actions.write(walk, other)
    snapshot_without_volumes(walk, instance, own)

    twin = expect_sharer(walk, instance, own)
    walk.covey(instance_steps.copy_command(instance, twin))
    checks.check_records(walk)
    actions.write(walk, twin)
    checks.check_all(walk)
    twin.attached = {own.device: twin.attached[own.device]}  # all that may be deleted with it
    actions.delete(walk, twin, with_volumes=True)
    actions.delete(walk, other)


@step(1)
def export_without_volume(walk, instance):
    shareable_volumes(walk, instance)
    walk.covey(f"export {instance} {backup_file()} --compression none --no-volumes")
    import_without_volumes(walk, walk.model.save(instance))


@step(1.5)
def keep_volume_per_member(walk, instance):
    """With volumes.follow=false, the instance uses the volumes of those names on whichever member it is."""
    require(not instance.backups)
    volumes, member = shareable_volumes(walk, instance), walk.dice.choice(actions.allow_leaving(walk, instance))
    if any(one.shared for one in volumes):
        return
    walk.covey(f"config set {instance} volumes.follow=false")
    snapshot_without_volumes(walk, instance)
    walk.refused(refusals.STAYS, f"move {instance} --stateless --target {member}")
    others = [actions.create_volume(walk, namesake_of(one, member)) for one in volumes]
    for local in (others, volumes):
        walk.covey(f"move {instance} --stateless --target {local[0].member}")
        instance.member, instance.attached = local[0].member, attachments(local)
        checks.check_all(walk)
        actions.write(walk, instance)
    walk.covey(f"config unset {instance} volumes.follow")
    for other in others:
        actions.admit(walk, other)
