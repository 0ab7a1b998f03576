"""Two applications on different members, of which one finds the other by name."""
import socket

import leftovers
from background import speed_up
from harness import main, test, wait_until
from host_cluster import run_inside
from oci_images import base_layer, directory, entry, layer, shell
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


def launch_failing(member, registry, target):
    """`looping` is mostly between two runs, and `done` has exited for good."""
    registry.push("failing:1", [base_layer()], shell("echo run; exit 3"))
    member.covey("launch", "hub:failing:1", "looping", "--target", target.name, "-c", "boot.autorestart=true",
                 "-c", "boot.autostart=false")
    member.covey("launch", "hub:failing:1", "done", "--target", target.name)


def evacuate(member, target):
    """An application between two runs is moved and started, and an exit status moves with its application."""
    def runs():
        return member.rest.request("GET", "/1.0/instances/looping/console").body.count(b"run")
    wait_until(lambda: runs() >= 4 and member.rest.get("/1.0/instances/looping")["status"] == "Stopped", SECONDS,
               "a pause")
    for arguments in ("evacuate", target.name, "--dry-run"), ("evacuate", target.name, "--force"):
        result = member.covey("cluster", *arguments)
        assert "left stopped" not in (result.stdout + result.stderr).lower(), result
    assert target.name not in [location(member, name) for name in ("db", "looping", "done")]
    moved = runs()
    wait_until(lambda: runs() > moved, 2 * SECONDS, "a run on the new member")
    assert member.rest.get("/1.0/instances/done/state")["exit_status"] == 3
    member.covey("delete", "--force", "looping", "done")


@test(400, cost="costly")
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
        launch_failing(first, registry, third)
        first.covey("exec", "db", "--user", "1000", "--", "sh", "-c", "echo kept >/data/row")
        addresses = cluster.leases("db")
        wait_for_service("web db1 kept")
        check_balancer(cluster, first)

        evacuate(first, third)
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
