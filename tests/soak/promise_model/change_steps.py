"""Changes that a copy could miss: during a capture, to a stopped instance, and just before a crash."""
import contextlib

from random_session import require

from . import checks, pools, steps, writer
from .world import HEALING_SECONDS, NIGHT, step

SPARE_BYTES = 64 << 20  # enough for the guests, but less than a temporary copy must leave free
BOOT_SECONDS = 3600  # a healing threshold that no reboot reaches


def is_replicated(world, instance):
    """With all its volumes."""
    return instance.keys["replica.members"] not in ("", "0") and not world.shares_volume(instance)


def update_replicas(world, instance):
    """The command is refused while another update runs."""
    if is_replicated(world, instance):
        world.eventually("an update of replicas", lambda: world.attempt(f"replica update {instance}").returncode)


def read_disks(world, record):
    return {device: pools.read_files(path) for device, path in pools.directories(world, record).items()}


def expect_exact_copies(world, instance, target):
    """Nothing writes to the instance now, so its next replicas and its next backup have all its bytes."""
    world.wait_for_operations()
    source = read_disks(world, world.rest.get(instance.url()))
    if is_replicated(world, instance):
        update_replicas(world, instance)
        replicas = checks.read_replicas(world, instance, pools.read_files)
        assert replicas, f"{instance.name} has no usable replica after an update"
        for member, files in replicas.items():
            wrong = pools.differences(source, files)
            assert not wrong, f"the new replica of {instance.name} on {member} is not exact: {wrong}"
    steps.back_up(world, instance, target)
    backup = world.backups_of(instance, target)[-1]
    with checks.restored_copy(world, instance, backup.target, key=backup.key) as (record, _):
        wrong = pools.differences(source, read_disks(world, record))
        assert not wrong, f"the new backup {backup.key} is not exact: {wrong}"
    assert not world.problems("silent-change"), "a backup has taken a changed file as unchanged"


def attach_dir_volume(world, instance):
    if not any(one.pool == "dir" for one in instance.volumes):
        require(len(world.volumes) <= steps.VOLUMES_MAX)
        steps.add_device(world, instance, steps.create_volume(world, "dir", instance.member))


# --- during a capture ---


def remove_writers_files(world, instance):
    steps.set_power(world, instance, True)
    steps.run_script(world, instance, [f"rm -rf {one.mount_point}/{writer.BUSY}" for one in instance.disks.values()])


def expect_one_instant(world, instance, backup):
    with checks.restored_copy(world, instance, backup.target, key=backup.key) as (record, _):
        counters = writer.read_counters(pools.directories(world, record).values())
        assert max(counters) - min(counters) <= 1, f"{backup.key} is not listed as inconsistent, but has {counters}"


@contextlib.contextmanager
def busy(world, instance, target):
    """The writer runs during this block. Its last backup from there shows one instant or is listed as inconsistent, and
    the copies after its end are exact."""
    remove_writers_files(world, instance)
    steps.write(world, instance)
    world.wait_for_operations()
    world.observe_backups()
    first_number, disks = len(world.backups), instance.disks.values()
    pool = "btrfs" if any(one.pool == "btrfs" for one in disks) else "dir"
    with writer.running(world.rest.get(instance.url("/state"))["pid"], [one.mount_point for one in disks],
                        world.hosts.named(instance.member).pool_directory(pool) / "snapshots", next(world.numbers)):
        world.note(f"  the writer runs in {instance.name}")
        yield
    world.note("  the writer has ended")
    checks.check_retention(world)
    for backup in [one for one in world.backups_of(instance) if one.number >= first_number and not one.torn][-1:]:
        expect_one_instant(world, instance, backup)
    steps.set_power(world, instance, world.dice.random() < 0.5)
    expect_exact_copies(world, instance, target)
    remove_writers_files(world, instance)


@step(3)
def write_without_pause(world, instance):
    """Only restic takes files from an earlier backup, so the manual backups go to its target."""
    require(not world.faults and not world.damaged)
    with busy(world, instance, world.restic_target.name):
        for _ in range(2):
            steps.back_up(world, instance, world.restic_target.name)
        for name in ["update_replicas", world.dice.choice(["night", "snapshot", "write"])]:
            world.take(name, instance)
            checks.check_retention(world)


@step(1.5)
def fill_pool(world, instance):
    """A dir pool has no space for a temporary copy, for as many nights as retention keeps backups. The backups pause
    the writer, or fail."""
    require(not world.faults and not world.damaged)
    attach_dir_volume(world, instance)
    nights, target = world.dice.randint(1, 2), instance.keys["backups.target"]
    steps.set_keys(world, instance, {"backups.schedule": NIGHT, "backups.keep": str(nights)})
    steps.night(world, days=1)
    checks.check_retention(world)
    with busy(world, instance, target), world.hosts.named(instance.member).full("dir", SPARE_BYTES):
        world.note(f"  the dir pool of {instance.member} is nearly full")
        for _ in range(nights):
            steps.night(world, days=1)
            checks.check_retention(world)
        assert not world.backups_of(instance, target)[-1].torn, f"the last backup of {instance.name} is torn"
        world.attempt(f"replica update {instance}")
        world.wait_for_operations()


