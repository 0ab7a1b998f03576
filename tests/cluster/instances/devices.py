"""Devices of running containers, tested by their effect. A refused change leaves nothing behind."""
import ctypes
import datetime
import os
import socket
import subprocess
import threading
import time

from harness import busybox_image, execute, main, refused, test, wait_until
from namespaces import inside
from host_cluster import LEASE, HostCluster, pid_of, run_inside

# An echo server on one port, with a thread per client or for datagrams.
ECHO = """
import os, socket, sys, threading
os.umask(0)
kind, address = sys.argv[1], sys.argv[2]
family = socket.AF_UNIX if "/" in address else socket.AF_INET
where = address if family == socket.AF_UNIX else (address.split(":")[0], int(address.split(":")[1]))
sock = socket.socket(family, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
sock.bind(where)
print("ready", flush=True)
def serve(client):
    while data := client.recv(65536):
        client.sendall(data)
    client.close()
if kind == "udp":
    while True:
        data, peer = sock.recvfrom(65536)
        sock.sendto(data, peer)
sock.listen()
while True:
    threading.Thread(target=serve, args=(sock.accept()[0],), daemon=True).start()
"""


# Requests and applies a DHCP lease.


def links_of(member, name):
    return set(run_inside(member, name, "ls /sys/class/net").split()) - {"lo"}


def volatile_of(member, name, device):
    start = f"volatile.{device}."
    config = member.rest.get(f"/1.0/instances/{name}")["config"]
    return {key.removeprefix(start) for key in config if key.startswith(start)}


def reboot(member, name):
    pid = pid_of(member, name)
    execute(member.rest, name, ["reboot"])  # init may kill the command before it exits
    wait_until(lambda: pid_of(member, name) not in (0, pid), 60, f"the reboot of {name}")
    wait_until(lambda: links_of(member, name) == {"eth0"}, 30, f"the interface of {name}")


def echo_server(*command):
    server = subprocess.Popen([*command[:-2], "python3", "-c", ECHO, *command[-2:]], stdout=subprocess.PIPE, text=True)
    assert server.stdout.readline() == "ready\n"
    return server


def seconds_of(call):
    begun = time.monotonic()
    call()
    return time.monotonic() - begun


def pump(sender, receiver, megabytes):
    """Sends data from one socket to another while reading concurrently."""
    data = bytes(megabytes << 20)

    def send():
        sender.sendall(data)
        sender.shutdown(socket.SHUT_WR)
    thread = threading.Thread(target=send)
    thread.start()
    got = 0
    while chunk := receiver.recv(1 << 20):
        got += len(chunk)
    thread.join()
    assert got == len(data), got


def check_names(one, other):
    """Placement avoids members where the instance's DNS name is already used in its project and networks."""
    one.rest.post("/1.0/projects", {"name": "p2", "config": {"features.images": "false", "features.profiles": "false"}})
    new = {"profiles": ["default", "nets"], "source": {"type": "image", "alias": "busybox"}}
    for name, free in (("C1", other), ("C1", other), ("C2", one), ("C2", one)):
        plan = one.rest.post("/1.0/instances?dry-run=1", new | {"name": name})
        assert plan["member"] == free.name, plan
    plan = one.rest.post("/1.0/instances?project=p2&dry-run=1", new | {"name": "c1"})
    assert "name" not in " ".join(member["why"] for member in plan["members"]), plan
    one.rest.delete("/1.0/projects/p2")


