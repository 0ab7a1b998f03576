"""How instances start and end: ephemeral ones, automatic restarts, the state Ready, shutdown order, @startup."""
import datetime
import json
import os
import signal
import subprocess
import time
import zoneinfo

from harness import Cluster, execute, main, needs_covey, refused, test, wait_until
from rest import Console

ASK_SOCKET = """
import socket, sys
s = socket.socket(socket.AF_UNIX)
s.connect(sys.argv[1])
s.sendall(sys.argv[2].encode())
sys.stdout.buffer.write(s.makefile("rb").read())
"""


def create(rest, name, config=None, **fields):
    rest.post("/1.0/instances", {
        "name": name, "source": {"type": "image", "alias": "busybox"}, "config": config or {}, **fields})


def act(rest, name, action, **fields):
    rest.put(f"/1.0/instances/{name}/state", {"action": action, **fields})


def launch(rest, name, config=None, **fields):
    create(rest, name, config, **fields)
    act(rest, name, "start")


def state(rest, name):
    return rest.get(f"/1.0/instances/{name}/state")


def config_of(rest, name):
    return rest.get(f"/1.0/instances/{name}")["config"]


def exists(rest, name):
    return f"/1.0/instances/{name}" in rest.get("/1.0/instances")


def wait_recorded_as_stopped(rest, name):
    wait_until(lambda: config_of(rest, name)["volatile.last_state.power"] == "STOPPED", 60, f"{name} stopped")


def crash(rest, name):
    pid = state(rest, name)["pid"]
    assert pid > 0
    os.kill(pid, signal.SIGKILL)
    return pid


def wait_for_other_init(rest, name, pid):
    wait_until(lambda: state(rest, name)["pid"] not in (0, pid), 60, f"a new init in {name}")


def ask_guest_socket(rest, name, method, body=""):
    pid = state(rest, name)["pid"]
    request = f"{method} /1.0 HTTP/1.1\r\nHost: lxd\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    answer = subprocess.run(
        ["nsenter", f"--target={pid}", "--user", "--pid", "--", "python3", "-c", ASK_SOCKET,
         f"/proc/{pid}/root/dev/lxd/sock", request], capture_output=True, timeout=60, check=True).stdout
    head, _, text = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), text


def check_ephemeral(member):
    rest, source = member.rest, f"{member.dir}.share"
    os.mkdir(source)
    launch(rest, "kept", ephemeral=True, devices={"share": {"type": "disk", "source": source, "path": "/mnt"}})
    os.rmdir(source)
    refused(400, "Missing source path", act, rest, "kept", "restart", force=True)
    assert config_of(rest, "kept")["volatile.last_state.power"] == "STOPPED"

    # Exits are noticed even when the init is gone before the start has ended.
    launch(rest, "brief", {"raw.lxc": "lxc.init.cmd=/bin/true"}, ephemeral=True)
    launch(rest, "crashed", ephemeral=True)
    crash(rest, "crashed")
    wait_until(lambda: not exists(rest, "brief") and not exists(rest, "crashed"), 60, "ephemeral instances deleted")
    os.mkdir(source)
    act(rest, "kept", "start")
    act(rest, "kept", "stop", force=True)
    assert not exists(rest, "kept")
    os.rmdir(source)


def check_autorestart(rest):
    launch(rest, "service", {"boot.autorestart": "true"})
    wait_for_other_init(rest, "service", crash(rest, "service"))
    act(rest, "service", "stop", force=True)
    rest.patch("/1.0/instances/service", {"config": {"raw.lxc": "lxc.init.cmd=/bin/false"}})
    act(rest, "service", "start")
    wait_recorded_as_stopped(rest, "service")  # it gives up
    assert state(rest, "service")["started_at"].startswith("0001")


def check_ready(rest):
    def declare(word):
        return ask_guest_socket(rest, "guest", "PATCH", json.dumps({"state": word}))[0]

    def shown():
        listed = next(one for one in rest.get("/1.0/instances?recursion=2") if one["name"] == "guest")
        return {listed["status"], listed["state"]["status"], state(rest, "guest")["status"]}

    before = time.time()
    launch(rest, "guest")
    started = datetime.datetime.fromisoformat(state(rest, "guest")["started_at"]).timestamp()
    assert before - 1 <= started <= time.time() + 1, started
    assert json.loads(ask_guest_socket(rest, "guest", "GET")[1])["state"] == "Started"
    assert declare("Sleepy") == 400
    assert declare("Ready") == 200 and shown() == {"Ready"}
    assert json.loads(ask_guest_socket(rest, "guest", "GET")[1])["state"] == "Ready"
    assert execute(rest, "guest", ["true"])[0] == 0
    assert declare("Started") == 200 and shown() == {"Running"}
    declare("Ready")
    act(rest, "guest", "restart", force=True)
    assert shown() == {"Running"}
    declare("Ready")
    rest.post("/1.0/instances/guest/exec", {"command": ["reboot", "-f"]}, wait=False)
    wait_until(lambda: shown() == {"Running"}, 60, "a reboot ends the state Ready")


def check_file_head(rest):
    path = "/1.0/instances/guest/files?path="
    for name, kind in (("/bin/busybox", "file"), ("/etc", "directory"), ("/sbin/init", "symlink")):
        head, whole = rest.request("HEAD", path + name), rest.request("GET", path + name)
        assert (head.code, head.body, head.headers["x-lxd-type"]) == (200, b"", kind), (name, head.code)
        assert all(head.headers[f"x-lxd-{key}"] == whole.headers[f"x-lxd-{key}"] for key in ("uid", "gid", "mode"))
        assert kind != "file" or int(head.headers["content-length"]) == len(whole.body)
    assert rest.request("HEAD", path + "/absent").code == 404


