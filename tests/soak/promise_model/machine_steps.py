"""The steps of `promises --machines`. Every backup is restored, and the hashes of all its disks are compared."""
import contextlib
import os
import pathlib
import subprocess
import tarfile
import time
import urllib.parse

import disk_backups
import harness
from disk_backups import SEGMENT
from disks import MIB
from random_session import require

from . import fault_steps
from .machine_world import DATA, NAME, STEPS, TARGETS, MachineWorld, State, step
from .model import ROOT

SIZE_MAX = 60 * MIB
SNAPSHOTS_MAX, BACKUPS_MAX = 4, 6

# ---- what a guest does ----


def change(world, apply):
    device = world.dice.choice([ROOT, DATA])
    offset, length = world.choose_range(world.disks[device][0])
    world.note(f"  {device}: {length} bytes at {offset}")
    path = world.paths()[device]
    apply(path, offset, length)
    with path.open("rb") as disk:
        os.fsync(disk)
    world.touch(device, offset, length)


@step(10)
def write(world):
    for _ in range(world.dice.randint(1, 3)):
        change(world, lambda path, offset, length: disk_backups.write(path, offset, world.dice.randbytes(length)))


@step(2)
def write_zeros(world):
    change(world, lambda path, offset, length: disk_backups.write(path, offset, bytes(length)))


@step(5)
def discard(world):
    change(world, disk_backups.discard)


# ---- what a user does ----


def is_running(world):
    return world.record["status"] == "Running"


def set_power(world, running):
    if is_running(world) != running:
        world.request("PUT", f"/1.0/instances/{NAME}/state", {"action": "start" if running else "stop", "force": True})


@step(2)
def start_or_stop(world):
    set_power(world, not is_running(world))


def volume_command(world, verb, rest=""):
    world.covey(f"storage volume {verb} {world.pool_of(DATA)} {DATA}{rest} --target {world.host.name}")


@step(2)
def resize(world):
    device = world.dice.choice([ROOT, DATA])
    size = world.disks[device][0]
    larger = size + world.dice.choice([MIB, SEGMENT, 9 * MIB])
    require(larger <= SIZE_MAX)
    if device == ROOT:
        world.covey(f"config device set {NAME} root size={larger}")
    else:
        volume_command(world, "set", f" size={larger}")
    assert disk_backups.content(world.paths()[device]) == (larger, world.disks[device][1])
    world.touch(device, size, larger - size)


@step(3)
def snapshot(world):
    require(len(world.snapshots) < SNAPSHOTS_MAX)
    device, name = world.dice.choice([ROOT, DATA]), world.new_name("s")
    if device == ROOT:
        world.covey(f"snapshot {NAME} {name}")
    else:
        volume_command(world, "snapshot", f" {name}")
    world.snapshots[device, name] = world.disks[device]


@step(1.5)
def delete_snapshot(world):
    device, name = world.dice.choice(require(sorted(world.snapshots)))
    if device == ROOT:
        world.covey(f"delete {NAME}/{name}")
    else:
        volume_command(world, "delete", f"/{name}")
    del world.snapshots[device, name]


@step(2)
def restore_snapshot(world):
    """The disk may get the present size instead of the snapshot's."""
    device, name = world.dice.choice(require(sorted(world.snapshots)))
    set_power(world, False)
    if device == ROOT:
        world.covey(f"restore {NAME} {name}")
    else:
        volume_command(world, "restore", f" {name}")
    size, digest = world.read_disks()[device]
    assert digest == world.snapshots[device, name][1] and size >= world.snapshots[device, name][0]
    world.disks[device] = size, digest
    world.forget_changes()


@step(2)
def move(world):
    set_power(world, False)
    if world.dice.random() < 0.6:
        world.covey(f"move {NAME} --target {world.another(world.members, world.host.name)}")
    else:
        world.covey(f"move {NAME} --storage {world.another(world.hosts.root_pools, world.pool_of(ROOT))}")
    world.forget_changes()


# ---- backups ----


def listed_keys(world, target):
    return [one["key"] for one in world.rest.get(f"/1.0/backup-targets/{target}/backups") if one["kind"] == "instance"]


def adopt_backups(world, target):
    """Each new backup has the present state. Retention may have deleted scheduled ones."""
    listed = listed_keys(world, target)
    for name, key in list(world.backups):
        if name == target and key not in listed:
            assert ".scheduled." in key, f"{key} has disappeared"
            del world.backups[name, key]
    for key in listed:
        if (target, key) not in world.backups:
            world.backups[target, key] = State(dict(world.disks), dict(world.snapshots))
            world.check_restore(target, key)


def check_reading(world, target, readings):
    """The volume is read before the machine. Snapshots add what differs between them, which the model does not know."""
    for device, reading in zip((DATA, ROOT), readings, strict=True):
        has_snapshots = any(device in one for one in world.snapshots)
        if target not in world.touched or world.pool_of(device) == "dir" or has_snapshots:
            continue
        touched = [one for one in world.touched[target] if device in one]
        world.note(f"  {device}: {len(touched)} segments were touched, and {reading.read_bytes} bytes read")
        assert reading.read_bytes <= len(touched) * SEGMENT, f"the backup has read unchanged segments of {device}"