def check_interfaces(one, other):
    """A profile's NIC on all members, then one container's own."""
    for member in (one, other):
        one.rest.post(f"/1.0/networks?target={member.name}", {"name": "br0"})
    one.rest.post("/1.0/networks", {"name": "br0", "config": {
        "ipv4.address": "10.99.0.1/24", "ipv4.dhcp.ranges": "10.99.0.100-10.99.0.199", "ipv6.address": "none"}})
    before = {member: member.interfaces() for member in (one, other)}
    tables = one.tables()
    one.lxc("profile", "device", "add", "nets", "eth0", "nic", "network=br0")
    for member, name in ((one, "c1"), (other, "c2")):
        assert links_of(one, name) == {"eth0"}, name
        run_inside(one, name, f"{LEASE} && ping -c 1 -W 5 10.99.0.1")
        assert len(member.interfaces() - before[member]) == 1
    check_names(one, other)
    config = one.rest.get("/1.0/instances/c1")["config"]
    assert config["volatile.eth0.name"] == "eth0" and config["volatile.eth0.host_name"] in one.interfaces(), config

    # Limits and filters are added and removed live.
    link = config["volatile.eth0.host_name"]
    with inside(one):
        listener = socket.create_server(("10.99.0.1", 0))
    port = listener.getsockname()[1]

    def connect():
        libc = ctypes.CDLL(None)
        with open(f"/proc/{pid_of(one, 'c1')}/ns/net", "rb") as there, open("/proc/thread-self/ns/net", "rb") as here:
            assert libc.setns(there.fileno(), 0) == 0
            try:
                client = socket.create_connection(("10.99.0.1", port), 60)
            finally:
                libc.setns(here.fileno(), 0)
        return client, listener.accept()[0]
    wait_until(lambda: seconds_of(lambda: pump(*connect(), 4)) < 1, 60, "a transfer faster than the limits allow")
    one.lxc("config", "device", "override", "c1", "eth0", "ipv4.address=10.99.0.9", "limits.ingress=16Mbit",
            "limits.egress=8Mbit", "security.mac_filtering=true", "security.ipv4_filtering=true",
            "ipv4.routes=198.51.100.0/24")
    assert one.rest.get("/1.0/instances/c1")["config"]["volatile.eth0.host_name"] == link
    run_inside(one, "c1", f"{LEASE} && ip addr show dev eth0 | grep 10.99.0.9/24")
    for way in (0, 1):
        pair = connect()
        seconds = seconds_of(lambda: pump(pair[way], pair[1 - way], 4))  # noqa: B023
        assert 1.2 < seconds < 15, (way, seconds)
    run_inside(one, "c1", "ip addr add 10.99.0.77/24 dev eth0 && ping -c 1 -W 5 10.99.0.1")
    run_inside(one, "c1", "ping -c 1 -W 1 -I 10.99.0.77 10.99.0.1", good=False)
    run_inside(one, "c1", "ip addr add 198.51.100.1/32 dev eth0 && ping -c 1 -W 5 -I 198.51.100.1 10.99.0.1")
    one.lxc("config", "device", "set", "c1", "eth0", "security.ipv4_filtering=false")
    run_inside(one, "c1", "ping -c 1 -W 5 -I 10.99.0.77 10.99.0.1")
    run_inside(one, "c1", "ip link set dev eth0 address 00:16:3e:00:00:99 && ping -c 1 -W 1 10.99.0.1", good=False)

    run_inside(one, "c1", f"ip link set dev eth0 address {config['volatile.eth0.hwaddr']} && {LEASE}")

    # A NIC with address filtering and no fixed address keeps the address that its network assigned.
    address = "ip -4 -o addr show dev eth0 | grep -o '10[.]99[0-9.]*' | head -n 1"
    had = run_inside(one, "c2", address)
    one.lxc("config", "device", "override", "c2", "eth0", "security.ipv4_filtering=true")
    run_inside(one, "c2", f"{LEASE} && ping -c 1 -W 5 10.99.0.1")
    assert run_inside(one, "c2", address) == had != "", had
    run_inside(one, "c2", "ip addr add 10.99.0.77/24 dev eth0 && ! ping -c 1 -W 1 -I 10.99.0.77 10.99.0.1")
    one.lxc("config", "device", "remove", "c2", "eth0")
    run_inside(one, "c2", LEASE)

    # A refused change leaves no interface and no record.
    now, devices = one.interfaces(), one.rest.get("/1.0/instances/c1")["devices"]
    for options, error in ((f"nictype=p2p host_name={link}", f'already has an interface "{link}"'),
                           ("nictype=p2p name=lo", "loopback interface"),
                           ("nictype=bridged parent=nope", "doesn't exist"),
                           ("network=br0", 'Instance DNS name "c1" already used on network'),
                           ("nictype=bridged parent=br0", 'Instance DNS name "c1" already used on network'),
                           ("nictype=bridged parent=eth0", "is not a bridge"),
                           ("nictype=bridged parent=br0 vlan=5", "VLAN filtering is not enabled"),
                           ("nictype=routed parent=eth0 ipv6.address=2001:db8::2", "Routed mode requires sysctl")):
        result = one.lxc("config", "device", "add", "c1", "bad", "nic", *options.split(), check=False)
        assert result.returncode == 1 and error in result.stderr, (options, result.stderr)
        assert one.interfaces() == now and one.rest.get("/1.0/instances/c1")["devices"] == devices, options
    one.lxc("init", "busybox", "taker", "--target", one.name)
    one.lxc("init", "busybox", "twin", "--target", one.name)
    one.lxc("config", "device", "add", "twin", "eth0", "nic", "network=br0", "hwaddr=00:16:3e:00:00:98")
    one.lxc("config", "device", "add", "taker", "eth0", "nic", "nictype=bridged", "parent=br0")
    for address in ("hwaddr=00:16:3E:00:00:98", "ipv4.address=10.99.0.9"):  # the latter is c1's
        result = one.lxc("config", "device", "set", "taker", "eth0", address, check=False)
        assert result.returncode == 1 and "already defined on another NIC" in result.stderr, (address, result.stderr)
    one.lxc("config", "device", "remove", "taker", "eth0")
    one.lxc("delete", "twin")
    one.lxc("config", "device", "add", "taker", "bad", "nic", "nictype=p2p", "host_name=br0")
    result = one.lxc("start", "taker", check=False)
    assert result.returncode == 1 and 'already has an interface "br0"' in result.stderr, result.stderr
    assert one.interfaces() == now, "an interface of the host went with a start that failed"
    one.lxc("delete", "taker")

    # An address in the parent's subnet, which the host answers for by proxy ARP.
    run_inside(one, "c1", "ip route del default")
    one.lxc("config", "device", "add", "c1", "far", "nic", "nictype=routed", "parent=eth0", "ipv4.address=10.98.0.2")
    other.shell("ip", "route", "add", "10.98.0.2", "dev", "eth0")
    other.shell("busybox", "ping", "-c", "1", "-W", "5", "10.98.0.2")
    one.lxc("config", "device", "remove", "c1", "far")
    assert one.interfaces() == now and "10.98" not in one.shell("ip", "neigh", "show", "proxy")
    one.lxc("config", "device", "add", "c1", "far", "nic", "nictype=macvlan", "parent=eth0", "name=mac0")
    assert links_of(one, "c1") == {"eth0", "mac0"}
    run_inside(one, "c1", "ip link set mac0 down && ip link set mac0 name mac1")
    one.lxc("config", "device", "remove", "c1", "far")
    assert links_of(one, "c1") == {"eth0"}

    run_inside(one, "c1", LEASE)
    check_proxies(one, other)

    # A NIC that was changed after the start is still present after a reboot from inside.
    one.lxc("launch", "busybox", "c3", "--target", one.name, "-n", "br0")
    one.lxc("config", "device", "set", "c3", "eth0", "limits.ingress=10Mbit")
    reboot(one, "c3")
    one.lxc("delete", "-f", "c3")

    # A reboot keeps the devices; a stop leaves nothing behind.
    reboot(one, "c1")
    wait_until(lambda: "limit rate" in one.shell("nft", "list", "ruleset"), 30, "its limits")
    one.lxc("profile", "device", "remove", "nets", "eth0")
    assert links_of(one, "c2") == set() and other.interfaces() == before[other]
    assert volatile_of(one, "c2", "eth0") == {"hwaddr"}
    for name in ("nat", "eth0"):
        one.lxc("config", "device", "remove", "c1", name)
    assert volatile_of(one, "c1", "eth0") == {"hwaddr"}
    assert links_of(one, "c1") == set() and one.interfaces() == before[one]
    assert one.tables() == tables
    listener.close()


