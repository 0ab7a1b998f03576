"""An overlay across three members, checked with the packets that pass between the namespaces of this test."""
import ipaddress
import os
import socket
import struct

import worlds
from harness import main, on_host, refused, test, wait_until
from overlay_cluster import (GATEWAY, GATEWAY6, NAME, OUTSIDE, PORT, SECONDS, OverlayCluster, Place,
                             destinations, host, kernel_has_esp, listening, tunnel)
from host_cluster import pid_of

PATH = f"/1.0/networks/{NAME}"
FIXED = "10.99.0.9"
LISTEN = "198.51.100.1"


def create(member, name, config):
    member.rest.post("/1.0/networks", {"name": name, "config": {"bridge.mode": "overlay"} | config})


def assert_gone(cluster, name):
    for member in cluster:
        assert name not in member.interfaces() and f"covey_{name}" not in member.tables(), member.name
        assert member.dns(name) is None, member.name


def check_refusals(cluster):
    """A refused overlay leaves nothing behind, and a refused change changes nothing."""
    member = cluster[2]
    before = member.rest.get(PATH)["config"]
    bad = [({"tunnel.a.protocol": "vxlan"}, "tunnel.a.protocol"), ({"dns.mode": "dynamic"}, "dns.mode"),
           ({"bridge.hwaddr": "00:16:3e:00:00:01"}, "bridge.hwaddr"), ({"overlay.id": "0"}, "overlay.id"),
           ({"ipv6.address": "fd98::1/80"}, "must be a /64"), ({"bridge.mtu": "1451"}, "at most 1450"),
           ({"ipv4.address": "10.98.0.1/30"}, "ipv4.address"),
           ({"ipv4.address": f"{OUTSIDE}/24"}, 'of the interface "eth0"')]
    if not kernel_has_esp(member):
        bad.append(({"overlay.encryption": "true"}, "overlay.encryption requires a kernel with IPsec ESP"))
    for config, text in bad:
        refused(400, text, create, member, "bad", config)
        refused(404, "not found", member.rest.get, "/1.0/networks/bad")
        refused(400, text, member.rest.patch, PATH, {"config": config})
    refused(400, f'already used by network "{NAME}"', create, member, "bad", {"overlay.id": before["overlay.id"]})
    refused(400, "a port of its own", create, member, "bad", {"overlay.encryption": "true", "overlay.port": "4789"})
    assert_gone(cluster, "bad")
    with listening(host(member), 4900):
        refused(400, "overlay.port 4900", member.rest.patch, PATH, {"config": {"overlay.port": "4900"}})
    refused(400, "bridge.mode cannot be changed", member.rest.patch, PATH, {"config": {"bridge.mode": "standard"}})
    for config, text in (({"overlay.address": "127.0.0.1"}, "must be a unicast address"),
                         ({"overlay.address": "fd77::2"}, "different families"),
                         ({"overlay.address": "192.0.2.2"}, "is not an address of this host"),
                         ({"bridge.external_interfaces": "eth9"}, "bridge.external_interfaces")):
        refused(400, text, member.rest.patch, f"{PATH}?target=node2", {"config": config})
    refused(400, '"vlan" is not supported', cluster.create, "bad", member,
            devices={"eth0": {"type": "nic", "nictype": "bridged", "parent": NAME, "vlan": "5"}})
    for hwaddr in ("01:00:5e:00:00:01", "00:00:00:00:00:00"):
        refused(400, "MAC address", member.rest.post, "/1.0/instances", {
            "name": "bad", "source": {"type": "none"}, "config": {"volatile.eth0.hwaddr": hwaddr},
            "devices": {"eth0": {"type": "nic", "network": NAME}}})
    assert member.rest.get(PATH)["config"] == before


def check_defaults(cluster):
    """An overlay without keys gets its own subnets, NAT and VNI, and its deletion leaves nothing behind."""
    cluster[3].covey("network", "create", "net1", "bridge.mode=overlay")
    shown = cluster[1].rest.get("/1.0/networks/net1")
    config = shown["config"]
    assert shown["status"] == "Created" and shown["locations"] == ["node1", "node2", "node3"], shown
    assert config["ipv4.address"].endswith(".1/20") and config["ipv6.address"].endswith("::1/64"), config
    assert config["ipv4.nat"] == "true" and config["overlay.id"] != cluster[1].rest.get(PATH)["config"]["overlay.id"]
    cluster[1].rest.put("/1.0/networks/net1", {"config": {k: v for k, v in config.items() if k != "overlay.id"}})
    assert cluster[1].rest.get("/1.0/networks/net1")["config"] == config


