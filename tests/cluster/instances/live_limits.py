"""Limits of a running container that change while the leader's sweep compares them with the database."""
import concurrent.futures
import os
import time

from harness import Cluster, main, needs_covey, test

SECONDS = 22  # the sweep begins some seconds after the start, and then runs every five seconds


def process_limit_file(pid):
    with open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
        groups = dict(line.strip().split(":", 2)[1:] for line in file)
    path = "/sys/fs/cgroup" + ("/pids" + groups["pids"] if "pids" in groups else groups[""])
    while not os.path.basename(path).startswith("lxc.payload") and path != "/":
        path = os.path.dirname(path)
    return f"{path}/pids.max"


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


@test(180)
def sweep_keeps_new_limits():
    needs_covey("LXD has no sweep")
    cluster = Cluster(1)
    cluster.import_image()
    rest = cluster[1].rest
    rest.post("/1.0/profiles", {"name": "unused"})
    cluster[1].lxc("launch", "busybox", "c1", "--config", "limits.processes=100")
    path = process_limit_file(rest.get("/1.0/instances/c1/state")["pid"])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        watching, limit = pool.submit(decreases, path), 100
        while not watching.done():
            limit += 1
            changed = {"config": {"limits.processes": str(limit)}}
            if limit % 10 == 0:
                rest.patch("/1.0/profiles/unused", changed)  # requests a sweep
            rest.patch("/1.0/instances/c1", changed)
    assert watching.result() == []
    with open(path, encoding="ascii") as file:
        assert int(file.read()) == limit
    cluster[1].lxc("delete", "--force", "c1")


main()
