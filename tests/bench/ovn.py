"""Creating an OVN network in a cluster of three. Each member has Open vSwitch; see tests/lib/ovn_lab.py."""
import statistics
import sys
import time

from loads import begin_test, end_test, three_voters
from namespaces import NETWORK, NetworkCluster
from ovn_lab import OvnCluster, OvnMember

NETWORKS = 9
CREATION_SECONDS_MAX = 300  # LXD starts dozens of programs for one network, which is slow on a busy machine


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
    rest.post("/1.0/networks", {"name": f"net{number}", "type": "ovn", "config": config},
              timeout=CREATION_SECONDS_MAX)
    took = time.monotonic() - started
    assert len(cluster.central.rows("Logical_Router")) == number + 1
    assert len(cluster.central.rows("HA_Chassis")) == 3 * (number + 1)
    cluster.settle()  # The next one does not compete with OVN's work on this one.
    return took


def describe(cluster):
    """What helps to find the reason of a failure. The directory is removed afterwards."""
    exited = [f"{name} in {programs.dir}" for programs in (cluster.central, *(member.chassis for member in cluster))
              for name, process in programs.processes.items() if process.poll() is not None]
    return f"programs that have exited: {exited}\n" + "".join(member.log_tail() for member in cluster)


def measure(kind, _options):
    begin_test(kind, "ovn")
    cluster = None
    try:
        cluster = Lab(3)
        three_voters(cluster)  # A change of roles would delay the first requests.
        cluster.create_uplink()
        first, *others = (1000 * creation_seconds(cluster, number) for number in range(NETWORKS + 1))
        return {"creating the first OVN network on an uplink": (first, "ms", False),
                f"creating another OVN network, median of {NETWORKS}": (statistics.median(others), "ms", False)}
    except Exception:
        print(f"bench: the part ovn has failed with {kind}", describe(cluster) if cluster else "", sep="\n",
              file=sys.stderr)
        raise
    finally:
        end_test()
