"""Runs one seed inside a scenario of the harness."""
import contextlib

from . import change_steps, checks, fault_steps, steps, target_steps
from .world import STEPS, World

STEP_MODULES = (steps, change_steps, target_steps, fault_steps)  # importing these registers their steps


def take_any(world):
    for _ in range(1000):
        name, = world.dice.choices(list(STEPS), [weight for _, weight in STEPS.values()])
        if world.take(name, world.dice.choice(world.instances)):
            return
    raise AssertionError("no step applies")


def run(seed, count, then=()):
    """Takes `count` random steps and then those named in `then`. Returns the names of all."""
    world = World(seed)
    try:
        while len(world.instances) < steps.INSTANCES_MIN:
            steps.launch(world, None)
        checks.check_all(world)
        while len(world.taken) < count:
            take_any(world)
            checks.check_all(world)
        for name in then:
            assert any(world.take(name, one) for one in list(world.instances)), f"{name} applies to no instance"
            checks.check_all(world)
    except Exception as error:
        with contextlib.suppress(Exception):
            world.note(world.attempt("admin doctor").stdout)
        raise AssertionError(f"seed {seed}, step {len(world.taken)} {world.taken[-1:]}: {error}") from error
    finally:
        world.directory.close()
    return world.taken
