"""deploy/quickstart: starting, repeating, restarting and removing the demo."""
import contextlib
import glob
import json
import os
import re
import signal
import subprocess

import harness
import leftovers
import machines
import user_host
from harness import PORT, ROOT, execute, main, needs_covey, test, wait_until
from rest import Client

PING = "1 packets received"
BROWSER = os.path.join(ROOT, "gateway", "ui", "test", "quickstart.js")


def output(*command):
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def host_state():
    """The network settings that the demo changes."""
    links = [one["ifname"] for one in json.loads(output("ip", "-json", "link"))]
    return {"links": links, "routes": output("ip", "-4", "route", "show", "table", "all"),
            "firewall": output("nft", "list", "ruleset"),
            "settings": output("sysctl", "--all", "--pattern", r"ipv4\.conf\..*\.(forwarding|route_localnet)")}


def container_cgroups():
    """The cgroups of this test's containers and monitors. Inode numbers tell them from later ones of the same name."""
    found = set()
    for pid in leftovers.processes(harness.CURRENT.id):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
            for name in set(re.findall(r"/lxc\.(?:monitor|payload)\.[^/\n]+", file.read())):
                found |= cgroups_named(name)
    return found


def cgroups_named(name):
    paths = glob.glob(f"/sys/fs/cgroup{name}") + glob.glob(f"/sys/fs/cgroup/*{name}")
    return {(name, path, os.stat(path).st_ino) for path in paths}


class Demo:
    def __init__(self, home_mode=0o700):
        """By default the parent directory is closed to other users, like /root."""
        needs_covey("covey's own script")
        self.dir = os.path.join(harness.CURRENT.dir, "home", "demo")
        os.makedirs(os.path.dirname(self.dir))
        os.chmod(os.path.dirname(self.dir), home_mode)
        self.env = dict(os.environ, COVEY_DEMO_DIR=self.dir, COVEY_TEST_ID=harness.CURRENT.id)
        if not self.env.get("COVEY_PREFIX"):
            self.env["COVEY_PREFIX"] = os.path.join(ROOT, "build", "release", "stage")
        self.before, self.mounts = host_state(), user_host.mounts()

    def run(self, *arguments, code=0):
        result = subprocess.run([os.path.join(ROOT, "deploy", "quickstart"), *arguments], env=self.env, text=True,
                                capture_output=True, stdin=subprocess.DEVNULL, timeout=300, check=False)
        assert result.returncode == code, f"{arguments}: exit {result.returncode}\n{result.stdout}{result.stderr}"
        return result.stdout

    def read(self, name):
        with open(os.path.join(self.dir, name), encoding="ascii") as file:
            return file.read().strip()

    def pids(self):
        return [int(self.read(f"{number}.pid")) for number in (1, 2, 3)]

    def rest(self, number=1):
        return Client(unix=os.path.join(self.read(".view"), str(number), "unix.socket"))

    def succeeds(self, instance, script):
        return execute(self.rest(), instance, ["sh", "-c", script])[0] == 0

    def assert_apis_on_loopback(self):
        certificate = harness.client_certificate()
        for number in (1, 2, 3):
            client = Client(address=f"127.0.0.1{number}:{PORT}", cert=certificate)
            if number == 1:
                client.post("/1.0/certificates", {"type": "client", "password": "covey-demo"})
            assert client.get("/1.0")["environment"]["server_name"] == f"node{number}"

    def remove(self):
        cgroups = container_cgroups()
        self.run("down")
        assert cgroups and not any(one in cgroups_named(one[0]) for one in cgroups), "cgroups are left"
        assert not os.path.exists(self.dir)
        left = leftovers.processes(harness.CURRENT.id)
        assert not left, output("ps", "-f", "-p", ",".join(map(str, [os.getpid(), *left])))
        assert not user_host.mounts_since(self.mounts)
        after = host_state()
        assert after == self.before, {key: (self.before[key], after[key]) for key in after
                                      if after[key] != self.before[key]}


@test(600, alone=True, cost="slow", every_ci_run=True)
def quickstart():
    output("ip", "route", "add", "10.201.77.0/24", "dev", "host0")  # the demo must choose another subnet
    demo = Demo()
    said = demo.run()
    assert "cluster form" in said and said.count("RUNNING") == 3 and PING in "".join(said.splitlines()[-3:]), said
    demo.assert_apis_on_loopback()
    subprocess.run(["node", BROWSER, re.search(r"https://\S+/ui/\S+", said).group()], stdin=subprocess.DEVNULL,
                   env=dict(demo.env, HOME=harness.CURRENT.dir, TMPDIR=harness.CURRENT.dir), timeout=300, check=True)
    subnet = demo.read(".subnet")
    assert subnet == "10.201.78"
    assert demo.succeeds("c3", f"ping -c1 -W30 {user_host.ADDRESS}"), "a container does not reach the host"
    for number in (1, 2):  # the well-known trust password must be useless to containers
        assert demo.succeeds("c1", f"ping -c1 -W30 {subnet}.1{number}")
        assert not demo.succeeds("c1", f"nc -w 1 {subnet}.1{number} {PORT} -e true")

    pids = demo.pids()
    again = demo.run("up")
    assert again.count("RUNNING") == 3 and demo.pids() == pids, again
    assert "launched" not in again and "cluster form" not in again, again
    assert demo.run("status").count("is running (pid") == 3
    os.kill(pids[0], signal.SIGKILL)
    assert PING in demo.run("up")
    assert demo.pids()[0] != pids[0] and demo.pids()[1:] == pids[1:]

    # A reboot ends every process, and with them the namespaces.
    for pid in leftovers.processes(harness.CURRENT.id):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not os.path.exists("/sys/class/net/covey-demo"), 60, "the end of the namespaces")
    assert PING in demo.run("up")
    demo.remove()
    demo.run("down")
    demo.run("status", code=3)


@test(900, alone=True, real_network=True, cost="long", needs="packages")
def quickstart_debian():
    """Only building the image, which is then cached, uses the real network."""
    image = os.path.join(harness.CURRENT.dir, "debian.tar.gz")
    subprocess.run([os.path.join(ROOT, "deploy", "make-debian-image"), image], check=True, timeout=600)
    assert user_host.LIBC.unshare(user_host.CLONE_NEWNET) == 0
    output("ip", "link", "set", "lo", "up")
    demo = Demo()
    assert demo.run("up", "--debian").count("RUNNING") == 4
    wait_until(lambda: demo.succeeds("c2", "ping -4 -c1 -W1 debian"), 120, "c2 reaches the Debian container by name")
    demo.remove()


@test(900, alone=True, cost="long", needs="machine")
def quickstart_machine():
    machines.need_machines()
    demo = Demo()
    assert demo.run("up", "--vm").count("RUNNING") == 4
    wait_until(lambda: demo.succeeds("v1", "ping -4 -c1 -W1 c2"), 120, "the machine reaches c2 by name")
    for pid in demo.pids():  # so that `down` must find the machine's processes itself
        os.kill(pid, signal.SIGKILL)
    demo.remove()


main()
