"""The rows in OVN's northbound database, read with ovn-nbctl, while leaders die and OVN is away. No packets flow."""
import contextlib
import json
import pathlib

from background import wait_for_background
from harness import RestError, main, needs_covey, refused, test, wait_until
from host_cluster import HostCluster
from overlay_cluster import SECONDS
from ovn_lab import UPLINK, UPLINK_KEYS, Central, OvnCluster
from self_signed import self_signed

TABLES = ("Logical_Router", "Logical_Router_Port", "Logical_Router_Static_Route", "Logical_Router_Policy", "NAT",
          "Logical_Switch", "Logical_Switch_Port", "DHCP_Options", "DNS", "Port_Group", "ACL", "Address_Set",
          "Load_Balancer", "Load_Balancer_Health_Check", "HA_Chassis_Group", "HA_Chassis")
WARNING = "OVN"
WITH_ACL = {"security.acls": "web"}


def snapshot(central):
    """All rows by table and UUID, without the columns that ovn-northd writes."""
    commands = [word for table in TABLES for word in ("--", "list", table)]
    found = {}
    for table, line in zip(TABLES, central.nbctl("--format=json", *commands).splitlines(), strict=True):
        listing = json.loads(line)
        for values in listing["data"]:
            row = dict(zip(listing["headings"], values))
            row.pop("up", None)
            found[table, row.pop("_uuid")[1]] = row
    return found


def config(number):
    return {"ipv4.address": f"10.{number}.0.1/24", "ipv4.nat": "true", "ipv6.address": f"fd{number}::1/64",
            "ipv6.nat": "true", "bridge.mtu": "1442"}


def add_instance(cluster, name, network, **nic):
    devices = {"root": {"type": "disk", "path": "/", "pool": "default"},
               "eth0": {"type": "nic", "network": network} | nic}
    cluster.asked().rest.post(f"/1.0/instances?target={cluster.asked().name}",
                              {"name": name, "source": {"type": "none"}, "devices": devices})


def names(central):
    return sorted(name for row in central.rows("DNS") for name in row["records"] if name.endswith(".lxd"))


def wait_for_names(central, expected):
    wait_until(lambda: names(central) == sorted(f"{name}.lxd" for name in expected), SECONDS, f"the names {expected}")


def expect_names(cluster, expected):
    """The names are right as soon as the reconciler has completed what the last request asked of it."""
    wait_for_background(cluster.leader(), "ovn")
    assert names(cluster.central) == sorted(f"{name}.lxd" for name in expected), names(cluster.central)


def ovn_warnings(cluster):
    return [one for one in cluster.asked().rest.get("/1.0/warnings?recursion=1")
            if WARNING in one["type"] and one["status"] != "resolved"]


def add_foreign_rows(central):
    """Rows of an administrator, and of another cluster that has the same network IDs."""
    central.nbctl("ls-add", "theirs", "--", "lsp-add", "theirs", "their-port", "--", "lr-add", "their-router",
                  "--", "create", "Address_Set", "name=their_set", "external_ids:covey-cluster=another",
                  "external_ids:covey-network=2", "external_ids:covey-key=routes_ip4")


