"""Creating an OVN network in a cluster of three. Each member has Open vSwitch; see tests/lib/ovn_lab.py."""
import statistics
import time

from loads import begin_test, end_test
from namespaces import NETWORK, NetworkCluster
from ovn_lab import OvnCluster, OvnMember

NETWORKS = 9


class LabMember(OvnMember):
    def environment(self):
        """The harness gives LXD a proxy that refuses everything. The members must still reach each other."""
        return super().environment() | {"NO_PROXY": f"{NETWORK}.0/24"}


class Lab(OvnCluster):
    """Also for LXD, which works in these namespaces as long as it starts no instance."""

    member_class = LabMember
    network = NetworkCluster.network


def creation_seconds(cluster, number):
    """Both servers have written the northbound database when they respond."""
    config = {"network": "UPLINK", "ipv4.address": f"10.{number}.0.1/24", "ipv4.nat": "true",
              "ipv6.address": f"fd00:{number}::1/64", "ipv6.nat": "true"}
    rest = cluster[1 + number % 3].rest
    started = time.monotonic()
    rest.post("/1.0/networks", {"name": f"net{number}", "type": "ovn", "config": config})
    took = time.monotonic() - started
    assert len(cluster.central.rows("Logical_Router")) == number + 1
    assert len(cluster.central.rows("HA_Chassis")) == 3 * (number + 1)
    cluster.settle()  # The next one does not compete with OVN's work on this one.
    return took


def measure(kind, _options):
    begin_test(kind, "ovn")
    try:
        cluster = Lab(3)
        cluster.create_uplink()
        first, *others = (1000 * creation_seconds(cluster, number) for number in range(NETWORKS + 1))
        return {"creating the first OVN network on an uplink": (first, "ms", False),
                f"creating another OVN network, median of {NETWORKS}": (statistics.median(others), "ms", False)}
    finally:
        end_test()
