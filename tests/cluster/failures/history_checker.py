"""The checker of tests/history, on synthetic histories. No daemon runs."""
import dataclasses
import os
import random
import sys

import harness
from harness import ROOT, main, test

sys.path.insert(0, os.path.join(ROOT, "tests", "history"))
import checker  # noqa: E402
import record  # noqa: E402
from linearizable import check_register, check_set, search  # noqa: E402
from record import OK, REFUSED, UNKNOWN, Operation  # noqa: E402

RANDOM_HISTORIES = 3000
KINDS = {"r": "register", "s": "set", "c": "instance"}


def sequence(name, *steps):
    """Operations on one object that do not overlap. A step is (action, argument or result[, outcome[, ETag]])."""
    history = []
    for index, (action, value, *rest) in enumerate(steps):
        field = "result" if action.startswith(("read", "count")) else "argument"
        history.append(Operation(KINDS[name], name, action, start=10 * index, end=10 * index + 5,
                                 **{field: value}, **dict(zip(("outcome", "etag"), rest))))
    return history


def events(action, *names, stream=1, received=7):
    return [Operation("event", name, action, stream, end=received) for name in names]


def seen(status, location="a", description=""):
    return "read", {"status": status, "location": location, "description": description}


CREATE, GONE = ("create", "a"), ("read", None)
ADDS = sequence("s", ("add", "e1"), ("add", "e2"), ("add", "e3"))
VALID = [
    sequence("r", ("write", 1), ("write", 2, UNKNOWN), ("read", 1), ("read", 2)),
    sequence("r", ("write", 1), ("cas", [1, 2], UNKNOWN), ("cas", [1, 3]), ("read", 3)),
    sequence("r", ("write", 1), ("cas", [1, 2], UNKNOWN), ("cas", [2, 3], UNKNOWN), ("read", 3)),
    sequence("s", ("add", 1, UNKNOWN), ("add", 2, UNKNOWN), ("add", 3, REFUSED), ("read", []), ("read", [2])),
    sequence("c", ("create", "a", UNKNOWN), seen("Stopped"), GONE),
    sequence("c", CREATE, ("start", None, UNKNOWN), seen("Stopped"), seen("Error"), seen("Running"), ("stop", None),
             ("snapshot", None), ("move", "b"), seen("Stopped", "b"), ("count-snapshots", 1), ("delete", None), GONE),
    ADDS + events("profile-created", "e1", "e2", "e3"),
    ADDS + events("profile-created", "e1") + events("profile-created", "e3", stream=2, received=27),
]
INVALID = [
    ("stale", sequence("r", ("write", 1), ("write", 2), ("read", 1))),
    ("stale", sequence("r", ("write", 1), ("cas", [1, 2]), ("read", 1))),
    ("stale", sequence("r", ("write", 1), ("write", 2, UNKNOWN), ("read", 2), ("read", 1))),
    ("stale", sequence("r", ("write", 1, UNKNOWN), ("read", 1), ("write", 2), ("read", 1))),  # applied twice
    ("stale", sequence("r", ("write", 1), ("read", 1, OK, "one"), ("write", 2), ("cas", [2, 3], REFUSED, "one"))),
    ("lost", sequence("r", ("write", 1), ("cas", [1, 2]), ("cas", [1, 3]))),
    ("lost", sequence("r", ("write", 1), ("write", 2), ("cas", [1, 3]))),
    ("refused", sequence("r", ("write", 1), ("cas", [1, 2], REFUSED), ("read", 2))),
    ("phantom", sequence("r", ("write", 1), ("read", None))),
    ("reordered", sequence("r", ("read", 1), ("write", 1))),
    ("reordered", sequence("r", ("cas", [1, 2]), ("cas", [2, 1]))),
    ("stale", sequence("s", ("add", 1), ("read", []), ("read", [1]))),
    ("lost", sequence("s", ("add", 1), ("add", 2), ("read", [2]))),
    ("lost", sequence("s", ("add", 1, UNKNOWN), ("read", [1]), ("read", []))),
    ("twice", sequence("s", ("add", 1), ("read", [1, 1]))),
    ("refused", sequence("s", ("add", 1, REFUSED), ("read", [1]))),
    ("phantom", sequence("s", ("read", [1]))),
    ("reordered", sequence("s", ("add", 1, UNKNOWN), ("add", 2, UNKNOWN), ("read", [1]), ("read", [2]),
                           ("read", [1, 2]))),
    ("life cycle", sequence("c", CREATE, GONE)),
    ("life cycle", sequence("c", ("create", "a", REFUSED), seen("Stopped"))),
    ("life cycle", sequence("c", ("create", "a", UNKNOWN), ("start", None), GONE)),
    ("life cycle", sequence("c", CREATE, ("delete", None), seen("Stopped"))),
    ("life cycle", sequence("c", CREATE, ("start", None), seen("Stopped"))),
    ("life cycle", sequence("c", CREATE, ("start", None, UNKNOWN), seen("Running"), ("stop", None), seen("Running"))),
    ("life cycle", sequence("c", CREATE, ("snapshot", None, UNKNOWN), ("count-snapshots", 2))),
    ("life cycle", sequence("c", CREATE, ("describe", "new"), seen("Stopped"))),
    ("life cycle", sequence("c", CREATE, ("move", "b"), seen("Stopped"))),
    ("life cycle", sequence("c", CREATE, ("push-file", None), ("move", "b"), ("read-file", False))),
    ("twice", ADDS + events("profile-created", "e1", "e1")),
    ("twice", sequence("c", CREATE, ("start", None)) + events("instance-started", "c", "c")),
    ("phantom", events("instance-deleted", "c")),
    ("lost", ADDS + events("profile-created", "e1", "e3")),
]