def check_last_console_output(rest):
    """The monitor passes console output on; here it does so only after the init has exited."""
    console = Console(rest, "guest")
    pid = state(rest, "guest")["pid"]

    def write_to_console(text):
        with open(f"/proc/{pid}/root/dev/console", "wb", buffering=0,
                  opener=lambda path, flags: os.open(path, flags | os.O_NOCTTY)) as file:
            file.write(text)

    wait_until(lambda: write_to_console(b"hello\n") or console.read_until(b"hello", 1), 60, "the console")
    with open(f"/proc/{pid}/stat", encoding="ascii") as file:
        monitor = int(file.read().rpartition(")")[2].split()[1])
    os.kill(monitor, signal.SIGSTOP)
    try:
        write_to_console(b"last words\n")
        os.kill(pid, signal.SIGKILL)
        time.sleep(0.5)  # the delay under test
    finally:
        os.kill(monitor, signal.SIGCONT)
    console.read_until(b"last words")
    console.close()
    wait_recorded_as_stopped(rest, "guest")


def check_snapshots(member):
    rest, links = member.rest, f"{member.dir}/snapshots"
    refused(400, "core.timezone", rest.patch, "/1.0", {"config": {"core.timezone": "Mars/Olympus"}})
    rest.patch("/1.0", {"config": {"core.timezone": "Asia/Kathmandu"}})
    rest.post("/1.0/projects", {"name": "p", "config": {"features.images": "false", "features.profiles": "false"}})
    config = {"snapshots.schedule": "@startup", "snapshots.pattern": "at{{ creation_date|date:'15-04' }}"}
    for name in ("a", "b"):
        rest.post("/1.0/instances?project=p", {
            "name": name, "source": {"type": "image", "alias": "busybox"}, "config": config})

    # A start must not wait for a second operation, which may never get a worker.
    events = member.events("operation", "&project=p")
    done = rest.put("/1.0/instances?project=p", {"state": {"action": "start"}})
    events.wait_for(lambda one: one["metadata"]["id"] == done["id"] and one["metadata"]["status"] == "Success", 60)
    assert not events.matching(lambda one: one["metadata"]["description"] == "Snapshotting instance")
    for name in ("a", "b"):
        [snapshot] = rest.get(f"/1.0/instances/{name}/snapshots?project=p&recursion=1")
        local = datetime.datetime.fromisoformat(snapshot["created_at"]).astimezone(zoneinfo.ZoneInfo("Asia/Kathmandu"))
        assert snapshot["name"] == local.strftime("at%H-%M"), snapshot["name"]
    rest.put("/1.0/instances?project=p", {"state": {"action": "stop", "force": True}})

    # A new snapshot neither rewrites nor reads other links: any scan removes a dangling one.
    first = f"{links}/p_b/{snapshot['name']}"
    written = os.lstat(first).st_ctime_ns
    os.symlink("/nonexistent", f"{links}/p_b/dangling")
    for name in ("two", "three"):
        rest.post("/1.0/instances/b/snapshots?project=p", {"name": name})
    rest.delete("/1.0/instances/b/snapshots/three?project=p")
    wait_until(lambda: not os.path.lexists(f"{links}/p_b/three"), 60, "the link of a deleted snapshot removed")
    assert os.lstat(first).st_ctime_ns == written and os.path.isdir(f"{links}/p_b/two/rootfs")
    os.unlink(f"{links}/p_b/dangling")
    member.restart()
    member.rest.post("/1.0/instances/b/snapshots/two?project=p", {"name": "second"})
    member.rest.post("/1.0/instances/b?project=p", {"name": "c"})
    assert sorted(os.listdir(links)) == ["p_a", "p_c"]
    assert sorted(os.listdir(f"{links}/p_c")) == [snapshot["name"], "second"]


def check_shutdown(member):
    """Each init notes its clean stop in a shared file."""
    rest, source = member.rest, f"{member.dir}.order"
    os.mkdir(source)
    os.chmod(source, 0o777)
    configs = {"early": {"boot.stop.priority": "5"}, "late": {}, "forced": {"boot.host_shutdown_action": "force-stop"}}
    for name, config in configs.items():
        with open(f"{source}/{name}", "w", encoding="ascii") as file:
            file.write(f"#!/bin/sh\ntrap 'sleep {int(name == 'early')}; echo {name} >>/mnt/order; exit' PWR\n"
                       f"touch /mnt/{name}.up\nwhile :; do sleep 600 & wait; done\n")
        os.chmod(f"{source}/{name}", 0o755)
        launch(rest, name, {"raw.lxc": f"lxc.init.cmd=/mnt/{name}", **config},
               devices={"share": {"type": "disk", "source": source, "path": "/mnt"}})
    wait_until(lambda: all(os.path.exists(f"{source}/{name}.up") for name in configs), 60, "all inits")
    member.expected_down = True
    member.admin("shutdown")
    member.stop()
    with open(f"{source}/order", encoding="ascii") as file:
        assert file.read().split() == ["early", "late"]


@test(300, cost="costly")
def instance_ends():
    needs_covey("LXD 5.0 lacks these extensions")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    check_ephemeral(member)
    check_autorestart(member.rest)
    check_ready(member.rest)
    check_file_head(member.rest)
    check_last_console_output(member.rest)
    check_snapshots(member)
    check_shutdown(member)


main()
