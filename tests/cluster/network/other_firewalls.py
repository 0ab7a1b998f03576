"""covey names the commands that open a host's other firewall, and real packets pass once they have been run."""
import re

from firewalls import HAS_BR_NETFILTER, HostFirewall
from forming import assert_formed, state, unattended
from harness import main, test, wait_until
from host_cluster import pid_of
from overlay_cluster import OUTSIDE, SECONDS, OverlayCluster, Place

BRIDGE, GATEWAY, PUBLISHED = "lan", "10.99.0.1", "10.97.0.1"  # nft needs quotes around some names without a digit
PLAIN_NFTABLES = """table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    ct state vmap { established : accept, related : accept, invalid : drop }
    iif lo accept
    ip saddr 10.77.0.0/24 tcp dport { 22, 8443 } accept
  }
  chain forward {
    type filter hook forward priority filter; policy accept;
    counter drop
  }
}
"""


def expect(member, count, check="firewall"):
    """Returns the doctor's problems of this kind once it has so many. A check that times out keeps its last result."""
    def listed():
        found = [one for one in member.rest.get("/1.0/cluster/problems") if one["check"] == check]
        if len(found) != count:
            raise ValueError(found)
        return [found]
    return wait_until(listed, SECONDS, f"{count} problems of the kind {check}", every=0.5)[0]


def place_of(member, name, address):
    return Place(f"../../proc/{pid_of(member, name)}/ns/net", address)


def launch(member, name, address, nic):
    """The instance has its address without DHCP."""
    member.rest.post("/1.0/instances", {"name": name, "source": {"type": "image", "alias": "busybox"},
                                        "devices": {"eth0": {"type": "nic", "name": "eth1"} | nic}})
    member.covey("start", name)
    place = place_of(member, name, address)
    place.run("sh", "-ec", f"ip link set eth1 up; ip addr add {address}/24 dev eth1")
    return place


def remove_firewalls(host):
    host.run("sh", "-ec", "nft list tables | grep -v covey_ | while read -r table; do nft delete $table; done")


@test(300, cost="long")
def doctor_opens_other_firewalls():
    cluster = OverlayCluster(1)
    member, host = cluster[1], HostFirewall(cluster[1].namespace)
    host.set_br_netfilter(False)
    cluster.import_image()
    member.covey("network", "create", BRIDGE, f"ipv4.address={GATEWAY}/24", "ipv4.nat=true", "ipv6.address=none")
    web = launch(member, "web", "10.99.0.9", {"network": BRIDGE, "ipv4.address": "10.99.0.9"})
    web.run("ip", "route", "add", "default", "via", GATEWAY)
    member.covey("network", "forward", "create", BRIDGE, PUBLISHED, f"target_address={web.ipv4}")
    cluster.outside.run("ip", "route", "add", PUBLISHED, "via", member.host)
    expect(member, 0)

    def check(*words):
        blocked, = expect(member, 1)
        assert all(word in f"{blocked['description']} {blocked['fix']}" for word in words), blocked
        assert blocked["entity_url"] == f"/1.0/networks/{BRIDGE}" and web.attempt(cluster.outside, seconds=0.3) is None
        unpublished, = expect(member, 1, "forwarding")
        host.follow(blocked["fix"])
        expect(member, 0)
        assert web.lease("eth1") == web.ipv4 and web.resolve("web.lxd") == [web.ipv4]
        assert web.reach(cluster.outside) == member.host
        host.follow(unpublished["fix"])
        expect(member, 0, "forwarding")
        assert cluster.outside.reach(web, PUBLISHED) == OUTSIDE

    host.enable_ufw()
    check("(ufw) blocks DHCP requests, DNS queries and outgoing connections", f'"ufw allow in on {BRIDGE}"')
    remove_firewalls(host)
    host.run("nft", "-f", "-", stdin=PLAIN_NFTABLES)
    check("inet filter input", "inet filter forward", "DHCP requests", "at boot")
    remove_firewalls(host)
    for program in ("iptables", "iptables-legacy"):
        host.start_docker(program)
        check("(Docker's rules) blocks outgoing connections", f'"{program} -I DOCKER-USER -o {BRIDGE} -j ACCEPT"')

    if not HAS_BR_NETFILTER:
        return
    # Docker loads br_netfilter, and then also stands between the instances on a bridge that covey does not manage.
    member.shell("ip", "link", "add", "own0", "up", "type", "bridge")
    one, two = (launch(member, f"c{n}", f"10.96.0.{n}", {"nictype": "bridged", "parent": "own0"}) for n in (1, 2))
    expect(member, 0)
    assert one.reach(two) == one.ipv4
    host.set_br_netfilter(True)
    blocked, = expect(member, 1)
    assert "bridged traffic on own0" in blocked["description"] and one.attempt(two, seconds=0.3) is None, blocked
    host.follow(blocked["fix"])
    expect(member, 0)
    assert one.reach(two) == one.ipv4
    assert web.reach(web, PUBLISHED), "its port was set up without br_netfilter"


