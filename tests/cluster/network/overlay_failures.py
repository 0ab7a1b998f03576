"""An overlay while members join, leave, fail, are partitioned, or miss changes."""
import os

import harness
from background import SHORT_OFFLINE, speed_up
from harness import Cluster, main, refused, test, wait_until
from host_cluster import run_inside
from host_power import cut_power
from leftovers import power_off
from overlay_cluster import NAME, OUTSIDE, SECONDS, OverlayCluster, destinations, host, tunnel

PATH = f"/1.0/networks/{NAME}"
OVERLAY = {"name": NAME, "config": {"bridge.mode": "overlay"}}
LISTEN, NAMED = "198.51.100.1", "198.51.100.77"


def wait_offline(asked, member):
    wait_until(lambda: asked.members()[member.name]["status"] != "Online", SECONDS, f"{member.name} to be offline")


def assert_works(cluster, instances):
    """Traffic, NAT, DHCP and DNS work for all of these instances."""
    for one in instances.values():
        assert one.lease() == one.ipv4
        assert ":" in cluster[1].host or one.reach(cluster.outside) != "rejected"  # NAT needs a host with IPv4
        for name, other in instances.items():
            one.wait_for_name(f"{name}.lxd", [other.ipv4])
            assert other is one or one.reach(other) == one.ipv4


def check_without_daemons(cluster, instances):
    assert_works(cluster, instances)  # A start waits only until its own member knows the NIC.
    for member in cluster:
        member.kill()
    assert_works(cluster, instances)
    cluster[1].start(wait=False)  # It restores its networks, and finds no quorum.
    wait_until(lambda: os.path.exists(f"{cluster[1].dir}/unix.socket") and cluster[1].children("covey-gateway"),
               SECONDS, "the restarted daemon")
    assert_works(cluster, instances)
    hwaddr = instances["c2"].link("eth0")["address"]
    assert destinations(cluster[1], hwaddr) == [cluster[2].host], "a restart keeps the forwarding entries"
    for member in cluster.members[1:]:
        member.start(wait=False)
    for member in cluster:
        member.wait_ready()
    cluster.wait_online(SECONDS)


def check_killed_leader(cluster, instances):
    """The next leader delivers new NICs, also to the former leader when it returns."""
    leader = cluster.leader()
    leader.kill()
    instances["late"] = cluster.launch("late", cluster.asked())
    assert instances["late"].reach(instances[f"c{leader.index}"]) == instances["late"].ipv4
    leader.start()
    cluster.wait_online(SECONDS)
    assert_works(cluster, instances)
    cluster.asked().lxc("delete", "-f", "late")
    del instances["late"]


def create_bridge(cluster, name, kind="bridge", **member_keys):
    for member in cluster:
        cluster[1].rest.post(f"/1.0/networks?target={member.name}", {"name": name, "type": kind, "config": member_keys})
    cluster[1].rest.post("/1.0/networks", {"name": name, "type": kind})


def check_partition(cluster, instances):
    """A member that is cut off serves its own instances, blocks no change, and has all changes at its next start."""
    leader = cluster.leader()
    away, near = (member for member in cluster if member is not leader)
    alone, rest = instances[f"c{away.index}"], leader.rest
    create_bridge(cluster, "doomed")
    create_bridge(cluster, "reborn")
    cluster.create("waiting", away)
    cluster.cut(away)
    rest.patch(PATH, {"config": {"dns.domain": "moved"}})  # It waits until the member counts as offline.
    wait_offline(leader, away)
    assert alone.lease() == alone.ipv4 and alone.resolve("c1.lxd") == [instances["c1"].ipv4]
    assert alone.attempt(instances[f"c{near.index}"]) is None
    rest.post("/1.0/network-acls", {"name": "a", "egress": [{"action": "reject", "destination": OUTSIDE}]})
    rest.patch(PATH, {"config": {"security.acls": "a", "security.acls.default.ingress.action": "allow"}})
    rest.post(f"{PATH}/forwards", {"listen_address": LISTEN, "config": {"target_address": alone.ipv4}})
    rest.patch(f"{PATH}?target={away.name}", {"config": {"overlay.address": f"10.78.0.{away.index}"}})
    rest.patch("/1.0/profiles/default", {"config": {"limits.processes": "500"}, "devices": {"eth0": {
        "type": "nic", "network": NAME, "name": "eth0", "limits.ingress": "1Gbit"}}})
    rest.delete("/1.0/networks/doomed")
    rest.delete("/1.0/networks/reborn")
    rest.post("/1.0/networks", OVERLAY | {"name": "reborn"})
    cluster.create("new", near, leader)
    cluster.heal()
    wait_until(lambda: leader.members()[away.name]["status"] == "Online", SECONDS, "its return", every=0.02)
    rest.put("/1.0/instances/waiting/state", {"action": "start"})
    rules = away.shell("nft", "list", "table", "inet", f"covey_{NAME}")
    assert OUTSIDE in rules and LISTEN in rules and tunnel(away).local == f"10.78.0.{away.index}", rules
    waiting = cluster.instance("waiting")
    assert waiting.resolve("new.moved") == cluster.leases("new")[:1] and waiting.reach(cluster.outside) == "rejected"
    assert waiting.reach(instances[f"c{near.index}"]) == waiting.ipv4
    wait_until(lambda: "doomed" not in away.interfaces() and "bridge covey_reborn" in away.tables(), SECONDS,
               "the deleted and the replaced network")
    port = rest.get(f"/1.0/instances/c{away.index}")["config"]["volatile.eth0.host_name"]
    wait_until(lambda: "htb" in away.shell("tc", "qdisc", "show", "dev", port), SECONDS, "the profile's limit")
    rest.patch(PATH, {"config": {"security.acls": "", "dns.domain": ""}})
    leader.lxc("delete", "-f", "waiting", "new")


