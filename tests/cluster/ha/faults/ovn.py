"""Faults of OVN and of its uplinks. The lab "ovn" is in ovn_property.py."""
import json
import os
import shutil
import signal
import socket

from faults import SECONDS, Finding, fault, run_fix
from harness import wait_until
from ovn_lab import SCHEMAS, UPLINK, UPLINK_PARENT, ClusteredNorthbound


def reaches_outside(cluster):
    cluster.instance("app").reach(cluster.outside)


@fault("forwarding", lab="ovn")
def ovn_address_leads_nowhere(cluster):
    member, app = cluster[1], cluster.instance("app")
    member.covey("network", "forward", "create", "net", "203.0.113.7")
    member.covey("network", "forward", "port", "add", "net", "203.0.113.7", "tcp", "8080,8081", app.ipv4)
    yield Finding("forwarding", "203.0.113.7 leads to app", member=member, url="/1.0/networks/net")
    with app.socket(socket.SOCK_STREAM, app.ipv4) as server:
        server.bind(("0.0.0.0", 8080))
        server.listen()
        yield
    member.covey("network", "forward", "delete", "net", "203.0.113.7")


@fault("uplink", lab="ovn")
def lost_uplink(cluster):
    member = cluster[1]
    member.chassis.vsctl("del-port", UPLINK_PARENT)
    member.shell("ip", "link", "set", UPLINK_PARENT, "down")
    reaches_outside(cluster)  # repaired automatically

    cluster.outside.run("ip", "link", "set", "outside1", "down")
    yield Finding("uplink", UPLINK, f'"{UPLINK_PARENT}" has no carrier', member=member)
    member.shell("ip", "link", "del", UPLINK_PARENT)
    yield Finding("uplink", UPLINK, f'"{UPLINK_PARENT}" not found', member=member)
    cluster.add_link(member, UPLINK_PARENT, "outside")
    reaches_outside(cluster)


@fault("ovn-stalled", lab="ovn")
def changes_do_not_reach_the_hosts(cluster):
    """The northbound database accepts every change meanwhile, and the existing instance keeps its connection."""
    member, central = cluster[1], cluster.central
    central.kill("northd")
    yield Finding("ovn-stalled", "ovn-northd is stopped", "systemctl restart ovn-central")
    central.kill("sb")
    yield Finding("ovn-stalled", "southbound database does not answer", "sb.sock", "ovn-sbctl set-connection")

    def connect_chassis(address):
        member.chassis.vsctl("set", "Open_vSwitch", ".", f'external_ids:ovn-remote="{address}"')
    connect_chassis(f"unix:{central.dir}/wrong.sock")
    central.start("sb", "northd")
    yield Finding("ovn-stalled", "wrong.sock", "ovn-sbctl set-connection", "Do not restart ovn-controller",
                  member=member)
    connect_chassis(central.southbound)
    yield

    controller = member.chassis.processes["ovn-controller"]
    controller.send_signal(signal.SIGSTOP)
    yield Finding("ovn-stalled", "ovn-controller hangs", "systemctl restart ovn-controller", member=member)
    member.chassis.kill("ovn-controller")
    member.chassis.start("ovn-controller")
    yield
    reaches_outside(cluster)


@fault("ovn", lab="ovn")
def wrong_address_of_ovn(cluster):
    member, key = cluster[1], "network.ovn.northbound_connection"
    member.covey("config", "set", f"{key}=unix:{cluster.central.dir}/absent.sock")
    problem = yield Finding("ovn", "absent.sock", "ovn-nbctl set-connection")
    run_fix(member, problem, ends="ovn", **{f"{key}=ADDRESS": f"{key}={cluster.central.northbound}"})
    yield
    reaches_outside(cluster)


