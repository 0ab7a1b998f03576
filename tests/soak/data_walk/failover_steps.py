"""Steps in which a member leaves and returns: evacuations, shutdowns, power losses and partitions."""
import contextlib
import datetime
import itertools
import math
import re
import time

from published import plug

from . import actions, checks
from .backup_steps import check_saved_copies
from .model import Model, new_identity
from .session import require, step


def member_status(walk, name):
    return walk.rest.get(f"/1.0/cluster/members/{name}")["status"]


def wait_for_members(walk):
    for member in walk.hosts:
        member.wait_ready()
    checks.eventually(walk, "members are missing",
                      lambda: [one for one in checks.problems(walk) if one["check"] in ("member", "quorum")])


@contextlib.contextmanager
def without_healing(walk):
    walk.covey("config unset cluster.healing_threshold")
    yield
    walk.covey(f"config set cluster.healing_threshold={walk.threshold}")


def work_meanwhile(walk, instances):
    checks.check_all(walk)
    for _ in range(walk.dice.randrange(5) if instances else 0):
        walk.take_any(instances, "degraded")
        checks.check_all(walk)


def restore_member(walk, name, instances):
    walk.covey(f"cluster restore {name} --force")
    walk.away.discard(name)
    for instance in instances:
        walk.model.place(instance, name)


@step(1)
def evacuate(walk, instance):
    name, residents = instance.member, walk.model.on(instance.member)
    for one in residents:
        actions.allow_leaving(walk, one)
    report = walk.covey(f"cluster evacuate {name} --force")
    walk.away.add(name)
    listed = checks.list_instances(walk)
    for one in residents:
        walk.model.place(one, listed[one.key]["location"])
    assert not walk.model.on(name), f"instances have stayed on {name}:\n{report}"
    work_meanwhile(walk, residents)
    restore_member(walk, name, residents)


