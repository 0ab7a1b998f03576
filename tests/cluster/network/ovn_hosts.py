#!/usr/bin/env python3
"""What the hosts do for OVN networks: NICs in the integration bridge, uplinks, ACL logs, and missing programs."""
import json
import os
import signal
import socket

import leftovers
from harness import main, refused, test, wait_until
from host_cluster import pid_of
from overlay_cluster import PORT, SECONDS, Place, host
from ovn_lab import OUTSIDE, UPLINK_PARENT, OvnCluster

SUBNETS = {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}


def act(member, name, action):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, "force": True})


def wait_for_ports(member, count):
    wait_until(lambda: len(member.chassis.ports()) == count, SECONDS, f"{count} ports on {member.name}", every=0.3)


def own_links(member):
    return sorted(name for name in member.interfaces() if name.startswith("coveyovn"))


def own_mappings(member):
    return [bridge for provider, bridge in member.chassis.mappings().items() if provider != "theirs"]


def check_missing_programs(cluster, member):
    """The member has no Open vSwitch yet."""
    refused(400, "Open vSwitch is not installed or not running", cluster.launch, "b", member, "net")
    cluster.install(member)
    member.chassis.kill("ovn-controller")
    refused(400, "ovn-controller is not running", act, member, "b", "start")
    member.chassis.start()
    member.chassis.vsctl("remove", "Open_vSwitch", ".", "external_ids", "ovn-encap-type")
    refused(400, "external_ids:ovn-encap-type is not set", act, member, "b", "start")
    member.chassis.vsctl("set", "Open_vSwitch", ".", "external_ids:ovn-encap-type=geneve")
    assert member.chassis.ports() == {}
    wait_until(lambda: own_mappings(member), SECONDS, "the uplink to be connected without another request", every=0.3)
    act(member, "b", "start")


def check_host_is_hidden(member, place):
    """With the userspace datapath, the host's kernel also receives what an instance sends."""
    link = host(member).link(next(iter(member.chassis.ports().values())))
    assert link["mtu"] == place.link("eth0")["mtu"] == 1442 and not link["addr_info"], link
    place.run("sh", "-ec", f"ip route add {member.host} dev eth0; "
                           f"ip neigh replace {member.host} lladdr {link['address']} dev eth0")
    with host(member).socket(socket.SOCK_DGRAM, member.host) as server, \
            place.socket(socket.SOCK_DGRAM, member.host) as inner, \
            host(member).socket(socket.SOCK_DGRAM, member.host) as local:
        server.bind((member.host, PORT))
        inner.sendto(b"instance", (member.host, PORT))
        local.sendto(b"host", (member.host, PORT))
        assert server.recv(100) == b"host"


def check_acl_log(cluster, a, b):
    member = cluster[1]
    rule = {"action": "allow", "protocol": "tcp", "destination_port": str(PORT), "state": "logged"}
    member.rest.post("/1.0/network-acls", {"name": "logged", "ingress": [rule]})
    member.rest.post("/1.0/network-acls", {"name": "silent"})
    member.lxc("network", "set", "net", "security.acls=logged", "security.acls.default.egress.action=allow")
    cluster.settle()

    def log(name):
        reply = cluster[2].rest.request("GET", f"/1.0/network-acls/{name}/log")
        assert reply.code == 200, reply.body
        return reply.body.decode()

    def destinations():
        a.attempt(b)
        b.attempt(a)
        entries = [json.loads(line) for line in log("logged").splitlines()]
        assert [one["time"] for one in entries] == sorted(one["time"] for one in entries)
        return {(one["proto"], one["dst"], one["dst_port"], one["action"]) for one in entries}

    # Each packet is logged on the member of its receiver.
    wait_until(lambda: destinations() >= {("tcp", one.ipv4, str(PORT), "allow") for one in (a, b)}, SECONDS,
               "log entries from both members", every=0.3)
    assert log("silent") == ""
    member.lxc("network", "unset", "net", "security.acls")


