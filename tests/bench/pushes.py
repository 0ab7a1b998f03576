"""The part `pushes` of tests/bench/run: `lxc file push -r` of small files, with the stock client."""
import os
import statistics

import harness
from costs import cost_of
from loads import begin_test, end_test, three_voters

DIRECTORIES = 4
FILES_PER_DIRECTORY = 50
FILE_BYTES = 1000
FILES = DIRECTORIES * FILES_PER_DIRECTORY


def add_options(parser):
    parser.add_argument("--push-rounds", type=int, default=3, help="of the part pushes")


def create_tree():
    tree = os.path.join(harness.CURRENT.dir, "tree")
    for directory in range(DIRECTORIES):
        os.makedirs(f"{tree}/{directory}")
        for number in range(FILES_PER_DIRECTORY):
            with open(f"{tree}/{directory}/{number}", "wb") as file:
                file.write(os.urandom(FILE_BYTES))
    return tree


def push_rows(cluster, instance, tree, case, rounds):
    """Each round pushes into a new directory. The median counts."""
    costs = []
    for _ in range(rounds):
        target = f"/root/{os.urandom(4).hex()}"
        costs.append(cost_of(cluster, cluster[1].lxc, "file", "push", "-r", "-p", tree, f"{instance}{target}/"))
        for directory in range(DIRECTORIES):
            names = cluster[1].rest.get(f"/1.0/instances/{instance}/files?path={target}/tree/{directory}")
            assert len(names) == FILES_PER_DIRECTORY, names
    seconds, cpu_seconds = map(statistics.median, zip(*costs))
    return {f"file push -r, {case}: a file": (1000 * seconds / FILES, "ms", False),
            f"file push -r, {case}: CPU time a file": (1000 * cpu_seconds / FILES, "ms", False)}


def part(kind, options):
    """`lxc file push -r` of small files into stopped and running containers, also through another member"""
    begin_test(kind, "pushes")
    try:
        cluster, rows = harness.Cluster(3), {}
        three_voters(cluster)
        cluster.import_image()
        tree, rest = create_tree(), cluster[1].rest
        for member, where in (("node1", "asked member"), ("node2", "another member")):
            name = f"on-{member}"
            rest.post(f"/1.0/instances?target={member}",
                      {"name": name, "source": {"type": "image", "alias": "busybox"}})
            rows |= push_rows(cluster, name, tree, f"stopped, {where}", options.push_rounds)
            rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})
            rows |= push_rows(cluster, name, tree, f"running, {where}", options.push_rounds)
            rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "force": True})
        return rows
    finally:
        end_test()


PARTS = {"pushes": part}
