"""The parts `isolation-throughput` and `isolation-start`: what the isolation of restricted projects costs."""
import argparse
import statistics
import time

import loads
import overlay
import prepare
from background import wait_for_background
from harness import wait_until
from host_cluster import HostMember
from overlay_cluster import NAME, SECONDS, OverlayCluster, Place

SHARE_MIN = 0.95
RATIO_MAX = 1.5
DEVICES = {"root": {"type": "disk", "path": "/", "pool": "default"},
           "eth0": {"type": "nic", "network": NAME, "name": "eth0"}}
SUBNETS = {"ipv4.address": "10.96.0.1/16", "ipv4.nat": "true", "ipv6.address": "fd99::1/64"}

Rows = dict[str, tuple[float, str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    count = prepare.positive(int)
    parser.add_argument("--isolation-projects", type=count, default=100, help="other restricted projects")
    parser.add_argument("--isolation-nics", type=count, default=1000, help="of the stopped instances in those projects")
    parser.add_argument("--isolation-rounds", type=count, default=31, help="in the parts isolation-*")


def create_project(server: HostMember, name: str) -> None:
    server.rest.post("/1.0/projects", {"name": name, "config": {
        "restricted": "true", "restricted.cluster.target": "allow", "features.images": "false"}})
    server.rest.put(f"/1.0/profiles/default?project={name}", {"devices": DEVICES})


def prepare_overlay(cluster: OverlayCluster, members: list[HostMember]) -> None:
    """Each of the members, which form a cluster, gets a stopped container cN in the project `measured`."""
    server = members[0]
    server.rest.post("/1.0/networks", {"name": NAME, "config": {"bridge.mode": "overlay"} | SUBNETS})
    cluster.import_image(member=server)
    create_project(server, "measured")
    for member in members:
        server.rest.post(f"/1.0/instances?project=measured&target={member.name}",
                         {"name": f"c{member.index}", "source": {"type": "image", "alias": "busybox"}})


def add_others(leader: HostMember, options: argparse.Namespace) -> None:
    for number in range(options.isolation_projects):
        create_project(leader, f"p{number}")
    for number in range(options.isolation_nics):
        leader.rest.post(f"/1.0/instances?project=p{number % options.isolation_projects}",
                         {"name": f"n{number}", "source": {"type": "none"}})
    for task in ("isolation", "overlay"):
        wait_for_background(leader, task)


def power(member: HostMember, action: str) -> float:
    """Returns the seconds that it took."""
    started = time.monotonic()
    member.rest.put(f"/1.0/instances/c{member.index}/state?project=measured", {"action": action, "force": True})
    return time.monotonic() - started


def start(member: HostMember) -> Place:
    power(member, "start")
    pid = member.rest.get(f"/1.0/instances/c{member.index}/state?project=measured")["pid"]
    place = Place(f"../../proc/{pid}/ns/net", None)
    place.ipv4 = wait_until(lambda: [one for one in place.addresses() if ":" not in one], SECONDS, "an address")[0]
    return place


def set_filters(cluster: OverlayCluster, are_on: bool) -> None:
    """The hooks of a dormant table see no packets."""
    for member in cluster:
        tables = [line for line in member.tables().splitlines() if "covey_isolation/" in line]
        assert len(tables) == 2, tables
        member.shell("nft", "; ".join(f"add {table}" + ("" if are_on else " { flags dormant; }") for table in tables))
        assert all(("dormant" in member.shell("nft", "--terse", f"list {table}")) != are_on for table in tables)


def throughput(kind: str, options: argparse.Namespace) -> Rows:
    """TCP between two instances of a restricted project across an overlay, with and without the filters."""
    if kind != "covey":
        return {}
    loads.begin_test(kind, "isolation-throughput")
    try:
        cluster = OverlayCluster(2)
        prepare_overlay(cluster, list(cluster))
        add_others(cluster.leader(), options)
        ends = start(cluster[1]), start(cluster[2])
        ends[0].reach(ends[1])
        rates: dict[bool, list[float]] = {True: [], False: []}
        for number in range(options.isolation_rounds):
            for are_on in (True, False) if number % 2 else (False, True):
                set_filters(cluster, are_on)
                rates[are_on].append(overlay.gigabits(*ends))
    finally:
        loads.end_test()
    share = statistics.median(filtered / plain for filtered, plain in zip(rates[True], rates[False]))
    if share < SHARE_MIN:
        loads.FAILURES.append(f"The filters leave {share:.0%} of an overlay's throughput.")
    return {"TCP across an overlay, isolated": (statistics.median(rates[True]), "Gbit/s", True),
            f"as a share of that without the filters (target: {100 * SHARE_MIN:.0f})": (100 * share, "%", True)}


def starts(kind: str, options: argparse.Namespace) -> Rows:
    """The start of a restricted project's container, alone and beside many projects and NICs."""
    if kind != "covey":
        return {}
    loads.begin_test(kind, "isolation-start")
    try:
        servers = OverlayCluster(2, formed=False)
        for server in servers:
            server.bootstrap()
            prepare_overlay(servers, [server])
        add_others(servers[2], options)
        times: list[list[float]] = [[], []]
        for _ in range(options.isolation_rounds + 1):  # the first start also prepares the root
            for server, series in zip(servers, times):
                series.append(power(server, "start"))
                power(server, "stop")
    finally:
        loads.end_test()
    ratio = statistics.median(many / none for none, many in zip(times[0][1:], times[1][1:]))
    if ratio > RATIO_MAX:
        loads.FAILURES.append(f"Other projects make a start take {ratio:.2f} times as long.")
    return {"starting an isolated container": (1000 * statistics.median(times[0][1:]), "ms", False),
            f"the same beside {options.isolation_projects:,} projects and {options.isolation_nics:,} NICs "
            f"(target: {RATIO_MAX})": (ratio, "x", False)}


PARTS = {"isolation-throughput": throughput, "isolation-start": starts}
