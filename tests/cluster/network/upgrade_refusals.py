"""OVN networks, MAAS, DNS zones and BGP peers are refused until the last member is upgraded, and work afterwards."""
import os

from harness import ROOT, RestError, main, refused, test, wait_until
from host_cluster import HostCluster
from maas_server import KEY, MaasServer
from namespaces import inside
from ovn_lab import Central

SECONDS = 60
RELEASED_SCHEMA = 14
UPGRADE_FIRST = "all cluster members to be upgraded first"
OVN = {"network": "up", "bridge.mtu": "1442", "ipv4.address": "10.50.0.1/24", "ipv4.nat": "true",
       "ipv6.address": "none"}


def new_requests(maas):
    """In an order in which they succeed."""
    return [
        ("POST", "/1.0/network-zones", {"name": "c.test"}),
        ("PATCH", "/1.0/networks/up", {"config": {"bgp.peers.top.address": "198.51.100.1", "bgp.peers.top.asn": "1"}}),
        ("PATCH", "/1.0/networks/up",
         {"config": {"ipv4.gateway": "198.51.100.1/24", "ipv4.ovn.ranges": "198.51.100.10-198.51.100.19"}}),
        ("POST", "/1.0/networks", {"name": "net", "type": "ovn", "config": OVN}),
        ("POST", "/1.0/networks", {"name": "alone", "type": "ovn", "config": OVN | {"network": "none"}}),
        ("PATCH", "/1.0", {"config": {"maas.api.url": maas.url, "maas.api.key": KEY, "maas.machine": "host1"}}),
    ]


@test(180, cost="long")
def upgrade_refuses_new_network_features():
    steps = len([name for name in os.listdir(f"{ROOT}/storage/schema") if name[0].isdigit()])
    cluster, central = HostCluster(0, formed=False), Central()
    for _ in range(2):
        member = cluster.add(start=False)
        member.extra_environment["COVEY_TEST_SCHEMA_LEVEL_BUMP"] = str(RELEASED_SCHEMA - steps)
        member.start()
    cluster.form()
    rest = cluster[1].rest
    with inside(cluster[1]):
        maas = MaasServer("127.0.0.1", ["host1"])
    for member in cluster:
        rest.post(f"/1.0/networks?target={member.name}",
                  {"name": "up", "type": "physical", "config": {"parent": "eth0"}})
    rest.post("/1.0/networks", {"name": "up", "type": "physical"})
    rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}})

    def upgrade(member):
        member.extra_environment.clear()
        member.restart()
        cluster.wait_online(SECONDS)
    upgrade(cluster[1])
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": central.northbound}})
    for request in new_requests(maas):
        refused(400, UPGRADE_FIRST, rest.call, *request)
    assert rest.get("/1.0/network-zones") == [] and not maas.requests
    for path in ("/1.0/instances/c1", "/1.0/profiles/default"):  # These look for OVN networks to wait for.
        rest.patch(path, {"devices": {"unused": {"type": "none"}}})

    upgrade(cluster[2])
    for request in new_requests(maas):
        def is_accepted(request=request):
            try:
                rest.call(*request)
            except RestError as error:  # The leader applies the schema steps one at a time.
                assert UPGRADE_FIRST in error.text, error
                return False
            return True
        wait_until(is_accepted, SECONDS, f"{request} to be accepted")
    assert len(central.rows("Logical_Router")) == 2


if __name__ == "__main__":
    main()
