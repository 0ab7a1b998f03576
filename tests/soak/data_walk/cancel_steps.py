"""Steps in which a user cancels a transfer, or stops its instance by force, at a random moment."""
import contextlib
import threading
import time

from rest import RestError

from . import actions, checks, guests
from .fault_steps import adopt_outcome, in_background
from .instance_steps import copy_command, create_copy, destinations, expect_copy, expect_refresh
from .session import require, step
from .volume_steps import create_copy as create_volume_copy, transfer_arguments

TRANSFERS = {"Migrating instance", "Live-migrating instance", "Creating instance", "Refreshing instance",
             "Replicating instance", "Copying storage volume"}


def attempt_with(walk, instance, line, strike):
    """Calls strike(operation) soon after the command has begun its transfer, unless it has ended by then.
    Returns whether the command has succeeded."""
    delay = walk.dice.uniform(0, 4 if instance.kind == guests.MACHINE or walk.on_ceph else 0.6) * walk.dice.random()
    ended = threading.Event()

    def watch():
        while not ended.wait(0.02):
            listed = walk.rest.get("/1.0/operations?recursion=1&all-projects=true").get("running", [])
            if found := [one["id"] for one in listed if one["description"] in TRANSFERS]:
                time.sleep(delay)
                for operation in found:
                    strike(operation)
                return
    with in_background(watch):
        try:
            result = walk.attempt(line)
        finally:
            ended.set()
    assert result.returncode == 0 or "cancel" in result.stderr or "force" in result.stderr, result.stderr
    return result.returncode == 0


def attempt_cancelled(walk, instance, line):
    def cancel(operation):
        with contextlib.suppress(RestError):  # it has ended, or is past its switch
            walk.rest.delete(f"/1.0/operations/{operation}")
            walk.note(f"  {operation} is cancelled")
    return attempt_with(walk, instance, line, cancel)


def attempt_move(walk, instance, attempt):
    member, pool = walk.dice.choice(destinations(walk, instance)), walk.dice.choice(walk.hosts.root_pools)
    require((member, pool) != (instance.member, instance.pool) and not walk.model.meets_namesake(instance, member))
    actions.write(walk, instance)
    live = instance.kind == guests.MACHINE and walk.dice.random() < 0.8
    if attempt(f"move {instance}" + " --stateless" * (not live) + f" --target {member}" * (member != instance.member)
               + f" --storage {pool}" * (pool != instance.pool)):
        walk.model.place(instance, member)
        instance.pool = pool


@step(2)
def cancel_move(walk, instance):
    attempt_move(walk, instance, lambda line: attempt_cancelled(walk, instance, line))
    adopt_outcome(walk, [walk.model])  # a guest that was shutting down is started again


@step(1)
def force_stop_in_move(walk, instance):
    def stop(_):
        walk.rest.put(instance.url("/state"), {"action": "stop", "force": True}, timeout=checks.MACHINE_SECONDS)
        instance.running = False
    attempt_move(walk, instance, lambda line: attempt_with(walk, instance, line, stop))


@step(1)
def cancel_copy(walk, instance):
    twin, line = expect_copy(walk, instance)
    if attempt_cancelled(walk, instance, line):
        actions.admit(walk, twin, keep=False)
    else:
        walk.model.remove(twin)


@step(1)
def cancel_refresh(walk, instance):
    twin = create_copy(walk, instance)
    checks.check_records(walk)
    actions.write(walk, instance)
    if attempt_cancelled(walk, instance, copy_command(instance, twin) + " --stateless --refresh"):
        expect_refresh(walk, instance, twin)
    actions.admit(walk, twin, keep=False)


@step(0.5)
def cancel_volume_refresh(walk, instance):
    volume = actions.own_volume(walk, instance)
    twin = create_volume_copy(walk, volume)
    actions.write(walk, instance)
    if attempt_cancelled(walk, instance, f"storage volume copy --refresh {transfer_arguments(volume, twin)}"):
        twin.store(volume.files)
    actions.admit(walk, twin, keep=False)


@step(1, ceph=False)
def cancel_replica_update(walk, instance):
    """A later failover or verification examines the replicas."""
    require(not actions.has_namesake(walk, instance))
    actions.write(walk, instance)
    attempt_cancelled(walk, instance, f"replica update {instance}")
