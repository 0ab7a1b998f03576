"""Instances.RunCommand: one call carries a command's input, output, terminal, signals and exit status."""
import json
import os
import queue
import signal

from grants import holder as role_holder
from harness import Cluster, main, needs_covey, test, wait_until
from typed_api import Api, fails

SECONDS = 60
METHOD = "Instances/RunCommand"


def collect(responses):
    """Returns the output, the error output and the last message."""
    parts = list(responses)
    assert [part.HasField("exit_status") for part in parts] == [False] * (len(parts) - 1) + [True], parts[-3:]
    return b"".join(part.stdout for part in parts), b"".join(part.stderr for part in parts), parts[-1]


def run(api, command, *later, name="c1", **fields):
    return collect(api.stream(METHOD, [{"name": name, "command": command, **fields}, *later]))


class Session:
    """A shell script whose request stream stays open."""

    def __init__(self, api, script, **fields):
        self.requests = queue.Queue()
        self.send(name="c1", command=["sh", "-c", script], **fields)
        self.responses = api.stream(METHOD, iter(self.requests.get, None))

    def send(self, **fields):
        self.requests.put(fields)

    def expect(self, text):
        seen = b""
        while text not in seen:
            seen += next(self.responses).stdout

    def finish(self):
        try:
            return collect(self.responses)
        finally:
            self.requests.put(None)


def start(count):
    """Returns the cluster, and a member that does not hold c1. With three members, neither of them leads."""
    needs_covey("LXD has no gRPC")
    cluster = Cluster(count)
    cluster.import_image()
    entry, holder = (cluster.followers() + [cluster.leader()] * 2)[:2]
    Api(entry).call("Instances/LaunchInstance", name="c1", image="busybox", config={"environment.A": "config"},
                    target="" if cluster.single else holder.name)
    return cluster, entry


def is_running(api, pattern):
    return pattern in run(api, ["ps"])[0]


def check_streams(api):
    out, err, last = run(api, ["sh", "-c", "cat; echo $A $B $PWD $(id -u):$(id -g); echo oops >&2; exit 3"],
                         {"stdin": b"two\n"}, stdin=b"one\n", environment={"B": "given"}, cwd="/tmp", user=7, group=8)
    assert (out, err, last.exit_status) == (b"one\ntwo\nconfig given /tmp 7:8\n", b"oops\n", 3), (out, err, last)
    chunks = [os.urandom(1 << 20) for _ in range(12)]  # more than the queues of both directions hold
    assert run(api, ["cat"], *({"stdin": chunk} for chunk in chunks))[0] == b"".join(chunks)
    assert run(api, ["true"], *({"stdin": chunk} for chunk in chunks))[2].exit_status == 0
    last = run(api, ["absent"])[2]
    assert (last.exit_status, last.error) == (127, "Command not found"), last


def check_directories(api):
    touch = ["sh", "-c", "touch /tmp/ran"]
    assert run(api, ["sh", "-c", "mkdir -m 700 /closed && ln -s /tmp /link && pwd"], cwd="/")[0] == b"/\n"
    for cwd, user, reason in (("/absent", 0, "No such file"), ("/bin/sh", 0, "Not a directory"),
                              ("/closed", 7, "Permission denied")):
        fails("INVALID_ARGUMENT", f"(cwd): {reason}", run, api, touch, cwd=cwd, user=user)
    fails("FAILED_PRECONDITION", "Failed to attach", run, api, touch, user=4_000_000_000)  # outside the UID map
    assert run(api, ["test", "-e", "/tmp/ran"])[2].exit_status == 1
    assert run(api, ["sh", "-c", "pwd -P"], cwd="link")[0] == b"/tmp\n"
    assert run(api, ["pwd"], environment={"HOME": "/absent"})[0] == b"/\n"
    ended = api.wait(api.call("Instances/ExecInstance", name="c1", command=touch, cwd="/absent"))
    assert "(cwd): No such file" in ended.err and run(api, ["test", "-e", "/tmp/ran"])[2].exit_status == 1, ended


