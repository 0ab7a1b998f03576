"""The manual's commands for OVN with each client, and an OVN network in a dumped preseed."""
import os
import re
import socket

import yaml

import harness
from guide_blocks import follows_guide, take
from harness import main, needs_covey, program, test, wait_until
from overlay_cluster import SECONDS
from ovn_lab import OUTSIDE, UPLINK, UPLINK_KEYS, UPLINK_PARENT, OvnCluster, expect

LAB_WORDS = {"parent=eth1": f"parent={UPLINK_PARENT}", "--storage local": "--storage default"}
FORWARD, BALANCER = "203.0.113.5", "203.0.113.20"
CLEAN_UP = f"""
covey delete --force app1 app2
covey delete --force db --project red
covey network peer delete blue to-red
covey network delete blue
covey network delete net --project red
covey network acl delete web
covey project delete red
covey network delete {UPLINK}
covey cluster role remove node1 ovn-chassis
covey cluster role remove node2 ovn-chassis
"""


def commands():
    script = "".join(block.text for block in take("ovn.md") if block.has_commands)
    for written, here in LAB_WORDS.items():
        script = script.replace(written, here)
    return script


def type_with(client, member, script):
    """Runs the script with this client in place of covey. `lxc` has no commands for load balancers."""
    if client == "lxc":
        script = script.replace("covey network load-balancer", "incus network load-balancer")
    environment = {"INCUS_DIR": member.dir, "INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus"),
                   "LXD_CONF": os.path.join(harness.CURRENT.dir, "lxc-conf")}
    result = member.run(["bash", "-exc", re.sub(r"\bcovey\b", client, script)], stdin="", env=environment,
                        seconds=5 * SECONDS)
    print(result.stdout)


def check_outcome(cluster):
    """Packets take the ways that the page describes."""
    app1, app2, db = cluster.instance("app1"), cluster.instance("app2"), cluster.instance("db", "red")
    expect(app2, app1, "10.50.0.11", port=80, target_port=80)
    expect(app2, app1, "rejected")
    expect(cluster.outside, app1, OUTSIDE, FORWARD, port=2222, target_port=22)
    expect(db, app2, db.ipv4)

    def connects():
        with cluster.outside.socket(socket.SOCK_STREAM, BALANCER, 2) as client:
            return client.connect_ex((BALANCER, 80)) == 0
    with app1.socket(socket.SOCK_STREAM, app1.ipv4) as server:
        server.bind(("0.0.0.0", 8080))
        server.listen(4096)
        cluster[1].covey("network", "load-balancer", "set", "blue", BALANCER, "healthcheck.interval=1")
        wait_until(lambda: {"ip": app1.ipv4, "status": "online"} in
                   [{key: row[key] for key in ("ip", "status")}
                    for row in cluster.central.southbound_rows("Service_Monitor")],
                   2 * SECONDS, "a health check to pass the ACL", every=0.5)
        wait_until(connects, SECONDS, "a connection through the load balancer")


@test(900, cost="long")
@follows_guide
def ovn_guide():
    needs_covey("covey's own guide")
    cluster = OvnCluster(3)
    cluster.import_image("debian")
    script = commands()
    for client in ("lxc", "incus"):
        type_with(client, cluster[2], script + CLEAN_UP)
    type_with(program("covey"), cluster[2], script)
    check_outcome(cluster)


@test(300, cost="costly")
def ovn_preseed():
    """The dump lists "Blue" before its uplink. It changes nothing on its own server, and restores the networks."""
    needs_covey("LXD needs the kernel's datapath")
    lab = OvnCluster(1, formed=False)
    member = lab[1]
    uplink = {"name": UPLINK, "type": "physical", "config": UPLINK_KEYS | {"parent": UPLINK_PARENT}}
    member.rest.post("/1.0/networks", uplink)
    member.covey("network", "create", "Blue", "--type=ovn")
    member.covey("profile", "device", "add", "default", "eth0", "nic", "network=Blue")
    dump = member.admin("init", "--dump").stdout
    assert [one["name"] for one in yaml.safe_load(dump)["networks"]] == ["Blue", UPLINK], dump
    member.preseed(dump)
    assert member.admin("init", "--dump").stdout == dump

    member.covey("profile", "device", "remove", "default", "eth0")
    for name in ("Blue", UPLINK):
        member.covey("network", "delete", name)
    member.covey("config", "unset", "network.ovn.northbound_connection")
    member.preseed(dump)
    assert member.admin("init", "--dump").stdout == dump
    assert len(lab.central.rows("Logical_Router")) == 1


if __name__ == "__main__":
    main()
