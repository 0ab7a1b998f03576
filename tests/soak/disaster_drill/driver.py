"""Runs one seed inside a scenario of the harness."""
import contextlib
import time

from . import checks, disasters
from .advice import Operator
from .alerts import Alerts
from .pair_plan import FAULTS
from .pairs import Rounds
from .plan import DISASTERS, Plan
from .planned import PlannedWork
from .recovery import Recovery
from .world import World

STEPS = (*DISASTERS, "job", "failover", "rescue", "takeover", "return", "removal", "restore")
PAIR_STEPS = (*FAULTS, "lag", "failover", "takeover", "older-replica", "newer-backup", "freed-space", "move",
              "removal")


def drill(world):
    world.build()
    checks.wait_for_steady_forecast(world, world.plan.victims)
    world.wait_for_operations()
    operator = Operator(world)
    operator.accept_present_problems()
    alerts = Alerts(world, operator)
    with disasters.running_jobs(world):
        world.use_up_quota()
        prediction = checks.Prediction(world)
        disasters.strike(world)

    for name in world.plan.victims:
        alerts.await_report(name, "pool-unavailable" if world.plan.disaster == "disk" else "member")
    alerts.recovers_since = time.time()
    recovery = Recovery(world, operator, prediction)
    if world.plan.disaster == "disk":
        recovery.after_lost_disk()
    else:
        recovery.after_lost_hosts()
    world.wait_for_operations()
    recovery.satisfy_doctor()
    recovery.try_stopped_sharers()

    world.ledger.check()
    checks.check_instances(world)
    checks.check_data(world, prediction)
    checks.check_results_of_jobs(world)
    checks.check_members(world)
    alerts.check_ends()


def run(seed, pair_plan=None, planned=False):
    """Returns the names of the steps. The rounds of a PairPlan, or planned work, take the place of the disaster."""
    world = World(seed, pair_plan or Plan(seed))
    try:
        if pair_plan:
            Rounds(world).run()
        elif planned:
            PlannedWork(world).run()
        else:
            drill(world)
    except Exception as error:
        with contextlib.suppress(Exception):
            for line in ("doctor", "list --all-projects -c ensL", "replica list --all-projects",
                         "operation list --all-projects"):
                world.note(world.attempt(line).stdout)
        raise AssertionError(f"seed {seed}, after {world.taken}: {error}") from error
    finally:
        world.target.close()
    return world.taken
