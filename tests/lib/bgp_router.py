"""A router for the members' BGP sessions: another BIRD, in the namespace `cluster.outside` at the address OUTSIDE."""
import os
import re
import shutil
import subprocess

import harness
from harness import wait_until
from overlay_cluster import OUTSIDE, SECONDS

CLUSTER_ASN, ROUTER_ASN = 4200000001, 4200000002
PASSWORD = "it's `a' \\ #{secret}; /* ü"
OUTSIDE6 = "fd77::254"
PEER = {"bgp.peers.top.address": OUTSIDE, "bgp.peers.top.asn": str(ROUTER_ASN), "bgp.peers.top.password": PASSWORD}


def own6(member):
    return f"fd77::{member.index}"


class Router:
    """`nodeN` names the session with that member over IPv4, and `nodeN_v6` the one over IPv6."""

    def __init__(self, cluster):
        assert shutil.which("bird"), "the package bird2 is needed"
        self.path = os.path.join(harness.CURRENT.dir, "router")
        cluster.outside.run("ip", "addr", "add", f"{OUTSIDE6}/64", "dev", "bridge0", "nodad")
        text = f"router id {OUTSIDE}; protocol device {{}}\n"
        for member in cluster.members:
            member.shell("ip", "addr", "add", f"{own6(member)}/64", "dev", "eth0", "nodad")
            for name, address, password in ((member.name, member.host, f'password "{PASSWORD}";'),
                                            (f"{member.name}_v6", own6(member), "")):
                text += (f"protocol bgp to_{name} {{ local as {ROUTER_ASN}; neighbor {address} as {CLUSTER_ASN};"
                         f" multihop; passive; {password} graceful restart on; error wait time 1, 1;"
                         " ipv4 { import all; export none; }; ipv6 { import all; export none; }; }\n")
        with open(f"{self.path}.conf", "w", encoding="utf-8") as file:
            file.write(text)
        cluster.outside.run("bird", "-c", f"{self.path}.conf", "-s", f"{self.path}.ctl")

    def ask(self, command):
        return subprocess.run(["birdc", "-s", f"{self.path}.ctl", command], check=True, capture_output=True,
                              text=True).stdout

    def routes(self, session):
        """Maps the prefixes that came through a session to their next hops."""
        found = re.findall(r"^(\S+/\d+) .*?BGP\.origin: (\w+).*?BGP\.as_path: (\d+).*?BGP\.next_hop: (\S+)",
                           self.ask(f"show route all protocol to_{session}"), re.M | re.S)
        assert all((origin, path) == ("IGP", str(CLUSTER_ASN)) for _, origin, path, _ in found), found
        return {prefix: hop for prefix, _, _, hop in found}

    def expect(self, session, routes):
        try:
            wait_until(lambda: self.routes(session) == routes, SECONDS, f"the routes of {session}", every=0.2)
        except AssertionError:
            raise AssertionError(f"{session}: {self.routes(session)} instead of {routes}\n"
                                 f"{self.ask(f'show protocols all to_{session}')}") from None

    def expect_all(self, members, routes_of):
        for member in members:
            self.expect(member.name, routes_of(member))

    def connection(self, member):
        """The member's end of its TCP connection, which identifies the session."""
        return member.shell("ss", "-Htn", "state", "established", "dst", OUTSIDE).split()[2]
