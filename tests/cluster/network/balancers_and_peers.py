"""The API of load balancers and peers, with OVN's northbound database but without packets."""
import json
import os

import harness
from harness import certificate_body, client_certificate, main, refused, test
from namespaces import inside
from ovn_lab import UPLINK, OvnCluster

LISTEN, LISTEN6 = "203.0.113.20", "2001:db8:200::20"
BALANCERS = "/1.0/networks/net/load-balancers"
BALANCER = f"{BALANCERS}/{LISTEN}?project=blue"
WEB = {"name": "web", "target_address": "10.1.0.10"}
HTTP = {"protocol": "tcp", "listen_port": "80", "target_backend": ["web"]}


def tenant(member, project):
    certificate = client_certificate(project)
    member.rest.post("/1.0/certificates", {"type": "client", "name": project, "restricted": True, "projects": [project],
                                           "certificate": certificate_body(certificate)})
    return certificate


def incus(member, *arguments):
    return member.run(["incus", *arguments], stdin="", env={
        "INCUS_SOCKET": f"{member.dir}/unix.socket", "INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus-conf")})


def subnets(number):
    return {"ipv4.address": f"10.{number}.0.1/24", "ipv4.nat": "true", "ipv6.address": f"fd{number:02}::1/64",
            "ipv6.nat": "true"}


def vips(cluster):
    return {vip: targets for row in cluster.central.rows("Load_Balancer") for vip, targets in row["vips"].items()}


def check_balancer_commands(cluster):
    member = cluster[1]

    def covey(*arguments):
        return member.covey("network", "load-balancer", *arguments, "--project", "blue", stdin="").stdout

    def stock(*arguments):
        return incus(member, "network", "load-balancer", *arguments, "--project", "blue").stdout

    assert covey("create", "net", LISTEN, "user.a=1", "--description", "shop") == \
        f"Network load balancer {LISTEN} created\n"
    covey("backend", "add", "net", LISTEN, "one", "10.1.0.10", "8080")
    stock("backend", "add", "net", LISTEN, "two", "10.1.0.11")
    covey("port", "add", "net", LISTEN, "tcp", "80, 81", "one,two")
    stock("port", "add", "net", LISTEN, "udp", "53", "two")
    assert vips(cluster) == {f"{LISTEN}:80": "10.1.0.10:8080,10.1.0.11:80", f"{LISTEN}:53": "10.1.0.11:53",
                             f"{LISTEN}:81": "10.1.0.10:8080,10.1.0.11:81"}, vips(cluster)
    stock("create", "net", "2001:DB8:200:0::20")
    covey("set", "net", LISTEN6, "user.b=2")
    assert stock("get", "net", LISTEN6, "user.b") == covey("get", "net", LISTEN6, "user.b") == "2\n"
    assert covey("list", "net", "-f", "csv").split() == [f"{LISTEN},shop,2,2", f"{LISTEN6},,0,0"]
    assert json.loads(stock("list", "net", "-f", "json")) == member.rest.get(f"{BALANCERS}?recursion=1&project=blue")
    token = ""
    for address in sorted((LISTEN, LISTEN6)):
        page = member.rest.request("GET", f"{BALANCERS}?project=blue&page_size=1&page_token={token}").json
        assert [one["listen_address"] for one in page["metadata"]] == [address], page
        token = page["next_page_token"]
    assert not token

    router = member.rest.get("/1.0/networks/net?project=blue")["config"]
    announced = {one["prefix"]: one["nexthop"] for one in member.rest.get("/internal/testing/bgp")["prefixes"]}
    assert announced == {f"{LISTEN}/32": router["volatile.network.ipv4.address"],
                         f"{LISTEN6}/128": router["volatile.network.ipv6.address"]}, announced
    covey("port", "remove", "net", LISTEN, "--force")
    covey("backend", "remove", "net", LISTEN, "two")
    assert [one["name"] for one in member.rest.get(BALANCER)["backends"]] == ["one"] and vips(cluster) == {}
    covey("delete", "net", LISTEN6)


