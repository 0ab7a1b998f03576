"""The part `side-by-side` of tests/bench/run: idle members, launches and creations, compared with another version.

A difference of a tenth is smaller than the machine's variation between two runs. Both clusters therefore idle at the
same time, and then take turns."""
import argparse
import concurrent.futures
import itertools
import statistics
import time
from typing import Callable

import creating
import harness
import instances
import loads
import writes

ROUNDS = 10
SETTLE_SECONDS = 12
LAUNCHES_PER_CLIENT = 3
CREATE_SECONDS = 1

Rows = dict[str, tuple[float, str, bool]]


class Version:
    def __init__(self, running: writes.Covey) -> None:
        self.cluster, self.numbers = running.cluster, itertools.count()
        self.creator = creating.Creator(running.cluster, running.client)

    def launch(self, clients: int) -> float:
        """Returns the rate of launches with the stock client, and deletes the containers."""
        names = [f"c{next(self.numbers)}" for _ in range(clients * LAUNCHES_PER_CLIENT)]
        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            began = time.monotonic()
            list(pool.map(lambda name: self.cluster[1].lxc("launch", "busybox", name), names))
            seconds = time.monotonic() - began
            list(pool.map(lambda name: instances.remove(self.cluster[1], name), names))
        return len(names) / seconds


def compare_rates(ours: Version, theirs: Version, rate: Callable[[Version], float]) -> float:
    """The median of the rounds' ratios. The order is reversed in each round."""
    ratios = []
    for number in range(ROUNDS):
        rates = {version: rate(version) for version in (ours, theirs)[::1 if number % 2 == 0 else -1]}
        ratios.append(rates[ours] / rates[theirs])
    return statistics.median(ratios)


def compare_idle(ours: harness.Cluster, theirs: harness.Cluster, seconds: float) -> dict[str, float]:
    time.sleep(SETTLE_SECONDS)
    used = loads.idle_cpu([*ours, *theirs], seconds)
    return {"CPU of an idle member": sum(used[one] for one in theirs) / sum(used[one] for one in ours),
            "private memory of an idle member": sum(map(loads.private_mib, theirs)) / sum(map(loads.private_mib, ours))}


def part_side_by_side(kind: str, options: argparse.Namespace) -> Rows:
    """idle members, launches and creations, at the same time as those of the version in --beside"""
    if kind != "covey" or not options.beside:
        return {}
    with writes.running(["covey", "beside"], options.beside, "side-by-side") as running:
        ours, theirs = Version(running["covey"]), Version(running["beside"])
        ratios = compare_idle(ours.cluster, theirs.cluster, options.idle_seconds)
        for version in (ours, theirs):
            version.cluster.import_image()
            version.launch(creating.LAUNCHES_AT_ONCE)  # every member gets the image
        ratios["launches, one at a time"] = compare_rates(ours, theirs, lambda version: version.launch(1))
        ratios[f"launches, {creating.LAUNCHES_AT_ONCE} at a time"] = compare_rates(
            ours, theirs, lambda version: version.launch(creating.LAUNCHES_AT_ONCE))
        ratios[f"creating empty instances, {creating.CLIENTS} clients"] = compare_rates(
            ours, theirs, lambda version: float(version.creator.create(CREATE_SECONDS)[0]))
    return {name: (ratio, "times as good", True) for name, ratio in ratios.items()}


PARTS = {"side-by-side": part_side_by_side}
