"""What the instances of restricted projects reach, as a matrix of sources and destinations; see lib/reachability.py."""
import contextlib
import ipaddress
import select
import shutil
import socket
import struct

from background import wait_for_background
from firewalls import HAS_BR_NETFILTER, HostFirewall
from harness import certificate_body, client_certificate, main, on_host, refused, test, wait_until
from host_cluster import HostCluster
from namespaces import inside
from network_lab import BRIDGE, GATEWAYS, OUTSIDE6, Lab, traits
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS, Place, host
from reachability import LAST_ROUNDS, ROUND_SECONDS, Destination, Source, check_matrix

TENANTS = {"shop-near": (NAME, "node1"), "shop-far": (NAME, "node2"), "shop-bridged": (BRIDGE, "node1"),
           "lab-near": (NAME, "node1"), "lab-bridged": (BRIDGE, "node1")}
SHOP_LISTEN = {"shop-far": (NAME, "198.51.100.11"), "shop-bridged": (BRIDGE, "198.51.100.12")}
ROOT = {"type": "disk", "path": "/", "pool": "default"}
IMAGE = {"type": "image", "alias": "busybox"}
BROADCAST, MARK = b"\xff" * 6, b"isolation:"


def project_of(name):
    return name.partition("-")[0] if name in TENANTS else "default"


def state_of(name):
    return f"/1.0/instances/{name}/state?project={project_of(name)}"


def create_project(rest, name):
    rest.post("/1.0/projects", {"name": name, "config": {
        "restricted": "true", "restricted.cluster.target": "allow", "restricted.devices.nic.routes": "allow",
        "features.images": "false"}})


def settle(member):
    """Waits until the members have the policy."""
    wait_for_background(member, "isolation")


class TenantLab(Lab):
    """Adds two restricted projects to the networks of `default`."""

    def __init__(self):
        super().__init__()
        self.tenants, self.homes_of = {}, dict(TENANTS)
        self.hosts = {member.name: host(member) for member in self.cluster}
        for project in ("shop", "lab"):
            create_project(self.rest, project)
        for name, (network, member) in TENANTS.items():
            self.rest.post(f"/1.0/instances?project={project_of(name)}&target={member}", {
                "name": name, "source": IMAGE,
                "devices": {"root": ROOT, "eth0": {"type": "nic", "network": network, "name": "eth0"}}})
            self.start_tenant(name)
        for name, (network, address) in SHOP_LISTEN.items():
            self.rest.post(f"/1.0/networks/{network}/forwards", {"listen_address": address, "ports": [
                {"protocol": "udp", "listen_port": "80", "target_port": str(PORT),
                 "target_address": self.tenants[name].ipv4}]})

    def covey(self, name, *arguments):
        return self.cluster[1].covey(*arguments, "--project", project_of(name))

    def start_tenant(self, name, action="start"):
        self.rest.put(state_of(name), {"action": action, "force": True})
        self.find_tenant(name)

    def find_tenant(self, name):
        self.tenants[name] = place = Place(f"../../proc/{self.rest.get(state_of(name))['pid']}/ns/net", None)
        place.run("sh", "-c", "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_redirects")
        wait_until(lambda: len(place.addresses()) == 2 and place.run("ip", "route", "show", "default"), SECONDS,
                   f"the addresses of {name}")
        place.ipv4, place.ipv6 = place.addresses()

    def set_project(self, project, **keys):
        config = {f"restricted.networks.{key}": value for key, value in keys.items()}
        self.rest.patch(f"/1.0/projects/{project}", {"config": config})
        settle(self.cluster.leader())

    def tenant_sources(self, names=TENANTS, forged=()):
        return [Source(name, self.tenants[name], "tenant", traits(*self.homes_of[name]), forged) for name in names]

    def tenant_destinations(self):
        return [Destination(name, address, PORT, "private", traits(*self.homes_of[name]), place, PORT)
                for name, place in self.tenants.items() for address in (place.ipv4, place.ipv6)]

    def all_destinations(self):
        members = [(member.name, address) for member in self.cluster
                   for address in (member.host, f"fd77::{member.index}", self.cluster.own_address(member))]
        return [*(one for one in self.destinations() if one.kind != "private" or one.port == PORT),
                *self.tenant_destinations(),
                *(Destination(f"forward to {name}", address, 80, "forward", traits(*self.homes_of[name]),
                              self.tenants[name], PORT) for name, (_, address) in SHOP_LISTEN.items()),
                *(Destination(name, address, PORT, "member", traits(name), self.hosts[name], PORT)
                  for name, address in members),
                *(Destination("gateway", address, PORT, "member", traits(BRIDGE, "node1"), self.hosts["node1"], PORT)
                  for address in GATEWAYS[BRIDGE])]

    def check_tenants(self, names=TENANTS, opened=lambda source, destination: False, kinds=None):
        """`opened` selects what a tenant is to reach besides its project. Only that may lack an answer."""
        def is_allowed(source, destination):
            if destination.kind == "dns":
                return destination.traits <= source.traits
            if destination.kind == "private":
                return project_of(destination.name) == project_of(source.name)
            return destination.kind != "member"

        def reaches(source, destination):
            if destination.kind in ("private", "forward") and BRIDGE in destination.traits and \
                    "node1" not in source.traits:
                return False  # each member has a bridge of its own
            return is_allowed(source, destination) or opened(source, destination)

        def needs_answer(source, destination):
            lacks_way_back = BRIDGE in source.traits and destination.kind == "private" and "node2" in destination.traits
            return is_allowed(source, destination) and not lacks_way_back
        destinations = [one for one in self.all_destinations() if kinds is None or one.kind in kinds]
        check_matrix(self.tenant_sources(names), destinations, reaches, needs_answer)

    def check_clients(self):
        """Tenants answer the hosts, and the clients of their exposed ports."""
        sources = [one for one in self.sources() if one.name in ("LAN", "node1", "near", "bridged")]
        exposed = [one for one in self.all_destinations() if one.name.startswith("forward to shop")]
        check_matrix(sources, exposed, lambda *_: True, lambda *_: True)
        check_matrix([one for one in sources if one.kind != "instance"], self.tenant_destinations(),
                     lambda source, _: source.kind == "host", lambda *_: True)

    def check_forged_sources(self, name, victim):
        """check_tenants() shows that the same paths carry the instance's own addresses."""
        destinations = [one for one in self.all_destinations() if one.kind != "dns"]
        forged = self.tenant_sources([name], (victim.ipv4, victim.ipv6))
        check_matrix(forged, [one for one in destinations if one.name != name], lambda *_: False, lambda *_: False)


