"""What the users of OVN networks share: the uplink's interface, virtual addresses, and the addresses of a subnet."""
import socket

from harness import main, needs_covey, refused, test, wait_until
from overlay_cluster import PORT, SECONDS
from ovn_lab import OUTSIDE, UPLINK, UPLINK_PARENT, OvnCluster, expect
from replicated import fails

ROOT = {"type": "disk", "path": "/", "pool": "default"}
BLUE = {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}
VIRTUAL, FORWARD, BALANCER = "10.50.0.250", "203.0.113.5", "203.0.113.6"


def add_instance(rest, name, nic, source=None):
    rest.post("/1.0/instances", {"name": name, "source": source or {"type": "none"},
                                 "devices": {"root": ROOT, "eth0": {"type": "nic"} | nic}})


def leases(rest, network):
    return {one["hostname"]: one["address"] for one in rest.get(f"/1.0/networks/{network}/leases")
            if one["type"] != "gateway"}


def check_uplink_is_exclusive(cluster):
    """In both orders. A stopped instance may name the interface."""
    member = cluster[1]
    add_instance(member.rest, "stray", {"network": UPLINK}, {"type": "image", "alias": "busybox"})
    member.lxc("start", "stray")
    refused(400, f'"{UPLINK_PARENT}" is a physical NIC of a running instance', cluster.create_network, "blue", BLUE)
    member.lxc("stop", "-f", "stray")
    router = cluster.create_network("blue", BLUE | {"dns.nameservers": "192.0.2.53"})["volatile.network.ipv4.address"]
    for nic in ({"network": UPLINK}, {"nictype": "macvlan", "parent": UPLINK_PARENT}):
        member.rest.patch("/1.0/instances/stray", {"devices": {"eth0": {"type": "nic"} | nic}})
        assert "is the uplink of OVN networks" in member.lxc("start", "stray", check=False).stderr, nic
    member.shell("ip", "link", "add", "spare0", "type", "veth", "peer", "spare1")
    member.lxc("config", "device", "set", "stray", "eth0", "parent=spare0")
    member.lxc("start", "stray")
    refused(400, '"spare0" is the parent of a NIC', member.rest.patch, f"/1.0/networks/{UPLINK}?target={member.name}",
            {"config": {"parent": "spare0"}})
    return router


def check_virtual_address(cluster, one, two):
    lxc = cluster[1].lxc
    lxc("network", "forward", "create", "blue", FORWARD, f"target_address={VIRTUAL}")
    for name in ("one", "two"):
        lxc("config", "device", "set", name, "eth0", f"ipv4.routes={VIRTUAL}/32")
    for holder in (one, two):
        holder.run("ip", "addr", "add", f"{VIRTUAL}/32", "dev", "eth0")
        holder.run("busybox", "arping", "-U", "-c1", "-w1", "-I", "eth0", "-s", VIRTUAL, VIRTUAL)
        wait_until(lambda holder=holder: all(cluster.outside.attempt(holder, FORWARD) == OUTSIDE for _ in range(20)),
                   SECONDS, "all connections at the holder of the address")
        holder.run("ip", "addr", "del", f"{VIRTUAL}/32", "dev", "eth0")
    refused(400, "is routed to another NIC", add_instance, cluster[1].rest, "third",
            {"network": "blue", "ipv4.address": VIRTUAL})
    assert "is the address of another NIC" in lxc("config", "device", "set", "one", "eth0",
                                                  f"ipv4.routes={two.ipv4}/32", check=False).stderr
    lxc("config", "device", "unset", "two", "eth0", "ipv4.routes")
    assert [row["nexthop"] for row in cluster.central.rows("Logical_Router_Static_Route", f"ip_prefix={VIRTUAL}/32")] \
        == [one.ipv4], "the route of a single NIC needs no ARP"


