"""A change of a rule or a network touches only what it affects, and a host restores what it has lost."""
import json
import os
import shutil
import signal

from harness import main, test, wait_until
from overlay_cluster import GATEWAY, NAME, OUTSIDE, PORT, SECONDS, OverlayCluster, tunnel

PATH = f"/1.0/networks/{NAME}"
LISTEN, LISTEN6 = "198.51.100.1", "2001:db8::1"
ACL = {"egress": [{"action": "allow"}], "ingress": [
    {"action": "allow", "protocol": "tcp", "source": f"{OUTSIDE},10.0.0.0/8,fd00::/8",
     "destination_port": f"1-9,{PORT}"}]}


def chains(member):
    """The rules of each chain. The kernel gives a new handle to every rule or table that is replaced."""
    objects = json.loads(member.shell("nft", "-j", "list", "ruleset"))["nftables"]
    tables = {(one["table"]["family"], one["table"]["name"]): one["table"]["handle"]
              for one in objects if "table" in one}
    found = {}
    for rule in (one["rule"] for one in objects if "rule" in one):
        table = tables[rule["family"], rule["table"]]
        found.setdefault((rule["table"].removeprefix("covey_"), rule["chain"]), []).append((table, rule["handle"]))
    return found


def touched(member, change, *arguments):
    before = chains(member)
    change(*arguments)
    after = chains(member)
    return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}


def forward(address, target):
    return {"listen_address": address, "config": {"target_address": target}}


def check_changes(cluster, target):
    rest, member = cluster[2].rest, cluster[1]
    rest.post("/1.0/networks", {"name": "other", "config": {
        "bridge.mode": "overlay", "ipv4.address": "none", "ipv6.address": "fd98::1/64"}})
    rest.post("/1.0/network-acls", {"name": "a"})
    rest.patch(PATH, {"config": {"security.acls": "a"}})
    rest.post(f"{PATH}/forwards", forward(LISTEN, target.ipv4))
    rest.post(f"{PATH}/forwards", forward(LISTEN6, target.ipv6))
    assert not touched(member, rest.post, "/1.0/network-acls", {"name": "unused"} | ACL)
    assert not touched(member, rest.post, "/1.0/network-acls/unused", {"name": "renamed"})
    assert not touched(member, rest.put, "/1.0/network-acls/a", {"description": "no rule changes"})
    own = {(NAME, "forward_198_51_100_2"), (NAME, "reply_198_51_100_2")}
    path = f"{PATH}/forwards/198.51.100.2"
    assert touched(member, rest.post, f"{PATH}/forwards", forward("198.51.100.2", "10.99.0.200")) == own
    assert touched(member, rest.put, path, {"config": {"target_address": "10.99.0.201"}}) == own
    assert touched(member, rest.delete, path) == own
    for change in ((rest.put, "/1.0/network-acls/a", ACL), (rest.patch, PATH, {"config": {"security.acls": ""}}),
                   (rest.patch, PATH, {"config": {"security.acls": "renamed"}})):
        changed = touched(member, *change)
        assert (NAME, "acl") in changed and all(
            network == NAME and not chain.startswith(("forward_", "reply_")) for network, chain in changed), changed
    created = touched(member, rest.post, "/1.0/networks", {"name": "third", "config": {"bridge.mode": "overlay"}})
    assert {network for network, _ in created} == {"third"}, created
    rest.post("/1.0/networks/third/forwards", {"listen_address": "198.51.100.3"})
    assert {network for network, _ in touched(member, rest.delete, "/1.0/networks/third")} == {"third"}
    rest.post("/1.0/networks", {"name": "third", "config": {"bridge.mode": "overlay"}})
    assert "198.51.100.3" not in member.shell("nft", "list", "ruleset"), "the forward was deleted with its network"
    rest.delete("/1.0/networks/third")


def assert_serves(cluster, c1, c2):
    assert cluster.outside.reach(c2, LISTEN) == cluster.own_address(cluster[1])
    assert c1.reach(c2) == c1.ipv4 and c1.reach(c2, LISTEN6) and c1.reach(cluster.outside) == cluster[1].host
    assert cluster.outside.reach(c2, LISTEN, port=PORT + 1, target_port=PORT + 1) == "rejected"
    c1.wait_for_name("c2.lxd", [c2.ipv4])
    c1.wait_for_name("_gateway.lxd", [GATEWAY])


def listing(member):
    """The host's rules, without the order in which they were created."""
    return sorted(line for line in member.shell("nft", "-s", "list", "ruleset").splitlines() if "packets" not in line)


def check_repairs(cluster, c1, c2):
    """Each member loses everything at once, but different things. No command repairs them."""
    first, second = cluster
    before = [listing(member) for member in cluster]
    first.shell("sh", "-ec", f"ip link del {NAME}; nft flush ruleset")
    shutil.rmtree(f"{first.dir}/networks/{NAME}/dnsmasq.names")
    second.shell("sh", "-ec", f"ip link del {tunnel(second).name}; nft flush chain inet covey_{NAME} acl")
    os.kill(second.dns(NAME), signal.SIGKILL)
    wait_until(lambda: [listing(member) for member in cluster] == before, SECONDS, "the rules, also those of the NIC")
    assert_serves(cluster, c1, c2)
    c2.wait_for_name("c1.lxd", [c1.ipv4])
    assert "table netdev" in " ".join(before[0])
    first.shell("nft", "flush", "ruleset", "netdev")
    wait_until(lambda: listing(first) == before[0], SECONDS, "the filter of the NIC, when nothing else is lost")


def check_rules_survive_a_crash(cluster):
    """Without a leader, the member has only its own file, to which the changes were appended."""
    first, second = cluster
    before = listing(second)
    first.kill()
    second.kill()
    first.shell("nft", "flush", "ruleset")
    second.shell("nft", "flush", "ruleset")
    second.start(wait=False)
    # It does not know yet which targets of forwards are local, so it may have more rules.
    wait_until(lambda: set(listing(second)) >= set(before), SECONDS, "the rules after a restart")
    first.start()
    wait_until(lambda: "table netdev" in " ".join(listing(first)), SECONDS, "the filter of the NIC after a restart")


def check_rename(server):
    """Only a server that is not clustered can rename a network."""
    server.rest.post("/1.0/networks", {"name": "old", "config": {"ipv4.address": "10.97.0.1/24"}})
    server.rest.post("/1.0/networks/old/forwards", forward(LISTEN, "10.97.0.9"))
    server.rest.post("/1.0/networks/old", {"name": "new"})
    assert ("new", "forward_198_51_100_1") in chains(server)
    server.rest.post("/1.0/networks", {"name": "old"})
    assert ("old", "forward_198_51_100_1") not in chains(server)


@test(400, cost="costly")
def networks_change_little_and_are_repaired():
    cluster = OverlayCluster(2)
    cluster.create_overlay()
    c1 = cluster.launch("c1", cluster[1], devices={
        "eth0": {"type": "nic", "network": NAME, "name": "eth0", "security.mac_filtering": "true"}})
    c2 = cluster.launch("c2", cluster[2])
    cluster.outside.run("ip", "route", "add", LISTEN, "via", cluster[1].host)
    check_changes(cluster, c2)
    assert_serves(cluster, c1, c2)
    for member in cluster:
        with open(member.logfile, encoding="utf-8") as log:
            surprises = [line for line in log if any(
                event in line for event in ("nftables.copy", "network.firewall", "network.lost"))]
        assert not surprises, surprises
    check_repairs(cluster, c1, c2)
    check_rules_survive_a_crash(cluster)
    check_rename(cluster.add())


if __name__ == "__main__":
    main()