def check_changes(cluster):
    """A change touches only its own rows, and leaves what others have added to ours."""
    central, rest = cluster.central, cluster.asked().rest
    cluster.create_network("first", config(11))
    assert len(central.rows("Logical_Router")) == 2, "the rows exist when the creation returns"
    switch = next(row["name"] for row in central.rows("Logical_Switch") if row["name"].endswith("-ls-int"))
    central.nbctl("lsp-add", switch, "guest")
    add_instance(cluster, "c1", "first")
    expect_names(cluster, ["c1"])
    before = snapshot(central)
    cluster.create_network("second", config(12))
    assert snapshot(central).items() >= before.items()

    rest.post("/1.0/network-acls", {"name": "web", "ingress": [{"action": "allow", "source": "@internal"}]})
    for name in ("c2", "c3"):
        add_instance(cluster, name, "first", **{"security.acls": "web"})
    expect_names(cluster, ["c1", "c2", "c3"])
    assert [len(row["ports"]) for row in central.rows("Port_Group")] == [2, 2, 2], "the ACL and two defaults"
    cluster.asked().lxc("config", "device", "unset", "c3", "eth0", "security.acls")
    assert all(isinstance(row["ports"], str) for row in central.rows("Port_Group")), "one port is left in each"
    rest.post("/1.0/instances/c3", {"name": "renamed"})
    expect_names(cluster, ["c1", "c2", "renamed"])
    rest.patch("/1.0/networks/first", {"config": {"ipv6.dhcp.stateful": "true", "ipv4.dhcp": "false"}})
    assert ["dhcpv6_stateless" in row["options"] for row in central.rows("DHCP_Options", 'cidr="fd11::/64"')] == [False]
    assert not central.rows("DHCP_Options", "cidr=10.11.0.0/24")
    rest.patch("/1.0/networks/first", {"config": {"ipv4.dhcp": "true"}})
    rest.patch("/1.0/networks/UPLINK", {"config": {"dns.nameservers": "192.0.2.53"}})
    assert [row["options"].get("dns_server") for row in central.rows("DHCP_Options") if "." in row["cidr"]] \
        == ["{192.0.2.53}"] * 2
    for network, peer in (("first", "second"), ("second", "first")):
        rest.post(f"/1.0/networks/{network}/peers", {"name": peer, "target_network": peer})
    rest.post("/1.0/networks/first/forwards",
              {"listen_address": "203.0.113.5", "config": {"target_address": "10.11.0.9"}})
    assert central.rows("Logical_Switch_Port", "name=guest")


def check_new_leader_repairs(cluster):
    """It restores what was damaged, and changes nothing else."""
    central = cluster.central
    before = snapshot(central)
    nat = central.rows("NAT", "logical_ip=10.12.0.0/24")[0]
    central.nbctl("set", "NAT", nat["_uuid"], "external_ip=198.51.100.200", "--", "destroy", "DNS",
                  central.rows("DNS")[0]["_uuid"])
    owner = nat["external_ids"]["covey-cluster"]
    central.nbctl("create", "DHCP_Options", "cidr=10.9.0.0/24", f"external_ids:covey-cluster={owner}",
                  "external_ids:covey-network=999")
    leader = cluster.leader()
    leader.kill()
    wait_for_names(central, ["c1", "c2", "renamed"])
    wait_until(lambda: central.rows("NAT", "logical_ip=10.12.0.0/24") == [nat] and
               not central.rows("DHCP_Options", "cidr=10.9.0.0/24"), SECONDS, "the repair")
    after = snapshot(central)
    assert len(after) == len(before)
    changed = [(table, row) for (table, _), row in after.items() if row not in before.values()]
    assert {table for table, _ in changed} <= {"Address_Set", "Logical_Switch"}, changed
    leader.start()
    cluster.wait_online(SECONDS)


def crash_leader(cluster, point, request):
    leader = cluster.leader()
    asked = next(member for member in cluster if member is not leader)
    leader.crash_at(point)
    with contextlib.suppress(RestError):
        request(asked.rest)
    leader.revive()
    cluster.wait_online(SECONDS)


def check_crashes(cluster):
    """Whatever became of the request, OVN has exactly the networks of the database."""
    central = cluster.central
    before = snapshot(central).keys()
    network = {"name": "third", "type": "ovn", "config": config(13)}
    for point in ("ovn-before-transaction", "ovn-after-transaction"):
        crash_leader(cluster, point, lambda rest: rest.post("/1.0/networks", network))
        assert "/1.0/networks/third" in cluster.asked().rest.get("/1.0/networks"), "it was committed before the crash"
        wait_until(lambda: len(central.rows("NAT", "logical_ip=10.13.0.0/24")) == 1, SECONDS, "the third network")
        crash_leader(cluster, point, lambda rest: rest.delete("/1.0/networks/third"))
        wait_until(lambda: snapshot(central).keys() == before, SECONDS, "the rows from before")


def nic_in_first(options=None):
    return {"devices": {"eth0": {"type": "nic", "network": "first"} | (options or {})}}


