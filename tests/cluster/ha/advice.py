"""Advice that needs a value from the administrator, or that an error gives: each test follows it to its end."""
import contextlib
import socket

from faults import follow_fix
from harness import Cluster, main, needs_covey, test
from maas_server import KEY, MaasServer
from replicated import fails


@test(300, cost="long")
def advice_moves_an_address_that_is_in_use():
    needs_covey("LXD gives no advice")
    cluster = Cluster(2, split=True)
    asked, member = cluster[1], cluster[2]
    core_host, _, core_port = member.core_address.rpartition(":")
    addresses = {"core.https_address": (core_host, int(core_port)), "core.metrics_address": (member.host, 9100),
                 "core.dns_address": (member.host, 8853)}
    member.covey("config", "set", *(f"{key}={host}:{port}" for key, (host, port) in addresses.items()))
    member.stop()
    with contextlib.ExitStack() as stack:
        for address in addresses.values():
            stack.enter_context(socket.create_server(address))
        member.start()
        for key, (host, port) in addresses.items():
            follow_fix(asked, ends="address", about=f"{host}:{port}", **{f"{key}=ADDRESS": f"{key}={host}:{port + 1}"})
            assert member.rest.get("/1.0")["config"][key] == f"{host}:{port + 1}"


@test(300, cost="long")
def advice_follows_changes_in_maas():
    needs_covey("LXD gives no advice")
    member, server = Cluster(1)[1], MaasServer("127.0.0.1", ["host"])
    server.maas.add_subnet("old", "10.88.0.0/24", vlan=7)
    member.covey("config", "set", f"maas.api.url={server.url}", f"maas.api.key={KEY}", "maas.machine=host")
    with server.lock:
        server.maas.machines = dict.fromkeys(server.maas.machines, "renamed")
    member.restart()
    follow_fix(member, ends="maas", **{"maas.machine=NAME": "maas.machine=renamed"})

    member.covey("init", "--empty", "web")
    member.covey("config", "device", "add", "web", "eth0", "nic", "nictype=macvlan", "parent=lo",
                 "maas.subnet.ipv4=old")
    with server.lock:
        server.maas.devices.clear()
        server.maas.subnets.clear()
        server.maas.add_subnet("new", "10.89.0.0/24", vlan=7)
    member.restart()
    follow_fix(member, ends="maas-device", does="config device set",
               NIC="eth0", **{"KEY=VALUE": "maas.subnet.ipv4=new"})
    assert server.records()["web.maas"]["addresses"]["eth0"][0].startswith("10.89.0."), server.records()
    server.shutdown()


@test(180, cost="long")
def advice_leads_to_a_file_of_a_snapshot():
    needs_covey("the hint is covey's")
    member = Cluster(1)[1]
    member.covey("init", "--empty", "web")
    member.covey("storage", "volume", "create", "default", "data")
    for name, noun, pool in (("web", (), ()), ("data", ("storage", "volume"), ("default",))):
        member.covey(*noun, "file", "push", "-", *pool, f"{name}/note", stdin="kept")
        member.covey(*noun, "snapshot", *pool, name, "monday")
        member.covey(*noun, "file", "delete", *pool, f"{name}/note")
        pull = (*noun, "file", "pull", *pool)
        assert "snapshot" not in fails(member, "", *pull, f"{name}/sunday/note", "-")
        said = fails(member, f"{name}/monday is a snapshot", *pull, f"{name}/monday/note", "-")
        member.covey(*said.split('"covey ')[1].split('"')[0].replace("NEW-NAME", "old").split())
        assert member.covey(*pull, "old/note", "-").stdout == "kept"


main()