def saved_and_loaded(history):
    recorder = record.Recorder(os.path.join(harness.CURRENT.dir, "history.jsonl"))
    for operation in history:
        recorder.now = lambda: operation.end
        recorder.finish(operation)
    return record.load(recorder.path)


@test(60)
def history_checker_names_anomalies():
    for expected, history in [(None, one) for one in VALID] + INVALID:
        anomalies = checker.check_safety(saved_and_loaded(history))
        assert {one.kind for one in anomalies} == {expected} - {None}, \
            "\n".join([f"expected {expected}", *map(str, history), checker.describe(anomalies)])


@test(60)
def history_checker_requires_work():
    """A history without anomalies still fails if it lacks successful operations or a fault."""
    work = [Operation(kind, "x", action, start=2, end=3, member=member, protocol=protocol)
            for kind, actions in checker.ACTIONS.items() for action in actions
            for member in ("a", "b") for protocol in checker.PROTOCOLS]
    rest = [Operation("fault", "kill", "schedule"), Operation("fault", "kill", "apply", start=1, end=4),
            *events("profile-created", "e1", "e2")]

    def complaints(history):
        return "\n".join(map(str, checker.check_evidence(history)))

    def failing(**fields):
        return [dataclasses.replace(one, outcome=UNKNOWN) if fields.items() <= vars(one).items() else one
                for one in work] + rest
    assert complaints(work + rest) == ""
    for text, history in [
            ("not applied: pause was scheduled 1 times", work + rest + [Operation("fault", "pause", "schedule")]),
            ("not applied: kill was scheduled 2 times", work + rest + rest[:1]),
            ("not applied: no fault", work + rest[2:]),
            ("too few: events", work + rest[:2]),
            ("too few: operations:", work + rest + [Operation("fault", "kill", "apply", end=60 * 10 ** 9)]),
            ("too few: operations during faults", [dataclasses.replace(one, end=5) for one in work] + rest),
            ("too few: register cas", failing(action="cas")),
            ("too few: instance grpc", failing(kind="instance", protocol="grpc")),
            ("too few: b rest", failing(member="b", protocol="rest"))]:
        assert text in complaints(history), (text, complaints(history))


def register_step(value, operation):
    if operation.action == "read":
        return value if operation.result == value else None
    if operation.action == "write":
        return operation.argument
    return operation.argument[1] if operation.argument[0] == value else None


def set_step(elements, operation):
    if operation.action == "read":
        return elements if set(operation.result) == elements else None
    return elements | {operation.argument}


def brute_force(waiting, state, step):
    """The definition of linearizability: tries every order of the acknowledged operations and any of the unknown."""
    acknowledged = [one for one in waiting if one.outcome == OK]
    for one in waiting:
        if one.outcome != REFUSED and all(other.end >= one.start for other in acknowledged):
            after = step(state, one)
            if after is not None and brute_force([other for other in waiting if other is not one], after, step):
                return True
    return not acknowledged


def random_history(generator, kind, initial, step):
    """Operations of a correct object, a few of which use another of its states or have the wrong time."""
    history, states = [], [initial]
    for number in range(1, generator.randint(3, 9)):
        state = states[-1] if generator.random() < 0.75 else generator.choice(states)
        action = generator.choice(checker.ACTIONS[kind]) if history or kind == "set" else "write"
        moment = 2 * number if generator.random() < 0.9 else generator.randrange(16)
        one = Operation(kind, "x", action, start=moment - generator.randrange(5), end=moment + generator.randrange(5))
        if action == "read":
            one.result = sorted(state ^ {1} if generator.random() < 0.1 else state) if kind == "set" else state
        else:
            one.argument = [state, number] if action == "cas" else number
            one.outcome = generator.choices((OK, UNKNOWN, REFUSED), (6, 3, 1))[0]
            if generator.random() < {OK: 0.95, UNKNOWN: 0.6, REFUSED: 0.2}[one.outcome] or not history:
                # A register has no value before its first write.
                states = [*states, step(state, one)] if state != 0 else [number]
        history.append(one)
    return history


@test(120)
def history_checker_agrees_with_brute_force():
    generator = random.Random(int(os.environ.get("COVEY_SEED", 1)))
    for kind, check, initial, step in (("register", check_register, 0, register_step),
                                       ("set", check_set, frozenset(), set_step)):
        valid = 0
        for _ in range(RANDOM_HISTORIES):
            history = random_history(generator, kind, initial, step)
            expected = brute_force(history, initial, step)
            verdicts = not check(history), search(history, initial, step) is None
            assert verdicts == (expected, expected), "\n".join([f"{verdicts}, not {expected}", *map(str, history)])
            valid += expected
        print(f"{kind}: {valid} of {RANDOM_HISTORIES} histories are linearizable")
        assert 0.15 < valid / RANDOM_HISTORIES < 0.85


main()
