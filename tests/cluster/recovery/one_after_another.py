"""An operation that waits for another on the same instance works with the state that the first one left."""
import os

from harness import Cluster, RestError, main, needs_covey, refused, test, wait_until

SLOW_BYTES = 60 << 20  # enough data that a copy takes a while
ROUNDS = 5             # waiting operations run in any order


def slow_instance(cluster, name):
    """A stopped instance on node1, large enough that other operations queue while it is copied."""
    one = cluster[1]
    one.lxc("init", "busybox", name, "--target", "node1")
    reply = one.rest.request("POST", f"/1.0/instances/{name}/files?path=/root/big", os.urandom(SLOW_BYTES))
    assert reply.code == 200, reply.body


def busy(member, description):
    """Waits until an operation with this description has started."""
    running = member.rest.get("/1.0/operations?recursion=1").get("running", [])
    return any(one["description"] == description for one in running)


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


@test(180)
def one_after_another():
    needs_covey("LXD refuses some of these at once")
    cluster = Cluster(2)
    cluster.import_image()
    one = cluster[1]

    def begin(method, path, body=None):
        return one.rest.call(method, path, body, wait=False)

    # A copy is refreshed while its source moves to another pool.
    for target in ("?target=node1", "?target=node2", ""):
        one.rest.post("/1.0/storage-pools" + target, {"name": "second", "driver": "dir"})
    slow_instance(cluster, "c1")
    one.lxc("init", "busybox", "c2", "--target", "node2")
    moving = begin("POST", "/1.0/instances/c1", {"name": "c1", "migration": True, "live": False, "pool": "second"})
    wait_until(lambda: busy(one, "Migrating instance"), 10, "the move's begin", every=0.01)
    source = {"type": "copy", "source": "c1", "refresh": True}
    refreshing = begin("POST", "/1.0/instances", {"name": "c2", "source": source})
    assert ended(one, [moving, refreshing]) == ["", ""]
    assert one.rest.get("/1.0/instances/c2/files?path=/root") == ["big"]

    # A snapshot is requested while a refresh is creating one with the same name.
    one.lxc("snapshot", "c1", "same")
    refreshing = begin("POST", "/1.0/instances", {"name": "c2", "source": source})
    wait_until(lambda: busy(one, "Refreshing instance"), 10, "the copy's begin", every=0.01)
    snapshot = begin("POST", "/1.0/instances/c2/snapshots", {"name": "same"})
    assert ended(one, [refreshing, snapshot]) == ['Snapshot "same" was taken meanwhile', ""]

    # Snapshots are requested, and the instance is deleted while they wait.
    for number in range(ROUNDS):
        name = f"gone{number}"
        slow_instance(cluster, name)
        copying = begin("POST", "/1.0/instances?target=node2",
                        {"name": f"copy{number}", "source": {"type": "copy", "source": name}})
        wait_until(lambda: busy(one, "Creating instance"), 10, "the copy's begin", every=0.01)
        snapshots = [begin("POST", f"/1.0/instances/{name}/snapshots", {"name": snapshot}) for snapshot in ("a", "b")]
        deleting = begin("DELETE", f"/1.0/instances/{name}")
        errors = ended(one, [copying, deleting, *snapshots])
        assert errors[:2] == ["", ""], errors
        assert set(errors[2:]) <= {"", "The instance was deleted meanwhile"}, errors
        refused(404, "Instance not found", one.rest.get, f"/1.0/instances/{name}")


main()