class Outage:
    """The absence of one member. Create it just before the member leaves."""

    def __init__(self, walk, name):
        self.walk, self.name, self.host = walk, name, walk.hosts.named(name)
        self.residents = walk.model.on(name)
        self.moved, self.lost = [], Model()
        self.waiting = set()  # stopped instances whose replicas are older than the stop
        walk.away.add(name)
        checks.wait_for_operations(walk)
        self.replicas = self.list_replicas()

    def list_replicas(self):
        """When each was taken, by instance and member."""
        return {(one.key, replica["location"]): datetime.datetime.fromisoformat(replica["taken_at"]).timestamp()
                for one in self.residents for replica in self.walk.rest.get(one.url("/replicas"))}

    def forecast(self):
        """The member on which each instance would be."""
        fates = self.walk.rest.get(f"/1.0/cluster/what-if?members={self.name}")["instances"]
        for one in fates:
            self.walk.note(f"  what-if: {one['name']} on {one['target'] or self.name}: {one['reason']}")
        self.waiting = {(one["project"], one["name"]) for one in fates if "replica promote" in one["reason"]}
        return {(one["project"], one["name"]): one["target"] or self.name for one in fates}

    def locations(self):
        listed = checks.list_instances(self.walk)
        return {one.key: listed[one.key]["location"] for one in self.residents}

    def wait_for_healing(self):
        checks.eventually(self.walk, f"{self.name} is not healed",
                          lambda: member_status(self.walk, self.name) != "Evacuated")

    def expect_lost_copy(self, instance):
        """The member keeps everything that it had, under other names."""
        copies = [disk.twin(name=f"{disk.name}-lost", backups=disk.backups) for disk in self.walk.model.disks(instance)]
        lost = Model(copies[:1], copies[1:])
        copies[0].map_volumes({instance.attached[one.device]: one.identity for one in lost.volumes}, others=None)
        self.walk.model.instances += lost.instances
        self.walk.model.volumes += lost.volumes
        self.lost.instances += lost.instances
        self.lost.volumes += lost.volumes

    def delete_newer_replicas(self, instance, taken):
        """A replica with more than the copy that took over has become a further lost copy, on its own member."""
        for (project, name), record in checks.list_instances(self.walk).items():
            if project == instance.project and re.fullmatch(rf"{instance.name}-lost\d+", name):
                assert self.replicas[instance.key, record["location"]] >= taken, f"{name} is an older replica"
                self.walk.covey(f"delete --project {project} {name} --volumes")

    def adopt_snapshots(self, disk, taken):
        listed = set(checks.list_names(self.walk, disk, "snapshots"))
        needed = {name for name, one in disk.snapshots.items() if one.created < taken}
        assert needed <= listed <= set(disk.snapshots), f"{disk.name} has the snapshots {listed}, expected {needed}"
        disk.snapshots, disk.backups = {name: one for name, one in disk.snapshots.items() if name in listed}, {}

    def adopt_files(self, instance, taken):
        """Accepts any content that the disks have had since the time that the replica reports."""
        walk, disks = self.walk, self.walk.model.disks(instance)
        allowed = list(itertools.product(*(disk.states_since(taken) for disk in disks)))
        matching = []

        def assume(state):
            for disk, files in zip(disks, state):
                disk.files = files
            return walk.model.visible_files(instance)

        def unknown_content():
            served = checks.served_files(walk, instance)
            matching[:] = [state for state in allowed if assume(state) == served]
            return not matching and checks.differences(served, assume(allowed[0]))
        for disk in disks:
            disk.store(disk.files)
        checks.eventually(walk, f"{instance.name} has no content that it has had since its replica", unknown_content)
        if any(state != matching[0] for state in matching):  # they differ in files that the volume hides
            allowed = list(matching)
            actions.detach(walk, instance, disks[1])
            checks.eventually(walk, f"the hidden files of {instance.name}", unknown_content)
            actions.attach(walk, instance, disks[1])
        assume(matching[0])

    def adopt(self, locations, lossless=False):
        """Each instance either runs from a replica or from Ceph, or is down and named by the doctor."""
        walk = self.walk
        checks.eventually(walk, "the failover", lambda: checks.differences(self.locations(), locations))
        checks.wait_for_operations(walk)
        for instance in self.residents:
            member = locations[instance.key]
            if member == self.name:
                if instance.running:
                    checks.check_doctor_names(walk, instance.name, "instance-down")
                if instance.key in self.waiting:
                    checks.check_doctor_names(walk, instance.name, "failover-suspended")
                continue
            taken = math.inf if lossless or instance.shared else self.replicas[instance.key, member]
            if not instance.shared:
                self.expect_lost_copy(instance)
                self.delete_newer_replicas(instance, taken)
            walk.model.place(instance, member)
            for disk in () if instance.shared else walk.model.disks(instance):
                self.adopt_snapshots(disk, taken)
            if not instance.running:
                walk.covey(f"start {instance}")
                instance.running = True
            self.adopt_files(instance, taken)
            self.moved.append(instance)
        work_meanwhile(walk, self.moved)

    def finish(self, failed_over=True):
        """After the member's return. The lost copies must have the last writes."""
        walk = self.walk
        wait_for_members(walk)
        if failed_over:
            restore_member(walk, self.name, self.moved)
        walk.away.discard(self.name)
        checks.check_all(walk)
        for instance in self.lost.instances:
            actions.start(walk, instance)
        for disk in self.lost.instances + self.lost.volumes:
            actions.delete(walk, disk)
        if self.moved:
            check_saved_copies(walk, walk.dice.choice(walk.model.disks(walk.dice.choice(self.moved))))


def wait_for_lease(walk, name):
    """An earlier step may have turned healing on just now."""
    checks.eventually(walk, f"the lease of {name} is unlimited", lambda: [
        one for one in walk.rest.get(f"/1.0/cluster/what-if?members={name}")["instances"]
        if "lease" in one["reason"] and not one["fails_over"]])


def fail(walk, instance, cut):
    """The cluster does what `what-if` has predicted. A replica that arrives in between changes the prediction."""
    if walk.dice.random() < 0.5:
        walk.take("update_replicas", instance)
    wait_for_lease(walk, instance.member)
    outage = Outage(walk, instance.member)
    predicted = outage.forecast()
    walk.note(f"  {outage.name} fails")
    plug(walk.hosts, outage.host, False)
    replicas = {}
    checks.eventually(walk, "the list of replicas", lambda: replicas.update(outage.list_replicas()))
    cut(outage.host)
    if replicas != outage.replicas:
        outage.replicas, predicted = replicas, outage.forecast()
    outage.wait_for_healing()
    outage.adopt(predicted)
    return outage


