"""The API of OVN networks: uplinks, external subnets, NICs, ACLs, projects and restricted clients. Only OVN's databases
run, so no packets flow and every network names its MTU."""
from background import wait_for_background
from harness import certificate_body, client_certificate, main, refused, test, wait_until
from host_cluster import HostCluster
from namespaces import inside
from ovn_lab import Central

SECONDS = 60
ROOT = {"type": "disk", "path": "/", "pool": "default"}
UPLINK = {"ipv4.gateway": "198.51.100.1/24", "ipv4.ovn.ranges": "198.51.100.1-198.51.100.20",
          "ipv4.routes": "203.0.113.0/24", "ipv6.gateway": "2001:db8:100::1/64"}
BRIDGE = {"ipv4.address": "10.99.0.1/24", "ipv6.address": "none"}
PLAIN = {"network": "up", "bridge.mtu": "1442", "ipv4.address": "10.50.0.1/24", "ipv4.nat": "true",
         "ipv6.address": "none"}
ROUTER, ROUTER6 = "volatile.network.ipv4.address", "volatile.network.ipv6.address"
OVERLAP = "overlaps with another OVN network or NIC"
MISSING = "Network not found"


def url(path, project):
    return f"/1.0/{path}" + ("" if project == "default" else f"?project={project}")


def create(rest, name, config=None, project="default"):
    """Creates an OVN network and returns its configuration. An empty value removes a key of PLAIN."""
    rest.post(url("networks", project), {"name": name, "type": "ovn", "config": PLAIN | (config or {})})
    return rest.get(url(f"networks/{name}", project))["config"]


def change(rest, path, config, project="default"):
    rest.patch(url(path, project), {"config": config})


def create_on_hosts(cluster, name, kind, config, local=None):
    for member in cluster:
        cluster[1].rest.post(f"/1.0/networks?target={member.name}", {"name": name, "type": kind, "config": local or {}})
    cluster[1].rest.post("/1.0/networks", {"name": name, "type": kind, "config": config})


def devices(network, nic=None):
    return {"root": ROOT, "eth0": {"type": "nic", "network": network} | (nic or {})}


def add_instance(rest, name, network, nic=None, project="default"):
    rest.post(url("instances", project), {"name": name, "source": {"type": "none"}, "devices": devices(network, nic)})


def leases(rest, network, project="default"):
    return {(one["hostname"], one["type"]): one["address"]
            for one in rest.get(url(f"networks/{network}/leases", project)) if ":" not in one["address"]}


def managed(rest, query=""):
    networks = rest.get(f"/1.0/networks?recursion=1{query}")
    return [(one.get("project"), one["name"]) for one in networks if one["managed"]]


