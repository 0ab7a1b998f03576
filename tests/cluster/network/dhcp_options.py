"""What DHCP and router advertisements announce, and NAT proxies to the addresses that they assign."""
import pathlib
import socket
import subprocess

from application_host import wait_for_log
from harness import main, refused, test, wait_until
from host_cluster import pid_of
from oci_images import base_layer
from oci_registry import Registry
from overlay_cluster import GATEWAY, NAME, PORT, SECONDS, SUBNETS, OverlayCluster, Place, host
from ovn_lab import OvnCluster

PATH = f"/1.0/networks/{NAME}"
ROUTER_ADVERTISEMENT, ROUTER_SOLICITATION, RDNSS = 134, 133, 25


def offered(place, directory):
    """The DNS servers and routes of a lease. The interface is not changed."""
    script = f"{directory}/show-lease"
    place.run("sh", "-c", f"""printf '#!/bin/sh\\n[ $1 != bound ] || echo "=$dns=$staticroutes"\\n' >{script};"""
              f"chmod +x {script}")
    said = place.run("busybox", "udhcpc", "-i", "eth0", "-n", "-q", "-f", "-t", "40", "-T", "1", "-s", script)
    return next(line for line in said.splitlines() if line.startswith("=")).split("=")[1:]


def advertised_servers(place):
    with place.raw_socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as link:
        link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        link.settimeout(1)

        def ask():
            link.sendto(bytes([ROUTER_SOLICITATION]) + bytes(7), ("ff02::2", 0, 0, place.link("eth0")["ifindex"]))
            while (packet := link.recv(1500))[0] != ROUTER_ADVERTISEMENT:
                pass
            return packet
        options = wait_until(ask, SECONDS, "a router advertisement")[16:]
    servers = []
    while options:
        option, options = options[:options[1] * 8], options[options[1] * 8:]
        if option[0] == RDNSS:
            servers += [socket.inet_ntop(socket.AF_INET6, option[at:at + 16]) for at in range(8, len(option), 16)]
    return servers


def check_announcements(member, place):
    def change(servers, routes):
        member.rest.patch(PATH, {"config": {"dns.nameservers": servers, "ipv4.dhcp.routes": routes}})
    change("192.0.2.53, 2001:db8::53,192.0.2.54,2001:db8::54", "198.51.100.0/24, 10.99.0.7")
    assert offered(place, member.dir) == ["192.0.2.53 192.0.2.54", f"198.51.100.0/24 10.99.0.7 0.0.0.0/0 {GATEWAY}"]
    assert advertised_servers(place) == ["2001:db8::53", "2001:db8::54"]
    change("192.0.2.53", "0.0.0.0/0,10.99.0.7")
    assert offered(place, member.dir) == ["192.0.2.53", "0.0.0.0/0 10.99.0.7"]
    assert advertised_servers(place) == []
    change("2001:db8::53", ",".join(f"192.0.2.{number}/32,10.99.0.7" for number in range(16)))
    servers, routes = offered(place, member.dir)
    assert servers == "" and len(routes.split()) == 2 * 17, (servers, routes)
    refused(400, "each followed by its gateway", change, "", "198.51.100.0/24")
    change("", "")
    assert offered(place, member.dir) == [GATEWAY, ""]


def check_application(member, options=()):
    """An application runs no DHCP client, and has the same settings from its start."""
    member.rest.patch(PATH, {"config": {"dns.nameservers": "192.0.2.53",
                                        "ipv4.dhcp.routes": "198.18.0.0/15,10.99.0.7,192.0.2.9/32,0.0.0.0"}})
    with Registry(place=member) as registry:
        registry.add_remote(member, "hub")
        registry.push("app:report", [base_layer()], {
            "Entrypoint": ["sh", "-c", "ip route; cat /etc/resolv.conf; echo ready; exec sleep 1000"],
            "Env": ["PATH=/bin"]})
        member.covey("launch", "hub:app:report", "report", *options)
    text = wait_for_log(member, "report", "ready")
    for line in "198.18.0.0/15 via 10.99.0.7", "192.0.2.9 dev eth0", f"default via {GATEWAY}", "nameserver 192.0.2.53":
        assert line in text, (line, text)


def start(member, name):
    member.lxc("start", name)
    place = Place(f"../../proc/{pid_of(member, name)}/ns/net", None)
    wait_until(lambda: len(place.addresses()) == 2 and place.run("ip", "route", "show", "default"), SECONDS,
               f"the addresses of {name}")
    place.ipv4, place.ipv6 = sorted(place.addresses(), key=lambda text: ":" in text)
    return place


