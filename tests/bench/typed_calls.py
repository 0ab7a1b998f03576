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
COMMAND_ROUNDS = 200
COMMAND_RATIO_MAX = 0.5
OPERATIONS_PER_PHASE = 10000
PHASES = 6  # together more than the history holds
CLIENTS = 4
PER_SECOND_MAX = 500  # an operation stays in the leader's table for five seconds
SETTLE_SECONDS = 15
GROWTH_MIB_MAX = 4  # the packed operations of the later phases alone have three times that size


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


def run_operations(api: "Api", name: str) -> None:
    for _ in range(OPERATIONS_PER_PHASE // CLIENTS):
        began = time.monotonic()
        ended = api.wait(api.call("Instances/UpdateInstance", name=name, profiles=["default"]).operation)
        assert ended.status == "Success", ended
        time.sleep(max(0.0, began + CLIENTS / PER_SECOND_MAX - time.monotonic()))


def measure_history(kind: str, _options: argparse.Namespace) -> Rows:
    """The leader's memory while 60,000 operations end; also with --beside, whose version may keep none."""
    if kind not in ("covey", "beside"):
        return {}
    begin_test(kind, "history")
    try:
        cluster = harness.Cluster(3)
        three_voters(cluster)
        leader = cluster.leader()
        api = connect(leader, trusted_client(cluster, "bench"))
        names = [f"c{number}" for number in range(CLIENTS)]
        for name in names:
            api.wait(api.call("Instances/CreateInstance", name=name, source={"type": "none"}))
        sizes = []
        for _ in range(PHASES):
            with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
                list(pool.map(lambda name: run_operations(api, name), names))
            time.sleep(SETTLE_SECONDS)
            sizes.append(private_mib(leader))
    finally:
        end_test()
    growth = sizes[-1] - sizes[0]
    if kind == "covey" and growth > GROWTH_MIB_MAX:
        FAILURES.append(f"The leader's memory grew by {growth:.1f} MiB while it kept operations.")
    return {f"leader's memory after {(phase + 1) * OPERATIONS_PER_PHASE:,} operations": (size, "MiB", False)
            for phase, size in enumerate(sizes)}


PARTS = {"short-command": measure_commands, "kept-operations": measure_history}
