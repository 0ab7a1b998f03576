"""Instances.StopInstance and DestroyInstance."""
import concurrent.futures
import uuid

from grants import holder
from harness import Cluster, main, needs_covey, test, wait_until
from typed_api import Api, fails

STOP, DESTROY = "Instances/StopInstance", "Instances/DestroyInstance"
TEAM = {"project": "team"}


def launch(api, name, **fields):
    return api.call("Instances/LaunchInstance", name=name, image="busybox", **TEAM, **fields)


def statuses(api):
    return {one.name: one.status for one in api.call("Instances/ListInstances", recursion=1, **TEAM).instances}


def check_refusals(api, viewer):
    for method in STOP, DESTROY:
        fails("INVALID_ARGUMENT", "name must be", api.call, method, **TEAM)
        fails("NOT_FOUND", "not found", api.call, method, name="absent", **TEAM)
        fails("PERMISSION_DENIED", "", api.call, method, name="c1")
        fails("PERMISSION_DENIED", "", viewer.call, method, name="c1", **TEAM)
    for seconds in -1, 86401:
        fails("INVALID_ARGUMENT", "timeout_seconds", api.call, STOP, name="c1", timeout_seconds=seconds, **TEAM)
    fails("INVALID_ARGUMENT", "both force and stateful", api.call, STOP, name="c1", force=True, stateful=True, **TEAM)
    assert statuses(api) == {"c1": "Running"}


def check_stop(api, other):
    request = {"request_id": str(uuid.uuid4()), "name": "c1", "force": True} | TEAM
    assert api.call(STOP, **request).status == "Stopped"
    assert api.call(STOP, name="c1", **TEAM).status == "Stopped"
    api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="start", **TEAM))
    assert other.call(STOP, **request).status == "Running", "the retry has stopped the instance again"
    assert api.call(STOP, name="c1", **TEAM).status == "Stopped"
    api.call(DESTROY, name="c1", **TEAM)
    launch(api, "brief", ephemeral=True)
    assert api.call(STOP, name="brief", force=True, **TEAM).status == "Stopped"
    assert not statuses(api)


def check_frozen(member, api):
    launch(api, "cold")
    member.covey("pause", "cold", "--project", "team")
    fails("FAILED_PRECONDITION", "frozen", api.call, STOP, name="cold", **TEAM)
    assert api.call(STOP, name="cold", force=True, **TEAM).status == "Stopped"
    for _ in range(10):  # the start is still under way
        api.call("Instances/UpdateInstanceState", name="cold", action="start", **TEAM)
        api.call(DESTROY, name="cold", **TEAM)
        member.covey("init", "busybox", "cold", "--project", "team")
    api.call(DESTROY, name="cold", **TEAM)


def check_during_launch(api, other):
    """Each request comes as soon as the instance is listed."""
    def wait():
        fails("DEADLINE_EXCEEDED", "", other.call, "Instances/WaitInstance", name="new", timeout_seconds=1,
              condition="INSTANCE_CONDITION_STOPPED", **TEAM)
    for request, expected in 3 * [(lambda: other.call(STOP, name="new", force=True, **TEAM), {"new": "Stopped"}),
                                  (wait, {"new": "Running"}), (lambda: other.call(DESTROY, name="new", **TEAM), {})]:
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            launched = pool.submit(launch, api, "new")
            wait_until(lambda: launched.done() or statuses(other), 60, "the new instance", every=0.001)
            request()
        assert statuses(api) == expected
        if expected:
            launched.result()
            api.call(DESTROY, name="new", **TEAM)


def check_timeout(member, api):
    """The shell that stands in for init ignores the signal."""
    member.covey("init", "busybox", "deaf", "--project", "team", "-c", "raw.lxc=lxc.init.cmd=/bin/sleep 600")
    member.covey("start", "deaf", "--project", "team")
    fails("ABORTED", "", api.call, STOP, name="deaf", timeout_seconds=1, **TEAM)
    assert statuses(api) == {"deaf": "Running"}
    api.call(DESTROY, name="deaf", **TEAM)


def check_destroy(member, api, other, ephemeral):
    launch(api, "c1", ephemeral=ephemeral, config={"security.protection.delete": "true"})
    request = {"request_id": str(uuid.uuid4()), "name": "c1"} | TEAM
    fails("FAILED_PRECONDITION", "security.protection.delete=false", api.call, DESTROY, **request)
    assert statuses(api) == {"c1": "Running"}
    member.covey("config", "unset", "c1", "security.protection.delete", "--project", "team")
    api.call(DESTROY, **request)
    assert not statuses(api)
    other.call(DESTROY, **request)
    launch(api, "c1", ephemeral=ephemeral)
    other.call(DESTROY, **request)
    assert statuses(api) == {"c1": "Running"}, "the retry has touched a new instance with the same name"
    api.call(DESTROY, name="c1", **TEAM)
    assert not statuses(api)


@test(180)
def stop_and_destroy():
    needs_covey("LXD has no gRPC")
    cluster = Cluster(2)
    cluster.import_image()
    first = cluster[1]
    first.covey("project", "create", "team", "-c", "features.images=false", "-c", "features.profiles=false")
    alice = holder(first, "alice", None, ("team",))
    api, other = Api(cluster[2], alice.base), Api(first, alice.base)
    launch(api, "c1")
    check_refusals(api, Api(first, holder(first, "bob", {"team": "viewer"}).base))
    check_stop(api, other)
    check_frozen(first, api)
    check_during_launch(api, other)
    check_timeout(first, api)
    for ephemeral in False, True:
        check_destroy(first, api, other, ephemeral)


main()
