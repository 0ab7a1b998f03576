"""Finished operations with their typed fields, and the calls that wait for an operation or an instance."""
import concurrent.futures
import os
import uuid

from clock import Clock
from grants import holder
from harness import Cluster, main, needs_covey, refused, test, wait_until
from typed_api import Api, fails, unpack

SECONDS = 60
HISTORY_BYTES = 16 << 20
INSTANCE = {"source": {"type": "none"}}


def listed(member):
    return [url for urls in member.rest.get("/1.0/operations?all-projects=true").values() for url in urls]


def fetch(api, operation):
    return api.call("Operations/GetOperation", id=operation.id)


def end_operations(api):
    """Returns a creation, a failure, a command, and a failure with remedies."""
    created = api.wait(api.call("Instances/CreateInstance", **INSTANCE))
    assert created.done and not created.HasField("error"), created
    name = api.call("Instances/GetInstance", name=created.result.instance).name
    failed = api.wait(api.call("Instances/UpdateInstanceState", name=name, action="start"))  # it has no files
    assert failed.done and failed.error.code != 0 and failed.error.message == failed.err, failed
    assert unpack(failed.error.details[0]).reason, failed
    api.call("Instances/LaunchInstance", name="c1", image="busybox")
    command = api.wait(api.call("Instances/ExecInstance", name="c1", command=["sh", "-c", "echo hi; exit 3"],
                                record_output=True))
    assert command.result.exit_status == 3, command
    log = api.stream("Instances/GetInstanceLog", [{"name": "c1", "file": command.result.stdout_log}])
    assert b"".join(part.data for part in log) == b"hi\n"
    api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="freeze"))
    frozen = api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="stop", timeout=SECONDS))
    assert frozen.refusal.remedies, frozen
    api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="unfreeze"))
    return [created, failed, command, frozen]


@test(240, cost="long")
def finished_operations_are_kept():
    needs_covey("LXD forgets an operation after five seconds")
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    cluster = Cluster(3)
    cluster.import_image()
    member = cluster[1] if cluster.single else cluster.followers()[0]
    api, request_id = Api(member), str(uuid.uuid4())
    member.rest.post("/1.0/projects", {"name": "other"})
    viewer = Api(member, holder(member, "viewer", {"default": "viewer"}).base)
    outsider = Api(member, holder(member, "outsider", {"other": "admin"}).base)
    retried = api.wait(api.call("Instances/CreateInstance", request_id=request_id, name="once", **INSTANCE))
    ended = end_operations(api)
    secret = api.call("Instances/ExecInstance", name="c1", command=["echo", "hunter2"], wait_for_websocket=True)
    api.call("Operations/CancelOperation", id=secret.id)
    assert api.wait(secret).error.code == 1
    wait_until(lambda: not listed(member), SECONDS, "an empty list of operations")
    if not cluster.single:
        wait_until(lambda: cluster.role_counts()[0] == 3, SECONDS, "three voters")
        cluster.leader().kill()
        cluster.leader()
    for operation in ended:
        for kept in (fetch(api, operation), api.wait(operation)):
            assert (kept.status, kept.error, kept.result) == (operation.status, operation.error, operation.result), kept
            assert kept.refusal == operation.refusal, kept
        fails("NOT_FOUND", "", fetch, outsider, operation)
    assert "hunter2" not in str(fetch(api, secret))
    shown = fetch(viewer, ended[2]).result
    assert (shown.exit_status, shown.stdout_log) == (3, ""), shown
    document = member.rest.get(f"/1.0/operations/{ended[1].id}")
    assert document["err"] == ended[1].err and not {"done", "error", "result"} & set(document), document
    refused(400, "Only running", member.rest.delete, f"/1.0/operations/{ended[1].id}")
    assert api.call("Instances/CreateInstance", request_id=request_id, name="once", **INSTANCE).id == retried.id
    assert not any(operation.id in url for operation in ended for url in listed(member))

    clock.next_hour(minute=18)
    assert fetch(api, retried).done
    clock.set(30)
    fails("NOT_FOUND", "", fetch, api, retried)


@test(120, cost="long")
def operation_history_is_bounded():
    needs_covey("LXD forgets an operation after five seconds")
    member = Cluster(1)[1]
    api = Api(member)
    old = api.wait(api.call("Instances/CreateInstance", **INSTANCE))
    member.admin("sql", "global", f"INSERT INTO operations_history SELECT max(position) + {HISTORY_BYTES}, 'large', "
                 "NULL, max(ended_at), x'', NULL FROM operations_history")
    new = api.wait(api.call("Instances/CreateInstance", **INSTANCE))
    wait_until(lambda: not listed(member), SECONDS, "an empty list of operations")
    fails("NOT_FOUND", "", fetch, api, old)
    assert fetch(api, new).done


