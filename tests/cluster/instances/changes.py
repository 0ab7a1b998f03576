"""A change of a limit, a device and the root's size fails, or loses a daemon, at each of its steps. Afterwards the
container has what the database says, or a condition names it."""
import concurrent.futures
import contextlib
import os
import socket

from applied import MIB, SECONDS, Applied, change_conditions, in_effect, wait_until_applied
from background import speed_up
from crashes import allow_crashes, crash_during, waiting_at
from exact_copies import sql
from harness import Cluster, main, needs_covey, refused, test, wait_until
from moving import create_pool

URL, PROFILE = "/1.0/instances/c1", "/1.0/profiles/default"
HOST_STEPS = "limits", "devices", "size", "done"
PORT = 18472
PROXY = {"web": {"type": "proxy", "listen": f"tcp:127.0.0.1:{PORT}", "connect": "tcp:127.0.0.1:80"}}


class Lab:
    """The container c1 runs on the member that does not lead, in a btrfs pool."""

    def __init__(self):
        needs_covey("crash points")
        speed_up(10)
        self.cluster = Cluster(0, formed=False)
        for _ in range(2):
            member = allow_crashes(self.cluster.add(start=False))
            member.start()
        self.cluster.form(config={"cluster.offline_threshold": "300"})
        self.cluster.import_image()
        create_pool(self.cluster, "limited", "btrfs")
        self.leader, self.host = self.cluster
        self.rest, self.number = self.leader.rest, 0
        self.rest.patch(PROFILE, self.next_change())
        self.pid = self.launch("c1", self.host)

    def launch(self, name, member):
        self.leader.covey("launch", "busybox", name, "--target", member.name, seconds=SECONDS)
        return self.rest.get(f"/1.0/instances/{name}/state")["pid"]

    def next_change(self, size=None, **devices):
        """Each call gives another limit, mount and size."""
        self.number += 1
        root = {"type": "disk", "path": "/", "pool": "limited", "size": str(size or (100 + self.number) * MIB)}
        mount = {"type": "disk", "source": "tmpfs:", "path": f"/mnt/m{self.number}"}
        return {"config": {"limits.processes": str(100 + self.number), "user.number": str(self.number)},
                "devices": {"root": root, "mount": mount} | devices}

    def last_change(self):
        return Applied(str(100 + self.number), [f"m{self.number}"], (100 + self.number) * MIB)

    def settled(self):
        return wait_until_applied(self.leader, "c1", self.pid)

    def patch(self, url, change):
        return self.rest.patch(url, change, timeout=3 * SECONDS)

    def crash(self, member, step, url, change):
        crash_during(member, f"change:{step}", self.patch, url, change)
        self.start(member)

    def start(self, member):
        member.start()
        self.cluster.wait_online(SECONDS)
        wait_until(lambda: self.rest.get(f"{URL}/state")["pid"] == self.pid, SECONDS, "the host's answer")

    @contextlib.contextmanager
    def after_the_check(self, url, change):
        """The request goes on when the block ends. Yields its future."""
        with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
                self.leader, "change:checked", lambda: pool.submit(self.patch, url, change)) as request:
            yield request

    def run(self, script):
        self.leader.covey("exec", "c1", "--", "sh", "-ec", script, seconds=SECONDS)

    def expect_condition(self, *words):
        wait_until(lambda: any(all(word in text for word in words) for text in change_conditions(self.leader, "c1")),
                   SECONDS, f"a condition with {words}", every=1)

    def expect_no_condition(self):
        wait_until(lambda: not change_conditions(self.leader, "c1"), SECONDS, "the end of the condition", every=1)


def taken_port():
    return socket.create_server(("127.0.0.1", PORT))


@test(600, cost="long")
def changes_survive_a_crash_of_the_leader():
    lab = Lab()
    for url in PROFILE, URL:
        before = lab.settled()
        lab.crash(lab.leader, "checked", url, lab.next_change())
        assert lab.settled() == before
        for step in "stored", "applying", "applied":
            lab.crash(lab.leader, step, url, lab.next_change())
            assert lab.settled() == lab.last_change(), (url, step)

    before = lab.settled()
    with taken_port():
        lab.crash(lab.leader, "withdrawn", URL, lab.next_change(**PROXY))
        assert lab.settled() == before
        lab.crash(lab.leader, "failed", URL, lab.next_change(**PROXY))
        lab.expect_condition("devices", str(PORT))
    assert lab.settled() == lab.last_change()
    lab.expect_no_condition()


@test(600, cost="long")
def changes_survive_a_crash_of_the_host():
    """A change of the size stays stored, because the host may have made it."""
    lab = Lab()
    for url in PROFILE, URL:
        for step in HOST_STEPS:
            lab.crash(lab.host, step, url, lab.next_change())
            assert lab.settled() == lab.last_change(), (url, step)
    before = lab.settled()
    lab.crash(lab.host, "done", URL, lab.next_change(size=before.size))
    assert lab.settled() == before


def expect_withdrawal(lab, reason, request):
    """The request fails, and by then nothing is left of it."""
    record, before = lab.rest.get(URL), in_effect(lab.pid)
    refused((400, 500), reason, request)
    assert lab.rest.get(URL) == record
    assert in_effect(lab.pid) == before