def check_unapplied_changes(cluster):
    """OVN is away, so a request that changes a NIC, an ACL or the uplink says that it is not in effect."""
    def not_in_effect(call, path, body):
        refused(503, "The change was stored, but is not in effect yet", call, path, body)
    rest = cluster.asked().rest
    rest.post("/1.0/profiles", {"name": "web"} | nic_in_first())
    rest.post("/1.0/instances", {"name": "heir", "source": {"type": "none"}, "profiles": ["default", "web"]})
    tight = nic_in_first(WITH_ACL)
    not_in_effect(rest.patch, "/1.0/instances/c1", tight)
    late = rest.get("/1.0/instances/late")
    not_in_effect(rest.put, "/1.0/instances/late", late | {"devices": late["devices"] | tight["devices"]})
    not_in_effect(rest.patch, "/1.0/profiles/web", tight)
    not_in_effect(rest.put, "/1.0/network-acls/web", {"ingress": [{"action": "drop", "source": "192.0.2.66"}]})
    not_in_effect(rest.patch, "/1.0/networks/UPLINK", {"config": {"dns.nameservers": "192.0.2.54"}})
    for path in ("/1.0/instances/c1", "/1.0/profiles/web"):
        rest.patch(path, {"config": {"user.note": "needs no OVN"}, "devices": {"unused": {"type": "none"}}})
    rest.patch("/1.0/instances/c2", {"devices": {"eth0": {"type": "none"}}})  # The removal of a NIC succeeds.


def check_repeated_changes(cluster):
    """The leader dies between the commit and OVN. Its successor answers the request when OVN has the change."""
    def ports():
        return len(cluster.central.rows("Port_Group", f"name={group}")[0]["ports"])
    group = next(row["name"] for row in cluster.central.rows("Port_Group") if "_acl" in row["name"])
    assert ports() == 3, "the changes from the outage"
    seen = []
    for path, body in (("profiles/web", nic_in_first()), ("networks/first", {"config": WITH_ACL}),
                       ("instances/c2", nic_in_first())):
        def change(rest, path=path, body=body):
            rest.patch(f"/1.0/{path}", body)
            seen.append(ports())
        crash_leader(cluster, "ovn-before-transaction", change)
    assert seen == [2, 3, 4], seen


def check_outage(cluster):
    central, rest = cluster.central, cluster.asked().rest
    central.kill("nb")
    refused(503, "ovn-central", cluster.create_network, "third", config(13))
    rest.delete("/1.0/instances/renamed")
    add_instance(cluster, "late", "first")
    rest.delete("/1.0/networks/first/peers/second")
    rest.delete("/1.0/networks/second/peers/first")
    rest.delete("/1.0/networks/second")
    check_unapplied_changes(cluster)
    assert "nb.sock" in wait_until(lambda: ovn_warnings(cluster), SECONDS, "a warning")[0]["last_message"]
    central.start("nb")
    wait_for_names(central, ["c1", "heir", "late"])
    wait_until(lambda: not ovn_warnings(cluster), SECONDS, "the warning to be resolved")
    assert len(central.rows("Logical_Router")) == 2 and len(central.rows("Logical_Router_Port")) == 2


@test(400, cost="costly")
def ovn_northbound():
    needs_covey("it knows covey's rows")
    cluster = OvnCluster(3, without=(1, 2, 3))
    central = cluster.central
    add_foreign_rows(central)
    foreign = snapshot(central)
    cluster.create_uplink()
    check_changes(cluster)
    check_new_leader_repairs(cluster)
    check_crashes(cluster)
    check_outage(cluster)
    check_repeated_changes(cluster)

    # The next leader removes the rows of the last network, although the database has no OVN network any more.
    cluster.asked().lxc("delete", "c1", "c2", "heir", "late")
    cluster.asked().rest.delete("/1.0/profiles/web")
    expect_names(cluster, [])
    crash_leader(cluster, "ovn-before-transaction", lambda rest: rest.delete("/1.0/networks/first"))
    wait_until(lambda: snapshot(central) == foreign, SECONDS, "only the foreign rows")
    wait_until(lambda: all(one["status"] == "resolved" for one in cluster.asked().rest.get("/1.0/warnings?recursion=1")
                           if one["type"] == "Network unavailable"), SECONDS, "the members' warnings to be resolved")


