"""Pauses a request of each kind of job, and sends each other request for the same object. The expectations come from
the tables in docs/design/jobs.md, which are generated from the code."""
import concurrent.futures
import contextlib
import os
import pathlib
import re
import signal
import socket
import struct
import time
from typing import NamedTuple

from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, refused, request_in_world, test, wait_until
from rest import RestError
from slow_guests import SECONDS, launch, make_share, request_halt, state

PAGE = pathlib.Path(__file__).parents[3] / "docs/design/jobs.md"
INSTANCES = "/1.0/instances"
VOLUMES = "/1.0/storage-pools/default/volumes/custom"
IMAGE = {"type": "image", "alias": "busybox"}
COPY = {"type": "copy"}
REFRESH = COPY | {"refresh": True, "replace": True}
WAIT_SECONDS = 10  # of a user's request for a busy object


class Request(NamedTuple):
    """`{}` in the path and the body stands for the object's name."""
    method: str
    path: str
    body: object = None
    also: str = ""  # another kind that it claims on the same object
    needs: str = ""  # "running" or "stopped"
    turn: int = 0  # a later one if the waiting request affects how others are refused


def power(action, needs="running", **fields):
    return Request("PUT", INSTANCES + "/{}/state", {"action": action, "timeout": 1, **fields}, needs=needs)


ON_INSTANCES = {
    "force-restart": power("restart", force=True),
    "force-stop": power("stop", force=True),
    "start": power("start", needs=""),
    "stop": power("stop"),
    "restart": power("restart"),
    "freeze": power("freeze"),
    "unfreeze": power("unfreeze"),
    "update": Request("PATCH", INSTANCES + "/{}",
                      {"devices": {"host": {"type": "disk", "source": "/usr/share", "path": "/mnt"}}}),
    "adjust": Request("PATCH", INSTANCES + "/{}", {"config": {"limits.processes": "500"}}),
    "snapshot": Request("POST", INSTANCES + "/{}/snapshots", {}),
    "restore": Request("PUT", INSTANCES + "/{}", {"restore": "first"}),
    "copy": Request("POST", INSTANCES, {"name": "copy-of-{}", "source": COPY | {"source": "{}"}}),
    "refresh": Request("POST", INSTANCES, {"name": "{}", "source": REFRESH | {"source": "origin"}}, needs="stopped"),
    "rebuild": Request("POST", INSTANCES + "/{}/rebuild", {"source": IMAGE}, needs="stopped"),
    "publish": Request("POST", "/1.0/images", {"source": {"type": "instance", "name": "{}"}}, needs="stopped",
                       turn=1),
    "rename": Request("POST", INSTANCES + "/{}", {"name": "renamed-{}"}, needs="stopped"),
    "migrate": Request("POST", INSTANCES + "/{}", {"name": "{}", "migration": True, "pool": "other"}),
    "delete": Request("DELETE", INSTANCES + "/{}", needs="stopped", turn=2),
}
ON_VOLUMES = {
    "update": Request("PATCH", VOLUMES + "/{}", {"config": {"user.note": "changed"}}),
    "resize": Request("PATCH", VOLUMES + "/{}", {"config": {"size": "20MiB"}}, also="update"),
    "remap": Request("PATCH", VOLUMES + "/{}", {"config": {"security.unmapped": "true"}}, also="update"),
    "snapshot": Request("POST", VOLUMES + "/{}/snapshots", {}),
    "copy": Request("POST", VOLUMES, {"name": "copy-of-{}", "source": COPY | {"pool": "default", "name": "{}"}}),
    "restore": Request("PUT", VOLUMES + "/{}", {"restore": "first"}),
    "refresh": Request("POST", VOLUMES, {"name": "{}", "source": REFRESH | {"pool": "default", "name": "origin"}}),
    "attach": Request("POST", INSTANCES, {"name": "user-of-{}", "source": IMAGE, "start": True, "devices": {
        "data": {"type": "disk", "pool": "default", "source": "{}", "path": "/mnt"}}}, turn=2),
    "move": Request("POST", VOLUMES + "/{}", {"name": "{}", "pool": "other"}, turn=2),
}
# These need another server, Ceph or a backup target, or cannot be requested. unit/server/jobs has all pairs.
NOT_ON_INSTANCES = {"create", "force-stop-ephemeral", "recover", "send", "replicate", "backup", "check", "inspect",
                    "visit", "read-data", "lease", "apply", "due-start", "scheduled-snapshot"}
