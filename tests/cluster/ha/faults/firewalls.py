"""Another firewall of a host. other_firewalls.py has the other kinds, and checks the packets."""
from faults import Finding, fault
from firewalls import HostFirewall


@fault("firewall")
def firewall_drops_dhcp(cluster):
    first, blocked = cluster[1], cluster[3]
    host = HostFirewall(blocked.namespace)
    first.covey("network", "create", "walled0", "bridge.mode=overlay", "ipv4.address=10.93.0.1/24", "ipv6.address=none")
    host.run("nft", "add table ip wall; add chain ip wall input { type filter hook input priority 0; }; "
                    "add rule ip wall input udp dport 67 drop")
    problem = yield Finding("firewall", "blocks DHCP requests on walled0", member=blocked, url="/1.0/networks/walled0")
    host.follow(problem["fix"])
    yield
    host.run("nft", "delete table ip wall")
    first.rest.delete("/1.0/networks/walled0")
