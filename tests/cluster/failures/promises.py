"""A fixed seed of tests/soak/promises."""
import os
import sys

from harness import ROOT, main, test

THEN = ("wrong_clock", "night", "recover_in_place", "break_target", "delete_part", "lose_all_hosts", "lose_host")


@test(1200)
def promises_about_copies_hold():
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from promise_model import driver
    driver.run(1, 6, THEN)


main()
