"""Steps that change or copy an instance."""
from . import actions, checks, guests, names, profiles, refusals
from .model import UNNAMED, Instance, Snapshot, attachments, new_identity
from .session import require, step

ROOT_ONLY = " --disk-volumes=root"


def copy_command(source, copy):
    return f"copy {source} {copy.name} --target {copy.member} --storage {copy.pool} --target-project {copy.project}"


def any_snapshot(walk, disk):
    return walk.dice.choice(require(sorted(disk.snapshots)))


def missing_kinds(walk):
    return [kind for kind in walk.kinds if all(one.kind != kind for one in walk.model.instances)]


@step(1)
def launch(walk, _):
    require(missing_kinds(walk) or len(walk.model.instances) < actions.INSTANCES_MAX)
    kind = walk.dice.choice(missing_kinds(walk) or [guests.CONTAINER, guests.APPLICATION])
    actions.write(walk, actions.create(walk, Instance(kind=kind, **names.place_instance(walk))))


@step(2)
def delete(walk, instance):
    actions.delete(walk, instance, with_volumes=walk.dice.random() < 0.3)


@step(22, degraded=True)
def write(walk, instance):
    actions.write(walk, instance)


@step(2, degraded=True)
def push_file(walk, instance):
    require(instance.kind != guests.MACHINE)
    token, path = walk.new_name("t"), f"work/{guests.STAGE}"
    walk.covey(f"file push --uid 7 --gid 7 --mode 0640 - {instance}/{path}", stdin=token)
    actions.start(walk, instance)
    actions.run_script(walk, instance, f"mv /{path} /work/pushed; sync -f /work")
    instance.store(instance.files | {"work/pushed": guests.File(token.encode(), 0o640, 7)})


@step(3, degraded=True)
def start_or_stop(walk, instance):
    (actions.stop if instance.running else actions.start)(walk, instance)


@step(3)
def save_state(walk, instance):
    require(instance.kind == guests.MACHINE and instance.running)
    walk.covey(f"stop --stateful {instance}")
    instance.running = False
    walk.take(walk.dice.choice(["move", "move_to_pool"]), instance)
    walk.covey(f"start {instance}")
    instance.running = True


@step(1)
def change_id_map(walk, instance):
    """The next start changes the owners of all files on the host."""
    require(instance.kind != guests.MACHINE)
    with actions.stopped(walk, instance):
        walk.covey(f"config set {instance} security.idmap.isolated={walk.dice.choice(['true', 'false'])}")


@step(2, degraded=True)
def rename(walk, instance):
    with actions.stopped(walk, instance):
        name = names.for_instance(walk, instance.project)
        walk.covey(f"rename {instance} {name}")
        instance.name = name


def destinations(walk, instance):
    """A manual backup keeps its instance on the member."""
    return [instance.member] if instance.backups else walk.members


def relocate(walk, instance, member, pool):
    require(member in destinations(walk, instance))
    live = instance.kind == guests.MACHINE and (walk.dice.random() < 0.8 or not instance.running)
    line = (f"move {instance}" + " --stateless" * (not live) + f" --target {member}" * (member != instance.member)
            + f" --storage {pool}" * (pool != instance.pool))
    if walk.model.meets_namesake(instance, member):
        walk.refused(refusals.TAKEN, line)
        return
    walk.covey(line)
    walk.model.place(instance, member)
    instance.pool = pool


@step(5, atomic=True)
def move(walk, instance):
    relocate(walk, instance, walk.another(walk.members, instance.member), instance.pool)


@step(4, atomic=True)
def move_to_pool(walk, instance):
    relocate(walk, instance, walk.dice.choice([instance.member, *walk.members]),
             walk.another(walk.hosts.root_pools, instance.pool))


def change_project(walk, instance, project, member):
    line = f"move {instance} --target-project {project}" + f" --target {member}" * (member != instance.member)
    with actions.stopped(walk, instance):
        if (any(one.key == (project, instance.name) for one in walk.model.instances)
                or walk.model.meets_namesake(instance, member, project)):
            walk.refused(refusals.TAKEN, line)
        else:
            walk.covey(line)
            walk.model.place(instance, member, project)


@step(2)
def move_to_project(walk, instance):
    change_project(walk, instance, walk.another(walk.model.projects, instance.project),
                   walk.dice.choice(destinations(walk, instance)))


def record_snapshot(walk, instance, name, volumes):
    instant = new_identity() if volumes else None
    instance.snapshots[name] = Snapshot(instance.files, instance.attached, instant)
    for volume in volumes:
        volume.snapshots[UNNAMED] = Snapshot(volume.files, instant=instant)


def take_snapshot(walk, instance, name, with_volumes=True):
    walk.covey(f"snapshot {instance} {name}" + ROOT_ONLY * (not with_volumes))
    record_snapshot(walk, instance, name, walk.model.volumes_of(instance) if with_volumes else [])


