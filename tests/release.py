"""Runs the shards of the release check for `tests/run --release`, and records their passes in tests/suites/passed.

Without names, it runs the shards that have not passed on this commit, beginning with the oldest pass."""
import argparse
import math
import os
import re
import shlex
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(HERE)
sys.path.insert(0, os.path.join(HERE, "lib"))
sys.dont_write_bytecode = True
import suites  # noqa: E402

RECORD = suites.DIRECTORY / "passed"
NEVER = "-"
MINUTES_MAX = 80  # of a shard on a new machine with two cores
# With one of these, a pass would not show that this commit's own build passes all tests of the shard.
SHORTCUTS = ("COVEY_BUILD", "COVEY_PEER", "COVEY_PREFIX", "COVEY_SKIP_BUILD", "COVEY_SKIP_DEPS", "COVEY_TEST_PASSED")
EXCEPT_RECORD = ("--", ".", f":!{RECORD.relative_to(os.path.realpath(ROOT))}")


def git(*arguments):
    """The command's output, or None if it fails."""
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return None if done.returncode else done.stdout.strip()


def clean_commit():
    """The commit that the files are equal to, or None."""
    return git("rev-parse", "--short=12", "HEAD") if git("status", "--porcelain", *EXCEPT_RECORD) == "" else None


def last_pass(shard):
    """The commit and the minutes."""
    found = re.search(rf"^{shard} +(\S+) +(\S+)$", RECORD.read_text(encoding="utf-8"), re.MULTILINE)
    return found.groups() if found else (NEVER, NEVER)


def record_pass(shard, commit, minutes):
    text = re.sub(rf"^({shard} +).*$", rf"\g<1>{commit} {minutes}", RECORD.read_text(encoding="utf-8"),
                  flags=re.MULTILINE)
    RECORD.write_text(text, encoding="utf-8")


def age(shard):
    """The number of commits since the last pass, without those that only change the record. It is infinite if the shard
    has never passed, or if that commit is not in the history."""
    commit, _ = last_pass(shard)
    if commit == NEVER or git("merge-base", "--is-ancestor", commit, "HEAD") is None:
        return math.inf
    return int(git("rev-list", "--count", f"{commit}..HEAD", *EXCEPT_RECORD))


def steps(shard):
    section = suites.shards()[shard]
    return ([f"tests/run --shard {shard}"] if section.patterns else []) + section.commands


def run_step(step):
    print(f"== {step}", flush=True)
    try:
        return subprocess.run(shlex.split(step), cwd=ROOT, stdin=subprocess.DEVNULL, check=False).returncode == 0
    except OSError as error:
        print(f"cannot run {step}: {error}", flush=True)
        return False


def run_shard(shard):
    """Returns the steps that have failed."""
    began, commit = time.monotonic(), clean_commit()
    if not os.environ.get("COVEY_SKIP_DEPS") and not run_step("deploy/deps release"):
        return ["deploy/deps release"]
    failed = [step for step in steps(shard) if not run_step(step)]
    minutes = math.ceil((time.monotonic() - began) / 60)
    print(f"== {shard} {'FAILED' if failed else 'passed'} after {minutes} minutes")
    if minutes > MINUTES_MAX:
        print(f"A shard should end within {MINUTES_MAX} minutes. Split {shard} in tests/suites/shards.")
    if failed:
        return failed
    shortcuts = [name for name in SHORTCUTS if os.environ.get(name)]
    if shortcuts:
        print(f"The pass is not recorded, because the environment sets {', '.join(shortcuts)}.")
    elif commit is None or commit != clean_commit():
        print("The pass is not recorded, because the files were not those of one commit throughout the run.")
    else:
        record_pass(shard, commit, minutes)
    return []


def print_table():
    width = max(map(len, suites.shards()))
    print(f"{'SHARD':{width}}  LAST PASS     MINUTES  COMMITS SINCE")
    for shard in suites.shards():
        commit, minutes = last_pass(shard)
        since = age(shard)
        print(f"{shard:{width}}  {commit:12}  {minutes:>7}  {NEVER if since == math.inf else since:>13}")


def main():
    parser = argparse.ArgumentParser(prog="tests/run --release", description=__doc__)
    parser.add_argument("shards", nargs="*", metavar="SHARD", help=f"one of {', '.join(suites.shards())}")
    parser.add_argument("--list", action="store_true", help="only print the last passes, or the named shards' steps")
    options = parser.parse_intermixed_args()
    for shard in options.shards:
        if shard not in suites.shards():
            parser.error(f"there is no shard {shard}; the shards are {', '.join(suites.shards())}")
    if options.list:
        for shard in options.shards:
            print(*steps(shard), sep="\n")
        if not options.shards:
            print_table()
        return 0
    if os.geteuid() != 0:
        sys.exit("tests/run --release: must be run as root")
    wanted = list(dict.fromkeys(options.shards or suites.shards()))
    due = wanted
    if not options.shards:
        is_clean = clean_commit() is not None
        due = sorted((shard for shard in wanted if age(shard) > 0 or not is_clean), key=age, reverse=True)
    failures = {shard: failed for shard in due if (failed := run_shard(shard))}
    print()
    print_table()
    for shard, failed in failures.items():
        print(f"failed: {shard}: {'; '.join(failed)}")
    print(f"{len(wanted) - len(failures)} passed, {len(failures)} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