# ---- frames that no socket of a guest would send ----

def mac_of(place, interface="eth0"):
    return bytes.fromhex(place.link(interface)["address"].replace(":", ""))


def link_local(mac):
    return b"\xfe\x80" + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:]


def packed(address):
    return ipaddress.ip_address(address).packed


def arp(mac, sender, target):
    return b"\x08\x06" + struct.pack("!HHBBH", 1, 0x800, 6, 4, 1) + mac + packed(sender) + bytes(6) + packed(target)


def icmpv6(source, kind, target):
    """Its checksum is wrong, so a frame that passes changes nothing. The label counts as its options."""
    return b"\x86\xdd" + struct.pack("!IHBB", 6 << 28, 24 + 64, 58, 255) + source + packed("ff02::1") + \
        bytes([kind]) + bytes(7) + target


def udp(source, port, payload=b""):
    header = struct.pack("!BBHIBBH", 0x45, 0, 28 + len(payload) + 64, 0, 1, 17, 0) + packed(source) + b"\xff" * 4
    total = sum(struct.unpack("!10H", header))
    checksum = struct.pack("!H", ~((total % 0xffff) or 0xffff) & 0xffff)
    return b"\x08\x00" + header[:10] + checksum + header[12:] + \
        struct.pack("!4H", 68, port, 8 + len(payload) + 64, 0) + payload


def dhcp(mac):
    return udp("0.0.0.0", 67, b"\1\1\6" + bytes(25) + mac)


