"""Load balancers on an overlay, and targets that name instances, checked with requests through every member."""
import collections
import concurrent.futures
import contextlib
import os
import socket
import threading

import harness
from harness import client_certificate, certificate_body, main, refused, test, wait_until
from namespaces import NETWORK, inside
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS, OverlayCluster, listening

PATH = f"/1.0/networks/{NAME}"
LISTEN, LISTEN6, FORWARD = "198.51.100.1", "fd51::1", "198.51.100.2"
BALANCER = f"{PATH}/load-balancers/{LISTEN}"
FAILOVER = f"{NETWORK}.100"  # a second load balancer with the same backends
FAST_CHECKS = ("healthcheck=true", "healthcheck.interval=1", "healthcheck.timeout=5", "healthcheck.failure_count=1",
               "healthcheck.success_count=2")
# The server listens a second after the instance has its address, and not while /down exists.
SERVICE = """mkdir /www; hostname >/www/index.html
echo '::respawn:/bin/sh -c "until ip -4 addr show eth0 | grep -q inet && [ ! -e /down ]; do sleep 0.1; done; \
sleep 1; exec httpd -f -p 8080 -h /www"' >>/etc/inittab; kill -HUP 1"""


def source_of(member):
    """The address of the outside host that reaches the listen addresses through this member."""
    return f"{NETWORK}.{240 + member.index}"


def route_through_members(cluster):
    for member in cluster.members:
        source, table = source_of(member), member.index
        cluster.outside.run("sh", "-ec", f"ip addr add {source}/24 dev bridge0;"
                            f"ip rule add from {source} table {table};"
                            f"ip route add 198.51.100.0/24 via {member.host} table {table}")
    cluster.outside.run("ip", "route", "add", "198.51.100.0/24", "via", cluster[1].host)


def connect(place, address, source=""):
    client = place.socket(socket.SOCK_STREAM, address, 15)
    try:
        client.bind((source, 0))
        client.connect((address, 80))
    except OSError:
        client.close()
        raise
    return client


def finish(client):
    with client, client.makefile("rb") as reply:
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return reply.read().decode().partition("\r\n\r\n")[2].strip()


def request(cluster, member):
    """The backend that has answered, or the error. Without a member, the request goes to the failover address."""
    address, source = (LISTEN, source_of(member)) if member else (FAILOVER, "")
    try:
        return finish(connect(cluster.outside, address, source)) or "an empty reply"
    except OSError as error:
        return f"{error!r} from {source or OUTSIDE} to {address}"


def served(cluster, members=None):
    return collections.Counter(request(cluster, member) for member in members or cluster for _ in range(4))


@contextlib.contextmanager
def no_request_fails(cluster, members=None, failover=True):
    results, ended = [], threading.Event()

    def run(member):
        while not ended.wait(0.02):
            results.append(request(cluster, member))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(run, member) for member in [*(members or cluster)] + [None] * failover]
        try:
            yield
        finally:
            ended.set()
    for client in clients:
        client.result()
    assert results and set(results) <= {"a", "b"}, collections.Counter(results)


def health(cluster, address=LISTEN):
    state = cluster.asked().rest.get(f"{PATH}/load-balancers/{address}/state")["backend_health"]
    return {name: backend["ports"][0]["status"] for name, backend in state.items()}


def wait_for_health(cluster, first, second):
    wait_until(lambda: health(cluster) == {"first": first, "second": second}, SECONDS, f"{first} and {second} backends")


def wait_for_both(cluster):
    """For load balancers without health checks."""
    for address in (LISTEN, FAILOVER):
        wait_until(lambda: set(health(cluster, address).values()) == {"unknown"}, SECONDS, "both backends to answer")


def balancer(member, command, *arguments):
    return member.covey("network", "load-balancer", *command.split(), NAME, LISTEN, *arguments).stdout


def incus(member, *arguments):
    return member.run(["incus", *arguments], stdin="", env={
        "INCUS_SOCKET": f"{member.dir}/unix.socket", "INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus")}).stdout