def check_packets(cluster, instances):
    for name, one in instances.items():
        wait_until(lambda: one.ipv6 in one.addresses(), SECONDS, f"the IPv6 address of {name}")
        assert one.gateway() == GATEWAY and one.link("eth0")["mtu"] == 1450
    for member, one in zip(cluster, instances.values()):
        assert one.reach(cluster.outside) == member.host, "an instance leaves through its own member"
        for name, other in instances.items():
            one.wait_for_name(f"{name}.lxd", [other.ipv4])
            assert one.resolve(name) == [other.ipv4] and one.resolve(f"{name}.lxd", ipv6=True) == [other.ipv6]
            assert host(member).reach(other) == cluster.own_address(member)
            assert host(member).reach(other, other.ipv6) != GATEWAY6
            if other is not one:
                assert one.reach(other, size=50000) == one.ipv4
                assert one.reach(other, other.ipv6, size=50000) == one.ipv6
    cluster[1].lxc("exec", "c1", "--", "ping", "-c1", f"-W{SECONDS}", worlds.CURRENT.name("instance", "c3"))
    listed = cluster[2].lxc("network", "list-leases", NAME, "--format", "csv").stdout
    assert f"c2,{instances['c2'].link('eth0')['address']},{FIXED},STATIC,node2" in listed, listed
    allocated = {one["addresses"]: one["used_by"] for one in cluster[1].rest.get("/1.0/network-allocations")}
    assert allocated[f"{instances['c3'].ipv4}/32"] == "/1.0/instances/c3", allocated


def check_services_stay_local(cluster, c1, c2):
    """Neither DHCP nor the search for the gateway reaches an instance on another member; other broadcasts do."""
    with listening(c2, 67) as dhcp, listening(c2) as other, c1.socket(socket.SOCK_DGRAM, c1.ipv4) as sender:
        assert c1.lease() == c1.ipv4
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sender.sendto(b"everybody", ("255.255.255.255", PORT))
        assert other.recvfrom(64) == (b"everybody", (c1.ipv4, sender.getsockname()[1]))
        dhcp.setblocking(False)
        try:
            assert not dhcp.recv(1500)
        except BlockingIOError:
            pass
    answers = c1.run("busybox", "arping", "-b", "-c2", "-w", "3", "-I", "eth0", GATEWAY).lower()
    repliers = [member for member in cluster if host(member).link(NAME)["address"] in answers]
    assert repliers == [cluster[1]], answers


def check_forwards_and_acls(cluster, c1, c2):
    rest, outside = cluster[3].rest, cluster.outside
    outside.run("ip", "route", "add", LISTEN, "via", cluster[1].host)
    rest.post(f"{PATH}/forwards", {"listen_address": LISTEN, "ports": [
        {"protocol": "tcp", "listen_port": str(port), "target_port": str(PORT), "target_address": target.ipv4}
        for port, target in ((81, c1), (82, c2))]})
    assert outside.reach(c1, LISTEN, port=81) == OUTSIDE, "a local target sees the client"
    assert outside.reach(c2, LISTEN, port=82) == cluster.own_address(cluster[1])
    for target, port in ((c1, 81), (c2, 82)):
        assert c1.reach(target, LISTEN, port=port) == cluster.own_address(cluster[1])
    rest.post("/1.0/network-acls", {"name": "a", "ingress": [
        {"action": "allow", "protocol": "tcp", "source": OUTSIDE, "destination": c2.ipv4}]})
    rest.patch(PATH, {"config": {"security.acls": "a"}})
    assert outside.reach(c1, LISTEN, port=81) == "rejected"
    assert outside.reach(c2, LISTEN, port=82) == cluster.own_address(cluster[1])
    assert c1.reach(outside) == "rejected" and c2.reach(outside) == "rejected"
    assert c1.reach(c2) == c1.ipv4 and c2.lease() == c2.ipv4 and c2.resolve("c1") == [c1.ipv4]
    rest.put("/1.0/network-acls/a", {"egress": [{"action": "allow", "destination": OUTSIDE}]})
    assert c2.reach(outside) == cluster[2].host
    rest.patch(PATH, {"config": {"security.acls": ""}})


