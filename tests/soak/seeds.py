"""Runs the seeds of a random test, each in a process and on a test host of its own."""
import collections
import concurrent.futures
import math
import os
import pathlib
import subprocess
import sys
import tempfile
import time

import harness
import prepare

TAKEN = "steps taken: "


def add_options(parser, steps=None, steps_help=""):
    count = prepare.positive(int)
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"), help="default: random")
    parser.add_argument("--seeds", type=count, default=1, help="the number of consecutive seeds (default: 1)")
    if steps:
        parser.add_argument("--steps", type=count, default=steps, help=f"{steps_help} (default: {steps})")
    parser.add_argument("--jobs", type=count, default=4, help="seeds at a time (default: 4)")
    parser.add_argument("--minutes", type=prepare.positive(float), default=math.inf,
                        help="begin none of the remaining seeds after this time")


def run_here(function):
    """Runs the function as a scenario, and exits. The function returns the names of its steps."""
    harness.TESTS["seed"] = harness.Scenario(lambda: print(TAKEN + " ".join(function())), math.inf)
    sys.argv[1:] = ["seed"]
    harness.main()


def _run_child(seed, directory):
    """Returns the names of the steps, or None after a failure."""
    log, began = directory / f"{seed}.log", time.monotonic()
    with log.open("w") as output:
        code = subprocess.call([sys.executable, *sys.argv, "--seed", str(seed), "--seeds", "1"], stdout=output,
                               stderr=output)
    lines = log.read_text().splitlines()
    if code:
        reason = next((line for line in lines if line.startswith("AssertionError: seed")), f"exit status {code}")
        print(f"FAIL seed {seed}, see {log}\n  {reason}", flush=True)
        return None
    taken = next(line for line in lines if line.startswith(TAKEN)).removeprefix(TAKEN).split()
    print(f"ok   seed {seed}: {len(taken)} steps in {time.monotonic() - began:.0f} s", flush=True)
    return taken


def run_side_by_side(options, step_names):
    """Runs this program again for each seed, and exits."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix=f"covey-{os.path.basename(sys.argv[0])}-"))
    print(f"logs: {directory}", flush=True)
    deadline, results = time.monotonic() + options.minutes * 60, []

    def run(seed):
        if time.monotonic() < deadline:
            results.append(_run_child(seed, directory))
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(run, range(options.seed, options.seed + options.seeds)))
    counts = collections.Counter(name for taken in results for name in taken or ())
    print(", ".join(f"{name} {counts[name]}" for name in step_names))
    print(f"{counts.total()} steps in seeds that passed, {results.count(None)} of {len(results)} seeds failed")
    sys.exit(int(None in results))
