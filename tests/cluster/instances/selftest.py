"""`covey admin selftest`: its results are true, and it removes its own objects and no others."""
import contextlib
import json
import os
import pathlib
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator

import harness
import machines
from guide_blocks import follows_guide, take
from harness import Member, main, program, test, wait_until
from hidden_files import hidden
from host_cluster import HostCluster, pid_of
from leftovers import power_off
from overlay_cluster import OverlayCluster

PAGE = "selftest.md"
QEMU = "/usr/bin/qemu-system-x86_64"
SECONDS = 900
PATIENT = ("--timeout", "1500")
CHECKS = ("boot", "storage", "network", "traffic", "move")
RESULT = re.compile(r"  (container|machine) +(\w+) +(passed|FAILED|not checked) +(.*)")
BRIDGE = {"ipv4.address": "10.98.0.1/24", "ipv6.address": "none"}
NO_DHCP = {"ipv4.address": "none", "ipv6.address": "none"}
ROOT_DISK = {"type": "disk", "path": "/", "pool": "default"}


class Report:
    def __init__(self, text: str) -> None:
        self.text = text
        self.results: dict[tuple[str, str, str], tuple[str, str]] = {}
        member = ""
        for line in text.splitlines():
            if re.fullmatch(r"[\w.-]+", line):
                member = line
            elif found := RESULT.fullmatch(line):
                self.results[member, found[1], found[2]] = found[3], found[4]

    def expect(self, name: str, kind: str, check: str, outcome: str, detail: str = "") -> None:
        found = self.results.get((name, kind, check), ("missing", ""))
        assert found[0] == outcome and detail in found[1], (name, kind, check, outcome, detail, self.text)


def scratch() -> pathlib.Path:
    path = pathlib.Path(harness.CURRENT.dir, "scratch")
    path.mkdir(exist_ok=True)
    return path


