"""Debian's OVN and Open vSwitch for tests. The userspace datapath carries the packets, so no kernel module is needed.

`Central` is OVN's databases alone, which is enough for tests of the API. `OvnCluster` also makes each member a chassis:

    member --eth0---- bridge0 (10.77.0.0/24)      cluster traffic; cut() and heal() act only here
           --wire0--- tunnels (192.0.2.0/24)      Geneve between the chassis
           --uplink0- outside (198.51.100.0/24)   the parent of the physical network UPLINK

The three bridges are in the namespace `cluster.outside`, which is the uplink's gateway. Every process has the test's ID
in its environment, so the harness removes it.
"""
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import threading

import harness
from harness import wait_until
from host_cluster import HostCluster, HostMember
from overlay_cluster import PORT, SECONDS, Place

UPLINK, UPLINK_PARENT = "UPLINK", "uplink0"
OUTSIDE, OUTSIDE6 = "198.51.100.1", "2001:db8:100::1"
ROUTES, ROUTES6 = "203.0.113.0/24", "2001:db8:200::/56"  # on the outside host's link, as l2proxy expects
UPLINK_KEYS = {"ipv4.gateway": f"{OUTSIDE}/24", "ipv4.ovn.ranges": "198.51.100.10-198.51.100.99", "ipv4.routes": ROUTES,
               "ipv6.gateway": f"{OUTSIDE6}/64", "ipv6.routes": ROUTES6, "dns.nameservers": OUTSIDE}
TUNNELS = "192.0.2"
SCHEMAS = {"nb": "/usr/share/ovn/ovn-nb.ovsschema", "sb": "/usr/share/ovn/ovn-sb.ovsschema",
           "db": "/usr/share/openvswitch/vswitch.ovsschema"}


def _decode(value):
    """Turns OVSDB's JSON into dictionaries, lists and strings. A set of one element is that element."""
    if not isinstance(value, list):
        return value
    kind, content = value
    if kind == "map":
        return {_decode(key): _decode(item) for key, item in content}
    return [_decode(item) for item in content] if kind == "set" else content


def _rows(text):
    table = json.loads(text)
    return [dict(zip(table["headings"], map(_decode, row))) for row in table["data"]]


def expect(source, target, outcome, address=None, port=PORT, target_port=PORT):
    """Waits until a connection has this outcome: the source address that the target sees, "rejected" or None."""
    address = address or target.ipv4

    def attempt():  # A change of the rules can break it at any step, so no step waits for long.
        with target.socket(socket.SOCK_STREAM, address, 2) as server, \
                source.socket(socket.SOCK_STREAM, address, 2) as client:
            server.bind(("::" if ":" in address else "0.0.0.0", target_port))
            server.listen()
            try:
                client.connect((address, port))
            except OSError as error:
                return "rejected" if isinstance(error, ConnectionRefusedError) else None
            accepted, peer = server.accept()
            accepted.close()
            return peer[0]
    wait_until(lambda: attempt() == outcome, SECONDS, f"{outcome} from {source.ipv4} to {address} port {port}")


def ping(source, address):
    """Waits for an answer. BusyBox sends only one request, which a chassis may drop while it installs its flows."""
    script = f"busybox ping -c1 -W2 {address} >/dev/null 2>&1 && echo answered || :"
    wait_until(lambda: source.run("sh", "-c", script), SECONDS, f"an answer from {address} to {source.ipv4}")


