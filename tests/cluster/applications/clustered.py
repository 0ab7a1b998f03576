"""Two applications on different members, of which one finds the other by name."""
import socket

import leftovers
from background import speed_up
from harness import main, test, wait_until
from host_cluster import run_inside
from oci_images import base_layer, directory, entry, layer
from oci_registry import Registry
from overlay_cluster import NAME, OUTSIDE, SECONDS, OverlayCluster, host

LISTEN = "198.51.100.1"
CHECK = {"Test": ["CMD", "test", "!", "-e", "/tmp/ill"], "Interval": 200_000_000, "Retries": 1}
# The program fails unless it has its addresses, so a restart policy could not hide a late one.
SERVE = "ip addr show eth0 | grep -q 'inet6 fd99' && ip route | grep -q default && exec httpd -f -h /www"


def push(registry, name, page):
    script = entry("www/cgi-bin/page", f"#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n{page}\n",
                   mode=0o755)
    registry.push(name, [base_layer(), layer(directory("www/cgi-bin"), script)],
                  {"Cmd": ["/bin/sh", "-c", SERVE], "User": "app", "Healthcheck": CHECK, "Volumes": {"/data": {}}})


def page(place, address):
    with place.socket(socket.SOCK_STREAM, address, 5) as client, client.makefile("rb") as reply:
        client.connect((address, 80))
        client.sendall(b"GET /cgi-bin/page HTTP/1.0\r\n\r\n")
        return " ".join(reply.read().decode().partition("\r\n\r\n")[2].split())


def location(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["location"]


def check_balancer(cluster, member):
    """Only healthy applications get requests."""
    def wait_for_pages(*pages):
        wait_until(lambda: {page(cluster.outside, LISTEN) for _ in range(6)} == set(pages), SECONDS, f"only {pages}")
    cluster.outside.run("ip", "route", "add", LISTEN, "via", member.host)
    member.rest.post(f"/1.0/networks/{NAME}/load-balancers", {
        "listen_address": LISTEN, "backends": [{"name": name, "target_address": name} for name in ("web", "db")],
        "ports": [{"protocol": "tcp", "listen_port": "80", "target_backend": ["web", "db"]}]})
    wait_for_pages("web db1 kept", "db1 kept")
    run_inside(member, "web", "touch /tmp/ill")
    wait_for_pages("db1 kept")
    run_inside(member, "web", "rm /tmp/ill")
    wait_for_pages("web db1 kept", "db1 kept")
    member.rest.delete(f"/1.0/networks/{NAME}/load-balancers/{LISTEN}")


@test(400)
def application_survives():
    speed_up()
    cluster = OverlayCluster(3, config={"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"})
    cluster.create_overlay()
    wait_until(lambda: cluster.role_counts()[0] == 3, SECONDS, "three voters")
    first, second, third = cluster

    def wait_for_service(expected):
        wait_until(lambda: page(host(first), cluster.leases("web", first)[0]) == expected, 2 * SECONDS, expected)

    with Registry(OUTSIDE, place=cluster.outside) as registry:
        registry.add_remote(first, "hub")
        push(registry, "web:1", "echo web; wget -qO- http://db/cgi-bin/page")
        for version in "12":
            push(registry, f"db:{version}", f"echo db{version}; cat /data/row")
        first.covey("storage", "volume", "create", "default", "data", "initial.uid=1000", "--target", third.name)
        first.covey("launch", "hub:db:1", "db", "--target", third.name, "-c", "volumes.follow=true",
                    "-d", "data,type=disk,pool=default,source=data/db,path=/data")
        first.covey("launch", "hub:web:1", "web", "--target", second.name)
        first.covey("exec", "db", "--user", "1000", "--", "sh", "-c", "echo kept >/data/row")
        addresses = cluster.leases("db")
        wait_for_service("web db1 kept")
        check_balancer(cluster, first)

        first.covey("cluster", "evacuate", third.name, "--force")
        assert location(first, "db") != third.name
        wait_for_service("web db1 kept")
        first.covey("cluster", "restore", third.name, "--force")
        first.covey("rebuild", "hub:db:2", "db", "--force")
        wait_for_service("web db2 kept")

    first.covey("config", "set", "db", "replica.members=1")
    first.covey("replica", "update", "db")
    assert location(first, "db") == third.name
    leftovers.power_off(third)
    wait_until(lambda: location(first, "db") != third.name, 2 * SECONDS, "the failover")
    wait_for_service("web db2 kept")
    assert cluster.leases("db", first) == addresses
    wait_until(lambda: first.rest.get("/1.0/instances/db/state")["health"] == "healthy", SECONDS, "a check")


main()
