"""Fixed seeds of tests/soak/drill. `tests/soak/drill --plan --seed N` shows what a seed does."""
import os
import sys

from harness import ROOT, main, test


def drill(seed, *steps, faults=None, planned=False):
    """The steps show whether the seed still has its subject. `faults` are the fields of the only round of `--pairs`."""
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from disaster_drill import driver, pair_plan
    plan = None
    if faults:
        plan = pair_plan.PairPlan(seed)
        plan.rounds = [pair_plan.Round(**faults)]
    taken = driver.run(seed, plan, planned)
    assert set(steps) <= set(taken), f"seed {seed} has taken only the steps {taken}"


@test(900)
def drill_recovers_from_a_lost_host():
    """One instance fails over, one has a replica with a volume that is shared by now, and two have only backups."""
    drill(2390, "job", "hosts", "failover", "takeover", "removal")


@test(900, cost="long")
def drill_recovers_from_a_power_cut():
    drill(110, "power", "rescue", "takeover", "return")


@test(900, cost="long")
def drill_recovers_from_a_lost_disk():
    """Two instances with deletion protection share a volume on the other disk."""
    drill(5062, "disk", "takeover")


@test(900, cost="long")
def drill_ends_a_failover_after_an_incomplete_restore():
    """The member's restore brings one instance back, and fails to start another."""
    drill(143, "disk", "takeover")


@test(900, cost="slow")
def drill_keeps_the_newer_replica():
    """A host dies, and that with the newer replica boots without the container's bridge. A machine needs no bridge."""
    drill(2649, "failover", "older-replica", faults={"on_source": "death", "on_replica": "no-bridge", "lag": "outage"})


@test(900, cost="long")
def drill_leaves_a_dead_disk_while_the_newer_replica_is_away():
    drill(4210, "failover", "older-replica",
          faults={"on_source": "dead-disk", "on_replica": "outage", "lag": "full-pool"})


@test(900, cost="long")
def drill_sends_no_alert_for_planned_work():
    drill(4100, "reboot", "shutdown", "maintenance", planned=True)


main()