def talk(member, family, address, kind=socket.SOCK_STREAM, header=None):
    """Sends a message from the member's host, and returns the reply."""
    with inside(member):
        client = socket.socket(family, kind)
    client.settimeout(10)
    client.connect(address)
    client.sendall(b"hello")
    answer = b""
    while len(answer) < 5 + len(header or b""):
        answer += client.recv(4096)
    client.close()
    return answer


def check_proxies(one, other):
    """Proxy devices forward in both directions, survive a daemon outage, and end with the container."""
    pid = pid_of(one, "c1")
    into = ("nsenter", "-n", "-t", str(pid))
    host = ("nsenter", f"--net=/run/netns/{one.namespace}")
    servers = [echo_server(*into, "tcp", "127.0.0.1:80"), echo_server(*into, "udp", "127.0.0.1:53"),
               echo_server(*host, "tcp", "127.0.0.1:81"), echo_server("unix", f"/proc/{pid}/root/tmp/echo")]
    file = f"{one.test.dir}/echo"
    for name, options in (("web", "listen=tcp:127.0.0.1:8080-8081 connect=tcp:127.0.0.1:80"),
                          ("dns", "listen=udp:127.0.0.1:5353 connect=udp:127.0.0.1:53"),
                          ("out", "listen=tcp:127.0.0.1:8082 connect=tcp:127.0.0.1:81 bind=instance"),
                          ("file", f"listen=unix:{file} connect=unix:/tmp/echo uid=7 gid=8 mode=0620"),
                          ("head", "listen=tcp:127.0.0.1:8083 connect=tcp:127.0.0.1:80 proxy_protocol=true")):
        one.lxc("config", "device", "add", "c1", name, "proxy", *options.split())
    result = one.lxc("config", "device", "add", "c1", "again", "proxy", "listen=tcp:127.0.0.1:8080",
                     "connect=tcp:127.0.0.1:80", check=False)
    assert result.returncode == 1 and "Address already in use" in result.stderr, result.stderr
    assert "again" not in one.rest.get("/1.0/instances/c1")["devices"]
    stat = os.stat(file)
    assert (stat.st_uid, stat.st_gid, stat.st_mode & 0o777) == (7, 8, 0o620), stat
    one.stop()  # forwarding continues
    for port in (8080, 8081):
        assert talk(one, socket.AF_INET, ("127.0.0.1", port)) == b"hello"
    assert talk(one, socket.AF_INET, ("127.0.0.1", 5353), socket.SOCK_DGRAM) == b"hello"
    assert talk(one, socket.AF_UNIX, file) == b"hello"
    answer = talk(one, socket.AF_INET, ("127.0.0.1", 8083), header=b"PROXY TCP4 127.0.0.1 127.0.0.1 1 8083\r\n")
    assert answer.startswith(b"PROXY TCP4 127.0.0.1 127.0.0.1 ") and answer.endswith(b" 8083\r\nhello"), answer
    one.start()
    assert run_inside(one, "c1", "(echo hello; sleep 0.5) | nc 127.0.0.1 8082") == "hello\n"
    one.lxc("config", "device", "set", "c1", "web", "listen=tcp:127.0.0.1:8090")
    assert talk(one, socket.AF_INET, ("127.0.0.1", 8090)) == b"hello"
    try:
        raise AssertionError(talk(one, socket.AF_INET, ("127.0.0.1", 8080)))
    except ConnectionRefusedError:
        pass

    # With NAT the kernel forwards, and the server sees the client's address.
    servers.append(echo_server(*into, "tcp", "10.99.0.9:82"))
    own = one.host
    one.lxc("config", "device", "add", "c1", "nat", "proxy", f"listen=tcp:{own}:8084", "connect=tcp:0.0.0.0:82",
            "nat=true")
    assert talk(other, socket.AF_INET, (own, 8084)) == b"hello"
    one.lxc("config", "device", "add", "c1", "/near", "proxy", "listen=tcp:127.0.0.1:8085", "connect=tcp:0.0.0.0:82",
            "nat=true")
    assert talk(one, socket.AF_INET, ("127.0.0.1", 8085)) == b"hello"
    one.lxc("config", "device", "remove", "c1", "/near")
    for server in servers:
        server.kill()
        server.wait()
    one.lxc("stop", "c1", "--force")
    assert not os.path.exists(file) and "covey_nat" not in one.tables()
    for port in (8090, 8083):
        try:
            raise AssertionError(talk(one, socket.AF_INET, ("127.0.0.1", port)))
        except ConnectionRefusedError:
            pass
    one.lxc("start", "c1")
    assert os.path.exists(file)


