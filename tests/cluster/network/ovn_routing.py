"""OVN behind a router: databases over TLS, a routed uplink with BGP, DHCPv6, and peers of two projects."""
import os
import shutil
import socket
import struct

from bgp_router import CLUSTER_ASN, PEER, Router
from harness import main, needs_covey, refused, test, wait_until
from overlay_cluster import OUTSIDE as SERVICES, PORT, SECONDS
from ovn_lab import OUTSIDE, OUTSIDE6, ROUTES, ROUTES6, UPLINK, OvnCluster, expect, ping

PUBLIC = {"ipv4.address": "203.0.113.17/28", "ipv6.address": "2001:db8:200:1::1/64", "ipv6.dhcp.stateful": "true"}
PRIVATE = {"ipv4.address": "10.60.0.1/24", "ipv4.nat": "true", "ipv4.nat.address": "203.0.113.9",
           "ipv6.address": "none", "bridge.mtu": "1442"}
FIXED6, FORWARD = "2001:db8:200:1::10", "203.0.113.5"
EXTERNAL_ROUTE, EXTERNAL = "203.0.113.128/25", "203.0.113.200"  # too large for l2proxy
INTERNAL_ROUTE, INTERNAL = "10.70.0.0/24", "10.70.0.9"
NORTHBOUND, SOUTHBOUND, CLOSED = (f"ssl:{SERVICES}:{port}" for port in (6641, 6642, 6643))


# ---- TLS ----

def make_certificates(central):
    """Returns the paths of the authority's certificate, and of a certificate and its key. The tool is OVN's own."""
    for command in (["init"], ["req+sign", "host", "switch"]):
        central.run("env", f"--chdir={central.dir}", "ovs-pki", "--batch", "--dir=pki", "--log=pki.log", *command)
    return [f"{central.dir}/{name}" for name in ("pki/switchca/cacert.pem", "host-cert.pem", "host-privkey.pem")]


def use_tls(cluster):
    """The first northbound address has no server. The server's keys take precedence over the members' files."""
    central, rest = cluster.central, cluster[1].rest
    authority, certificate, key = make_certificates(central)
    for name, port in (("nb", 6641), ("sb", 6642)):
        central.kill(name)
        central.commands[name] += [f"--remote=pssl:{port}:{SERVICES}", "-C", authority, "-c", certificate, "-p", key]
        central.start(name)
    for member in cluster:
        member.chassis.vsctl("set-ssl", key, certificate, authority, "--",
                             "set", "Open_vSwitch", ".", f'external_ids:ovn-remote="{SOUTHBOUND}"')
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": f"{CLOSED},{NORTHBOUND}"}})
    refused(503, "ovn-central.crt", cluster.create_network, "public", PUBLIC)
    for name, path in (("ca_cert", authority.replace("switchca", "controllerca")), ("client_cert", certificate),
                       ("client_key", key)):
        with open(path, encoding="ascii") as file:
            cluster[1].covey("config", "set", f"network.ovn.{name}", "-", stdin=file.read())
    for member in cluster:
        os.mkdir(f"{member.chassis.dir}/ovn")
        shutil.copy(authority, f"{member.chassis.dir}/ovn/ovn-central.crt")
    refused(503, "certificate is not trusted", cluster.create_network, "public", PUBLIC)
    cluster[1].covey("config", "unset", "network.ovn.ca_cert")


# ---- DHCPv6 ----

def option(code, value):
    return struct.pack("!2H", code, len(value)) + value


def options_of(data):
    found = {}
    while data:
        code, size = struct.unpack("!2H", data[:4])
        found[code], data = data[4:4 + size], data[4 + size:]
    return found


