"""Steps in which a fault interrupts other work, and no instance fails over."""
import concurrent.futures
import contextlib
import copy
import time

from . import actions, checks, guests
from .failover_steps import shut_down_host, wait_for_members, without_healing
from .session import require, step


@contextlib.contextmanager
def in_background(function, *arguments):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        future = pool.submit(function, *arguments)
        yield future
        future.result()


def attempt_step(walk, instance):
    """Takes an atomic step that may fail. Returns the models that may be true afterwards."""
    before, walk.failures = copy.deepcopy(walk.model), []
    walk.take_any([instance], "atomic")
    failed, walk.failures = walk.failures, None
    return [before, walk.model] if failed else [walk.model]


def adopt_outcome(walk, models):
    def matches_none():
        complaints = []
        for model in models:
            wrong = checks.wrong_records(walk, model) or [
                text for one in model.instances if one.running for text in checks.wrong_files(walk, model, one)]
            if not wrong:
                walk.model = model
                return None
            complaints.append(wrong)
        return complaints
    checks.wait_for_operations(walk)
    for warning in walk.rest.get("/1.0/warnings?recursion=1&all-projects=true"):
        if warning["type"] == "Rehearsal of a backup has failed":  # which a fault may cause
            walk.rest.delete(f"/1.0/warnings/{warning['uuid']}")
    checks.eventually(walk, "the interrupted step is neither complete nor undone", matches_none)


def interrupt(walk, instance, fault):
    """The write before lets the files show whether an interrupted restore has happened."""
    actions.write(walk, instance)
    victim = walk.hosts.named(walk.dice.choice([instance.member, *walk.members]))
    delay = walk.dice.uniform(0, 4 if instance.kind == guests.MACHINE or walk.on_ceph else 0.6) * walk.dice.random()

    def strike():
        time.sleep(delay)
        walk.note(f"  {victim.name} fails")
        fault(victim)
    with without_healing(walk):
        with in_background(strike):
            models = attempt_step(walk, instance)
        wait_for_members(walk)
        adopt_outcome(walk, models)


@step(1.2)
def kill_daemon(walk, instance):
    interrupt(walk, instance, lambda host: host.kill().start(wait=False))


@step(0.5)
def reset_host(walk, instance):
    def reset(host):
        walk.hosts.power_off(host)
        walk.hosts.boot(host)
    interrupt(walk, instance, reset)


@step(0.15)
def restart_all_hosts(walk, instance):
    """All hosts shut down together, or lose power."""
    actions.write(walk, instance)
    end = walk.dice.choice([walk.hosts.power_off, lambda host: shut_down_host(walk, host)])
    with without_healing(walk):
        with concurrent.futures.ThreadPoolExecutor(len(walk.members)) as pool:
            list(pool.map(end, walk.hosts))
        for name in walk.dice.sample(walk.members, len(walk.members)):
            walk.hosts.boot(walk.hosts.named(name))
        wait_for_members(walk)


@step(1)
def fill_pool(walk, instance):
    """An instance that cannot start again meanwhile must be in the doctor's report."""
    require(not instance.shared)
    actions.write(walk, instance)
    any_pool = walk.dice.choice(walk.members), walk.dice.choice(list(walk.hosts[1].pool_paths))
    member, pool = walk.dice.choice([(instance.member, instance.pool), any_pool])
    walk.note(f"  the pool {pool} of {member} is full")
    with walk.hosts.named(member).full(pool, walk.dice.choice([0, 1 << 20, 3 << 20])):
        checks.check_doctor_names(walk, pool, "pool")
        models = attempt_step(walk, instance)
        down = walk.rest.get(instance.url())["status"] == "Stopped"
        if down:
            checks.check_doctor_names(walk, instance.name, "instance")
    checks.check_pools_work(walk)
    if down:
        walk.attempt(f"start {instance}")  # the cluster may have started it already
    adopt_outcome(walk, models)


@step(2)
def fill_pool_of_machine(walk, instance):
    """The guest sees no error: the machine pauses, and continues when there is space."""
    require(instance.kind == guests.MACHINE and instance.running and not instance.shared)
    actions.wait_for_agent(walk, instance)
    script = ("fstrim /; yes | dd of=/run/large bs=1M count=4 iflag=fullblock; cp /run/large /large; sync /large; "
              "dd if=/large bs=1M iflag=direct | cmp - /run/large; rm /large /run/large; sync")
    with contextlib.ExitStack() as writer, walk.hosts.named(instance.member).full(instance.pool, 0):
        writing = writer.enter_context(in_background(walk.covey, f"exec {instance} -- sh -ec", script))
        checks.eventually(walk, f"{instance.name} neither writes nor is in the doctor's report", lambda: not (
            writing.done() or any(one["check"] == "machine-paused" for one in checks.problems(walk))))
    checks.check_pools_work(walk)


@step(0.5)
def ask_doctor(walk, _):
    """The cluster repairs whatever the steps so far have left, without a command."""
    for instance in walk.model.instances:
        actions.start(walk, instance)
        if actions.has_namesake(walk, instance):  # it would lack a replica
            actions.give_unique_names(walk, instance)
    walk.covey(f"cluster wait --timeout {checks.MACHINE_SECONDS}")
    checks.eventually(walk, "the doctor's report", lambda: checks.problems(walk))