def check_creation(cluster, central):
    rest = cluster[2].rest
    refused(400, "No allowed uplink networks in project", create, rest, "net", {"network": ""})
    create_on_hosts(cluster, "up", "physical", UPLINK, {"parent": "eth0"})
    refused((400, 500, 503), "northbound", create, rest, "net")
    assert managed(rest) == [(None, "up")], "a network that OVN cannot have leaves nothing"
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": central.northbound}})
    refused((400, 500, 503), "Open vSwitch", create, rest, "net", {"bridge.mtu": ""})

    name = "a-name-of-more-than-15-characters"
    config = create(rest, name, {"network": "", "ipv4.address": "", "ipv4.nat": "", "ipv6.address": ""})
    assert (config["network"], config[ROUTER], config["ipv4.nat"]) == ("up", "198.51.100.2", "true"), config
    assert config[ROUTER6].startswith("2001:db8:100:0:") and config["ipv6.address"].endswith("::1/64"), config
    shown = rest.get(f"/1.0/networks/{name}")
    assert (shown["type"], shown["status"], shown["locations"]) == ("ovn", "Created", ["node1", "node2"]), shown
    state = rest.get(f"/1.0/networks/{name}/state")
    assert (state["mtu"], state["ovn"], len(state["addresses"])) == (1442, {"chassis": ""}, 2), state
    assert len(central.rows("Logical_Router")) == 1
    assert leases(rest, "up") == {(f"default-{name}.uplink", "uplink"): "198.51.100.2"}
    assert rest.get("/1.0/networks/up")["used_by"] == [f"/1.0/networks/{name}"]
    refused(400, "in use", rest.delete, "/1.0/networks/up")
    rest.put(f"/1.0/networks/{name}", {"config": PLAIN | {"network": ""}})
    assert rest.get(f"/1.0/networks/{name}")["config"][ROUTER] == "198.51.100.2"
    refused(409, "already exists", create, rest, name)

    create_on_hosts(cluster, "br0", "bridge", BRIDGE)
    for config, text in (({"network": ""}, 'Option "network" is required'),
                         ({"network": "nope"}, '"nope" is not one of the allowed uplink networks in project'),
                         ({"network": "br0"}, 'Missing required "ipv4.ovn.ranges" config key on uplink network'),
                         ({"ipv4.nat": ""}, "Uplink network doesn't contain \"10.50.0.0/24\" in its routes"),
                         ({"ipv4.nat.address": "203.0.113.1"}, 'when uplink ovn.ingress_mode is not "routed"'),
                         ({"ipv4.address": "198.51.100.129/25"}, 'overlaps with that of uplink "up"'),
                         ({"ipv6.address": "fd50::1/48"}, "IPv6 subnet must be at least a /64"),
                         ({ROUTER: "198.51.100.2"}, OVERLAP),
                         ({ROUTER: "192.0.2.1"}, "must be in the subnet of uplink"),
                         ({"bridge.hwaddr": state["hwaddr"]}, "already used"),
                         ({"raw.dnsmasq": "x"}, "Invalid option")):
        refused(400, text, create, rest, "net", config)
    refused(400, "does not support member specific config", rest.post, "/1.0/networks?target=node1",
            {"name": "net", "type": "ovn"})

    ranges = {"ipv4.ovn.ranges": "10.99.0.10-10.99.0.10"}
    refused(400, "must be used in conjunction with non-overlapping", change, rest, "networks/br0", ranges)
    change(rest, "networks/br0", ranges | {"ipv4.dhcp.ranges": "10.99.0.100-10.99.0.200"})
    change(rest, f"networks/{name}", {"network": "br0"})
    config = rest.get(f"/1.0/networks/{name}")["config"]
    assert config[ROUTER] == "10.99.0.10" and ROUTER6 not in config, config
    refused(400, "No free IPs available", create, rest, "net", {"network": "br0"})
    change(rest, "networks/br0", {"ipv4.ovn.ranges": "10.99.0.201-10.99.0.209",
                                  "ipv4.dhcp.ranges": "10.99.0.2-10.99.0.200"})
    assert rest.get(f"/1.0/networks/{name}")["config"][ROUTER] == "10.99.0.201", "the old one is DHCP's now"
    rest.delete(f"/1.0/networks/{name}")
    assert not central.rows("Logical_Router")