def check_creation(cluster, a, b):
    member = cluster[3]
    balancer(member, "create")
    incus(member, "network", "load-balancer", "backend", "add", NAME, LISTEN, "first", "a", "8080")
    incus(member, "network", "load-balancer", "backend", "add", NAME, LISTEN, "second", b.ipv4, "8080")
    balancer(member, "port add", "tcp", "80", "first,second")
    assert [one["target_address"] for one in member.rest.get(BALANCER)["backends"]] == ["a", b.ipv4]
    copy = {key: member.rest.get(BALANCER)[key] for key in ("backends", "ports")} | {"config": {"failover": "true"}}
    refused(400, "is in use by the host", member.rest.post, f"{PATH}/load-balancers",
            copy | {"listen_address": OUTSIDE})
    member.rest.post(f"{PATH}/load-balancers", copy | {"listen_address": FAILOVER})
    wait_until(lambda: all(served(cluster, [one]) == {"a": 2, "b": 2} for one in (*cluster, None)), SECONDS,
               "every member to use both backends in turn")
    wait_for_both(cluster)
    assert {finish(connect(a, LISTEN)) for _ in range(2)} == {"a", "b"}, "a backend reaches itself too"
    member.rest.post(f"{PATH}/load-balancers", {
        "listen_address": LISTEN6, "backends": [{"name": "only", "target_address": "b", "target_port": "8080"}],
        "ports": [{"protocol": "tcp", "listen_port": "80", "target_backend": ["only"]}]})
    wait_until(lambda: finish(connect(a, LISTEN6)) == "b", SECONDS, "a request over IPv6")

    refused(400, "is used by a load balancer", member.rest.post, f"{PATH}/forwards", {"listen_address": LISTEN})
    member.rest.post(f"{PATH}/forwards", {"listen_address": FORWARD})
    for address, text in ((FORWARD, "is used by a forward"), (a.ipv4, "is used by a NIC")):
        refused(400, text, member.rest.post, f"{PATH}/load-balancers", {"listen_address": address})
    refused(400, "is used by a load balancer of another network", member.rest.post, "/1.0/networks",
            {"name": "net1", "config": {"bridge.mode": "overlay", "ipv4.address": "198.51.100.0/31"}})
    refused(400, "drain.timeout", member.rest.patch, BALANCER, {"config": {"drain.timeout": "301"}})
    refused(400, "no instance of that name has an IPv4 address", member.rest.patch, BALANCER,
            {"backends": [{"name": name, "target_address": "typo"} for name in ("first", "second")]})


@contextlib.contextmanager
def unreachable(cluster, name, member):
    """The member's probes of the backend fail."""
    member.shell("nft", "add table ip lost; add chain ip lost out { type filter hook output priority 0; }; "
                 f"add rule ip lost out ip daddr {cluster.leases(name)[0]} tcp dport 8080 reject with tcp reset")
    yield
    member.shell("nft", "delete", "table", "ip", "lost")


def check_planned_stops(cluster):
    """The load balancer has no health checks here."""
    member = cluster[3]

    def wait_for_a(unreachable_from):
        for address in (LISTEN, FAILOVER):
            def is_reached():
                state = member.rest.get(f"{PATH}/load-balancers/{address}/state")["backend_health"]["first"]["ports"][0]
                return state["status"] != "offline" and (state.get("unreachable_from") or []) == unreachable_from
            wait_until(is_reached, SECONDS, f"all members but {unreachable_from} to reach a")
    with no_request_fails(cluster):
        member.covey("move", "b", "--stateless", "--target", "node1")
        member.covey("restart", "a", "b")
        member.covey("restart", "--all")
        wait_for_both(cluster)
    member.covey("config", "set", "cluster.evacuation_parallelism=2")
    member.covey("exec", "b", "--", "sed", "-i", "s/ sleep 1;/ sleep 4;/", "/etc/inittab")
    with unreachable(cluster, "a", cluster[2]):
        with no_request_fails(cluster):
            member.covey("restart", "a")
            wait_for_a(["node2"])
        with no_request_fails(cluster, [cluster[1], member], failover=False):  # They must use a before b stops.
            member.covey("cluster", "evacuate", "node1", "--force")  # has both backends
    wait_for_a([])
    with no_request_fails(cluster):
        member.covey("exec", "b", "--", "sed", "-i", "s/ sleep 4;/ sleep 1;/", "/etc/inittab")
        member.covey("cluster", "restore", "node1", "--force")  # begins with a, while b does not answer yet
        member.covey("cluster", "wait", "--timeout", "50")
        member.covey("move", "b", "--stateless", "--target", "node3")
        wait_for_both(cluster)