def check_life_cycle(cluster, member, other):
    """Instance "b" is running on the member."""
    def reboot():
        before = pid_of(member, "b")
        os.kill(before, signal.SIGTERM)  # BusyBox's init reboots.
        return before

    def reaches_other(before=None):
        wait_until(lambda: pid_of(member, "b") not in (before, 0, -1), SECONDS, "the reboot")
        cluster.instance("b").reach(other, size=10000)

    plugged = member.chassis.ports()
    member.lxc("config", "device", "add", "b", "eth1", "nic", "network=second", "host_name=chosen0")
    assert "chosen0" in member.chassis.ports().values()
    assert cluster.instance("b").lease("eth1").startswith("10.51.0.")
    reaches_other(reboot())
    wait_for_ports(member, 2)
    wait_until(lambda: ": eth1" in cluster.instance("b").run("ip", "link", "show", "up"), SECONDS, "the added NIC")
    assert cluster.instance("b").lease("eth1").startswith("10.51.0.")
    member.lxc("config", "device", "remove", "b", "eth1")
    assert member.chassis.ports() == plugged

    init = pid_of(member, "b")
    with open(f"/proc/{init}/stat", encoding="utf-8") as file:
        monitor = file.read().rpartition(")")[2].split()[1]
    member.stop()
    os.kill(init, signal.SIGTERM)
    wait_until(lambda: not os.path.exists(f"/proc/{init}"), SECONDS, "the reboot without a daemon")

    def has_lease():
        found = member.run(["pgrep", "--parent", monitor, "--exact", "init"], check=False).stdout.strip()
        place = Place(f"../../proc/{found}/ns/net", None)
        return found and place.run("ip", "route", "show", "default") and place
    wait_until(has_lease, SECONDS, "a lease without a daemon", every=0.3).reach(other, size=10000)
    member.start()
    reaches_other(init)
    assert member.chassis.ports() == plugged

    os.kill(pid_of(member, "b"), signal.SIGKILL)
    wait_for_ports(member, 0)  # The instance counts as running until all its devices are released.
    wait_until(lambda: member.rest.get("/1.0/instances/b")["status"] == "Stopped", SECONDS, "the end of the instance")

    act(member, "b", "start")
    member.chassis.kill("db")
    act(member, "b", "stop")
    member.chassis.start()
    wait_for_ports(member, 0)


def check_host_reboot(cluster, member, other):
    """The daemon starts before Open vSwitch, which still has the port of an instance that stays stopped."""
    member.lxc("config", "set", "b", "boot.autostart=false")
    act(member, "b", "start")
    member.chassis.kill()
    leftovers.power_off(member)
    member.shell("ip", "link", "set", UPLINK_PARENT, "down")
    member.start()
    member.chassis.start()
    wait_for_ports(member, 0)
    wait_until(lambda: "UP" in host(member).link(UPLINK_PARENT)["flags"], SECONDS, "the uplink", every=0.3)
    act(member, "b", "start")
    cluster.instance("b").reach(other)


@test(seconds=600, cost="long")
def ovn_hosts_plug_nics():
    cluster = OvnCluster(2, without=(2,))
    first, second = cluster
    cluster.import_image()
    cluster.create_uplink()
    assert cluster.create_network("net", SUBNETS)["bridge.mtu"] == "1442"
    cluster.create_network("second", SUBNETS | {"ipv4.address": "10.51.0.1/24"})
    a = cluster.launch("a", first, "net", nic={"ipv4.routes": "10.60.0.0/24"})
    assert "10.60.0.0" not in first.shell("ip", "route")
    check_host_is_hidden(first, a)
    check_missing_programs(cluster, second)
    b = cluster.instance("b")
    assert b.reach(a, size=10000) == b.ipv4
    check_acl_log(cluster, a, b)
    check_life_cycle(cluster, second, a)
    check_host_reboot(cluster, second, a)