@step(12)
def back_up(world):
    target, host = world.dice.choice([TARGETS[0], *TARGETS]), world.host
    before = len(disk_backups.readings(host))
    world.covey(f"backup create {target} {NAME}")
    check_reading(world, target, disk_backups.readings(host)[before:])
    world.touched[target] = set()
    adopt_backups(world, target)
    if len(world.backups) > BACKUPS_MAX:
        delete_backup(world, min(world.backups, key=lambda one: one[1]))


def delete_backup(world, backup):
    target, key = backup
    world.request("DELETE", f"/1.0/backup-targets/{target}/backups?key={urllib.parse.quote(key)}")
    del world.backups[backup]


@step(1.5)
def prune(world):
    """A deleted backup, which may be the newest, takes nothing from the others."""
    backup = world.dice.choice(require(sorted(world.backups)))
    delete_backup(world, backup)
    world.touched.pop(backup[0], None)
    world.covey(f"backup prune {backup[0]}")
    others = [one for one in sorted(world.backups) if one[0] == backup[0]]
    if others:
        world.check_restore(*world.dice.choice(others))


@step(1)
def export(world):
    target, key = world.dice.choice(require(sorted(world.backups)))
    expected = world.backups[target, key]
    archive, disk = (pathlib.Path(harness.CURRENT.dir, name) for name in ("export.tar", "exported.img"))
    world.covey(f"backup export {target} {key} {archive}")
    wanted = {"backup/virtual-machine.img": expected.disks[ROOT]}
    wanted |= {f"backup/virtual-machine-snapshots/{name}.img": content
               for (device, name), content in expected.snapshots.items() if device == ROOT}
    with tarfile.open(archive) as entries:
        for name, content in wanted.items():
            disk.write_bytes(entries.extractfile(name).read())
            assert disk_backups.content(disk) == content, f"{name} in the export of {key} differs"
    archive.unlink()


# ---- faults ----


def kill_helpers(world, host):
    """One of the processes below the daemon that take part in the backup: the helper, its children, or restic."""
    def children(pid):
        found = subprocess.run(["pgrep", "--parent", str(pid)], capture_output=True, text=True, check=False)
        return [int(one) for one in found.stdout.split()]
    helpers = host.children("covey-archive")
    pids = helpers + [child for helper in helpers for child in children(helper)]
    if pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(world.dice.choice(pids), 9)


def reboot(world, host):
    world.hosts.power_off(host)
    world.hosts.boot(host)
    world.wait_for_members()


@step(3)
def kill_backup(world):
    """The backup fails, or is right. So is the next one, after a further write."""
    target, host = world.dice.choice(TARGETS), world.host
    write(world)
    victim = world.dice.choice(["helper", "helper", "daemon", "host"])
    world.rest.post(f"/1.0/instances/{NAME}/backups", {"target": {"name": target}}, wait=False)
    time.sleep(world.dice.uniform(0, 4))
    world.note(f"  the {victim} is killed")
    if victim == "helper":
        kill_helpers(world, host)
    elif victim == "daemon":
        host.kill().start()
        world.wait_for_members()
    else:
        reboot(world, host)
    world.wait_for_operations()
    world.forget_changes()
    adopt_backups(world, target)
    write(world)
    back_up(world)


@step(2)
def cut_power(world):
    """The evidence survives, once it has reached the disk."""
    host = world.host
    for pool in world.hosts.root_pools:
        host.sync(pool)
    reboot(world, host)
    world.wait_for_operations()


@step(1)
def fail_over(world):
    """The replicas are up to date, so nothing is lost."""
    world.protect()
    world.wait_for_operations()
    adopt_backups(world, TARGETS[0])
    set_power(world, True)
    world.eventually("the update of the replicas", lambda: world.attempt(f"replica update {NAME}").returncode)
    world.wait_for_operations()
    host = world.host
    world.away.add(host.name)
    world.hosts.power_off(host)
    world.eventually("the failover", lambda: world.record["location"] == host.name or not is_running(world))
    world.wait_for_operations()
    assert world.read_disks() == world.disks, "the failover has changed the disks"
    world.forget_changes()
    write(world)
    back_up(world)
    set_power(world, False)
    world.hosts.boot(host)
    world.wait_for_members()
    world.away.clear()
    world.covey(f"cluster restore {host.name} --force")
    world.wait_for_operations()
    fault_steps.delete_lost_copies(world)
    world.covey("config unset cluster.healing_threshold")
    world.forget_changes()


def run(seed, count, then=()):
    """Takes `count` random steps and then those named in `then`. Returns the names of all."""
    world = MachineWorld(seed)
    try:
        for _ in range(4):
            write(world)
        back_up(world)
        while len(world.taken) < count:
            world.take(*world.dice.choices(list(STEPS), [weight for _, weight in STEPS.values()]))
        for name in then:
            assert world.take(name), f"{name} does not apply"
        for target in {target for target, _ in world.backups}:
            world.covey(f"backup verify {target}")
    except Exception as error:
        raise AssertionError(f"seed {seed}, step {len(world.taken)} {world.taken[-1:]}: {error}") from error
    return world.taken
