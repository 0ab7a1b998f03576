"""The part `pages`: the first page of 100 instances from a long list, compared with the first page of a short one.

Two servers run at the same time and answer in turns. records.py has the records."""
import argparse
import statistics
import time

import harness
import loads
import prepare
import records
import rest

PAGE_SIZE = 100
PAGE = f"/1.0/instances?page_size={PAGE_SIZE}"
SHORT_LIST = 500
ROUNDS = 15
REQUESTS = 20  # in one round
RATIO_MAX = 2
NEW_LEADER_SECONDS = 13  # within this time a new leader starts to describe every instance, which is no cost of a page

Rows = dict[str, tuple[float, str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--page-records", type=prepare.positive(int), default=50_000,
                        help="size of the long list in the part pages")


def checked_paths(client: rest.Client, count: int) -> dict[str, str]:
    """Walks the whole list, and returns the paths of its first page and of one from its middle."""
    tokens, names = [""], set()
    while len(tokens) == 1 or tokens[-1]:
        page = client.request("GET", f"{PAGE}&page_token={tokens[-1]}").json
        names |= {instance["name"] for instance in page["metadata"]}
        tokens.append(page["next_page_token"])
    assert len(names) == count, f"{len(names)} of {count} records were listed"
    return {"first": PAGE, "middle": f"{PAGE}&page_token={tokens[(len(tokens) - 1) // 2]}"}


def seconds_for(client: rest.Client, path: str) -> float:
    started = time.monotonic()
    for _ in range(REQUESTS):
        assert client.request("GET", path).code == 200
    return (time.monotonic() - started) / REQUESTS


def page_rows(clients: dict[int, rest.Client]) -> Rows:
    paths = {count: checked_paths(client, count) for count, client in clients.items()}
    short, long = clients
    rows: Rows = {}
    for position in ("first", "middle"):
        times: dict[int, list[float]] = {count: [] for count in clients}
        for number in range(ROUNDS):
            for count in list(clients)[::1 if number % 2 == 0 else -1]:
                times[count].append(seconds_for(clients[count], paths[count][position]))
        medians = {count: statistics.median(found) for count, found in times.items()}
        for count, median in medians.items():
            rows[f"{position} page of {PAGE_SIZE} from {count:,} instances"] = (1000 * median, "ms", False)
        ratio = medians[long] / medians[short]
        rows[f"{position} page: long list relative to short one (target: at most {RATIO_MAX})"] = (
            ratio, "times", False)
        if ratio > RATIO_MAX:
            loads.FAILURES.append(f"The {position} page of the long list takes {ratio:.2f} times as long.")
    return rows


def part_pages(kind: str, options: argparse.Namespace) -> Rows:
    """a page of 100 from 50,000 instances, relative to one from 500"""
    if kind != "covey":
        return {}
    assert options.page_records > SHORT_LIST, f"--page-records must be above {SHORT_LIST}"
    loads.begin_test(kind, "pages")
    try:
        cluster = harness.Cluster(2, formed=False)
        servers = dict(zip((SHORT_LIST, options.page_records), cluster, strict=True))
        for server in servers.values():
            server.bootstrap()
        time.sleep(NEW_LEADER_SECONDS)
        for count, server in servers.items():
            records.fill(server, count)
        return page_rows({count: server.rest for count, server in servers.items()})
    finally:
        loads.end_test()


PARTS = {"pages": part_pages}