def check_frames(sender, frames, listeners, expected):
    """`frames` maps labels to frames, and `listeners` names to a place and its interface."""
    seen = set()
    with contextlib.ExitStack() as stack:
        def open_link(place, interface):
            link = stack.enter_context(place.raw_socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
            with inside(place):
                link.bind((interface, 3))
            return link
        links = {open_link(*where): name for name, where in listeners.items()}
        out, rounds = open_link(sender, "eth0"), [LAST_ROUNDS]

        def has_ended():
            for label, frame in frames.items():
                out.send(frame + (MARK + label.encode()).ljust(64, b"\0"))
            while ready := select.select(list(links), [], [], ROUND_SECONDS)[0]:
                for link in ready:
                    if label := link.recv(2000).partition(MARK)[2][:64 - len(MARK)].rstrip(b"\0"):
                        seen.add((label.decode(), links[link]))
            rounds[0] -= expected <= seen
            return rounds[0] == 0 or not seen <= expected
        with contextlib.suppress(AssertionError):  # the one below names the frames
            wait_until(has_ended, SECONDS, "the frames")
    assert seen == expected, (f"must not arrive: {seen - expected}", f"did not arrive: {expected - seen}")


def check_forged_frames(lab, name, victim, others):
    """`others` are in the same network. Only the instance's project gets its broadcasts."""
    place, member = lab.tenants[name], lab.hosts["node1"]
    network = TENANTS[name][0]
    own, foreign, gateway = mac_of(place), mac_of(victim), mac_of(member, network)
    head, head6 = BROADCAST + own, b"\x33\x33\0\0\0\1" + own
    public = {"own ARP": head + arp(own, place.ipv4, victim.ipv4),
              "own advertisement": head6 + icmpv6(link_local(own), 136, packed(place.ipv6))}
    internal = {"broadcast": head + udp(place.ipv4, PORT), "own DHCP": head + dhcp(own),
                "router advertisement": head6 + icmpv6(link_local(own), 134, bytes(16))}
    forged = {"MAC": BROADCAST + foreign + udp(place.ipv4, PORT),
              "source": head + udp(victim.ipv4, PORT),
              "ARP address": head + arp(own, victim.ipv4, victim.ipv4),
              "ARP MAC": head + arp(foreign, place.ipv4, victim.ipv4),
              "ARP probe": head + arp(own, "0.0.0.0", victim.ipv4),
              "advertisement": head6 + icmpv6(link_local(own), 136, packed(victim.ipv6)),
              "advertisement of the router": head6 + icmpv6(link_local(own), 136, link_local(gateway)),
              "solicitation of the router": head6 + icmpv6(link_local(gateway), 135, packed(victim.ipv6)),
              "probe": head6 + icmpv6(bytes(16), 135, packed(victim.ipv6)),
              "DHCP": head + dhcp(foreign),
              "two VLAN tags": head + b"\x81\0\0\0\x81\0\0\0" + udp(victim.ipv4, PORT),
              "other protocol": head + b"\x88\xb5",
              "unicast": foreign + own + udp(place.ipv4, PORT)}
    places = lab.places | lab.tenants
    listeners = {other: (places[other], "eth0") for other in others} | {"host": (member, network)}
    expected = {(label, other) for label in public for other in listeners}
    expected |= {(label, other) for label in internal for other in listeners
                 if other == "host" or (project_of(other) == project_of(name) and label == "broadcast")}
    check_frames(place, public | internal | forged, listeners, expected)


def check_link_local(lab):
    """A member's link-local address is no way around the rules for its others."""
    place, member = lab.tenants["shop-bridged"], lab.hosts["node1"]
    address = str(ipaddress.ip_address(link_local(mac_of(member, BRIDGE))))
    for source, arrives in ((lab.places["bridged"], True), (place, False)):
        with member.socket(socket.SOCK_STREAM, "::") as server, source.socket(socket.SOCK_STREAM, "::") as client:
            server.bind(("::", PORT))
            server.listen()
            with inside(source):
                index = socket.if_nametoindex("eth0")
            client.settimeout(SECONDS if arrives else 2)
            assert (client.connect_ex((address, PORT, 0, index)) == 0) == arrives


# ---- changes ----

def check_widening(lab):
    """Destinations take effect at once. A NIC's routes are further source addresses."""
    near, second = lab.places["near"], lab.cluster[2]
    opened = near.ipv4, near.ipv6, second.host
    lab.set_project("shop", destinations=f"{near.ipv4}/32, {near.ipv6},{second.host}")
    lab.check_tenants(opened=lambda source, one: project_of(source.name) == "shop" and one.address in opened)
    lab.set_project("shop", destinations="")
    outside = [Destination("LAN", address, PORT, "outside", traits(), lab.cluster.outside, PORT)
               for address in (OUTSIDE, OUTSIDE6)]
    for routes, arrives in (("10.96.0.0/24", "fd96::/64"), True), (("", ""), False):
        lab.covey("shop-near", "config", "device", "set", "shop-near", "eth0", f"ipv4.routes={routes[0]}",
                  f"ipv6.routes={routes[1]}")
        check_matrix(lab.tenant_sources(["shop-near"], ("10.96.0.7", "fd96::7")), outside,
                     lambda *_, arrives=arrives: arrives, lambda *_: False)


def check_move_and_reboot(lab):
    pid = lab.rest.get(state_of("shop-bridged"))["pid"]
    lab.cluster[1].covey("exec", "shop-bridged", "--project", "shop", "--", "reboot", "-f", check=False)
    wait_until(lambda: lab.rest.get(state_of("shop-bridged"))["pid"] not in (pid, 0, -1), SECONDS, "the reboot")
    lab.find_tenant("shop-bridged")
    lab.covey("lab-near", "stop", "--force", "lab-near")
    lab.covey("lab-near", "move", "lab-near", "--target", "node2")
    lab.homes_of["lab-near"] = NAME, "node2"
    lab.start_tenant("lab-near")
    lab.check_tenants()
    for member in lab.cluster:  # Replacing the tables hides a patch that fails, at a cost that grows with the NICs.
        failures = [line for line in member.log_tail(10 ** 6).splitlines()
                    if "network.isolation" in line or "nftables.copy" in line]
        assert not failures, failures


def check_repair(lab):
    """The member needs no leader to restore the tables."""
    first, second = lab.cluster
    tables = [line for line in second.tables().splitlines() if "covey_isolation/" in line]
    assert len(tables) == 2, tables
    first.shell("nft", f"flush {next(line for line in first.tables().splitlines() if 'covey_isolation/' in line)}")
    second.stop()
    second.shell("nft", "; ".join(f"delete {table}" for table in tables))
    second.start(wait=False)
    wait_until(lambda: all(table in second.tables() for table in tables), SECONDS, "the tables after a restart")
    wait_until(lambda: first.shell("nft", "list", "ruleset").count("vmap @sent\n") == 1, SECONDS, "the lost rules")
    second.wait_ready()
    lab.cluster.wait_online(SECONDS)
    lab.check_tenants()


def check_next_start(lab):
    """An earlier release has left no records. Its instances keep their access, and their project reaches them."""
    first = lab.cluster[1]
    waiting = {"shop-near", "shop-bridged"}

    def is_open(source, destination):
        return source.name in waiting and not (destination.kind == "member" and "node2" in destination.traits)

    def check():
        def listed():
            first.covey("doctor", check=False)
            return {one["entity_url"] for one in lab.rest.get("/1.0/cluster/problems")
                    if one["check"] == "outdated-start"}
        wait_until(lambda: listed() == {f"/1.0/instances/{name}?project=shop" for name in waiting}, SECONDS,
                   f"a list of {waiting}")
        lab.check_tenants(opened=is_open, kinds=("private",))

    lab.set_project("shop", isolation="false")
    lab.check_tenants(["shop-near"], lambda *_: True, kinds=("private", "member"))
    for name in waiting:
        lab.start_tenant(name, "restart")
    lab.set_project("shop", isolation="")
    first.stop()
    shutil.rmtree(on_host(f"{first.dir}/networks/.isolation"))
    first.start()
    lab.cluster.wait_online(SECONDS)
    check()
    lab.covey("shop-near", "config", "device", "set", "shop-near", "eth0", "queue.tx.length=900")
    for name in sorted(waiting):
        lab.start_tenant(name, "restart")
        waiting.remove(name)
        check()


@test(600, cost="costly")
def restricted_projects_are_isolated():
    lab = TenantLab()
    settle(lab.cluster.leader())
    for module in (False, True) if HAS_BR_NETFILTER else (False,):
        for member in lab.cluster:
            HostFirewall(member.namespace).set_br_netfilter(module)
        lab.check_tenants()
        lab.check_clients()
        lab.check_forged_sources("shop-near", lab.tenants["lab-near"])
        lab.check_forged_sources("shop-bridged", lab.places["bridged"])
        check_forged_frames(lab, "shop-near", lab.places["near"], ["near", "far", "lab-near", "shop-far"])
        check_forged_frames(lab, "shop-bridged", lab.tenants["lab-bridged"], ["bridged", "lab-bridged"])
        check_link_local(lab)
    check_widening(lab)
    check_move_and_reboot(lab)
    check_repair(lab)
    check_next_start(lab)


@test(180)
def tenants_do_not_choose_addresses():
    cluster = HostCluster(1)
    member, rest, key = cluster[1], cluster[1].rest, client_certificate("tenant")
    cluster.import_image()
    rest.post("/1.0/networks", {"name": BRIDGE, "config": {
        "ipv4.address": "10.98.0.1/24", "ipv4.dhcp.ranges": "10.98.0.8-10.98.0.9", "ipv6.address": "fd98::1/64",
        "ipv6.dhcp.stateful": "true"}})
    rest.post("/1.0/networks", {"name": NAME, "config": {"bridge.mode": "overlay", "ipv4.address": "10.99.0.1/24"}})
    nic = {"type": "nic", "network": BRIDGE, "name": "eth0"}
    rest.post("/1.0/instances", {"name": "owner", "source": {"type": "none"},
                                 "devices": {"root": ROOT, "eth0": nic | {"ipv4.address": "10.98.0.8"}}})
    create_project(rest, "shop")
    rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                    "restricted": True, "projects": ["shop"]})
    web, mac = "/1.0/instances/web?project=shop", "00:16:3e:00:00:01"
    with inside(member):
        tenant = member.tls(cert=key)

        def create(name, **fields):
            tenant.post("/1.0/instances?project=shop", {"name": name, "source": IMAGE} | fields)
        tenant.put("/1.0/profiles/default?project=shop", {"devices": {"root": ROOT, "eth0": nic}})
        create("web")
        for option in ({"ipv4.address": "10.98.0.7"}, {"ipv6.address": "fd98::7"}, {"hwaddr": mac},
                       {"ipv4.routes": "10.98.0.8/32"}, {"ipv6.routes.external": "fd98::8/128"}):
            devices = {"eth0": nic | option}
            refused(403, "covey assigns", create, "other", devices=devices)
            refused(403, "covey assigns", tenant.patch, web, {"devices": devices})
            refused(403, "covey assigns", tenant.patch, "/1.0/profiles/default?project=shop", {"devices": devices})
        refused(403, "covey assigns", create, "other", config={"volatile.eth0.hwaddr": mac})
        refused(403, "covey assigns", tenant.patch, web, {"config": {"volatile.eth0.hwaddr": mac}})

        # The other address of the range belongs to a stopped instance, even if the guest asks for it.
        tenant.put("/1.0/instances/web/state?project=shop", {"action": "start"})
        place = Place(f"../../proc/{rest.get('/1.0/instances/web/state?project=shop')['pid']}/ns/net", "10.98.0.9")
        wait_until(lambda: place.ipv4 in place.addresses(), SECONDS, "the free address")
        said = place.run("busybox", "udhcpc", "-i", "eth0", "-r", "10.98.0.8", "-nqf", "-t", "40", "-s", "true")
        assert f"lease of {place.ipv4} " in said, said

        tenant.patch(web, {"devices": {"eth1": {"type": "nic", "network": NAME, "name": "eth1"}}})
        place.run("ip", "addr", "add", f"{place.lease('eth1')}/24", "dev", "eth1")
        place.run("busybox", "ping", "-c", "1", "-w", str(SECONDS // 2), "10.99.0.1")

        given = nic | {"ipv4.address": "10.98.0.7"}
        rest.patch(web, {"devices": {"eth0": given}})
        tenant.patch(web, {"devices": {"eth0": given | {"queue.tx.length": "900"}}})
        rest.patch("/1.0/projects/shop", {"config": {"restricted.networks.isolation": "false"}})
        tenant.patch(web, {"devices": {"eth0": nic | {"ipv4.address": "10.98.0.6"}}})
        refused(400, "without host bits", rest.patch, "/1.0/projects/shop",
                {"config": {"restricted.networks.destinations": "10.0.0.1/8"}})
        rest.patch("/1.0/projects/shop", {"config": {"restricted.networks.isolation": ""}})
    member.covey("delete", "--force", "web", "--project", "shop")
    wait_until(lambda: "covey_isolation/" not in member.tables(), SECONDS, "the tables to end with the last NIC")


if __name__ == "__main__":
    main()