def encapsulate(vni, target, text):
    """A VXLAN payload with a UDP datagram for an instance."""
    udp = struct.pack("!4H", PORT, PORT, 8 + len(text), 0) + text
    header = struct.pack("!2B3H2BH4s4s", 0x45, 0, 20 + len(udp), 0, 0, 64, socket.IPPROTO_UDP, 0,
                         socket.inet_aton("10.99.0.200"), socket.inet_aton(target.ipv4))
    checksum = ~(sum(struct.unpack("!10H", header)) % 0xffff) & 0xffff
    ethernet = bytes.fromhex(target.link("eth0")["address"].replace(":", "") + "020000000001" + "0800")
    return struct.pack("!2I", 0x08000000, vni << 8) + ethernet + header[:10] + struct.pack("!H", checksum) + \
        header[12:] + udp


def check_tunnel_port(cluster, c1, c2):
    """The same packet arrives from a member, and from nobody else."""
    rest = cluster[1].rest
    for member in cluster:
        rest.post(f"/1.0/networks?target={member.name}", {"name": "br0"})
    refused(400, "requires bridge.mode=overlay", rest.post, "/1.0/networks",
            {"name": "br0", "config": {"overlay.port": "1"}})
    rest.post("/1.0/networks", {"name": "br0", "config": {"ipv6.address": "none"}})
    cluster.create("plain", cluster[1], devices={"eth0": {"type": "nic", "network": "br0", "name": "eth0"}})
    rest.put("/1.0/instances/plain/state", {"action": "start"})
    plain = Place(f"../../proc/{pid_of(cluster[1], 'plain')}/ns/net", "an address of br0")
    assert plain.reach(cluster.outside) == cluster[1].host
    first, second = cluster[1].host, cluster[2].host
    senders = [(c1, "", second), (plain, "", second), (c1, "", "10.78.0.2"), (c2, "", second), (c2, "", GATEWAY),
               (c1, "", cluster.own_address(cluster[2])), (c2, first, second), (cluster.outside, "", second),
               (host(cluster[1]), first, second)]
    with listening(c2) as server:
        for number, (place, source, destination) in enumerate(senders):
            with place.socket(socket.SOCK_DGRAM, destination) as sender:
                sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                sender.bind((source, 0))
                for padding in (b"", bytes(1400)):  # the second one is fragmented
                    sender.sendto(encapsulate(tunnel(cluster[2]).id, c2, bytes([number]) + padding),
                                  (destination, 4789))
        assert c1.reach(c2) == c1.ipv4
        assert [server.recv(1)[0] for _ in range(2)] == [len(senders) - 1] * 2
    rest.put("/1.0/instances/plain/state", {"action": "stop", "force": True})
    rest.delete("/1.0/instances/plain")


def check_changing_members(cluster, c1):
    """An instance cannot use its member's address towards a host that is about to join. A member's former address is
    shut out even by a member that cannot store the change."""
    first, third, vni = cluster[1], cluster[3], tunnel(cluster[1]).id
    with listening(cluster.outside, 4800) as joining, c1.socket(socket.SOCK_DGRAM, OUTSIDE) as sender:
        for number in (vni, vni ^ 1):
            sender.sendto(encapsulate(number, c1, b""), (OUTSIDE, 4800))
        assert joining.recv(1500) == encapsulate(vni ^ 1, c1, b"")
    stored = on_host(f"{first.dir}/networks/{NAME}/overlay.json")
    os.remove(stored)
    os.mkdir(stored)
    third.covey("network", "set", NAME, "--target", third.name, "overlay.address=10.78.0.3", check=False)
    wait_until(lambda: "10.78.0.3" in destinations(first), SECONDS, "the new address")
    with listening(c1) as server:
        for source in (third.host, "10.78.0.3"):
            with host(third).socket(socket.SOCK_DGRAM, source) as sender:
                sender.bind((source, 0))
                sender.sendto(encapsulate(vni, c1, source.encode()), (first.host, 4789))
        assert server.recv(64) == b"10.78.0.3"
    os.rmdir(stored)
    wait_until(lambda: os.path.isfile(stored), SECONDS, "the stored members")
    third.covey("network", "unset", NAME, "--target", third.name, "overlay.address")


