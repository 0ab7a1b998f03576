"""OVN networks with real packets between three hosts."""
import concurrent.futures
import json
import os
import socket

import harness
from harness import main, needs_covey, test, wait_until
from oci_images import application_file
from overlay_cluster import PORT, SECONDS, listening
from ovn_lab import OUTSIDE, OvnCluster, expect, ping

BLUE = {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "fd50::1/64", "ipv6.nat": "true"}
GREEN = {"ipv4.address": "10.60.0.1/24", "ipv4.nat": "true", "ipv6.address": "2001:db8:200:1::1/64"}  # IPv6 without NAT
FORWARD, BALANCER, EXTERNAL = "203.0.113.5", "203.0.113.6", "203.0.113.33"


def incus(cluster, *arguments):
    asked = cluster.asked()
    environment = {"INCUS_DIR": asked.dir, "INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus")}
    return asked.run(["incus", *arguments], stdin="", env=environment).stdout


def resolve(place, *question):
    """OVN answers for the DNS server that DHCP names, but not queries with EDNS."""
    command = ["dig", "+short", "+noedns", "+tries=1", "+time=1", f"@{OUTSIDE}", *question]
    return place.run("sh", "-c", '"$@" || :', "sh", *command).split()


def expect_answer(place, expected, *question):
    wait_until(lambda: resolve(place, *question) == [expected], SECONDS, f"{expected} as the answer to {question}")


def learn_ipv6(place):
    place.ipv6 = wait_until(lambda: [one for one in place.addresses() if ":" in one], SECONDS, "an IPv6 address")[0]


def check_application(cluster, two):
    """It has no DHCP client, and its addresses and resolver exist before its program starts."""
    asked, script = cluster.asked(), "ip addr; ip route; cat /etc/resolv.conf; echo ready; exec sleep 1000"
    asked.covey("image", "import", application_file(["sh", "-c", script]), "--alias", "application")
    asked.covey("launch", "application", "app", "-n", "blue", "--target", cluster[1].name)
    log = wait_until(lambda: "ready" in (text := asked.covey("console", "app", "--show-log").stdout) and text, SECONDS)
    for part in ("inet 10.50.0.", "inet6 fd50:", "default via 10.50.0.1", f"nameserver {OUTSIDE}", "search lxd"):
        assert part in log, (part, log)
    cluster.instance("app").reach(two)
    asked.covey("delete", "--force", "app")


def check_basics(cluster, router, one, two):
    leases = cluster.asked().rest.get("/1.0/networks/blue/leases")
    learn_ipv6(one)
    learn_ipv6(two)
    assert {one.ipv4, one.ipv6} == {lease["address"] for lease in leases if lease["hostname"] == "one"}, leases
    assert one.link("eth0")["mtu"] == 1442
    assert one.reach(two, size=20000) == one.ipv4
    expect(one, two, one.ipv6, two.ipv6)
    for place in (one, two):
        expect(place, cluster.outside, router["volatile.network.ipv4.address"])
    expect(one, cluster.outside, router["volatile.network.ipv6.address"], cluster.outside.ipv6)
    expect_answer(one, two.ipv4, "two.lxd")
    expect_answer(one, two.ipv6, "TWO.lxd", "AAAA")
    expect_answer(two, "one.lxd.", "-x", one.ipv4)


def check_port_security_and_routes(cluster, router, one, two):
    """A NIC can use only its own addresses and those that are routed to it."""
    def source_seen(address, target=two, seconds=1):
        with target.socket(socket.SOCK_DGRAM, address, seconds) as server, \
                one.socket(socket.SOCK_DGRAM, address) as client:
            server.bind(("0.0.0.0", PORT))
            client.bind((address, 0))
            client.sendto(b"x", (target.ipv4, PORT))
            try:
                return server.recvfrom(1)[1][0]
            except TimeoutError:
                return None
    for address in ("10.70.0.9", EXTERNAL):
        one.run("ip", "addr", "add", f"{address}/32", "dev", "lo")
    assert source_seen(one.ipv4, seconds=SECONDS) == one.ipv4 and source_seen("10.70.0.9") is None
    cluster.asked().lxc("config", "device", "set", "one", "eth0", "ipv4.routes=10.70.0.0/24",
                        "ipv4.routes.external=203.0.113.32/30")
    one = cluster.instance("one")
    wait_until(lambda: source_seen("10.70.0.9") == "10.70.0.9", SECONDS, "a packet from a routed address")
    expect(two, one, two.ipv4, "10.70.0.9")
    expect(cluster.outside, one, OUTSIDE, EXTERNAL)
    wait_until(lambda: source_seen("10.70.0.9", cluster.outside) == router["volatile.network.ipv4.address"], SECONDS,
               "NAT of a routed address")


