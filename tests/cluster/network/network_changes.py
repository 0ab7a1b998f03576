"""Hosts end up with what the database says, when a change of a network fails late or misses a member."""
import concurrent.futures
import json
import os

from background import SHORT_OFFLINE, speed_up
from harness import main, refused, test, wait_until
from host_cluster import HostCluster


def mtu(member):
    return json.loads(member.shell("ip", "-j", "link", "show", "dev", "br0"))[0]["mtu"]


def rules(member):
    return member.shell("nft", "list", "table", "inet", "covey_br0")


def check_failed_write(leader, other):
    """The ACL that an update names is deleted while the update waits for a member."""
    leader.rest.post("/1.0/network-acls", {"name": "gone"})
    with concurrent.futures.ThreadPoolExecutor() as pool:
        other.pause()
        try:
            update = pool.submit(refused, (400, 404), "does not exist", leader.rest.patch, "/1.0/networks/br0",
                                 {"config": {"bridge.mtu": "1300", "security.acls": "gone"}})
            wait_until(lambda: mtu(leader) == 1300, 60, "the change on the leader")
            deletion = pool.submit(leader.rest.delete, "/1.0/network-acls/gone")
            wait_until(lambda: not leader.rest.get("/1.0/network-acls"), 60, "the deletion")
        finally:
            other.resume()
        update.result()
        deletion.result()
    assert "bridge.mtu" not in leader.rest.get("/1.0/networks/br0")["config"]
    for member in (leader, other):
        wait_until(lambda: mtu(member) == 1500 and "chain acl" not in rules(member), 60, "the former configuration")


def check_slow_restart(member):
    """A stop without a time limit outlasts the first wait on the host. Its timeout must not fail the start."""
    source = f"{member.dir}.slow"
    os.mkdir(source)
    os.chmod(source, 0o777)
    with open(f"{source}/init", "w", encoding="ascii") as file:
        file.write("#!/bin/sh\ntrap 'sleep 4; exit' PWR\ntouch /mnt/up\nwhile :; do sleep 600 & wait; done\n")
    os.chmod(f"{source}/init", 0o755)
    member.rest.post(f"/1.0/instances?target={member.name}", {
        "name": "slow", "source": {"type": "image", "alias": "busybox"},
        "config": {"raw.lxc": "lxc.init.cmd=/mnt/init"},
        "devices": {"share": {"type": "disk", "source": source, "path": "/mnt"},
                    "eth0": {"type": "nic", "network": "br0"}}})
    member.rest.put("/1.0/instances/slow/state", {"action": "start"})
    wait_until(lambda: os.path.exists(f"{source}/up"), 60, "the init")
    member.rest.put("/1.0/instances/slow/state", {"action": "restart", "timeout": -1})
    member.rest.put("/1.0/instances/slow/state", {"action": "stop", "force": True})


def check_missed_change(cluster, leader, other):
    leader.rest.post("/1.0/network-acls", {"name": "a"})
    leader.rest.patch("/1.0/networks/br0", {"config": {"security.acls": "a"}})
    leader.rest.patch("/1.0", {"config": SHORT_OFFLINE})
    cluster.cut(other)
    wait_until(lambda: leader.members()[other.name]["status"] == "Offline", 60, "the member to be offline")
    leader.rest.put("/1.0/network-acls/a", {"egress": [{"action": "allow", "destination": "192.0.2.7"}]})
    assert "192.0.2.7" in rules(leader) and "192.0.2.7" not in rules(other)
    cluster.heal()
    wait_until(lambda: "192.0.2.7" in rules(other), 90, "the rule on the member that was cut off")


@test(240, cost="long")
def network_changes_reach_hosts():
    speed_up()
    cluster = HostCluster(2, config={"cluster.offline_threshold": "120"})
    leader, other = cluster
    for member in cluster:
        leader.rest.post(f"/1.0/networks?target={member.name}", {"name": "br0"})
    leader.rest.post("/1.0/networks", {"name": "br0", "config": {"ipv4.address": "10.99.0.1/24",
                                                                 "ipv6.address": "none"}})
    check_failed_write(leader, other)
    cluster.import_image()
    check_slow_restart(leader)
    check_missed_change(cluster, leader, other)


if __name__ == "__main__":
    main()
