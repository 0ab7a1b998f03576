"""Runs one seed inside a scenario of the harness."""
import contextlib

from . import checks, disasters
from .advice import Operator
from .plan import DISASTERS
from .recovery import Recovery
from .world import World

STEPS = (*DISASTERS, "job", "failover", "rescue", "takeover", "return", "removal", "restore")


def drill(world):
    world.build()
    checks.wait_for_steady_forecast(world)
    operator = Operator(world)
    operator.accept_present_problems()
    with disasters.running_jobs(world):
        world.use_up_quota()
        prediction = checks.Prediction(world)
        disasters.strike(world)

    recovery = Recovery(world, operator, prediction)
    if world.plan.disaster == "disk":
        recovery.after_lost_disk()
    else:
        recovery.after_lost_hosts()
    world.wait_for_operations()
    recovery.satisfy_doctor()
    recovery.try_stopped_sharers()

    checks.check_instances(world)
    checks.check_data(world, prediction)
    checks.check_results_of_jobs(world)
    checks.check_members(world)


def run(seed):
    """Returns the names of the steps."""
    world = World(seed)
    try:
        drill(world)
    except Exception as error:
        with contextlib.suppress(Exception):
            for line in ("doctor", "list --all-projects -c ensL", "operation list --all-projects"):
                world.note(world.attempt(line).stdout)
        raise AssertionError(f"seed {seed}, after {world.taken}: {error}") from error
    finally:
        world.target.close()
    return world.taken