def check_forward_and_balancer(cluster, one, two):
    lxc = cluster.asked().lxc
    lxc("network", "forward", "create", "blue", FORWARD, f"target_address={one.ipv4}")
    lxc("network", "forward", "port", "add", "blue", FORWARD, "tcp", "80,90-91", two.ipv4, f"{PORT}")
    expect(cluster.outside, two, OUTSIDE, FORWARD, port=91)
    expect(cluster.outside, one, OUTSIDE, FORWARD)
    expect(one, two, one.ipv4, FORWARD, port=80)

    incus(cluster, "network", "load-balancer", "create", "blue", BALANCER)
    for name, target in (("one", "one"), ("two", two.ipv4)):
        incus(cluster, "network", "load-balancer", "backend", "add", "blue", BALANCER, name, target, "8080")
    incus(cluster, "network", "load-balancer", "port", "add", "blue", BALANCER, "tcp", "80", "one,two")
    with one.socket(socket.SOCK_STREAM, one.ipv4) as server:
        server.bind(("0.0.0.0", 8080))
        server.listen(4096)

        def is_served():
            with cluster.outside.socket(socket.SOCK_STREAM, BALANCER, 2) as client:
                try:
                    client.connect((BALANCER, 80))
                except ConnectionRefusedError:  # by two
                    return False
            return True
        wait_until(is_served, SECONDS, "a connection to the first backend")
        wait_until(lambda: not is_served(), SECONDS, "a connection to the second backend")
        incus(cluster, "network", "load-balancer", "set", "blue", BALANCER, "healthcheck=true",
              "healthcheck.interval=1", "healthcheck.timeout=3", "healthcheck.failure_count=1",
              "healthcheck.success_count=1")
        wait_until(lambda: {row["ip"]: row["status"] for row in cluster.central.southbound_rows("Service_Monitor")}
                   == {one.ipv4: "online", two.ipv4: "offline"}, SECONDS, "the results of the health checks", every=0.5)
        wait_until(lambda: all(is_served() for _ in range(20)), SECONDS, "connections only to the healthy backend")
        shown = incus(cluster, "network", "load-balancer", "info", "blue", BALANCER)
        for name, place, status in (("one", one, "online"), ("two", two, "offline")):
            assert f"  {name} ({place.ipv4}):\n    - tcp/8080: {status}\n" in shown, shown
        incus(cluster, "network", "load-balancer", "delete", "blue", BALANCER)


def check_udp_forward(cluster, one, two):
    """An established flow follows a change of the target."""
    path = "/1.0/networks/blue/forwards/203.0.113.7"
    cluster.asked().rest.post("/1.0/networks/blue/forwards", {"listen_address": "203.0.113.7"})
    with cluster.outside.socket(socket.SOCK_DGRAM, OUTSIDE) as client:
        def arrives(server):
            client.sendto(b"?", ("203.0.113.7", PORT))
            server.settimeout(0.2)
            return server.recv(1)
        for target in (one, two):
            cluster.asked().rest.put(path, {"ports": [
                {"protocol": "udp", "listen_port": str(PORT), "target_address": target.ipv4}]})
            cluster.settle()
            with listening(target) as server:
                wait_until(lambda: arrives(server), SECONDS, f"a datagram at {target.ipv4}")
    cluster.asked().rest.delete(path)


