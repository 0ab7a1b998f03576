"""The property of `covey admin doctor`: it names every injected fault, and is clean again after the repair.

Each file in tests/cluster/ha/faults adds the faults of one area. A fault is a generator that injects the fault, yields
what the doctor must say, and then repairs it:

    @fault("device")
    def lost_nic(cluster):
        ...                                       # create what is needed, and break it
        yield Finding("device", "c1", "eth0", member=cluster[2], url="/1.0/instances/c1")
        ...                                       # repair it, preferably with the command that the doctor has named
        yield                                     # optional: the doctor must be clean before the code below cleans up

A fault may yield several findings at once, as a tuple, and may yield several times. Each `yield` of findings returns
the matching problems, and run_fix() runs the command that one names; a test must do so for each kind whose fix is a
command, and for each type of action. The faults of a lab share its cluster, so each must leave it as it was: all
members running, and no objects of its own. COVEY_FAULTS selects files or functions:

    COVEY_FAULTS=members,lost_nic tests/run cluster/doctor_names_faults_of_a_cluster
"""
import dataclasses
import glob
import importlib.util
import os
import time

from advised_actions import arguments
from harness import ROOT, wait_until

SECONDS = 120
FAULTS = []


@dataclasses.dataclass
class Fault:
    function: object
    checks: tuple
    lab: str
    area: str


class Finding:
    """A problem of the kind `check` whose description or fix contains all `words`. `member` and `url` are its location
    and object. With `warning=False` it is not expected among the warnings, as when there is no leader."""

    def __init__(self, check, *words, member=None, url=None, warning=True):
        self.check, self.words, self.member, self.url, self.warning = check, words, member, url, warning

    def __repr__(self):
        return f"Finding({vars(self) | {'member': self.member and self.member.name}})"

    def matches(self, problem):
        return (problem["check"] == self.check and problem["fix"]
                and all(word in f"{problem['description']} {problem['fix']}" for word in self.words)
                and (self.member is None or problem["location"] == self.member.name)
                and self.url in (None, problem["entity_url"]))


def fault(*checks, lab="cluster"):
    """Registers a fault for these kinds of conditions. doctor_property.py describes the labs."""
    def add(function):
        FAULTS.append(Fault(function, checks, lab, function.__module__.removeprefix("faults_")))
        return function
    return add


def load_faults():
    for path in sorted(glob.glob(f"{ROOT}/tests/cluster/ha/faults/*.py")):
        spec = importlib.util.spec_from_file_location(f"faults_{os.path.basename(path)[:-3]}", path)
        spec.loader.exec_module(importlib.util.module_from_spec(spec))
    return FAULTS


def advised_commands(problem, *, ends, does=None):
    """The arguments of each action of the problem, with its last resort at the end; with `does`, only of those with
    that command. `ends` has the problem's check. Both are literals, which doctor_property.py and action_types.py
    search for, to find the kinds and the types of actions that no test follows. The caller must run the commands, and
    see the condition end."""
    assert problem["check"] in ((ends,) if isinstance(ends, str) else ends), problem
    actions = sorted(problem["advice"].get("actions", ()), key=lambda one: "last_resort" in one)
    return [arguments(one) for one in actions if does in (None, one["command"])]


def run_fix(member, problem, *more, ends, does=None, stdin=None, **names):
    """Runs the last of the advised commands, with `more` arguments, and returns its result. `names` replace
    placeholders such as MEMBER."""
    words = advised_commands(problem, ends=ends, does=does)[-1]
    return member.covey(*(names.get(word, word) for word in words), *more, stdin=stdin)


def follow_fix(member, *more, ends, does=None, about="", **names):
    """Outside the labs: runs the fix of the problem that has `about` in its description, and waits for its end."""
    def listed():
        return [one for one in member.rest.get("/1.0/cluster/problems")
                if one["check"] == ends and about in one["description"]]

    def advising():
        return [one for one in listed() if advised_commands(one, ends=ends, does=does)]
    problem = wait_until(advising, SECONDS, f"the problem {ends} with the action {does}", every=0.5)[0]
    result = run_fix(member, problem, *more, ends=ends, does=does, **names)
    wait_until(lambda: not listed(), SECONDS, f"the end of the problem {ends}", every=0.5)
    return result


