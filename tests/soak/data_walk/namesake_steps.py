"""Steps that give the name of an instance, a volume or a project to another one, and then use the references to it."""
from . import actions, checks, guests, instance_steps, names, profiles, refusals, target_steps
from .actions import own_volume
from .model import Instance, Volume
from .session import require, step


def create_user(walk, volume, **fixed):
    """Another instance keeps its data in this new volume."""
    actions.create_volume(walk, volume)
    place = names.place_instance(walk, member=volume.member, project=volume.project, **fixed)
    user = actions.create(walk, Instance(kind=guests.APPLICATION, **place))
    actions.attach(walk, user, volume)
    actions.write(walk, user)
    checks.check_all(walk)
    return user


def namesake_of(volume, member):
    return Volume(volume.name, member, volume.pool, volume.project, block=volume.block, device=volume.device)


@step(2)
def meet_namesake(walk, instance):
    """The instance is copied and moved to a member on which an unrelated volume has the name of its own."""
    require(instance.kind != guests.MACHINE and not instance.backups)
    volume, member = own_volume(walk, instance), walk.another(walk.members, instance.member)
    if volume.shared:
        return
    user = None if walk.model.meets_namesake(instance, member) else create_user(walk, namesake_of(volume, member))
    instance_steps.relocate(walk, instance, member, instance.pool)
    checks.check_all(walk)
    actions.admit(walk, instance_steps.create_copy(walk, instance, member=member, project=instance.project), keep=False)
    if user:
        actions.admit(walk, user)


@step(2)
def offer_namesake_by_profile(walk, instance):
    """A profile names the instance's volume, but was made for a namesake on another member. It gives no other instance
    the volume."""
    volume = own_volume(walk, instance) if instance.kind != guests.MACHINE else None
    if not volume or volume.shared or volume.project != "default" or walk.model.namesakes(volume):
        return
    namesake = actions.create_volume(walk, namesake_of(volume, walk.another(walk.members, instance.member)))
    profile = profiles.create(walk, namesake)
    other = Instance(kind=guests.APPLICATION, **names.place_instance(walk, member=instance.member, project="default"))
    walk.refused(refusals.FOREIGN, f"init {other.kind} {other} --target {other.member} -p default -p {profile}")
    actions.create(walk, other)
    walk.refused(refusals.FOREIGN, f"profile add {other} {profile}")
    checks.check_all(walk)
    actions.delete(walk, other)
    actions.delete(walk, namesake)


@step(2)
def restore_after_reuse(walk, instance):
    """The volume of a snapshot is deleted or renamed, and another instance gets a volume of that name."""
    require(instance.kind != guests.MACHINE)
    volume = own_volume(walk, instance)
    name, namesake = walk.new_name("s"), namesake_of(volume, instance.member)
    instance_steps.take_snapshot(walk, instance, name, with_volumes=walk.dice.random() < 0.5)
    checks.check_records(walk)
    actions.detach(walk, instance, volume)
    if walk.dice.random() < 0.5:
        actions.delete(walk, volume)
    else:
        actions.rename_volume(walk, volume, walk.new_name("v"))
    user = create_user(walk, namesake)
    instance_steps.roll_back(walk, instance, name)
    checks.check_all(walk)
    instance_steps.remove_snapshot(walk, instance, name)
    actions.admit(walk, user)


@step(1)
def restore_copy(walk, instance):
    """The copy's snapshots lead to the copy's volumes."""
    own_volume(walk, instance)
    name = walk.new_name("s")
    instance_steps.take_snapshot(walk, instance, name)
    checks.check_records(walk)
    actions.write(walk, instance)
    twin = instance_steps.create_copy(walk, instance)
    checks.check_records(walk)
    instance_steps.roll_back(walk, twin, walk.dice.choice([name, *sorted(twin.snapshots)]))
    checks.check_all(walk)
    instance_steps.remove_snapshot(walk, instance, name)
    actions.admit(walk, twin)


@step(1)
def recover_after_reuse(walk, instance):
    """The instance is deleted with its volumes, and comes back after another volume has taken one of the names."""
    require(instance.kind != guests.MACHINE)
    volume = own_volume(walk, instance)
    walk.take("back_up_to_target", instance)
    saved = walk.model.sets[-1]
    actions.delete(walk, instance, with_volumes=True)
    place = {"name": instance.name, "project": instance.project, "member": instance.member, "pool": instance.pool}
    user = create_user(walk, namesake_of(volume, instance.member), name=walk.new_name("i"))
    walk.covey(f"backup restore {saved.target} {saved.key} --project {instance.project}"
               + " --in-place" * walk.dice.randrange(2))
    restored = walk.model.add_twin(*saved.disks.values(), place=place)
    checks.check_all(walk)
    target_steps.delete_set(walk, saved)
    actions.admit(walk, user)
    actions.admit(walk, restored)


@step(1.5)
def replace_instance(walk, instance):
    """A new instance gets the name of a deleted one, but its port only on request."""
    require(instance.port and instance.kind != guests.MACHINE)
    keep_ports = walk.dice.random() < 0.5
    walk.covey(f"delete {instance} --force" + " --keep-ports" * keep_ports)
    walk.model.instances.remove(instance)
    place = names.place_instance(walk, project=instance.project, name=instance.name)
    heir = actions.create(walk, Instance(kind=instance.kind, port=instance.port * keep_ports, **place))
    checks.check_records(walk)
    actions.write(walk, heir)


def empty_project(walk, name):
    """Its instances move to "default", or are deleted. Ports that are kept must end with the project."""
    model = walk.model
    for instance in [one for one in model.instances if one.project == name]:
        if walk.dice.random() < 0.5:
            instance_steps.change_project(walk, instance, "default", instance.member)
        if instance.project == name:
            walk.covey(f"delete {instance} --force" + " --keep-ports" * (walk.dice.random() < 0.5))
            model.instances.remove(instance)
    for volume in [one for one in model.volumes if one.project == name]:
        actions.delete(walk, volume)


@step(1)
def replace_project(walk, _):
    """A project is deleted, perhaps after a rename, and a new one gets its name. Its backups stay in the targets."""
    name = last_name = walk.another(walk.model.projects, "default")
    empty_project(walk, name)
    if walk.dice.random() < 0.5:
        last_name = walk.new_name("p")
        walk.covey(f"project rename {name} {last_name}")
    else:
        walk.covey(f"project delete {name}")
    walk.create_project(name, has_volumes=walk.dice.random() < 0.5)
    if last_name != name:
        walk.covey(f"project delete {last_name}")