@test(120, cost="long")
def request_id_lasts_as_long_as_its_operation():
    needs_covey("LXD has no request IDs")
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    cluster = Cluster(1)
    cluster.import_image()
    member, api = cluster[1], Api(cluster[1])
    api.call("Instances/LaunchInstance", name="c1", image="busybox")
    request = {"name": "c1", "command": ["sleep", "600"]}
    first = api.call("Instances/ExecInstance", **request)

    def repeat_at(minute):
        """Request IDs expire by a clock that no test can shift. A new ID is as unknown as an expired one."""
        clock.set(minute)
        unknown = str(uuid.uuid4())
        for table in ("operations", "operations_history"):
            member.admin("sql", "global", f"UPDATE {table} SET request_key = '{unknown}' || substr(request_key, 37)"
                         f" WHERE uuid = '{first.id}'")
        return api.call("Instances/ExecInstance", request_id=unknown, **request)

    assert repeat_at(35).id == first.id
    api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="stop", force=True))
    api.wait(first)
    wait_until(lambda: not listed(member), SECONDS, "an empty list of operations")
    assert repeat_at(44).id == first.id
    fails("FAILED_PRECONDITION", "not running", repeat_at, 46)


def check_launch(api, other, fingerprint):
    request_id = str(uuid.uuid4())
    request = {"request_id": request_id, "image": fingerprint[:12], "config": {"user.a": "b"}}
    first = api.call("Instances/LaunchInstance", **request)
    assert (first.status, first.config["user.a"]) == ("Running", "b"), first
    again = other.call("Instances/LaunchInstance", **request)
    assert again.name == first.name and len(api.call("Instances/ListInstances").urls) == 1
    fails("ALREADY_EXISTS", "", api.call, "Instances/LaunchInstance", name=first.name, image="busybox")
    fails("NOT_FOUND", "", api.call, "Instances/LaunchInstance", image="absent")
    fails("PERMISSION_DENIED", "", api.call, "Instances/LaunchInstance", image="busybox", project="absent")
    fails("INVALID_ARGUMENT", "image must be", api.call, "Instances/LaunchInstance")
    fails("INVALID_ARGUMENT", "type must be", api.call, "Instances/LaunchInstance", image="busybox", type=99)
    return first


def check_wait(api, name):
    assert api.call("Instances/WaitInstance", name=name).pid > 0
    for condition, text in (("ADDRESS", "no global IP address"), ("ANNOUNCED", "not announced")):
        fails("DEADLINE_EXCEEDED", text, api.call, "Instances/WaitInstance", name=name, timeout_seconds=1,
              condition=f"INSTANCE_CONDITION_{condition}")
    fails("NOT_FOUND", "", api.call, "Instances/WaitInstance", name="absent")
    fails("INVALID_ARGUMENT", "timeout_seconds", api.call, "Instances/WaitInstance", name=name, timeout_seconds=-1)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        stopped = pool.submit(api.call, "Instances/WaitInstance", name=name, condition="INSTANCE_CONDITION_STOPPED")
        fails("DEADLINE_EXCEEDED", "has not stopped", api.call, "Instances/WaitInstance", name=name, timeout_seconds=1,
              condition="INSTANCE_CONDITION_STOPPED")
        assert not stopped.done()
        api.wait(api.call("Instances/UpdateInstanceState", name=name, action="stop", force=True))
        assert stopped.result().status == "Stopped"


@test(240, cost="long")
def launch_move_and_wait():
    needs_covey("LXD has no gRPC")
    cluster = Cluster(2)
    fingerprint = cluster.import_image()
    members = list(cluster)
    alice = holder(members[0], "alice", {"default": "operator"})
    api = Api(members[-1], alice.base)
    instance = check_launch(api, Api(members[0], alice.base), fingerprint)
    name = instance.name
    fails("INVALID_ARGUMENT", "needs target", api.call, "Instances/MoveInstance", name=name)
    plan = api.call("Instances/CreateInstance", dry_run=True, **INSTANCE)
    assert plan.done and unpack(plan.result.report).member, plan
    if not cluster.single:
        target = next(member.name for member in members if member.name != instance.location)
        fails("FAILED_PRECONDITION", "set the field restart", api.call, "Instances/MoveInstance", name=name,
              target=target)
        moved = api.call("Instances/MoveInstance", name=name, target=target, new_name="moved", restart=True)
        assert (moved.name, moved.location, moved.status) == ("moved", target, "Running"), moved
        name = moved.name
    check_wait(api, name)


main()