class Programs:
    """Programs of OVN or Open vSwitch that share one directory for their sockets, databases and logs."""

    def __init__(self, name, launcher=()):
        assert shutil.which("ovn-northd") and shutil.which("ovs-vswitchd"), \
            "the packages ovn-central, ovn-host and openvswitch-switch are needed"
        self.dir = os.path.join(harness.CURRENT.dir, name)
        self.launcher, self.commands, self.processes = launcher, {}, {}
        self.variables = {f"{product}_{kind}DIR": self.dir for product in ("OVS", "OVN")
                          for kind in ("RUN", "LOG", "SYSCONF")}
        os.mkdir(self.dir)

    def _environment(self):
        return os.environ | self.variables | {"COVEY_TEST_ID": harness.CURRENT.id}

    def run(self, *command):
        result = subprocess.run(command, env=self._environment(), text=True, capture_output=True, check=False,
                                timeout=2 * SECONDS)
        assert result.returncode == 0, (command, result.stderr)
        return result.stdout

    def add(self, name, *command):
        self.commands[name] = [*command, "-vconsole:off", "-vsyslog:off", f"--log-file={self.dir}/{name}.log",
                               f"--pidfile={self.dir}/{name}.pid"]
        self.start(name)

    def add_database(self, name, *options):
        self.run("ovsdb-tool", "create", f"{self.dir}/{name}.db", SCHEMAS[name])
        self.add(name, "ovsdb-server", f"{self.dir}/{name}.db", f"--remote=punix:{self.dir}/{name}.sock", *options)

    def start(self, *names):
        """Starts these programs, or all that are not running."""
        for name in names or [one for one in self.commands if one not in self.processes]:
            with contextlib.suppress(FileNotFoundError):  # A killed program leaves its PID file.
                os.unlink(f"{self.dir}/{name}.pid")
            self.processes[name] = subprocess.Popen([*self.launcher, *self.commands[name]], env=self._environment(),
                                                    stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                                    stderr=subprocess.DEVNULL)
            wait_until(lambda name=name: self._has_started(name), SECONDS, f"{name} in {self.dir} to start", every=0.02)

    def _has_started(self, name):
        if self.commands[name][0] != "ovsdb-server":
            return os.path.exists(f"{self.dir}/{name}.pid")
        with socket.socket(socket.AF_UNIX) as client:
            return client.connect_ex(f"{self.dir}/{name}.sock") == 0

    def kill(self, *names):
        """Kills these programs, or all."""
        for name in names or list(self.processes):
            process = self.processes.pop(name)
            process.kill()
            process.wait()
            if self.commands[name][0] == "ovsdb-server":
                os.unlink(f"{self.dir}/{name}.sock")


class Central(Programs):
    """The programs "nb" and "sb", and "northd" if asked for. `northbound` is the value for the server key.

    `options` are further options of the northbound server, such as "--remote=ptcp:6641".
    """

    def __init__(self, northd=False, options=(), launcher=()):
        super().__init__("ovn-central", launcher)
        self.northbound, self.southbound = f"unix:{self.dir}/nb.sock", f"unix:{self.dir}/sb.sock"
        self.add_database("nb", *options)
        self.add_database("sb")
        if northd:
            self.add("northd", "ovn-northd", f"--ovnnb-db={self.northbound}", f"--ovnsb-db={self.southbound}")
            # Before OVN 26.03, ovn-controller crashes on a southbound database that ovn-northd has not initialized.
            self.nbctl("--wait=sb", "sync")

    def nbctl(self, *arguments):
        return self.run("ovn-nbctl", f"--timeout={SECONDS}", f"--db={self.northbound}", *arguments)

    def sbctl(self, *arguments):
        return self.run("ovn-sbctl", f"--timeout={SECONDS}", f"--db={self.southbound}", *arguments)

    def rows(self, table, *conditions):
        """The rows of a northbound table as dictionaries. Conditions are those of `ovn-nbctl find`."""
        return _rows(self.nbctl("--format=json", "find", table, *conditions))

    def southbound_rows(self, table, *conditions):
        return _rows(self.sbctl("--format=json", "find", table, *conditions))


class ClusteredNorthbound(Programs):
    """The three servers "nb1" to "nb3" of a clustered northbound database."""

    def __init__(self):
        super().__init__("ovn-clustered")
        names = ("nb1", "nb2", "nb3")
        self.northbound = ",".join(f"unix:{self.dir}/{name}.sock" for name in names)
        founder = f"unix:{self.dir}/nb1.raft"
        self.run("ovsdb-tool", "create-cluster", f"{self.dir}/nb1.db", SCHEMAS["nb"], founder)
        for name in names[1:]:
            self.run("ovsdb-tool", "join-cluster", f"{self.dir}/{name}.db", "OVN_Northbound",
                     f"unix:{self.dir}/{name}.raft", founder)
        for name in names:
            self.add(name, "ovsdb-server", f"{self.dir}/{name}.db", f"--remote=punix:{self.dir}/{name}.sock",
                     f"--unixctl={self.dir}/{name}.ctl")
        self.await_leader()

    def role(self, name):
        """Returns "leader", "follower", or None for a server that is joining or knows no leader."""
        text = self.run("ovs-appctl", "-t", f"{self.dir}/{name}.ctl", "cluster/status", "OVN_Northbound")
        status = dict(line.split(": ", 1) for line in text.splitlines() if ": " in line)
        return status["Role"] if status["Status"] == "cluster member" and status["Leader"] != "unknown" else None

    def await_leader(self):
        """Waits until all servers follow one leader, and returns its name."""
        def find():
            roles = {name: self.role(name) for name in self.processes}
            return sorted(map(str, roles.values())) == ["follower", "follower", "leader"] and max(roles, key=roles.get)
        return wait_until(find, SECONDS, "a leader of the northbound database")

    def nbctl(self, *arguments):
        return self.run("ovn-nbctl", f"--timeout={SECONDS}", f"--db={self.northbound}", *arguments)


