"""What can be reached in networks with NAT, as a matrix of sources and destinations; see lib/reachability.py."""
from firewalls import HAS_BR_NETFILTER, HostFirewall
from harness import main, test, wait_until
from host_cluster import pid_of
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS, SUBNETS, OverlayCluster, Place, host
from reachability import DNS_PORT, Destination, Source, check_matrix

BRIDGE, PLAIN = "br0", "plain0"
GATEWAYS = {NAME: ("10.99.0.1", "fd99::1"), BRIDGE: ("10.98.0.1", "fd98::1")}
LISTEN = {NAME: ("198.51.100.1", "fd51::1"), BRIDGE: ("198.51.100.2", "fd51::2")}
BALANCER, OUTSIDE6, STRANGER = "198.51.100.3", "fd77::254", "10.97.0.9"
OTHER_PORT = PORT + 1


def traits(*words):
    return frozenset(words)


class Lab:
    """Two members with an overlay and a bridge. The LAN routes all their subnets to the first member."""

    def __init__(self):
        self.cluster = cluster = OverlayCluster(2)
        self.rest = cluster[1].rest
        self.connect_lan()
        cluster.create_overlay(SUBNETS | {"ipv6.nat": "true"})
        self.create_bridge(BRIDGE, {"ipv4.address": "10.98.0.1/24", "ipv6.address": "fd98::1/64", "ipv4.nat": "true",
                                    "ipv6.nat": "true"})
        self.create_bridge(PLAIN, {"ipv4.address": "none", "ipv6.address": "none"})
        self.homes = {"near": (NAME, "node1"), "far": (NAME, "node2"), "bridged": (BRIDGE, "node1")}
        cluster.create("near", cluster[1])
        cluster.create("far", cluster[2])
        cluster.create("bridged", cluster[1], devices={"eth0": {
            "type": "nic", "network": BRIDGE, "name": "eth0", "ipv4.address": "10.98.0.9"}})
        self.places = {}
        for name in self.homes:
            self.start(name)
        self.stranger = self.start_stranger()
        self.exposed = self.expose()

    def connect_lan(self):
        first, outside = self.cluster[1], self.cluster.outside
        outside.run("ip", "addr", "add", f"{OUTSIDE6}/64", "dev", "bridge0", "nodad")
        for member in self.cluster:
            member.shell("sh", "-ec", f"ip addr add fd77::{member.index}/64 dev eth0 nodad; "
                                      f"ip route add default via {OUTSIDE}; ip route add default via {OUTSIDE6}; "
                                      "for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$file; done")
        for subnet in ("10.98.0.0/15", "198.51.100.0/24", "fd98::/15", "fd51::/64"):
            outside.run("ip", "route", "add", subnet, "via", "fd77::1" if ":" in subnet else first.host)

    def create_bridge(self, name, config):
        for member in self.cluster:
            self.rest.post(f"/1.0/networks?target={member.name}", {"name": name})
        self.rest.post("/1.0/networks", {"name": name, "config": config})

    def boot(self, name):
        self.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
        return Place(f"../../proc/{pid_of(self.cluster[1], name)}/ns/net", None)

    def start(self, name):
        self.places[name] = place = self.boot(name)
        # With br_netfilter, the kernel redirects the sender of a translated packet to a neighbor on another bridge.
        place.run("sh", "-c", "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_redirects")
        wait_until(lambda: len(place.addresses()) == 2 and place.run("ip", "route", "show", "default"), SECONDS,
                   f"the addresses of {name}")
        place.ipv4, place.ipv6 = place.addresses()

    def start_stranger(self):
        """A managed bridge without a subnet is a piece of someone else's network."""
        first = self.cluster[1]
        self.cluster.create("stranger", first, devices={"eth0": {"type": "nic", "network": PLAIN, "name": "eth0"}})
        place = self.boot("stranger")
        place.run("sh", "-ec", f"ip link set eth0 up; ip addr add {STRANGER}/32 dev eth0; "
                               f"ip route add default via {first.host} dev eth0 onlink")
        first.shell("ip", "route", "add", STRANGER, "dev", PLAIN)
        return place

    def expose(self):
        """Returns the label, address, port and instance of each exposed port."""
        first, exposed = self.cluster[1], []
        for network, addresses in LISTEN.items():
            names = [name for name, home in self.homes.items() if home[0] == network]
            for ipv6, address in enumerate(addresses):
                self.rest.post(f"/1.0/networks/{network}/forwards", {"listen_address": address, "ports": [
                    {"protocol": "udp", "listen_port": str(port), "target_port": str(PORT),
                     "target_address": self.places[name].addresses()[ipv6]} for port, name in enumerate(names, 80)]})
                exposed += [("forward", address, port, name) for port, name in enumerate(names, 80)]
        self.rest.post(f"/1.0/networks/{NAME}/load-balancers", {
            "listen_address": BALANCER,
            "backends": [{"name": "far", "target_address": "far", "target_port": str(PORT)}],
            "ports": [{"protocol": "udp", "listen_port": "80", "target_backend": ["far"]}]})
        for port, nat, name in ((90, "true", "bridged"), (91, "false", "near")):
            first.covey("config", "device", "add", name, "port", "proxy", f"nat={nat}",
                        f"listen=udp:{first.host}:{port}", f"connect=udp:{self.places[name].ipv4}:{PORT}")
            exposed.append(("proxy", first.host, port, name))
        return [*exposed, ("load balancer", BALANCER, 80, "far")]

    def sources(self):
        outside = self.cluster.outside
        return [Source("LAN", outside, "outside", traits("node1")),
                Source("stranger", self.stranger, "outside", traits("node1"), has_ipv6=False),
                *(Source(f"LAN as {network}", outside, "outside", traits("node1"), (f"{ipv4}99", f"{ipv6}99"))
                  for network, (ipv4, ipv6) in GATEWAYS.items()),
                *(Source(member.name, host(member), "host", traits(member.name)) for member in self.cluster),
                *(Source(name, place, "instance", traits(*self.homes[name])) for name, place in self.places.items())]

    def destinations(self):
        places, homes = self.places, self.homes
        return [*(Destination(name, address, port, "private", traits(*homes[name]), place, port)
                  for name, place in places.items() for address in (place.ipv4, place.ipv6)
                  for port in (PORT, OTHER_PORT)),
                *(Destination(f"{label} to {name}", address, port, label, traits(*homes[name]), places[name], PORT)
                  for label, address, port, name in self.exposed),
                *(Destination(f"DNS of {network}", address, DNS_PORT, "dns", traits(network))
                  for network, addresses in GATEWAYS.items() for address in addresses),
                *(Destination("LAN", address, PORT, "outside", traits(), self.cluster.outside, PORT)
                  for address in (OUTSIDE, OUTSIDE6))]

    def check(self, opened=lambda source, destination: False):
        """`opened` selects the private addresses and DNS servers that sources outside are to reach."""
        def reaches(source, destination):
            if destination.kind in ("dns", "private") and source.kind == "outside":
                return opened(source, destination) and not (source.forged and destination.kind == "dns")
            if destination.kind in ("private", "forward") and BRIDGE in destination.traits:
                return "node1" in source.traits  # each member has a bridge of its own
            return True

        def needs_answer(source, destination):
            if source.forged or (source.name == "stranger" and destination.kind == "outside"):
                return False
            return not (source.kind == "outside" and destination.name == "far")  # its own member translates the answer

        def check(sources, destinations):
            check_matrix(sources, destinations, reaches, needs_answer)
        forging = [one for one in self.sources() if one.forged]
        check([one for one in self.sources() if not one.forged], self.destinations())
        check(forging, [one for one in self.destinations() if one.kind == "private"])

    def configure(self, config):
        for network in GATEWAYS:
            self.rest.patch(f"/1.0/networks/{network}", {"config": config})


