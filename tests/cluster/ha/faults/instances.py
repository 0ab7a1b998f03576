"""Instances that should run and do not, and devices that are missing or lost."""
import os
import re
import signal
import socket

from faults import SECONDS, Finding, fault, run_fix
from harness import wait_until
from namespaces import inside
from slow_guests import power

PORT = 8079


@fault("instance")
def failed_restart(cluster):
    member, source = cluster[2], f"{cluster[2].dir}.source"
    os.mkdir(source)
    for name in ("web", "done"):
        member.covey("launch", "busybox", name, "--target", member.name)
    member.covey("config", "device", "add", "web", "data", "disk", f"source={source}", "path=/mnt")
    member.covey("exec", "done", "--", "poweroff", "-f", check=False)  # not a fault
    os.rmdir(source)
    assert member.covey("restart", "web", "--force", check=False).returncode != 0
    assert source in member.admin("doctor", check=False).stdout  # at once, not only after the periodic check
    problem = yield Finding("instance", "web", source, member=member, url="/1.0/instances/web")
    os.mkdir(source)
    run_fix(member, problem, ends="instance", does="start")
    yield
    member.covey("stop", "web", "--force")
    os.rmdir(source)
    assert member.covey("start", "web", check=False).returncode != 0
    member.covey("stop", "web")  # accepted although it is stopped, and ends the condition
    yield
    member.covey("delete", "web", "done")


def init_and_monitor(member, name):
    pid = member.rest.get(f"/1.0/instances/{name}/state")["pid"]
    with open(f"/proc/{pid}/stat", encoding="ascii") as file:
        return pid, int(file.read().rpartition(")")[2].split()[1])


@fault("instance")
def killed_processes(cluster):
    member = next(one for one in cluster if one is not cluster.leader())
    for name in ("unseen", "init", "monitor", "done"):
        member.covey("launch", "busybox", name, "--target", member.name, "-c", "limits.cpu=0")
    pid, monitor = init_and_monitor(member, "unseen")
    member.kill()
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not os.path.exists(f"/proc/{monitor}/fd/0"), SECONDS, "the monitor's exit")
    member.start()
    cluster.wait_online()
    member.covey("exec", "done", "--", "poweroff", "-f", check=False)  # not a fault
    os.kill(init_and_monitor(member, "init")[0], signal.SIGKILL)
    os.kill(init_and_monitor(member, "monitor")[1], signal.SIGKILL)
    for problem in (yield (Finding("instance", "init process", "SIGKILL", url="/1.0/instances/unseen"),
                           Finding("instance", "init process", "SIGKILL", url="/1.0/instances/init"),
                           Finding("instance", "monitor process was killed", url="/1.0/instances/monitor"))):
        run_fix(member, problem, ends="instance")
    member.covey("exec", "init", "--", "poweroff", "-f", check=False)  # The earlier crash is forgotten.
    wait_until(lambda: {power(member, name) for name in ("init", "done")} == {"STOPPED"}, SECONDS, "the exits")
    yield
    member.covey("delete", "--force", "unseen", "init", "monitor", "done")


def proxy_pid(member, name, device):
    """The process that holds the device's lock file, or None."""
    inode = os.stat(f"{member.dir}/containers/{name}/proxy.{device}").st_ino
    with open("/proc/locks", encoding="ascii") as file:
        return next((int(fields[4]) for fields in map(str.split, file) if fields[5].endswith(f":{inode}")), None)


def take_port(member):
    with inside(member):
        return socket.create_server(("127.0.0.1", PORT))


def listens(member):
    with inside(member), socket.socket() as client:
        return client.connect_ex(("127.0.0.1", PORT)) == 0


@fault("device")
def missing_and_lost_devices(cluster):
    member = next(one for one in cluster if one is not cluster.leader())
    member.shell("ip", "link", "add", "plain0", "up", "type", "bridge")
    member.covey("init", "busybox", "app", "--target", member.name)
    member.rest.patch("/1.0/instances/app", {"devices": {
        "http": {"type": "proxy", "listen": f"tcp:127.0.0.1:{PORT}", "connect": "tcp:127.0.0.1:80"},
        "eth0": {"type": "nic", "nictype": "bridged", "parent": "plain0", "host_name": "app0"},
        "eth1": {"type": "nic", "nictype": "routed", "ipv4.address": "10.78.0.2", "host_name": "app1"},
        "nat": {"type": "proxy", "nat": "true", "listen": "tcp:10.78.0.1:81", "connect": "tcp:10.78.0.2:81"}}})
    with take_port(member):  # The next daemon completes the start, except for the proxy.
        member.crash_at("start:running")
        cluster.leader().covey("start", "app", check=False)
        member.revive()
        yield Finding("device", "http", "Address already in use", member=member, url="/1.0/instances/app")
    yield
    wait_until(lambda: listens(member), SECONDS, "the proxy")

    for link in ("app0", "app1", "plain0"):
        member.shell("ip", "link", "set", link, "down")
    yield Finding("device", "eth0", "bridge plain0 is down", member=member)
    member.shell("ip", "link", "set", "plain0", "up")
    wait_until(lambda: member.shell("ip", "link", "show", "app0", "up")
               and "dev app1" in member.shell("ip", "route", "show", "10.78.0.2"), SECONDS, "the links and the route")
    yield

    table = wait_until(lambda: re.search(r"covey_nat_\w+", member.tables()), SECONDS, "the proxy with NAT").group()
    member.shell("nft", "delete", "table", "inet", table)
    member.pause()  # so that the port is taken before the daemon starts the proxy again
    try:
        os.kill(proxy_pid(member, "app", "http"), signal.SIGKILL)
        taken = wait_until(lambda: take_port(member), SECONDS, "the proxy's exit")
    finally:
        member.resume()
    with taken:
        member.shell("ip", "link", "delete", "app0")
        problems = yield (Finding("device", "http", "process has exited", member=member),
                          Finding("device", "eth0", "interface app0", member=member))
    wait_until(lambda: listens(member) and table in member.tables(), SECONDS, "the restored proxies")
    run_fix(member, problems[1], "--force", ends="device", does="restart")
    yield
    member.covey("delete", "app", "--force")
    member.shell("ip", "link", "del", "plain0")