def check_duplicates(cluster, c1):
    """A copy with the same fixed address or name is created, and refused at its start."""
    member = cluster[1]
    member.lxc("copy", "c2", "twin", "--target", "node3")
    assert cluster.leases("twin") == []
    member.lxc("config", "set", "twin", "user.note=unrelated changes work")
    refused(400, "already defined on another NIC", cluster.start, "twin")
    refused(400, "already defined on another NIC", member.rest.patch, "/1.0/instances/twin",
            {"devices": {"eth0": {"type": "nic", "network": NAME, "ipv4.address": c1.ipv4}}})
    member.lxc("config", "device", "unset", "twin", "eth0", "ipv4.address")
    assert c1.reach(cluster.start("twin")) == c1.ipv4 and cluster.leases("c2")[0] == FIXED
    for address, text in ((c1.ipv4, "already defined"), (cluster.own_address(member), "used by a cluster member")):
        refused(400, text, cluster.create, "bad", cluster[3],
                devices={"eth0": {"type": "nic", "network": NAME, "ipv4.address": address}})
    refused(400, 'DNS name "c1" already used', member.rest.post, "/1.0/instances?target=node3",
            {"name": worlds.CURRENT.name("instance", "c1").capitalize(), "source": {"type": "none"}})
    cluster.stop("twin")
    addresses = cluster.leases("twin")
    member.lxc("rename", "twin", "other")
    c1.wait_for_name("other.lxd", addresses[:1])
    c1.wait_for_name("twin.lxd", [])
    member.lxc("delete", "other")
    c1.wait_for_name("other.lxd", [])
    # The released address can be leased again on the same member.
    heir = cluster.launch("heir", cluster[3], devices={"eth0": {
        "type": "nic", "network": NAME, "name": "eth0", "ipv4.address": addresses[0]}})
    assert heir.ipv4 == addresses[0]
    member.lxc("delete", "-f", "heir")


def check_added_nics(cluster, c1, c2):
    """NICs that are added to running instances, directly or by a profile, get their addresses."""
    member = cluster[1]
    subnet = ipaddress.ip_interface(member.rest.get("/1.0/networks/net1")["config"]["ipv4.address"]).network
    member.lxc("network", "attach", "net1", "c1", "eth1", "eth1")
    member.lxc("profile", "create", "second")
    member.lxc("profile", "add", "c2", "second")
    member.lxc("network", "attach-profile", "net1", "second", "eth1", "eth1")
    leased = {one["hostname"]: one["address"] for one in member.rest.get("/1.0/networks/net1/leases")
              if ":" not in one["address"]}
    for name, place in (("c1", c1), ("c2", c2)):
        assert place.lease("eth1") == leased[name] and ipaddress.ip_address(leased[name]) in subnet
        place.run("ip", "addr", "add", f"{leased[name]}/20", "dev", "eth1")
    assert c1.reach(c2, leased["c2"]) == leased["c1"]
    member.lxc("config", "device", "override", "c1", "eth0", "security.ipv4_filtering=true")
    assert c1.reach(c2) == c1.ipv4
    member.lxc("config", "device", "remove", "c1", "eth1")
    member.lxc("profile", "device", "remove", "second", "eth1")
    assert {one["type"] for one in member.rest.get("/1.0/networks/net1/leases")} == {"gateway"}
    name = f"covey-{int(member.rest.get('/1.0/networks/net1')['config']['overlay.id']):06x}"
    assert name in member.interfaces()
    member.lxc("network", "delete", "net1")
    assert_gone(cluster, "net1")
    assert_gone(cluster, name)