def check_stopped_daemon(cluster):
    """Changes succeed from the moment that a daemon has stopped. Its first start, an autostart, has them all."""
    leader = cluster.leader()
    away, near = (member for member in cluster if member is not leader)
    rest, listen = leader.rest, "198.51.100.2"
    rest.post("/1.0/profiles", {"name": "early"})
    cluster.create("early", away, profiles=["default", "early"], config={"boot.autostart": "true"})
    rest.patch(PATH, {"config": {"security.acls": "a", "security.acls.default.ingress.action": "reject"}})
    away.stop()
    rest.patch(PATH, {"config": {"dns.domain": "later", "overlay.port": "4800"}})
    rest.put("/1.0/network-acls/a", {"ingress": [{"action": "allow", "source": OUTSIDE}]})
    rest.delete(f"{PATH}/forwards/{LISTEN}")
    rest.post(f"{PATH}/forwards", {"listen_address": listen, "config": {"target_address": cluster.leases("early")[0]}})
    rest.patch("/1.0/profiles/early", {"config": {"environment.LATE": "yes"},
                                       "devices": {"eth1": {"type": "nic", "network": "reborn", "name": "eth1"}}})
    new = cluster.launch("new", near)
    away.start()
    wait_until(lambda: rest.get("/1.0/instances/early")["status"] == "Running", SECONDS, "the autostart", every=0.02)
    rules = away.shell("nft", "list", "table", "inet", f"covey_{NAME}")
    assert listen in rules and LISTEN not in rules and f"saddr {OUTSIDE}" in rules and tunnel(away).port == 4800, rules
    early = cluster.instance("early")
    assert early.resolve("new.later") == [new.ipv4] and early.reach(new) == early.ipv4
    assert run_inside(leader, "early", "echo $LATE") == "yes\n"
    assert early.lease("eth1") in [one["address"] for one in rest.get("/1.0/networks/reborn/leases")]
    cluster.outside.run("ip", "route", "add", listen, "via", away.host)
    assert cluster.outside.reach(early, listen) == OUTSIDE
    rest.patch(PATH, {"config": {"security.acls": "", "dns.domain": ""}})
    leader.lxc("delete", "-f", "early", "new")


def check_failover(cluster, instances):
    """An instance keeps its address and name on its replica's member. Its former host returns from a power loss."""
    leader = cluster.leader()
    lost = next(member for member in cluster if member is not leader)
    name, rest = f"c{lost.index}", leader.rest
    before = instances.pop(name)
    rest.patch("/1.0", {"config": {"cluster.healing_threshold": "11"}})  # first, because it limits the leases
    # Copying freezes a running instance, which power_off() cannot kill, so the only copy is made while it is stopped.
    cluster.stop(name)
    rest.patch(f"/1.0/instances/{name}", {"config": {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}})
    wait_until(lambda: rest.get(f"/1.0/instances/{name}/replicas"), SECONDS, "a replica")
    wait_until(lambda: cluster.start(name), SECONDS, "the start, which also gives the member its lease")
    rest.post(f"{PATH}/forwards", {"listen_address": NAMED, "config": {"target_address": name}})
    cluster.outside.run("ip", "route", "add", NAMED, "via", leader.host)
    cluster.cut(lost)
    power_off(lost)
    lost.shell("sh", "-c", f"ip link del {tunnel(lost).name}; ip link del {NAME}; nft flush ruleset")

    def has_failed_over():
        shown = rest.get(f"/1.0/instances/{name}")
        return shown["location"] != lost.name and shown["status"] == "Running"
    wait_until(has_failed_over, 3 * SECONDS, "the failover")
    instances[name] = cluster.instance(name, leader)
    assert (instances[name].ipv4, instances[name].ipv6) == (before.ipv4, before.ipv6)
    assert_works(cluster, instances)
    assert cluster.outside.reach(instances[name], NAMED) != "rejected"
    assert rest.get(f"{PATH}/forwards/{NAMED}")["config"] == {"target_address": name}, "not the copy that is left"
    cluster.heal()
    lost.start()
    assert host(lost).reach(instances[name]) == cluster.own_address(lost)