def follow_lines(command, hosts):
    """Runs the commands in each line that names a host."""
    for name, advice in re.findall(r"^(?:Warning:| ) (node\d): (.*\"ufw .*)$", command.text, re.MULTILINE):
        hosts[name].follow(advice)


@test(300, cost="long")
def form_opens_other_firewalls():
    cluster = OverlayCluster(2, formed=False)
    one, two = cluster.members
    hosts = {member.name: HostFirewall(member.namespace) for member in cluster.members}
    for host in hosts.values():
        host.set_br_netfilter(False)
        host.enable_ufw()
        host.start_docker()
        host.run("iptables", "-A", "ufw-user-input", "-s", "192.168.1.0/24", "-j", "ACCEPT")  # another subnet
    before = [state(member) for member in cluster.members]

    first = unattended(one, "--expect", "2", "--yes", "--member-address", one.host)
    joiner = unattended(two, "--join", "--member-address", two.host)
    first.expect('"ufw allow 8444/tcp" and "ufw allow 8444/udp" on that host.\n')
    joiner.expect('Run "ufw allow 8444/udp" on that host.\n')
    for command in (first, joiner):
        hosts[command.member.name].follow(re.search("^Warning: .*", command.text, re.MULTILINE).group())
    joiner.ends(1, "node1 stopped the set-up")
    first.ends(1, "nothing was changed", "TCP port 8443 (the members) and UDP port 4789 (the overlay)",
               "Warning: node2: The host's firewall (ufw) blocks DHCP requests")
    assert [state(member) for member in cluster.members] == before
    follow_lines(first, hosts)

    commands = [unattended(one, "--expect", "2", "--yes", "--member-address", one.host),
                unattended(two, "--join", "--member-address", two.host)]
    for command in commands:
        assert "firewall" not in command.ends(0).text, command.text
    assert_formed(cluster.members, one.rest.get("/1.0/storage-pools/local")["driver"])
    expect(one, 0)
    check_instances(cluster)

    for rule in (("tcp", "--dport", "8443"), ("udp", "--dport", "4789")):
        hosts[two.name].run("iptables", "-I", "ufw-user-input", "-p", *rule, "-j", "RETURN")
    found = sorted(problem["fix"] for problem in expect(two, 2) if problem["location"] == two.name)
    assert found == [f'Run "ufw allow {port}" on that host.' for port in ("4789/udp", "8443/tcp")], found


def check_instances(cluster):
    cluster.import_image()
    places = []
    for member in cluster.members:
        name = f"c{member.index}"
        member.covey("launch", "busybox", name, "--target", member.name)
        places.append(place_of(member, name, None))
        places[-1].ipv4 = places[-1].lease()
    assert places[0].reach(places[1]) == places[0].ipv4
    assert places[1].reach(cluster.outside) == cluster[2].host


if __name__ == "__main__":
    main()