def check_physical_uplink(cluster, member):
    ipv6 = f"/proc/sys/net/ipv6/conf/{UPLINK_PARENT}/disable_ipv6"
    cluster.create_uplink()
    member.shell("ip", "addr", "add", "198.51.100.200/24", "dev", UPLINK_PARENT)
    refused((400, 503), f'uplink network interface "{UPLINK_PARENT}" has one or more IP addresses',
            cluster.create_network, "net", SUBNETS)
    member.shell("ip", "addr", "flush", "dev", UPLINK_PARENT)
    router = cluster.create_network("net", SUBNETS)["volatile.network.ipv4.address"]
    assert cluster.launch("a", member, "net").reach(cluster.outside, OUTSIDE, size=10000) == router
    assert member.chassis.vsctl("port-to-br", UPLINK_PARENT).split() == own_mappings(member)
    assert member.shell("cat", ipv6) == "1\n"
    member.lxc("delete", "--force", "a")
    member.lxc("network", "delete", "net")
    wait_until(lambda: not own_links(member) and not own_mappings(member), SECONDS, "the uplink's removal", every=0.3)
    assert member.shell("cat", ipv6) == "0\n"


def check_bridge_uplink(cluster, member):
    member.lxc("network", "create", "up0", "ipv4.address=10.70.0.1/24", "ipv6.address=none",
               "ipv4.dhcp.ranges=10.70.0.2-10.70.0.9", "ipv4.ovn.ranges=10.70.0.10-10.70.0.19")
    cluster.create_network("net", SUBNETS | {"network": "up0"})
    place = cluster.launch("a", member, "net")
    assert place.reach(host(member), "10.70.0.1", size=10000) == "10.70.0.10"
    (bridge,) = own_mappings(member)
    member.lxc("network", "set", "up0", "bridge.mtu=9000")
    assert [host(member).link(bridge + end)["mtu"] for end in "ab"] == [9000, 9000]

    member.stop()  # A reboot of the host loses the links, and Open vSwitch keeps its rows.
    member.shell("sh", "-ec", f"ip link del {bridge}a; ip link del up0")
    member.start()
    assert place.reach(host(member), "10.70.0.1", size=10000) == "10.70.0.10"
    member.lxc("delete", "--force", "a")
    member.lxc("network", "delete", "net")
    wait_until(lambda: not own_links(member) and not own_mappings(member), SECONDS, "the uplink's removal", every=0.3)


def check_switch_uplink(cluster, member):
    """The parent is a bridge that the administrator has made in Open vSwitch."""
    member.chassis.vsctl("add-br", "br-ex", "--", "set", "Bridge", "br-ex", "datapath_type=netdev")
    member.lxc("network", "set", "UPLINK", "parent=br-ex", "--target", member.name)
    cluster.create_network("net", SUBNETS)
    assert own_mappings(member) == ["br-ex"] and not own_links(member)
    member.lxc("network", "set", "UPLINK", f"parent={UPLINK_PARENT}", "--target", member.name)
    assert own_mappings(member) == own_links(member) != []
    assert "br-ex" in member.chassis.vsctl("list-br").split()


def check_reserved_name(member):
    """A network's directory would take the place of the host's stored ACLs."""
    member.rest.post("/1.0/network-acls", {"name": "kept"})
    refused(400, 'Network name "rules.json" is reserved', member.rest.post, "/1.0/networks", {"name": "rules.json"})
    assert os.path.isfile(f"{member.dir}/networks/rules.json")


@test(seconds=300, cost="costly")
def ovn_hosts_connect_uplinks():
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.import_image()
    member.chassis.vsctl("set", "Open_vSwitch", ".", "external_ids:ovn-bridge-mappings=theirs:br-phy")
    check_physical_uplink(cluster, member)
    check_bridge_uplink(cluster, member)
    check_switch_uplink(cluster, member)
    assert member.chassis.mappings()["theirs"] == "br-phy"
    check_reserved_name(member)


if __name__ == "__main__":
    main()
