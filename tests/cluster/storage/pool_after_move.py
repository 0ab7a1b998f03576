"""A pool is deleted while the volumes that a move left in it are still being removed."""
from harness import Cluster, main, test

SNAPSHOTS = 20  # their removal takes longer than a request


@test(240)
def pool_deleted_after_move():
    cluster = Cluster(1)
    rest = cluster[1].rest
    rest.post("/1.0/storage-pools", {"name": "old", "driver": "dir"})
    cluster[1].lxc("init", "--empty", "c1", "--storage", "old")
    for _ in range(SNAPSHOTS):
        rest.post("/1.0/instances/c1/snapshots", {})
    pool = rest.get("/1.0/profiles/default")["devices"]["root"]["pool"]
    rest.post("/1.0/instances/c1", {"name": "c1", "migration": True, "pool": pool})
    rest.delete("/1.0/storage-pools/old")
    assert rest.get("/1.0/storage-pools") == [f"/1.0/storage-pools/{pool}"]
    assert len(rest.get("/1.0/instances/c1/snapshots")) == SNAPSHOTS


main()