def check_external_subnets(rest):
    create(rest, "net")
    create(rest, "open", {"ipv4.address": "203.0.113.1/28", "ipv4.nat": ""})
    refused(400, f'External subnet "203.0.113.0/27" {OVERLAP}', create, rest, "other",
            {"ipv4.address": "203.0.113.1/27", "ipv4.nat": ""})
    forward = {"listen_address": "203.0.113.20", "config": {"target_address": "10.50.0.9"}}
    rest.post("/1.0/networks/net/forwards?target=node2", forward)
    assert rest.get("/1.0/networks/net/forwards/203.0.113.20")["location"] == ""
    refused(409, "already exists", rest.post, "/1.0/networks/net/forwards", forward)
    many = [{"protocol": "tcp", "listen_port": "1-1025", "target_address": "10.50.0.8"}]
    for network, body, text in (("open", {"listen_address": "203.0.113.20"}, OVERLAP),
                                ("net", {"listen_address": "203.0.113.5"}, OVERLAP),
                                ("net", {"listen_address": "192.0.2.1"}, "in its routes"),
                                ("net", {"listen_address": "203.0.113.21", "ports": many}, "at most 1024")):
        refused(400, text, rest.post, f"/1.0/networks/{network}/forwards", body)
    rest.post("/1.0/networks/open/forwards", {"listen_address": "203.0.113.5"})
    refused(400, 'Network forward for "203.0.113.20"', change, rest, "networks/net", {"ipv4.address": "10.51.0.1/24"})
    refused(400, 'Network "net" in project "default": Uplink network doesn\'t contain "203.0.113.20/32"', change, rest,
            "networks/up", {"ipv4.routes": "203.0.113.0/28"})
    rest.delete("/1.0/networks/open/forwards/203.0.113.5")

    change(rest, "networks/up", {"ovn.ingress_mode": "routed", "ipv4.routes.anycast": "true"})
    create(rest, "twin", {"ipv4.address": "203.0.113.1/28", "ipv4.nat": ""})
    refused(400, OVERLAP, change, rest, "networks/up", {"ipv4.routes.anycast": ""})
    for name in ("twin", "open"):
        rest.delete(f"/1.0/networks/{name}")
    change(rest, "networks/up", {"ovn.ingress_mode": "", "ipv4.routes.anycast": ""})


def check_nics(member):
    rest = member.rest
    first = {"ipv4.address": "10.50.0.9", "ipv4.routes.external": "203.0.113.32/28"}
    add_instance(rest, "c1", "net", first)
    for nic, text in (({"ipv4.address": "10.51.0.9"}, 'not within network "net" subnet'),
                      ({"ipv4.address": "10.50.0.9"}, "already defined on another NIC"),
                      ({"ipv6.address": "fd50::9"}, 'Cannot specify "ipv6.address"'),
                      ({"ipv6.routes": "fd51::/64"}, "assigns no address of that family"),
                      ({"ipv4.routes.external": "203.0.113.40/32"}, OVERLAP),
                      ({"ipv4.routes.external": "203.0.113.16/28"}, OVERLAP),
                      ({"ipv4.routes.external": "203.0.113.128/25"}, "is too large"),
                      ({"hwaddr": rest.get("/1.0/networks/net/state")["hwaddr"]}, "router"),
                      ({"limits.max": "1Mbit"}, 'cannot be used with nictype "ovn"'), ({"mtu": "1400"}, '"mtu"'),
                      ({"acceleration": "sriov"}, "not implemented")):
        refused(400, text, add_instance, rest, "c2", "net", nic)
    refused(404, 'ACL "none" does not exist', add_instance, rest, "c2", "net", {"security.acls": "none"})
    refused(404, 'ACL "none" does not exist', add_instance, rest, "c2", "br0", {"security.acls": "none"})
    refused(400, 'cannot be used with nictype "bridged"', add_instance, rest, "c2", "br0", {"acceleration": "none"})

    member.lxc("copy", "c1", "c2")
    member.lxc("config", "device", "unset", "c2", "eth0", "ipv4.address")
    assert {name for name, _ in leases(rest, "net")} == {"net.gw", "c1"}, "the copy still has the route of c1"
    member.lxc("config", "device", "unset", "c2", "eth0", "ipv4.routes.external")
    found = leases(rest, "net")
    assert found["c1", "static"] == "10.50.0.9" and found["c2", "dynamic"].startswith("10.50.0."), found
    assert ("network-forward", "203.0.113.20/32") in {(one["type"], one["addresses"])
                                                      for one in rest.get("/1.0/network-allocations")}
    rest.delete("/1.0/networks/net/forwards/203.0.113.20")
    refused(400, 'Instance "c1"', change, rest, "networks/net", {"ipv4.address": "10.51.0.1/24"})
    refused(400, "in use", rest.delete, "/1.0/networks/net")
    rest.delete("/1.0/instances/c2")


