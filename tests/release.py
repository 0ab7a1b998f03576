"""Runs every check before a release, and prints one table. `tests/run --release` calls this program.

The steps and tests that have passed are recorded under build/release-checks for the current contents of the tree, so a
second run continues with those that failed or did not run.
"""
import hashlib
import os
import pathlib
import subprocess
import sys
import time

from runner import ROOT, WORLDS

EARLIER_RELEASES = ("a77fa768", "1b0d9a53")
STEPS = ["tests/run lint/", "tests/run", "tests/run --slow", "tests/run --long",
         *(f"tests/run --world {world}" for world in WORLDS), "tests/run --vm",
         *(f"tests/upgrade/run {commit}" for commit in EARLIER_RELEASES),
         *(f"tests/portability/{name}" for name in ("current-grpc", "archive", "arm64"))]


def record_directory():
    state = subprocess.run("git rev-parse HEAD^{tree} && git diff --binary HEAD && "
                           "git ls-files --others --exclude-standard | git hash-object --stdin-paths",
                           shell=True, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    return pathlib.Path(ROOT, "build", "release-checks", hashlib.sha256(state).hexdigest()[:16])


def run_step(step, directory):
    """Returns whether the step passed, and its duration in seconds."""
    record = directory / step.replace("/", "-").replace(" ", "_")
    if record.exists():
        return True, float(record.read_text())
    print(f"== {step}", flush=True)
    started = time.monotonic()
    environment = dict(os.environ, COVEY_TEST_PASSED=str(directory / "tests"))
    passed = subprocess.run(step.split(), cwd=ROOT, env=environment, check=False).returncode == 0
    seconds = time.monotonic() - started
    if passed:
        record.write_text(f"{seconds}\n")
    return passed, seconds


def main():
    directory = record_directory()
    directory.mkdir(parents=True, exist_ok=True)
    results = {step: run_step(step, directory) for step in STEPS}
    width = max(map(len, STEPS))
    print(f"\n{'STEP':{width}}  RESULT  MINUTES")
    for step, (passed, seconds) in results.items():
        print(f"{step:{width}}  {'passed' if passed else 'FAILED'}  {seconds / 60:7.1f}")
    failed = sum(not passed for passed, _ in results.values())
    print(f"{len(results) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