def check_priority(member):
    """The host's queues see the priority of a container's packets."""
    member.lxc("config", "device", "add", "c1", "eth0", "nic", "network=br0")
    member.lxc("config", "set", "c1", "limits.network.priority=7")
    member.shell("nft", "add table bridge seen; add chain bridge seen c { type filter hook input priority 0; };"
                 " add rule bridge seen c meta priority 0:7 counter")
    run_inside(member, "c1", f"{LEASE} && ping -c 1 -W 5 10.99.0.1")
    assert "packets 0 " not in member.shell("nft", "list", "table", "bridge", "seen")
    member.shell("nft", "delete", "table", "bridge", "seen")
    member.lxc("config", "unset", "c1", "limits.network.priority")
    assert "meta priority set" not in member.shell("nft", "list", "ruleset")


def check_rules(one, other):
    """Network ACLs and forwards, tested with real packets."""
    one.lxc("config", "device", "set", "c1", "eth0", "ipv4.address=10.99.0.9")
    run_inside(one, "c1", LEASE)
    server = echo_server("nsenter", "-n", "-t", str(pid_of(one, "c1")), "tcp", "10.99.0.9:80")
    other.shell("ip", "route", "add", "10.97.0.1", "via", one.host)
    ping = "ping -c 1 -W 2 10.99.0.1"

    def served():
        try:
            return talk(other, socket.AF_INET, ("10.97.0.1", 8088)) == b"hello"
        except OSError:
            return False
    assert not served()
    for command, error in (("forward create br0 nope", "listen address"),
                           ("forward create br0 10.97.0.1 target_address=10.1.1.1", "not within the network"),
                           ("set br0 security.acls=web", "does not exist")):
        result = one.lxc("network", *command.split(), check=False)
        assert result.returncode == 1 and error in result.stderr, (command, result.stderr)
    one.lxc("network", "forward", "create", "br0", "10.97.0.1", "--target", one.name)
    one.lxc("network", "forward", "port", "add", "br0", "10.97.0.1", "tcp", "8088", "10.99.0.9", "80")
    assert served()

    kept = f"{other.dir}/networks/rules.json"
    os.remove(kept)
    os.mkdir(kept)
    result = one.lxc("network", "acl", "create", "web", check=False)
    assert result.returncode == 1 and f"not be applied on member {other.name}" in result.stderr, result.stderr
    os.rmdir(kept)
    one.lxc("network", "set", "br0", "security.acls=web")
    assert not served()
    run_inside(one, "c1", ping, good=False)
    run_inside(one, "c1", LEASE)
    one.lxc("network", "acl", "rule", "add", "web", "ingress", "action=allow", "protocol=tcp", "destination_port=80")
    assert served()
    run_inside(one, "c1", ping, good=False)
    one.lxc("network", "acl", "rule", "add", "web", "egress", "action=allow", "protocol=icmp4",
            "destination=10.99.0.0-10.99.0.1")
    run_inside(one, "c1", ping)
    one.lxc("network", "acl", "rule", "add", "web", "egress", "action=drop", "destination=10.99.0.1/32")
    run_inside(one, "c1", ping, good=False)  # whatever allows it
    result = one.lxc("network", "acl", "delete", "web", check=False)
    assert result.returncode == 1 and "in use" in result.stderr, result.stderr
    rules = one.shell("nft", "list", "table", "inet", "covey_br0")
    one.shell("nft", "delete", "table", "inet", "covey_br0")
    one.restart()
    wait_until(lambda: rules in one.shell("nft", "list", "ruleset"), 20, "the rules after a restart")
    one.lxc("network", "unset", "br0", "security.acls")
    one.lxc("network", "acl", "delete", "web")
    run_inside(one, "c1", ping)
    assert served()
    one.lxc("network", "forward", "delete", "br0", "10.97.0.1")
    assert not served() and "chain forwards" not in one.shell("nft", "list", "ruleset")
    server.kill()
    server.wait()

    # A tunnel joins the bridges of all members into one network.
    one.lxc("config", "device", "add", "c2", "eth9", "nic", "network=br0", "name=eth9")
    run_inside(one, "c2", "ip addr add 10.99.0.200/24 dev eth9")
    run_inside(one, "c1", "ping -c 1 -W 1 10.99.0.200", good=False)
    for value in ("carrier-pigeon", "vxlan"):
        result = one.lxc("network", "set", "br0", f"tunnel.all.protocol={value}", "tunnel.all.interface=eth0",
                         check=False)
        assert result.returncode == (value != "vxlan"), result.stderr
    run_inside(one, "c1", "ping -c 3 -W 2 10.99.0.200")
    one.lxc("network", "unset", "br0", "tunnel.all.protocol")
    one.lxc("network", "set", "br0", "raw.dnsmasq=host-record=own.example,10.99.0.77\nhost-record=b.example,10.99.0.78")
    run_inside(one, "c1", "nslookup own.example 10.99.0.1 | grep 10.99.0.77")
    assert "br0-all" not in one.interfaces() | other.interfaces()
    one.lxc("config", "device", "remove", "c2", "eth9")