NOT_ON_VOLUMES = {"recover", "hand-over", "delete", "keep-owners", "change-owners", "visit", "pin",
                  "scheduled-snapshot"}


def read_table(title):
    """Returns the kinds that each kind waits for in their first phase, and each kind's word in errors."""
    section = PAGE.read_text(encoding="utf-8").split(f"### {title}\n")[1].split("###")[0]
    rows = re.findall(r"^\| `([\w-]+)` \|.*\| (.*) \|.*\|.*\| (\w+) \|$", section, re.MULTILINE)
    kinds = {row[0] for row in rows}
    later = "while that runs alone|in its copy phase|for the same instance"
    listed = {kind: set(re.findall(rf"`([\w-]+)`(?! (?:{later}))", cell)) for kind, cell, _ in rows}
    return ({kind: kinds - listed[kind] if cell.startswith("all") else listed[kind] for kind, cell, _ in rows},
            {kind: action for kind, _, action in rows})


def fill(value, name):
    if isinstance(value, dict):
        return {key: fill(item, name) for key, item in value.items()}
    return value.replace("{}", name) if isinstance(value, str) else value


def send(member, request, name, /, **changes):
    """Returns the error's text, or None."""
    try:
        member.rest.call(request.method, fill(request.path, name), fill(request.body and request.body | changes, name),
                         timeout=SECONDS)
    except RestError as error:
        return error.text
    return None


@contextlib.contextmanager
def paused(member, pool, noun, requests):
    """Each request is paused on an object that has the name of its kind."""
    path = member.environment()["COVEY_TEST_CRASH_AT"].removeprefix("@")
    holders = []
    try:
        for kind, request in requests.items():
            pathlib.Path(path).write_text(f"wait job:{noun}:{kind}", encoding="ascii")
            holders.append(pool.submit(send, member, request, kind))
            wait_until(lambda: not os.path.exists(path) or holders[-1].done(), SECONDS, f"the job {kind}")
            assert not holders[-1].done(), (kind, holders[-1].result())
        yield
    finally:
        for name in (path, f"{path}.reached"):
            pathlib.Path(name).unlink(missing_ok=True)
    concurrent.futures.wait(holders)


def request_all(member, pool, requests, title, is_possible):
    """Requests that coexist go first, because they would have to queue behind the others. Returns the kinds that
    a forced stop has to wait for; forced requests are not refused after a user's time."""
    waits_for, actions = read_table(title)
    claims = {kind: {kind, request.also} - {""} for kind, request in requests.items()}
    pairs = [(held, kind) for held in requests for kind in requests if is_possible(held, kind)]
    waiting = [(held, kind) for held, kind in pairs if any(waits_for[one] & claims[held] for one in claims[kind])]
    wrong = {}

    def request(held, kind):
        second = {"name": f"second-of-{held}"} if kind in ("copy", "attach") else {}
        return send(member, requests[kind], held, **second)

    for pair in pairs:
        if pair not in waiting and (error := request(*pair)):
            wrong[pair] = error
    for turn in sorted({one.turn for one in requests.values()}):
        results = {pair: pool.submit(request, *pair) for pair in waiting
                   if requests[pair[1]].turn == turn and not pair[1].startswith("force-")}
        for (held, kind), result in results.items():
            # Updates of a volume may also wait for each other.
            words = {actions[one] for one in claims[held] | claims[kind] & {"update"}}
            texts = [f'is busy running a "{word}" operation' for word in words]
            if held == "delete":  # some handlers refuse at once
                texts.append("is being created or deleted")
            if not any(text in (result.result() or "") for text in texts):
                wrong[held, kind] = result.result()
    assert not wrong, "\n".join(f"{kind} during {held}: {error}" for (held, kind), error in wrong.items())
    assert 0 < len(waiting) < len(pairs)
    return [held for held, kind in waiting if kind == "force-stop"]


