"""The buttons of the Overview repair real faults; gateway/ui/test/remedies.js has the steps."""
import contextlib
import pathlib
import socket
import ssl

from acme_authority import Authority
from alert_receivers import WebReceiver
from background import speed_up
from browser import Host, run_script
from harness import PORT, Cluster, main, test

DOMAIN = "cloud.example.net"
HOUR = 3600


class FaultyHost(Host):
    def __init__(self, cluster, authority):
        super().__init__(cluster)
        self.first, self.authority, self.web = cluster[1], authority, WebReceiver()
        self.web.respond = lambda request: 429
        self.web.retry_after = HOUR  # so that only a test ends the pause

    def ip(self, *words):
        return self.first.run(["ip", *words]).stdout

    def fails(self, *words):
        assert self.first.covey(*words, check=False).returncode == 1

    def block_snapshots(self, is_blocked):
        self.first.run(["chattr", "+i" if is_blocked else "-i", f"{self.first.dir}/storage-pools/default/snapshots"])

    def mount_target(self, is_mounted):
        here, away = pathlib.Path(self.first.test.dir, "nas"), pathlib.Path(self.first.test.dir, "away")
        away.rename(here) if is_mounted else here.rename(away)

    def fail_scheduled_backup(self, path):
        """Sends the request of a schedule."""
        target = {} if path.endswith("database") else {"target": {"name": "nas"}}
        operation = self.first.rest.post(f"/1.0{path}", target | {"scheduled": True}, wait=False)
        assert self.first.rest.request("GET", f"/1.0/operations/{operation['id']}/wait").metadata["err"]

    def files_named(self, member, name):
        return [path.read_text() for path in pathlib.Path(self.members[member].dir, "storage-pools").rglob(name)]

    def web_url(self):
        return f"{self.web.url}/hook"

    def repair_receiver(self):
        self.web.respond = lambda request: 200

    def subjects(self):
        return [message["subject"] for message in self.web.messages("/hook")]

    def order_with_wrong_dns(self):
        """The members share one network namespace, so only one of them can have the port."""
        self.authority.resolve_all_to("127.0.0.1")
        config = self.authority.settings(DOMAIN) | {"acme.http.port": f"{self.first.host}:80"}
        self.first.rest.patch("/1.0", {"config": config})

    def correct_dns(self):
        self.authority.resolve_all_to(self.first.host)

    def presents_trusted_certificate(self):
        context, address = ssl.create_default_context(cafile=self.authority.roots), (self.first.host, PORT)
        with contextlib.suppress(ssl.SSLCertVerificationError), socket.create_connection(address) as connection:
            context.wrap_socket(connection, server_hostname=DOMAIN).close()
            return True
        return False


@test(600, cost="long")
def web_ui_remedies():
    speed_up()
    cluster = Cluster(3)
    cluster.import_image()
    member = cluster[1]
    with Authority() as authority:
        host = FaultyHost(cluster, authority)
        host.ip("link", "add", "lan0", "up", "type", "bridge")
        member.covey("backup", "target", "add", "nas", host.directory())
        member.covey("init", "busybox", "db", "--volume", "data:/data", "--target", member.name)
        member.covey("config", "device", "add", "db", "eth0", "nic", "nictype=bridged", "parent=lan0", "host_name=db0")
        member.covey("start", "db")
        run_script(cluster, "remedies.js", host=host)
    member.covey("stop", "--force", "db")


main()