def check_probes_pass_acls(cluster, one):
    rest = cluster[1].rest
    rest.post("/1.0/network-acls", {"name": "web", "ingress": [
        {"action": "allow", "source": "@external", "protocol": "tcp", "destination_port": str(PORT)}]})
    cluster[1].lxc("config", "device", "set", "one", "eth0", "security.acls=web")
    balancer = {"listen_address": BALANCER, "backends": [{"name": "one", "target_address": one.ipv4}],
                "ports": [{"protocol": "tcp", "listen_port": str(PORT), "target_backend": ["one"]}],
                "config": {"healthcheck": "true", "healthcheck.interval": "1", "healthcheck.success_count": "1"}}
    probe = {"network": "blue", "ipv4.address": "10.50.0.254"}
    add_instance(rest, "last", probe)
    refused(400, 'source address "10.50.0.254" is used', rest.post, "/1.0/networks/blue/load-balancers", balancer)
    rest.delete("/1.0/instances/last")
    cluster.settle()
    with one.socket(socket.SOCK_STREAM, one.ipv4) as server:
        server.bind(("0.0.0.0", PORT))
        server.listen(4096)
        rest.post("/1.0/networks/blue/load-balancers", balancer)
        wait_until(lambda: [row["status"] for row in cluster.central.southbound_rows("Service_Monitor")] == ["online"],
                   SECONDS, "a healthy backend", every=0.3)
    expect(cluster.outside, one, OUTSIDE, BALANCER)
    refused(400, "source of the network's health checks", add_instance, rest, "last", probe)


def check_listen_addresses(cluster):
    rest, path = cluster[1].rest, "/1.0/networks/public"
    cluster.create_network("public", {"ipv4.address": "203.0.113.129/29", "ipv4.nat": "false", "ipv6.address": "none"})
    rest.post(f"{path}/forwards", {"listen_address": "203.0.113.132"})
    rest.post(f"{path}/load-balancers", {"listen_address": "203.0.113.133"})
    add_instance(rest, "p1", {"network": "public", "ipv4.address": "203.0.113.130", "ipv4.routes": "203.0.113.131/32"})
    refused(400, "has no free IPv4 address", add_instance, rest, "p2", {"network": "public"})
    for address in ("203.0.113.132", "203.0.113.133"):
        refused(400, "is the listen address", add_instance, rest, "p2", {"network": "public", "ipv4.address": address})
    for kind in ("forwards", "load-balancers"):
        refused(400, "is used by a NIC", rest.post, f"{path}/{kind}", {"listen_address": "203.0.113.130"})
        refused(400, "is the network's gateway", rest.post, f"{path}/{kind}", {"listen_address": "203.0.113.129"})
    refused(400, "is the listen address", rest.patch, path, {"config": {"ipv4.address": "203.0.113.132/29"}})


def check_ranges(rest):
    """Running instances keep their addresses."""
    before = leases(rest, "blue")
    refused(400, "does not fall within", rest.patch, "/1.0/networks/blue",
            {"config": {"ipv4.dhcp.ranges": "10.51.0.2-10.51.0.9"}})
    rest.patch("/1.0/networks/blue", {"config": {"ipv4.dhcp.ranges": "10.50.0.254-10.50.0.254,10.50.0.1-10.50.0.2"}})
    add_instance(rest, "ranged", {"network": "blue"})
    assert leases(rest, "blue") == before | {"ranged": "10.50.0.2"}
    refused(400, "has no free IPv4 address", add_instance, rest, "more", {"network": "blue"})