def check_interrupted_drains(cluster):
    """A move would wait for a minute, until httpd closes the idle connections."""
    member = cluster[3]
    home = member.rest.get("/1.0/instances/a")["location"]
    body = {"name": "a", "migration": True, "live": False}
    balancer(member, "set", "drain.timeout=300")
    for ending in ("Cancelled", "Success"):
        with connect(cluster.outside, LISTEN, source_of(cluster[2])), \
                connect(cluster.outside, LISTEN, source_of(cluster[2])):
            url = "/1.0/operations/" + member.rest.post("/1.0/instances/a?target=node2", body, wait=False)["id"]
            wait_until(lambda: health(cluster)["first"] == "draining", SECONDS, "the draining")
            if ending == "Cancelled":
                member.rest.delete(url)
            else:
                member.covey("stop", "--force", "a")
            assert member.rest.get(f"{url}/wait?timeout=25")["status"] == ending
        if ending == "Success":
            member.covey("move", "a", "--target", home)
            member.covey("start", "a")
        wait_for_both(cluster)


def check_open_connections(cluster):
    member = cluster[3]
    balancer(member, "set", "drain.timeout=300")
    connections = [connect(cluster.outside, LISTEN, source_of(cluster[2])) for _ in range(2)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        stop = pool.submit(member.covey, "stop", "a")
        wait_until(lambda: served(cluster) == {"b": 12}, SECONDS, "all members to drain the backend")
        assert health(cluster)["first"] == "draining" and not stop.done()
        assert sorted(finish(connection) for connection in connections) == ["a", "b"]
        stop.result()
    assert health(cluster)["first"] == "offline"
    with no_request_fails(cluster):
        wait_until(lambda: os.path.exists(f"{cluster[2].dir}/networks/offline-backends.json"), SECONDS, "saved states")
        cluster[2].restart()
        cluster.wait_online(SECONDS)
        member.covey("start", "a")
        wait_for_both(cluster)
        wait_until(lambda: request(cluster, cluster[2]) == "a", SECONDS, "the started backend")
    balancer(member, "set", "drain.timeout=1")
    with connect(cluster.outside, LISTEN), connect(cluster.outside, LISTEN):
        member.covey("restart", "a")
    balancer(member, "unset", "drain.timeout")


def check_health(cluster):
    member = cluster[3]
    member.rest.post("/1.0/network-acls",
                     {"name": "web", "ingress": [{"action": "allow", "source": f"{NETWORK}.0/24"}]})
    member.rest.patch(PATH, {"config": {"security.acls": "web"}})
    balancer(member, "set", *FAST_CHECKS)
    wait_for_health(cluster, "online", "online")
    member.covey("exec", "b", "--", "sh", "-c", "touch /down; killall httpd")
    wait_for_health(cluster, "online", "offline")
    assert served(cluster) == {"a": 12}
    shown = f"  second ({cluster.leases('b')[0]}):\n    - tcp/8080: offline\n"
    assert shown in balancer(member, "info")
    assert shown in incus(member, "network", "load-balancer", "info", NAME, LISTEN)
    member.covey("exec", "b", "--", "rm", "/down")
    wait_for_health(cluster, "online", "online")
    member.rest.patch(PATH, {"config": {"security.acls": ""}})


def check_degraded(cluster):
    member = cluster[3]
    with unreachable(cluster, "a", cluster[2]):
        wait_for_health(cluster, "degraded", "online")
        assert "degraded (unreachable from node2)" in balancer(member, "info")
        assert served(cluster, [cluster[2]]) == {"b": 4} and served(cluster, [cluster[1]]) == {"a": 2, "b": 2}
    wait_for_health(cluster, "online", "online")


def check_udp(cluster):
    """A flow leaves a backend that is removed, and one whose port has closed."""
    address = "198.51.100.3"
    places = {name: cluster.instance(name) for name in ("a", "b")}
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(listening(place)) for name, place in places.items()}
        client = stack.enter_context(cluster.outside.socket(socket.SOCK_DGRAM, address))
        cluster[1].rest.post(f"{PATH}/load-balancers", {
            "listen_address": address, "config": dict(key.split("=") for key in FAST_CHECKS),
            "backends": [{"name": name, "target_address": name} for name in places],
            "ports": [{"protocol": "udp", "listen_port": str(PORT), "target_backend": list(places)}]})

        def receiver():
            client.sendto(b"?", (address, PORT))
            for name, server in servers.items():
                server.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    while not server.recv(1):  # a probe
                        pass
                    return name
            return None

        def use(*names):
            cluster[1].rest.patch(f"{PATH}/load-balancers/{address}", {
                "ports": [{"protocol": "udp", "listen_port": str(PORT), "target_backend": names}]})
        kept = "b" if wait_until(receiver, SECONDS, "a datagram") == "a" else "a"
        use(kept)
        wait_until(lambda: receiver() == kept, SECONDS, "a datagram at the remaining backend")
        use(*places)
        servers.pop(kept).close()
        wait_until(receiver, SECONDS, "a datagram at the other backend")
    cluster[1].rest.delete(f"{PATH}/load-balancers/{address}")