def check_acls(lab):
    """Only a rule that names its source opens private addresses, and only as far as it says."""
    allow = {"action": "allow", "protocol": "udp"}
    lab.rest.post("/1.0/network-acls", {"name": "a", "ingress": [
        allow, allow | {"source": OUTSIDE, "state": "disabled"}, allow | {"source": "192.0.2.0/24"}]})
    lab.configure({"security.acls": "a", "security.acls.default.ingress.action": "allow",
                   "security.acls.default.egress.action": "allow"})
    lab.check()
    lab.rest.put("/1.0/network-acls/a", {"ingress": [
        allow | {"source": f"{OUTSIDE},{OUTSIDE6}", "destination_port": f"{DNS_PORT},{OTHER_PORT}"}]})
    lab.check(lambda source, destination: source.name == "LAN" and destination.port != PORT)
    lab.configure({"security.acls": ""})


def check_routes(lab):
    near, bridged = lab.places["near"], lab.places["bridged"]
    lab.rest.patch(f"/1.0/networks/{BRIDGE}", {"config": {"ipv4.routes": f"{bridged.ipv4}/32"}})
    lab.cluster[1].covey("config", "device", "override", "near", "eth0", f"ipv4.routes.external={near.ipv4}/32",
                         f"ipv6.routes.external={near.ipv6}/128")
    lab.check(lambda _, destination: destination.address in (bridged.ipv4, near.ipv4, near.ipv6))
    lab.rest.patch(f"/1.0/networks/{BRIDGE}", {"config": {"ipv4.routes": ""}})
    lab.cluster[1].covey("config", "device", "remove", "near", "eth0")
    assert "covey_routes" not in lab.cluster[1].tables()
    lab.cluster.stop("near")
    lab.start("near")


