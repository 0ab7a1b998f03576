"""Steps that change or copy an instance."""
from . import actions, checks, guests
from .model import Instance, Snapshot
from .session import PROJECTS, require, step

WITH_VOLUMES = "--disk-volumes=all-exclusive"


def anywhere(walk):
    return {"name": walk.new_name("i"), "member": walk.dice.choice(walk.members),
            "pool": walk.dice.choice(walk.hosts.root_pools), "project": walk.dice.choice(PROJECTS)}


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
    actions.write(walk, actions.create(walk, Instance(kind=kind, **anywhere(walk))))


@step(2)
def delete(walk, instance):
    actions.delete(walk, instance)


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
        name = walk.new_name("i")
        walk.covey(f"rename {instance} {name}")
        instance.name = name


def destinations(walk, instance):
    """A manual backup keeps its instance on the member."""
    return [instance.member] if instance.backups else walk.members


def relocate(walk, instance, member, pool):
    require(member in destinations(walk, instance))
    live = instance.kind == guests.MACHINE and (walk.dice.random() < 0.8 or not instance.running)
    walk.covey(f"move {instance}" + " --stateless" * (not live) + f" --target {member}" * (member != instance.member)
               + f" --storage {pool}" * (pool != instance.pool))
    walk.model.place(instance, member)
    instance.pool = pool


@step(5, atomic=True)
def move(walk, instance):
    relocate(walk, instance, walk.another(walk.members, instance.member), instance.pool)


@step(4, atomic=True)
def move_to_pool(walk, instance):
    relocate(walk, instance, walk.dice.choice([instance.member, *walk.members]),
             walk.another(walk.hosts.root_pools, instance.pool))


@step(1.5)
def move_to_project(walk, instance):
    project, member = walk.another(PROJECTS, instance.project), walk.dice.choice(destinations(walk, instance))
    with actions.stopped(walk, instance):
        walk.covey(f"move {instance} --target-project {project}" + f" --target {member}" * (member != instance.member))
        instance.project = project
        walk.model.place(instance, member)


@step(8, atomic=True, degraded=True)
def snapshot(walk, instance):
    require(len(instance.snapshots) < actions.SNAPSHOTS_MAX)
    name = walk.new_name("s")
    walk.covey(f"snapshot {instance} {name}")
    instance.snapshots[name] = Snapshot(instance.files, instance.attached)


@step(5, degraded=True)
def snapshot_unsynced(walk, instance):
    """The machine's last change is only in its cache. The model assumes a synced disk afterwards."""
    require(instance.kind == guests.MACHINE and len(instance.snapshots) < actions.SNAPSHOTS_MAX)
    actions.start(walk, instance)
    name, token = walk.new_name("s"), walk.new_name("t")
    actions.run_script(walk, instance, f"umask 022; printf {token} >/work/{name}")
    instance.store(instance.files | {f"work/{name}": guests.File(token.encode())})
    walk.covey(f"snapshot {instance} {name}")
    instance.snapshots[name] = Snapshot(instance.files, instance.attached)
    actions.run_script(walk, instance, "sync")


@step(8, atomic=True, degraded=True)
def snapshot_with_volume(walk, instance):
    """The pattern gives the volume's snapshot a name that is never used again."""
    volume, name = require(walk.model.volume(instance.attached)), walk.new_name("s")
    require(max(len(instance.snapshots), len(volume.snapshots)) < actions.SNAPSHOTS_MAX)
    walk.covey(f"storage volume set {volume} snapshots.pattern={name}")
    if not walk.failures:
        walk.covey(f"snapshot {instance} {name} {WITH_VOLUMES}")
        instance.snapshots[name] = Snapshot(instance.files, instance.attached, companion=name)
        volume.snapshots[name] = Snapshot(volume.files)


def find_companion(walk, instance, name):
    """Returns the volume if it still has the snapshot that was taken with this one, on the instance's member."""
    saved = instance.snapshots[name]
    volume = walk.model.volume(saved.attached)
    return volume if volume and volume.is_on(instance.member) and saved.companion in volume.snapshots else None


@step(12, degraded=True)
def restore_with_volume(walk, instance):
    """The write before makes both disks differ from their snapshots."""
    name = walk.dice.choice(require(sorted(name for name, one in instance.snapshots.items() if one.companion)))
    saved, volume = instance.snapshots[name], find_companion(walk, instance, name)
    line = f"restore {instance} {name} {WITH_VOLUMES}"
    if not volume:
        require(saved.attached == instance.attached)
        walk.refused("has no snapshot that belongs to", line)
        return
    require(walk.model.users(volume) in ([], [instance]))
    actions.write(walk, instance)
    walk.covey(line)
    instance.store(saved.files)
    volume.store(volume.snapshots[saved.companion].files)
    instance.attached = saved.attached


