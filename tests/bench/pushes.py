"""The part `pushes` of tests/bench/run: `file push -r` of small files, with the stock client and with covey's own.

All versions run at the same time and take turns, because the speed of the machine and its disk varies from second to
second."""
import itertools
import os
import statistics

import harness
import prepare
import writes
from costs import cost_of
from loads import version_in

DIRECTORIES = 4
FILES_PER_DIRECTORY = 50
FILE_BYTES = 1000
FILES = DIRECTORIES * FILES_PER_DIRECTORY
CLIENTS = ["lxc", "covey"]  # methods of harness.Member
CASES = {  # by the name of the instance; node1 receives the requests
    "stopped-node1": "stopped, asked member",
    "running-node1": "running, asked member",
    "stopped-node2": "stopped, another member",
    "running-node2": "running, another member",
}


def add_options(parser):
    parser.add_argument("--push-rounds", type=prepare.positive(int), default=7, help="of the part pushes")


def create_tree():
    tree = os.path.join(harness.CURRENT.dir, "tree")
    for directory in range(DIRECTORIES):
        os.makedirs(f"{tree}/{directory}")
        for number in range(FILES_PER_DIRECTORY):
            with open(f"{tree}/{directory}/{number}", "wb") as file:
                file.write(os.urandom(FILE_BYTES))
    return tree


def create_instances(cluster):
    cluster.import_image()
    for name in CASES:
        state, member = name.split("-")
        cluster[1].rest.post(f"/1.0/instances?target={member}",
                             {"name": name, "source": {"type": "image", "alias": "busybox"}})
        if state == "running":
            cluster[1].rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})


def push(cluster, client, instance, tree):
    """The cost of pushing the tree into a new directory."""
    target = f"/root/{os.urandom(4).hex()}"
    os.sync()  # a version that does not flush must not leave that work to the next one
    cost = cost_of(cluster, getattr(cluster[1], client), "file", "push", "-r", "-p", tree, f"{instance}{target}/")
    for directory in range(DIRECTORIES):
        names = cluster[1].rest.get(f"/1.0/instances/{instance}/files?path={target}/tree/{directory}")
        assert len(names) == FILES_PER_DIRECTORY, names
    return cost


def take_turns(contestants, beside, rounds):
    """The costs of all rounds, by client and instance and then by kind. The order is reversed in each round."""
    tree = create_tree()
    found = {case: {kind: [] for kind in contestants} for case in itertools.product(CLIENTS, CASES)}
    for number in range(rounds):
        for (client, instance), costs in found.items():
            for kind in list(contestants)[::1 if number % 2 == 0 else -1]:
                with version_in(beside if kind == "beside" else None):
                    costs[kind].append(push(contestants[kind].cluster, client, instance, tree))
    return found


def print_ratios(name, costs):
    """covey's advantage within a round: the median, the worst and the best of all rounds."""
    ratios = sorted(theirs.seconds / ours.seconds for ours, theirs in zip(costs["covey"], costs["beside"]))
    print(f"{name}: {statistics.median(ratios):.2f} times the speed of the other version, "
          f"{ratios[0]:.2f} to {ratios[-1]:.2f} in single rounds")


def measure(kinds, rounds, beside):
    """Rows for each kind."""
    with writes.running(kinds, beside, "pushes") as contestants:
        for them in contestants.values():
            create_instances(them.cluster)
        found = take_turns(contestants, beside, rounds)
    rows = {kind: {} for kind in kinds}
    for (client, instance), costs in found.items():
        name = f"{client} file push -r, {CASES[instance]}"
        if "beside" in costs:
            print_ratios(name, costs)
        for kind, measured in costs.items():
            seconds, cpu_seconds = map(statistics.median, zip(*measured))
            rows[kind][f"{name}: time per file"] = (1000 * seconds / FILES, "ms", False)
            rows[kind][f"{name}: CPU per file"] = (1000 * cpu_seconds / FILES, "ms", False)
    return rows