def create_server():
    needs_covey("crash points")
    cluster = Cluster(1, formed=False)
    member = allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    member.rest.post("/1.0/storage-pools", {"name": "other", "driver": "dir"})
    return member


def check_instances(member, pool):
    assert set(read_table("Claims on instances")[0]) == set(ON_INSTANCES) | NOT_ON_INSTANCES
    member.rest.post(INSTANCES, {"name": "origin", "source": IMAGE})
    for kind, request in ON_INSTANCES.items():
        member.rest.post(INSTANCES, {"name": kind, "source": IMAGE, "start": request.needs == "running"})
        if kind != "rebuild":
            member.rest.post(f"{INSTANCES}/{kind}/snapshots", {"name": "first"})

    def is_possible(held, kind):
        if kind == "rebuild" or (held, kind) == ("rebuild", "restore"):  # a rebuild refuses snapshots at once
            return False
        if (held, kind) == ("migrate", "delete"):  # it cancels the move; see job_phases.py
            return False
        if held == "publish" and kind == "stop":  # the instance is stopped; see client_moves.py
            return False
        return ON_INSTANCES[kind].needs != "stopped" or ON_INSTANCES[held].needs != "running"

    with paused(member, pool, "instance", ON_INSTANCES):
        awaited = request_all(member, pool, ON_INSTANCES, "Claims on instances", is_possible)
        stop = ON_INSTANCES["force-stop"]
        stops = {held: member.rest.put(fill(stop.path, held), stop.body, wait=False)["id"]
                 for held in awaited if held not in ("rename", "delete")}
    for held, operation in stops.items():
        member.rest.wait(f"/1.0/operations/{operation}")
        assert state(member, held)["status"] == "Stopped", held
    left = [url for url in member.rest.get(INSTANCES) if "second-of" in url]
    assert not left, f"copies that were refused have left {left}"


def check_volumes(member, pool):
    assert set(read_table("Claims on custom volumes")[0]) == set(ON_VOLUMES) | NOT_ON_VOLUMES
    member.rest.post(VOLUMES, {"name": "origin"})
    for kind in ON_VOLUMES:
        member.rest.post(VOLUMES, {"name": kind})
        member.rest.post(f"{VOLUMES}/{kind}/snapshots", {"name": "first"})

    def is_possible(held, kind):
        return (held, kind) != ("update", "move")  # an instance is running with that volume by then

    with paused(member, pool, "volume", ON_VOLUMES):
        request_all(member, pool, ON_VOLUMES, "Claims on custom volumes", is_possible)


@test(300, cost="long", every_ci_run=True)
def jobs_on_instances_follow_the_table():
    with concurrent.futures.ThreadPoolExecutor(len(ON_INSTANCES) ** 2) as pool:
        check_instances(create_server(), pool)


@test(240, cost="long", every_ci_run=True)
def jobs_on_volumes_follow_the_table():
    with concurrent.futures.ThreadPoolExecutor(len(ON_VOLUMES) ** 2) as pool:
        check_volumes(create_server(), pool)