def environment() -> dict[str, str]:
    """A test's network has no way out, so the machine's image comes from the cache that tests/run has filled."""
    return {"TMPDIR": str(scratch()), "COVEY_CACHE_DIR": os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey")}


def selftest(member: Member, *arguments: str, status: int = 0) -> Report:
    result = member.admin("selftest", *PATIENT, *arguments, check=False, env=environment(), seconds=SECONDS)
    print(result.stdout)
    assert result.returncode == status, (result.returncode, result.stdout, result.stderr)
    return Report(result.stdout)


def projects(member: Member) -> set[str]:
    return {one["name"] for one in member.rest.get("/1.0/projects?recursion=1")} - {"default"}


def assert_clean(member: Member) -> None:
    assert not projects(member) and not list(scratch().iterdir()), (projects(member), list(scratch().iterdir()))
    assert member.rest.get("/1.0/instances?all-projects=true") == []


@contextlib.contextmanager
def without_qemu(*members: Member) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for member in members:
            stack.enter_context(hidden(member, *filter(os.path.exists, [QEMU])))
            wait_until(lambda one=member: "qemu" not in one.rest.get("/1.0")["environment"]["driver"], SECONDS)
        yield


@contextlib.contextmanager
def waiting_selftest(member: Member, guests: int) -> Iterator["subprocess.Popen[str]"]:
    """A selftest whose containers run, and wait for addresses that never come."""
    command = [program("covey"), "admin", "selftest", "--network", "silent0", "--timeout", "86400"]
    with subprocess.Popen(command, env=member.environment() | environment(), text=True, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE) as process:
        try:
            assert process.stderr
            while guests:
                line = process.stderr.readline()
                assert line and "FAILED" not in line, line
                guests -= "container storage: passed" in line
            yield process
        finally:
            process.kill()


@test(1200, cost="long", needs="machine")
@follows_guide
def selftest_boots_and_moves_machines() -> None:
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    machines.allow_emulation(cluster[1], cluster[2])
    images = cluster[1].rest.get("/1.0/images")
    block, = take(PAGE)
    with without_qemu(cluster[3]):
        report = selftest(cluster[2], *shlex.split(block.commands.removeprefix("covey admin selftest")))
    for member, following in zip(cluster, (cluster[2], cluster[3], cluster[1])):
        for check in CHECKS:
            report.expect(member.name, "container", check, "passed")
        report.expect(member.name, "container", "move", "passed", f"to {following.name}; data intact; network works")
    for member, other in ((cluster[1], cluster[2]), (cluster[2], cluster[1])):
        for check in CHECKS:
            report.expect(member.name, "machine", check, "passed")
        report.expect(member.name, "machine", "boot", "passed", "UEFI with Secure Boot")
        report.expect(member.name, "machine", "traffic", "passed", "the container on")
        report.expect(member.name, "machine", "move", "passed", f"live to {other.name}; data intact; network works")
    report.expect("node3", "machine", "all", "not checked", "lacks QEMU")
    facts = cluster[1].rest.get("/1.0")["environment"]
    for text in (f"Linux {facts['kernel_version']}", f"qemu {facts['driver_version'].split(' | ')[1]}",
                 "25 passed, 0 failed, 5 not checked"):
        assert text in report.text, (text, report.text)
    assert harness.PASSWORD not in report.text and cluster[1].host not in report.text
    assert_clean(cluster[1])
    assert cluster[1].rest.get("/1.0/images") == images


@test(900, cost="long")
@follows_guide
def selftest_of_a_single_server() -> None:
    member = HostCluster(1, formed=False)[1]
    name = member.rest.get("/1.0")["environment"]["server_name"]
    with without_qemu(member):
        selftest(member, status=1).expect(name, "container", "all", "not checked", "no storage pool")
        member.covey("storage", "create", "default", "dir")
        for flag in ("--storage", "--network"):
            refusal = member.admin("selftest", flag, "absent", check=False)
            assert refusal.returncode == 1 and '"absent"' in refusal.stderr and not refusal.stdout, refusal

        report = selftest(member, "--storage", "default")
        report.expect(name, "container", "storage", "passed", "restored a snapshot")
        report.expect(name, "container", "network", "not checked", "has no NIC")
        report.expect(name, "container", "move", "not checked", "no other member")
        report.expect(name, "machine", "all", "not checked", "lacks QEMU")
        assert "2 passed, 0 failed, 8 not checked" in report.text
        assert_clean(member)

        machines.need_machines()
        block, = take(PAGE)
        images = pathlib.Path(harness.CURRENT.dir, "images")
        *builds, run = block.commands.replace(" images", f" {images}").splitlines()
        prefix = pathlib.Path(program("covey")).parents[1]
        for line in builds:
            member.run(shlex.split(line.replace("/usr", str(prefix), 1)), env=environment(), seconds=SECONDS)
        assert sorted(os.listdir(images)) == ["container.tar.gz", "machine.tar.gz"]
        member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
        member.rest.post("/1.0/networks", {"name": "br0", "config": BRIDGE})
        member.covey("profile", "device", "add", "default", "eth0", "nic", "network=br0")
        given = shlex.split(run)[3:]
        selftest(member, *given).expect(name, "container", "network", "passed", "DHCP, gateway, DNS")

        member.shell("nft", "add table inet broken { chain in { type filter hook input priority -10; "
                            "meta l4proto icmp meta length > 1000 drop; }; }")
        report = selftest(member, *given, "--timeout", "150", status=1)
        report.expect(name, "container", "network", "FAILED", "small packets arrive, but those of 1500 bytes do not")
        assert_clean(member)


@test(1200, cost="long")
def selftest_removes_only_its_own() -> None:
    cluster = HostCluster(3)
    first, rest = cluster[1], cluster[1].rest
    rest.post("/1.0/projects", {"name": "selftest-0123abcd"})  # a user's, with a similar name
    rest.post("/1.0/projects", {"name": "copy", "config": {"user.selftest.run": "0123abcd"}})
    users = projects(first)
    for member in cluster:
        rest.post(f"/1.0/networks?target={member.name}", {"name": "silent0"})
    rest.post("/1.0/networks", {"name": "silent0", "config": NO_DHCP})
    with without_qemu(*cluster):
        with waiting_selftest(first, 3) as process:
            own, = projects(first) - users
            assert f"{own} is in use by another selftest" in selftest(cluster[2]).text
            assert len(rest.get(f"/1.0/instances?project={own}")) == 3
            process.send_signal(signal.SIGINT)
            text = process.communicate(timeout=SECONDS)[0]
        assert process.returncode == 128 + signal.SIGINT and "6 passed, 0 failed" in text, text
        Report(text).expect("node1", "container", "others", "not checked", "interrupted")
        assert projects(first) == users and not list(scratch().iterdir())

        with waiting_selftest(first, 3):
            killed, = projects(first) - users
        assert list(scratch().iterdir())
        rest.post(f"/1.0/instances?project={killed}&target=node1",
                  {"name": "mine", "source": {"type": "none"}, "devices": {"root": ROOT_DISK}})
        assert f"FAILED: The project {killed} remains" in selftest(cluster[2], status=1).text
        assert [one["name"] for one in rest.get(f"/1.0/instances?project={killed}&recursion=1")] == ["mine"]
        rest.delete(f"/1.0/instances/mine?project={killed}")

    power_off(cluster[3])
    wait_until(lambda: rest.get("/1.0/cluster/members/node3")["status"] == "Offline", SECONDS, "node3 to be offline")
    with without_qemu(first, cluster[2]):
        report = selftest(first)
    assert f"removed the project {killed}" in report.text
    report.expect("node2", "container", "move", "passed", "to node1")
    report.expect("node3", "container", "all", "not checked", "Offline")
    assert projects(first) == users and not list(scratch().iterdir())


@test(600, cost="long")
def selftest_leaves_other_operations_alone() -> None:
    """An evacuation belongs to no project, so the list of every project has it."""
    cluster = HostCluster(2)
    first, rest = cluster[1], cluster[1].rest
    cluster.import_image()
    first.covey("launch", "busybox", "stubborn", "--target", "node2", "-craw.lxc=lxc.signal.halt=SIGWINCH",
                "-cboot.host_shutdown_timeout=3600")
    init = pid_of(first, "stubborn")
    started = rest.request("POST", "/1.0/cluster/members/node2/state", {"action": "evacuate", "mode": "stop"})
    path = json.loads(started.body)["operation"]
    wait_until(lambda: rest.get("/1.0/cluster/members/node2")["status"] != "Online", SECONDS, "the evacuation")
    with without_qemu(first):
        report = selftest(first)
    report.expect("node1", "container", "storage", "passed")
    report.expect("node2", "container", "all", "not checked", "status is Evacuat")
    assert rest.get(path)["status"] == "Running" and not projects(first)
    os.kill(init, signal.SIGKILL)
    wait_until(lambda: rest.get(path)["status"] != "Running", SECONDS, "the end of the evacuation")


main()
