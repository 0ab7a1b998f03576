"""The sequential model of an instance. Each name is created at most once."""
import typing

from linearizable import search
from record import OK, Anomaly

READS = ("read", "count-snapshots", "read-file")
WITNESSES_MAX = 12


class State(typing.NamedTuple):
    exists: bool = False
    tentative: bool = False  # the creation may still fail, which removes the instance again
    running: bool = False
    member: str = ""
    description: str = ""
    snapshots: int = 0
    file: bool = False


def _matches(state, operation):
    result = operation.result
    if operation.action == "count-snapshots":
        return result == state.snapshots
    if operation.action == "read-file":
        return result == state.file
    # Other statuses, such as "Error" for an instance whose member is offline, claim nothing.
    wrong_status = "Stopped" if state.running else "Running"
    return (result["status"] != wrong_status and result["location"] == state.member
            and result["description"] == state.description)


def step(state, operation):
    action = operation.action
    if action in READS:
        if operation.result is None:
            return State() if state.tentative or not state.exists else None
        return state if state.exists and _matches(state, operation) else None
    if action == "create":
        return State(exists=True, tentative=operation.outcome != OK, member=operation.argument)
    if not state.exists:
        return None
    if action == "delete":
        return State()
    changes = {"start": {"running": True}, "stop": {"running": False}, "move": {"member": operation.argument},
               "describe": {"description": operation.argument}, "snapshot": {"snapshots": state.snapshots + 1},
               "push-file": {"file": True}}
    return state._replace(tentative=False, **changes[action])


def check_instance(operations):
    operations = [one for one in operations if one.outcome == OK or one.action not in READS]
    stuck = search(operations, State(), step)
    if stuck is None:
        return []
    before = [one for one in operations if one.start <= stuck.end]
    writes = [one for one in before if one.action not in READS]
    return [Anomaly("life cycle", f"no order of the operations explains {stuck}", writes + before[-WITNESSES_MAX:])]