@fault("ovn-servers", lab="ovn")
def lost_and_stray_database_server(cluster):
    """One of three servers dies, and returns without its disk as the founder of another cluster."""
    member, central, servers = cluster[1], cluster.central, ClusteredNorthbound()

    def use(northbound):
        member.covey("config", "set", f"network.ovn.northbound_connection={northbound}")
        central.kill("northd")
        central.commands["northd"][1] = f"--ovnnb-db={northbound}"
        central.start("northd")
    use(servers.northbound)
    yield

    servers.kill("nb1")
    yield Finding("ovn-servers", "1 of 3", "northbound", "nb1.sock")
    os.rename(f"{servers.dir}/nb1.db", f"{servers.dir}/nb1.old")
    servers.run("ovsdb-tool", "create-cluster", f"{servers.dir}/nb1.db", SCHEMAS["nb"], f"unix:{servers.dir}/new.raft")
    ids = [servers.run("ovsdb-tool", "db-cid", f"{servers.dir}/nb1.{end}")[:4] for end in ("db", "old")]
    servers.start("nb1")
    yield Finding("ovn-servers", "different clusters", f"nb1.sock ({ids[0]})", f"nb2.sock ({ids[1]})")

    servers.kill("nb1")
    os.replace(f"{servers.dir}/nb1.old", f"{servers.dir}/nb1.db")
    servers.start("nb1")
    yield
    use(central.northbound)
    servers.kill()
    yield
    reaches_outside(cluster)


@fault(lab="ovn")
def database_is_replaced_unnoticed(cluster):
    """The daemon is paused meanwhile, so it sees no outage. The database returns empty, and then as an older copy."""
    member, central = cluster[1], cluster.central
    file, copy = f"{central.dir}/nb.db", f"{central.dir}/copy.db"

    def replace(action):
        member.process.send_signal(signal.SIGSTOP)
        central.kill("nb")
        action()
        central.start("nb")
        member.process.send_signal(signal.SIGCONT)

    def await_routers(count):
        wait_until(lambda: len(central.rows("Logical_Router")) == count, SECONDS, f"{count} routers")

    def number():
        return int(central.nbctl("get", "NB_Global", ".", "nb_cfg"))
    central.run("ovsdb-tool", "create", copy, SCHEMAS["nb"])
    replace(lambda: os.replace(copy, file))
    await_routers(1)
    yield

    shutil.copy(file, copy)
    cluster.create_network("later", {"ipv6.address": "none"})
    copied = number()
    wait_until(lambda: number() > copied + 1, SECONDS, "two heartbeats", every=0.5)
    replace(lambda: os.replace(copy, file))
    await_routers(2)
    member.covey("network", "delete", "later")
    reaches_outside(cluster)


@fault("ovn", "network", "ovn-version", lab="ovn")
def stopped_and_old_ovn(cluster):
    """No request uses OVN meanwhile. The database returns empty, with the schema version of OVN 22.03."""
    member, central = cluster[1], cluster.central
    central.kill("nb")
    member.chassis.kill("ovn-controller")
    yield Finding("ovn", "nb.sock"), Finding("network", "systemctl start ovn-controller", member=member)
    for warning in member.rest.get("/1.0/warnings?recursion=1"):
        if "nb.sock" in warning["last_message"]:
            member.rest.delete(f"/1.0/warnings/{warning['uuid']}")
    yield Finding("ovn", "nb.sock"), Finding("network", "ovn-controller is not running", member=member)

    with open(SCHEMAS["nb"], encoding="utf-8") as file, open(f"{central.dir}/old", "w", encoding="utf-8") as old:
        json.dump(json.load(file) | {"version": "6.1.0"}, old)
    os.unlink(f"{central.dir}/nb.db")
    central.run("ovsdb-tool", "create", f"{central.dir}/nb.db", f"{central.dir}/old")
    central.start("nb")
    member.chassis.start("ovn-controller")
    yield Finding("ovn-version", "6.1.0", "23.03")

    central.run("ovsdb-client", "convert", central.northbound, SCHEMAS["nb"])
    yield
    wait_until(lambda: len(central.rows("Logical_Router")) == 1, SECONDS, "the restored network")
    reaches_outside(cluster)