def check_moves(cluster, c2, c3):
    """An instance keeps its addresses and its name, and its forward follows it."""
    before = cluster.leases("c2")
    cluster.stop("c2")
    cluster[3].lxc("move", "c2", "--target", "node1")
    moved = cluster.start("c2")
    assert [moved.ipv4, moved.ipv6] == before and c3.reach(moved) == c3.ipv4 and c3.resolve("c2") == [c2.ipv4]
    assert moved.reach(cluster.outside) == cluster[1].host
    assert cluster.outside.reach(moved, LISTEN, port=82) == OUTSIDE
    hwaddr = moved.link("eth0")["address"]
    wait_until(lambda: [destinations(one, hwaddr) for one in cluster] == [[], [cluster[1].host], [cluster[1].host]],
               SECONDS, "the forwarding entries of the moved instance")
    cluster[1].rest.patch("/1.0/instances/c3", {"config": {"cluster.evacuate": "migrate",
                                                           "boot.host_shutdown_timeout": "0"}})
    for action, places in (("evacuate", ("node1", "node2")), ("restore", ("node3",))):
        cluster[1].rest.post("/1.0/cluster/members/node3/state", {"action": action})
        assert cluster[1].rest.get("/1.0/instances/c3")["location"] in places
        again = cluster.instance("c3")
        assert again.ipv4 == c3.ipv4 and moved.reach(again) == moved.ipv4 and moved.resolve("c3") == [c3.ipv4]


def check_reconfiguration(cluster):
    """The tunnel's keys and the domain change under running instances, and a new subnet renumbers them."""
    rest = cluster[2].rest
    c1, c3 = cluster.instance("c1"), cluster.instance("c3")
    rest.patch(PATH, {"config": {"overlay.id": "77", "overlay.port": "4800", "dns.domain": "test"}})
    rest.patch(f"{PATH}?target=node3", {"config": {"overlay.address": "10.78.0.3"}})
    assert [(tunnel(one).id, tunnel(one).port) for one in cluster] == [(77, 4800)] * 3
    assert destinations(cluster[1]) == [cluster[2].host, "10.78.0.3"]
    assert c1.reach(c3) == c1.ipv4 and c1.resolve("c3.test") == [c3.ipv4]
    renumbered = {"config": {"ipv4.address": "10.96.0.1/24", "ipv6.address": "fd96::1/64"}}
    refused(400, f'Instance "c2": Device IP address "{FIXED}" not within', rest.patch, PATH, renumbered)
    cluster[1].lxc("delete", "-f", "c2")
    rest.delete(f"{PATH}/forwards/{LISTEN}")
    rest.patch(PATH, renumbered)
    for name in ("c1", "c3"):
        cluster.stop(name)
    c1, c3 = cluster.start("c1"), cluster.start("c3")
    assert c3.ipv4.startswith("10.96.0.") and c3.ipv6.startswith("fd96::") and c3.gateway() == "10.96.0.1"
    assert c1.reach(c3) == c1.ipv4 and host(cluster[1]).reach(c3, c3.ipv6).startswith("fd96::")


@test(480)
def overlay_carries_traffic():
    cluster = OverlayCluster(3)
    for member in cluster:  # The checks wait for rejections, so the kernel must send each of them.
        member.shell("sh", "-c", "echo 0 >/proc/sys/net/ipv4/icmp_ratemask")
    cluster.create_overlay()
    assert "network_bridge_overlay" in cluster[1].rest.get("/1.0")["api_extensions"]
    check_refusals(cluster)
    check_defaults(cluster)
    c2 = cluster.launch("c2", cluster[2], devices={"eth0": {
        "type": "nic", "network": NAME, "name": "eth0", "ipv4.address": FIXED}})
    c1, c3 = cluster.launch("c1", cluster[1]), cluster.launch("c3", cluster[3])
    check_packets(cluster, {"c1": c1, "c2": c2, "c3": c3})
    check_services_stay_local(cluster, c1, c2)
    check_forwards_and_acls(cluster, c1, c2)
    check_tunnel_port(cluster, c1, c2)
    check_changing_members(cluster, c1)
    check_duplicates(cluster, c1)
    check_added_nics(cluster, c1, c2)
    check_moves(cluster, c2, c3)
    check_reconfiguration(cluster)


if __name__ == "__main__":
    main()