def check_acls(rest):
    def acl(name, **rule):
        return {"name": name, "ingress": [{"action": "allow"} | rule]}

    rest.post("/1.0/network-acls", acl("web", source="web, @internal, @net/peer, 192.0.2.0/24"))
    rest.post("/1.0/network-acls", acl("db", source="web"))
    refused(400, 'Invalid source "none"', rest.post, "/1.0/network-acls", acl("bad", source="none"))
    refused(400, "Named subjects are allowed only", rest.post, "/1.0/network-acls", acl("bad", destination="web"))
    rest.patch("/1.0/instances/c1", {"devices": devices("net", {"security.acls": "web"})})
    rest.post("/1.0/profiles", {"name": "web", "devices": devices("net", {"security.acls": "db, web"})})
    change(rest, "networks/net", {"security.acls": "web"})
    assert rest.get("/1.0/network-acls/web")["used_by"] == [
        "/1.0/instances/c1", "/1.0/network-acls/db", "/1.0/networks/net", "/1.0/profiles/web"]
    refused(400, "in use", rest.delete, "/1.0/network-acls/db")

    refused(400, "only addresses as subjects", change, rest, "networks/br0", {"security.acls": "web"})
    rest.post("/1.0/network-acls", acl("plain", source="192.0.2.1"))
    change(rest, "networks/br0", {"security.acls": "plain"})
    refused(400, "only addresses as subjects", rest.put, "/1.0/network-acls/plain", acl("plain", source="@external"))
    rest.post("/1.0/projects", {"name": "shared"})
    assert len(rest.get("/1.0/network-acls?project=shared")) == 3, "without features.networks, those of default apply"


def add_tenant(member, name):
    member.rest.post("/1.0/projects", {"name": name, "config": {
        "features.networks": "yes", "limits.networks": "1", "restricted": "true",
        "restricted.networks.subnets": "up:203.0.113.64/26"}})
    key = client_certificate(name)
    member.rest.post("/1.0/certificates", {"type": "client", "name": name, "certificate": certificate_body(key),
                                           "restricted": True, "projects": [name, "shared"]})
    return member.tls(cert=key)