@test(600, cost="long")
def overlay_survives_failures():
    speed_up()
    cluster = OverlayCluster(3, config=SHORT_OFFLINE)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.create_overlay()
    instances = {f"c{member.index}": cluster.launch(f"c{member.index}", member) for member in cluster}
    check_without_daemons(cluster, instances)
    check_killed_leader(cluster, instances)
    check_partition(cluster, instances)
    check_stopped_daemon(cluster)
    check_failover(cluster, instances)


@test(300, cost="long")
def overlay_blames_a_dead_host():
    """The probes miss the host long before it counts as offline."""
    cluster = OverlayCluster(3, config={"cluster.offline_threshold": "120"})
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.create_overlay()
    leader = cluster.leader()
    lost = next(member for member in cluster if member is not leader)
    cut_power(cluster, lost)

    def titles():
        return [one["title"] for one in leader.rest.get("/1.0/status")["incidents"]
                if any(problem["check"] == "overlay" for problem in one["problems"])]
    wait_until(titles, SECONDS, "the overlay's condition")
    assert titles() == [f"{lost.name} does not answer"], titles()


@test(300, cost="long")
def overlay_follows_members():
    """The overlay starts on a standalone server. A joining member lowers the MTU, and a leaving one is shut out."""
    cluster = OverlayCluster(3, formed=False)
    first, second, third = cluster
    first.rest.post("/1.0/networks", OVERLAY | {"name": "early"})
    first.lxc("network", "rename", "early", NAME)
    assert first.dns(NAME) and first.dns("early") is None and len(first.addresses(NAME)) == 4
    first.bootstrap()
    first.lxc("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
    cluster.import_image()
    c1 = cluster.launch("c1", first)
    second.join(first)
    c2 = cluster.launch("c2", second)
    assert_works(cluster, {"c1": c1, "c2": c2})
    third.shell("ip", "link", "set", "dev", "eth0", "mtu", "1400")
    cluster.outside.run("ip", "link", "set", "dev", "port3", "mtu", "1500")
    third.join(first)
    headers = 70 if ":" in first.host else 50
    mtu = 1400 - headers
    wait_until(lambda: NAME in third.interfaces() and third.dns(NAME) and
               [tunnel(member).mtu for member in cluster] == [mtu] * 3, SECONDS, "the smaller MTU on all members")
    c3 = cluster.launch("c3", third)
    assert c3.link("eth0")["mtu"] == mtu and c1.reach(c3, size=50000) == c1.ipv4 and c3.resolve("c2") == [c2.ipv4]
    first.lxc("delete", "-f", "c3")
    first.rest.delete(f"/1.0/cluster/members/{third.name}")
    wait_until(lambda: destinations(first) == [second.host] and tunnel(first).mtu == 1500 - headers, SECONDS,
               "the departure")
    assert third.host not in first.shell("nft", "list", "table", "inet", f"covey_{NAME}")
    wait_until(lambda: third.interfaces() == {"lo", "eth0"} and not third.tables(), SECONDS, "a clean former member")
    assert_works(cluster, {"c1": c1, "c2": c2})


@test(180, cost="long")
def overlay_refuses_unfit_members():
    """Members must have addresses that other hosts can reach."""
    harness.needs_covey("LXD has no overlays")
    cluster = Cluster(2)

    def names_the_address():
        error = refused(400, "", cluster[1].rest.post, "/1.0/networks", OVERLAY)
        return "loopback" in str(error) and 'Member "node1"' in str(error)
    wait_until(names_the_address, SECONDS, "the refusal of loopback addresses")
    refused(404, "not found", cluster[1].rest.get, PATH)


if __name__ == "__main__":
    main()
