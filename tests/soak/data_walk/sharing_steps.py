"""Steps with the options that keep a volume out of its instance's copies. Afterwards the volume has one owner again."""
from . import actions, checks, guests, instance_steps, names, refusals
from .backup_steps import backup_file, import_command, import_without_volume
from .namesake_steps import create_user, namesake_of
from .session import require, step


def shareable_volume(walk, instance):
    """All users of a volume need the same UID/GID map."""
    require(walk.rest.get(instance.url())["config"].get("security.idmap.isolated") != "true")
    require(instance.kind != guests.MACHINE)
    return actions.own_volume(walk, instance)


def expect_sharer(walk, instance):
    volume = walk.model.volume(instance.attached)
    projects = [one for one in walk.model.projects if walk.model.volume_project(one) == volume.project]
    place = names.place_instance(walk, member=instance.member, project=walk.dice.choice(projects))
    return walk.model.add_sharer(instance, volume, place=place)


def snapshot_without_volume(walk, instance):
    """The volume is not the instance's own, so a plain snapshot and its restore leave it alone."""
    name = walk.new_name("s")
    walk.covey(f"snapshot {instance} {name}")
    instance_steps.record_snapshot(walk, instance, name, with_volume=False)
    actions.write(walk, instance)
    instance_steps.roll_back(walk, instance, name)
    checks.check_all(walk)
    instance_steps.remove_snapshot(walk, instance, name)


def restore_while_shared(walk, instance):
    """The snapshot may have the volume, but another instance uses that now."""
    saved = sorted(name for name, one in instance.snapshots.items() if one.attached == instance.attached)
    if saved:
        instance_steps.roll_back(walk, instance, walk.dice.choice(saved))


def move_while_shared(walk, instance):
    """The volume stays, and the instance does not take an unrelated instance's volume instead."""
    volume, member = walk.model.volume(instance.attached), walk.another(walk.members, instance.member)
    if volume.shared or instance.backups or walk.model.meets_namesake(instance, member):
        return
    user = create_user(walk, namesake_of(volume, member)) if walk.dice.random() < 0.5 else None
    walk.refused(refusals.STAYS, f"move {instance} --stateless --target {member}")
    checks.check_all(walk)
    if user:
        actions.delete(walk, user, with_volume=True)


def copy_while_shared(walk, instance):
    """Even a plain copy attaches a volume that is shared, and must stay with it."""
    if not walk.model.volume(instance.attached).shared:
        far = instance.twin(**names.place_instance(walk, member=walk.another(walk.members, instance.member)))
        walk.refused(refusals.NOT_COPIED, instance_steps.copy_command(instance, far))
    third = expect_sharer(walk, instance)
    walk.covey(instance_steps.copy_command(instance, third))
    actions.write(walk, third)
    checks.check_all(walk)
    actions.delete(walk, third)


@step(2)
def share_with_copy(walk, instance):
    """A copy or an import attaches the volume of its original, and both write to it."""
    shareable_volume(walk, instance)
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
    uses = [snapshot_without_volume, restore_while_shared, move_while_shared, copy_while_shared]
    for use in walk.dice.sample(uses, 2):
        use(walk, walk.dice.choice([instance, twin]))
        checks.check_all(walk)
    actions.stop(walk, twin, force=True)
    walk.covey(f"delete {twin} --volumes")  # which has none of its own
    walk.model.instances.remove(twin)


@step(1)
def export_without_volume(walk, instance):
    volume = shareable_volume(walk, instance)
    walk.covey(f"export {instance} {backup_file()} --compression none --no-volumes")
    import_without_volume(walk, instance.copy(), volume.copy())


@step(1.5)
def keep_volume_per_member(walk, instance):
    """With volumes.follow=false, the instance uses the volume of that name on whichever member it is."""
    require(not instance.backups)
    volume, member = shareable_volume(walk, instance), walk.dice.choice(actions.allow_leaving(walk, instance))
    if volume.shared:
        return
    walk.covey(f"config set {instance} volumes.follow=false")
    snapshot_without_volume(walk, instance)
    walk.refused(refusals.STAYS, f"move {instance} --stateless --target {member}")
    other = actions.create_volume(walk, namesake_of(volume, member))
    for local in (other, volume):
        walk.covey(f"move {instance} --stateless --target {local.member}")
        instance.member, instance.attached = local.member, local.identity
        checks.check_all(walk)
        actions.write(walk, instance)
    walk.covey(f"config unset {instance} volumes.follow")
    actions.admit(walk, other)
