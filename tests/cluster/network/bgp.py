"""What a second router, another BIRD in its own network namespace, learns from the members by BGP."""
import os
import shutil
import signal
import subprocess

from bgp_router import CLUSTER_ASN, OUTSIDE6, PEER, ROUTER_ASN, Router, own6
from harness import main, refused, test, wait_until
from leftovers import power_off
from overlay_cluster import NAME, OUTSIDE, SECONDS, OverlayCluster

BRIDGE = "/1.0/networks/br0"
LISTEN, LISTEN6 = "198.51.100.1", "2001:db8:1::1"


def bird_pid(member):
    try:
        with open(f"{member.dir}/bgp/bird.pid", encoding="utf-8") as file:
            pid = int(file.read())
        with open(f"/proc/{pid}/cmdline", encoding="utf-8") as file:
            return pid if member.dir in file.read() else None
    except (OSError, ValueError):
        return None


def configure(member, **keys):
    member.rest.patch("/1.0", {"config": {f"core.bgp_{key}": value for key, value in keys.items()}})


def in_mounts_of(member, *command):
    subprocess.run(["nsenter", "-t", str(member.process.pid), "-m", *command], check=True)


def hide_bird(member):
    in_mounts_of(member, "mount", "--bind", "/dev/null", shutil.which("bird"))


def check_server_keys(cluster):
    member = cluster[3]
    hide_bird(member)
    refused(400, 'install the package "bird2"', configure, member, address=member.host, routerid=member.host)
    in_mounts_of(member, "umount", shutil.which("bird"))
    refused(400, "Cannot listen for BGP on port 179", configure, member, address="192.0.2.99")
    refused(400, "Address already in use", configure, member, address=member.address)
    refused(400, "core.bgp_routerid", configure, member, routerid="0.0.0.0")
    assert not [key for key in member.rest.get("/1.0")["config"] if "bgp" in key]
    for member in cluster:
        member.lxc("config", "set", f"core.bgp_address={member.host if member.index != 2 else ':179'}",
                   f"core.bgp_routerid={member.host}")
    assert not any(os.path.exists(f"{member.dir}/bgp") for member in cluster), "nothing runs without an ASN"
    cluster[1].covey("config", "set", f"core.bgp_asn={CLUSTER_ASN}")


def create_bridge(cluster):
    """Only node2 names its next hops."""
    hops = {"bgp.ipv4.nexthop": "192.0.2.2", "bgp.ipv6.nexthop": "2001:db8::2"}
    for member in cluster:
        cluster[1].rest.post(f"/1.0/networks?target={member.name}",
                             {"name": "br0", "config": hops if member.index == 2 else {}})
    cluster[1].rest.post("/1.0/networks", {"name": "br0", "config": PEER | {
        "ipv4.address": "10.20.0.1/24", "ipv4.nat": "true", "ipv6.address": "fd20::1/64"}})


def on_bridge(*prefixes):
    def routes_of(member):
        ipv4, ipv6 = ("192.0.2.2", "2001:db8::2") if member.index == 2 else (member.host, own6(member))
        return {prefix: ipv6 if ":" in prefix else ipv4 for prefix in ("fd20::/64", *prefixes)}
    return routes_of


def check_network_keys(cluster):
    rest = cluster[1].rest
    before = rest.get(BRIDGE)["config"]
    again = {"bgp.peers.again.address": OUTSIDE, "bgp.peers.again.asn": str(ROUTER_ASN)}
    for keys, text in (
            ({"bgp.peers.top.password": 'hidden"; neighbor 1.1.1.1; #'}, "cannot contain double quotes"),
            ({"bgp.peers.top.password": "hidden\n"}, "control characters"),
            ({"bgp.peers.top.password": "hidden" * 14}, "at most 80 bytes"),
            ({"bgp.peers.top.password": "hidden" * 1000}, "bgp.peers.top.password"),
            ({"bgp.peers.top.address": "fe80::1"}, "link-local"), ({"bgp.peers.top.address": "224.0.0.1"}, "unicast"),
            ({"bgp.peers.top.asn": "0"}, "bgp.peers.top.asn"), ({"bgp.peers.top.holdtime": "1"}, "holdtime"),
            ({"bgp.peers.top.colour": "red"}, "Invalid option"),
            (again | {"bgp.peers.again.password": "hidden"}, f'Peer "{OUTSIDE}" already used but with a different pas'),
            (again | {"bgp.peers.again.asn": "1"}, "already used but with differing ASN")):
        error = refused(400, text, rest.patch, BRIDGE, {"config": keys})
        assert "hidden" not in error.text, error.text
    assert rest.get(BRIDGE)["config"] == before


