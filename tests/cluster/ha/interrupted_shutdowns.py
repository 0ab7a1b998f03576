"""An operation asks a guest to shut down, and a daemon dies or a link fails before the guest has finished. The
instance must run again, although nobody was waiting for its exit."""
import os
import signal
import time

import machines
from crashes import allow_crashes, crash_during, crash_environment, waiting_at
from harness import Cluster, main, needs_covey, test, wait_until
from namespaces import NetworkCluster
from slow_guests import launch, make_share, power, state

SECONDS = 60
SETTINGS = {"cluster.evacuate": "migrate", "boot.host_shutdown_timeout": "300", "boot.autostart": "false"}


class Lab:
    """The first member leads, and the instances are on the second."""

    def __init__(self, *names, kind=Cluster):
        needs_covey("LXD does not resume operations")
        self.cluster = kind(3, formed=False)
        for member in self.cluster:  # any of them may lead next
            member.extra_environment |= crash_environment(self.cluster[1])
            member.restart()
        self.cluster.form()
        self.cluster.import_image()
        self.leader, self.host, self.third = self.cluster
        self.share = make_share(self.host)
        self.pids = {name: launch(self.host, name, self.share, SETTINGS, ephemeral=name == "ephemeral")
                     for name in names}

    def await_signals(self):
        wait_until(lambda: all(os.path.exists(f"{self.share}/{name}.asked") for name in self.pids), SECONDS,
                   "the halt signals")

    def release_guests(self):
        os.mkdir(f"{self.share}/release")
        wait_until(lambda: not any(os.path.exists(f"/proc/{pid}") for pid in self.pids.values()), SECONDS, "the exits")

    def finish_without_a_leader(self):
        self.await_signals()
        self.third.kill()
        self.leader.kill()
        time.sleep(3)  # the host notices that its caller is gone, which no request can show without a quorum
        self.release_guests()
        self.third.start(wait=False)
        self.leader.start()

    def finish_after_the_hosts_daemon_returns(self):
        self.await_signals()
        self.host.kill()
        self.await_operations()
        self.host.start()
        self.release_guests()

    def finish_before_the_hosts_daemon_returns(self):
        self.await_signals()
        self.host.kill()
        self.release_guests()
        self.await_operations()
        self.host.start()

    def finish_in_a_partition(self):
        self.await_signals()
        self.cluster.cut(self.host)
        self.release_guests()
        self.await_operations()
        self.cluster.heal()

    def await_operations(self):
        wait_until(lambda: not self.leader.rest.get("/1.0/operations").get("running"), 3 * SECONDS, "the operations")

    def expect_running(self):
        self.await_operations()
        found = {}

        def all_run():
            found.clear()
            found.update({one["name"]: one["status"] for one in self.leader.rest.get("/1.0/instances?recursion=1")})
            return found == dict.fromkeys(self.pids, "Running") and all(
                state(self.leader, name)["pid"] != pid for name, pid in self.pids.items())
        try:
            wait_until(all_run, 2 * SECONDS, "the instances to run again", every=0.5)
        except AssertionError as error:
            raise AssertionError(found) from error


def begin_requests(**options):
    lab = Lab("moved", "ephemeral", "restarted", "restored", **options)
    lab.leader.covey("snapshot", "restored", "empty")
    lab.leader.rest.put("/1.0/instances/restored", {"restore": "empty"}, wait=False)
    for name in "moved", "ephemeral":
        lab.leader.rest.post(f"/1.0/instances/{name}?target={lab.third.name}", {"migration": True, "live": False},
                             wait=False)
    lab.leader.rest.put("/1.0/instances/restarted/state", {"action": "restart", "timeout": 300}, wait=False)
    return lab


def begin_evacuation(**options):
    lab = Lab("moved", **options)
    lab.leader.rest.post(f"/1.0/cluster/members/{lab.host.name}/state", {"action": "evacuate"}, wait=False)
    return lab


@test(300, cost="costly")
def slow_shutdown_of_requests_outlasts_the_leader():
    lab = begin_requests()
    lab.finish_without_a_leader()
    lab.expect_running()
    lab.leader.covey("exec", "restarted", "--", "poweroff", "-n", "-f", check=False)
    wait_until(lambda: power(lab.leader, "restarted") == "STOPPED", SECONDS, "the record of the guest's own shutdown")


@test(300, cost="costly")
def slow_shutdown_of_requests_outlasts_the_daemon():
    lab = begin_requests()
    lab.finish_after_the_hosts_daemon_returns()
    lab.expect_running()


@test(300, cost="long")
def slow_shutdown_of_an_evacuation_outlasts_the_leader():
    lab = begin_evacuation()
    lab.finish_without_a_leader()
    lab.expect_running()


@test(300, cost="long")
def slow_shutdown_of_an_evacuation_outlasts_the_daemon():
    lab = begin_evacuation()
    lab.finish_after_the_hosts_daemon_returns()
    lab.expect_running()


@test(120)
def slow_shutdown_outlasts_the_timeout_of_a_restart():
    lab = Lab("restarted", "ephemeral")
    for name in lab.pids:
        assert "still running" in lab.leader.covey("restart", name, "--timeout", "1", check=False).stderr
    lab.release_guests()
    lab.expect_running()