def check_proxies(cluster, place):
    """The proxies' names sort before the NIC's. The instance keeps its lease and its name throughout."""
    member, address = cluster[1], place.ipv4
    member.shell("ip", "addr", "add", "fd98::1/128", "dev", "eth0", "nodad")
    proxies = {"a": (member.host, "0.0.0.0"), "b": ("[fd98::1]", "[::]")}
    member.rest.patch("/1.0/instances/c1", {"devices": {
        name: {"type": "proxy", "nat": "true", "listen": f"tcp:{listen}:80", "connect": f"tcp:{connect}:{PORT}"}
        for name, (listen, connect) in proxies.items()}})
    for restarted in (False, True):
        if restarted:
            cluster.stop("c1")
            place = start(member, "c1")
        assert place.ipv4 == address
        assert cluster.outside.reach(place, member.host, port=80) == cluster.outside.ipv4
        assert host(member).reach(place, "fd98::1", port=80) != "rejected"
    member.lxc("config", "device", "remove", "c1", *proxies)
    assert cluster.outside.reach(place, member.host, port=80) == "rejected"
    place.wait_for_name("c1.lxd", [address])


def check_detached_target(cluster):
    """A proxy has no rules while its NIC is detached, and a wildcard leads to the first NIC that is attached."""
    member = cluster[1]
    detached = {"type": "nic", "nictype": "routed", "ipv4.address": "192.0.2.77", "attached": "false"}
    proxy = {"type": "proxy", "nat": "true", "listen": f"tcp:{member.host}:80", "connect": f"tcp:0.0.0.0:{PORT}"}
    member.rest.patch("/1.0/instances/c1", {"devices": {"a": proxy, "before": detached}})
    place = Place(f"../../proc/{pid_of(member, 'c1')}/ns/net", "c1")
    assert cluster.outside.reach(place, member.host, port=80) == cluster.outside.ipv4
    member.rest.patch("/1.0/instances/c1", {"devices": {"a": proxy | {"connect": f"tcp:192.0.2.77:{PORT}"}}})
    assert "covey_nat_" not in member.tables()


def check_network(cluster):
    cluster.create("c1", cluster[1])
    place = start(cluster[1], "c1")
    check_announcements(cluster[1], place)
    check_proxies(cluster, place)
    check_detached_target(cluster)
    check_application(cluster[1])


@test(300, cost="long")
def dhcp_options_of_bridge():
    cluster = OverlayCluster(1)
    cluster[1].rest.post("/1.0/networks", {"name": NAME, "config": SUBNETS})
    cluster[1].lxc("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
    cluster.import_image()
    check_network(cluster)


@test(300, cost="long")
def dhcp_options_of_overlay():
    cluster = OverlayCluster(1)
    cluster.create_overlay()
    check_network(cluster)


@test(120, cost="costly")
def dns_omits_loopback_name_of_host():
    cluster = OverlayCluster(1)
    member, own = cluster[1], socket.gethostname().partition(".")[0] + ".lxd"
    hosts = pathlib.Path(member.dir, "hosts")
    hosts.write_text(f"127.0.0.1 localhost\n127.0.1.1 {own}\n192.0.2.77 nas.lxd\n", encoding="ascii")
    subprocess.run(["nsenter", f"--target={member.process.pid}", "--mount", "mount", "--bind", hosts, "/etc/hosts"],
                   check=True)
    cluster.create_overlay()
    place = cluster.launch("c1", member)
    place.wait_for_name("nas.lxd", ["192.0.2.77"])
    assert place.resolve(own) == []
    cluster.stop("c1")

    member.lxc("network", "create", "br0", "ipv4.address=10.98.0.1/24", "ipv6.address=fd98::1/64")
    member.lxc("profile", "device", "set", "default", "eth0", "network=br0")
    place = start(member, "c1")
    place.wait_for_name("nas.lxd", ["192.0.2.77"])
    assert place.resolve(own) == []
    member.lxc("network", "set", "br0", "raw.dnsmasq=cache-size=0\nno-hosts")
    place.wait_for_name("nas.lxd", [])


@test(300, cost="long")
def dhcp_options_of_ovn():
    cluster = OvnCluster(1)
    cluster.create_uplink()
    cluster.import_image()
    cluster.create_network(NAME, SUBNETS | {"ipv6.address": "none", "dns.nameservers": "192.0.2.53",
                                            "ipv4.dhcp.routes": "198.18.0.0/15, 10.99.0.7"})
    place = cluster.launch("c1", cluster[1], NAME)
    assert offered(place, cluster[1].dir) == ["192.0.2.53", f"198.18.0.0/15 10.99.0.7 0.0.0.0/0 {GATEWAY}"]
    check_application(cluster[1], ("--network", NAME))


if __name__ == "__main__":
    main()