def check_udp_forward(cluster):
    """Flows follow a change of their port's target, and those of other ports are left alone."""
    a, b, path = cluster.instance("a"), cluster.instance("b"), f"{PATH}/forwards/{FORWARD}"

    def lead(target, port):
        cluster[1].rest.put(path, {"ports": [
            {"protocol": "udp", "listen_port": "53", "target_address": target, "target_port": str(port)},
            {"protocol": "udp", "listen_port": "60,70-71", "target_address": "a", "target_port": f"1-2,{PORT + 2}"}]})

    def arrives(client, port, server):
        client.sendto(b"?", (FORWARD, port))
        server.settimeout(0.2)
        return server.recvfrom(1)[1]
    with cluster.outside.socket(socket.SOCK_DGRAM, FORWARD) as client, listening(a, PORT + 2) as steady:
        client.sendto(b"?", (FORWARD, 53))  # This flow is older than its port.
        lead("a", PORT)
        source = wait_until(lambda: arrives(client, 71, steady), SECONDS, "a datagram for the other port")
        for name, place, port in (("a", a, PORT), ("b", b, PORT), ("b", b, PORT + 1)):
            with listening(place, port) as server:
                lead(name, port)
                wait_until(lambda: arrives(client, 53, server), SECONDS, f"a datagram at port {port} of {name}")
        steady.sendto(b"!", source)
        assert client.recvfrom(1) == (b"!", (FORWARD, 71))


def check_forced_shutdown(cluster):
    balancer(cluster[3], "set", "drain.timeout=300")
    with connect(cluster.outside, LISTEN, source_of(cluster[2])), \
            connect(cluster.outside, LISTEN, source_of(cluster[2])):
        cluster[1].expected_down = True
        cluster[1].admin("shutdown", "--force", "--timeout", "45")  # httpd closes idle connections after 60 s
    assert served(cluster, [cluster[2], cluster[3]]) == {"b": 8}
    cluster[1].stop()


def check_shutdown(cluster):
    others = [cluster[2], cluster[3]]
    balancer(cluster[3], "unset", "healthcheck")
    wait_for_both(cluster)
    with no_request_fails(cluster, others):
        cluster[1].expected_down = True
        cluster[1].admin("shutdown")
        assert served(cluster, others) == {"b": 8}
        cluster[1].stop()
        cluster[1].start()
        wait_until(lambda: all(served(cluster, [one]).keys() == {"a", "b"} for one in others), SECONDS, "both backends")


@test(600, cost="long")
def overlay_balancer_drains_backends():
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    route_through_members(cluster)
    places = [cluster.launch(name, member, config={"cluster.evacuate": "migrate"})
              for name, member in zip("ab", cluster)]
    for name in "ab":
        cluster[1].covey("exec", name, "--", "sh", "-ec", SERVICE)
    check_creation(cluster, *places)
    need_members = (check_planned_stops, check_interrupted_drains, check_degraded, check_shutdown,
                    check_forced_shutdown)
    for check in (check_planned_stops, check_interrupted_drains, check_open_connections, check_health, check_degraded,
                  check_udp, check_udp_forward, check_shutdown, check_forced_shutdown):
        if not cluster.single or check not in need_members:
            check(cluster)
    cluster[3].rest.delete(BALANCER)
    assert not any(f"daddr {LISTEN} " in member.shell("nft", "list", "table", "inet", f"covey_{NAME}")
                   for member in cluster.running())


@test(400, cost="slow")
def overlay_balancer_skips_paused_backend():
    """The kernel accepts the connections of a paused instance, so no probe notices the pause."""
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    route_through_members(cluster)
    places = [cluster.launch(name, member) for name, member in zip("ab", cluster)]
    member = cluster[3]
    for name in "ab":
        member.covey("exec", name, "--", "sh", "-ec", SERVICE)
    check_creation(cluster, *places)

    def wait_for_b_alone():
        wait_until(lambda: health(cluster)["first"] in ("draining", "offline"), SECONDS, "the paused backend")
        wait_until(lambda: served(cluster) == {"b": 12}, SECONDS, "the other backend to get all requests")
    member.covey("pause", "a")
    assert served(cluster) == {"b": 12}
    with no_request_fails(cluster):
        assert "is frozen" in member.covey("stop", "a", check=False).stderr
        wait_until(lambda: "covey resume a" in member.covey("status", "--details", check=False).stdout, SECONDS,
                   "the condition", every=1)
        member.covey("cluster", "wait", "--timeout", "50")
        member.covey("resume", "a")
        wait_for_both(cluster)
    member.covey("pause", "a", "b")
    wait_until(lambda: any(all(f'"covey resume {name}"' in one["fix"] for name in "ab")
                           for one in member.rest.get("/1.0/cluster/problems")), SECONDS, "both commands", every=1)
    member.covey("resume", "b")
    member.covey("move", "a", "--stateless", "--target", member.name)
    wait_for_b_alone()
    cluster[1].restart()  # the leader
    cluster.wait_online(SECONDS)
    wait_for_b_alone()
    member.covey("resume", "a")
    wait_for_both(cluster)


