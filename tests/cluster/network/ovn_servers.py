"""The doctor's findings about the servers of a clustered OVN database."""
import os

from background import speed_up
from harness import main, needs_covey, test, wait_until
from ovn_lab import ClusteredNorthbound, OvnCluster
from overlay_cluster import SECONDS


def causes(member):
    return " ".join(one["description"] for one in member.rest.get("/1.0/cluster/problems")
                    if one["check"] == "ovn-servers")


def expect(member, text):
    """An empty text expects no finding."""
    wait_until(lambda: text in causes(member) if text else not causes(member), 2 * SECONDS, f"the finding {text!r}",
               every=1)


def open_warnings(member):
    return [(one["uuid"], one["count"]) for one in member.rest.get("/1.0/warnings?recursion=1")
            if one["status"] != "resolved" and "lacks 1 of 3" in one["last_message"]]


def check_new_leader(member, servers):
    """A restarted leader knows as little as any other new one."""
    servers.kill("nb1")
    expect(member, "lacks 1 of 3")
    raised = wait_until(lambda: open_warnings(member), SECONDS, "the warning")
    member.restart()
    for _ in range(10):
        assert "lacks 1 of 3" in causes(member) and open_warnings(member) == raised
    servers.start("nb1")
    expect(member, "")
    wait_until(lambda: not open_warnings(member), SECONDS, "the warning's end")


def check_dead_voter(member, servers):
    """The member runs nb2, and the host of nb1 is reinstalled."""
    def control(*words):
        return servers.run("ovs-appctl", "-t", f"{servers.dir}/nb2.ctl", words[0], "OVN_Northbound", *words[1:])
    os.symlink(f"{servers.dir}/nb2.ctl", f"{member.chassis.dir}/ovnnb_db.ctl")
    assert not causes(member)
    old = servers.run("ovsdb-tool", "db-sid", f"{servers.dir}/nb1.db")[:4]
    servers.kill("nb1")
    os.unlink(f"{servers.dir}/nb1.db")
    servers.run("ovsdb-tool", "join-cluster", f"{servers.dir}/nb1.db", "OVN_Northbound", f"unix:{servers.dir}/nb1.raft",
                f"unix:{servers.dir}/nb2.raft")
    servers.start("nb1")
    expect(member, f"counts two servers at unix:{servers.dir}/nb1.raft")
    servers.await_leader()
    control("cluster/kick", old)
    wait_until(lambda: f"({old} at " not in control("cluster/status"), SECONDS, "the kick")
    expect(member, "")


@test(400, cost="long")
def faults_of_ovn_servers_are_found_and_outlast_the_leader():
    needs_covey("LXD has no doctor")
    speed_up(10)
    cluster = OvnCluster(1)
    member, central, servers = cluster[1], cluster.central, ClusteredNorthbound()
    central.kill("northd")
    central.commands["northd"][1] = f"--ovnnb-db={servers.northbound}"
    central.start("northd")
    member.covey("config", "set", f"network.ovn.northbound_connection={servers.northbound.rsplit(',', 1)[0]}")
    cluster.create_uplink()
    cluster.create_network("net", {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
    expect(member, "Only two servers")
    member.covey("config", "set", f"network.ovn.northbound_connection={servers.northbound}")
    expect(member, "")
    check_new_leader(member, servers)
    check_dead_voter(member, servers)


main()
