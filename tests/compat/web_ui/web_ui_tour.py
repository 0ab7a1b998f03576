"""The scenarios that also make the manual's pictures; gateway/ui/test/tour.js and incident.js have the steps."""
import contextlib
import socket

from background import SHORT_OFFLINE, speed_up
from browser import Host, run_script
from harness import main, test
from overlay_cluster import OverlayCluster


class TourHost(Host):
    def serves(self, address):
        with contextlib.suppress(OSError), self.cluster.outside.socket(socket.SOCK_STREAM, address, 5) as client:
            client.connect((address, 80))
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with client.makefile("rb") as answer:
                return answer.read().endswith(b"hello\n")
        return False


def start_cluster():
    speed_up()
    cluster = OverlayCluster(3, formed=False)
    cluster.form(config=SHORT_OFFLINE, driver="btrfs")
    cluster.outside.run("ip", "addr", "add", "192.0.2.200/24", "dev", "bridge0")
    for number, one in enumerate(cluster, 11):
        one.shell("ip", "addr", "add", f"192.0.2.{number}/24", "dev", "eth0")
    cluster.create_overlay()
    for name in "db", "web2":
        cluster.launch(name, cluster[3])
    return cluster


def browse(cluster, script):
    # Chromium aborts its requests whenever an address of its host changes, so it gets a host without a daemon.
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, script, desktop.inside, TourHost(cluster))


@test(900, cost="long")
def web_ui_tour():
    cluster = start_cluster()
    cluster[1].covey("backup", "target", "add", "offsite", Host(cluster).directory())
    cluster[1].covey("init", "--empty", "scratch")
    browse(cluster, "tour.js")


@test(600, cost="long")
def web_ui_incident():
    cluster = start_cluster()
    member = cluster[1]
    cluster.launch("web1", member)
    member.covey("exec", "web1", "--", "sh", "-c", "httpd -p 80 >/dev/null 2>&1")
    member.covey("expose", "web1", "--address", "192.0.2.50", "--port", "80")
    member.covey("config", "set", "web2", "limits.memory=128MiB")
    member.covey("protect", "db", "--no-backups", "--failover-after", "15", "--yes")
    browse(cluster, "incident.js")


main()