def check_balancer_refusals(admin, blue):
    blue.put(BALANCER, {"backends": [WEB], "ports": [HTTP]})
    before = blue.get(BALANCER)
    for fields, text in (
            ({"config": {"colour": "red"}}, 'Invalid option "colour"'),
            ({"config": {"healthcheck.interval": "0"}}, 'option "healthcheck.interval": it must be a number from 1'),
            ({"backends": [WEB, WEB]}, 'Duplicate name "web" in backend specification 1'),
            ({"backends": [WEB | {"name": "a b"}]}, "Name cannot contain white space"),
            ({"backends": [WEB | {"target_address": "10.2.0.10"}]}, "is not within the network's subnet"),
            ({"backends": [WEB | {"target_address": "fd01::10"}]}, "same family"),
            ({"backends": [WEB | {"target_port": "http"}]}, "Invalid target_port"),
            ({"backends": [WEB | {"target_port": "1,2"}]}, "Mismatch of listen port(s) and target port(s) count"),
            ({"backends": []}, 'Invalid target backend name "web" in port specification 0'),
            ({"ports": [HTTP | {"protocol": "sctp"}]}, "Invalid port protocol in port specification 0"),
            ({"ports": [HTTP | {"listen_port": ""}]}, "Invalid listen port in port specification 0"),
            ({"ports": [HTTP | {"listen_port": "1-1025"}]}, "at most 1024 listen ports"),
            ({"ports": [HTTP | {"target_backend": []}]}, "Missing target backend"),
            ({"ports": [HTTP, HTTP | {"listen_port": "70-90"}]}, 'Duplicate listen port 80 for protocol "tcp"')):
        refused(400, text, blue.patch, BALANCER, fields)
    refused(400, f'Network load balancer for "{LISTEN}"', blue.patch, "/1.0/networks/net?project=blue",
            {"config": {"ipv4.address": "10.9.0.1/24"}})
    assert blue.get(BALANCER) == before

    create = f"{BALANCERS}?project=blue"
    refused(409, "A load balancer for that listen address already exists", blue.post, create,
            {"listen_address": LISTEN})
    refused(400, "Invalid listen address", blue.post, create, {"listen_address": "shop"})
    refused(400, "in its routes", blue.post, create, {"listen_address": "192.0.2.20"})
    refused((400, 409), "overlaps", admin.post, f"{BALANCERS}?project=red", {"listen_address": LISTEN})
    refused((400, 409), "overlaps", blue.post, "/1.0/networks/net/forwards?project=blue", {"listen_address": LISTEN})
    refused(404, "Network load balancer not found", blue.delete, f"{BALANCERS}/203.0.113.21?project=blue")
    refused(400, 'Network driver "physical" does not support load balancers', admin.get,
            f"/1.0/networks/{UPLINK}/load-balancers")


def check_proxies(admin, blue):
    """The load balancer has the TCP port 80."""
    def create(port):
        admin.post("/1.0/instances", {"name": "proxied", "source": {"type": "none"}, "devices": {
            "web": {"type": "proxy", "listen": f"tcp:{LISTEN}:{port}", "connect": "tcp:127.0.0.1:80"}}})
    refused(400, "is used by a network load balancer", create, 80)
    create(81)
    taken = {"listen_address": LISTEN, "backends": [WEB], "ports": [HTTP | {"listen_port": "80-81"}]}
    refused(400, f'"tcp:{LISTEN}:81" is used by a proxy device', blue.put, BALANCER, taken)
    blue.delete(BALANCER)
    refused(400, "is used by a proxy device", blue.post, f"{BALANCERS}?project=blue", taken)
    admin.delete("/1.0/instances/proxied")
    blue.post(f"{BALANCERS}?project=blue", taken)


def check_etag_and_patch(client, path):
    client.put(path, client.get(path) | {"description": "first", "config": {"user.a": "1", "user.b": "2"}})
    etag = client.request("GET", path).headers["ETag"]
    client.patch(path, {"config": {"user.b": "", "user.c": "3"}}, headers={"If-Match": etag})
    refused(412, "ETag doesn't match", client.put, path, {}, headers={"If-Match": etag})
    now = client.get(path)
    assert (now["description"], now["config"]) == ("first", {"user.a": "1", "user.c": "3"}), now