class Chassis(Programs):
    """The programs "db", "ovs-vswitchd" and "ovn-controller" of one member. Its `name` differs from the member's."""

    def __init__(self, index, launcher):
        super().__init__(f"ovs{index}", launcher)
        self.name, self.address = f"chassis{index}", f"{TUNNELS}.{index}"

    def vsctl(self, *arguments):
        return self.run("ovs-vsctl", f"--timeout={SECONDS}", *arguments)

    def rows(self, table, *conditions):
        return _rows(self.vsctl("--format=json", "find", table, *conditions))

    def ports(self):
        """Maps the logical ports that are plugged in to their interfaces."""
        return {row["external_ids"]["iface-id"]: row["name"] for row in self.rows("Interface")
                if "iface-id" in row["external_ids"]}

    def mappings(self):
        """ovn-bridge-mappings as a dictionary."""
        text = self.rows("Open_vSwitch")[0]["external_ids"].get("ovn-bridge-mappings", "")
        return dict(one.split(":") for one in text.split(",") if one)

    def install(self, hostname, southbound):
        self.add_database("db")
        ids = {"system-id": self.name, "hostname": hostname, "ovn-remote": southbound, "ovn-encap-type": "geneve",
               "ovn-encap-ip": self.address, "ovn-bridge-datapath-type": "netdev"}
        frugal = {"n-handler-threads": 1, "n-revalidator-threads": 1, "stats-update-interval": 3600000}
        self.vsctl("--no-wait", "init", "--", "set", "Open_vSwitch", ".",
                   *(f'external_ids:{key}="{value}"' for key, value in ids.items()),
                   *(f"other_config:{key}={value}" for key, value in frugal.items()),
                   "--", "add-br", "br-phy", "--", "set", "Bridge", "br-phy", "datapath_type=netdev",
                   "--", "add-port", "br-phy", "wire0",
                   "--", "add-br", "br-int", "--", "set", "Bridge", "br-int", "datapath_type=netdev",
                   "fail_mode=secure", "other_config:disable-in-band=true")
        self.add("ovs-vswitchd", "ovs-vswitchd", "--disable-system")
        self.add("ovn-controller", "ovn-controller")

    def start(self, *names):
        super().start(*names)
        if "ovs-vswitchd" in self.processes and (not names or "ovs-vswitchd" in names):
            # The userspace datapath ends its tunnels on a bridge of Open vSwitch.
            self.vsctl("wait-until", "Interface", "br-phy", "ofport>0")
            self.run(*self.launcher, "sh", "-ec",
                     f"ip addr replace {self.address}/24 dev br-phy; ip link set br-phy up")
            threading.Thread(target=self._restart_after_abort, args=(self.processes["ovs-vswitchd"],),
                             daemon=True).start()

    def _restart_after_abort(self, process):
        """Restarts ovs-vswitchd as its service would. In version 3.1, the userspace datapath can fail an assertion in
        conn_update_state() while it translates addresses."""
        if process.wait() == -signal.SIGABRT and self.processes.get("ovs-vswitchd") is process:
            print(f"ovs-vswitchd of {self.name} aborted, and is restarted", flush=True)
            self.start("ovs-vswitchd")


class OvnMember(HostMember):
    """A member whose daemon looks for Open vSwitch in the directory of `chassis`."""

    def __init__(self, index, host, core_host, namespace):
        super().__init__(index, host, core_host, namespace)
        self.chassis = Chassis(index, self.inside)

    def environment(self):
        return super().environment() | self.chassis.variables


