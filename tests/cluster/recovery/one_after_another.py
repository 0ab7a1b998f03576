"""An operation that waits for another on the same instance works with the state that the first one left."""
import contextlib
import fcntl
import os

from harness import Cluster, RestError, main, needs_covey, program, refused, test, wait_until

ROUNDS = 5  # waiting operations run in any order


class Gate:
    """Holds the helper programs that read a volume on one member. Their operation has the instances' locks by then."""

    def __init__(self, member):
        tools = os.path.join(member.test.dir, "tools")
        self.lock, self.reached = f"{tools}/lock", f"{tools}/reached"
        os.mkdir(tools)
        with open(f"{tools}/covey-archive", "w", encoding="utf-8") as file:
            file.write(f'#!/bin/sh\ncase $1 in pack | send-changes) : >{self.reached}; flock {self.lock} true; esac\n'
                       f'exec {program("covey-archive")} "$@"\n')
        os.chmod(f"{tools}/covey-archive", 0o755)
        os.symlink(program("covey-instance"), f"{tools}/covey-instance")
        member.extra_environment = {"COVEY_LIBEXEC": tools}

    @contextlib.contextmanager
    def holding(self, member, path, body):
        """Starts an operation and yields it when it has reached the gate. It continues after the block."""
        with open(self.lock, "w", encoding="utf-8") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            with contextlib.suppress(FileNotFoundError):
                os.unlink(self.reached)
            operation = member.rest.post(path, body, wait=False)
            wait_until(lambda: os.path.exists(self.reached), 60, "the transfer's start", every=0.01)
            yield operation


def create(member, name):
    """Creates a stopped instance with one file of its own on node1."""
    member.lxc("init", "busybox", name, "--target", "node1")
    reply = member.rest.request("POST", f"/1.0/instances/{name}/files?path=/root/data", name.encode())
    assert reply.code == 200, reply.body


def assert_waiting(member, operation):
    found = member.rest.get(f"/1.0/operations/{operation['id']}/wait?timeout=1")
    assert found["status"] == "Running", found


def ended(member, operations):
    """Returns the errors of all requests, and checks that the daemon survived."""
    errors = []
    for one in operations:
        try:
            member.rest.wait(f"/1.0/operations/{one['id']}", 60)
            errors.append("")
        except RestError as error:
            errors.append(error.text)
    return errors


@test(180, cost="long")
def one_after_another():
    needs_covey("LXD refuses some of these at once")
    cluster = Cluster(0, formed=False)
    one = cluster.add(start=False)
    gate = Gate(one)
    one.start()
    cluster.add()
    cluster.form()
    cluster.import_image()

    def begin(method, path, body=None):
        return one.rest.call(method, path, body, wait=False)

    # A copy is refreshed while its source moves to another pool.
    for target in ("?target=node1", "?target=node2", ""):
        one.rest.post("/1.0/storage-pools" + target, {"name": "second", "driver": "dir"})
    create(one, "c1")
    one.lxc("init", "busybox", "c2", "--target", "node2")
    move = {"name": "c1", "migration": True, "live": False, "pool": "second"}
    refresh = {"name": "c2", "source": {"type": "copy", "source": "c1", "refresh": True, "replace": True}}
    with gate.holding(one, "/1.0/instances/c1", move) as moving:
        refreshing = begin("POST", "/1.0/instances", refresh)
        assert_waiting(one, refreshing)
    assert ended(one, [moving, refreshing]) == ["", ""]
    assert one.rest.get("/1.0/instances/c2/files?path=/root") == ["data"]

    # A snapshot is requested while a refresh is creating one with the same name.
    one.lxc("snapshot", "c1", "same")
    with gate.holding(one, "/1.0/instances", refresh) as refreshing:
        snapshot = begin("POST", "/1.0/instances/c2/snapshots", {"name": "same"})
        assert_waiting(one, snapshot)
    assert ended(one, [refreshing, snapshot]) == ['Snapshot "same" was taken meanwhile', ""]

    # Snapshots are requested, and the instance is deleted while they wait.
    for number in range(ROUNDS):
        name = f"gone{number}"
        one.lxc("init", "busybox", name, "--target", "node2")
        with gate.holding(one, "/1.0/instances", refresh | {"name": name}) as copying:
            snapshots = [begin("POST", f"/1.0/instances/{name}/snapshots", {"name": each}) for each in ("a", "b")]
            deleting = begin("DELETE", f"/1.0/instances/{name}")
            assert_waiting(one, deleting)
        errors = ended(one, [copying, deleting, *snapshots])
        assert errors[:2] == ["", ""], errors
        assert set(errors[2:]) <= {"", "The instance was deleted meanwhile"}, errors
        refused(404, "Instance not found", one.rest.get, f"/1.0/instances/{name}")


main()
