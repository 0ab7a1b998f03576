"""The manual's steps for OVN's databases on three hosts. The commands of Debian's units run without systemd."""
import pathlib
import re
import subprocess

import leftovers
from harness import ROOT, main, needs_covey, test, wait_until
from namespaces import NETWORK
from ovn_lab import OvnCluster, Programs

SECONDS = 120
DATABASES = {"nb": ("OVN_Northbound", 6643), "sb": ("OVN_Southbound", 6644)}
PAGE = pathlib.Path(ROOT, "docs", "reference", "ovn.md").read_text()
OPTIONS = re.search(r'^OVN_CTL_OPTS="(.*?)"', PAGE, re.M | re.S).group(1).replace("\\", "").replace("192.0.2", NETWORK)
AWAIT_NORTHD = re.search(r"`(ovn-nbctl --db=LIST [^`]* sync)`", PAGE).group(1)


def option(name):
    return re.search(rf"--{name}=(\S+)", OPTIONS).group(1)


class DatabaseHost(Programs):
    def __init__(self, name, namespace, address):
        super().__init__(name, ("nsenter", f"--net=/run/netns/{namespace}", "--"))
        self.address, self.options = address, []

    def unit(self, name, options):
        text = pathlib.Path(f"/lib/systemd/system/{name}.service").read_text()
        command = re.search(r"^ExecStart=(.*) \$OVN_CTL_OPTS", text, re.M)
        subprocess.Popen([*self.launcher, *command.group(1).split(), *options], env=self._environment(),
                         stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def install(self, remote):
        """Starts the clustered databases, after the standalone ones that the package starts."""
        for database in DATABASES:
            self.unit(f"ovn-ovsdb-server-{database}", [])
            wait_until(pathlib.Path(self.dir, f"ovn{database}_db.sock").exists, SECONDS, "a standalone database")
        self.restart(remote)

    def restart(self, remote):
        self.power_off()
        self.options = []
        for word in OPTIONS.split():
            key, value = word.split("=")
            value = remote if key.endswith("remote-addr") else self.address if key.endswith("-addr") else value
            self.options += [f"{key}={value}"] if value else []
        for database in DATABASES:
            self.unit(f"ovn-ovsdb-server-{database}", self.options)

    def start_northd(self):
        self.unit("ovn-northd", self.options)

    def power_off(self):
        """A host loses its PID files. With them, ovn-ctl would take a zombie for a running server."""
        leftovers.kill_all(self.dir)
        for file in pathlib.Path(self.dir).glob("*.pid"):
            file.unlink()

    def control(self, database, *words):
        return subprocess.run(["ovn-appctl", "-t", f"{self.dir}/ovn{database}_db.ctl", words[0], DATABASES[database][0],
                               *words[1:]], capture_output=True, text=True, check=False).stdout

    def has_servers(self, count):
        texts = [self.control(database, "cluster/status") for database in DATABASES]
        return all("Status: cluster member" in text and len(re.findall(r"^ +\w+ \(\w+ at tcp:", text, re.M)) == count
                   for text in texts)


def network_works(cluster, name):
    """The instance gets its address from ovn-controller, so the change has passed both databases and ovn-northd."""
    cluster.create_network(name, {"ipv6.address": "none"})
    cluster.launch(f"in-{name}", cluster[1], name).reach(cluster.outside)


@test(600, cost="long")
def ovn_databases_on_three_hosts():
    needs_covey("covey's own guide")
    cluster = OvnCluster(1)
    cluster.import_image()
    namespaces = {number: cluster.create_host_namespace(number, f"{NETWORK}.{number}") for number in (21, 22, 23)}
    first, second, third = (DatabaseHost(f"ovn{n}", namespace, f"{NETWORK}.{n}") for n, namespace in namespaces.items())
    first.install(None)
    for host in (second, third):
        host.install(first.address)
    wait_until(lambda: third.has_servers(3), SECONDS, "three servers", every=0.5)
    first.restart(second.address)  # Its next start after the manual's step 3 must keep its place in the cluster.
    wait_until(lambda: first.has_servers(3), SECONDS, "the first host's return", every=0.5)
    for host in (first, second, third):  # As late as possible, so that the manual's steps must wait for it.
        host.start_northd()
    cluster[1].covey("config", "set", "network.ovn.northbound_connection", option("ovn-northd-nb-db"))
    sync = [*first.launcher, *AWAIT_NORTHD.replace("LIST", option("ovn-northd-nb-db")).split()]
    wait_until(lambda: subprocess.run(sync, check=False).returncode == 0, SECONDS, "ovn-northd", every=0.5)
    cluster[1].chassis.vsctl("set", "open_vswitch", ".", f'external_ids:ovn-remote="{option("ovn-northd-sb-db")}"')
    cluster.central.kill()
    cluster.create_uplink()
    network_works(cluster, "before")

    first.power_off()

    def kick():
        for database, (_, port) in DATABASES.items():
            second.control(database, "cluster/kick", f"tcp:{first.address}:{port}")
        return second.has_servers(2)
    wait_until(kick, SECONDS, "two servers", every=1)
    network_works(cluster, "without")
    replacement = DatabaseHost("replacement", namespaces[21], first.address)
    replacement.install(second.address)
    replacement.start_northd()
    wait_until(lambda: replacement.has_servers(3), SECONDS, "three servers again", every=0.5)
    second.power_off()
    wait_until(lambda: all(any("Role: leader" in host.control(name, "cluster/status") for host in (replacement, third))
                           for name in DATABASES), SECONDS, "leaders", every=0.5)
    network_works(cluster, "after")


main()
