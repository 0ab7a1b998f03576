"""Faults of bridges and overlays that a member cannot repair. network_upkeep.py has those that it can."""
import os
import signal
import socket
import subprocess

from faults import Finding, fault, run_fix
from harness import wait_until
from overlay_cluster import SECONDS, host

URL = "/1.0/networks/net0"


def create_overlay(cluster, name, config):
    cluster[1].rest.post("/1.0/networks", {"name": name, "config": {"bridge.mode": "overlay"} | config})


def block_with_directory(path):
    """Makes every write to the file fail, as on a full disk."""
    if os.path.exists(path):
        os.remove(path)
    os.mkdir(path)
    return path


@fault("network", "network-rules")
def network_cannot_be_restored(cluster):
    first, second, third = cluster
    create_overlay(cluster, "net0", {"ipv4.address": "10.99.0.1/24", "ipv6.address": "none", "overlay.id": "1"})
    blocked = [block_with_directory(f"{first.dir}/networks/{file}")
               for file in ("rules.json", "net0/dnsmasq.leases", "net0/dnsmasq.names/.new")]
    os.kill(first.dns("net0"), signal.SIGKILL)
    assert first.covey("network", "acl", "create", "unsaved", check=False).returncode == 1
    first.rest.post(f"/1.0/instances?target={second.name}", {
        "name": "named", "source": {"type": "none"}, "devices": {"eth0": {"type": "nic", "network": "net0"}}})
    # Only the process that owns a table may change it.
    with subprocess.Popen([*second.inside, "nft", "-i"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as owner:
        owner.stdin.write(b"delete table inet covey_net0; add table inet covey_net0 { flags owner; }\n")
        owner.stdin.flush()
        yield (Finding("network-rules", "are not stored", "rules.json", member=first),
               Finding("network", "net0", "dnsmasq.leases", member=first, url=URL),
               Finding("network-rules", "ACLs and forwards are not applied", "not permitted", member=second, url=URL))
    os.rmdir(blocked[0])
    os.rmdir(blocked[1])
    third.pause()  # It would restore the tunnel before the port is taken.
    third.shell("ip", "link", "del", "covey-000001")
    with host(third).socket(socket.SOCK_DGRAM, third.host) as taker:
        wait_until(lambda: taker.bind(("0.0.0.0", 4789)) is None, SECONDS, "the tunnel's port")
        third.resume()
        yield (Finding("network-rules", "names and addresses", "dnsmasq.names", member=first, url=URL),
               Finding("network", "overlay.port 4789", "in use", member=third, url=URL))
    os.rmdir(blocked[2])
    yield
    for path in ("instances/named", "networks/net0", "network-acls/unsaved"):
        first.rest.delete(f"/1.0/{path}")


@fault("subnet-overlap")
def host_joins_the_subnet_of_a_network(cluster):
    first, second = cluster[1], cluster[2]
    create_overlay(cluster, "net0", {"ipv4.address": "10.99.0.1/24", "ipv6.address": "none"})
    second.shell("sh", "-ec", "ip link add late0 up type bridge; ip addr add 10.99.1.7/16 dev late0")
    problem = yield Finding("subnet-overlap", "10.99.0.0/24", "10.99.0.0/16", "late0", member=second, url=URL)
    run_fix(first, problem, ends="subnet-overlap", does="network set")
    yield
    second.shell("ip", "link", "del", "late0")
    first.rest.delete(URL)


def silence_dns_servers(cluster):
    """A restart repairs the first member's servers, but not the one whose queries the second's firewall drops. The
    third's are healthy, although one has no DNS port. Returns a function that removes the firewall and checks that."""
    first, second, third = cluster
    for member in cluster:
        first.covey("network", "create", "quiet0", "--target", member.name)
    first.covey("network", "create", "quiet0", "ipv4.address=10.97.0.1/24", "ipv6.address=none", "raw.dnsmasq=port=0")
    healthy = {name: third.dns(name) for name in ("quiet0", "net6", "net0")}
    hung = {name: first.dns(name) for name in ("net6", "net0")}
    for pid in hung.values():
        os.kill(pid, signal.SIGSTOP)
    second.shell("nft", "add table ip deaf; add chain ip deaf input { type filter hook input priority 0; }; "
                 "add rule ip deaf input ip daddr 10.99.0.1 udp dport 53 drop")

    def repair():
        second.shell("nft", "delete", "table", "ip", "deaf")
        wait_until(lambda: all(first.dns(name) not in (None, pid) for name, pid in hung.items()), SECONDS, "restarts")
        assert healthy == {name: third.dns(name) for name in healthy}
        first.rest.delete("/1.0/networks/quiet0")
    return repair


@fault("overlay", "network")
def overlay_passes_no_packets(cluster):
    """A firewall blocks an overlay with only IPv6. Another one's packets take a second link in one direction.
    The faults of DNS servers, which also take several rounds to confirm, run meanwhile."""
    first, second, third = cluster
    create_overlay(cluster, "net6", {"ipv4.address": "none", "ipv6.address": "fd99::1/64", "overlay.port": "4790"})
    third.shell("nft", "add table ip path; add chain ip path input { type filter hook input priority 0; }; "
                f"add rule ip path input ip saddr {second.host} udp dport 4790 drop")
    first.shell("ip", "link", "add", "back0", "up", "type", "veth", "peer", "name", "back0", "netns", second.namespace)
    second.shell("ip", "link", "set", "back0", "up")
    for member in (first, second):
        member.shell("sh", "-ec", f"ip addr add 10.80.0.{member.index}/24 dev back0; "
                     "echo 2 >/proc/sys/net/ipv4/conf/back0/rp_filter")
    second.shell("sh", "-ec", "ip rule add ipproto udp dport 4789 table 80; "
                 f"ip route add {first.host} via 10.80.0.1 table 80")
    create_overlay(cluster, "net0", {"ipv4.address": "10.99.0.1/24", "ipv6.address": "none"})
    repair_dns = silence_dns_servers(cluster)
    yield (Finding("network", "does not answer", "10.99.0.1", member=second, url=URL),
           Finding("overlay", f"between {first.name} and {second.name}:", "overlay.interfaces", member=first, url=URL),
           Finding("overlay", f"between {third.name} and {second.name}", "UDP port 4790", member=third,
                   url="/1.0/networks/net6"))
    repair_dns()
    first.covey("network", "set", "net0", "--target", first.name, "overlay.interfaces=back0")
    third.shell("nft", "delete", "table", "ip", "path")
    yield
    for name in ("net0", "net6"):
        first.rest.delete(f"/1.0/networks/{name}")
    second.shell("sh", "-ec", "ip rule del table 80; ip link del back0")