def check_rebuild(member):
    """A rebuild replaces the root and keeps the name, configuration and devices."""
    member.lxc("config", "set", "c1", "user.kept=yes")
    run_inside(member, "c1", "touch /old")
    result = member.covey("rebuild", "busybox", "c1", check=False)
    assert result.returncode == 1 and "must be stopped" in result.stderr, result.stderr
    member.covey("rebuild", "busybox", "c1", "--force")
    run_inside(member, "c1", "[ ! -e /old ] && [ -e /sys/class/net/eth0 ]")
    shown = member.rest.get("/1.0/instances/c1")
    assert shown["config"]["user.kept"] == "yes" and shown["config"]["volatile.base_image"], shown
    roots = f"{member.dir}/storage-pools/default/containers"
    wait_until(lambda: sum(not one.is_symlink() for one in os.scandir(roots)) == 1, 20, "the former root's end")
    member.lxc("stop", "c1", "--force")
    assert volatile_of(member, "c1", "eth0") == {"hwaddr", "name"}  # its host's interface has gone
    member.lxc("snapshot", "c1", "s")
    refused(400, "with snapshots", member.rest.post, "/1.0/instances/c1/rebuild", {"source": {"type": "none"}})
    member.lxc("delete", "c1/s")
    refused((400, 404), "mage", member.rest.post, "/1.0/instances/c1/rebuild",
            {"source": {"type": "image", "alias": "nope"}})
    member.lxc("start", "c1")


