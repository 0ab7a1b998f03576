"""Faults of instances' names: in MAAS, in DNS zones, and on a bridge."""
import subprocess
import types

from faults import SECONDS, Finding, fault, run_fix
from harness import wait_until
from maas_server import KEY, MaasServer, Refusal
from namespaces import NETWORK, inside

MAAS_HOST = f"{NETWORK}.253"


def create(member, name, nic, project="default"):
    member.rest.post(f"/1.0/instances?target={member.name}&project={project}",
                     {"name": name, "source": {"type": "none"}, "devices": {"eth0": {"type": "nic"} | nic}})


def create_bridge(cluster, config):
    for member in cluster:
        member.rest.post(f"/1.0/networks?target={member.name}", {"name": "names0"})
    cluster[1].rest.post("/1.0/networks", {
        "name": "names0", "config": {"ipv4.address": "10.76.0.1/24", "ipv6.address": "none"} | config})


@fault("maas", "maas-device")
def device_lost_in_maas(cluster):
    member = cluster[1]
    subprocess.run(["ip", "-n", cluster.switch, "addr", "add", f"{MAAS_HOST}/24", "dev", "bridge0"], check=True)
    with inside(types.SimpleNamespace(namespace=cluster.switch)):
        server = MaasServer(MAAS_HOST, ["host"])
    server.maas.add_subnet("lan", f"{NETWORK}.0/24", vlan=7)
    for one in cluster:
        one.rest.patch("/1.0", {"config": {"maas.machine": "host"}})
    member.rest.patch("/1.0", {"config": {"maas.api.url": server.url, "maas.api.key": KEY}})
    create(member, "m1", {"nictype": "macvlan", "parent": "eth0", "maas.subnet.ipv4": "lan"})
    with server.lock:
        server.maas.devices.clear()
    server.fail(Refusal(500, "broken"), "GET devices/")
    member.covey("start", "m1", check=False)  # It fails later, because the instance is empty.
    yield Finding("maas", "cannot be checked", "broken")
    with server.lock:
        server.recover()
        server.fail(Refusal(403, "forbidden"), "POST devices/")
    yield Finding("maas-device", "403", "administrator", url="/1.0/instances/m1")
    server.recover()
    member.covey("start", "m1", check=False)
    member.covey("stop", "m1")  # Otherwise the doctor reports that it should run.
    yield
    wait_until(lambda: server.records()["m1.maas"]["addresses"]["eth0"], SECONDS, "the restored device")
    member.covey("delete", "--force", "m1")
    wait_until(lambda: not server.records(), SECONDS, "the deletion in MAAS")
    member.covey("config", "set", "maas.api.url=", "maas.api.key=")
    for one in cluster:
        one.covey("config", "unset", "maas.machine")
    server.shutdown()
    subprocess.run(["ip", "-n", cluster.switch, "addr", "del", f"{MAAS_HOST}/24", "dev", "bridge0"], check=True)


@fault("inactive-keys", "name-conflict", "zone")
def names_on_a_bridge(cluster):
    member, zone = cluster[1], "/1.0/network-zones/faults.test"
    member.rest.post("/1.0/network-zones", {"name": "faults.test", "config": {"peers.ns.address": member.host}})
    member.rest.post(f"{zone}/records", {"name": "gw", "entries": [{"type": "DNAME", "value": "example.org."}]})
    create_bridge(cluster, {"dns.mode": "none", "dns.zone.forward": "faults.test", "maas.subnet.ipv4": "old"})
    member.rest.post("/1.0/projects", {"name": "names", "config": {"features.profiles": "false"}})
    for name in ("twin", "Twin"):
        create(member, name, {"network": "names0"}, "names")
    member.covey("network", "unset", "names0", "dns.mode")
    member.covey("config", "set", f"core.dns_address={member.host}:8853")
    member.admin("sql", "global", "INSERT INTO maas_inactive_keys SELECT id, 'maas.subnet.ipv4' FROM networks"
                 " WHERE name = 'names0'")  # as the upgrade from an earlier version does
    conflict, omission, keys = yield (
        Finding("name-conflict", "DNS name", member=member, url="/1.0/instances/twin?project=names"),
        Finding("zone", "names0.gw.faults.test", "DNAME"), Finding("inactive-keys", "maas.subnet.ipv4"))
    run_fix(member, conflict, ends="name-conflict", does="move")
    run_fix(member, omission, ends="zone", does="network zone record delete", RECORD="gw")
    run_fix(member, keys, ends="inactive-keys", does="network unset")
    yield
    member.covey("config", "unset", "core.dns_address")
    member.rest.delete("/1.0/projects/names?force=1")
    for path in ("/1.0/networks/names0", zone):
        member.rest.delete(path)
