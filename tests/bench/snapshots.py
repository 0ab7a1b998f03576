"""The parts `snapshots` and `imports` of tests/bench/run: how costs grow with the number of an object's snapshots."""
import os
import statistics
import time

import harness
import prepare
from costs import cost_of, cpu_seconds
from loads import begin_test, end_test, three_voters

WINDOW = 50  # snapshots at each end of the series whose costs are compared
IMPORTS = (25, 100)
IMPORT_SECONDS = 600
POOL = "bench"


def add_options(parser):
    parser.add_argument("--snapshots", type=prepare.positive(int), default=1000,
                        help="of one object, in the part snapshots")
    parser.add_argument("--import-rounds", type=prepare.positive(int), default=3, help="of the part imports")
    parser.add_argument("--snapshot-driver", choices=["btrfs", "dir"], default="btrfs",
                        help="of the parts snapshots and imports; on dir, copying the files hides other costs")


class SeparateCluster(harness.Cluster):
    """Its members' directories differ from those of the test's earlier clusters."""

    def member(self, index, host, core_host):
        return harness.Member(len(harness.CURRENT.members) + 1, host, name=f"node{index}", core_host=core_host)


def start_cluster(driver):
    cluster = SeparateCluster(3)
    three_voters(cluster)
    for member in cluster:
        cluster[1].rest.post(f"/1.0/storage-pools?target={member.name}",
                             {"name": POOL, "driver": driver, "config": {"size": "4GiB"} if driver == "btrfs" else {}})
    cluster[1].rest.post("/1.0/storage-pools", {"name": POOL, "driver": driver})
    cluster.import_image()
    cluster[1].rest.post("/1.0/instances?target=node1",
                         {"name": "c1", "source": {"type": "image", "alias": "busybox"},
                          "devices": {"root": {"type": "disk", "path": "/", "pool": POOL}}})
    return cluster


def compare_action(young, old, action, offset):
    """Alternates between the clusters, because the machine's speed varies. Returns the median time in the young one,
    and the old one's ratios for elapsed and CPU time. The CPU time includes the work in the background."""
    times = {young: [], old: []}
    cpu_before = {cluster: cpu_seconds(cluster) for cluster in times}
    for number in range(WINDOW):
        for cluster, first in ((young, 0), (old, offset)):
            started = time.monotonic()
            action(cluster[1].rest, first + number)
            times[cluster].append(time.monotonic() - started)
    cpu = {cluster: cpu_seconds(cluster) - before for cluster, before in cpu_before.items()}
    first, last = statistics.median(times[young]), statistics.median(times[old])
    return first, last / first, cpu[old] / cpu[young]


def series_rows(young, old, noun, url, count):
    """Creates, renames and deletes the first snapshots of a series in one cluster, and the last ones in the other."""
    actions = {"creating": lambda rest, _: rest.post(url, {}),  # the server chooses the name, which is the slower way
               "renaming": lambda rest, number: rest.post(f"{url}/snap{number}", {"name": f"renamed{number}"}),
               "deleting": lambda rest, number: rest.delete(f"{url}/renamed{number}")}
    for number in range(count - WINDOW):
        actions["creating"](old[1].rest, number)
    rows = {}
    for name, action in actions.items():
        seconds, ratio, cpu_ratio = compare_action(young, old, action, count - WINDOW)
        what = f"{name} a snapshot of {noun}"
        rows[f"{what}, the first {WINDOW}"] = (1000 * seconds, "ms", False)
        rows[f"{what}, the last {WINDOW} of {count:,}"] = (ratio, "times that", False)
        rows[f"{what}, the last by CPU time"] = (cpu_ratio, "times that", False)
    return rows


def part_snapshots(kind, options):
    """creating, renaming and deleting the first and the 1,000th snapshot of an instance and of a custom volume"""
    begin_test(kind, "snapshots")
    try:
        young, old = start_cluster(options.snapshot_driver), start_cluster(options.snapshot_driver)
        volumes = f"/1.0/storage-pools/{POOL}/volumes/custom"
        for cluster in (young, old):
            cluster[1].rest.post(f"{volumes}?target=node1", {"name": "v1"})
        return (series_rows(young, old, "an instance", "/1.0/instances/c1/snapshots", options.snapshots) |
                series_rows(young, old, "a volume", f"{volumes}/v1/snapshots", options.snapshots))
    finally:
        end_test()


def import_cost(cluster, path, count):
    member = cluster[1]
    cost = cost_of(cluster, lambda: member.lxc("import", path, "imported", seconds=IMPORT_SECONDS))
    assert len(member.rest.get("/1.0/instances/imported/snapshots")) == count
    member.rest.delete("/1.0/instances/imported", timeout=IMPORT_SECONDS)
    return cost


def part_imports(kind, options):
    """`lxc import` of a small container with 25 and with 100 snapshots"""
    begin_test(kind, "imports")
    try:
        cluster, paths, taken = start_cluster(options.snapshot_driver), {}, 0
        for count in IMPORTS:
            for _ in range(taken, count):
                cluster[1].rest.post("/1.0/instances/c1/snapshots", {})
            paths[count], taken = os.path.join(harness.CURRENT.dir, f"{count}.tar.gz"), count
            cluster[1].lxc("export", "c1", paths[count], seconds=IMPORT_SECONDS)
        rounds = [[import_cost(cluster, paths[count], count) for count in IMPORTS]
                  for _ in range(options.import_rounds)]
        what = f"import of {IMPORTS[1]} snapshots"
        return {f"import of {IMPORTS[0]} snapshots": (statistics.median(few.seconds for few, _ in rounds), "s", False),
                what: (statistics.median(many.seconds / few.seconds for few, many in rounds), "times that", False),
                f"{what}, by CPU time":
                    (statistics.median(many.cpu_seconds / few.cpu_seconds for few, many in rounds), "times that",
                     False)}
    finally:
        end_test()


PARTS = {"snapshots": part_snapshots, "imports": part_imports}