def follow_step(member, *, ends, does, about, naming=None):
    """Performs an action of an incident's steps, which consider more than the fix of one problem. `about` is the
    problem's object, and `naming` the action's, if that is another."""
    def find():
        actions = []
        for incident in member.rest.get("/1.0/incidents")["incidents"]:
            actions += [one for step in incident["steps"] for one in step.get("actions", ())]
            actions += incident.get("next_actions", ())
        return next((one for one in actions if one["command"] == does and (naming or about) in one.values()), None)

    def remaining():
        return [one for one in member.rest.get("/1.0/cluster/problems")
                if one["check"] == ends and one["entity_url"].endswith(f"/{about}")]
    action = wait_until(lambda: remaining() and find(), SECONDS, f"the action {does}", every=1)
    member.covey(*arguments(action), stdin="yes\n", seconds=SECONDS)
    wait_until(lambda: not remaining(), SECONDS, f"the end of the problem {ends}", every=1)


def is_about_the_test_host(problem):
    """The machine that runs the tests may lack AppArmor's tools, an ID range or disk space."""
    return (problem["check"] == "id-range" or "apparmor_parser" in problem["description"]
            or problem["check"] in ("pool", "pool-filling") and "pool default is" in problem["description"])


def _problems(cluster):
    return cluster.running()[0].rest.get("/1.0/cluster/problems")


def _warnings(cluster):
    listed = cluster.running()[0].rest.get("/1.0/warnings?recursion=1&details=true")
    return [one for one in listed if one["status"] == "new"]


def _await_findings(cluster, findings, source, what):
    def found():
        listed = source(cluster)
        matches = [next(filter(finding.matches, listed), None) for finding in findings]
        if None in matches:
            raise ValueError(listed)
        return matches
    return wait_until(found, SECONDS, f"{findings} in {what}", every=0.5)


def _expect(cluster, findings):
    problems = _await_findings(cluster, findings, _problems, "the doctor's report")
    stored = [finding for finding in findings if finding.warning]
    if stored:
        _await_findings(cluster, stored, _warnings, "the warnings")

    def counted():
        metrics = "".join(one.rest.request("GET", "/1.0/metrics").body.decode() for one in cluster.running())
        return all(f'covey_conditions{{check="{finding.check}"' in metrics for finding in stored)
    if stored:
        wait_until(counted, SECONDS, f"{stored} in the metrics", every=0.5)
    return problems


def expect_clean(cluster):
    def clean():
        for source in (_problems, _warnings):
            left = [one for one in source(cluster) if not is_about_the_test_host(one)]
            if left:
                raise ValueError(left)
        return True
    wait_until(clean, SECONDS, "no problems and no warnings", every=0.5)


def _run_fault(cluster, one):
    steps, answer, seen = one.function(cluster), None, set()
    try:
        while True:
            step = steps.send(answer)
            if step is None:
                expect_clean(cluster)
                continue
            findings = step if isinstance(step, tuple) else (step,)
            problems = _expect(cluster, findings)
            answer = problems if isinstance(step, tuple) else problems[0]
            seen |= {finding.check for finding in findings}
    except StopIteration:
        assert seen >= set(one.checks), f"{one.function.__name__} has not provoked {set(one.checks) - seen}"
    finally:
        steps.close()
    expect_clean(cluster)


def run_faults(lab, create_cluster):
    """Runs the lab's faults, one after another, on the cluster that `create_cluster` returns."""
    selected = set(filter(None, os.environ.get("COVEY_FAULTS", "").split(",")))
    faults = [one for one in load_faults()
              if one.lab == lab and (not selected or selected & {one.area, one.function.__name__})]
    assert faults, f"the lab {lab} has no such fault"
    cluster = create_cluster()
    expect_clean(cluster)
    for one in faults:
        print(f"{one.area}: {one.function.__name__}", end="", flush=True)
        began = time.monotonic()
        _run_fault(cluster, one)
        print(f" {time.monotonic() - began:.1f} s", flush=True)
