"""Clusters with an overlay network, and probes that send real packets between their network namespaces."""
import contextlib
import json
import re
import socket
import struct
import subprocess
import types

import worlds
from harness import wait_until
from host_cluster import HostCluster, pid_of
from namespaces import NETWORK, inside

NAME = "net0"
GATEWAY, GATEWAY6 = "10.99.0.1", "fd99::1"
SUBNETS = {"ipv4.address": f"{GATEWAY}/24", "ipv4.nat": "true", "ipv6.address": f"{GATEWAY6}/64"}
OUTSIDE = f"{NETWORK}.254"  # a host on the members' link that is not a member
SECONDS = 60
PORT = 7000


class Place:
    """A network namespace: that of a member, of an instance, or of the outside host."""

    def __init__(self, namespace, ipv4, ipv6=None):
        self.namespace, self.ipv4, self.ipv6 = namespace, ipv4, ipv6

    def socket(self, kind, address, seconds=SECONDS):
        with inside(self):
            made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
        made.settimeout(seconds)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return made

    def raw_socket(self, family, kind, protocol):
        with inside(self):
            return socket.socket(family, kind, protocol)

    def run(self, *command):
        command = worlds.CURRENT.host_command(command)
        result = subprocess.run(["nsenter", f"--net=/run/netns/{self.namespace}", *command], text=True, check=False,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=SECONDS)
        assert result.returncode == 0, (command, result.stdout)
        return worlds.CURRENT.host_text(result.stdout)

    def link(self, name):
        return json.loads(self.run("ip", "-j", "addr", "show", "dev", name))[0]

    def addresses(self, name="eth0"):
        return [one["local"] for one in self.link(name)["addr_info"]
                if one["scope"] == "global" and not one.get("tentative")]

    def attempt(self, target, address=None, port=PORT, target_port=PORT, seconds=2.0, size=1):
        """One TCP connection. Returns the source address that the target sees, "rejected", or None without answer."""
        address = address or target.ipv4
        anywhere = "::" if ":" in address else "0.0.0.0"
        with target.socket(socket.SOCK_STREAM, address) as server, \
                self.socket(socket.SOCK_STREAM, address, seconds) as client:
            server.bind((anywhere, target_port))
            server.listen()
            try:
                client.connect((address, port))
            except ConnectionRefusedError:
                return "rejected"
            except OSError:
                return None
            accepted, source = server.accept()
            with accepted:
                accepted.settimeout(SECONDS)
                client.settimeout(SECONDS)
                client.sendall(bytes(size))
                while size:
                    size -= len(accepted.recv(size))
            return source[0]

    def reach(self, target, address=None, **options):
        """Waits for an answer to attempt(), and returns it."""
        return wait_until(lambda: self.attempt(target, address, **options), SECONDS,
                          f"a connection from {self.ipv4} to {address or target.ipv4}")

    def resolve(self, name, ipv6=False):
        """The addresses in the gateway's first answer. Like any resolver, it repeats a query that gets none."""
        instance, dot, domain = name.partition(".")
        name = worlds.CURRENT.name("instance", instance) + dot + domain
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"
        query = struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0) + labels + struct.pack("!2H", 28 if ipv6 else 1, 1)
        gateway = self.gateway()

        def ask():
            with self.socket(socket.SOCK_DGRAM, gateway, 2) as client:
                client.connect((gateway, 53))
                client.send(query)
                return client.recv(1500)
        answer = wait_until(ask, SECONDS, f"an answer from {gateway} about {name}")
        family, size = (socket.AF_INET6, 16) if ipv6 else (socket.AF_INET, 4)
        records, fixed = answer[len(query):], 12  # a compressed name, type, class, TTL and length
        return [socket.inet_ntop(family, records[i * (fixed + size) + fixed:][:size])
                for i in range(struct.unpack("!H", answer[6:8])[0])]

    def wait_for_name(self, name, addresses, ipv6=False):
        wait_until(lambda: self.resolve(name, ipv6) == addresses, SECONDS, f"{name} to resolve to {addresses}")

    def gateway(self):
        return json.loads(self.run("ip", "-j", "route", "show", "default"))[0]["gateway"]

    def lease(self, interface="eth0"):
        """The address that DHCP offers now. The interface is not changed."""
        said = self.run("busybox", "udhcpc", "-i", interface, "-n", "-q", "-f", "-t", "40", "-T", "1", "-s", "true")
        return re.search(r"lease of ([\d.]+)", said).group(1)