def check_bridge(cluster, router):
    rest = cluster[1].rest
    router.expect_all(cluster, on_bridge())
    sessions = [router.connection(member) for member in cluster]
    for address in (LISTEN, LISTEN6, "10.20.0.200"):  # The last one is behind NAT.
        cluster[2].lxc("network", "forward", "create", "br0", address)
    cluster[1].lxc("network", "forward", "create", "br0", "198.51.100.3", "--target", "node3")
    rest.patch(BRIDGE, {"config": {"ipv4.nat.address": "198.51.100.9"}})
    shared = (f"{LISTEN}/32", f"{LISTEN6}/128", "198.51.100.9/32")
    router.expect_all(cluster.members[:-1], on_bridge(*shared))
    router.expect_all([cluster[3]], on_bridge(*shared, "198.51.100.3/32"))
    plan = cluster[3].rest.get("/internal/testing/bgp")
    assert plan["peers"] == [{"address": OUTSIDE, "asn": ROUTER_ASN, "holdtime": 180}], plan
    assert {"prefix": "198.51.100.3/32", "nexthop": "", "owner": f"{BRIDGE}/forwards/198.51.100.3"} in plan["prefixes"]

    for address in (LISTEN, LISTEN6, "198.51.100.3"):
        rest.delete(f"{BRIDGE}/forwards/{address}")
    rest.patch(BRIDGE, {"config": {"ipv4.nat": "false", "ipv4.nat.address": ""}})
    router.expect_all(cluster, on_bridge("10.20.0.0/24", "10.20.0.200/32"))

    rest.patch(BRIDGE, {"config": {"bgp.peers.six.address": OUTSIDE6, "bgp.peers.six.asn": str(ROUTER_ASN),
                                   "ipv4.nat": "true", "ipv4.nat.address": "198.51.100.9"}})
    for member in cluster:
        router.expect(f"{member.name}_v6", on_bridge("198.51.100.9/32")(member))
    listeners = {line.split()[3] for line in cluster[1].shell("ss", "-Htln", "sport", "179").splitlines()}
    assert listeners == {f"{cluster[1].host}:179", f"[{own6(cluster[1])}]:179"}, listeners
    rest.patch(BRIDGE, {"config": {"bgp.peers.six.address": "", "ipv4.nat.address": ""}})
    router.expect(f"{cluster[1].name}_v6", {})
    router.expect_all(cluster, on_bridge())
    assert [router.connection(member) for member in cluster] == sessions, "no change has reset a session"