@step(0.6)
def lose_power(walk, instance):
    outage = fail(walk, instance, walk.hosts.power_off)
    walk.hosts.boot(outage.host)
    outage.finish()


@step(0.3, ceph=False)
def partition(walk, instance):
    """A blocklisted rbd-fuse would hang, where the kernel's client returns errors."""
    outage = fail(walk, instance, lambda _: None)
    plug(walk.hosts, outage.host, True)
    outage.finish()


def shut_down_host(walk, host, force=False):
    host.expected_down = True
    walk.covey("admin shutdown" + " --force" * force, member=host.name)
    walk.hosts.power_off(host, clean=True)


@step(0.4)
def shut_down(walk, instance):
    """A host stays off for longer than the healing threshold. Its instances continue elsewhere, and lose nothing."""
    require(not walk.on_ceph or all(disk.shared for one in walk.model.on(instance.member)
                                    for disk in walk.model.disks(one)))
    for one in walk.model.on(instance.member):
        actions.allow_leaving(walk, one)
    wait_for_lease(walk, instance.member)
    actions.write(walk, instance)
    outage = Outage(walk, instance.member)
    shut_down_host(walk, outage.host)
    outage.wait_for_healing()
    checks.eventually(walk, "no failover", lambda: outage.name in outage.locations().values() and outage.locations())
    outage.adopt(outage.locations(), lossless=True)
    walk.hosts.boot(outage.host)
    outage.finish()


@step(0.3, ceph=False)
def promote_replica(walk, instance):
    target = walk.dice.choice(actions.allow_leaving(walk, instance))
    walk.take("update_replicas", instance)
    actions.write(walk, instance)
    with without_healing(walk):
        outage = Outage(walk, instance.member)
        walk.hosts.power_off(outage.host)
        checks.eventually(walk, f"{outage.name} is online", lambda: member_status(walk, outage.name) == "Online")
        walk.covey(f"replica promote {instance} --target {target} --force --host-is-off")
        outage.adopt({one.key: target if one is instance else outage.name for one in outage.residents})
        walk.hosts.boot(outage.host)
        outage.finish()


def replace_by_backup(walk, instance, gives_up):
    """The instance continues from a backup under its name, and its member returns with the later writes."""
    target = walk.dice.choice(actions.allow_leaving(walk, instance))
    began = time.time()
    walk.take("back_up_to_target", instance)
    saved = walk.model.sets[-1]
    actions.write(walk, instance)
    with without_healing(walk):
        outage = Outage(walk, instance.member)
        walk.hosts.power_off(outage.host)
        checks.eventually(walk, f"{outage.name} is online", lambda: member_status(walk, outage.name) == "Online")
        if gives_up:
            walk.covey(f"cluster give-up {outage.name} {instance} --host-is-off --yes")
        walk.covey(f"backup restore {saved.target} {saved.key} --target {target} --start"
                   + " --in-place --host-is-off" * (not gives_up))
        outage.expect_lost_copy(instance)
        outage.delete_newer_replicas(instance, began)
        walk.model.place(instance, target)
        instance.running = True
        if gives_up:  # which has withdrawn the port
            checks.publish(walk, instance)
        for disk, former in zip(walk.model.disks(instance), saved.restored()):
            disk.store(former.files)
            disk.snapshots, disk.backups = former.snapshots, {}
        outage.moved.append(instance)
        checks.check_all(walk)
        walk.hosts.boot(outage.host)
        outage.finish(failed_over=False)


@step(0.2, ceph=False)
def restore_without_host(walk, instance):
    replace_by_backup(walk, instance, gives_up=False)


@step(0.1, ceph=False)
def give_up_and_restore(walk, instance):
    """The restored instance is a new one, so a rehearsal does not accept the backups of its predecessor."""
    replace_by_backup(walk, instance, gives_up=True)
    instance.identity = new_identity()
    walk.refused("of this very instance", f"backup rehearse {walk.model.sets[-1].target} {instance}")
    walk.take("back_up_to_target", instance)  # the doctor's advice for that failed rehearsal
    walk.take("rehearse", instance)