def check_controls(api):
    session = Session(api, "cat; echo closed; exec sleep 600", close_stdin=True)
    session.expect(b"closed")
    for _ in range(40):  # more than the session queues
        session.send(signal=signal.SIGCONT)
    session.send(signal=signal.SIGTERM)
    assert session.finish()[2].exit_status == 128 + signal.SIGTERM
    session = Session(api, "stty size; read line; stty size >&2", terminal={"width": 100, "height": 30})
    session.expect(b"30 100")
    session.send(terminal={"width": 50, "height": 20}, stdin=b"\n")
    out, err, _ = session.finish()
    assert b"20 50" in out and not err, (out, err)
    session = Session(api, "sleep 601 & echo started; cat; touch /whole; sleep 601")
    session.expect(b"started")
    session.responses.cancel()
    wait_until(lambda: not is_running(api, b"sleep 601"), SECONDS, "the end of the cancelled command and its child")
    assert run(api, ["test", "-e", "/whole"])[2].exit_status == 1, "the cancellation looked like the end of the input"


def check_refusals(api):
    fails("NOT_FOUND", "Instance not found", run, api, ["true"], name="absent")
    fails("INVALID_ARGUMENT", "No command", run, api, [])
    fails("INVALID_ARGUMENT", "signal must be", run, api, ["true"], signal=65)
    fails("INVALID_ARGUMENT", "terminal.height must be", run, api, ["true"], terminal={"width": 1})
    fails("INVALID_ARGUMENT", "only in the first message", run, api, ["sleep", "602"], {"cwd": "/"})
    fails("INVALID_ARGUMENT", "without one", run, api, ["sleep", "602"], {"terminal": {"width": 1, "height": 1}})
    fails("INVALID_ARGUMENT", "after close_stdin", run, api, ["sleep", "602"], {"stdin": b"x"}, close_stdin=True)
    wait_until(lambda: not is_running(api, b"sleep 602"), SECONDS, "the end of the refused commands")
    api.wait(api.call("Instances/UpdateInstanceState", name="c1", action="stop", force=True))
    fails("FAILED_PRECONDITION", "not running", run, api, ["true"])


@test(180)
def run_command_streams():
    _, entry = start(2)
    api = Api(entry)
    check_streams(api)
    check_directories(api)
    check_controls(api)
    check_refusals(api)


@test(240, cost="long")
def run_command_follows_permissions():
    """The command is recorded, outlives the leader, and is killed when its client loses the role."""
    cluster, entry = start(3)
    alice = role_holder(entry, "alice", {"default": "operator"})
    admin, api = Api(entry), Api(entry, alice.base)
    events = entry.events("lifecycle")
    session = Session(api, "cat; sleep 603 # hunter2")
    session.send(stdin=b"before")
    session.expect(b"before")
    event = events.wait_for(lambda one: one["metadata"].get("action") == "instance-exec", SECONDS)["metadata"]
    assert (event["requestor"]["username"], event["context"]["command"][0]) == (alice.fingerprint, "sh"), event
    text = entry.covey("audit", "--format", "json").stdout
    opened = [one for one in json.loads(text) if one["method"] == METHOD]
    assert [(one["result"], one["object"], one["detail"]) for one in opened] == \
        [("opened", "/1.0/instances/c1", "program=sh")] and "hunter2" not in text, opened
    if not cluster.single:
        wait_until(lambda: cluster.role_counts()[0] == 3, SECONDS, "three voters")
        cluster.leader().kill()
        cluster.leader()
        session.send(stdin=b"after")
        session.expect(b"after")
    alice.set_roles({"default": "viewer"})
    fails("PERMISSION_DENIED", "", session.finish)
    wait_until(lambda: not is_running(admin, b"sleep 603"), SECONDS, "the end of the command")
    fails("PERMISSION_DENIED", "operator", run, api, ["true"])


main()
