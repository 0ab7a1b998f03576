"""A virtual machine as the backend of a load balancer on an OVN network."""
import socket

import guest_checker
import machines
from harness import main, needs_covey, test, wait_until
from overlay_cluster import SECONDS
from ovn_lab import OvnCluster

BALANCER, PORT = "203.0.113.6", 7000
PATH = "/1.0/networks/blue/load-balancers"
LISTEN_SECONDS = 60  # then a running backend is used in any case


def status(cluster):
    return cluster.asked().rest.get(f"{PATH}/{BALANCER}/state")["backend_health"]["v1"]["ports"][0]["status"]


def targets(cluster):
    return str(cluster.central.rows("Load_Balancer")[0]["vips"])


def connect(cluster):
    client = cluster.outside.socket(socket.SOCK_STREAM, BALANCER, 2)
    try:
        client.connect((BALANCER, PORT))
    except OSError:
        client.close()
        raise
    client.settimeout(SECONDS)
    return client


def echoes(client):
    client.sendall(b"x")
    return client.recv(1) == b"x"


def check_start(cluster, address):
    """The backend stays out while it does not listen, also under the next leader."""
    leader = cluster.leader()
    assert status(cluster) == "offline"
    wait_until(lambda: address not in targets(cluster), SECONDS, "the withdrawal")
    leader.kill()
    cluster.leader()
    cluster.asked().rest.patch("/1.0/networks/blue", {"config": {"dns.search": "example.org"}})
    wait_until(lambda: "example.org" in str(cluster.central.rows("DHCP_Options")), SECONDS, "the next leader's rows")
    assert address not in targets(cluster) and status(cluster) == "offline"
    leader.start()
    cluster.wait_online(SECONDS)
    guest_checker.serve(cluster.asked(), "v1", PORT)
    wait_until(lambda: address in targets(cluster), LISTEN_SECONDS / 4, "the return of the backend", every=0.2)


def check_stop(cluster):
    """The stop waits for a connection, but not for the whole drain.timeout."""
    asked = cluster.asked()
    cluster.settle()
    with wait_until(lambda: connect(cluster), SECONDS, "a connection") as client:
        assert echoes(client)
        stop = asked.rest.put("/1.0/instances/v1/state", {"action": "stop", "timeout": SECONDS}, wait=False)
        wait_until(lambda: status(cluster) == "draining", SECONDS, "the draining")
        for _ in range(10):
            cluster.settle()
            assert echoes(client) and machines.shell(asked, "v1", "echo up").strip() == "up"
    asked.rest.wait(f"/1.0/operations/{stop['id']}", SECONDS)


@test(900, cost="long", needs="machine")
def ovn_machine_backend():
    needs_covey("LXD does not drain backends")
    cluster = OvnCluster(3)
    machines.prepare(cluster)
    cluster.create_uplink()
    cluster.create_network("blue", {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
    asked, address = cluster.asked(), "10.50.0.10"
    machines.init(asked, "v1", "--target", cluster.followers()[0].name)
    asked.covey("config", "device", "add", "v1", "eth0", "nic", "network=blue", f"ipv4.address={address}")
    asked.rest.post(PATH, {
        "listen_address": BALANCER, "config": {"drain.timeout": "300"},
        "backends": [{"name": "v1", "target_address": address}, {"name": "absent", "target_address": "10.50.0.11"}],
        "ports": [{"protocol": "tcp", "listen_port": str(PORT), "target_backend": ["v1", "absent"]}]})
    asked.covey("start", "v1")
    machines.wait_for_agent(asked, "v1")
    guest_checker.install(asked, "v1")
    machines.address(asked, "v1")
    check_start(cluster, address)
    check_stop(cluster)


main()
