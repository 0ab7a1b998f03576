"""Wrong clocks, leader changes, broken targets, and the loss of one host or of all."""
import contextlib

import harness
from harness import Member
from overlay_cluster import OUTSIDE
from random_session import require
from start_faults import StartFault

from . import change_steps, checks, steps, targets
from .world import DAY, SECONDS, attached_volumes, is_lost_copy, read_contents, step


@step(1.5)
def wrong_clock(world, instance):
    """One night or one manual backup under the wrong clock, which is then corrected."""
    require(not world.faults)
    youngest = max(disk.history[0].begin for disk in world.instances + world.volumes)
    days = world.dice.choice([400, 400, 3] + [-10] * 2 * (world.clock.now() - youngest > 11 * DAY))
    steps.write(world, instance)
    world.wait_for_operations()
    world.clock.set_error(days * DAY)
    if world.dice.random() < 0.6:
        steps.night(world, days=1)
    else:
        steps.back_up(world, instance)
    world.wait_for_operations()
    world.observe_backups()
    world.clock.set_error(0)
    steps.write(world, instance)


@step(1.5)
def change_leader(world, _=None):
    """A failure that the doctor has reported lasts until a success."""
    def failures():
        return {(one["check"], one["entity_url"]) for one in world.problems("backup", "rehearsal")
                if one["entity_url"] and (world.faults or one["check"] == "rehearsal")}
    before, leader = failures(), world.hosts.leader()
    world.note(f"  the daemon of {leader.name} restarts")
    world.dice.choice([leader.stop, leader.kill])().start()
    world.wait_for_members()
    world.eventually("forgotten failures", lambda: before - failures(), seconds=10)


def verify(world, target):
    """Follows the advice about sets that have lost a volume, and then verifies again."""
    result = world.attempt(f"backup verify {target.name}")
    if "has an incomplete set" not in result.stderr:
        return result
    delete_flawed(world, target, lambda record: record["missing_volumes"])
    return world.attempt(f"backup verify {target.name}")


def has_backups(world, target):
    return any(key[0] == target.name and record["kind"] == "instance" for key, record in world.listed.items())


@step(3)
def break_target(world, instance):
    """The fault passes, and must then have cost nothing."""
    target = world.targets[instance.keys["backups.target"]]
    require(not world.faults and not world.damaged)
    fault = world.dice.choice(target.faults)
    world.wait_for_operations()
    world.note(f"  {target.name} ({target.format}) is {fault}")
    with target.broken(fault):
        world.faults[target.name] = fault
        world.target_changes += 1
        if fault in ("unreadable", "archived") and has_backups(world, target):
            assert verify(world, target).returncode, "a verification that could not read the data has passed"
        for name in ["night", *world.dice.sample(["write", "back_up", "change_leader", "night"], 2)]:
            world.take(name, instance)
            checks.check_all(world)
        world.wait_for_operations()
    del world.faults[target.name]
    world.target_changes += 1
    result = verify(world, target)
    assert result.returncode == 0, f"after the fault: {result.stdout}{result.stderr}"
    steps.night(world, days=1)


@step(1.5)
def damage_target(world, instance):
    """An object is damaged, and an administrator later puts a good copy back, unless covey has replaced it."""
    target = world.targets[instance.keys["backups.target"]]
    require(not world.faults and not world.damaged and has_backups(world, target))
    world.wait_for_operations()
    path = world.dice.choice(targets.objects(target))
    world.note(f"  {path.relative_to(target.files)} is damaged")
    targets.flip_bytes(path)
    world.damaged.add(target.name)
    world.target_changes += 1
    world.note(verify(world, target).stdout)
    checks.check_all(world)
    repair_target(world, target)


@step(1)
def lose_repository(world, instance):
    """The restic repository of a project is gone. After the next backup, the list and the doctor show the loss."""
    target = world.restic_target
    require(not world.faults and not world.damaged)
    if not world.backups_of(instance, target.name):
        steps.back_up(world, instance, target.name)
    world.wait_for_operations()
    checks.check_retention(world)
    lost = [key for key, record in world.listed.items() if key[0] == target.name
            and record["format"] == "restic" and record["project"] == instance.project]
    require(lost)
    repository, = target.files.glob(f"restic/*/{instance.project}")
    world.note(f"  {repository.relative_to(target.files)} is lost")
    target.remove_tree(repository)
    for key in lost:
        world.harm(world.backups[key])
    world.damaged.add(target.name)
    world.target_changes += 1
    steps.back_up(world, instance, target.name)
    unmarked = [key for key in lost if key in world.listed and world.listed[key]["verdict"] != "damaged"]
    assert not unmarked, f"these are lost, but not listed as damaged: {unmarked}"
    if any(key in world.listed for key in lost):
        world.eventually("the doctor is silent about the lost repository", lambda: not world.problems("backup-damage"))
    checks.check_all(world)
    repair_target(world, target)