def check_network_without_uplink(cluster):
    """It has the default type of its project, which may use no uplink."""
    member, query = cluster[1], "?project=tenant"
    member.rest.post("/1.0/projects", {"name": "tenant", "config": {
        "features.networks": "true", "features.images": "false", "restricted": "true"}})
    member.lxc("network", "create", "alone", "network=none", "ipv4.address=10.60.0.1/24", "--project=tenant")
    assert member.rest.get(f"/1.0/networks/alone{query}")["type"] == "ovn"
    assert member.rest.get(f"/1.0/networks/alone/state{query}")["ovn"] == {"chassis": ""}
    place = cluster.launch("c1", member, "alone", "tenant")
    dig = "dig +short +noedns +tries=1 +time=1 @10.60.0.1 c1.lxd || :"
    wait_until(lambda: place.run("sh", "-c", dig).split() == [place.ipv4], SECONDS, "the instance's name")
    assert {row["cidr"]: row["options"].get("dns_server") for row in cluster.central.rows("DHCP_Options")}.items() \
        >= {"10.60.0.0/24": "{10.60.0.1}", "10.50.0.0/24": "{192.0.2.53}"}.items()
    refused(400, "needs an uplink", member.rest.post, f"/1.0/networks/alone/forwards{query}",
            {"listen_address": "203.0.113.77"})
    refused(400, "needs an uplink", member.rest.patch, "/1.0/networks/blue", {"config": {"network": "none"}})
    refused(400, "is reserved", member.rest.post, "/1.0/networks", {"name": "none"})

    member.rest.patch("/1.0/projects/tenant", {"config": {"restricted.networks.uplinks": UPLINK}})
    member.rest.patch(f"/1.0/networks/alone{query}", {"config": {"network": UPLINK, "ipv4.nat": "true"}})
    place.reach(cluster.outside)
    member.rest.patch(f"/1.0/networks/alone{query}", {"config": {"network": "none"}})
    assert not [key for key in member.rest.get(f"/1.0/networks/alone{query}")["config"] if key.startswith("volatile.")]
    assert member.rest.get(f"/1.0/networks/{UPLINK}")["used_by"].count(f"/1.0/networks/alone{query}") == 0


def check_bridge_uplink(rest):
    """Routers and the NICs on their uplink avoid each other."""
    rest.post("/1.0/networks", {"name": "br0", "config": {
        "ipv4.address": "10.99.0.1/24", "ipv6.address": "none", "ipv4.dhcp.ranges": "10.99.0.100-10.99.0.200",
        "ipv4.ovn.ranges": "10.99.0.10-10.99.0.19"}})
    add_instance(rest, "b1", {"network": "br0", "ipv4.address": "10.99.0.10"})
    rest.post("/1.0/networks", {"name": "inner", "type": "ovn", "config": BLUE | {"network": "br0"}})
    assert rest.get("/1.0/networks/inner")["config"]["volatile.network.ipv4.address"] == "10.99.0.11"
    refused(400, "is used by the router", add_instance, rest, "b2", {"network": "br0", "ipv4.address": "10.99.0.11"})
    refused(400, "is used by a NIC", rest.patch, "/1.0/networks/inner",
            {"config": {"volatile.network.ipv4.address": "10.99.0.10"}})


@test(400, cost="costly")
def ovn_sharing():
    needs_covey("LXD needs the kernel's datapath")
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.create_uplink()
    cluster.import_image()
    router = check_uplink_is_exclusive(cluster)
    one, two = (cluster.launch(name, member, "blue", nic={"ipv4.address": address})
                for name, address in (("one", "10.50.0.11"), ("two", "10.50.0.12")))
    expect(one, cluster.outside, router)
    check_virtual_address(cluster, one, two)
    check_probes_pass_acls(cluster, one)
    check_listen_addresses(cluster)
    check_ranges(member.rest)
    check_network_without_uplink(cluster)
    check_bridge_uplink(member.rest)


@test(200)
def ovn_network_is_not_shared_silently():
    """OVN has one set of names for each switch, and does not keep the projects on it apart."""
    needs_covey("LXD has no such warning")
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.create_uplink()
    cluster.create_network("blue", BLUE)
    member.covey("profile", "device", "add", "default", "eth0", "nic", "network=blue", "name=eth0")
    fails(member, "no default network", "project", "setup", "team")
    assert member.rest.get("/1.0/projects") == ["/1.0/projects/default"]

    def warns(*words):
        said = member.covey("project", *words, stdin="").stderr
        return "Network blue does not isolate projects" in said and "names of other projects" in said

    assert warns("setup", "team", "--network", "blue")
    assert not warns("set", "team", "limits.instances=5")
    assert warns("create", "all", "-c", "restricted=true"), "without a list, it may use the network"
    assert not warns("set", "all", "limits.instances=5")
    assert not warns("create", "own", "-c", "restricted=true", "-c", "features.networks=true")

    member.covey("network", "create", "br0", "ipv4.address=10.60.0.1/24", "ipv6.address=none", stdin="")
    assert not warns("setup", "lab")
    assert member.rest.get("/1.0/projects/lab")["config"]["restricted.networks.access"] == "br0"
    assert warns("set", "lab", "restricted.networks.access=br0,blue")


if __name__ == "__main__":
    main()