def check_instances(cluster, router):
    """A forward on an overlay and the external routes of a NIC are announced where the instance runs."""
    rest = cluster[1].rest
    cluster.create_overlay(PEER | {"ipv4.address": "10.99.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
    refused(400, f"differing ASN (1 vs {ROUTER_ASN})", rest.patch, f"/1.0/networks/{NAME}",
            {"config": {"bgp.peers.top.asn": "1"}})
    rest.post("/1.0/profiles", {"name": "routed", "devices": {"eth1": {
        "type": "nic", "network": "br0", "ipv4.routes.external": "203.0.113.0/28",
        "ipv6.routes.external": "2001:db8:2::/64"}}})
    cluster.create("c1", cluster[1], profiles=["default", "routed"])
    rest.post(f"/1.0/networks/{NAME}/forwards", {"listen_address": LISTEN, "ports": [
        {"protocol": "tcp", "listen_port": "80", "target_address": cluster.leases("c1")[0]}]})

    def running_on(holder):
        def routes_of(member):
            if member is not holder:
                return on_bridge()(member)
            return on_bridge("203.0.113.0/28", "2001:db8:2::/64")(member) | {f"{LISTEN}/32": member.host}
        return routes_of

    assert [one["prefix"] for one in rest.get("/internal/testing/bgp")["prefixes"]] == ["fd20::/64"]
    rest.put("/1.0/instances/c1/state", {"action": "start"})
    router.expect_all(cluster, running_on(cluster[1]))
    cluster.stop("c1")
    router.expect_all(cluster, running_on(None))
    cluster[1].lxc("move", "c1", "--target", "node2")
    rest.put("/1.0/instances/c1/state", {"action": "start"})
    router.expect_all(cluster, running_on(cluster[2]))
    rest.patch("/1.0/instances/c1", {"devices": {
        "eth1": rest.get("/1.0/profiles/routed")["devices"]["eth1"] | {"attached": "false"}}})
    router.expect_all([cluster[2]], lambda member: on_bridge()(member) | {f"{LISTEN}/32": member.host})
    cluster[1].lxc("delete", "-f", "c1")
    router.expect_all(cluster, running_on(None))
    rest.delete(f"/1.0/networks/{NAME}/forwards/{LISTEN}")


def check_failures(cluster, router):
    """The session outlives the leader's daemon, which catches up. A BIRD that dies is replaced."""
    former = cluster.leader()
    pid, session = bird_pid(former), router.connection(former)
    former.kill()
    cluster.asked().rest.post(f"{BRIDGE}/forwards", {"listen_address": LISTEN})
    router.expect_all(cluster.running(), on_bridge(f"{LISTEN}/32"))
    router.expect_all([former], on_bridge())
    former.start()
    router.expect_all([former], on_bridge(f"{LISTEN}/32"))
    assert (bird_pid(former), router.connection(former)) == (pid, session)

    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: bird_pid(former) not in (None, pid), SECONDS, "another BIRD")
    former.rest.post(f"{BRIDGE}/forwards", {"listen_address": LISTEN6})
    router.expect_all(cluster, on_bridge(f"{LISTEN}/32", f"{LISTEN6}/128"))

    def warnings():
        return [one["last_message"] for one in former.rest.get("/1.0/warnings?recursion=1")
                if "BGP" in one["type"] and one["status"] != "resolved"]
    hide_bird(former)
    former.rest.delete(f"{BRIDGE}/forwards/{LISTEN6}")
    assert "bird2" in wait_until(warnings, SECONDS, "the warning")[0]
    in_mounts_of(former, "umount", shutil.which("bird"))
    router.expect_all(cluster, on_bridge(f"{LISTEN}/32"))
    wait_until(lambda: not warnings(), SECONDS, "the warning to be resolved")


def check_ends(cluster, router):
    """Unsetting a key and shutting down withdraw the routes. A member restores them without the cluster."""
    configure(cluster[3], routerid="")
    assert not os.path.exists(f"{cluster[3].dir}/bgp")
    router.expect("node3", {})
    cluster[1].expected_down = True
    cluster[1].admin("shutdown")
    router.expect("node1", {})
    wait_until(lambda: not cluster[1].alive(), SECONDS, "the end of node1")
    power_off(cluster[2])
    cluster[3].kill()
    cluster[1].start(wait=False)
    router.expect_all([cluster[1]], on_bridge(f"{LISTEN}/32"))


@test(seconds=400, cost="costly")
def bgp_with_a_second_router():
    cluster = OverlayCluster(3)
    router = Router(cluster)
    check_server_keys(cluster)
    create_bridge(cluster)
    check_network_keys(cluster)
    check_bridge(cluster, router)
    config = f"{cluster[1].dir}/bgp/bird.conf"
    assert os.stat(config).st_mode & 0o027 == 0, "others cannot read the passwords"
    check_instances(cluster, router)
    if not cluster.single:
        check_failures(cluster, router)
        check_ends(cluster, router)
    for member in cluster:
        assert "secret}" not in member.log_tail(1 << 20) and "hidden" not in member.log_tail(1 << 20)


main()