def repair_target(world, target):
    """As the manual says."""
    for one in world.instances:
        if one.keys["backups.target"] == target.name:
            world.attempt(f"backup create {target.name} {one}")
    for _ in range(2):
        if verify(world, target).returncode:
            delete_flawed(world, target, lambda record: record["verdict"] == "damaged")
    result = verify(world, target)
    assert result.returncode == 0, f"after the advice was followed: {result.stdout}{result.stderr}"
    world.damaged.clear()
    world.target_changes += 1


def delete_flawed(world, target, is_flawed):
    world.observe_backups()
    for key, record in list(world.listed.items()):
        if key[0] == target.name and is_flawed(record):
            world.delete_backup(world.backups[key])


@step(1.5)
def delete_part(world, instance):
    """The newest set loses its root, as if the host had died during the backup, or it loses a volume."""
    target = instance.keys["backups.target"]
    require(instance.volumes and target not in world.faults)
    steps.write(world, instance)
    steps.back_up(world, instance)
    world.observe_backups()
    world.delete_backup(require(world.backups_of(world.dice.choice(list(instance.disks.values())), target))[-1])


def delete_lost_copies(world):
    for record in world.records():
        if is_lost_copy(record):
            world.covey(f"delete {record['name']} --project {record['project']} --force")
    for pool in world.hosts.file_pools:
        for one in world.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1"):
            if is_lost_copy(one):
                world.covey(f"storage volume delete {pool} {one['name']} --target {one['location']}")


@contextlib.contextmanager
def host_away(world, name):
    """Each instance that was promised a failover gets one, with data as recent as promised. A stopped one loses
    nothing. After the block, the host is back and restored."""
    host, residents = world.hosts.named(name), [one for one in world.instances if one.member == name]
    stopped = [one for one in residents if not one.running]
    host.run(["sync", "--file-system", *host.pool_paths.values()])  # those that stay keep their last writes
    promises = {one: checks.read_promises(world, one)[0] for one in residents}
    for one, promise in promises.items():
        world.note(f"  {one.name}: {promise.summary}")
    begin = world.clock.now()
    world.away.add(name)
    world.hosts.power_off(host)

    def waiting():
        world.locate()
        return world.rest.get(f"/1.0/cluster/members/{name}")["status"] != "Evacuated" or [
            one.name for one in residents if promises[one].outcome == "automatic" and one.member == name]
    world.eventually("the failover", waiting)
    world.wait_for_operations()
    world.locate()
    for one in [one for one in residents if one.member != name]:
        contents = read_contents(world.rest, world.rest.get(one.url()))
        latest = {device: disk.content for device, disk in one.disks.items()}
        assert one not in stopped or contents == latest, f"the stopped {one.name} had {latest}, and now has {contents}"
        wrong = checks.broken_promise(one, promises[one], contents)
        assert not wrong or promises[one].outcome != "automatic", f"the failover of {one.name}: {wrong}"
        steps.adopt_contents(world, one, begin)
    yield
    world.hosts.boot(host)
    world.wait_for_members()
    world.away.clear()
    world.covey(f"cluster restore {name} --force")


@step(1)
def lose_host(world, instance):
    """The instance may have been stopped and changed a moment ago."""
    require(not world.faults)
    world.wait_for_operations()
    if world.dice.random() < 0.4:
        change_steps.stop_and_change(world, instance)
    with host_away(world, instance.member):
        pass
    delete_lost_copies(world)