@test(240, cost="long")
def ovn_many_networks():
    """Comparing many networks does not make ovsdb-server scan its tables for each of them."""
    count = 140
    member, central = HostCluster(1, formed=False)[1], Central(options=["-vjsonrpc:file:dbg"])
    rest = member.rest
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": central.northbound}})
    rest.post("/1.0/networks", {"name": UPLINK, "type": "physical", "config": UPLINK_KEYS | {"parent": "eth0"}})
    rest.post("/1.0/networks", {"name": "net", "type": "ovn", "config": config(11)})
    member.admin("sql", "global", f"WITH n(i) AS (SELECT 101 UNION ALL SELECT i + 1 FROM n WHERE i < 99 + {count})"
                 " INSERT INTO networks (id, project_id, name, type, state) SELECT i, project_id, name || i, type,"
                 " state FROM n, networks WHERE name = 'net'")
    member.admin("sql", "global", "INSERT INTO networks_config (network_id, key, value)"
                 " SELECT n.id, key, iif(key GLOB 'volatile.*', '198.51.100.' || n.id, value)"
                 " FROM networks AS n, networks_config WHERE n.id > 100 AND key <> 'volatile.network.ipv6.address'"
                 " AND network_id = (SELECT id FROM networks WHERE name = 'net')")

    with open(f"{central.dir}/nb.log", encoding="utf-8") as log:
        def assert_few_scans():
            scans = sum('"op":"select"' in line and '["external_ids","includes"' in line for line in log)
            assert 0 < scans < count / 2, scans

        def await_rows(table, *conditions):
            wait_until(lambda: len(central.rows(table, *conditions)) == count, SECONDS, f"all rows of {table}", 0.5)
        member.restart()
        await_rows("Logical_Router")
        assert_few_scans()

        rest.patch(f"/1.0/networks/{UPLINK}", {"config": {"dns.nameservers": "192.0.2.53"}})
        assert len(central.rows("DHCP_Options", 'options:dns_server="{192.0.2.53}"')) == count
        assert_few_scans()

        member.stop()
        central.nbctl(*(word for row in central.rows("NAT", "logical_ip=10.11.0.0/24")
                        for word in ("--", "set", "NAT", row["_uuid"], "logical_ip=10.99.0.0/24")))
        member.start()
        await_rows("NAT", "logical_ip=10.11.0.0/24")
        assert_few_scans()
    assert len(central.rows("NAT")) == 2 * count


@test(120)
def ovn_northbound_over_tls():
    """Both sides verify each other, with the certificates in the server's keys. The network has a NAT address."""
    member = HostCluster(1, formed=False)[1]
    rest, server, client = member.rest, self_signed("server"), self_signed("client")
    central = Central(launcher=member.inside, options=[
        "--remote=pssl:6641:127.0.0.1", "-p", f"{server}.key", "-c", f"{server}.crt", "-C", f"{client}.crt"])
    rest.post("/1.0/networks", {"name": UPLINK, "type": "physical",
                                "config": UPLINK_KEYS | {"parent": "eth0", "ovn.ingress_mode": "routed"}})

    def create(authority, identity):
        files = {"ca_cert": f"{authority}.crt", "client_cert": f"{identity}.crt", "client_key": f"{identity}.key"}
        rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": "ssl:127.0.0.1:6641"} | {
            f"network.ovn.{key}": pathlib.Path(path).read_text(encoding="ascii") for key, path in files.items()}})
        rest.post("/1.0/networks",
                  {"name": "net", "type": "ovn", "config": config(11) | {"ipv4.nat.address": "203.0.113.7"}})
    refused(503, "certificate", create, client, client)
    refused(503, "northbound database is not available", create, server, server)
    create(server, client)
    assert [row["external_ip"] for row in central.rows("NAT", "logical_ip=10.11.0.0/24")] == ["203.0.113.7"]
    assert "PRIVATE KEY" not in member.log_tail(10 ** 6)


if __name__ == "__main__":
    main()
