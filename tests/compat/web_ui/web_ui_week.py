"""An administrator's ordinary tasks in the browser; gateway/ui/test/week.js has them."""
import os
import pathlib
import socket

import harness
import machines
from background import speed_up
from browser import Host, run_script
from harness import busybox_image, main, refused, test
from image_server import ImageServer, split
from namespaces import NETWORK, inside
from oci_images import base_layer, directory, entry, layer
from oci_registry import Registry
from overlay_cluster import OUTSIDE, OverlayCluster
from s3_server import S3Server

APPLICATION = {"Cmd": ["/bin/sh", "-c", "httpd -p 81 -h /www && exec httpd -f -h /www"],
               "Healthcheck": {"Test": ["CMD", "true"], "Interval": 2_000_000_000}}


class WeekHost(Host):
    def __init__(self, cluster, image_server, registry):
        super().__init__(cluster)
        self.image_server, self.registry = image_server, registry

    def bucket(self):
        server = S3Server(OUTSIDE, launcher=("nsenter", f"--net=/run/netns/{self.cluster.switch}"))
        self.stop_bucket = server.stop
        return {key.split(".")[-1]: value for key, value in server.config("any").items()}

    def sources(self):
        return {"imageServer": self.image_server.url, "registry": self.registry.url.removeprefix("https://"),
                "certificate": pathlib.Path(self.registry.certificate).read_text(),
                "machineImage": machines.image_file("unified.tar.gz"), "freeAddress": f"{NETWORK}.200"}

    def answers(self, address, port):
        """Whether a client outside the cluster gets the application's page."""
        try:
            with self.cluster.outside.socket(socket.SOCK_STREAM, address, 2) as client, client.makefile("rb") as reply:
                client.connect((address, port))
                client.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return reply.read().endswith(b"the shop")
        except OSError:
            return False


def check_catalog_refusals(member, url):
    path = "/1.0/image-catalog?project=closed&server="
    member.covey("project", "create", "closed", "-c", "restricted=true", "-c", "restricted.images.servers=other.test")
    refused(400, "must be an https:// URL", member.rest.get, path + "file:///etc")
    assert "restricted.images.servers" in member.rest.request("GET", path + url).body.decode()
    assert member.rest.request("GET", f"/1.0/image-catalog?server={url}/missing").code >= 400


@test(1200, cost="long", needs="machine")
def web_ui_week():
    machines.need_machines()
    speed_up(4)
    os.environ["SSL_CERT_FILE"] = f"{harness.CURRENT.dir}/server.crt"
    cluster = OverlayCluster(3)
    machines.allow_emulation(*cluster)
    cluster.outside.run("ip", "route", "add", "198.51.100.0/24", "via", cluster[1].host)
    with inside(cluster.outside):
        image_server = ImageServer(OUTSIDE, harness.CURRENT.dir)
    image_server.offer("tiny/1", "20260101", *split(busybox_image()))
    desktop = cluster.add(start=False)  # see web_ui_screens
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    with Registry(OUTSIDE, place=cluster.outside, credentials="team:p@ss/word") as registry:
        registry.push("web:1", [base_layer(), layer(directory("www"), entry("www/index.html", "the shop"))],
                      APPLICATION)
        run_script(cluster, "week.js", desktop.inside, WeekHost(cluster, image_server, registry))
    check_catalog_refusals(cluster[1], image_server.url)


main()
