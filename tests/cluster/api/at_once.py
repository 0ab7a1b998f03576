"""Two concurrent requests for one object: the later one waits or is refused, and the object stays consistent."""
from harness import Cluster, main, needs_covey, test, volumes_in, wait_until
from rest import execute

BIG = "dd if=/dev/zero of=/root/big bs=1M count=200 2>/dev/null"


def places(cluster):
    """The instance volumes on each member."""
    return {one.name: volumes_in(f"{one.dir}/storage-pools/default/containers") for one in cluster}


def make(cluster, name, target):
    """A stopped instance with enough data that a transfer takes a moment."""
    rest = cluster[1].rest
    rest.post(f"/1.0/instances?target={target.name}", {"name": name, "source": {"type": "image", "alias": "busybox"}})
    rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    assert execute(rest, name, ["sh", "-c", BIG])[0] == 0
    rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "force": True})


@test(120)
def deleted_while_it_moves():
    """A move renames the instance and finishes first. The deletion still succeeds, and the leader survives."""
    needs_covey("it refuses the deletion")
    cluster = Cluster(3)
    cluster.import_image()
    leader = cluster.leader()
    source, target = [one for one in cluster if one is not leader]
    make(cluster, "c1", source)
    move = source.rest.post(f"/1.0/instances/c1?target={target.name}", {"name": "c2", "migration": True}, wait=False)
    wait_until(lambda: places(cluster)[target.name], 30, "a transfer under way", every=0.01)
    target.pause()
    gone = source.rest.delete("/1.0/instances/c1", wait=False)
    target.resume()
    for one in (move, gone):
        source.rest.wait(f"/1.0/operations/{one['id']}")
    assert source.rest.get("/1.0/instances") == []
    wait_until(lambda: not any(places(cluster).values()), 20, "the end of all volumes")


@test(120)
def snapshots_deleted_while_volumes_move():
    """Both requests wait for a copy and may run in either order. No snapshot remains in the old pool."""
    needs_covey("its own pools' folders")
    member = Cluster(1)[1]
    pools, names = "/1.0/storage-pools", [f"v{number}" for number in range(6)]
    rest, custom = member.rest, f"{pools}/default/volumes/custom"
    rest.post(pools, {"name": "second", "driver": "dir"})
    for name in names:
        rest.post(custom, {"name": name})
        with open(f"{member.dir}/storage-pools/default/custom/default_{name}/big", "wb") as file:
            file.write(bytes(10 << 20))
        rest.post(f"{custom}/{name}/snapshots", {"name": "s"})
    copy = {"type": "copy"}
    asked = [rest.post(custom, {"name": f"{name}-copy", "source": copy | {"name": name}}, wait=False) for name in names]
    asked += [rest.delete(f"{custom}/{name}/snapshots/s", wait=False) for name in names]
    asked += [rest.post(f"{custom}/{name}", {"name": name, "pool": "second"}, wait=False) for name in names]
    for one in asked:
        rest.wait(f"/1.0/operations/{one['id']}")
    for name in names:
        assert rest.get(f"{pools}/second/volumes/custom/{name}/snapshots") == []
        rest.delete(f"{custom}/{name}-copy")
    folder = f"{member.dir}/storage-pools"
    wait_until(lambda: not volumes_in(f"{folder}/default/snapshots") and not volumes_in(f"{folder}/second/snapshots"),
               20, "the end of all snapshots")


main()
