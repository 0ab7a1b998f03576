"""Two concurrent requests for one object: the later one waits or is refused, and the object stays consistent."""
import concurrent.futures
import subprocess

from harness import Cluster, main, needs_covey, test, volumes_in, wait_until


def cluster_in_memory(count):
    """A request waits ten seconds for an object. On a disk that other tests share, a transfer's flush takes longer."""
    cluster = Cluster(0, formed=False)
    for _ in range(count):
        member = cluster.add(start=False)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=711", "tmpfs", member.dir], check=True)
        member.start()
    cluster.form()
    return cluster


def places(cluster):
    """The instance volumes on each member."""
    return {one.name: volumes_in(f"{one.dir}/storage-pools/default/containers") for one in cluster}


def transfer_has_begun(member):
    """A move records its new volume after it has locked the instance, and before it calls the target."""
    answer = member.rest.post("/internal/sql", {"database": "global", "query": "SELECT count(*) FROM volume_copies"})
    return answer["Results"][0]["rows"][0][0] > 0


@test(120, cost="slow")
def deleted_while_it_moves():
    """The deletion cancels the move, or finds the instance under its new name. The leader survives."""
    needs_covey("it refuses the deletion")
    cluster = cluster_in_memory(3)
    cluster.import_image()
    leader = cluster.leader()
    source, target = [one for one in cluster if one is not leader]
    image = {"type": "image", "alias": "busybox"}
    leader.rest.post(f"/1.0/instances?target={source.name}", {"name": "c1", "source": image})
    wait_until(lambda: not transfer_has_begun(leader), 30, "no transfer")
    target.pause()
    move = source.rest.post(f"/1.0/instances/c1?target={target.name}", {"name": "c2", "migration": True}, wait=False)
    wait_until(lambda: transfer_has_begun(leader), 30, "a transfer under way")
    gone = source.rest.delete("/1.0/instances/c1", wait=False)
    target.resume()
    assert source.rest.get(f"/1.0/operations/{move['id']}/wait")["status"] in ("Cancelled", "Success")
    source.rest.wait(f"/1.0/operations/{gone['id']}")
    assert source.rest.get("/1.0/instances") == []
    wait_until(lambda: not any(places(cluster).values()), 20, "the end of all volumes")


@test(120, cost="long")
def snapshots_deleted_while_volumes_move():
    """Both requests wait for a copy and may run in either order. No snapshot remains in the old pool."""
    needs_covey("its own pools' folders")
    leader, member = cluster_in_memory(2)
    pools, names = "/1.0/storage-pools", [f"v{number}" for number in range(6)]
    rest, custom, there = leader.rest, f"{pools}/default/volumes/custom", f"?target={member.name}"
    for query in (f"?target={leader.name}", there, ""):
        rest.post(pools + query, {"name": "second", "driver": "dir"})
    for name in names:
        rest.post(custom + there, {"name": name})
        rest.post(f"{custom}/{name}/snapshots", {"name": "s"})
    copy = {"type": "copy", "location": member.name, "volume_only": True}
    requests = [("POST", custom + there, {"name": f"{name}-copy", "source": copy | {"name": name}}) for name in names]
    requests += [("DELETE", f"{custom}/{name}/snapshots/s") for name in names]
    requests += [("POST", f"{custom}/{name}", {"name": name, "pool": "second"}) for name in names]
    # Each wait begins immediately, because a finished operation is kept for only five seconds.
    with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool:
        member.pause()  # holds the copies
        waits = [pool.submit(rest.wait, f"/1.0/operations/{rest.call(*one, wait=False)['id']}") for one in requests]
        member.resume()
    for wait in waits:
        wait.result()
    for name in names:
        assert rest.get(f"{pools}/second/volumes/custom/{name}/snapshots") == []
        rest.delete(f"{custom}/{name}-copy")
    folder = f"{member.dir}/storage-pools"
    wait_until(lambda: not volumes_in(f"{folder}/default/snapshots") and not volumes_in(f"{folder}/second/snapshots"),
               20, "the end of all snapshots")


main()
