"""A part of OVN fails, and the rest goes on: one of two uplinks, the northbound database, or a link's state."""
import concurrent.futures
import signal

from harness import main, test, wait_until
from overlay_cluster import SECONDS, host
from ovn_lab import OUTSIDE, UPLINK_PARENT, OvnCluster

SUBNETS = {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}
PREFERRED_PRIORITY = 1024


def warnings(cluster):
    return [one["last_message"] for one in cluster[1].rest.get("/1.0/warnings?recursion=1")
            if one["status"] != "resolved" and ("OVN" in one["type"] or one["type"] == "Network unavailable")]


@test(240, cost="long")
def ovn_broken_uplink():
    """A member that cannot connect the first uplink connects the second, and is a gateway of last resort."""
    cluster = OvnCluster(2, without=(2,))
    rest, broken = cluster[1].rest, cluster[2]
    for member in cluster:
        member.shell("ip", "link", "add", "other0", "type", "veth", "peer", "other1")
        member.shell("ip", "link", "set", "other1", "up")  # An uplink needs a carrier.
        rest.post(f"/1.0/networks?target={member.name}",
                  {"name": "OTHER", "type": "physical", "config": {"parent": "other0"}})
    rest.post("/1.0/networks", {"name": "OTHER", "type": "physical", "config": {
        "ipv4.gateway": "10.70.0.1/24", "ipv4.ovn.ranges": "10.70.0.10-10.70.0.19"}})
    cluster.create_uplink()
    broken.shell("ip", "addr", "add", "10.70.0.200/24", "dev", "other0")
    cluster.create_network("first", SUBNETS | {"network": "OTHER"})
    cluster.create_network("second", SUBNETS)
    cluster.install(broken)

    def is_preferred():
        rows = cluster.central.rows("HA_Chassis", f"chassis_name={broken.chassis.name}")
        return [row["priority"] >= PREFERRED_PRIORITY for row in rows]
    wait_until(lambda: is_preferred() == [False, False], SECONDS, "a gateway of last resort", every=0.5)
    # The chassis may be recorded by a call that came just too early to connect an uplink.
    (bridge,) = wait_until(broken.chassis.mappings, SECONDS, "the second uplink", every=0.5).values()
    wait_until(lambda: UPLINK_PARENT in broken.chassis.vsctl("list-ports", bridge), SECONDS, "its port", every=0.5)
    wait_until(lambda: '"other0" has one or more IP addresses' in "".join(warnings(cluster)), SECONDS,
               "the warning to give the present reason", every=0.5)
    cluster.create_network("third", SUBNETS)

    broken.shell("ip", "addr", "flush", "dev", "other0")
    wait_until(lambda: is_preferred() == [True] * 3, SECONDS, "a regular gateway", every=0.5)
    assert len(broken.chassis.mappings()) == 2
    wait_until(lambda: not warnings(cluster), SECONDS, "the warning to be resolved", every=0.5)


@test(400, cost="long")
def ovn_hanging_database():
    """Deletion, evacuation and failover go on while the northbound database accepts connections and never answers."""
    cluster = OvnCluster(3)
    first, second, third = cluster
    cluster.create_uplink()
    cluster.import_image()
    cluster.create_network("net", SUBNETS)
    cluster.create_network("unused", SUBNETS)
    first.lxc("config", "set", "cluster.offline_threshold=10", "cluster.healing_threshold=10")
    first.lxc("profile", "set", "default", "cluster.evacuate=migrate")
    addresses = {name: cluster.launch(name, member, "net").ipv4
                 for name, member in (("gone", first), ("moved", second), ("safe", third))}
    first.lxc("config", "set", "safe", "replica.members=2")
    first.rest.post("/1.0/instances/safe/replicas", {})
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")

    def runs_on(name):
        record = first.rest.get(f"/1.0/instances/{name}")
        return record["location"] if record["status"] == "Running" else None
    northbound = cluster.central.processes["nb"]
    northbound.send_signal(signal.SIGSTOP)
    first.lxc("delete", "-f", "gone")
    first.lxc("network", "delete", "unused")
    first.lxc("cluster", "evacuate", second.name, "--force")
    assert runs_on("moved") in (first.name, third.name)
    first.lxc("stop", "-f", "moved")
    cluster.cut(third)
    third.kill()
    third.chassis.kill()
    wait_until(lambda: runs_on("safe") == first.name, 150, "the failover", every=0.5)
    wait_until(lambda: "nb.sock" in "".join(warnings(cluster)), SECONDS, "a warning", every=0.5)

    northbound.send_signal(signal.SIGCONT)
    wait_until(lambda: "nb.sock" not in "".join(warnings(cluster)), SECONDS, "the end of the warning", every=0.5)
    wait_until(lambda: len(cluster.central.rows("Logical_Router")) == 1
               and not [row for row in cluster.central.rows("DNS") if "gone.lxd" in row["records"]],
               SECONDS, "the deletions in OVN", every=0.5)
    assert cluster.instance("safe").ipv4 == addresses["safe"]


def with_stale_flags(member, interface, request):
    """Runs a request that brings the interface up and plugs it in, and returns the request's result.

    ovs-vswitchd enables promiscuous mode by writing back all flags that it read when it opened the interface. This
    reproduces the effect of an opening just before the interface came up."""
    def is_up():
        return interface in member.interfaces() and "UP" in host(member).link(interface)["flags"]
    member.chassis.vsctl("set", "Open_vSwitch", ".", f"external_ids:test={interface}")  # waits for ovs-vswitchd
    switch = member.chassis.processes["ovs-vswitchd"]
    switch.send_signal(signal.SIGSTOP)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        pending = pool.submit(request)
        try:
            wait_until(is_up, SECONDS, f"{interface} to come up")
            member.shell("ip", "link", "set", interface, "down")
        finally:
            switch.send_signal(signal.SIGCONT)
        result = pending.result()
    assert is_up(), f"{interface} stayed down"
    return result


@test(240, cost="long")
def ovn_links_stay_up():
    """An uplink and a NIC work even if Open vSwitch takes their interfaces down while it adds them."""
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.import_image()
    cluster.create_uplink()
    member.shell("ip", "link", "set", UPLINK_PARENT, "down")
    network = with_stale_flags(member, UPLINK_PARENT, lambda: cluster.create_network("net", SUBNETS))
    place = with_stale_flags(member, "chosen0",
                             lambda: cluster.launch("a", member, "net", nic={"host_name": "chosen0"}))
    assert place.reach(cluster.outside, OUTSIDE) == network["volatile.network.ipv4.address"]


@test(240, cost="long")
def ovn_init_exits_at_once():
    """The NIC disappears while it is plugged in. That is the instance's own exit, not a failure of the device."""
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.import_image()
    cluster.create_uplink()
    cluster.create_network("net", SUBNETS)
    for _ in range(3):
        member.covey("launch", "busybox", "brief", "-e", "--network=net", "-c", "raw.lxc=lxc.init.cmd=/bin/true")
        wait_until(lambda: member.rest.request("GET", "/1.0/instances/brief").code == 404, SECONDS, "the deletion")
        assert member.chassis.ports() == {}


if __name__ == "__main__":
    main()