@test(400, cost="slow")
def overlay_balancer_skips_backend_in_a_long_shutdown():
    """Its server answers to the end, and the stop takes longer than the leader's first request to the host."""
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    route_through_members(cluster)
    places = [cluster.launch(name, member) for name, member in zip("ab", cluster)]
    member = cluster[3]
    for name in "ab":
        member.covey("exec", name, "--", "sh", "-ec", SERVICE)
    check_creation(cluster, *places)
    member.covey("exec", "a", "--", "sh", "-ec", "echo '::shutdown:/bin/sleep 70' >>/etc/inittab; kill -HUP 1")
    with no_request_fails(cluster):
        member.covey("restart", "a", seconds=3 * SECONDS)
        wait_for_both(cluster)


@test(300, cost="quick")
def overlay_targets_follow_instances():
    cluster = OverlayCluster(2)
    cluster.create_overlay()
    route_through_members(cluster)
    member, forward = cluster[1], f"{PATH}/forwards/{FORWARD}"

    def target():
        return member.rest.get(forward)["ports"][0]["target_address"]

    def address_in_project():
        return next(one["address"] for one in member.rest.get(f"{PATH}/leases?project=p")
                    if one["hostname"] == "shop" and "." in one["address"])

    def wait_for_rule(address):
        for one in cluster:
            wait_until(lambda: [line.split()[-1] for line in one.shell(
                "nft", "list", "chain", "inet", f"covey_{NAME}", "forward_198_51_100_2").splitlines() if "dnat" in line]
                == ([f"{address}:{PORT}"] if address else []), SECONDS, f"the target {address} on {one.name}")
    web = cluster.launch("web", cluster[1])
    member.lxc("network", "forward", "create", NAME, FORWARD)
    member.lxc("network", "forward", "port", "add", NAME, FORWARD, "tcp", "80", "web", str(PORT))
    member.lxc("network", "forward", "set", NAME, FORWARD, "user.note=stock clients keep the name")
    assert target() == "web" and cluster.outside.reach(web, FORWARD, port=80) == OUTSIDE
    refused(400, 'outside the project "default"', member.rest.patch, forward, {"config": {"target_address": "p/web"}})

    cluster.stop("web")
    member.covey("rename", "web", "shop")
    member.covey("move", "shop", "--target", "node2")
    member.covey("config", "device", "override", "shop", "eth0", "ipv4.address=10.99.0.77")
    assert target() == "shop" and cluster.outside.reach(cluster.start("shop"), FORWARD, port=80)
    cluster.stop("shop")

    member.rest.post("/1.0/projects",
                     {"name": "p", "config": {"features.profiles": "false", "features.images": "false"}})
    member.covey("move", "shop", "--target-project", "p")
    assert target() == "p/shop"
    certificate = client_certificate()
    member.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "restricted": True,
                                           "projects": ["default"], "certificate": certificate_body(certificate)})
    with inside(member):
        assert member.tls(certificate).get(forward)["ports"][0]["target_address"] == "10.99.0.77"

    member.covey("delete", "shop", "--project", "p", "--keep-ports")
    cluster.create("heir", member, devices={"eth0": {"type": "nic", "network": NAME, "ipv4.address": "10.99.0.77"}})
    wait_for_rule(None)
    member.lxc("network", "forward", "set", NAME, FORWARD, "user.note=a name without an instance can stay")
    member.covey("delete", "heir")
    member.rest.post("/1.0/instances?project=p", {"name": "shop", "source": {"type": "none"}})
    wait_for_rule(address_in_project())
    member.rest.patch(PATH, {"config": {"ipv4.address": "10.96.0.1/24"}})
    assert address_in_project().startswith("10.96.0.")
    wait_for_rule(address_in_project())


if __name__ == "__main__":
    main()