@test(300, cost="long")
def slow_shutdown_of_a_restore_outlasts_the_leader():
    """The sweep's start must not overtake the resumed restore."""
    lab = Lab("restored")
    lab.leader.covey("snapshot", "restored", "empty")
    lab.leader.covey("exec", "restored", "--", "touch", "/root/later")
    lab.leader.rest.put("/1.0/instances/restored", {"restore": "empty"}, wait=False)
    lab.await_signals()
    with waiting_at(lab.leader, "restore:unlocked", lab.finish_without_a_leader):
        wait_until(lambda: "start is waiting" in str(lab.leader.rest.get("/1.0/cluster/problems")), SECONDS,
                   "the start to yield")
    lab.expect_running()
    assert lab.leader.covey("exec", "restored", "--", "find", "/root", "-name", "later").stdout == ""


@test(300, cost="costly")
def slow_shutdown_ends_without_the_daemon():
    lab = begin_requests()
    lab.finish_before_the_hosts_daemon_returns()
    lab.expect_running()


@test(400, cost="long")
def slow_shutdown_ends_in_a_partition():
    lab = begin_requests(kind=NetworkCluster)
    lab.finish_in_a_partition()
    lab.expect_running()


@test(400, cost="long")
def slow_shutdown_of_an_evacuation_ends_in_a_partition():
    lab = begin_evacuation(kind=NetworkCluster)
    lab.finish_in_a_partition()
    lab.expect_running()


@test(600, cost="long")
def slow_shutdown_of_an_evacuation_in_place_ends_in_a_partition():
    """Twenty instances have stopped before the slow one, and start again in the order of their priorities."""
    lab = Lab("slow", kind=NetworkCluster)
    priorities = {f"c{number}": 1 + number % 3 for number in range(20)}
    for name, priority in priorities.items():
        lab.leader.covey("launch", "busybox", name, "--target", lab.host.name, "-cboot.host_shutdown_timeout=0",
                         f"-cboot.autostart.priority={priority}", "-cboot.stop.priority=1")
    pids = {name: state(lab.leader, name)["pid"] for name in priorities}
    lab.leader.rest.post(f"/1.0/cluster/members/{lab.host.name}/state", {"action": "evacuate", "mode": "stop"},
                         wait=False)
    wait_until(lambda: all(state(lab.leader, name)["status"] == "Stopped" for name in pids), SECONDS, "the stops")
    lab.finish_in_a_partition()
    lab.pids |= pids
    lab.expect_running()
    lab.await_operations()
    started = sorted(lab.leader.rest.get("/1.0/instances?recursion=1"), key=lambda one: one["last_used_at"])
    order = [priorities.get(one["name"], 0) for one in started]
    assert order == sorted(order, reverse=True), order


@test(300, cost="long")
def slow_shutdown_ends_in_a_reboot():
    """The guest has then answered the request, so its next shutdown is its own."""
    lab = Lab()
    lab.leader.covey("launch", "busybox", "c1", "--target", lab.host.name, "-craw.lxc=lxc.signal.halt=SIGWINCH")
    assert "still running" in lab.leader.covey("restart", "c1", "--timeout", "1", check=False).stderr
    pid = state(lab.leader, "c1")["pid"]
    lab.host.kill()
    os.kill(pid, signal.SIGTERM)  # busybox's init reboots
    wait_until(lambda: not os.path.exists(f"/proc/{pid}"), SECONDS, "the end of the first run")
    lab.host.start()
    wait_until(lambda: state(lab.leader, "c1")["pid"] not in (pid, 0, -1), SECONDS, "the second run")
    lab.leader.covey("exec", "c1", "--", "poweroff", "-n", "-f", check=False)
    wait_until(lambda: power(lab.leader, "c1") == "STOPPED", SECONDS, "the record of the guest's own shutdown")


@test(300, cost="long")
def slow_shutdown_of_another_instance_starts_no_resting_one():
    lab = Lab()
    lab.leader.covey("launch", "busybox", "rests", "--target", lab.host.name, "-ccluster.evacuate=stop",
                     "-cboot.autostart=false")
    lab.leader.covey("restart", "rests", "--force")
    lab.leader.covey("cluster", "evacuate", lab.host.name, "--force")
    lab.leader.rest.post(f"/1.0/cluster/members/{lab.host.name}/state", {"action": "restore", "mode": "skip"})
    lab.pids = {"restarted": launch(lab.host, "restarted", lab.share, SETTINGS)}
    lab.leader.rest.put("/1.0/instances/restarted/state", {"action": "restart", "timeout": 300}, wait=False)
    lab.finish_before_the_hosts_daemon_returns()
    wait_until(lambda: state(lab.leader, "restarted")["status"] == "Running", SECONDS, "the sweep's start")
    lab.await_operations()
    assert state(lab.leader, "rests")["status"] == "Stopped"


@test(600, cost="long", needs="machine")
def machine_starts_after_a_crash_in_its_restart():
    lab = Lab()
    allow_crashes(lab.host).restart()
    machines.prepare(lab.cluster)
    machines.launch(lab.leader, "v1", "--target", lab.host.name, config=SETTINGS)
    lab.pids = {"v1": state(lab.leader, "v1")["pid"]}
    crash_during(lab.host, "start:begun", lab.leader.covey, "restart", "v1", check=False)
    lab.await_operations()
    lab.host.start()
    lab.expect_running()
    machines.wait_for_agent(lab.leader, "v1")


main()
