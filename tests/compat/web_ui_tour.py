"""The tour of the web UI that the manual's pictures show; gateway/ui/test/tour.js has the steps."""
import contextlib
import socket

from background import SHORT_OFFLINE, speed_up
from browser import Host, run_script
from harness import main, test
from leftovers import power_off
from overlay_cluster import OverlayCluster


class TourHost(Host):
    def cut_power(self, name):
        power_off(self.members[name])

    def serves(self, address):
        with contextlib.suppress(OSError), self.cluster.outside.socket(socket.SOCK_STREAM, address, 5) as client:
            client.connect((address, 80))
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with client.makefile("rb") as answer:
                return answer.read().endswith(b"hello\n")
        return False


@test(900)
def web_ui_tour():
    speed_up()
    cluster = OverlayCluster(3, config=SHORT_OFFLINE)
    member, host = cluster[1], TourHost(cluster)
    cluster.outside.run("ip", "addr", "add", "192.0.2.200/24", "dev", "bridge0")
    for number, one in enumerate(cluster, 11):
        one.shell("ip", "addr", "add", f"192.0.2.{number}/24", "dev", "eth0")
    cluster.create_overlay()
    member.covey("backup", "target", "add", "offsite", host.directory())
    for name in "db", "web2":
        cluster.launch(name, cluster[3])
    member.covey("init", "--empty", "scratch")
    # Chromium aborts its requests whenever an address of its host changes, so it gets a host without a daemon.
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, "tour.js", desktop.inside, host)


main()
