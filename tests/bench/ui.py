"""The part `ui` of tests/bench/run: how soon a long instance list is usable in Chromium, and how it scrolls."""
import json
import os
import subprocess

import harness
from instances import add_records
from loads import begin_test, end_test

RECORDS = 5000
SCRIPT = os.path.join(harness.ROOT, "gateway", "ui", "test", "bench.js")


def measure(kind, _options):
    if kind == "lxd":
        return {}
    begin_test(kind, "ui")
    try:
        member = harness.Cluster(1)[1]
        add_records(member, False, "default", RECORDS)
        link = member.covey("ui", "--quiet").stdout.strip()
        result = json.loads(subprocess.run(["node", SCRIPT, link, str(RECORDS)], stdin=subprocess.DEVNULL,
                                           stdout=subprocess.PIPE, check=True).stdout)
        return {f"web UI: list of {RECORDS} instances usable after": (result["usableMs"] / 1000, "s", False),
                "web UI: frames while scrolling that list": (result["framesPerSecond"], "/s", True)}
    finally:
        end_test()
