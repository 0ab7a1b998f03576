"""The upgrade of three hosts from the preceding release, under the load of tests/upgrade."""
import os
import re
import subprocess

from harness import ROOT
from loads import FAILURES

PAUSE_SECONDS_MAX = 10


def add_options(parser):
    parser.add_argument("--upgrade-from", metavar="VERSION", default="0.5", help="for the part upgrade")


def measure(kind, options):
    """The longest pause of writes while three hosts are upgraded in turn."""
    if kind != "covey":
        return {}
    result = subprocess.run([os.path.join(ROOT, "tests", "upgrade", "run"), options.upgrade_from,
                             "services_outlast_an_upgrade"], stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        FAILURES.append(f"The services did not outlast the upgrade:\n{result.stdout}")
        return {}
    pause = float(re.search(r"writes have paused for ([\d.]+) s", result.stdout)[1])
    if pause > PAUSE_SECONDS_MAX:
        FAILURES.append(f"Writes paused for {pause:.1f} s during the upgrade.")
    return {f"longest pause of writes in an upgrade (target: {PAUSE_SECONDS_MAX} s)": (pause, "s", False)}


PARTS = {"upgrade": measure}