def check_tenants(member):
    """Two tenants and the default project have a network of the same name, with the same subnet and addresses."""
    admin = member.rest
    events = member.events("lifecycle", "&project=red")
    tenants = {name: add_tenant(member, name) for name in ("red", "blue")}
    for project, rest in tenants.items():
        refused(400, "not one of the allowed uplink networks", create, rest, "net", None, project)
        change(admin, f"projects/{project}", {"restricted.networks.uplinks": "up"})
        refused(403, "Only an administrator", create, rest, "net", {"bridge.hwaddr": "00:16:3e:00:00:01"}, project)
        assert create(rest, "net", {"network": ""}, project)["ipv4.address"] == "10.50.0.1/24"
        add_instance(rest, "c1", "net", {"ipv4.address": "10.50.0.9", "ipv4.routes": "10.60.0.0/24"}, project)
        assert rest.get(url("networks/net", project))["used_by"] == [url("instances/c1", project)]
        assert leases(rest, "net", project) == {("net.gw", "gateway"): "10.50.0.1", ("c1", "static"): "10.50.0.9"}
    assert admin.get("/1.0/networks/net")["used_by"] == ["/1.0/profiles/web", "/1.0/instances/c1"]
    events.wait_for(lambda event: (event["metadata"]["action"], event["metadata"]["source"])
                    == ("network-created", "/1.0/networks/net?project=red"), SECONDS)
    events.close()

    red = tenants["red"]
    assert managed(red, "&all-projects=true") == [("red", "net")]
    assert managed(admin, "&all-projects=true") == [("default", "br0"), ("blue", "net"), ("default", "net"),
                                                    ("red", "net"), ("default", "up")]
    assert {one["used_by"] for one in red.get("/1.0/network-allocations?all-projects=true")} == {
        url("networks/net", "red"), url("instances/c1", "red")}
    assert red.get(url("networks/net/state", "red"))["mtu"] == 1442
    assert red.get(url("networks/net", "shared"))["config"] == {}
    refused(400, "Networks limit has been reached for project", create, red, "second", None, "red")
    refused(400, "does not support non-default projects", red.post, url("networks", "red"),
            {"name": "br1", "type": "bridge"})
    refused(400, MISSING, add_instance, red, "c2", "br0", None, "red")
    refused(404, MISSING, red.get, url("networks/up", "red"))
    refused(404, "does not exist", change, red, "networks/net", {"security.acls": "web"}, "red")
    for project in ("blue", "shared", "default"):
        refused(403, "not authorized", create, red, "mine", None, project)
        refused(403, "not authorized", change, red, "networks/net", {"dns.domain": "mine"}, project)
        refused(403, "not authorized", red.delete, url("networks/net", project))
        refused(403, "not authorized", red.post, url("networks/net/forwards", project),
                {"listen_address": "203.0.113.9"})
        refused(403, "not authorized", red.post, url("network-acls", project), {"name": "mine"})
        refused(403, "not authorized", red.get, url("network-acls/web/log", project))

    forwards = url("networks/net/forwards", "red")
    refused(400, "in its restricted uplink subnets", red.post, forwards, {"listen_address": "203.0.113.9"})
    red.post(forwards, {"listen_address": "203.0.113.65"})
    refused(400, OVERLAP, tenants["blue"].post, url("networks/net/forwards", "blue"),
            {"listen_address": "203.0.113.65"})
    refused(400, "restricted uplink subnets", change, admin, "projects/red",
            {"restricted.networks.subnets": "up:203.0.113.96/27"})
    refused(400, "restricted.networks.uplinks", change, admin, "projects/red", {"restricted.networks.uplinks": "br0"})
    for name, other in (("a", "a"), ("b", "a")):
        red.post(url("network-acls", "red"), {"name": name, "egress": [{"action": "allow", "destination": other}]})
    change(red, "networks/net", {"security.acls": "b"}, "red")


def check_moves(member):
    rest = member.rest
    add_instance(rest, "mover", "net")
    add_instance(rest, "bridged", "br0")
    rest.post("/1.0/instances/mover", {"name": "mover", "migration": True, "project": "blue"})
    assert ("mover", "dynamic") in leases(rest, "net", "blue") and ("mover", "dynamic") not in leases(rest, "net")
    refused(400, MISSING, rest.post, "/1.0/instances/bridged",
            {"name": "bridged", "migration": True, "project": "blue"})
    refused(400, MISSING, rest.post, url("instances", "blue"),
            {"name": "copy", "source": {"type": "copy", "source": "bridged", "project": "default"}})


def check_stored_projects(member):
    """Older versions let a project with features.networks use bridges, and gave one without the key its own ACLs."""
    rest = member.rest
    rest.post("/1.0/projects", {"name": "old"})
    rest.put(url("profiles/default", "old"), {"devices": devices("br0")})
    old = "(SELECT id FROM projects WHERE name = 'old')"
    member.admin("sql", "global",
                 f"INSERT INTO networks_acls (project_id, name, content) VALUES ({old}, 'kept', '{{}}')")
    assert rest.get(url("network-acls", "old")) == [url("network-acls/kept", "old")]
    member.admin("sql", "global",
                 f"INSERT INTO projects_config (project_id, key, value) VALUES ({old}, 'features.networks', 'true')")
    rest.post(url("instances", "old"), {"name": "c1", "source": {"type": "none"}})
    assert url("instances/c1", "old") in rest.get("/1.0/networks/br0")["used_by"]
    refused(400, "already use the network", create, rest, "br0", None, "old")


