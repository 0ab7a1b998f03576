"""Fixed seeds of tests/soak/promises."""
import os
import sys

from harness import ROOT, main, test


def take(*steps):
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from promise_model import driver
    driver.run(1, 0, steps)


@test(1200)
def promises_about_copies_hold():
    take("write_without_pause", "wrong_clock", "night", "recover_in_place", "break_target", "delete_part",
         "lose_all_hosts", "lose_host")


@test(1200, cost="long")
def promises_hold_after_hidden_changes_and_flawed_backups():
    take("change_stopped", "back_up_elsewhere", "fill_pool", "crash_host", "read_everything", "lose_repository",
         "clean_target", "expire_superseded")


@test(1200, cost="long")
def promises_hold_after_failed_starts():
    take("fail_starts", "write", "fail_starts", "night")


@test(1800, cost="long")
def promises_about_machine_disks_hold():
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from promise_model import machine_steps
    machine_steps.run(1, 0, ("snapshot", "write", "discard", "back_up", "resize", "cut_power", "write", "back_up",
                             "kill_backup", "restore_snapshot", "back_up", "move", "back_up", "fail_over", "cut_power",
                             "back_up", "prune", "export"))


main()