@test(120)
def jobs_let_a_forced_stop_end_a_restart():
    """The guest ignores the request to halt, and a move is waiting for the restart."""
    member = create_server()
    share = make_share(member)
    launch(member, "deaf", share, {})
    restart, = request_halt(member, share, {"deaf": "restart"})
    body, began = {"name": "deaf", "migration": True, "pool": "other"}, time.monotonic()
    move = member.rest.post(f"{INSTANCES}/deaf", body, wait=False)
    member.rest.put(f"{INSTANCES}/deaf/state", {"action": "stop", "force": True})
    refused(400, "replaced by another request", member.rest.wait, f"/1.0/operations/{restart}")
    was_slow = time.monotonic() - began >= WAIT_SECONDS
    try:
        member.rest.wait(f"/1.0/operations/{move['id']}")
    except RestError as error:
        if not (was_slow and "is busy running" in error.text):
            raise
        member.rest.post(f"{INSTANCES}/deaf", body)
    assert state(member, "deaf")["status"] == "Stopped"
    assert member.rest.get(f"{INSTANCES}/deaf")["expanded_devices"]["root"]["pool"] == "other"


@test(120)
def jobs_let_a_user_cancel_a_stop_with_a_time_limit():
    member = create_server()
    share = make_share(member)
    pid = launch(member, "deaf", share, {})
    asked = pathlib.Path(share, "deaf.asked")
    body = {"action": "stop", "timeout": 300}
    operation = member.rest.put(f"{INSTANCES}/deaf/state", body, wait=False)
    wait_until(asked.exists, SECONDS, "the halt signal")

    def cancel(operation):
        assert operation["may_cancel"], operation
        member.rest.delete(f"/1.0/operations/{operation['id']}")
        assert member.rest.get(f"/1.0/operations/{operation['id']}/wait?timeout=30")["status"] == "Cancelled"
        assert state(member, "deaf")["pid"] == pid
    cancel(operation)
    operation = member.rest.put(INSTANCES, {"state": body | {"action": "restart"}}, wait=False)
    wait_until(lambda: member.rest.get("/1.0/jobs"), SECONDS, "the job")
    cancel(operation)
    operation = member.rest.put(f"{INSTANCES}/deaf/state", body, wait=False)
    member.kill()
    member.start()
    cancel(member.rest.get(f"/1.0/operations/{operation['id']}"))
    assert not member.rest.put(f"{INSTANCES}/deaf/state", body | {"force": True})["may_cancel"]


@test(300, cost="long", every_ci_run=True)
def jobs_on_schedules_do_not_fail_a_request():
    member = create_server()
    member.rest.post(INSTANCES, {"name": "c1", "source": IMAGE})
    config = {"snapshots.schedule": "* * * * *", "snapshots.schedule.stopped": "true"}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(member, "job:instance:scheduled-snapshot",
                        lambda: member.rest.patch(f"{INSTANCES}/c1", {"config": config})):
            start = pool.submit(send, member, ON_INSTANCES["start"], "c1")
            assert not concurrent.futures.wait([start], WAIT_SECONDS + 3).done, start.result()
        assert start.result() is None


@test(120, cost="long", every_ci_run=True)
def jobs_on_hosts_leave_file_sessions_alone():
    """The host examines the exit of a container only after a forced stop, when an SFTP session has begun."""
    member = create_server()
    member.rest.post(INSTANCES, {"name": "c1", "source": IMAGE, "start": True})
    pid = state(member, "c1")["pid"]
    upgrade = f"GET {INSTANCES}/c1/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: sftp\r\n\r\n"
    with socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(SECONDS)
        with waiting_at(member, "watcher:probed", lambda: os.kill(pid, signal.SIGKILL)):
            member.rest.put(f"{INSTANCES}/c1/state", {"action": "stop", "force": True})
            stream.connect(f"{member.dir}/unix.socket")
            stream.sendall(request_in_world(upgrade.encode()))
            assert stream.recv(4096).startswith(b"HTTP/1.1 101 ")
        time.sleep(2)  # nothing shows that the session is not about to end
        stream.sendall(struct.pack("!IBI", 5, 1, 3))  # SSH_FXP_INIT
        assert stream.recv(4096), "the session has ended"


main()