def peers(project, name="", network="net"):
    return f"/1.0/networks/{network}/peers{'/' if name else ''}{name}?project={project}"


def peer_ports(cluster):
    return [row for row in cluster.central.rows("Logical_Router_Port") if row["peer"]]


def check_peering(cluster, blue, red):
    member = cluster[1]
    for name, project, network in (("to-red", "red", "net"), ("b", "red", "none"), ("c", "none", "net")):
        blue.post(peers("blue"), {"name": name, "target_project": project, "target_network": network})
    assert {one["status"] for one in blue.get(f"{peers('blue')}&recursion=1")} == {"Pending"}
    assert not peer_ports(cluster)
    member.lxc("network", "peer", "delete", "net", "b", "--project", "blue")
    member.covey("network", "peer", "delete", "net", "c", "--project", "blue")
    for code, text, fields in (
            (400, "Target network is required", {"name": "a"}),
            (400, "reserved network subjects", {"name": "internal", "target_network": "other"}),
            (400, "Invalid name", {"name": "a/b", "target_network": "other"}),
            (400, "cannot be its own peer", {"name": "a", "target_network": "net"}),
            (400, 'only "local" peers', {"name": "a", "type": "remote"}),
            (400, 'Invalid option "a"', {"name": "a", "target_network": "other", "config": {"a": "1"}}),
            (409, "A peer for that name already exists", {"name": "to-red", "target_network": "other"}),
            (409, "A peer for that target network", {"name": "a", "target_project": "red", "target_network": "net"})):
        refused(code, text, blue.post, peers("blue"), fields)

    assert member.lxc("network", "peer", "create", "net", "to-blue", "blue/net", "--project", "red").stdout == \
        "Network peer to-blue created\n"
    assert len(peer_ports(cluster)) == 2
    assert member.covey("network", "peer", "list", "net", "--project", "blue", "-f", "csv").stdout == \
        "to-red,,red/net,CREATED\n"
    assert "to-red" in incus(member, "network", "peer", "list", "net", "--project", "blue").stdout
    refused(400, "in use", red.delete, "/1.0/networks/net?project=red")
    refused(400, "overlaps with that of a peer network", red.patch, "/1.0/networks/net?project=red",
            {"config": {"ipv4.address": "10.1.0.129/25"}})

    cluster.create_network("twin", subnets(1), "red")  # It has the subnets of blue's network.
    said = member.covey("network", "peer", "create", "twin", "up", "net", "--project", "red", stdin="").stdout
    assert said.startswith("Network peer up pending"), said
    refused(400, "another peer of a peer network", red.post, peers("red"), {"name": "down", "target_network": "twin"})
    assert red.get(peers("red", "up", "twin"))["status"] == "Pending"
    red.delete("/1.0/networks/twin?project=red")


def check_peer_deletion(cluster, blue, red):
    rule = {"action": "allow", "destination": "@net/to-red"}
    blue.post("/1.0/network-acls?project=blue", {"name": "a", "egress": [rule, rule | {"protocol": "tcp"}]})
    assert blue.get(peers("blue", "to-red"))["used_by"] == ["/1.0/network-acls/a?project=blue"]
    assert cluster[1].covey("network", "acl", "show-log", "a", "--project", "blue").stdout == ""
    refused(400, "Cannot delete a Peer that is in use", blue.delete, peers("blue", "to-red"))
    red.delete(peers("red", "to-blue"))
    assert blue.get(peers("blue", "to-red"))["status"] == "Pending" and not peer_ports(cluster)
    blue.delete("/1.0/network-acls/a?project=blue")
    blue.delete(peers("blue", "to-red"))
    for method, body in (("GET", None), ("PUT", {}), ("DELETE", None)):
        refused(404, "Network peer not found", blue.call, method, peers("blue", "to-red"), body)