def check_switches(lab):
    """The keys of one family leave the other alone."""
    lab.configure({"ipv4.firewall": "false"})
    lab.check(lambda _, destination: ":" not in destination.address)
    lab.configure({"ipv4.firewall": "", "ipv6.firewall": "false"})
    lab.check(lambda _, destination: ":" in destination.address)
    lab.configure({"ipv6.firewall": ""})
    lab.rest.patch(f"/1.0/networks/{NAME}", {"config": {"ipv6.nat": "false"}})
    check_matrix(lab.sources()[:1], [one for one in lab.destinations() if one.kind == "private"],
                 lambda _, one: NAME in one.traits and ":" in one.address, lambda *_: True)
    lab.configure({"ipv6.nat": "true"})


def check_upgrade(lab):
    """Earlier releases put no bridge into a device group. Running instances stay reachable until their next start."""
    cluster = lab.cluster

    def restart_daemons(*commands):
        for member in cluster:
            member.stop()
            for command in commands:
                member.shell("sh", "-ec", command)
            member.start(wait=False)
        for member in cluster:
            member.wait_ready()
        cluster.wait_online(SECONDS)

    def check(waiting):
        def listed():
            cluster[1].covey("doctor", check=False)
            problems = lab.rest.get("/1.0/cluster/problems")
            return {one["entity_url"] for one in problems if one["check"] == "outdated-start"}
        wait_until(lambda: listed() == {f"/1.0/instances/{name}" for name in waiting}, SECONDS, f"a list of {waiting}")
        lab.check(lambda _, destination: destination.name in waiting or destination.kind == "dns")

    restart_daemons(*(f"ip link set dev {name} group default" for name in (NAME, BRIDGE, PLAIN)))
    waiting = set(lab.places)
    check(waiting)
    for name in ("near", "far", "bridged"):
        cluster.stop(name)
        lab.start(name)
        waiting.remove(name)
        if name == "near":
            restart_daemons()
        check(waiting)
    cluster[1].covey("delete", "--force", "bridged")
    lab.rest.delete(f"/1.0/networks/{BRIDGE}")
    assert f"covey_{BRIDGE}" not in cluster[1].tables()


@test(480, cost="slow")
def private_networks_admit_only_exposed_ports():
    lab = Lab()
    for module in (True, False) if HAS_BR_NETFILTER else (False,):
        for member in lab.cluster:
            HostFirewall(member.namespace).set_br_netfilter(module)
        lab.check()
    check_acls(lab)
    check_routes(lab)
    check_switches(lab)
    check_upgrade(lab)


if __name__ == "__main__":
    main()
