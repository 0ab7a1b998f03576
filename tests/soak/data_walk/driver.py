"""Runs the walk of one seed inside a scenario of the harness."""
import contextlib

from . import (actions, application_steps, backup_steps, cancel_steps, change_steps, checks, failover_steps,
               fault_steps, import_steps, instance_steps, namesake_steps, server_steps, sharing_steps, target_steps,
               volume_steps)
from .session import Walk

# Importing these registers their steps.
STEP_MODULES = (instance_steps, volume_steps, application_steps, backup_steps, target_steps, import_steps,
                failover_steps, fault_steps, change_steps, cancel_steps, namesake_steps, sharing_steps, server_steps)
MACHINE_SEEDS = 10  # multiples of this have a virtual machine, whose steps take ten times as long


def finish(walk):
    """Restores everything that is listed, and deletes everything."""
    model = walk.model
    walk.note("final checks")
    for instance in model.instances:
        actions.start(walk, instance)
        if not walk.on_ceph:
            instance_steps.verify_replicas(walk, instance)
    for volume in volume_steps.unused_volumes(walk):
        actions.examine_volume(walk, volume)
    for disk in model.instances + model.volumes:
        backup_steps.check_saved_copies(walk, disk)
    target_steps.check_all_sets(walk)
    for disk in model.instances + model.volumes:
        actions.delete(walk, disk)
    walk.covey("image delete", *walk.kinds)
    checks.check_all(walk)
    checks.check_everything_is_freed(walk)


def run(seed, steps, weights=None, then=(), on_ceph=False):
    """Takes random steps and then those named in `then`. Returns the names of all."""
    walk = Walk(seed, seed % MACHINE_SEEDS == 0, weights or {}, on_ceph)
    remaining, began = list(then), 0
    try:
        while len(walk.taken) < steps or remaining:
            began = len(walk.taken)
            if instance_steps.missing_kinds(walk):
                walk.take("launch", None)
            elif len(walk.taken) < steps:
                walk.take_any(walk.model.instances)
            else:
                walk.take(remaining.pop(0), walk.dice.choice(walk.model.instances))
            checks.check_all(walk)
        began = len(walk.taken)
        finish(walk)
    except Exception as error:
        with contextlib.suppress(Exception):
            walk.note(walk.attempt("admin doctor").stdout)
        steps = ", ".join(walk.taken[began:]) or "the checks"
        raise AssertionError(f"seed {seed}, step {began + 1} ({steps}): {error}") from error
    return walk.taken
