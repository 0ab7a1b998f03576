"""The part `first-container` of tests/bench/run: three hosts from `covey cluster form` to a running container.

The hosts are network namespaces with started, empty daemons. They use discovery, a generated passphrase and the default
pool. The time includes importing the small image and launching it on a host that joined. The target is 15 s."""
import statistics
import time

import harness
from forming import Form
from host_cluster import HostCluster
from loads import begin_test, end_test

ROUNDS = 3


def one_round():
    """Returns the seconds until the cluster is formed, and until the container is running."""
    cluster = HostCluster(3, formed=False)
    image = harness.busybox_image()
    started = time.monotonic()
    first = Form(cluster[1], "--expect", "3", "--yes")
    words = first.passphrase()
    for command in [Form(member, "--join").type(words) for member in cluster.members[1:]] + [first]:
        command.ends(0)
    formed = time.monotonic()
    cluster[1].covey("image", "import", image, "--alias", "busybox")
    cluster[1].covey("launch", "busybox", "c1", "--target", "node3")
    running = time.monotonic()
    cluster[1].covey("delete", "--force", "c1")
    return formed - started, running - started


def part(kind, _options):
    if kind == "lxd":
        return {}
    rounds = []
    for number in range(ROUNDS):
        begin_test(kind, f"first-container-{number}")
        try:
            rounds.append(one_round())
        finally:
            end_test()
    formed, running = (statistics.median(times) for times in zip(*rounds))
    return {"three hosts, from the first command to a cluster": (formed, "s", False),
            "the same, to a running container": (running, "s", False)}