@step(1)
def fail_starts(world, instance):
    """The starts of a failover fail once or everywhere. An instance that has not run, and that nobody has changed, gets
    its last writes back. Any other keeps its data. The other data is in the `-lost` copy."""
    require(not world.faults)
    if not instance.running:
        world.covey(f"start {instance}")
        world.locate()
    change_steps.update_replicas(world, instance)
    require(steps.can_fail_over(world, instance) and not world.shares_volume(instance))
    home, others = instance.member, [one for one in world.hosts if one.name != instance.member]
    fault = StartFault(f"{harness.CURRENT.dir}/{world.new_name('fault')}", world.hosts)
    world.rest.patch(instance.url(), {"config": {"raw.lxc": fault.raw_lxc}})
    steps.write(world, instance)
    world.wait_for_operations()
    latest = {device: disk.content for device, disk in instance.disks.items()}
    case = world.dice.choice(["everywhere", "everywhere", "changed", "once"])
    world.note(f"  the start fails: {case}")
    if case == "once":
        fault.fail_once()
    else:
        fault.fail_on(others)
    with host_away(world, home):
        assert instance.running == (case == "once"), f"{instance.name} was started on {fault.starts()}"
        if case == "changed":
            steps.write(world, instance)
        older = {device: disk.content for device, disk in instance.disks.items()}
        begin = world.clock.now()
    world.eventually("its return", lambda: world.locate() or instance.member != home)
    found = {one["name"]: read_contents(world.rest, one) for one in world.records()
             if one["project"] == instance.project and one["name"] in (instance.name, f"{instance.name}-lost")}
    own, lost = (latest, older) if case == "everywhere" else (older, latest)
    assert found == {instance.name: own, f"{instance.name}-lost": lost}, f"expected {own} and {lost}, but found {found}"
    steps.adopt_contents(world, instance, begin)
    world.covey(f"config unset {instance} raw.lxc")
    delete_lost_copies(world)


@contextlib.contextmanager
def new_server(world):
    """A single server that has both targets, and pools of the old names."""
    server = Member(next(world.numbers) + 100, OUTSIDE)
    server.launcher = ("nsenter", f"--net=/run/netns/{world.hosts.switch}")
    server.start()
    for pool in set(world.hosts.file_pools):
        server.rest.post("/1.0/storage-pools", {"name": pool, "driver": "dir"})
    for target in world.targets.values():
        server.rest.patch("/1.0", {"config": target.config()})
    yield server
    server.stop()


def wrong_restored_instance(world, instance, promise, contents):
    """The promise is about one target, and the restore of a cluster takes a later set from the other one."""
    chosen, newest = checks.promised_backup(world, instance, promise), checks.newest_backup(world, instance)
    if chosen.clock_error > 0:
        return None  # nobody can know its age
    others = [one for one in world.backups_of(instance) if one.target != chosen.target and one.time > chosen.time]
    for backup in others:
        parts = [one.disk for one in world.set_of(backup)]
        promise.latest = world.clock.now()
        promise.warnings += [f"{backup.key} lacks {volume.name}" for volume in instance.volumes if volume not in parts]
    if newest in others:
        promise.earliest, promise.summary = newest.time - checks.ROUNDING_SECONDS, f"{newest.key} is the newest backup"
    return checks.broken_promise(instance, promise, contents, chosen.clock_error)


@step(1)
def lose_all_hosts(world, instance):
    """A new server restores everything from both targets, with one command that names either of them. The cluster is
    not touched, so the test goes on."""
    require(not world.faults)
    if len({one.keys["backups.target"] for one in world.instances}) == 1:
        steps.set_keys(world, instance, {"backups.target": world.another(list(world.targets),
                                                                         instance.keys["backups.target"])})
        steps.write(world, instance)
        steps.back_up(world, instance)
    target = world.dice.choice(require([one for one in world.targets.values() if has_backups(world, one)]))
    world.wait_for_operations()
    promises = {one: checks.read_promises(world, one)[1] for one in world.instances}
    with new_server(world) as server:
        result = server.covey("backup", "restore-cluster", target.name, "--yes", check=False, seconds=2 * SECONDS)
        world.note(result.stdout + result.stderr)
        records = {one["config"].get("user.model"): one
                   for one in server.rest.get("/1.0/instances?recursion=1&all-projects=true")}
        for one, promise in promises.items():
            if promise.outcome != "manual":
                continue
            assert one.uid in records, f"{one.name} was not restored: {promise.summary}"
            shared = [volume for volume in one.volumes if volume.uid in attached_volumes(records[one.uid])
                      and sum(volume.uid in attached_volumes(other) for other in records.values()) > 1]
            promise.warnings += [f"The restore lacks a copy of its own of {volume.name}" for volume in shared]
            contents = read_contents(server.rest, records[one.uid], clustered=False)
            wrong = wrong_restored_instance(world, one, promise, contents)
            assert not wrong, f"the restore of {one.name} into a new server: {wrong}"
