"""Runs the shards of the release check for `tests/run --release`, and records their passes in tests/suites/passed.

Without names, it runs the shards that have not passed on this commit, beginning with the oldest pass."""
import argparse
import dataclasses
import json
import math
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(HERE)
sys.path.insert(0, os.path.join(HERE, "lib"))
sys.dont_write_bytecode = True
import suites  # noqa: E402

RECORD = suites.DIRECTORY / "passed"
UNFINISHED = pathlib.Path(ROOT, "build", "shards")
NEVER = "-"
MINUTES_MAX = 80  # of a shard on a new machine with two cores
# With one of these, a pass would not show that this commit's own build passes all tests of the shard.
SHORTCUTS = ("COVEY_BUILD", "COVEY_PEER", "COVEY_PREFIX", "COVEY_SKIP_BUILD", "COVEY_SKIP_DEPS", "COVEY_TEST_PASSED")
EXCEPT_RECORD = ("--", ".", f":!{RECORD.relative_to(os.path.realpath(ROOT))}")


def git(*arguments):
    """The command's output, or None if it fails."""
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return None if done.returncode else done.stdout.strip()


def clean_commit(*options):
    """The commit that the files are equal to, or None."""
    changes = git("status", "--porcelain", *options, *EXCEPT_RECORD)
    return git("rev-parse", "--short=12", "HEAD") if changes == "" else None


def last_pass(shard):
    """The commit, the minutes and the remarks."""
    found = re.search(rf"^{shard} +(\S+) +(\S+) *(.*)$", RECORD.read_text(encoding="utf-8"), re.MULTILINE)
    return found.groups() if found else (NEVER, NEVER, "")


def record_pass(shard, commit, minutes, remarks):
    text = re.sub(rf"^({shard} +).*$", lambda line: f"{line[1]}{commit} {minutes} {remarks}".rstrip(),
                  RECORD.read_text(encoding="utf-8"), flags=re.MULTILINE)
    RECORD.write_text(text, encoding="utf-8")


def have_same_files(first, second):
    """Whether two results of clean_commit() differ at most in the record."""
    return bool(first and second) and git("diff", "--quiet", first, second, *EXCEPT_RECORD) is not None


def age(shard):
    """The number of commits since the last pass, without those that only change the record. It is infinite if the shard
    has never passed, or if that commit is not in the history."""
    commit, _, _ = last_pass(shard)
    if commit == NEVER or git("merge-base", "--is-ancestor", commit, "HEAD") is None:
        return math.inf
    return int(git("rev-list", "--count", f"{commit}..HEAD", *EXCEPT_RECORD))


def steps(shard):
    section = suites.shards()[shard]
    return ([f"tests/run --shard {shard}"] if section.takes or section.suite else []) + section.commands


@dataclasses.dataclass
class Progress:
    """What has passed of a shard so far, for --resume. The runner keeps the single tests in files of its own."""
    shard: str
    commit: str | None  # of the first attempt
    obstacle: str = ""  # why the pass cannot be recorded
    seconds: float = 0  # of all attempts
    passed_steps: list[str] = dataclasses.field(default_factory=list)
    attempt: str | None = None  # the commit of the last attempt, whatever untracked files there were
    failures: dict[str, str | None] = dataclasses.field(default_factory=dict)  # the commit of each one's last failure
    fixed: list[str] = dataclasses.field(default_factory=list)  # those that passed after a change

    @classmethod
    def begin(cls, shard, resume):
        """A new beginning remembers what has failed on the same files, so that it hides no unreliable test."""
        progress = cls(shard, clean_commit())
        if progress.file("json").exists():
            earlier = cls(**json.loads(progress.file("json").read_text(encoding="utf-8")))
            earlier.note_tests()  # the attempt may have been killed
            if resume:
                return earlier
            progress.failures = {name: commit for name, commit in earlier.failures.items()
                                 if have_same_files(commit, clean_commit("--untracked-files=no"))}
        UNFINISHED.mkdir(parents=True, exist_ok=True)
        progress.forget()
        return progress

    def file(self, ending):
        return UNFINISHED / f"{self.shard}.{ending}"

    def lines(self, ending):
        return self.file(ending).read_text(encoding="utf-8").splitlines() if self.file(ending).exists() else []

    def unfixed(self):
        """What has failed and passed on the same files. Only a recorded pass empties this list."""
        return sorted(set(self.lines("repeated")))

    def note_results(self, passed, failed):
        """Takes the names of tests or commands."""
        for name in self.failures.keys() & set(passed):
            if have_same_files(self.failures.pop(name), self.attempt):
                with self.file("repeated").open("a", encoding="utf-8") as file:
                    print(name, file=file)
            else:
                self.fixed.append(name)
        self.failures |= dict.fromkeys(failed, self.attempt)

    def note_tests(self):
        self.note_results(*([line.split()[1] for line in self.lines(ending)] for ending in ("tests", "failed")))
        self.save()
        self.file("failed").unlink(missing_ok=True)

    def remarks(self, last_commit):
        remarks = [] if have_same_files(self.commit, last_commit) else [f"began on {self.commit}"]
        for kind, names in ("passed after a change", self.fixed), ("passed only when repeated", self.unfixed()):
            if names:
                remarks.append(f"{kind}: {', '.join(sorted(names))}")
        return "; ".join(remarks)

    def save(self):
        self.file("json").write_text(json.dumps(dataclasses.asdict(self)), encoding="utf-8")

    def forget(self):
        for ending in "json", "tests", "failed":
            self.file(ending).unlink(missing_ok=True)