class OvnCluster(HostCluster):
    """A formed cluster that is connected to `central`. Members whose index is in `without` get no Open vSwitch until
    install() is called for them. A gateway fails over only if two other chassis are left."""

    member_class = OvnMember

    def __init__(self, count, without=(), **options):
        super().__init__(count, **options)
        self.outside = Place(self.switch, OUTSIDE, OUTSIDE6)
        self._ip(self.switch, "link add tunnels up type bridge",
                 "link add outside up address 02:00:00:00:00:01 type bridge",  # It must not follow its ports'.
                 f"addr add {OUTSIDE}/24 dev outside", f"addr add {OUTSIDE6}/64 dev outside nodad",
                 f"route add {ROUTES} dev outside", f"route add {ROUTES6} dev outside")
        self.central = Central(northd=True, launcher=("nsenter", f"--net=/run/netns/{self.switch}", "--"))
        for member in self.members:
            self.connect(member)
            if member.index not in without:
                self.install(member)
        self[1].rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": self.central.northbound}})

    @staticmethod
    def _ip(namespace, *lines):
        subprocess.run(["ip", "-n", namespace, "-batch", "-"], input="\n".join(lines) + "\n", text=True, check=True)

    def add_link(self, member, name, bridge):
        port = f"{bridge}{member.index}"
        self._ip(self.switch, f"link add {port} up master {bridge} type veth peer {name} netns {member.namespace}")
        self.outside.run("ethtool", "-K", port, "tx", "off")  # The userspace datapath computes no checksums.

    def connect(self, member):
        """Gives a member its links wire0 and uplink0. Call this and install() for a member that is added later."""
        for name, bridge in (("wire0", "tunnels"), (UPLINK_PARENT, "outside")):
            self.add_link(member, name, bridge)
        # The kernel also receives the frames of wire0, and must not answer them.
        self._ip(member.namespace, "link set wire0 arp off addrgenmode none", "link set wire0 up")

    def install(self, member):
        """Starts Open vSwitch and ovn-controller on a member."""
        member.chassis.install(member.name, self.central.southbound)
        self.central.sbctl("wait-until", "Chassis", member.chassis.name)

    def asked(self):
        return self.running()[0]

    def create_uplink(self, config=None):
        """Creates the physical network UPLINK. `config` adds to UPLINK_KEYS."""
        for member in self:
            self.asked().rest.post(f"/1.0/networks?target={member.name}",
                                   {"name": UPLINK, "type": "physical", "config": {"parent": UPLINK_PARENT}})
        self.asked().rest.post("/1.0/networks",
                               {"name": UPLINK, "type": "physical", "config": UPLINK_KEYS | (config or {})})

    def create_network(self, name, config=None, project="default"):
        """Creates an OVN network on UPLINK, and returns its configuration."""
        self.asked().rest.post(f"/1.0/networks?project={project}",
                               {"name": name, "type": "ovn", "config": {"network": UPLINK} | (config or {})})
        return self.asked().rest.get(f"/1.0/networks/{name}?project={project}")["config"]

    def launch(self, name, member, network, project="default", nic=None):
        """Starts an instance with eth0 in the network, and returns its Place. Call import_image() first."""
        devices = {"root": {"type": "disk", "path": "/", "pool": "default"},
                   "eth0": {"type": "nic", "network": network, "name": "eth0"} | (nic or {})}
        self.asked().rest.post(f"/1.0/instances?target={member.name}&project={project}",
                               {"name": name, "source": {"type": "image", "alias": "busybox"}, "devices": devices})
        self.asked().rest.put(f"/1.0/instances/{name}/state?project={project}", {"action": "start"})
        return self.instance(name, project)

    def instance(self, name, project="default"):
        """The Place of a running instance, once DHCP has given it an IPv4 address and a default route."""
        pid = self.asked().rest.get(f"/1.0/instances/{name}/state?project={project}")["pid"]
        place = Place(f"../../proc/{pid}/ns/net", None)
        wait_until(lambda: place.run("ip", "route", "show", "default"), SECONDS, f"the DHCP lease of {name}", every=0.2)
        place.ipv4 = next(one for one in place.addresses() if ":" not in one)
        return place

    def settle(self):
        """Waits until every chassis has applied the northbound database. All chassis must be running."""
        self.central.nbctl("--wait=hv", "sync")
