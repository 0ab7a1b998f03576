"""Clusters whose hosts have a bridge to a LAN, on which dnsmasq is the router."""
import contextlib
import json
import subprocess

import harness
from harness import wait_until
from host_cluster import pid_of
from overlay_cluster import SECONDS, OverlayCluster, Place

NAME, SWITCH, SUBNET = "lan", "lan0", "10.66.0"
ROUTER = f"{SUBNET}.1"


def bridge_of(member):
    """The members' bridges have different names."""
    return f"br{member.index}"


def add_switch(cluster):
    Place(cluster.switch, ROUTER).run("sh", "-ec", f"ip link add {SWITCH} up address 02:00:00:00:fe:02 type bridge; "
                                      f"ip address add {ROUTER}/24 dev {SWITCH}")


def add_bridge(cluster, member, name=None):
    """The bridge's port eth1 leads to the port lanINDEX of the switch."""
    port, name = f"lan{member.index}", name or bridge_of(member)
    member.shell("ip", "link", "add", name, "up", "type", "bridge")
    member.shell("ip", "link", "add", "eth1", "up", "master", name, "type", "veth", "peer", "name", port,
                 "netns", cluster.switch)
    Place(cluster.switch, ROUTER).run("ip", "link", "set", port, "master", SWITCH, "up")


def create_lan(cluster, name=NAME, **config):
    for member in cluster:
        cluster[1].covey("network", "create", name, "--type", "physical", "--target", member.name,
                         f"parent={bridge_of(member)}")
    cluster[1].covey("network", "create", name, "--type", "physical", *(f"{key}={config[key]}" for key in config))


class Lan:
    """For a cluster of hosts that is formed."""

    def add_lan(self):
        """Adds the network `lan`, which the default profile uses, and the image."""
        self.router = Place(self.switch, ROUTER)
        self.lease_file = f"{harness.CURRENT.dir}/router.leases"
        add_switch(self)
        for member in self:
            add_bridge(self, member)
        create_lan(self)
        self[1].covey("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
        self.import_image()

    def asked(self):
        return self.running()[0]

    @contextlib.contextmanager
    def dhcp(self):
        """The server hands out addresses in order, so a client gets its former one only as the same client."""
        command = ["nsenter", f"--net=/run/netns/{self.switch}", "dnsmasq", "--keep-in-foreground", "--port=0",
                   "--conf-file=/dev/null", "--pid-file=", "--user=root", "--bind-interfaces", f"--interface={SWITCH}",
                   f"--dhcp-range={SUBNET}.100,{SUBNET}.200", "--dhcp-sequential-ip", "--no-ping",
                   "--dhcp-range=fd66::,ra-only", "--enable-ra", f"--dhcp-leasefile={self.lease_file}"]
        self.router.run("ip", "address", "replace", "fd66::1/64", "dev", SWITCH, "nodad")
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as server:
            try:
                yield
            finally:
                server.kill()

    def hwaddr(self, name):
        return self.asked().rest.get(f"/1.0/instances/{name}")["config"]["volatile.eth0.hwaddr"]

    def leased(self, name):
        """Waits for the address that the router has given the instance."""
        hwaddr = self.hwaddr(name)

        def find():
            with open(self.lease_file, encoding="utf-8") as file:
                return next((line.split()[2] for line in file if hwaddr in line), None)
        return wait_until(find, 3 * SECONDS, f"a lease for {name}")

    def instance(self, name, asked=None):
        """The Place of a running container, when it has its lease."""
        place = Place(f"../../proc/{pid_of(asked or self.asked(), name)}/ns/net", self.leased(name))
        wait_until(lambda: place.ipv4 in place.addresses(), SECONDS, f"the address {place.ipv4} in {name}")
        return place

    def switch_port(self, hwaddr):
        """The port to which the switch sends frames for this MAC address."""
        entries = json.loads(self.router.run("bridge", "-j", "fdb", "show", "br", SWITCH))
        return next((one["ifname"] for one in entries if one["mac"] == hwaddr), None)


class LanCluster(Lan, OverlayCluster):
    def __init__(self, count, **options):
        super().__init__(count, **options)
        self.add_lan()


def suitable_members(member, nic):
    """The members that a dry run accepts for a container with this NIC."""
    request = {"name": "new", "source": {"type": "none"}, "start": True, "devices": {"eth0": {"type": "nic"} | nic}}
    return sorted(one["member"] for one in member.rest.post("/1.0/instances?dry-run=1", request)["members"]
                  if one["suitable"])
