"""The part `overlay-encryption` of tests/bench/run."""
import statistics

from host_cluster import pid_of
from loads import begin_test, end_test
from overlay import ROUNDS, gigabits
from overlay_cluster import OverlayCluster, Place, kernel_has_esp

SECURE = "net1"


def launch_secure(cluster, name, member):
    """The Place of an instance on the encrypted overlay."""
    cluster.create(name, member, devices={"eth0": {"type": "nic", "network": SECURE, "name": "eth0"}})
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    address = next(one["address"] for one in member.rest.get(f"/1.0/networks/{SECURE}/leases")
                   if one["hostname"] == name)
    return Place(f"../../proc/{pid_of(member, name)}/ns/net", address)


def measure(kind, _options):
    """TCP across an overlay with and without encryption; needs a kernel with ESP"""
    if kind == "lxd":
        return {}
    begin_test(kind, "overlay-encryption")
    try:
        cluster = OverlayCluster(2)
        if not kernel_has_esp(cluster[1]):
            print("overlay-encryption is left out, because this kernel has no ESP")
            return {}
        cluster.create_overlay({})
        cluster[1].covey("network", "create", SECURE, "bridge.mode=overlay", "overlay.encryption=true",
                         "ipv6.address=none")
        plain = [cluster.launch(f"plain{member.index}", member) for member in cluster]
        secure = [launch_secure(cluster, f"secure{member.index}", member) for member in cluster]
        for source, target in (plain, secure):
            source.reach(target)
        rounds = [(gigabits(*plain), gigabits(*secure)) for _ in range(ROUNDS)]  # they take turns
        return {"TCP across an overlay without encryption": (statistics.median(a for a, _ in rounds), "Gbit/s", True),
                "the same with encryption": (statistics.median(b for _, b in rounds), "Gbit/s", True)}
    finally:
        end_test()


PARTS = {"overlay-encryption": measure}
