"""replica.members: an instance whose member is lost fails over to a replica, and never runs twice."""
import os
import threading
import time

import leftovers
import worlds
from background import speed_up
from harness import execute, main, refused, test, volumes_in, wait_until
from namespaces import NetworkCluster
from replicated import SECONDS, wait_for_updates


NAME_LOOKS = 100


class Watch:
    """Continuously watches the instance's processes on all members, which share this machine."""

    def __init__(self, cluster, name):
        self.titles = {f"[lxc monitor] {member.dir}/containers {name}": member.name for member in cluster}
        self.looks, self.places, self.end, self.others = 0, [], False, {}
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _monitored(self, pid):
        """The member that owns this monitor process. A monitor gets its name shortly after it starts."""
        if self.others.get(pid, 0) < NAME_LOOKS:
            with open(f"/proc/{pid}/cmdline", encoding="utf-8", errors="replace") as file:
                member = self.titles.get(worlds.CURRENT.host_text(file.read().split("\0")[0]))
            if member:
                return member
            self.others[pid] = self.others.get(pid, 0) + 1
        return None

    def running(self):
        """The members where a monitor of the instance has a living child. A starting init still has its monitor's
        name while it runs hooks, and is no second monitor."""
        found, children, pids = {}, set(), [name for name in os.listdir("/proc") if name.isdigit()]
        self.others = {pid: self.others.get(pid, 0) for pid in pids}
        for pid in pids:
            try:
                member = self._monitored(pid)
                if member:
                    with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as file:
                        child = file.read().split()[0]
                    children.add(child)
                    with open(f"/proc/{child}/stat", encoding="utf-8", errors="replace") as file:
                        found |= {pid: member} if file.read().rpartition(")")[2].split()[0] not in "ZX" else {}
            except (OSError, IndexError):
                pass
        return sorted(member for pid, member in found.items() if pid not in children)

    def _run(self):
        while not self.end:
            found = self.running()
            self.looks += 1
            if found and (not self.places or self.places[-1] != found):
                self.places.append(found)
            time.sleep(0.01)

    def finish(self, places):
        """Checks that the instance has run on these members, in this order."""
        self.end = True
        self.thread.join()
        assert self.looks > 1000, self.looks
        assert self.places == [[one.name] for one in places], self.places


def run(member, name, command):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert code == 0, (code, out, err)
    return out.decode()


def replicas(member, name="c1"):
    return {one["location"]: one["taken_at"] for one in member.rest.get(f"/1.0/instances/{name}/replicas")}


def location(member, name="c1"):
    found = member.rest.get(f"/1.0/instances/{name}")
    return found["location"] if found["status"] == "Running" else None


