"""A stored name never comes to mean another object. This tests the claims of suites/stored-names."""
import pathlib
import sqlite3

from crashes import allow_crashes, crash_during
from exact_copies import sql
from grants import holder
from harness import HostPath, Member, main, needs_covey, refused, test, wait_until
from host_cluster import HostCluster
from namespaces import inside
from ovn_lab import UPLINK, OvnCluster
from replicated import fails, problems

SUBNET = "ipv4.address=10.98.0.1/24 ipv6.address=none"
NETWORK = ["network delete br0", "network rename br0 br1"]
ACL = ["network acl delete web", "network acl rename web other"]
VOLUME = ["storage volume delete default data", "storage volume rename default data other"]
ZONES = {"forward": "shop.test", "reverse.ipv4": "0.98.10.in-addr.arpa", "reverse.ipv6": "8.9.d.f.ip6.arpa"}


def device(options: str, commands: list[str]) -> list[tuple[str, str, list[str]]]:
    return [(f"{owner} add {name} one {options}", f"{owner} remove {name} one", commands)
            for owner, name in (("config device", "c1"), ("profile device", "spare"))]


def key(owner: str, setting: str, commands: list[str]) -> list[tuple[str, str, list[str]]]:
    return [(f"{owner.format('set')} {setting}", f"{owner.format('unset')} {setting.partition('=')[0]}", commands)]


def zone(kind: str) -> list[tuple[str, str, list[str]]]:
    return key("network {} br0", f"dns.zone.{kind}={ZONES[kind]}", [f"network zone delete {ZONES[kind]}"])


# For each holder of a name: the command that stores it, the one that removes it, and those that are refused meanwhile.
IN_USE = {
    "disk:pool": [("profile device add spare root disk path=/ pool=second", "profile device remove spare root",
                   ["storage delete second"])],
    "nic:network": device("nic network=br0", NETWORK),
    "nic:parent": device("nic nictype=macvlan parent=br0", NETWORK),
    "nic:security.acls": device("nic network=br0 security.acls=web", ACL),
    "networks:parent": [("network create on-top --type macvlan parent=br0", "network delete on-top", NETWORK)],
    "networks:security.acls": key("network {} br0", "security.acls=web", ACL),
    "networks:dns.zone.forward": zone("forward"),
    "networks:dns.zone.reverse.ipv4": zone("reverse.ipv4"),
    "networks:dns.zone.reverse.ipv6": zone("reverse.ipv6"),
    "server:storage.backups_volume": key("config {}", "storage.backups_volume=default/data", VOLUME),
    "server:storage.images_volume": key("config {}", "storage.images_volume=default/data", VOLUME),
    "networks_acls.content": [("network acl rule add db ingress action=allow source=web",
                               "network acl rule remove db ingress source=web", ACL)],
}


def run(member: Member, *lines: str) -> None:
    for line in lines:
        member.covey(*line.split(), stdin="")


def project_key(member: Member, project: str, entry: str) -> str | None:
    return member.rest.get(f"/1.0/projects/{project}")["config"].get(entry.removeprefix("projects:"))


def standalone() -> Member:
    """A cluster cannot rename a network."""
    member = HostCluster(1, formed=False)[1]
    run(member, "storage create default dir", "storage create second dir", f"network create br0 {SUBNET}")
    return member


@test(240)
def named_objects_stay_while_in_use() -> None:
    member = standalone()
    run(member, "init --empty c1 -s default", "profile create spare", "storage volume create default data",
        "network acl create web", "network acl create db", *(f"network zone create {name}" for name in ZONES.values()))
    for entry, uses in IN_USE.items():
        for store, remove, commands in uses:
            run(member, store)
            for command in commands:
                result = member.covey(*command.split(), check=False)
                assert result.returncode != 0 and " use" in result.stderr, (entry, result)
            run(member, remove)
    run(member, NETWORK[0], ACL[0], VOLUME[0], "storage delete second")


@test(240)
def grants_end_with_their_objects() -> None:
    member = standalone()
    access, uplinks = "projects:restricted.networks.access", "projects:restricted.networks.uplinks"
    subnets, limit = "projects:restricted.networks.subnets", "limits.disk.pool.second"
    for name, networks in (("one", "br0"), ("two", "br00, br0")):
        member.rest.post("/1.0/projects", {"name": name, "config": {
            "restricted": "true", "restricted.networks.access": networks, "restricted.networks.uplinks": networks,
            "restricted.networks.subnets": "br0:192.0.2.0/25,br0:2001:db8::/64", limit: "0"}})

    def lists(project: str) -> list[str | None]:
        return [project_key(member, project, entry) for entry in (access, uplinks, subnets)]
    run(member, "network rename br0 br1")
    assert lists("two") == ["br00,br1", "br00,br1", "br1:192.0.2.0/25,br1:2001:db8::/64"], lists("two")
    run(member, "init --empty c1 -s default -n br1 --project one", "delete c1 --project one", "network delete br1",
        f"network create br1 {SUBNET}")
    assert lists("one") == ["deleted/br1", "deleted/br1", "deleted/br1:2001:db8::/64"], lists("one")
    assert lists("two")[:2] == ["br00", "br00"], lists("two")
    for project in ("one", "two"):
        assert member.rest.get(f"/1.0/networks?project={project}") == []
    member.rest.put("/1.0/projects/one", member.rest.get("/1.0/projects/one"))

    run(member, "storage delete second")
    assert project_key(member, "one", limit) is None  # projects:limits.disk.pool.*

    run(member, f"config set core.https_address={member.address}",
        "config trust add --name alice --restricted --projects one,two", "project rename one first",
        "project delete two")
    assert sql(member, "SELECT tokens.request ->> 'projects' FROM tokens") == [['["first"]']]

    # What the upgrade has found without an object is reported.
    run(member, "project set first restricted.networks.access=br1,missing/lab")
    member.stop()
    member.start()
    wait_until(lambda: "missing/lab" in str(problems(member, "stored-value")), 60, "the report of the grant")


