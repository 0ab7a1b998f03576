"""The ordinary commands of a user, and the nights in which the schedules run."""
from random_session import require

from . import checks
from .model import EMPTY, Instance, Volume
from .world import HEALING_SECONDS, MONTH, NIGHT, PROJECTS, read_contents, step
from .writer import BUSY

INSTANCES_MIN, INSTANCES_MAX, VOLUMES_MAX = 2, 3, 3
KEYS = ("backups.target", "backups.schedule", "backups.keep", "replica.members", "replica.schedule", "volumes.follow")
WEAKENING = "Warning"


def store(world, disk, content):
    if content == EMPTY:
        world.rest.delete(f"{disk.url('/files')}&path=/v")
    else:
        world.rest.post(f"{disk.url('/files')}&path=/v", f"{content}\n".encode())


def run_script(world, instance, lines):
    done = world.request("POST", instance.url("/exec"), {"command": ["sh", "-ec", "; ".join(lines)]})
    assert done["metadata"]["return"] == 0, done


def expect_warning(result, why):
    assert result.returncode == 0 and WEAKENING in result.stderr, f"{why}, but the command said {result.stderr!r}"


def can_fail_over(world, instance):
    return checks.read_promises(world, instance)[0].outcome == "automatic"


def adopt_contents(world, instance, begin):
    """After a command that has gone back in time."""
    world.locate()
    for device, content in read_contents(world.rest, world.rest.get(instance.url())).items():
        assert instance.disks[device].periods_of(content), f"{device} of {instance.name} never contained {content}"
        if instance.disks[device].content != content:
            instance.disks[device].record(content, begin, world.clock.now())


@step(8)
def write(world, instance):
    """A running guest does not sync, so the change is only in the page cache. It keeps the file's size."""
    content = world.new_name("w")
    with world.writing(dict.fromkeys(instance.disks.values(), content)):
        if instance.running:
            run_script(world, instance, [f"echo {content} 1<>{one.mount_point}/v" for one in instance.disks.values()])
        else:
            for disk in instance.disks.values():
                store(world, disk, content)


@step(1)
def launch(world, _):
    require(len(world.instances) < INSTANCES_MAX)
    uid = world.new_name("i")
    instance = Instance(uid, name=uid, project=world.dice.choice(PROJECTS))
    world.covey(f"launch busybox {instance} --target {world.dice.choice(world.members)} "
                f"-s {world.dice.choice(world.hosts.root_pools)} -c user.model={uid}")
    instance.record(EMPTY, world.clock.now(), world.clock.now())
    world.instances.append(instance)
    world.locate()
    if world.dice.random() < 0.7:
        world.take("attach", instance)
    write(world, instance)
    protect(world, instance)


@step(1)
def protect(world, instance):
    """The exit status is 1 if a shared volume prevents the failover."""
    require(not world.faults)
    keys = {"backups.target": world.dice.choice(list(world.targets)), "backups.keep": str(world.dice.randint(1, 3)),
            "backups.schedule": world.dice.choice([NIGHT, NIGHT, NIGHT, MONTH]),
            "replica.schedule": world.dice.choice([NIGHT, "* * * * *"])}
    result = world.attempt(f"protect {instance} --yes --failover-after {HEALING_SECONDS} --backup-target "
                           f"{keys['backups.target']} --backup-keep {keys['backups.keep']} --backup-schedule",
                           keys["backups.schedule"], "--replica-schedule", keys["replica.schedule"])
    assert result.returncode == 0 or world.shares_volume(instance) or world.damaged, result.stdout + result.stderr
    config = world.rest.get(instance.url())["expanded_config"]
    assert result.returncode or all(config.get(key) == value for key, value in keys.items()), config
    instance.keys = {key: config.get(key, "") for key in KEYS}


def set_keys(world, instance, keys):
    world.covey(f"config set {instance}", *(f"{key}={value}" for key, value in keys.items()))
    instance.keys |= keys


@step(3)
def change_keys(world, instance):
    key, value = world.dice.choice([
        ("backups.keep", str(world.dice.randint(1, 4))), ("backups.keep", str(world.dice.randint(1, 4))),
        ("backups.schedule", world.dice.choice([NIGHT, NIGHT, MONTH, "@never"])),
        ("backups.target", world.dice.choice(list(world.targets))),
        ("replica.schedule", world.dice.choice([NIGHT, "* * * * *"]))])
    require(instance.keys[key] != value)
    result = world.attempt(f"config set {instance}", f"{key}={value}")
    assert result.returncode == 0, result.stderr
    if value == "@never":
        expect_warning(result, "the backups have ended")
    instance.keys[key] = value