def rests(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["status"] == "Stopped"


def lost(cluster, present, how):
    """Waits for c1 to fail over after the loss of its member, and returns the new location."""
    how(present)
    asked = next(one for one in cluster if one is not present)
    wait_until(lambda: location(asked) not in (None, present.name), 60, f"c1 elsewhere than on {present.name}")
    return next(one for one in cluster if one.name == location(asked))


def replicate(member, text):
    """Updates the replicas with this text, and then changes the text in the running instance."""
    run(member, "c1", f"echo {text} > /root/data")
    member.rest.post("/1.0/instances/c1/replicas", {})
    wait_for_updates(member)
    run(member, "c1", "echo newer > /root/data")


def several_at_once(member):
    """Concurrent requests, such as from the schedule and a user, are serialized."""
    asked = [member.rest.post(f"/1.0/instances/c1/replicas{query}", {}, wait=False)["id"]
             for query in ("", "?project=default", "")]
    for one in asked:
        found = member.rest.get(f"/1.0/operations/{one}/wait?timeout=60")
        assert found["status"] == "Success", found


def lacking(member, name):
    return any(one["entity_url"] == f"/1.0/instances/{name}" and one["type"] == "Instance lacks replicas"
               and one["status"] != "resolved" for one in member.rest.get("/1.0/warnings?recursion=1"))


def none_on_its_own_member(member, first, other):
    """No replica is placed on the instance's own member, even if too few other members exist."""
    path = "/1.0/instances/rests"
    member.rest.patch(path, {"config": {"replica.members": "3"}})
    member.rest.post(f"{path}/replicas", {})
    member.rest.patch(path, {"config": {"volatile.evacuate.origin": other}})
    member.lxc("move", "rests", "--target", other)
    assert "volatile.evacuate.origin" not in member.rest.get(path)["config"], "it is at home, and goes when that dies"
    member.rest.post(f"{path}/replicas", {})
    assert other not in replicas(member, "rests"), replicas(member, "rests")
    assert lacking(member, "rests")
    member.rest.patch(path, {"config": {"replica.members": "0"}})
    wait_until(lambda: not lacking(member, "rests"), SECONDS, "no word of replicas that are not wanted")
    member.lxc("move", "rests", "--target", first.name)
    member.rest.patch(path, {"config": {"replica.members": "1"}})
    member.rest.post(f"{path}/replicas", {})


def usage(member):
    """How many instances count towards the project's limits."""
    return member.rest.get("/1.0/projects/default/state")["resources"]["instances"]["Usage"]


def needs_a_free_name(rest, first, other, third):
    """An instance that starts on two of three members; the third is the one that placement prefers. Its host has an
    interface with the NIC's host_name, which only the start finds out."""
    third.run(["ip", "link", "add", "taken0", "type", "veth", "peer", "name", "taken1"])
    for name in ("filler1", "filler2"):
        rest.post(f"/1.0/instances?target={other.name}", {"name": name, "source": {"type": "none"}})
    devices = {"eth0": {"type": "nic", "nictype": "p2p", "host_name": "taken0"}}
    rest.post(f"/1.0/instances?target={first.name}", {
        "name": "picky", "source": {"type": "image", "alias": "busybox"}, "config": {"replica.members": "2"},
        "devices": devices})
    rest.put("/1.0/instances/picky/state", {"action": "start"})
    wait_until(lambda: len(rest.get("/1.0/instances/picky/replicas")) == 2, SECONDS, "two replicas")


@test(400, cost="quick")
def replicas_take_over():
    speed_up()  # The thresholds stay, because a shorter lease could expire on a busy machine.
    cluster = NetworkCluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
    cluster[1].rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    cluster.import_image()
    leader = cluster.leader()
    first = next(one for one in cluster if one is not leader)
    rest = leader.rest
    refused(400, "Invalid config: replica.members", rest.post, "/1.0/instances",
            {"name": "c0", "source": {"type": "image", "alias": "busybox"}, "config": {"replica.members": "many"}})
    rest.post(f"/1.0/instances?target={first.name}", {"name": "c1", "source": {"type": "image", "alias": "busybox"}})
    refused(400, "replica.members is not set", rest.post, "/1.0/instances/c1/replicas", {})
    seldom = "0 0 1 1 *"  # update replicas only on request
    rest.patch("/1.0/instances/c1", {"config": {"replica.members": "2", "replica.schedule": seldom}})
    rest.post(f"/1.0/instances?target={first.name}",
              {"name": "rests", "source": {"type": "image", "alias": "busybox"}, "config": {"replica.members": "1"}})
    watch = Watch(cluster, "c1")
    rest.put("/1.0/instances/c1/state", {"action": "start"})

    # Replicas are created and updated automatically.
    others = sorted(one.name for one in cluster if one is not first)
    then = wait_until(lambda: len(replicas(leader)) == 2 and replicas(leader), SECONDS, "two replicas")
    assert sorted(then) == others, then
    several_at_once(leader)
    leader.lxc("snapshot", "c1", "s0")
    none_on_its_own_member(leader, first, others[0])
    replicate(first, "one")
    now = replicas(leader)
    assert sorted(now) == others and all(now[name] > then[name] for name in others), (then, now)
    assert "Replicas:" in leader.covey("info", "c1").stdout

    # Full partition: the instance stops when its lease expires, and later restarts on the same member.
    cluster.cut(*cluster)
    wait_until(lambda: not watch.running(), 20, "the end of the lease")
    cluster.heal()
    wait_until(lambda: watch.running() == [first.name], 30, "c1 runs again")
    wait_until(lambda: location(leader) == first.name, 30, "the leader's word for it")
    cluster.wait_online()  # the lease needs only two of the members

    # Its member is partitioned, so both sides are alive and either could run the instance.
    needs_a_free_name(rest, first, next(one for one in cluster if one not in (first, leader)), leader)
    second = lost(cluster, first, cluster.cut)
    assert run(second, "c1", "cat /root/data") == "one\n"
    assert [one["name"] for one in second.rest.get("/1.0/instances/c1/snapshots?recursion=1")] == ["s0"]

    wait_until(lambda: second.rest.get("/1.0/instances/rests")["location"] != first.name, 60, "the other one, too")
    assert rests(second, "rests")
    wait_until(lambda: second.members()[first.name]["status"] == "Evacuated", 30, "its host found silent")

    linked = next(one for one in cluster if one not in (first, leader)).name
    wait_until(lambda: location(second, "picky") == linked, 30, "one that did not start where it came first")
    assert usage(second) == len([one for one in second.rest.get("/1.0/instances") if "-lost" not in one])
    second.rest.put("/1.0/instances/picky/state", {"action": "stop", "force": True})

    # The returning member learns of the failover, and keeps its old copy intact as a separate instance.
    cluster.heal()
    wait_until(lambda: rests(second, "c1-lost"), 30, "the former member's answer")
    left = second.rest.get("/1.0/instances/c1-lost")
    assert [left["location"], left["config"]["replica.members"]] == [first.name, "0"], left
    path = "/1.0/instances/c1-lost/files?path=/root/data"
    wait_until(lambda: second.rest.request("GET", path).body == b"newer\n", 30, "what the former member holds")
    warnings = [one["last_message"] for one in second.rest.get("/1.0/warnings?recursion=1")]
    assert any("c1-lost" in text for text in warnings), warnings
    for name in ("c1-lost", "rests-lost", "picky-lost", "rests", "picky", "filler1", "filler2"):
        second.rest.delete(f"/1.0/instances/{name}")
    folder = f"{first.dir}/storage-pools/default/containers"
    assert [name for name in volumes_in(folder) if name[0] != "."] == []  # those are being removed
    second.rest.post(f"/1.0/cluster/members/{first.name}/state", {"action": "restore"})  # which moves the instance back

    # The daemon dies and is not restarted, so the watchdog kills the instance.
    replicate(first, "two")
    third = lost(cluster, first, lambda member: member.kill())
    assert run(third, "c1", "cat /root/data") == "two\n"
    first.start()
    wait_until(lambda: rests(third, "c1-lost"), 30, "the former member's answer")
    wait_until(lambda: "replicas.lost instance=c1" in first.log_tail(1000), 30, "the loss in its log")

    # The instance dies together with the daemon and the watchdog.
    cluster.wait_online()
    replicate(third, "three")
    fourth = lost(cluster, third, leftovers.kill_host_processes)
    assert run(fourth, "c1", "cat /root/data") == "three\n"
    third.start()
    wait_until(lambda: rests(fourth, "c1-lost2"), 30, "the former member's answer")

    # A lost member is removed immediately. Its replicated instances fail over first.
    wait_until(lambda: list(cluster.roles(fourth).values()).count("voter") == 3, 30, "three voters again")
    left = {"volatile.evacuate.origin": fourth.name}  # as an evacuation leaves it
    fourth.rest.patch("/1.0/instances/c1", {"config": left})
    leftovers.power_off(fourth)
    asked = next(one for one in cluster if one is not fourth)
    asked.rest.delete(f"/1.0/cluster/members/{fourth.name}?force=1&host_is_off=1", timeout=90)
    fifth = next(one for one in cluster if one.name == location(asked))

    # A member that leaves keeps no replica.
    last = next(one for one in cluster if one not in (fourth, fifth))
    wait_until(lambda: last.name in replicas(fifth), SECONDS, "a replica on the other member")
    wait_for_updates(fifth)
    for one in fifth.rest.get("/1.0/instances?recursion=1"):
        if one["location"] == last.name:
            fifth.rest.delete(f"/1.0/instances/{one['name']}")
    fifth.rest.delete(f"/1.0/cluster/members/{last.name}", timeout=90)
    wait_until(lambda: not os.path.exists(f"{last.dir}/storage-pools/default"), 30, "its part of the pool is gone")
    watch.finish([first, second, first, third, fourth, fifth])


main()