def host(member):
    return Place(member.namespace, member.host)


class OverlayCluster(HostCluster):
    """Members in namespaces. create_overlay() adds the network, the image and a default NIC."""

    def __init__(self, count, **options):
        super().__init__(count, **options)
        self.outside = Place(self.switch, OUTSIDE)
        self.outside.run("ip", "addr", "add", f"{OUTSIDE}/24", "dev", "bridge0")

    def create_overlay(self, config=None):
        keys = {"bridge.mode": "overlay"} | (SUBNETS if config is None else config)
        self[1].lxc("network", "create", NAME, *(f"{key}={value}" for key, value in keys.items()))
        self[1].lxc("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
        self.import_image()

    def asked(self):
        return self.running()[0]

    def leases(self, name, asked=None):
        """The instance's IPv4 address and IPv6 address in the overlay."""
        found = (asked or self.asked()).rest.get(f"/1.0/networks/{NAME}/leases")
        return sorted((one["address"] for one in found if one["hostname"] == name), key=lambda text: ":" in text)

    def own_address(self, member):
        return next(one["address"] for one in self.asked().rest.get(f"/1.0/networks/{NAME}/leases")
                    if one["type"] == "gateway" and one["location"] == member.name)

    def create(self, name, member, asked=None, **fields):
        (asked or self.asked()).rest.post(f"/1.0/instances?target={member.name}",
                                          {"name": name, "source": {"type": "image", "alias": "busybox"}} | fields)

    def launch(self, name, member, **fields):
        self.create(name, member, **fields)
        return self.start(name)

    def start(self, name, asked=None):
        (asked or self.asked()).rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
        return self.instance(name, asked)

    def stop(self, name):
        self.asked().rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "force": True})

    def instance(self, name, asked=None):
        """The Place of a running instance, when it has the address that the cluster has allocated."""
        asked = asked or self.asked()
        place = Place(f"../../proc/{pid_of(asked, name)}/ns/net", *self.leases(name, asked))
        wait_until(lambda: place.ipv4 in place.addresses() and place.run("ip", "route", "show", "default"), SECONDS,
                   f"the address {place.ipv4} and the default route of {name}")
        return place


def kernel_has_esp(member):
    key = "0x" + "00" * 20
    try:
        member.shell("sh", "-ec", "ip xfrm state add src 127.0.0.1 dst 127.0.0.1 proto esp spi 256 aead "
                     f"'rfc4106(gcm(aes))' {key} 128; ip xfrm state flush")
    except subprocess.CalledProcessError:
        return False
    return True


def tunnel(member):
    links = json.loads(member.shell("ip", "-j", "-d", "link", "show", "type", "vxlan"))
    return next(types.SimpleNamespace(name=one["ifname"], mtu=one["mtu"], **one["linkinfo"]["info_data"])
                for one in links if one.get("master") == NAME)


def destinations(member, hwaddr="00:00:00:00:00:00"):
    """Where the member's tunnel sends frames for a MAC address; by default, where it sends broadcasts."""
    entries = json.loads(member.shell("bridge", "-j", "fdb", "show", "dev", tunnel(member).name))
    return sorted(one["dst"] for one in entries if one["mac"] == hwaddr and "dst" in one)


@contextlib.contextmanager
def listening(place, port=PORT):
    with place.socket(socket.SOCK_DGRAM, place.ipv4) as server:
        server.bind(("0.0.0.0", port))
        yield server