def check_other_tenants(cluster, red, guest):
    """`guest` is restricted to a project that uses the default project's networks."""
    for path in (BALANCER, peers("blue")):
        refused(403, "not authorized", red.get, path)
    cluster.create_network("net", subnets(3))
    cluster[1].rest.post(peers("default"), {"name": "a", "target_project": "red", "target_network": "net"})
    shown = guest.get(peers("guest", "a"))
    assert (shown["target_project"], shown["target_network"]) == ("", ""), shown
    refused(403, "", guest.delete, peers("guest", "a"))
    refused(403, "", guest.post, f"{BALANCERS}?project=guest", {"listen_address": "203.0.113.21"})


def check_network_commands(cluster):
    """The client handles an OVN network of a project, whose deletion takes its load balancers and routes along."""
    member = cluster[1]

    def covey(*arguments):
        return member.covey("network", *arguments, "--project", "red", stdin="").stdout

    def announced():
        return {one["prefix"] for one in member.rest.get("/internal/testing/bgp")["prefixes"]} - {f"{LISTEN}/32"}

    covey("create", "open", "--type", "ovn", f"network={UPLINK}", "ipv4.address=203.0.113.65/28", "ipv6.address=none")
    covey("load-balancer", "create", "open", "203.0.113.30")
    assert announced() == {"203.0.113.64/28", "203.0.113.30/32"}, announced()
    assert "OVN:\n  Chassis:" in covey("info", "open")
    covey("attach-profile", "open", "default", "eth0")
    assert member.rest.get("/1.0/profiles/default?project=red")["devices"]["eth0"] == {"type": "nic", "network": "open"}
    covey("detach-profile", "open", "default")
    covey("delete", "open")
    assert announced() == set()


def check_project_share(cluster):
    """The load balancers of all networks of a project count against its limit, and those of other projects do not."""
    member = cluster[1]
    cluster.create_network("full", subnets(4), "red")
    member.admin("sql", "global", "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 999)"
                 " INSERT INTO networks_load_balancers (network_id, listen_address, content)"
                 " SELECT id, '2001:db8:200:1::' || i, '{}' FROM n, networks WHERE name LIKE 'full%'")
    member.rest.post(f"{BALANCERS}?project=red", {"listen_address": "203.0.113.40"})
    another = {"listen_address": "203.0.113.41"}
    refused(503, "The project already has the maximum of 1000 load balancers", member.rest.post,
            f"{BALANCERS}?project=red", another)
    member.rest.post(f"{BALANCERS}?project=blue", another)


@test(seconds=240)
def balancers_and_peers():
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.create_uplink()
    for number, project in enumerate(("blue", "red"), 1):
        member.rest.post("/1.0/projects", {"name": project, "config": {"features.networks": "true"}})
        cluster.create_network("net", subnets(number), project)
    member.rest.post("/1.0/projects", {"name": "guest"})
    events = member.events("lifecycle", "&project=blue")
    check_balancer_commands(cluster)
    certificates = [tenant(member, project) for project in ("blue", "red", "guest")]
    with inside(member):
        blue, red, guest = (member.tls(cert=certificate) for certificate in certificates)
        check_balancer_refusals(member.rest, blue)
        check_proxies(member.rest, blue)
        check_etag_and_patch(blue, BALANCER)
        check_peering(cluster, blue, red)
        check_etag_and_patch(blue, peers("blue", "to-red"))
        check_peer_deletion(cluster, blue, red)
        check_other_tenants(cluster, red, guest)
    check_network_commands(cluster)
    check_project_share(cluster)
    for kind, source in (("load-balancer", f"{BALANCERS}/{LISTEN6}?project=blue"), ("peer", peers("blue", "to-red"))):
        for action in ("created", "updated", "deleted"):
            wanted = (f"network-{kind}-{action}", source)
            events.wait_for(lambda event, wanted=wanted: (event["metadata"]["action"],
                                                          event["metadata"]["source"]) == wanted, 60, wanted)


main()
