"""A cluster with each kind of private network and exposed port, as sources and destinations for reachability.py."""
from harness import wait_until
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
