"""The part `machine-snapshots` of tests/bench/run: how the pause of a snapshot on `dir` grows with the machine's data.

QEMU's own trace gives the times at which the guest stops and continues. The host writes the data into the unused part
of the root disk, which costs far less than an emulated guest would."""
import argparse
import os
import re
import statistics
import time

import disks
import harness
import machines
import prepare
from live_migration import SECONDS, TRACE, Rows
from loads import FAILURES, begin_test, end_test

RATIO_MAX = 1.5
DATA_OFFSET = 256 << 20  # behind the image's partitions


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--pause-megabytes", type=prepare.positive(int), default=400,
                        help="of data on the smaller disk of the part machine-snapshots; the larger has ten times that")
    parser.add_argument("--pause-rounds", type=prepare.positive(int), default=5, help="of the part machine-snapshots")


def launch(member: harness.Member, name: str, megabytes: int) -> None:
    machines.init(member, name, "-d", f"root,size={megabytes + 512}MiB", config={"raw.qemu": " ".join(TRACE)})
    block = os.urandom(1000 * 1000)
    with open(disks.root_of(member, name) / "root.img", "r+b") as disk:
        disk.seek(DATA_OFFSET)
        for _ in range(megabytes):
            disk.write(block)
        disk.flush()
        os.fsync(disk.fileno())
    member.covey("start", name)
    machines.wait_for_agent(member, name)


def take_snapshot(member: harness.Member, name: str) -> tuple[float, float]:
    """Returns the pause and the duration."""
    url = f"/1.0/instances/{name}"

    def changes() -> list[float]:
        trace = member.rest.request("GET", f"{url}/logs/qemu.log").body.decode()
        return [float(moment) for moment in re.findall(r"@([\d.]+):vm_state_notify running", trace)]
    earlier, started = len(changes()), time.monotonic()
    done = member.rest.post(f"{url}/snapshots", {"name": "s"}, timeout=SECONDS)
    seconds = time.monotonic() - started
    assert done["metadata"]["consistency"] == "filesystem", done
    stopped, continued = changes()[earlier:]
    member.rest.delete(f"{url}/snapshots/s")
    snapshots = os.path.join(member.dir, "storage-pools", "default", "snapshots")
    harness.wait_until(lambda: not os.listdir(snapshots), SECONDS, "the removal of the snapshot")
    return continued - stopped, seconds


def measure(options: argparse.Namespace) -> Rows:
    cluster = harness.Cluster(1)
    machines.prepare(cluster)
    sizes = {"small": options.pause_megabytes, "large": 10 * options.pause_megabytes}
    for name, megabytes in sizes.items():
        launch(cluster[1], name, megabytes)
    # They alternate, because the host's speed varies.
    rounds = [{name: take_snapshot(cluster[1], name) for name in sizes} for _ in range(options.pause_rounds)]
    pauses = {name: statistics.median(one[name][0] for one in rounds) for name in sizes}
    rows: Rows = {}
    for name, megabytes in sizes.items():
        rows[f"snapshot of a machine with {megabytes} MB on dir"] = (
            statistics.median(one[name][1] for one in rounds), "s", False)
        rows[f"pause of that snapshot with {megabytes} MB"] = (1000 * pauses[name], "ms", False)
    ratio = pauses["large"] / pauses["small"]
    if ratio > RATIO_MAX:
        FAILURES.append(f"the pause with ten times the data is {ratio:.2f} times as long, more than {RATIO_MAX}")
    return rows | {"pause with ten times the data": (ratio, "times that", False)}


def part_machine_snapshots(kind: str, options: argparse.Namespace) -> Rows:
    """the pause of a running machine's snapshot on dir, with 400 MB and with 4 GB of data"""
    if kind != "covey":
        return {}
    begin_test(kind, "machine-snapshots")
    try:
        return measure(options)
    finally:
        end_test()


PARTS = {"machine-snapshots": part_machine_snapshots}
