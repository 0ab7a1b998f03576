"""What can be reached in networks with NAT, as a matrix of sources and destinations; see lib/reachability.py."""
from firewalls import HAS_BR_NETFILTER, HostFirewall
from harness import main, test, wait_until
from network_lab import BRIDGE, OTHER_PORT, OUTSIDE6, PLAIN, Lab
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS
from reachability import DNS_PORT, check_matrix


def check_acls(lab):
    """Only a rule that names its source opens private addresses, and only as far as it says."""
    allow = {"action": "allow", "protocol": "udp"}
    lab.rest.post("/1.0/network-acls", {"name": "a", "ingress": [
        allow, allow | {"source": OUTSIDE, "state": "disabled"}, allow | {"source": "192.0.2.0/24"}]})
    lab.configure({"security.acls": "a", "security.acls.default.ingress.action": "allow",
                   "security.acls.default.egress.action": "allow"})
    lab.check()
    lab.rest.put("/1.0/network-acls/a", {"ingress": [
        allow | {"source": f"{OUTSIDE},{OUTSIDE6}", "destination_port": f"{DNS_PORT},{OTHER_PORT}"}]})
    lab.check(lambda source, destination: source.name == "LAN" and destination.port != PORT)
    lab.configure({"security.acls": ""})


def check_routes(lab):
    near, bridged = lab.places["near"], lab.places["bridged"]
    lab.rest.patch(f"/1.0/networks/{BRIDGE}", {"config": {"ipv4.routes": f"{bridged.ipv4}/32"}})
    lab.cluster[1].covey("config", "device", "override", "near", "eth0", f"ipv4.routes.external={near.ipv4}/32",
                         f"ipv6.routes.external={near.ipv6}/128")
    lab.check(lambda _, destination: destination.address in (bridged.ipv4, near.ipv4, near.ipv6))
    lab.rest.patch(f"/1.0/networks/{BRIDGE}", {"config": {"ipv4.routes": ""}})
    lab.cluster[1].covey("config", "device", "remove", "near", "eth0")
    assert "covey_routes" not in lab.cluster[1].tables()
    lab.cluster.stop("near")
    lab.start("near")


def check_switches(lab):
    """The keys of one family leave the other alone."""
    lab.configure({"ipv4.firewall": "false"})
    lab.check(lambda _, destination: ":" not in destination.address)
    lab.configure({"ipv4.firewall": "", "ipv6.firewall": "false"})
    lab.check(lambda _, destination: ":" in destination.address)
    lab.configure({"ipv6.firewall": ""})
    lab.rest.patch(f"/1.0/networks/{NAME}", {"config": {"ipv6.nat": "false"}})
    check_matrix(lab.sources()[:1], [one for one in lab.destinations() if one.kind == "private"],
                 lambda _, one: NAME in one.traits and ":" in one.address, lambda *_: True)
    lab.configure({"ipv6.nat": "true"})


def check_upgrade(lab):
    """Earlier releases put no bridge into a device group. Running instances stay reachable until their next start."""
    cluster = lab.cluster

    def restart_daemons(*commands):
        for member in cluster:
            member.stop()
            for command in commands:
                member.shell("sh", "-ec", command)
            member.start(wait=False)
        for member in cluster:
            member.wait_ready()
        cluster.wait_online(SECONDS)

    def check(waiting):
        def listed():
            cluster[1].covey("doctor", check=False)
            problems = lab.rest.get("/1.0/cluster/problems")
            return {one["entity_url"] for one in problems if one["check"] == "outdated-start"}
        wait_until(lambda: listed() == {f"/1.0/instances/{name}" for name in waiting}, SECONDS, f"a list of {waiting}")
        lab.check(lambda _, destination: destination.name in waiting or destination.kind == "dns")

    restart_daemons(*(f"ip link set dev {name} group default" for name in (NAME, BRIDGE, PLAIN)))
    waiting = set(lab.places)
    check(waiting)
    for name in ("near", "far", "bridged"):
        cluster.stop(name)
        lab.start(name)
        waiting.remove(name)
        if name == "near":
            restart_daemons()
        check(waiting)
    cluster[1].covey("delete", "--force", "bridged")
    lab.rest.delete(f"/1.0/networks/{BRIDGE}")
    assert f"covey_{BRIDGE}" not in cluster[1].tables()


@test(480, cost="slow")
def private_networks_admit_only_exposed_ports():
    lab = Lab()
    for module in (True, False) if HAS_BR_NETFILTER else (False,):
        for member in lab.cluster:
            HostFirewall(member.namespace).set_br_netfilter(module)
        lab.check()
    check_acls(lab)
    check_routes(lab)
    check_switches(lab)
    check_upgrade(lab)


if __name__ == "__main__":
    main()
