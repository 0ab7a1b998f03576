"""Fixed seeds of tests/soak/walk. Faults that strike at a random moment are left to the long runs."""
import os
import sys

from harness import ROOT, main, test

STEPS = 20
FAULTS = "kill_daemon reset_host restart_all_hosts fill_pool lose_power partition shut_down promote_replica".split()
FAULTS += ["restore_without_host", "give_up_and_restore"]
CHANGES = "refused_change", "concurrent_requests"
ENDING = "stop_or_destroy_beside_requests"
NAMESAKES = ("meet_namesake restore_after_reuse restore_copy keep_volume_per_member share_with_copy "
             "export_without_volume replace_instance replace_project").split()
PROFILES = ("write_and_restore copy_without_profiles visit_second_server share_one_volume back_up_to_target "
            "export_from_target offer_namesake_by_profile").split()
CANCELLATIONS = "cancel_move force_stop_in_move cancel_copy cancel_refresh cancel_replica_update".split()


def walk(seed, *then, steps=STEPS):
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from data_walk import driver
    weights = dict.fromkeys([*FAULTS, *CHANGES, *CANCELLATIONS, "cancel_volume_refresh", "pending_device", ENDING], 0)
    taken = driver.run(seed, steps, weights=weights, then=then)
    assert set(then) <= set(taken), taken


@test(900, cost="slow")
def data_walk_with_power_loss():
    walk(1, "meet_namesake", "lose_power", "evacuate")


@test(900, cost="slow")
def data_walk_with_shutdown():
    walk(2, "shut_down", "promote_replica")


@test(900, cost="slow")
def data_walk_with_namesakes():
    walk(7, *NAMESAKES, steps=0)


@test(900, cost="slow")
def data_walk_with_changes():
    walk(3, "attach_volume", *CHANGES * 4, steps=0)


@test(900, cost="slow")
def data_walk_with_cancellations():
    walk(4, "snapshot", *CANCELLATIONS * 4, steps=0)


@test(900, cost="slow")
def data_walk_with_stops_beside_requests():
    walk(6, *[ENDING] * 10, steps=0)


@test(900, cost="slow")
def data_walk_with_pending_devices():
    walk(5, "attach_volume", *("cancel_volume_refresh", "pending_device") * 3, steps=0)


@test(900, cost="long")
def data_walk_with_profiles_and_a_second_server():
    walk(8, *["attach_by_profile"] * 4, *["snapshot"] * 4, *PROFILES * 2, steps=0)


@test(900, cost="long")
def data_walk_without_a_host():
    walk(5, "attach_volume", "snapshot", "restore_without_host", "give_up_and_restore", steps=0)


main()