def check_draining(cluster, balancer, address_of_one):
    """The load balancer has no health checks. The member of `web` is not the gateway, and shuts down last."""
    asked, path = cluster.asked(), f"/1.0/networks/blue/load-balancers/{balancer}"
    host = cluster[2 if asked.rest.get("/1.0/networks/blue/state")["ovn"]["chassis"] == cluster[3].name else 3]

    def start_server(name):
        asked.covey("exec", name, "--", "sh", "-ec",
                    f"mkdir -p /www; echo {name} >/www/index.html; httpd -p 8080 -h /www")

    def connect():
        client = cluster.outside.socket(socket.SOCK_STREAM, balancer)
        client.connect((balancer, 80))
        return client

    def finish(client):
        with client, client.makefile("rb") as reply:
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return reply.read().decode().split()[-1]

    def served():
        return {finish(connect()) for _ in range(16)}

    def status():
        return asked.rest.get(f"{path}/state")["backend_health"]["web"]["ports"][0]["status"]

    def drain(*command, member=asked):
        wait_until(lambda: served() == {"one", "web"}, SECONDS, "both backends")
        clients = [connect() for _ in range(24)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            stop = pool.submit(member.covey, *command)
            wait_until(lambda: status() == "draining" and served() == {"one"}, SECONDS, "the draining")
            assert not stop.done() and {finish(client) for client in clients} == {"one", "web"}
            stop.result()
        assert status() == "offline" and served() == {"one"}
    cluster.launch("web", host, "blue")
    for name in ("one", "web"):
        start_server(name)
    asked.rest.post("/1.0/networks/blue/load-balancers", {
        "listen_address": balancer, "config": {"drain.timeout": "300"},
        "backends": [{"name": name, "target_address": target, "target_port": "8080"}
                     for name, target in (("one", address_of_one), ("web", "web"))],
        "ports": [{"protocol": "tcp", "listen_port": "80", "target_backend": ["one", "web"]}]})
    cluster.settle()
    drain("restart", "web")
    start_server("web")
    host.expected_down = True
    drain("admin", "shutdown", member=host)
    host.stop()
    host.start()
    cluster.wait_online(SECONDS)
    asked.rest.delete(path)
    wait_until(lambda: asked.covey("delete", "--force", "web", check=False).returncode == 0, SECONDS,
               "the deletion, beside the automatic start")


def check_peers(cluster, one, far):
    lxc = cluster.asked().lxc
    lxc("network", "peer", "create", "blue", "togreen", "green")
    assert one.attempt(far, seconds=1) is None, "one side alone connects nothing"
    lxc("network", "peer", "create", "green", "toblue", "blue")
    expect(one, far, one.ipv4)
    expect(far, one, far.ipv4, "10.70.0.9")
    learn_ipv6(far)
    expect(far, one, far.ipv6, one.ipv6)
    expect(cluster.outside, far, cluster.outside.ipv6, far.ipv6)


def check_acls(cluster, one, two, far):
    lxc = cluster.asked().lxc

    def rule(acl, direction, *fields):
        lxc("network", "acl", "rule", "add", acl, direction, *fields)

    def to_port(port):
        return {"port": port, "target_port": port}
    for name in ("clients", "site"):
        lxc("network", "acl", "create", name)
    rule("clients", "egress", "action=allow")
    rule("site", "ingress", "action=allow", "source=clients", "protocol=tcp", "destination_port=81", "state=logged",
         'description=" || 1 || "')
    rule("site", "ingress", "action=allow", "source=@internal", "protocol=tcp", "destination_port=82-84,86")
    rule("site", "ingress", "action=drop", "source=10.50.0.2-10.50.0.254", "protocol=tcp", "destination_port=83")
    rule("site", "ingress", "action=allow", "source=@blue/togreen", "protocol=tcp", "destination_port=87")
    rule("site", "ingress", "action=allow", "source=@external", "protocol=tcp", f"destination_port={PORT}")
    rule("site", "egress", "action=allow", "destination=clients,192.0.2.0/24", "protocol=tcp", "destination_port=88")
    lxc("config", "device", "set", "two", "eth0", "security.acls=site")
    expect(one, two, "rejected", **to_port(81))
    lxc("config", "device", "set", "one", "eth0", "security.acls=clients", "security.acls.default.ingress.action=allow")
    expect(one, two, one.ipv4, **to_port(81))
    expect(one, two, one.ipv6, two.ipv6, **to_port(81))
    for source, target, port, outcome in (
            (one, two, 82, one.ipv4), (one, two, 86, one.ipv4), (one, two, 83, None),
            (one, two, 85, "rejected"),  # although the sender may send everything
            (far, two, 87, far.ipv4), (one, two, 87, "rejected"), (far, two, 82, "rejected"),
            (two, one, 88, two.ipv4), (two, one, 89, "rejected"), (two, cluster.outside, 88, "rejected")):
        expect(source, target, outcome, **to_port(port))
    expect(cluster.outside, two, OUTSIDE, FORWARD, port=80)
    expect(one, two, one.ipv4, FORWARD, port=80)
    assert two.lease() == two.ipv4
    expect_answer(two, one.ipv4, "one.lxd")
    ping(two, "10.50.0.1")
    entries = wait_until(lambda: lxc("network", "acl", "show-log", "site").stdout.splitlines(), SECONDS, "the log")
    assert {(entry["src"], entry["dst_port"], entry["action"]) for entry in map(json.loads, entries)} \
        <= {(one.ipv4, "81", "allow"), (one.ipv6, "81", "allow")}, entries

    lxc("config", "device", "set", "two", "eth0", "security.acls.default.egress.action=allow")
    expect(two, one, two.ipv4, **to_port(89))
    lxc("config", "device", "unset", "two", "eth0", "security.acls")
    expect(one, two, one.ipv4, **to_port(85))
    lxc("network", "peer", "delete", "green", "toblue")
    expect(one, far, None)


def check_move(cluster, router, one, two):
    lxc = cluster.asked().lxc
    lxc("stop", "-f", "two")
    lxc("move", "two", "moved", "--target", cluster[3].name)
    lxc("start", "moved")
    moved = cluster.instance("moved")
    assert moved.ipv4 == two.ipv4
    expect(one, moved, one.ipv4)
    expect(moved, cluster.outside, router["volatile.network.ipv4.address"])
    expect_answer(one, two.ipv4, "moved.lxd")
    assert two.ipv4 not in resolve(one, "two.lxd")
    lxc("delete", "-f", "moved")


def gateway(cluster, project):
    return cluster.asked().rest.get(f"/1.0/networks/net/state?project={project}")["ovn"]["chassis"]


def check_tenants(cluster):
    """Two projects with one subnet reach the outside and not each other, also after their gateway has died."""
    rest, routers, places = cluster.asked().rest, {}, {}
    for project in ("red", "gold"):
        rest.post("/1.0/projects", {"name": project, "config": {
            "features.networks": "true", "features.images": "false", "features.profiles": "false"}})
        routers[project] = cluster.create_network("net", BLUE, project)["volatile.network.ipv4.address"]
    first = wait_until(lambda: gateway(cluster, "red"), SECONDS, "a gateway")
    victim, *others = sorted(cluster, key=lambda member: member.name != first)
    for project, member, address in (("red", others[0], "10.50.0.10"), ("gold", others[1], "10.50.0.11")):
        places[project] = cluster.launch("c1", member, "net", project, {"ipv4.address": address})

    def assert_separate():
        for project, place in places.items():
            expect(place, cluster.outside, routers[project])
        assert places["red"].attempt(places["gold"], seconds=1) is None
        assert places["gold"].attempt(places["red"], seconds=1) is None
    assert_separate()
    victim.kill()
    victim.chassis.kill()
    survivors = [member.name for member in others]
    wait_until(lambda: gateway(cluster, "red") in survivors and gateway(cluster, "gold") in survivors, SECONDS,
               "other gateways")
    assert_separate()

    # The role moves the gateways to its only holder.
    cluster.asked().lxc("cluster", "role", "add", others[1].name, "ovn-chassis")
    wait_until(lambda: {gateway(cluster, project) for project in places} == {others[1].name}, SECONDS,
               "the role's holder")
    assert_separate()


def assert_all_flows_parse(cluster):
    """OVN only logs a match or an action that it cannot parse."""
    for programs, name in [(cluster.central, "northd"), *((member.chassis, "ovn-controller") for member in cluster)]:
        with open(f"{programs.dir}/{name}.log", encoding="utf-8") as log:
            assert not [line for line in log if "error parsing" in line or "Syntax error" in line or "|bad " in line]


@test(600, cost="slow")
def ovn_packets():
    needs_covey("LXD needs the kernel's datapath")
    cluster = OvnCluster(3)
    cluster.create_uplink()
    cluster.import_image()
    cluster[2].lxc("network", "create", "blue", "--type=ovn", *(f"{key}={value}" for key, value in BLUE.items()),
                   "dns.search=lxd,example.org")
    incus(cluster, "network", "create", "green", "--type=ovn", *(f"{key}={value}" for key, value in GREEN.items()))
    router = cluster[1].rest.get("/1.0/networks/blue")["config"]
    one, two = cluster.launch("one", cluster[1], "blue"), cluster.launch("two", cluster[2], "blue")
    far = cluster.launch("far", cluster[3], "green")
    check_basics(cluster, router, one, two)
    check_application(cluster, two)
    check_port_security_and_routes(cluster, router, one, two)
    check_forward_and_balancer(cluster, one, two)
    check_udp_forward(cluster, one, two)
    check_peers(cluster, one, far)
    check_acls(cluster, one, two, far)
    check_move(cluster, router, one, two)
    cluster.asked().lxc("delete", "-f", "far")
    if not cluster.single:
        check_draining(cluster, BALANCER, one.ipv4)
        cluster.asked().lxc("delete", "-f", "one")
        check_tenants(cluster)
    assert_all_flows_parse(cluster)


@test(400, cost="long")
def ovn_draining_with_ipv6():
    needs_covey("LXD does not drain backends")
    cluster = OvnCluster(3)
    cluster.create_uplink()
    cluster.import_image()
    cluster.create_network("blue", BLUE)
    one = cluster.launch("one", cluster[1], "blue")
    learn_ipv6(one)
    check_draining(cluster, "2001:db8:200:2::6", one.ipv6)


if __name__ == "__main__":
    main()