def lease6(place):
    """The address and the DNS server that DHCPv6 gives. BusyBox has no client for it. See RFC 8415."""
    solicit, advertise, request, reply = 1, 2, 3, 7
    client_id, server_id, association, address, wanted, dns_servers = 1, 2, 3, 5, 6, 23
    link = place.link("eth0")
    common = (option(client_id, struct.pack("!2H", 3, 1) + bytes.fromhex(link["address"].replace(":", ""))) +
              option(association, struct.pack("!3I", 1, 0, 0)) + option(wanted, struct.pack("!H", dns_servers)))
    with place.socket(socket.SOCK_DGRAM, "::", 2) as client:
        client.bind(("::", 546))

        def exchange(kind, expected, more=b""):
            client.sendto(bytes([kind, 0, 0, kind]) + common + more, ("ff02::1:2", 547, 0, link["ifindex"]))
            answer = client.recv(1500)
            if answer[:4] != bytes([expected, 0, 0, kind]):
                raise ValueError(f"a late or wrong answer: {answer.hex()}")
            return options_of(answer[4:])
        granted = exchange(request, reply, option(server_id, exchange(solicit, advertise)[server_id]))
    return tuple(socket.inet_ntop(socket.AF_INET6, packed[:16])
                 for packed in (options_of(granted[association][12:])[address], granted[dns_servers]))


def check_dhcpv6(cluster, web):
    """Router advertisements give a route but no address, and DHCPv6 passes an ACL that allows nothing."""
    lxc = cluster[1].lxc
    (leased,) = [one["address"] for one in cluster[1].rest.get("/1.0/networks/public/leases")
                 if one["hostname"] == "web" and ":" in one["address"]]
    for value in (1, 0):  # Restarting IPv6 makes the kernel ask for a router advertisement.
        web.run("sysctl", "-w", f"net.ipv6.conf.eth0.disable_ipv6={value}")
    wait_until(lambda: lease6(web) == (leased, OUTSIDE6), SECONDS, "the address that the leases show")
    wait_until(lambda: web.run("ip", "-6", "route", "show", "default"), 2 * SECONDS, "a router advertisement")
    assert not [one for one in web.link("eth0")["addr_info"] if one["family"] == "inet6" and one["scope"] == "global"]

    lxc("network", "acl", "create", "nothing")
    lxc("config", "device", "set", "web", "eth0", f"ipv6.address={FIXED6}", "security.acls=nothing")
    wait_until(lambda: lease6(web)[0] == FIXED6, SECONDS, "the fixed address")
    lxc("config", "device", "unset", "web", "eth0", "security.acls")
    web.run("ip", "addr", "add", f"{FIXED6}/128", "dev", "eth0", "nodad")


# ---- routes ----

def check_routed_uplink(cluster, router, web, tenant):
    """The outside reaches the networks only by the routes that BGP has brought."""
    rest, outside = cluster[1].rest, cluster.outside
    public, private = (rest.get(f"/1.0/networks/{path}")["config"] for path in ("public", "private?project=red"))
    ping(outside, public["volatile.network.ipv4.address"])
    assert outside.attempt(web) is None, "the router does not answer ARP for its instances"
    for prefix in (ROUTES, ROUTES6):
        outside.run("ip", "route", "del", prefix)

    rest.patch("/1.0", {"config": {"core.bgp_asn": str(CLUSTER_ASN)}})
    for member in cluster:
        member.lxc("config", "set", f"core.bgp_address={member.host}", f"core.bgp_routerid={member.host}")
    rest.patch(f"/1.0/networks/{UPLINK}", {"config": PEER})
    rest.post("/1.0/networks/private/forwards?project=red",
              {"listen_address": FORWARD, "config": {"target_address": tenant.ipv4}})
    hop = private["volatile.network.ipv4.address"]
    shared = {"203.0.113.16/28": public["volatile.network.ipv4.address"],
              "2001:db8:200:1::/64": public["volatile.network.ipv6.address"],
              f"{PRIVATE['ipv4.nat.address']}/32": hop, f"{FORWARD}/32": hop}
    router.expect(cluster[1].name, shared)
    router.expect(cluster[2].name, shared | {EXTERNAL_ROUTE: hop})
    for prefix, via in router.routes(cluster[2].name).items():
        outside.run("ip", "route", "add", prefix, "via", via)

    expect(outside, web, OUTSIDE)
    expect(web, outside, web.ipv4)
    expect(outside, web, OUTSIDE6, FIXED6)
    expect(tenant, outside, PRIVATE["ipv4.nat.address"])
    expect(outside, tenant, OUTSIDE, FORWARD)
    expect(outside, tenant, OUTSIDE, EXTERNAL)
    refused(400, "ovn.ingress_mode", rest.patch, f"/1.0/networks/{UPLINK}", {"config": {"ovn.ingress_mode": "l2proxy"}})

    rest.delete(f"/1.0/networks/private/forwards/{FORWARD}?project=red")
    del shared[f"{FORWARD}/32"]
    router.expect(cluster[1].name, shared)