@step(12, atomic=True, degraded=True)
def snapshot(walk, instance):
    require(all(len(disk.snapshots) < actions.SNAPSHOTS_MAX for disk in walk.model.disks(instance)))
    take_snapshot(walk, instance, walk.new_name("s"))


@step(3, atomic=True, degraded=True)
def snapshot_root(walk, instance):
    require(instance.attached and len(instance.snapshots) < actions.SNAPSHOTS_MAX)
    take_snapshot(walk, instance, walk.new_name("s"), with_volumes=False)


@step(5, degraded=True)
def snapshot_unsynced(walk, instance):
    """The machine's last change is only in its cache. The model assumes a synced disk afterwards."""
    require(instance.kind == guests.MACHINE and len(instance.snapshots) < actions.SNAPSHOTS_MAX)
    actions.start(walk, instance)
    name, token = walk.new_name("s"), walk.new_name("t")
    actions.run_script(walk, instance, f"umask 022; printf {token} >/work/{name}")
    instance.store(instance.files | {f"work/{name}": guests.File(token.encode())})
    take_snapshot(walk, instance, name)
    actions.run_script(walk, instance, "sync")


def remove_snapshot(walk, instance, name, with_volumes=True):
    """A volume's snapshot stays while a copy of the instance's snapshot has it too."""
    def volumes_of(owner, snapshot, device):
        found = [walk.model.volume(holder.attached.get(device)) for holder in (snapshot, owner)]
        return [one for one in found if one and one.companion(snapshot)]
    walk.covey(f"delete {instance}/{name}" + ROOT_ONLY * (not with_volumes))
    saved = instance.snapshots.pop(name)
    for device in saved.attached if with_volumes else ():
        volume = next((one for one in volumes_of(instance, saved, device) if walk.model.reaches(instance, one)), None)
        if volume and not any(one.instant == saved.instant and volume in volumes_of(owner, one, device)
                              for owner in walk.model.instances for one in owner.snapshots.values()):
            del volume.snapshots[volume.companion(saved)]


@step(4, atomic=True, degraded=True)
def delete_snapshot(walk, instance):
    remove_snapshot(walk, instance, any_snapshot(walk, instance), with_volumes=walk.dice.random() < 0.7)


@step(2, degraded=True)
def rename_snapshot(walk, instance):
    name, new_name = any_snapshot(walk, instance), walk.new_name("s")
    walk.covey(f"rename {instance}/{name} {instance.name}/{new_name}")
    instance.snapshots[new_name] = instance.snapshots.pop(name)


def volumes_after_restore(walk, instance, name):
    return walk.model.volumes_after_restore(instance, instance.snapshots[name],
                                            profiles.withdrawn_devices(walk, instance, name))


def roll_back(walk, instance, name, with_volumes=True):
    """A volume that another instance uses is never rolled back."""
    saved, line = instance.snapshots[name], f"restore {instance} {name}" + ROOT_ONLY * (not with_volumes)
    volumes = volumes_after_restore(walk, instance, name)
    require(not (walk.away and any(map(walk.model.namesakes, volumes))))  # see names.is_free()
    included = [one for one in volumes if with_volumes and saved.instant and walk.model.users(one) in ([], [instance])]
    if any(not one.companion(saved) and one.identity in saved.attached.values() for one in included):
        walk.refused(refusals.NO_COMPANION, line)
        return
    walk.covey(line)
    instance.store(saved.files)
    instance.attached = attachments(volumes)
    for volume in included:
        if companion := volume.companion(saved):
            volume.store(volume.snapshots[companion].files)


@step(6, atomic=True, degraded=True)
def restore(walk, instance):
    roll_back(walk, instance, any_snapshot(walk, instance))


@step(10, degraded=True)
def write_and_restore(walk, instance):
    """The write makes all disks differ from their snapshots."""
    name = walk.dice.choice(require(sorted(name for name, one in instance.snapshots.items() if one.attached)))
    actions.write(walk, instance)
    roll_back(walk, instance, name, with_volumes=walk.dice.random() < 0.7)


def expect_copy(walk, instance, with_snapshots=True, **fixed):
    """Returns the copy, and the command that creates it."""
    disks = [disk if with_snapshots else disk.copy(snapshots={}) for disk in walk.model.disks(instance)]
    twin = walk.model.add_twin(*disks, place=names.place_instance(walk, **fixed))
    return twin, copy_command(instance, twin) + " --stateless" + " --instance-only" * (not with_snapshots)


def create_copy(walk, instance, with_snapshots=True, **fixed):
    twin, line = expect_copy(walk, instance, with_snapshots, **fixed)
    walk.covey(line)
    return twin


@step(2)
def copy(walk, instance):
    actions.admit(walk, create_copy(walk, instance, walk.dice.random() < 0.8))


@step(2)
def copy_without_profiles(walk, instance):
    """The copy still gets the volumes that come from a profile."""
    require(profiles.inherited_devices(walk.rest.get(instance.url())))
    twin, line = expect_copy(walk, instance)
    walk.covey(f"{line} --profile default")
    actions.admit(walk, twin)