def run_step(step, **variables):
    print(f"== {step}", flush=True)
    try:
        process = subprocess.Popen(shlex.split(step), cwd=ROOT, stdin=subprocess.DEVNULL, env=os.environ | variables)
    except OSError as error:
        print(f"cannot run {step}: {error}", flush=True)
        return False
    try:
        return process.wait() == 0
    finally:  # after an interruption, the step removes what its tests have left
        process.terminate()
        process.wait()


def find_obstacle(commit):
    """Why an attempt that began on this commit proves nothing about it, or ""."""
    shortcuts = [name for name in SHORTCUTS if os.environ.get(name)]
    if shortcuts:
        return f"the environment set {', '.join(shortcuts)}"
    return "" if commit is not None and commit == clean_commit() else "the files were not those of one commit"


def run_and_note(step, progress):
    began = time.monotonic()
    try:
        if step.startswith("tests/run --shard"):
            return run_step(step, COVEY_TEST_PASSED=str(progress.file("tests")),
                            COVEY_TEST_FAILED=str(progress.file("failed")))
        passed = run_step(step)
        progress.note_results([step] if passed else [], [] if passed else [step])
        return passed
    finally:
        progress.seconds += time.monotonic() - began
        progress.note_tests()


def run_steps(progress):
    """Runs the steps that have not passed yet, and returns those that fail."""
    commit, failed = clean_commit(), []
    progress.attempt = clean_commit("--untracked-files=no")
    progress.obstacle = progress.obstacle or find_obstacle(commit)
    progress.save()
    for step in [one for one in steps(progress.shard) if one not in progress.passed_steps]:
        (progress.passed_steps if run_and_note(step, progress) else failed).append(step)
        progress.obstacle = progress.obstacle or find_obstacle(commit)
        progress.save()
    return failed


def run_shard(shard, resume):
    """Returns the steps that have failed."""
    began, progress = time.monotonic(), Progress.begin(shard, resume)
    if not os.environ.get("COVEY_SKIP_DEPS") and not run_step("deploy/deps release"):
        return ["deploy/deps release"]
    progress.seconds += time.monotonic() - began
    failed = run_steps(progress)
    minutes = math.ceil(progress.seconds / 60)
    print(f"== {shard} {'FAILED' if failed else 'passed'} after {minutes} minutes")
    for name in progress.unfixed():
        print(f"{name} has failed and passed on the same files. That is a defect of the test or of covey; find it.")
    if minutes > MINUTES_MAX:
        print(f"A shard should end within {MINUTES_MAX} minutes. Split {shard} in tests/suites/shards.")
    if failed:
        print(f"Commit a fix, and repeat only what has failed with: tests/run --release --resume {shard}")
        return failed
    if progress.obstacle:
        print(f"The pass is not recorded, because {progress.obstacle}.")
    else:
        record_pass(shard, clean_commit(), minutes, progress.remarks(clean_commit()))
        progress.file("repeated").unlink(missing_ok=True)
    progress.forget()
    return []


def print_table():
    width = max(map(len, suites.shards()))
    print(f"{'SHARD':{width}}  LAST PASS     MINUTES  COMMITS SINCE  REMARKS")
    for shard in suites.shards():
        commit, minutes, remarks = last_pass(shard)
        since = age(shard)
        row = f"{shard:{width}}  {commit:12}  {minutes:>7}  {NEVER if since == math.inf else since:>13}  {remarks}"
        print(row.rstrip())


def main():
    parser = argparse.ArgumentParser(prog="tests/run --release", description=__doc__)
    parser.add_argument("shards", nargs="*", metavar="SHARD", help=f"one of {', '.join(suites.shards())}")
    parser.add_argument("--list", action="store_true", help="only print the last passes, or the named shards' steps")
    parser.add_argument("--resume", action="store_true", help="skip what has passed in a failed or interrupted run")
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
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    wanted = list(dict.fromkeys(options.shards or suites.shards()))
    due = wanted
    if not options.shards:
        is_clean = clean_commit() is not None
        due = sorted((shard for shard in wanted if age(shard) > 0 or not is_clean), key=age, reverse=True)
    failures = {shard: failed for shard in due if (failed := run_shard(shard, options.resume))}
    print()
    print_table()
    for shard, failed in failures.items():
        print(f"failed: {shard}: {'; '.join(failed)}")
    print(f"{len(wanted) - len(failures)} passed, {len(failures)} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