def check_order(member):
    """Concurrently on request; one after another when the member starts."""
    for name, priority, delay in (("c3", "1", "0"), ("c4", "9", "2")):
        member.lxc("init", "busybox", name, "--target", member.name, "-c", "boot.autostart=true",
                   "-c", f"boot.autostart.priority={priority}", "-c", f"boot.autostart.delay={delay}")
    member.lxc("start", "--all")
    assert {one["status"] for one in member.rest.get("/1.0/instances?recursion=1")} == {"Running"}
    member.lxc("stop", "--all", "--force")
    assert {one["status"] for one in member.rest.get("/1.0/instances?recursion=1")} == {"Stopped"}
    member.expected_down = True
    member.admin("shutdown")  # after a mere restart of the daemon, a user's stop would hold
    member.stop().start()

    def started():
        with open(member.logfile, encoding="utf-8") as file:
            lines = [line.split() for line in file if "instances.autostart instance=c" in line]
        return lines if len(lines) == 2 else None
    first, second = wait_until(started, 40, "both instances")
    assert ("instance=c4" in first, "instance=c3" in second) == (True, True), (first, second)
    times = [datetime.datetime.fromisoformat(line[0][:19]) for line in (first, second)]
    assert times[1] - times[0] >= datetime.timedelta(seconds=2), times