@step(4, atomic=True, degraded=True)
def delete_snapshot(walk, instance):
    name = any_snapshot(walk, instance)
    volume = find_companion(walk, instance, name)
    together = bool(volume) and walk.dice.random() < 0.5
    walk.covey(f"delete {instance}/{name}" + f" {WITH_VOLUMES}" * together)
    saved = instance.snapshots.pop(name)
    if together:
        del volume.snapshots[saved.companion]


@step(2, degraded=True)
def rename_snapshot(walk, instance):
    name, new_name = any_snapshot(walk, instance), walk.new_name("s")
    walk.covey(f"rename {instance}/{name} {instance.name}/{new_name}")
    instance.snapshots[new_name] = instance.snapshots.pop(name)


@step(6, atomic=True, degraded=True)
def restore(walk, instance):
    name = any_snapshot(walk, instance)
    saved = instance.snapshots[name]
    if saved.attached not in (None, instance.attached):
        volume = walk.model.volume(saved.attached)
        require(volume and volume.is_on(instance.member) and not walk.model.users(volume))
    walk.covey(f"restore {instance} {name}")
    instance.store(saved.files)
    instance.attached = saved.attached


def create_copy(walk, instance, with_snapshots=True):
    twin = instance.copy(**anywhere(walk), **({} if with_snapshots else {"snapshots": {}}))
    with actions.arriving(walk, twin):
        walk.covey(copy_command(instance, twin) + " --stateless" + " --instance-only" * (not with_snapshots))
    return twin


@step(2)
def copy(walk, instance):
    actions.admit(walk, create_copy(walk, instance, walk.dice.random() < 0.8))


def create_from_snapshot(walk, instance, name):
    saved = instance.snapshots[name]
    twin = instance.copy(files=saved.files, attached=saved.attached, snapshots={}, **anywhere(walk))
    with actions.arriving(walk, twin):
        walk.covey(copy_command(f"{instance}/{name}", twin))
    return twin


@step(1.5)
def copy_snapshot(walk, instance):
    actions.admit(walk, create_from_snapshot(walk, instance, any_snapshot(walk, instance)))


@step(1)
def refresh(walk, instance):
    """The original and its copy both change before the refresh."""
    twin = create_copy(walk, instance)
    actions.write(walk, twin)
    actions.stop(walk, twin)
    walk.take(walk.dice.choice(["snapshot", "delete_snapshot", "rename_snapshot"]), instance)
    actions.write(walk, instance)
    walk.refused("is not a copy", copy_command(twin, instance) + " --stateless --refresh")
    walk.covey(copy_command(instance, twin) + " --stateless --refresh")
    twin.store(instance.files)
    twin.snapshots = instance.copy().snapshots
    twin.attached = checks.attached_volume(walk.rest.get(twin.url()))
    actions.detach(walk, twin)
    actions.admit(walk, twin)


@step(1)
def publish(walk, instance):
    alias, name = walk.new_name("image"), walk.dice.choice([None, *sorted(instance.snapshots)])
    source, files = (f"{instance}/{name}", instance.snapshots[name].files) if name else (instance, instance.files)
    walk.covey(f"publish {source} --force --alias {alias} --compression none")
    twin = actions.create(walk, Instance(kind=instance.kind, files=files, **anywhere(walk)), alias)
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
    walk.covey(f"replica update {instance}")


@step(6, ceph=False)
def move_live_to_replica(walk, instance):
    """The disks differ from the replica, and from the last snapshot, which may be the newer of the two."""
    require(instance.kind == guests.MACHINE and not instance.backups)
    for name in walk.dice.sample(["update_replicas", "snapshot"], 2):
        walk.take(name, instance)
        actions.write(walk, instance)
    source, target = instance.member, walk.another(walk.members, instance.member)
    walk.covey(f"move {instance} --target {target}")
    walk.model.place(instance, target)
    assert source in (one["location"] for one in walk.rest.get(instance.url("/replicas")))


@step(3, ceph=False)
def verify_replicas(walk, instance):
    update_replicas(walk, instance)
    listed = walk.rest.get(instance.url("/replicas"))
    assert sorted([instance.member, *(one["location"] for one in listed if one["usable"])]) == walk.members, listed
    walk.covey(f"replica verify {instance}")