# --- to a stopped instance ---


def push(world, disk):
    content = world.new_name("w")
    world.note(f"  {content} is pushed to {disk.name}")
    with world.writing({disk: content}):
        steps.store(world, disk, content)


def push_after_update(world, instance, disk):
    update_replicas(world, instance)
    push(world, disk)


def push_through_instance(world, instance, disk):
    """A file command on the stopped instance reaches its volumes."""
    content, url = world.new_name("w"), f"{instance.url('/files')}&path={disk.mount_point}/v"
    update_replicas(world, instance)
    world.note(f"  {content} is pushed to {instance.name}{disk.mount_point}")
    with world.writing({disk: content}):
        world.rest.post(url, f"{content}\n".encode())
    expect_no_loss(world, instance)
    assert world.rest.request("GET", url).body.decode().strip() == content, f"{url} does not return {content}"


def restore_after_update(world, instance, disk):
    name, content = world.new_name("s"), disk.content
    world.request("POST", disk.url("/snapshots"), {"name": name})
    push(world, disk)
    update_replicas(world, instance)
    with world.writing({disk: content}):
        world.covey(f"snapshot restore {instance} {name}" if disk is instance
                    else f"storage volume restore {disk.pool} {disk.name} {name} --target {disk.member}")
    expect_no_loss(world, instance)
    world.request("DELETE", disk.url(f"/snapshots/{name}"))


def expect_no_loss(world, instance):
    """This allows no delay, because the host can fail at any time."""
    wrong = checks.wrong_host_loss(world, instance, checks.read_promises(world, instance)[0])
    assert not wrong, f"after a change of the stopped {instance.name}: {wrong}"


def stop_and_change(world, instance):
    """The replicas are complete, and then a command changes one disk."""
    steps.set_power(world, instance, False)
    disk = world.dice.choice([instance, *(one for one in instance.volumes if len(world.users(one)) == 1)])
    world.dice.choice([push_after_update, push_through_instance, restore_after_update])(world, instance, disk)


@step(3)
def change_stopped(world, instance):
    """The failover is suspended until the replicas have the change, which they get without a command."""
    require(is_replicated(world, instance))
    stop_and_change(world, instance)
    expect_no_loss(world, instance)
    world.eventually(f"{instance.name} cannot fail over", lambda: not steps.can_fail_over(world, instance))
    expect_no_loss(world, instance)


# --- before a crash ---


def overwrite_and_crash(world, instance, disks):
    """After fdatasync, ext4 has a file's data on disk, but its new times only after the next commit of the journal."""
    host, content = world.hosts.named(instance.member), world.new_name("w")
    host.run(["mount", "-o", "remount,commit=600", f"{host.dir}-disk"])
    host.run(["sync", "--file-system", *host.pool_paths.values()])
    with world.writing(dict.fromkeys(disks, content)):
        steps.run_script(world, instance, [f"echo {content} 1<>{one.mount_point}/v; sync -d {one.mount_point}/v"
                                           for one in disks])
    world.note(f"  {host.name} crashes")
    world.hosts.power_off(host)
    world.hosts.boot(host)
    world.wait_for_members()


@step(1.5)
def crash_host(world, instance):
    """The host is back before any failover. The copies get a write that has survived without its metadata."""
    require(not world.faults and not world.damaged)
    if instance.pool != "dir" and world.dice.random() < 0.7:
        attach_dir_volume(world, instance)
    steps.set_power(world, instance, True)
    steps.write(world, instance)
    starts_again = world.dice.random() < 0.3
    world.covey(f"config set cluster.healing_threshold={BOOT_SECONDS}")
    world.covey(f"config set {instance} boot.autostart={str(starts_again).lower()}")
    steps.back_up(world, instance)
    for _ in range(2):  # only files that are older than an update count as unchanged after it
        update_replicas(world, instance)
    world.wait_for_operations()
    running = [one for one in world.instances if one.running and (one is not instance or starts_again)]
    disks = list(instance.disks.values())
    overwrite_and_crash(world, instance, [one for one in disks if one.pool == "dir"] or disks)

    def waiting():
        world.locate()
        return [one.name for one in running if not one.running]
    world.eventually("these have not started again", waiting)
    checks.check_instances(world)
    expect_exact_copies(world, instance, instance.keys["backups.target"])
    steps.set_power(world, instance, True)
    world.covey(f"config unset {instance} boot.autostart")
    world.covey(f"config set cluster.healing_threshold={HEALING_SECONDS}")