@step(0.5, atomic=True)
def copy_and_keep(walk, instance):
    """A later step, or the final checks, will start the copy."""
    require(instance.kind != guests.MACHINE and len(walk.model.instances) <= actions.INSTANCES_MAX)
    create_copy(walk, instance)


def create_from_snapshot(walk, instance, name):
    """A volume that the snapshot lacks is copied with its present content."""
    saved = instance.snapshots[name]
    volumes = [one.copy(files=one.snapshots.get(one.companion(saved), one).files, snapshots={})
               for one in volumes_after_restore(walk, instance, name)]
    root = instance.copy(files=saved.files, attached=attachments(volumes), snapshots={})
    twin = walk.model.add_twin(root, *volumes, place=names.place_instance(walk))
    walk.covey(copy_command(f"{instance}/{name}", twin))
    return twin


@step(1.5)
def copy_snapshot(walk, instance):
    actions.admit(walk, create_from_snapshot(walk, instance, any_snapshot(walk, instance)))


def expect_refresh(walk, instance, twin):
    refreshed, volumes = instance.copy(), walk.model.volumes_of(instance)
    twin.attached = twin.attached | attachments(walk.model.add_volume_for(twin, one) for one in volumes
                                                if one.device not in twin.attached)
    refreshed.map_volumes({one.identity: twin.attached[one.device] for one in volumes})
    for source, copy in zip([refreshed, *volumes], walk.model.disks(twin), strict=True):
        copy.store(source.files)
        copy.snapshots = source.copy().snapshots


@step(1.5)
def refresh(walk, instance):
    """The original and its copy both change before the refresh."""
    twin = create_copy(walk, instance)
    checks.check_records(walk)
    actions.write(walk, twin)
    actions.stop(walk, twin)
    walk.take(walk.dice.choice(["snapshot", "delete_snapshot", "rename_snapshot", "attach_volume"]), instance)
    checks.check_records(walk)
    actions.write(walk, instance)
    walk.refused("is not a copy", copy_command(twin, instance) + " --stateless --refresh")
    walk.covey(copy_command(instance, twin) + " --stateless --refresh")
    expect_refresh(walk, instance, twin)
    actions.admit(walk, twin)


@step(1)
def publish(walk, instance):
    alias, name = walk.new_name("image"), walk.dice.choice([None, *sorted(instance.snapshots)])
    source, files = (f"{instance}/{name}", instance.snapshots[name].files) if name else (instance, instance.files)
    walk.covey(f"publish {source} --force --alias {alias} --compression none")
    twin = actions.create(walk, Instance(kind=instance.kind, files=files, **names.place_instance(walk)), alias)
    walk.covey(f"image delete {alias}")
    actions.admit(walk, twin)


@step(3)
def rebuild(walk, instance):
    require(not instance.snapshots)
    line = f"rebuild {instance.kind} {instance} --force"
    if instance.kind == guests.APPLICATION and any(path.startswith("data/") for path in instance.files):
        walk.refused("would delete the data in /data", line)
        if walk.dice.random() < 0.5:
            return
        line += " --discard-data"
    walk.covey(line)
    instance.store({})


@step(6, atomic=True, ceph=False)
def update_replicas(walk, instance):
    """A member with a namesake of one of the instance's volumes gets no replica."""
    if actions.has_namesake(walk, instance):
        require(actions.free_members(walk, instance))
        walk.refused("Only 1 of 2 replicas", f"replica update {instance}")
    else:
        walk.covey(f"replica update {instance}")


@step(6, ceph=False)
def move_live_to_replica(walk, instance):
    """The disks differ from the replica, and from the last snapshot, which may be the newer of the two."""
    require(instance.kind == guests.MACHINE and not instance.backups)
    for name in walk.dice.sample(["update_replicas", "snapshot"], 2):
        walk.take(name, instance)
        checks.check_records(walk)
        actions.write(walk, instance)
    source, target = instance.member, walk.dice.choice(require(actions.free_members(walk, instance)))
    walk.covey(f"move {instance} --target {target}")
    walk.model.place(instance, target)
    assert source in (one["location"] for one in walk.rest.get(instance.url("/replicas")))


def check_usable_replicas(walk, instance):
    update_replicas(walk, instance)
    listed = walk.rest.get(instance.url("/replicas"))
    assert sorted(one["location"] for one in listed if one["usable"]) == actions.free_members(walk, instance), listed


@step(3, ceph=False)
def verify_replicas(walk, instance):
    """A replica beside a namesake gets no updates, so it could not be verified. It recovers after a rename."""
    if actions.has_namesake(walk, instance):
        if actions.free_members(walk, instance):
            check_usable_replicas(walk, instance)
        actions.give_unique_names(walk, instance)
    check_usable_replicas(walk, instance)
    walk.covey(f"replica verify {instance}")