@test(300)
def ovn_api():
    cluster, central = HostCluster(2), Central()
    check_creation(cluster, central)
    member = cluster[2]
    check_external_subnets(member.rest)
    check_nics(member)
    check_acls(member.rest)
    with inside(member):
        check_tenants(member)
    check_moves(member)
    check_stored_projects(member)

    parent = {"entity": "network", "name": "up", "key": "parent", "value": "eth0"}
    cluster.add().join(cluster[1], member_config=[parent])
    assert "node3" in member.rest.get(url("networks/net", "red"))["locations"]
    assert "net" not in cluster[3].interfaces()

    refused(400, "Only empty projects", member.rest.delete, "/1.0/projects/red")
    create(member.rest, "other", {"ipv4.address": "10.52.0.1/24"})
    for network, project, target in (("net", "red", "other"), ("other", "default", "net")):
        member.rest.post(url(f"networks/{network}/peers", project), {
            "name": "peer", "target_network": target, "target_project": "red" if project == "default" else "default"})
    assert member.rest.get("/1.0/networks/other")["used_by"] == [url("networks/net", "red")]
    member.rest.delete("/1.0/projects/red?force=1")
    wait_for_background(cluster.leader(), "ovn")
    assert len(central.rows("Logical_Router")) == 3, "the routers of default and blue"


def check_refusal_by_ovn(member, central):
    """OVN refuses the rows of the next network, because another chassis group has its name."""
    taken = central.rows("HA_Chassis_Group")[0]["name"]
    prefix = taken.rstrip("0123456789")
    central.nbctl("ha-chassis-group-add", f"{prefix}{int(taken[len(prefix):]) + 1}")
    refused((400, 500, 503), 'Failed to create network "refused"', create, member.rest, "refused")
    assert managed(member.rest) == [(None, "net"), (None, "up")]
    assert create(member.rest, "next")[ROUTER] == "198.51.100.3"
    assert len(central.rows("Logical_Router")) == 2


@test(180)
def ovn_api_standalone():
    member, central = HostCluster(1, formed=False)[1], Central()
    rest = member.rest
    member.lxc("storage", "create", "default", "dir")
    member.lxc("config", "set", f"network.ovn.northbound_connection={central.northbound}")
    member.lxc("network", "create", "up", "--type", "physical", "parent=eth0", *map("=".join, UPLINK.items()))
    member.lxc("network", "create", "net", "--type", "ovn", *map("=".join, PLAIN.items()))
    check_refusal_by_ovn(member, central)
    refused(409, "already exists", rest.post, "/1.0/networks/next", {"name": "net"})
    refused(400, "in use", rest.post, "/1.0/networks/up", {"name": "up2"})
    member.lxc("network", "rename", "next", "default")
    member.lxc("init", "--empty", "c1", "--storage", "default", "--network", "default")
    assert ("c1", "dynamic") in leases(rest, "default")
    assert "MTU: 1442" in member.lxc("network", "info", "default").stdout

    member.lxc("project", "create", "p", "-c", "features.networks=true")
    create(rest, "hidden", None, "p")
    change(rest, "projects/p", {"restricted": "true", "restricted.networks.uplinks": "up",
                                "restricted.networks.access": "other"})
    assert managed(rest, "&project=p") == []
    refused(403, "Network not allowed in project", create, rest, "third", None, "p")

    member.admin("sql", "global", "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)"
                 " INSERT INTO networks_acls (project_id, name, content)"
                 " SELECT id, 'a' || i, '{}' FROM n, projects WHERE name = 'p'")
    refused(503, "The project already has the maximum", rest.post, url("network-acls", "p"), {"name": "more"})
    member.admin("sql", "global", "DELETE FROM networks_acls")

    central.kill("nb")
    refused((500, 503), "The change was stored", change, rest, "networks/net", {"dns.domain": "later"})
    assert rest.get("/1.0/networks/net")["config"]["dns.domain"] == "later"
    rest.delete("/1.0/projects/p?force=1")
    central.start("nb")
    wait_until(lambda: len(central.rows("Logical_Router")) == 2, SECONDS, "OVN to lose the deleted network")


if __name__ == "__main__":
    main()