NVIDIA = """#!/bin/sh
[ "$1" = list ] || printf '%s\\n' "$@" "$NVIDIA_DRIVER_CAPABILITIES" >"$LXC_ROOTFS_MOUNT/nvidia"
"""


def check_nvidia(member):
    """liblxc's hook is configured for the host's driver. The program that it runs is a mock."""
    enter = ("nsenter", "-m", "-t", str(member.process.pid), "sh", "-c")
    member.lxc("stop", "c1", "--force")
    member.lxc("config", "set", "c1", "nvidia.runtime=true", "nvidia.driver.capabilities=compute")
    result = member.lxc("start", "c1", check=False)
    assert result.returncode == 1 and "NVIDIA container tools couldn't be found" in result.stderr, result.stderr
    program = "/usr/local/bin/nvidia-container-cli"
    member.shell(*enter, f"mount -t tmpfs mock /usr/local/bin && cat >{program} <<'END'\n{NVIDIA}END\n"
                 f"chmod 755 {program}")
    member.lxc("start", "c1")
    assert "--compute" in run_inside(member, "c1", "cat /nvidia").split()
    member.lxc("config", "unset", "c1", "nvidia.runtime")
    member.shell(*enter, "umount /usr/local/bin")


def check_disks(member):
    """Disk options, both added to a running container and present at start."""
    source = f"{member.test.dir}/files"
    os.makedirs(f"{source}/below")
    for name in ("data", "program"):
        with open(f"{source}/{name}", "w", encoding="ascii") as file:
            file.write("#!/bin/sh\n")
        os.chmod(f"{source}/{name}", 0o755)
        os.chown(f"{source}/{name}", 123, 456)

    def on_host(command):
        return member.shell("nsenter", "-m", "-t", str(member.process.pid), "sh", "-c", command)
    on_host(f"mount --bind {source} {source} && mount --make-shared {source}")
    for name, options in (("plain", f"source={source}"), ("shifted", f"source={source} shift=true limits.read=1MB"),
                          ("strict", f"source={source} readonly=true raw.mount.options=noexec,nosuid"),
                          ("memory", "source=tmpfs: size=1MB")):
        member.lxc("config", "device", "add", "c1", name, "disk", f"path=/mnt/{name}", *options.split())
    for error, options in (("needs a block device", f"source={source} raw.mount.options=uid=7"),
                           ("not implemented", "source=ceph:pool/volume"),
                           ("Invalid value", f"source={source} limits.max=fast"),
                           ("on no block device", "source=/proc limits.max=1MB")):
        result = member.lxc("config", "device", "add", "c1", "bad", "disk", "path=/bad", *options.split(), check=False)
        assert result.returncode == 1 and error in result.stderr, (options, result.stderr)
    with open(f"{source}/large", "wb") as file:
        file.write(bytes(3 << 20))
        os.fsync(file.fileno())

    def read_seconds():
        with open(f"{source}/large", "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return seconds_of(lambda: run_inside(member, "c1", "cat /mnt/shifted/large >/dev/null"))
    for again in (False, True):
        if again:
            member.lxc("restart", "c1", "--force")
        for command, good in (("[ $(stat -c %u:%g /mnt/plain/data) = 65534:65534 ]", True),
                              ("[ $(stat -c %u:%g /mnt/shifted/data) = 123:456 ]", True),
                              ("echo x >/mnt/shifted/new && rm /mnt/shifted/new", True),
                              ("echo >/mnt/strict/new", False),
                              ("/mnt/strict/program", False), ("/mnt/shifted/program", True),
                              ("head -c 900000 /dev/zero >/mnt/memory/x && [ $(stat -c %u /mnt/memory) = 0 ]", True),
                              ("head -c 1200000 /dev/zero >/mnt/memory/x", False)):
            run_inside(member, "c1", command, good=good)
        seconds = read_seconds()
        assert 1.5 < seconds < 20, seconds
        # Mounts propagate from the host into the container, and never back.
        on_host(f"mount -t tmpfs below {source}/below")
        assert "/mnt/plain/below" in run_inside(member, "c1", "cat /proc/mounts")
        on_host(f"umount {source}/below")
        run_inside(member, "c1", "mount -t tmpfs mine /mnt/shifted/below")
        assert "/files/below" not in on_host("cat /proc/mounts")
        run_inside(member, "c1", "umount /mnt/shifted/below")
    member.lxc("config", "device", "unset", "c1", "shifted", "limits.read")
    wait_until(lambda: read_seconds() < 1.5, 60, "a read faster than the limit allowed")
    # A project restricted to some host directories can neither escape them by a link nor leave setuid programs there.
    os.makedirs(f"{member.test.dir}/allowed/in")
    os.symlink(source, f"{member.test.dir}/allowed/out")
    os.symlink("in", f"{member.test.dir}/allowed/link")
    member.lxc("project", "create", "few", "-c", "features.images=false", "-c", "restricted=true",
               "-c", "restricted.devices.disk=allow",
               "-c", f"restricted.devices.disk.paths={member.test.dir}/allowed")
    member.lxc("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default", "--project", "few")
    member.lxc("init", "busybox", "r1", "--project", "few", "--target", member.name)
    for options, good in (("out", False), ("link", True), ("in shift=true", False)):
        member.lxc("config", "device", "add", "r1", "d", "disk", "path=/mnt",
                   *f"source={member.test.dir}/allowed/{options}".split(), "--project", "few")
        result = member.lxc("start", "r1", "--project", "few", check=False)
        assert (result.returncode == 0) == good, (options, result.stderr)
        if good:
            member.lxc("stop", "r1", "--force", "--project", "few")
        member.lxc("config", "device", "remove", "r1", "d", "--project", "few")
    member.lxc("delete", "r1", "--project", "few")
    member.lxc("project", "delete", "few")
    for name in ("plain", "shifted", "strict", "memory"):
        member.lxc("config", "device", "remove", "c1", name)
    assert "/mnt/" not in run_inside(member, "c1", "cat /proc/mounts")
    on_host(f"umount {source}")


@test(400, cost="long")
def devices_change_live():
    cluster = HostCluster(2)
    one, other = cluster
    one.lxc("image", "import", busybox_image(), "--alias", "busybox")
    one.lxc("profile", "create", "nets")
    for member, name in ((one, "c1"), (other, "c2")):
        one.lxc("launch", "busybox", name, "-p", "default", "-p", "nets", "--target", member.name)
    check_nvidia(one)
    check_disks(one)
    check_interfaces(one, other)
    check_priority(one)
    check_rules(one, other)
    check_rebuild(one)
    check_order(one)


if __name__ == "__main__":
    main()
