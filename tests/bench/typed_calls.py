"""A short command through RunCommand and through ExecInstance, and the leader's memory while operations are kept."""
import argparse
import concurrent.futures
import statistics
import time
from typing import TYPE_CHECKING

import harness
from loads import FAILURES, begin_test, end_test, private_mib, three_voters, trusted_client

if TYPE_CHECKING:
    from typed_api import Api

Rows = dict[str, tuple[float, str, bool]]

COMMAND = ["echo", "hello"]
COMMAND_ROUNDS = 100
COMMAND_RATIO_MAX = 0.5
WARM_UP_SECONDS = 12  # the leader's table reaches its steady size, because an operation stays there for five seconds
LOAD_SECONDS = 55
SETTLE_SECONDS = 12
CLIENTS = 8
PER_SECOND_MAX = 500
NAME_LENGTH = 63  # long names make large operations
GROWTH_MIB_MAX = 4
OPERATIONS_MIN = 10000  # fewer could stay in memory without exceeding GROWTH_MIB_MAX


def connect(member: harness.Member, cert: str) -> "Api":
    from typed_api import Api  # pylint: disable=import-outside-toplevel  # only these parts need Python's gRPC
    return Api(member, cert)


def through_run_command(api: "Api") -> float:
    began = time.monotonic()
    parts = list(api.stream("Instances/RunCommand", [{"name": "c1", "command": COMMAND}]))
    seconds = time.monotonic() - began
    assert b"".join(part.stdout for part in parts) == b"hello\n" and parts[-1].HasField("exit_status"), parts
    return seconds


def through_exec_instance(api: "Api") -> float:
    """As fast as a client can be: the three streams open at the same time, and there is no control stream."""
    began = time.monotonic()
    operation = api.call("Instances/ExecInstance", name="c1", command=COMMAND, wait_for_websocket=True)
    secrets = {name: value.string_value for name, value in operation.metadata.fields["fds"].struct_value.fields.items()}
    streams = [api.stream("Operations/Connect", [{"id": operation.id, "secret": secrets[name]}]) for name in "012"]
    ended = api.wait(operation)
    outputs = [b"".join(frame.data for frame in stream) for stream in streams]
    seconds = time.monotonic() - began
    assert outputs[1] == b"hello\n" and ended.result.HasField("exit_status"), (outputs, ended)
    return seconds


def measure_commands(kind: str, _options: argparse.Namespace) -> Rows:
    """A short command through RunCommand, relative to ExecInstance."""
    if kind != "covey":
        return {}
    begin_test(kind, "command")
    rows: Rows = {}
    try:
        cluster = harness.Cluster(3)
        three_voters(cluster)
        cluster.import_image()
        cert = trusted_client(cluster, "bench")
        other, holder = cluster.followers()
        connect(holder, cert).call("Instances/LaunchInstance", name="c1", image="busybox", target=holder.name)
        for place, member in (("its member", holder), ("the leader", cluster.leader()), ("a third member", other)):
            api = connect(member, cert)
            rounds = [(through_run_command(api), through_exec_instance(api)) for _ in range(COMMAND_ROUNDS)]
            new, old = (statistics.median(times) for times in zip(*rounds))
            rows[f"RunCommand through {place}"] = (new * 1000, "ms", False)
            rows[f"the same relative to ExecInstance, {place} (target: {COMMAND_RATIO_MAX})"] = (new / old, "x", False)
            if new / old > COMMAND_RATIO_MAX:
                FAILURES.append(f"Through {place}, RunCommand takes {new / old:.2f} of the time of ExecInstance.")
    finally:
        end_test()
    return rows


def run_operations(api: "Api", name: str, seconds: float) -> int:
    """Returns the number of operations that have ended."""
    count, deadline = 0, time.monotonic() + seconds
    while (began := time.monotonic()) < deadline:
        ended = api.wait(api.call("Instances/UpdateInstance", name=name, profiles=["default"]).operation)
        assert ended.status == "Success", ended
        count += 1
        time.sleep(max(0.0, began + CLIENTS / PER_SECOND_MAX - time.monotonic()))
    return count


def measure_history(kind: str, _options: argparse.Namespace) -> Rows:
    """The leader's memory while up to 27,500 operations end; also with --beside, whose version may keep none."""
    if kind not in ("covey", "beside"):
        return {}
    begin_test(kind, "history")
    try:
        cluster = harness.Cluster(3)
        three_voters(cluster)
        leader = cluster.leader()
        api = connect(leader, trusted_client(cluster, "bench"))
        names = [f"c{number}".ljust(NAME_LENGTH, "x") for number in range(CLIENTS)]
        for name in names:
            leader.rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}})
        counts, sizes = [], []
        for seconds in (WARM_UP_SECONDS, LOAD_SECONDS):
            with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
                clients = [pool.submit(run_operations, api, name, seconds) for name in names]
                counts.append(sum(client.result() for client in clients))
            time.sleep(SETTLE_SECONDS)
            sizes.append(private_mib(leader))
    finally:
        end_test()
    growth = sizes[-1] - sizes[0]
    if kind == "covey" and growth > GROWTH_MIB_MAX:
        FAILURES.append(f"The leader's memory grew by {growth:.1f} MiB while it kept operations.")
    if kind == "covey" and counts[-1] < OPERATIONS_MIN:
        FAILURES.append(f"Only {counts[-1]:,} operations have ended, too few to judge the leader's memory.")
    return {"leader's memory after the warm-up": (sizes[0], "MiB", False),
            f"operations in the following {LOAD_SECONDS} s": (counts[-1], "operations", True),
            "leader's memory after them": (sizes[-1], "MiB", False)}


PARTS = {"short-command": measure_commands, "kept-operations": measure_history}