@test(240)
def grants_end_with_their_cluster_groups() -> None:
    member = HostCluster(1)[1]
    groups = "projects:restricted.cluster.groups"

    def home() -> str | None:
        return member.rest.get("/1.0/instances/c1")["config"].get("volatile.cluster.group")  # profiles:volatile.*
    run(member, "cluster group create fast", "cluster group add node1 fast", "init --empty c1 --target @fast",
        "project create team -c restricted=true -c restricted.cluster.groups=fast", "cluster group rename fast ssd")
    assert (project_key(member, "team", groups), home()) == ("ssd", "ssd")
    run(member, "cluster group remove node1 ssd", "cluster group delete ssd", "cluster group create ssd",
        "cluster group add node1 ssd")
    assert home() is None
    fails(member, "restricted.cluster.groups", "init", "--empty", "c2", "-s", "default", "--project", "team")


@test(240)
def peers_and_uplinks_reach_no_namesake() -> None:
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.create_uplink()

    def create(project: str, number: int) -> None:
        member.rest.post(f"/1.0/networks?project={project}", {"name": "net", "type": "ovn", "config": {
            "network": UPLINK, "ipv4.address": f"10.{number}.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}})

    def peer(project: str, other: str) -> None:
        member.rest.post(f"/1.0/networks/net/peers?project={project}",
                         {"name": "peer", "target_project": other, "target_network": "net"})

    def status(project: str) -> str:
        return member.rest.get(f"/1.0/networks/net/peers/peer?project={project}")["status"]
    for number, project in enumerate(("blue", "red"), 1):
        run(member, f"project create {project} -c features.networks=true -c restricted.networks.access=net")
        create(project, number)
    fails(member, "in use", "network", "delete", UPLINK)  # networks:network

    def check_replacement(*commands: str) -> None:
        peer("blue", "red")
        run(member, *commands)
        create("red", 2)
        assert status("blue") == "Pending"  # it learns nothing about the other project yet
        peer("red", "blue")
        assert (status("blue"), status("red")) == ("Errored", "Pending")
        run(member, "network peer delete net peer --project blue")
        peer("blue", "red")
        assert (status("blue"), status("red")) == ("Created", "Created")
        run(member, "network peer delete net peer --project blue", "network peer delete net peer --project red")
    check_replacement("network delete net --project red")  # networks_peers.target_network_name
    run(member, "network delete net --project red")  # networks_peers.target_network_project
    check_replacement("project delete red", "project create red -c features.networks=true")

    peer("blue", "red")
    run(member, "network acl create web --project blue",
        "network acl rule add web ingress action=allow source=@net/peer --project blue")
    fails(member, 'an ACL names its peer "peer"', "network", "delete", "net", "--project", "blue")
    run(member, "network acl delete web --project blue", "network delete net --project blue")
    assert project_key(member, "blue", "restricted.networks.access") == "net"  # it may create that network again


@test(240)
def tenants_leave_former_dns_names_alone() -> None:
    """Only OVN networks share their names between projects."""
    needs_covey("LXD gives a name to whoever asks first")
    cluster = OvnCluster(1)
    member = cluster[1]
    cluster.create_uplink()
    run(member, *(f"network create {name} --type ovn network={UPLINK} ipv4.address=10.{number}.0.1/24 "
                  "ipv4.nat=true ipv6.address=none" for number, name in enumerate(("br0", "net0"), 98)),
        "network create own bridge.mode=overlay ipv4.address=10.97.0.1/24 ipv6.address=none",
        "project create team -c restricted=true", "profile device add default root disk path=/ pool=default "
        "--project team", "init --empty web -n net0", "init --empty db -n br0", "delete web", "rename db other",
        "init --empty db -n own", "delete db")

    def nic(network: str) -> dict[str, object]:
        return {"devices": {"eth0": {"type": "nic", "network": network}}}
    alice = holder(member, "alice", None, ("team",))
    with inside(member):
        tenant = alice.client(member)

        def create(name: str, network: str) -> None:
            tenant.post("/1.0/instances?project=team", {"name": name, "source": {"type": "none"}} | nic(network))
        create("mine", "net0")
        create("db", "own")
        refused(400, "is reserved on network", create, "web", "net0")
        for fields in ({}, {"migration": True, "pool": "default"}):
            refused(400, "is reserved on network", tenant.post, "/1.0/instances/mine?project=team",
                    {"name": "web"} | fields)
        refused(400, "is reserved on network", tenant.patch, "/1.0/instances/db?project=team", nic("br0"))
        tenant.delete("/1.0/instances/mine?project=team")
        create("mine", "net0")
        run(member, "init --empty web -n net0", "delete web", "init --empty web -n net0 --project team")
        tenant.patch("/1.0/instances/web?project=team", {"config": {"user.note": "an administrator has assigned it"}})
        sql(member, "UPDATE networks_former_names SET released_date = released_date - 31 * 86400 * 1000000000")
        tenant.patch("/1.0/instances/db?project=team", nic("br0"))


@test(240)
def accepted_requests_reach_no_namesake() -> None:
    member = HostCluster(1)[1]
    volumes = "/1.0/storage-pools/default/volumes/custom"
    run(member, "storage volume create default data", "init --empty web", "init --empty other")
    offer = member.rest.request("POST", f"{volumes}/data", {"name": "data", "migration": True}).json["metadata"]
    run(member, "storage volume rename default data former", "storage volume create default data")
    refused(412, "offer of the volume", member.rest.post, volumes, {"name": "copy", "source": {
        "type": "migration", "mode": "pull", "operation": f"https://{member.address}/1.0/operations/{offer['id']}",
        "secrets": offer["metadata"]}})

    def root(name: str) -> str:
        return sql(member, f"SELECT volume FROM instances WHERE name = '{name}'")[0][0]
    untouched = root("other")
    member.stop()
    allow_crashes(member).start()
    crash_during(member, "rebuild:made", member.rest.post, "/1.0/instances/web/rebuild", {"source": {"type": "none"}})
    (HostPath(member.dir) / "database/patch.global.sql").write_text(
        "UPDATE instances SET name = 'former' WHERE name = 'web';"
        " UPDATE instances SET name = 'web' WHERE name = 'other';")
    member.start()
    wait_until(lambda: not {"pending", "running"} & set(member.rest.get("/1.0/operations")), 60, "the rebuild's end")
    assert root("web") == untouched


@test(60)
def upgrade_binds_stored_names() -> None:
    steps = sorted((pathlib.Path(__file__).parents[3] / "storage/schema").glob("[0-9]*.sql"))
    binding = next(step for step in steps if step.name.endswith("_stored_names.sql"))
    database = sqlite3.connect(":memory:")
    for step in steps[:steps.index(binding)]:
        database.executescript(step.read_text(encoding="utf-8"))
    database.executescript("""
        INSERT OR IGNORE INTO projects (id, name) VALUES (1, 'default'), (2, 'shop'), (3, 'own');
        INSERT INTO networks (id, project_id, name) VALUES (1, 1, 'net0');
        INSERT INTO instances (id, node_id, project_id, name, architecture)
            VALUES (1, 1, 1, 'web', 2), (2, 1, 2, 'db', 2);
        INSERT INTO networks_load_balancers (network_id, listen_address, content) VALUES (1, '192.0.2.50', '{"targets":{
            "web":{"id":1,"address":"10.0.0.2"}, "shop/db":{"id":0,"address":""}, "shop/gone":{"id":7,"address":""},
            "lost":{"id":8,"address":"10.0.0.3"}, "closed/web":{"id":0,"address":""}}}'), (1, '192.0.2.51', 'damaged');
        INSERT INTO networks_peers (network_id, name, content, target_network_project, target_network_name)
            VALUES (1, 'a', '{}', 'default', 'net0'), (1, 'b', '{}', 'shop', 'net0');
        INSERT INTO projects_config (project_id, key, value) VALUES
            (2, 'restricted.networks.access', 'net0, l"ab'), (2, 'restricted.networks.uplinks', 'net0'),
            (2, 'restricted.networks.subnets', 'up:2001:db8::/64,net0:192.0.2.0/24'),
            (2, 'restricted.cluster.groups', 'fast'), (3, 'features.networks', 'true'),
            (3, 'restricted.networks.access', 'later');""")
    database.executescript(binding.read_text(encoding="utf-8"))
    assert set(database.execute("SELECT label, instance_id, kept_project_id, passes_on FROM networks_targets")) == {
        ("web", 1, None, 1), ("shop/db", 2, None, 1), ("shop/gone", None, 2, 0), ("lost", None, None, 0),
        ("closed/web", None, None, 0)}
    assert set(database.execute("SELECT name, is_void FROM networks_peers")) == {("a", 0), ("b", 1)}
    values = database.execute("SELECT value FROM projects_config WHERE key LIKE 'restricted.%' ORDER BY id")
    assert [value for value, in values] == ['net0,missing/l"ab', "net0", "missing/up:2001:db8::/64,net0:192.0.2.0/24",
                                            "missing/fast", "later"]
    database.close()


main()
