"""Limits of a running container that change while the passes of its profile's changes apply them too."""
import concurrent.futures
import time

from applied import process_limit_file
from harness import Cluster, main, needs_covey, test

SECONDS = 8


def decreases(path):
    """Returns each pair of consecutive readings in which the limit fell."""
    found, last, end = [], 0, time.monotonic() + SECONDS
    while time.monotonic() < end:
        with open(path, encoding="ascii") as file:
            limit = int(file.read())
        if limit < last:
            found.append((last, limit))
        last = limit
        time.sleep(0.001)
    return found


@test(180, cost="long")
def sweep_keeps_new_limits():
    needs_covey("LXD has no sweep")
    cluster = Cluster(1)
    cluster.import_image()
    rest = cluster[1].rest
    cluster[1].lxc("launch", "busybox", "c1", "--config", "limits.processes=100")
    path = process_limit_file(rest.get("/1.0/instances/c1/state")["pid"])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        watching, limit = pool.submit(decreases, path), 100
        while not watching.done():
            limit += 1
            profile = pool.submit(rest.patch, "/1.0/profiles/default", {"config": {"limits.memory": f"{limit}MiB"}})
            rest.patch("/1.0/instances/c1", {"config": {"limits.processes": str(limit)}})
            profile.result()
    assert watching.result() == []
    with open(path, encoding="ascii") as file:
        assert int(file.read()) == limit
    cluster[1].lxc("delete", "--force", "c1")


main()
