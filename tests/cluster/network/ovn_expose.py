"""`covey expose` on OVN networks, judged by the answers that an outside host gets."""
import socket

from harness import main, needs_covey, test, wait_until
from overlay_cluster import SECONDS
from ovn_lab import UPLINK, OvnCluster, expect
from replicated import fails

ADDRESS, TENANT_ADDRESS = "203.0.113.6", "203.0.113.130"
REQUESTS = 20


def serve(cluster, name, project="default"):
    """Answers every connection to port 8080 with the instance's name."""
    script = f"setsid nc -ll -p 8080 -e echo {name} </dev/null >/dev/null 2>&1 & sleep 1"
    cluster.asked().covey("exec", name, "--project", project, "--", "sh", "-c", script)


def answer(cluster, address):
    with cluster.outside.socket(socket.SOCK_STREAM, address, 2) as client:
        client.connect((address, 80))
        return client.recv(100).decode().strip()


def wait_for_answers(cluster, address, names):
    wait_until(lambda: {answer(cluster, address) for _ in range(REQUESTS)} == names, SECONDS, f"answers of {names}")


def check_two_instances(cluster):
    asked, expose = cluster.asked(), ("expose", "--address", ADDRESS, "--port", "80:8080")
    for name, member in (("web1", cluster[1]), ("web2", cluster[2])):
        cluster.launch(name, member, "blue")
        serve(cluster, name)
    fails(asked, "192.0.2.50", "expose", "web1", "--address", "192.0.2.50", "--port", "80")  # not routed to the uplink
    said = asked.covey(*expose, "web1", "web2")
    assert "web1 (online)" in said.stdout and "web2 (online)" in said.stdout and not said.stderr, said
    wait_for_answers(cluster, ADDRESS, {"web1", "web2"})

    asked.covey("exec", "web1", "--", "killall", "nc")
    wait_for_answers(cluster, ADDRESS, {"web2"})
    said = asked.covey(*expose, "web1", "web2")
    assert "web1 (offline)" in said.stdout and "Not all instances answer" in said.stderr, said

    asked.covey("stop", "web1", "--force")
    asked.covey("move", "web1", "--target", cluster[2].name)
    asked.covey("start", "web1")
    cluster.instance("web1")
    serve(cluster, "web1")
    wait_for_answers(cluster, ADDRESS, {"web1", "web2"})
    asked.covey(*expose, "web1", "--force")
    wait_for_answers(cluster, ADDRESS, {"web1"})


def check_acls(cluster):
    """OVN's probes pass every ACL. A NIC has its own ACLs together with those of its network."""
    asked = cluster.asked()

    def health():
        return [one["health"]["status"] for one in asked.rest.get("/1.0/exposures?health=true")]
    for name in "closed", "open":
        asked.covey("network", "acl", "create", name)
    asked.covey("network", "acl", "rule", "add", "open", "ingress", "action=allow", "source=@external")
    asked.covey("config", "device", "set", "web1", "eth0", "security.acls=closed")
    assert health() == ["blocked"]
    expect(cluster.outside, cluster.instance("web1"), "rejected", ADDRESS, 80)
    asked.covey("network", "set", "blue", "security.acls=open")
    wait_for_answers(cluster, ADDRESS, {"web1"})
    assert health() == ["online"]


def check_tenant(cluster):
    asked = cluster.asked()
    asked.rest.post("/1.0/projects", {"name": "team", "config": {
        "features.networks": "true", "features.images": "false", "restricted": "true",
        "restricted.networks.uplinks": UPLINK, "restricted.networks.subnets": f"{UPLINK}:203.0.113.128/28"}})
    cluster.create_network("own", {"ipv4.address": "10.60.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}, "team")
    cluster.launch("shop", cluster[2], "own", "team")
    serve(cluster, "shop", "team")
    token = asked.covey("config", "trust", "add", "--name=alice", "--restricted", "--projects=team").stdout.split()[-1]
    asked.covey("remote", "add", "work", asked.core_address, "--token", token)
    expose = ("expose", "work:shop", "--project=team", "--port", "80:8080", "--address")
    fails(asked, "203.0.113.7", *expose, "203.0.113.7")  # outside the project's subnets
    assert "shop (online)" in asked.covey(*expose, TENANT_ADDRESS).stdout
    wait_for_answers(cluster, TENANT_ADDRESS, {"shop"})


@test(400, cost="long")
def ovn_expose():
    needs_covey("expose")
    cluster = OvnCluster(2)
    cluster.import_image()
    cluster.create_uplink()
    cluster.create_network("blue", {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
    check_two_instances(cluster)
    check_acls(cluster)
    check_tenant(cluster)


if __name__ == "__main__":
    main()