def fail_after_the_check(lab, change, script):
    with lab.after_the_check(URL, change) as request:
        lab.run(script)
    request.result()


@test(600, cost="long")
def changes_that_fail_are_withdrawn():
    lab = Lab()
    with taken_port():
        expect_withdrawal(lab, str(PORT), lambda: lab.patch(URL, lab.next_change(size=15 * MIB, **PROXY)))
        whole = lab.next_change(**PROXY) | {"description": "new", "profiles": []}
        expect_withdrawal(lab, str(PORT), lambda: lab.rest.put(URL, whole))
    fill = f"head -c {20 * MIB} /dev/urandom >/root/data; sync -f /root"
    expect_withdrawal(lab, "The volume holds", lambda: fail_after_the_check(lab, lab.next_change(size=15 * MIB), fill))
    expect_withdrawal(lab, "The volume holds", lambda: lab.patch(PROFILE, lab.next_change(size=15 * MIB)))
    if not os.path.exists("/sys/fs/cgroup/cgroup.controllers"):  # cgroup v2 accepts any limit
        change = lab.next_change()
        change["config"]["limits.memory"] = "30MiB"
        fill = f"head -c {40 * MIB} /dev/zero >/mnt/m1/data"
        expect_withdrawal(lab, "The kernel refuses", lambda: fail_after_the_check(lab, change, fill))

    # The withdrawal keeps what another request has written meanwhile.
    with taken_port(), concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(lab.leader, "change:failed", lambda: pool.submit(lab.patch, URL, lab.next_change(**PROXY))) as (
                request):
            assert lab.rest.get(URL)["pending_changes"] == ["limits", "devices", "size"]
            lab.patch(URL, {"config": {"user.other": "kept"}})
        refused((400, 500), str(PORT), request.result)
    config = lab.rest.get(URL)["config"]
    assert config["user.other"] == "kept" and not {"user.number", "limits.processes"} & set(config), config

    # The host is ahead of a database that was restored.
    lab.patch(URL, lab.next_change())
    sql(lab.leader, "DELETE FROM instances_changes")
    lab.patch(URL, lab.next_change())
    assert in_effect(lab.pid) == lab.last_change()


@test(600, cost="long", every_ci_run=True)
def changes_of_a_profile_reach_every_instance():
    lab = Lab()
    other = lab.launch("c2", lab.leader)
    lab.patch("/1.0/instances/c2", {"devices": {"web": {"type": "none"}}})
    with taken_port():
        refused(400, "still saved):\n - Project: default, Instance: c1: ", lab.patch, PROFILE, lab.next_change(**PROXY))
        assert in_effect(other) == lab.last_change()
        record = lab.rest.get(URL)
        assert record["pending_changes"] == ["devices"] and str(PORT) in record["pending_error"], record
        assert in_effect(lab.pid) == lab.last_change()
        lab.run("touch /mnt/m2/kept")
        for _ in range(2):  # a repetition that mounted the tmpfs again would lose the file
            with waiting_at(lab.host, "change:devices", lambda: None):
                pass
        lab.run("test -e /mnt/m2/kept")
        lab.expect_condition("devices", str(PORT))
        lab.patch(URL, {"config": {"limits.cpu.allowance": "50%"}})  # the device blocks no other change
    assert lab.settled() == lab.last_change()
    lab.expect_no_condition()
    lab.leader.covey("profile", "device", "remove", "default", "web")

    before = in_effect(lab.pid)
    lab.host.stop()
    lab.patch(PROFILE, lab.next_change())
    assert "c1 on node2" in lab.leader.covey("profile", "set", "default", "limits.cpu.priority=5").stderr
    assert (in_effect(lab.pid), in_effect(other)) == (before, lab.last_change())
    lab.start(lab.host)
    assert lab.settled() == lab.last_change()

    # The move has read the former limit for its start.
    move = {"migration": True, "live": False}
    lab.patch(URL, {"config": {"boot.host_shutdown_timeout": "0"}})
    with waiting_at(lab.leader, "start:begun",
                    lambda: lab.rest.post(f"{URL}?target={lab.leader.name}", move, wait=False)) as operation:
        lab.patch(PROFILE, {"config": {"limits.processes": "777"}})
    lab.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    lab.pid = lab.rest.get(f"{URL}/state")["pid"]
    assert lab.settled().processes == "777"


@test(600, cost="long", every_ci_run=True)
def changes_of_a_profile_are_not_lost():
    lab = Lab()
    # The pass outlasts the wait for a busy instance, and then fails.
    with taken_port(), concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(lab.host, "change:devices",
                        lambda: pool.submit(lab.patch, PROFILE, lab.next_change(**PROXY))) as request:
            assert not concurrent.futures.wait([request], timeout=12).done
        refused(400, "still saved", request.result)
    lab.settled()

    # The start has read the configuration, and has not changed the power state yet.
    lab.leader.covey("stop", "c1", "--force")
    with waiting_at(lab.leader, "start:read",
                    lambda: lab.rest.put("/1.0/instances", {"state": {"action": "start"}}, wait=False)) as operation:
        lab.patch(PROFILE, {"config": {"limits.processes": "555"}})
    lab.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    lab.pid = lab.rest.get(f"{URL}/state")["pid"]
    assert lab.settled().processes == "555"


main()