def add_device(world, instance, volume):
    result = world.attempt(f"config device add {instance} {volume.uid} disk pool={volume.pool} source={volume.name} "
                           f"path={volume.mount_point}")
    assert result.returncode == 0, result.stderr
    world.locate()
    return result


def create_volume(world, pool, member):
    uid = world.new_name("v")
    volume = Volume(uid, name=uid, pool=pool, member=member)
    world.covey(f"storage volume create {pool} {uid} user.model={uid} --target {member}")
    with world.writing({volume: uid}):
        store(world, volume, uid)
    world.volumes.append(volume)
    return volume


@step(2)
def attach(world, instance):
    unused = [one for one in world.volumes if not world.users(one) and one.member == instance.member]
    if not unused:
        require(len(world.volumes) < VOLUMES_MAX)
        unused = [create_volume(world, world.dice.choice(world.hosts.file_pools), instance.member)]
    add_device(world, instance, unused[0])


@step(1.5)
def share(world, instance):
    """The instance moves to the volume, if it must."""
    volume = world.dice.choice(require([one for one in world.volumes
                                        if world.users(one) and one not in instance.volumes]))
    if volume.member != instance.member:
        require(relocate(world, instance, f"--target {volume.member}"))
    was_protected = any(can_fail_over(world, one) for one in world.users(volume))
    result = add_device(world, instance, volume)
    if was_protected:
        expect_warning(result, "the volume's other user can no longer fail over")


@step(1.5)
def detach(world, instance):
    volume = world.dice.choice(require(instance.volumes))
    world.covey(f"config device remove {instance} {volume.uid}")
    world.locate()
    if not world.users(volume) and world.dice.random() < 0.5:
        world.covey(f"storage volume delete {volume.pool} {volume.name} --target {volume.member}")
        world.volumes.remove(volume)


@step(1)
def copy(world, instance):
    require(len(world.instances) < INSTANCES_MAX)
    uid = world.new_name("i")
    twin = Instance(uid, name=uid, project=instance.project, keys=dict(instance.keys))
    was_protected = instance.volumes and can_fail_over(world, instance)
    with world.writing({twin: instance.content}):
        result = world.attempt(f"copy {instance} {uid} --target {instance.member} --instance-only --share-volumes "
                               f"-c user.model={uid}")
    assert result.returncode == 0, result.stderr
    if was_protected:
        expect_warning(result, "the original can no longer fail over")
    world.instances.append(twin)


@step(0.7)
def delete(world, instance):
    require(len(world.instances) > INSTANCES_MIN)
    world.covey(f"delete {instance} --force")
    world.instances.remove(instance)


def set_power(world, instance, running):
    if instance.running != running:
        world.request("PUT", instance.url("/state"), {"action": "start" if running else "stop", "force": True})
        instance.running = running


@step(2)
def start_or_stop(world, instance):
    set_power(world, instance, not instance.running)


def relocate(world, instance, options):
    """Returns False if covey refuses, which it may while a volume is shared."""
    was_running = instance.running
    set_power(world, instance, False)
    result = world.attempt(f"move {instance} {options}")
    assert result.returncode == 0 or world.shares_volume(instance), result.stderr
    world.locate()
    set_power(world, instance, was_running)
    return result.returncode == 0


@step(1.5)
def rename(world, instance):
    relocate(world, instance, world.new_name("i"))


@step(1)
def rename_volume(world, instance):
    volume = world.dice.choice(require(instance.volumes))
    running = [one for one in world.users(volume) if one.running]
    for one in running:
        set_power(world, one, False)
    world.covey(f"storage volume rename {volume.pool} {volume.name} {world.new_name('v')} --target {volume.member}")
    for one in running:
        set_power(world, one, True)


@step(2)
def move(world, instance):
    relocate(world, instance, world.dice.choice([
        f"--target {world.another(world.members, instance.member)}",
        f"--storage {world.another(world.hosts.root_pools, instance.pool)}",
        f"--target-project {world.another(PROJECTS, instance.project)}"]))


@step(1)
def snapshot(world, instance):
    require(len(instance.snapshots) < 2)
    name = world.new_name("s")
    world.request("POST", instance.url("/snapshots"), {"name": name, "disk_volumes_mode": "root"})
    instance.snapshots[name] = instance.content