def check_peers(cluster, web, tenant):
    """Peers of two projects share their subnets and external routes, but not their internal routes."""
    lxc = cluster[1].lxc
    cluster.outside.run("ip", "route", "flush", "root", ROUTES)  # Nothing may take the way through the uplink.
    lxc("network", "peer", "create", "public", "to-red", "red/private")
    lxc("network", "peer", "create", "private", "to-public", "default/public", "--project=red")
    expect(web, tenant, web.ipv4)
    expect(tenant, web, tenant.ipv4)
    expect(web, tenant, web.ipv4, EXTERNAL)

    with web.socket(socket.SOCK_DGRAM, web.ipv4) as server:
        server.bind((web.ipv4, PORT))
        for source in (INTERNAL, EXTERNAL):
            with tenant.socket(socket.SOCK_DGRAM, source) as client:
                client.bind((source, 0))
                client.sendto(b"x", (web.ipv4, PORT))
        assert server.recvfrom(1)[1][0] == EXTERNAL
    assert web.attempt(tenant, INTERNAL, seconds=1) is None

    lxc("network", "acl", "create", "peer", "--project=red")
    lxc("network", "acl", "rule", "add", "peer", "ingress", "action=allow", "source=@private/to-public", "protocol=tcp",
        f"destination_port={PORT}", "--project=red")
    lxc("network", "set", "private", "security.acls=peer", "--project=red")
    cluster.settle()
    expect(web, tenant, "rejected", port=81, target_port=81)
    expect(web, tenant, web.ipv4)

    lxc("network", "peer", "delete", "public", "to-red")
    cluster.settle()
    expect(web, tenant, None)  # The datapath drops its cached flows a little after the chassis has its new rules.


@test(600, cost="long")
def ovn_routing():
    needs_covey("LXD needs the kernel's datapath")
    cluster = OvnCluster(2)
    rest = cluster[1].rest
    cluster.outside.run("ip", "addr", "add", f"{SERVICES}/24", "dev", "bridge0")
    router = Router(cluster)
    cluster.create_uplink({"ovn.ingress_mode": "routed", "dns.nameservers": f"{OUTSIDE},{OUTSIDE6}"})
    use_tls(cluster)
    cluster.import_image()
    rest.post("/1.0/projects", {"name": "red", "config": {
        "features.networks": "true", "features.images": "false", "features.profiles": "false"}})
    cluster.create_network("public", PUBLIC)
    cluster.create_network("private", PRIVATE, "red")
    wait_until(lambda: rest.get("/1.0/networks/public/state")["ovn"]["chassis"], SECONDS, "the southbound database")
    web = cluster.launch("web", cluster[1], "public")
    tenant = cluster.launch("tenant", cluster[2], "private", "red",
                            {"ipv4.routes": INTERNAL_ROUTE, "ipv4.routes.external": EXTERNAL_ROUTE})
    for address in (INTERNAL, EXTERNAL):
        tenant.run("ip", "addr", "add", f"{address}/32", "dev", "lo")
    check_dhcpv6(cluster, web)
    check_routed_uplink(cluster, router, web, tenant)
    check_peers(cluster, web, tenant)


if __name__ == "__main__":
    main()
