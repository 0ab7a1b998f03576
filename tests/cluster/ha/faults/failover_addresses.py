"""Faults of failover addresses."""
from faults import Finding, fault
from harness import wait_until
from overlay_cluster import SECONDS, Place

URL = "/1.0/networks/net0"
ADDRESS, TAKEN, UNPLUGGED, SPLIT = "10.81.0.100", "10.81.0.101", "10.82.0.100", "10.83.0.100"


@fault("failover-address")
def failover_addresses_are_at_risk(cluster):
    """Each address has another fault. No two members share a link, although two have the subnet of SPLIT."""
    first, second, outside = cluster[1], cluster[2], Place(cluster.switch, None)
    links = ((first, "lan0", "10.81.0.1"), (first, "lan1", "10.82.0.1"), (first, "lan2", "10.83.0.1"),
             (second, "lan3", "10.83.0.2"))
    for member, link, own in links:
        member.shell("sh", "-ec", f"ip link add {link} up type veth peer name {link} netns {cluster.switch}; "
                     f"ip addr add {own}/24 dev {link}")
        outside.run("ip", "link", "set", link, "up")
    first.rest.post("/1.0/networks", {"name": "net0", "config": {
        "bridge.mode": "overlay", "ipv4.address": "10.99.0.1/24", "ipv6.address": "none"}})

    def publish(address):
        wait_until(lambda: first.covey("network", "forward", "create", "net0", address, "failover=true",
                                       check=False).returncode == 0, SECONDS, "the carrier of the new link")
    for address in (ADDRESS, TAKEN, UNPLUGGED, SPLIT):
        publish(address)
    first.shell("ip", "addr", "add", f"{TAKEN}/24", "dev", "lan0")
    outside.run("ip", "link", "set", "lan1", "down")
    yield (Finding("failover-address", ADDRESS, first.name, "no other member can take it over", url=URL),
           Finding("failover-address", f"{TAKEN} has a fault on {first.name}", "one of its own", url=URL),
           Finding("failover-address", f"{UNPLUGGED} is not held by any member", url=URL),
           Finding("failover-address", f"{SPLIT} is held by both", first.name, second.name, url=URL))
    late = first.covey("cluster", "wait", "--timeout", "1", check=False)
    assert late.returncode == 1 and f"{ADDRESS} is held by {first.name}, and no other member" in late.stderr, late
    outside.run("ip", "addr", "add", f"{ADDRESS}/24", "dev", "lan0")
    yield Finding("failover-address", ADDRESS, outside.link("lan0")["address"], url=URL)
    assert f"{ADDRESS}/32" in first.addresses("lan0")
    first.rest.delete(URL)
    assert first.addresses("lan0") == ["10.81.0.1/24", f"{TAKEN}/24"]
    for member, link, _ in links:
        member.shell("ip", "link", "del", link)
