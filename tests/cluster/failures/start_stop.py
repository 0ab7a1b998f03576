"""How a member starts and stops: what it answers before it is ready, what each signal does, the commands around it, without a majority too."""
import contextlib
import fcntl
import os
import pathlib
import re
import signal
import socket
import subprocess
import time

from harness import Cluster, execute, main, needs_covey, program, refused, test, wait_until

QUICK_SECONDS = 10  # what "at once" or "within seconds" may take on a loaded machine


def fast(call, *arguments, **options):
    """A starting daemon holds a call for 2 s, but does not make it wait the 10 s for a leader."""
    begun = time.monotonic()
    value = call(*arguments, **options)
    taken = time.monotonic() - begun
    assert taken < QUICK_SECONDS, f"{taken:.1f} s"
    return value


def ended(member, seconds):
    return member.process.wait(seconds)


def launch(member, name, target=None):
    member.rest.post("/1.0/instances" + (f"?target={target}" if target else ""), {"name": name, "source": {"type": "image", "alias": "busybox"}})
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})
    return wait_until(lambda: member.rest.get(f"/1.0/instances/{name}/state")["pid"], 20, f"{name} running")


def alive(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def long_command(member, name):
    """Waits until a command runs in the container. Returns its operation, and a file whose removal ends it."""
    mark = f"/root/running-{os.urandom(4).hex()}"
    path = f"/proc/{member.rest.get(f'/1.0/instances/{name}/state')['pid']}/root{mark}"
    command = ["sh", "-c", f": >{mark}; while [ -e {mark} ]; do sleep 0.2; done"]
    operation = member.rest.post(f"/1.0/instances/{name}/exec", {"command": command, "wait-for-websocket": False,
                                                                  "interactive": False}, wait=False)
    wait_until(lambda: os.path.exists(path), 20, "the command")
    return operation, path


def standalone(config=None):
    """One standalone server with the image and a pool."""
    cluster = Cluster(1, formed=False)
    one = cluster[1]
    one.preseed({"config": config or {}, "storage_pools": [{"name": "default", "driver": "dir"}],
                 "profiles": [{"name": "default", "devices": {"root": {"path": "/", "pool": "default", "type": "disk"}}}]})
    cluster.import_image()
    return one


@test(120, cost="long")
def before_ready():
    """Without a majority a member is not ready: it says so at once, its local database answers, and it stops at once."""
    cluster = Cluster(3)
    for member in cluster:
        member.stop()
    one = cluster[2].start(wait=False)
    wait_until(lambda: os.path.exists(os.path.join(one.dir, "unix.socket")), 20, "the socket")

    def said():
        error = refused(503, "LXD daemon setup in progress", fast, one.rest.get, "/1.0/profiles")
        return error
    wait_until(said, 20, "the refusal")
    refused(503, "LXD daemon setup in progress", fast, one.rest.get, "/1.0")
    refused(503, "LXD daemon setup in progress", fast, one.rest.put, "/1.0/profiles/default", {})
    refused(503, "LXD daemon not ready yet", fast, one.rest.get, "/internal/ready")
    assert cluster[2].name in one.admin("sql", "local", "SELECT name FROM raft_nodes").stdout
    result = one.admin("waitready", "-t", "2", check=False)
    assert result.returncode == 1 and "LXD still not running after 2s timeout (LXD daemon not ready yet)" in result.stderr, result
    begun = time.monotonic()
    one.stop(seconds=QUICK_SECONDS)
    assert one.process.returncode == 0 and time.monotonic() - begun < QUICK_SECONDS
    result = one.admin("waitready", "--timeout=1", check=False)
    assert result.returncode == 1 and "LXD still not running after 1s timeout (" in result.stderr, result


@test(60)
def ready_when_rest_answers():
    """`waitready` ends once REST is served, also when the gateway comes up long after the daemon: scripts go on with `lxc` at once."""
    needs_covey("it has no gateway")
    cluster = Cluster(1, formed=False)
    one = cluster[1].stop()
    tools = os.path.join(one.test.dir, "tools")
    os.mkdir(tools)
    os.symlink(program("covey-instance"), os.path.join(tools, "covey-instance"))
    slow = os.path.join(tools, "covey-gateway")
    with open(slow, "w", encoding="utf-8") as file:
        file.write(f'#!/bin/sh\nflock {slow} true\nexec {program("covey-gateway")} "$@"\n')
    os.chmod(slow, 0o755)
    one.extra_environment = {"COVEY_LIBEXEC": tools}
    with open(slow, encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        one.start(wait=False)
        wait_until(lambda: one.log_tail(1000).count("daemon.ready") == 2, 30, "a daemon that lacks only its gateway")
        result = one.admin("waitready", "--timeout=1", check=False)
        assert result.returncode == 1, result
    one.admin("waitready", "--timeout=30")
    assert one.rest.get("/1.0")["auth"] == "trusted"


@test(120)
def gateway_comes_back():
    """Ready means that REST answers, on both sockets. A gateway that is killed is started again; who connects meanwhile waits."""
    one = Cluster(1, formed=False)[1]
    one.rest.patch("/1.0", {"config": {"core.https_address": one.core_address}})
    for _ in range(3):
        one.restart()
        assert one.rest.get("/1.0")["auth"] == "trusted"
        assert one.tls().get("/1.0")["auth"] == "untrusted"
    for _ in range(3):
        pid, = one.children("covey-gateway")
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: pid not in one.children("covey-gateway"), 5, "its end", every=0.01)  # pylint: disable=cell-var-from-loop
        assert one.tls().get("/1.0")["auth"] == "untrusted"
        assert one.rest.get("/1.0")["auth"] == "trusted"


@test(120, cost="long")
def shutdown_without_quorum():
    """§18.32: of three members two are gone: lists fail within patience, and `shutdown` on the third ends and stops its instances."""
    cluster = Cluster(3, config={"cluster.offline_threshold": "11"})
    cluster.import_image()
    pid = launch(cluster[1], "c1", "node3")
    last = cluster[3]
    cluster[1].stop()
    cluster[2].kill()
    begun = time.monotonic()
    refused(503, "no available", last.rest.get, "/1.0/cluster/members?recursion=1", timeout=30)
    assert time.monotonic() - begun < 20
    assert alive(pid)
    begun = time.monotonic()
    last.expected_down = True
    result = last.admin("shutdown", seconds=60)
    assert result.returncode == 0 and not last.alive() or ended(last, 5) == 0
    assert time.monotonic() - begun < 45, f"{time.monotonic() - begun:.1f} s"  # 30 s of them for an init that does not listen
    assert not alive(pid)


@test(180)
def sigterm_waits_for_operations():
    """SIGTERM: no new changes, what is under way may end, instances go on; a second signal changes nothing."""
    cluster = Cluster(3)
    cluster.import_image()
    one = cluster[3]
    pid = launch(cluster[1], "c1", one.name)
    operation, running = long_command(cluster[1], "c1")
    one.expected_down = True
    one.process.send_signal(signal.SIGTERM)
    wait_until(lambda: one.rest.request("PATCH", "/1.0/profiles/default", {"description": "x"}).code == 503, QUICK_SECONDS, "refusal")
    one.process.send_signal(signal.SIGTERM)
    refused(503, "LXD is shutting down", one.rest.post, "/1.0/profiles", {"name": "p"})
    assert one.rest.get("/1.0")["api_version"] == "1.0"
    assert any(entry["id"] == operation["id"] for entry in one.rest.get("/1.0/operations?recursion=1").get("running", []))
    refused(404, "not found", one.rest.delete, "/1.0/operations/00000000-0000-4000-8000-000000000000")
    assert one.alive()
    result = one.admin("shutdown", check=False)
    assert result.returncode == 1 and "Shutdown already in progress" in result.stderr, result
    os.unlink(running)
    assert ended(one, 30) == 0
    done = cluster[1].rest.get(f"/1.0/operations/{operation['id']}/wait?timeout=20")
    assert done["status"] == "Success", done
    assert alive(pid)
    cluster[1].rest.put("/1.0/profiles/default", cluster[1].rest.get("/1.0/profiles/default") | {"description": "others serve"})
    one.start()


@test(180)
def other_signals():
    """SIGHUP does nothing; SIGINT and SIGQUIT do not wait; SIGPWR stops the instances, and the next start brings them back."""
    one = standalone()
    pid = launch(one, "c1")
    one.process.send_signal(signal.SIGHUP)
    time.sleep(0.5)
    one.rest.get("/1.0/profiles")
    for number in (signal.SIGINT, signal.SIGQUIT):
        _, running = long_command(one, "c1")
        one.stop(number, seconds=QUICK_SECONDS)
        assert one.process.returncode == 0 and alive(pid)
        one.start()
        os.unlink(running)
    one.stop(signal.SIGPWR)
    assert one.process.returncode == 0 and not alive(pid)
    one.start()
    wait_until(lambda: one.rest.get("/1.0/instances/c1")["status"] == "Running", 30, "c1 back")


@test(180)
def shutdown_command():
    """`shutdown -t` gives up waiting and says so while the shutdown goes on; core.shutdown_timeout bounds it; `-f` does not wait; a second one is refused."""
    one = standalone({"core.shutdown_timeout": "1"})
    launch(one, "c1")
    _, running = long_command(one, "c1")
    one.expected_down = True
    result = one.admin("shutdown", "-t", "2", check=False)
    assert result.returncode == 1 and "LXD still running after 2s timeout" in result.stderr, result
    assert one.alive()
    result = one.admin("shutdown", check=False)
    assert result.returncode == 1 and "Shutdown already in progress" in result.stderr, result
    one.kill()
    one.start()
    os.unlink(running)
    long_command(one, "c1")
    one.rest.patch("/1.0", {"config": {"core.shutdown_timeout": "0"}})
    one.expected_down = True
    begun = time.monotonic()
    one.admin("shutdown")
    assert ended(one, 5) == 0 and time.monotonic() - begun < 50
    one.start()
    one.rest.patch("/1.0", {"config": {"core.shutdown_timeout": "5"}})
    wait_until(lambda: one.rest.get("/1.0/instances/c1")["status"] == "Running", 30, "c1 back")
    long_command(one, "c1")
    one.expected_down = True
    begun = time.monotonic()
    one.admin("shutdown", "--force")
    assert ended(one, 5) == 0 and time.monotonic() - begun < 50


@test(180, cost="long")
def hanging_handler():
    """A stop does not wait for ever for a call that hangs: here its helper process is stopped."""
    os.environ["TSAN_OPTIONS"] = os.environ.get("TSAN_OPTIONS", "") + ":report_thread_leaks=0"  # one is left behind on purpose
    one = standalone()
    launch(one, "c1")
    long_command(one, "c1")
    helpers = wait_until(lambda: one.children("covey-instance"), 10, "the helper")
    for pid in helpers:
        os.kill(pid, signal.SIGSTOP)
    try:
        one.stop(signal.SIGINT, seconds=30)
    finally:
        for pid in helpers:
            with contextlib.suppress(ProcessLookupError):  # it may have exited with the daemon
                os.kill(pid, signal.SIGCONT)
    assert one.process.returncode == 0
    one.start()
    assert one.rest.get("/1.0/instances/c1")["status"] == "Running"
    one.stop(signal.SIGINT)  # the command still runs


@test(120)
def activate_if_needed():
    """`activateifneeded` prints nothing and connects only to a server that has something to do."""
    one = standalone()

    def asked(socket_there):
        """True if the command wanted the daemon: without one that is an error."""
        result = one.admin("activateifneeded", check=False)
        assert result.stdout == "" and (result.returncode == 0) == (result.stderr == ""), result
        return result.returncode != 0

    launch(one, "c1")
    assert not asked(True)  # it runs: connected
    one.stop()
    assert asked(False)  # c1 ran
    one.start()
    assert one.rest.get("/1.0/instances/c1")["status"] == "Running"  # `waitready` waits for what starts with the daemon
    one.rest.put("/1.0/instances/c1/state", {"action": "stop", "force": True, "timeout": 5})
    one.stop()
    assert not asked(False)
    one.start()
    one.rest.patch("/1.0/instances/c1", {"config": {"boot.autostart": "true"}})
    one.stop()
    assert asked(False)
    one.start()
    one.rest.patch("/1.0/instances/c1", {"config": {"boot.autostart": "false"}})
    one.rest.patch("/1.0", {"config": {"core.https_address": one.address}})
    one.stop()
    assert asked(False)
    never = os.path.join(one.test.dir, "never")
    os.mkdir(never)
    result = one.admin("activateifneeded", env={"COVEY_DIR": never, "LXD_DIR": never})
    assert result.stdout + result.stderr == ""
    if os.path.exists("/usr/bin/setpriv"):
        result = one.run(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", program("covey"), "admin", "activateifneeded"], check=False)
        assert result.returncode == 1 and "This must be run as root" in result.stderr, result


@test(120, cost="long")
def a_start_that_failed_at_boot_is_told():
    """What ran before and does not start with its member is a warning until it runs."""
    one = standalone()
    launch(one, "c1")
    shared = os.path.join(one.test.dir, "shared")
    os.mkdir(shared)
    one.lxc("config", "device", "add", "c1", "shared", "disk", f"source={shared}", "path=/srv")
    one.admin("shutdown")
    ended(one, 60)
    os.rmdir(shared)
    one.start()

    def warnings():
        return [found["last_message"] for found in one.rest.get("/1.0/warnings?recursion=1")
                if found["type"] == "Failed to autostart instance" and found["status"] == "new"
                and found["entity_url"] == "/1.0/instances/c1"]
    assert "shared" in wait_until(warnings, 20, "the warning")[0]
    os.mkdir(shared)
    wait_until(lambda: not warnings(), 60, "the repeated start")
    assert one.rest.get("/1.0/instances/c1")["status"] == "Running"


@test(120)
def socket_activation():
    """The daemon takes the listening sockets that a service manager opened for it, and leaves their files there."""
    one = Cluster(1, formed=False)[1]
    one.rest.get("/internal/ready")
    one.stop()
    paths = [os.path.join(one.dir, name) for name in ("grpc.socket", "unix.socket")]
    with socket.socket(socket.AF_UNIX) as grpc, socket.socket(socket.AF_UNIX) as rest:
        for listening, path in zip((grpc, rest), paths):
            listening.bind(path)
            listening.listen(8)
        inodes = [os.stat(path).st_ino for path in paths]

        def hand_over():
            high = [fcntl.fcntl(listening.fileno(), fcntl.F_DUPFD, 100) for listening in (grpc, rest)]
            for number, fd in enumerate(high):
                os.dup2(fd, 3 + number, inheritable=True)
        waiting = subprocess.Popen([program("covey"), "admin", "waitready", "-t", "30"], env=one.environment())  # already in its queue
        with open(one.stderr, "ab") as stderr:
            one.process = subprocess.Popen(["sh", "-c", 'LISTEN_PID=$$ exec "$@"', "sh", program("coveyd"), "--dir", one.dir],
                                           env=one.environment() | {"LISTEN_FDS": "2"}, stdin=subprocess.DEVNULL, stdout=stderr, stderr=stderr,
                                           pass_fds=(3, 4), preexec_fn=hand_over)
    one.expected_down = False
    assert waiting.wait(40) == 0
    one.wait_ready()
    one.rest.get("/1.0")
    one.stop()
    assert [os.stat(path).st_ino for path in paths] == inodes
    one.start()  # without a manager the stale file is replaced
    one.admin("sql", "local", "SELECT 1")


@test(120, cost="long")
def removed_member_does_not_start():
    """A member whose row is gone never becomes ready; it says why, on stderr when it ends or in its log when it waits for the leader's word."""
    cluster = Cluster(3)
    one = cluster[3].stop()
    cluster[1].admin("sql", "global", f"DELETE FROM nodes WHERE address = '{one.address}'")
    wait_until(lambda: one.name not in cluster[1].members(), 20, "the row gone")
    one.start(wait=False)
    one.expected_down = True

    def told():
        with open(one.stderr, encoding="utf-8") as stderr, open(one.logfile, encoding="utf-8") as log:
            return f"No node registered with address {one.address}" in stderr.read() if not one.alive() else "member.removed" in log.read()
    wait_until(told, 40, "why it does not start")
    assert one.admin("waitready", "--timeout=1", check=False).returncode == 1
    assert sorted(cluster[1].members()) == ["node1", "node2"]
    # Without its local database a member does not take itself for a server of its own.
    two = cluster[2].stop()
    for content, text in ((b"\xa5" * 8192, "local.db"), (None, "is the log of a cluster's member")):
        for suffix in ("", "-wal", "-shm"):
            if os.path.exists(f"{two.dir}/database/local.db{suffix}"):
                os.remove(f"{two.dir}/database/local.db{suffix}")
        if content:
            with open(f"{two.dir}/database/local.db", "wb") as file:
                file.write(content)
        two.start(wait=False)
        two.expected_down = True
        wait_until(lambda: not two.alive(), 20, "the end of a start")
        with open(two.stderr, encoding="utf-8") as stderr:
            said = stderr.read()
        assert text in said, said


@test(180, cost="long")
def powered_off_stays_off():
    """A container that powers itself off is not started again with its daemon; one that was stopped with its daemon is."""
    cluster = Cluster(2)
    cluster.import_image()
    for name in ("c1", "c2"):
        launch(cluster[1], name, "node2")

    def power(name):
        return cluster[1].rest.get(f"/1.0/instances/{name}")["config"]["volatile.last_state.power"]
    execute(cluster[1].rest, "c1", ["sh", "-c", "(sleep 0.3; kill -9 -1; poweroff -f) >/dev/null 2>&1 &"])
    wait_until(lambda: power("c1") == "STOPPED", 40, "the end of c1 written down")
    cluster[2].stop(signal.SIGPWR)
    cluster[2].start()
    wait_until(lambda: cluster[1].rest.get("/1.0/instances/c2")["status"] == "Running", 40, "c2 back")
    time.sleep(2)
    assert cluster[1].rest.get("/1.0/instances/c1")["status"] == "Stopped"
    assert power("c2") == "RUNNING"


@test(180, cost="long")
def patient_stop():
    """A stop without a time limit waits, can be cancelled, lets a forced one through, and ends when the container does."""
    cluster = Cluster(2)
    cluster.import_image()
    pid = launch(cluster[1], "c1", "node2")
    stop = {"action": "stop", "timeout": -1, "force": False}
    os.kill(pid, signal.SIGSTOP)  # an init that does not listen

    def begin():
        operation = cluster[1].rest.put("/1.0/instances/c1/state", stop, wait=False)
        assert operation["may_cancel"] is True and operation["description"] == "Stopping instance", operation
        time.sleep(4)  # longer than its member waits for it
        assert cluster[1].rest.get(f"/1.0/operations/{operation['id']}")["status"] == "Running"
        return f"/1.0/operations/{operation['id']}"
    operation = begin()
    cluster[2].rest.delete(operation)
    assert cluster[1].rest.get(f"{operation}/wait?timeout=20")["status"] == "Cancelled"
    assert alive(pid)
    operation = begin()
    cluster[2].rest.put("/1.0/instances/c1/state", {"action": "stop", "timeout": 5, "force": True})
    assert cluster[1].rest.get(f"{operation}/wait?timeout=20")["status"] == "Success"
    assert cluster[1].rest.get("/1.0/instances/c1")["status"] == "Stopped"
    cluster[1].rest.put("/1.0/instances/c1/state", {"action": "start", "timeout": 30})
    cluster[1].rest.put("/1.0/instances/c1/state", stop)


@test(60, cost="long")
def start_waits_for_inherited_lock():
    """A program that a killed daemon was starting holds the directory's lock until exec. A living daemon keeps it."""
    needs_covey("LXD has no such lock")
    one = Cluster(1, formed=False)[1]
    second = subprocess.run([program("coveyd"), "--dir", one.dir], env=one.environment(), capture_output=True,
                            text=True, timeout=30, check=False)
    assert second.returncode != 0 and "another coveyd is already using" in second.stderr, second
    one.kill()
    with open(f"{one.dir}/coveyd.lock", "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        one.start(wait=False)
        time.sleep(0.3)
    one.wait_ready()


@test(30)
def shutdown_units_leave_time_for_the_unmounts():
    """The units stop one after the other, and poweroff.target and reboot.target act by force after 30 minutes."""
    needs_covey("LXD has other units")
    units = pathlib.Path(program("coveyd")).parent.parent / "lib/systemd/system"
    limits = [int(re.search(r"^TimeoutStopSec=(\d+)s$", (units / f"{name}.service").read_text(), re.M)[1])
              for name in ("covey-shutdown", "covey")]
    assert sum(limits) <= 28 * 60, limits


main()
