"""Instances after their daemon or host has died: ephemeral ones, half-changed owners, a monitor that hangs."""
import contextlib
import glob
import json
import os
import signal
import socket

from harness import Cluster, execute, main, needs_covey, refused, test, wait_until


def create(rest, name, config=None, query="", **fields):
    rest.post(f"/1.0/instances{query}", {
        "name": name, "source": {"type": "image", "alias": "busybox"}, "config": config or {}, **fields})


def launch(rest, name, config=None, **fields):
    """Returns the pids of its init and its monitor."""
    create(rest, name, config, **fields)
    rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    pid = rest.get(f"/1.0/instances/{name}/state")["pid"]
    return pid, int(stat_of(pid)[1])


def stat_of(pid):
    """The fields of /proc/PID/stat after the name. A process that has exited is reported as a zombie."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return ["Z"]


def status_of(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["status"]


@test(240)
def instance_recovery():
    needs_covey("looks at covey's own state")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    proxy = {"type": "proxy", "listen": f"tcp:127.0.0.1:{port}", "connect": "tcp:127.0.0.1:7"}
    launch(member.rest, "served", devices={"echo": proxy})
    execute(member.rest, "served", ["sh", "-c", "setsid nc -ll -p 7 -e cat </dev/null >/dev/null 2>&1 &"])
    nic = {"type": "nic", "nictype": "p2p", "host_name": "hung0"}
    hung, hung_monitor = launch(member.rest, "hung", devices={"eth0": nic})
    lost = launch(member.rest, "lost", {"boot.autostart": "false"}, ephemeral=True)
    brief, brief_monitor = launch(member.rest, "brief", ephemeral=True)

    def echoes(connection):
        connection.sendall(b"x")
        return connection.recv(1) == b"x"

    def connect():
        connection = socket.create_connection(("127.0.0.1", port), 30)
        return connection if echoes(connection) else None
    connection = wait_until(connect, 60, "the proxy")

    # "lost" is killed as in a power failure, and "brief" shuts down.
    member.kill()
    for pid in (*reversed(lost), brief):
        with contextlib.suppress(ProcessLookupError):  # an init dies with its monitor
            os.kill(pid, signal.SIGKILL)
    wait_until(lambda: all(stat_of(pid)[0] == "Z" for pid in (*lost, brief_monitor)), 60, "their end")
    os.kill(hung_monitor, signal.SIGSTOP)
    try:
        member.start()
        wait_until(lambda: status_of(member, "served") == "Running", 60, "the healthy container found")
        assert status_of(member, "hung") == "Error"
        refused(400, "may still be running", member.rest.put, "/1.0/instances/hung/state", {"action": "start"})
        assert socket.if_nametoindex("hung0")
    finally:
        os.kill(hung_monitor, signal.SIGCONT)
    wait_until(lambda: member.rest.get("/1.0/instances/hung/state")["pid"] == hung, 90, "the container found again")
    assert echoes(connection), "the proxy of another container was restarted"
    connection.close()
    wait_until(lambda: "/1.0/instances/brief" not in member.rest.get("/1.0/instances"), 60, "brief deleted")
    assert status_of(member, "lost") == "Stopped"
    member.rest.put("/1.0/instances/lost/state", {"action": "start"})


def volume_of(member, name):
    [path] = glob.glob(f"{member.dir}/storage-pools/*/containers/{name}")
    return os.path.realpath(path)


def interrupt_change_of_owners(member, name):
    """Leaves the volume as a crash does: a plan, and some files that already have their new owner."""
    volume = volume_of(member, name)
    old = os.stat(f"{volume}/rootfs").st_uid
    new = old + 200000

    step = [[[old, new]], [[old, new]]]  # users, groups
    ranges = [{"Isuid": user, "Isgid": not user, "Hostid": new, "Nsid": 0, "Maprange": 65536} for user in (True, False)]
    with open(f"{volume}/instance.shift", "w", encoding="ascii") as file:
        json.dump({"step": 0, "steps": [step, [[], []]], "to": ranges}, file)
    os.chown(f"{volume}/rootfs/etc/passwd", new, new)


def assert_one_owner(root):
    owners = {os.lstat(f"{root}/rootfs/{path}").st_uid for path in (".", "etc/passwd", "etc/group", "bin/busybox")}
    assert len(owners) == 1, owners


@test(240, cost="long")
def instance_owners_after_crash():
    needs_covey("looks at covey's own state")
    cluster = Cluster(2)
    cluster.import_image()
    member, rest = cluster[1], cluster[1].rest
    for name in ("copied", "snapshotted", "moved"):
        create(rest, name, query="?target=node1")
        interrupt_change_of_owners(member, name)
    rest.post("/1.0/instances?target=node1", {"name": "copy", "source": {"type": "copy", "source": "copied"}})
    assert_one_owner(volume_of(member, "copy"))
    rest.post("/1.0/instances/snapshotted/snapshots", {"name": "s"})
    assert_one_owner(f"{member.dir}/snapshots/snapshotted/s")
    rest.post("/1.0/instances/moved?target=node2", {"migration": True})
    assert_one_owner(volume_of(cluster[2], "moved"))


@test(60)
def unfinished_instance_takes_no_files():
    """A file in the root of a failed creation would be acknowledged and then removed with that root."""
    needs_covey("changes covey's database")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    create(member.rest, "c1")
    path = "/1.0/instances/c1/files?path=/root/file"
    member.admin("sql", "global", "UPDATE instances SET phase = 1")
    refused(503, "created or deleted", member.rest.post, path, b"early")
    member.admin("sql", "global", "UPDATE instances SET phase = 0")
    member.rest.post(path, b"in time")
    assert member.rest.request("GET", path).body == b"in time"


main()