@step(1.5)
def restore_snapshot(world, instance):
    """The snapshot's devices come back too, except those whose volume is gone, or on another member."""
    listed = [one["name"] for one in world.rest.get(instance.url("/snapshots") + "&recursion=1")]
    name, begin = world.dice.choice(require(sorted(set(instance.snapshots) & set(listed)))), world.clock.now()
    if world.attempt(f"restore {instance} {name}").returncode == 0:
        adopt_contents(world, instance, begin)
        assert instance.content == instance.snapshots[name], f"{name} has restored {instance.content}"


@step(2)
def recover_in_place(world, instance):
    backups = [one for one in world.backups_of(instance) if not one.harmed and one.target not in world.faults]
    backup, begin = world.dice.choice(require(backups)), world.clock.now()
    require(f"/instance/{instance.project}/" in backup.key and backup.target not in world.damaged)
    require(all(one.disk in instance.disks.values() for one in world.set_of(backup)))
    world.note(world.attempt(f"backup recover {backup.target} {backup.key} {instance} --in-place").stdout)
    adopt_contents(world, instance, begin)


@step(1.5)
def back_up(world, instance, target=None, options=""):
    target = target or instance.keys["backups.target"]
    result = world.attempt(f"backup create {target} {instance} {options}")
    assert result.returncode == 0 or target in world.faults or target in world.damaged, result.stderr
    manual = [one for one in world.backups_of(instance, target) if not one.scheduled]
    if len(manual) > 1 and target not in world.faults:
        world.delete_backup(manual[0])
    world.observe_backups()


@step(1)
def read_everything(world, instance):
    """A backup and an update of the replicas take nothing as unchanged."""
    back_up(world, instance, options="--read-all")
    result = world.attempt(f"replica update {instance} --read-all")
    assert result.returncode == 0 or not can_fail_over(world, instance) or "already" in result.stderr, result.stderr


@step(1)
def update_replicas(world, instance):
    world.attempt(f"replica update {instance}")


@step(2)
def rehearse(world, instance):
    """A command that fails stands for data that the application can no longer open."""
    target, fails = instance.keys["backups.target"], world.dice.random() < 0.5 and bool(instance.passed_rehearsal)
    require(world.backups_of(instance, target) and target not in world.faults and target not in world.damaged)
    require(not any(one.harmed or one.clock_error for one in world.backups_of(instance, target)))
    result = world.attempt(f"backup rehearse {target} {instance} --command {'false --timeout 1' if fails else 'true'}")
    assert bool(result.returncode) == fails, result.stdout + result.stderr
    instance.rehearsal_fails = fails
    if not fails:
        instance.passed_rehearsal = world.backups_of(instance, target)[-1].key


@step(1)
def empty_volume(world, instance):
    """A recovery in place can have brought the files of the writer back."""
    volume = world.dice.choice(require([one for one in instance.volumes if one.content != EMPTY]))
    require(world.rest.request("GET", f"{volume.url('/files')}&path=/{BUSY}").code == 404)
    with world.writing({volume: EMPTY}):
        store(world, volume, EMPTY)


def is_due(world, instance):
    schedule = instance.keys["backups.schedule"]
    return schedule == NIGHT or schedule == MONTH and world.clock.shows_first_of_month()


def missing_backups(world, instance, first_number):
    """The night's backup has the instance and all its volumes, or the doctor says why not."""
    target = instance.keys["backups.target"]
    if (target in world.faults or target in world.damaged) and world.findings_about(instance):
        return None
    stamps = [{one.stamp for one in world.backups_of(disk, target) if one.number >= first_number and one.scheduled}
              for disk in instance.disks.values()]
    return not set.intersection(*stamps) and f"{instance.name} has no new backup with all its volumes in {target}"


@step(10)
def night(world, _=None, days=None):
    clock, first_number = world.clock, len(world.backups)
    to_next_month = next(one for one in range(1, 32) if clock.shows_first_of_month(after_days=one))
    clock.go_to_night(days or world.dice.choice([1, 1, 2, 5, to_next_month]))

    def missing():
        world.observe_backups()
        return next(filter(None, (missing_backups(world, one, first_number)
                                  for one in world.instances if is_due(world, one))), None)
    world.eventually("the night's backups", missing)
    world.wait_for_operations()
