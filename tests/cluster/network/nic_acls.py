"""security.acls on bridged and overlay NICs, checked with the packets that pass between instances."""
import socket
import subprocess

from background import SHORT_OFFLINE, speed_up
from firewalls import HAS_BR_NETFILTER, HostFirewall
from harness import certificate_body, client_certificate, main, refused, test, wait_until
from host_cluster import pid_of
from leftovers import power_off
from namespaces import inside
from overlay_cluster import GATEWAY, NAME, PORT, SECONDS, SUBNETS, OverlayCluster, Place, host, tunnel

OTHER_PORT = PORT + 1
ACL = "/1.0/network-acls/db"
NIC = {"type": "nic", "network": NAME, "name": "eth0"}
FILTERED = NIC | {"security.acls": "db"}
UNABLE_NFT = """#!/bin/sh
case "$*" in *nic-acls*) echo "Error: Not supported" >&2; exit 1; esac
PATH=/usr/sbin:/sbin exec nft "$@"
"""


def admit(port, protocol="tcp", **fields):
    return {"action": "allow", "protocol": protocol, "destination_port": str(port)} | fields


def connect(source, target, address=None, port=PORT):
    """Waits for a connection that arrives."""
    assert source.reach(target, address, port=port, target_port=port) != "rejected"


def is_dropped(source, target, address=None, port=PORT):
    return source.attempt(target, address, port=port, target_port=port, seconds=0.3) is None


def assert_admits_only(client, server, port, addresses=(None,)):
    for address in addresses:
        connect(client, server, address, port)  # first, so that the other attempt need not wait for ARP
        assert is_dropped(client, server, address, PORT + OTHER_PORT - port), address


def wait_for_addresses(member, name):
    place = Place(f"../../proc/{pid_of(member, name)}/ns/net", None)
    wait_until(lambda: len(place.addresses()) == 2 and place.run("ip", "route", "show", "default"), SECONDS,
               f"the addresses of {name}")
    place.ipv4, place.ipv6 = sorted(place.addresses(), key=lambda text: ":" in text)
    return place


def set_nic(rest, name, nic):
    rest.patch(f"/1.0/instances/{name}", {"devices": {"eth0": nic}})


def tables(member):
    return [line for line in member.tables().splitlines() if "covey_acl/" in line]


def logging_chains(member):
    """The chains of the only table that write to the kernel's log, which a test's network namespace cannot reach."""
    chains = member.shell("nft", "list", *tables(member)[0].split()).split("\tchain ")[1:]
    return [chain.split()[0] for chain in chains if 'log prefix "covey veth' in chain]


def exchange(client, server, address, size):
    """Whether a datagram of this size arrives, and its answer returns."""
    with server.socket(socket.SOCK_DGRAM, address, 1) as listener, \
            client.socket(socket.SOCK_DGRAM, address, 1) as sender:
        listener.bind((address, PORT))
        sender.sendto(bytes(size), (address, PORT))
        try:
            listener.sendto(*listener.recvfrom(65536))
            return len(sender.recv(65536)) == size
        except TimeoutError:
            return False


def pings(source, address):
    return source.run("sh", "-c", f"busybox ping -c1 -W1 {address} >/dev/null && echo yes || :") == "yes\n"


def check_directions(member, web, db):
    """Replies pass, although nothing else may leave; DHCP and DNS need no rule."""
    both = (db.ipv4, db.ipv6)
    for module in (False, True) if HAS_BR_NETFILTER else (False,):
        HostFirewall(member.namespace).set_br_netfilter(module)
        assert_admits_only(web, db, PORT, both)
    assert_admits_only(host(member), db, PORT)
    assert web.reach(db, size=100_000) == web.ipv4
    assert is_dropped(db, web) and is_dropped(db, web, web.ipv6) and is_dropped(db, host(member), GATEWAY)
    assert db.lease() == db.ipv4
    db.wait_for_name("web.lxd", [web.ipv4])
    assert not exchange(web, db, db.ipv4, 10) and not pings(web, db.ipv4)

    member.rest.put(ACL, {"ingress": [admit(PORT, "udp"), {"action": "allow", "protocol": "icmp4"},
                                      {"action": "allow", "protocol": "icmp6"}]})
    for address in both:
        wait_until(lambda to=address: exchange(web, db, to, 5000), SECONDS, f"fragments to and from {address}")
        wait_until(lambda to=address: pings(web, to), SECONDS, f"an echo from {address}")
    assert not pings(db, web.ipv4) and is_dropped(web, db)


def check_changes(member, web, db):
    """An open connection survives changes of the ACL and the NIC."""
    rest = member.rest
    rest.put(ACL, {"ingress": [admit(PORT)]})
    with db.socket(socket.SOCK_STREAM, db.ipv4) as server, web.socket(socket.SOCK_STREAM, db.ipv4) as client:
        server.bind(("0.0.0.0", PORT))
        server.listen()
        client.connect((db.ipv4, PORT))
        with server.accept()[0] as accepted:
            rest.put(ACL, {"ingress": [admit(OTHER_PORT), admit(PORT, action="drop", source=web.ipv4), admit(PORT)]})
            set_nic(rest, "db", FILTERED | {"security.acls.default.egress.action": "reject",
                                            "security.acls.default.egress.logged": "true"})
            accepted.sendall(b"x")
            assert client.recv(1) == b"x"
    assert_admits_only(web, db, OTHER_PORT)
    connect(web, db, db.ipv6)
    assert db.reach(web) == db.reach(web, web.ipv6) == "rejected"
    assert logging_chains(member) == ["sent_rules"]
    set_nic(rest, "db", FILTERED | {"security.acls.default.ingress.logged": "true"})
    assert logging_chains(member) == ["received_rules"]
    assert_admits_only(web, db, OTHER_PORT)
    set_nic(rest, "db", FILTERED | {f"security.acls.default.{way}.action": "allow" for way in ("ingress", "egress")})
    connect(db, web)
    connect(web, db, port=PORT + 2)
    assert is_dropped(web, db)
    set_nic(rest, "db", FILTERED)
    rest.put(ACL, {"ingress": [admit(PORT)]})


def refuses_datagram(client, address):
    with client.socket(socket.SOCK_DGRAM, address, 1) as sender:
        sender.connect((address, OTHER_PORT))
        sender.send(b"x")
        try:
            return not sender.recv(1)
        except ConnectionRefusedError:
            return True


def check_rejections(member, web, db):
    """Clients get an answer, although db has a listener, and its filters let nothing out."""
    rest = member.rest
    rest.put(ACL, {"ingress": [admit(PORT), *(admit(OTHER_PORT, one, action="reject") for one in ("tcp", "udp"))]})
    for options in ({}, {"security.mac_filtering": "true", "limits.ingress": "100Mbit"}):
        set_nic(rest, "db", FILTERED | options)
        for client, address in ((web, db.ipv4), (web, db.ipv6), (host(member), db.ipv4)):
            assert client.reach(db, address, port=OTHER_PORT, target_port=OTHER_PORT) == "rejected", address
            wait_until(lambda one=client, to=address: refuses_datagram(one, to), SECONDS, "a refused datagram")
            connect(client, db, address)
            assert is_dropped(client, db, address, PORT + 2)
    set_nic(rest, "db", FILTERED | {f"security.acls.default.{way}.action": "reject" for way in ("ingress", "egress")})
    assert web.reach(db, port=PORT + 2, target_port=PORT + 2) == db.reach(web) == "rejected"

    # The bridge floods frames for an unknown address. db must not answer for their real receiver.
    web.run("ip", "neigh", "replace", "10.99.0.251", "lladdr", "00:16:3e:00:00:fb", "dev", "eth0")
    assert is_dropped(web, db, "10.99.0.251", OTHER_PORT)

    port = rest.get("/1.0/instances/db")["config"]["volatile.eth0.host_name"]
    member.shell("tc", "qdisc", "del", "dev", port, "clsact")
    assert is_dropped(web, db, port=OTHER_PORT)
    set_nic(rest, "db", FILTERED)
    rest.put(ACL, {"ingress": [admit(PORT)]})


def check_references(member):
    rest = member.rest
    rest.post("/1.0/profiles", {"name": "closed", "devices": {"eth0": FILTERED}})
    for name, devices in (("heir", {}), ("overrides", {"eth0": NIC})):
        rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}, "profiles": ["default", "closed"],
                                     "devices": devices})
    assert rest.get(ACL)["used_by"] == ["/1.0/instances/db", "/1.0/instances/heir", "/1.0/profiles/closed"]
    refused(400, "in use", rest.delete, ACL)
    refused(400, "in use", rest.post, ACL, {"name": "other"})
    refused(400, "only addresses as subjects", rest.put, ACL, {"ingress": [admit(PORT, source="@internal")]})
    rest.post("/1.0/network-acls", {"name": "named", "ingress": [admit(PORT, source="db")]})
    refused(400, "only addresses as subjects", set_nic, rest, "web", NIC | {"security.acls": "named"})
    refused(404, "does not exist", set_nic, rest, "web", NIC | {"security.acls": "db,absent"})
    rest.post("/1.0/networks", {"name": "direct", "type": "macvlan", "config": {"parent": "eth0"}})
    refused(400, 'cannot be used with nictype "macvlan"', set_nic, rest, "web", FILTERED | {"network": "direct"})
    rest.post("/1.0/projects", {"name": "own", "config": {"features.networks": "true"}})
    refused(400, "its own networks", rest.put, "/1.0/profiles/default?project=own", {"devices": {
        "eth0": {"type": "nic", "nictype": "bridged", "parent": NAME, "security.acls": "db"}}})
    for path in ("instances/heir", "instances/overrides", "profiles/closed", "network-acls/named"):
        rest.delete(f"/1.0/{path}")


def check_without_daemon(member, web, db):
    """The NIC got its ACL after the start, and has it after a reboot from inside of which no daemon knows."""
    old = pid_of(member, "db")
    with open(f"/proc/{old}/stat", encoding="ascii") as stat:
        monitor = stat.read().rpartition(")")[2].split()[1]
    member.kill()
    member.shell("nft", "delete", *tables(member)[0].split())  # Older kernels drop its hooks with the interface.
    # In the container's user namespace, this can reboot only the container. -n skips a sync, which may take minutes.
    subprocess.run(["nsenter", "-t", str(old), "--user", "--pid", "--mount", "/bin/busybox", "reboot", "-n", "-f"],
                   check=False, timeout=SECONDS)

    def find_new_init():
        with open(f"/proc/{monitor}/task/{monitor}/children", encoding="ascii") as children:
            pids = [pid for pid in children.read().split() if int(pid) != old]
        places = [Place(f"../../proc/{pid}/ns/net", db.ipv4) for pid in pids]
        return next((place for place in places if has_address(place)), None)

    def has_address(place):
        try:
            return place.ipv4 in place.addresses()
        except AssertionError:  # The process was a hook, or the interface is not there yet.
            return False
    db = wait_until(find_new_init, SECONDS, "the reboot")
    assert_admits_only(web, db, PORT)
    member.start()
    member.rest.put(ACL, {"ingress": [admit(OTHER_PORT)]})
    assert_admits_only(web, db, OTHER_PORT)
    member.shell("nft", "flush", "ruleset")
    wait_until(lambda: tables(member), SECONDS, "the repair of the table")
    assert_admits_only(web, db, OTHER_PORT)
    member.rest.put(ACL, {"ingress": [admit(OTHER_PORT), admit(PORT, action="reject")]})
    assert web.reach(db) == "rejected"
    member.rest.put(ACL, {"ingress": [admit(OTHER_PORT)]})
    return db


def check_restricted_project(member, web):
    """A tenant attaches the administrator's ACL, here to a hot-plugged NIC, but cannot change it."""
    member.rest.post("/1.0/projects", {"name": "tenant", "config": {
        "restricted": "true", "restricted.networks.isolation": "false", "features.images": "false"}})
    root = member.rest.get("/1.0/profiles/default")["devices"]["root"]
    key = client_certificate("tenant")
    member.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                           "restricted": True, "projects": ["tenant"]})
    with inside(member):
        tenant = member.tls(cert=key)
        tenant.post("/1.0/instances?project=tenant", {"name": "own", "source": {"type": "image", "alias": "busybox"},
                                                      "devices": {"root": root}})
        tenant.put("/1.0/instances/own/state?project=tenant", {"action": "start"})
        # A slow boot would still find an eth0, and its DHCP client would remove the address that is added below.
        tenant.patch("/1.0/instances/own?project=tenant", {"devices": {"eth1": FILTERED | {"name": "eth1"}}})
        assert tenant.get(f"{ACL}?project=tenant")["used_by"] == ["/1.0/instances/own?project=tenant"]
        refused(403, "", tenant.put, f"{ACL}?project=tenant", {})
    own = Place(f"../../proc/{member.rest.get('/1.0/instances/own/state?project=tenant')['pid']}/ns/net", "10.99.0.250")
    own.run("ip", "addr", "add", f"{own.ipv4}/24", "dev", "eth1")
    assert_admits_only(web, own, OTHER_PORT)
    member.lxc("delete", "--force", "own", "--project=tenant")


def check_reconnection(member, web, db):
    """The port has its filters whenever it is up."""
    set_nic(member.rest, "db", FILTERED | {"connected": "false"})
    assert is_dropped(web, db, port=OTHER_PORT)
    set_nic(member.rest, "db", FILTERED)
    assert_admits_only(web, db, OTHER_PORT)


def check_start_without_script(member):
    """A container whose start gave liblxc no script for its NIC must restart before it gets an ACL."""
    member.shell("sed", "-i", "/script.up/d", f"{member.dir}/containers/web/config")
    refused(400, "until the instance is restarted", set_nic, member.rest, "web", FILTERED)


def check_unable_host(member):
    """If nft refuses the table, the instance does not start."""
    enter = ("nsenter", "-m", "-t", str(member.process.pid), "sh", "-ec")
    member.shell(*enter, f"mount -t tmpfs mock /usr/local/sbin; cd /usr/local/sbin; cat >nft <<'END'\n{UNABLE_NFT}END\n"
                 "chmod 755 nft")
    refused((400, 500), "The host cannot enforce security.acls: Not supported", set_nic, member.rest, "web", FILTERED)
    assert "eth0" not in member.rest.get("/1.0/instances/web")["devices"]
    refused((400, 500), "The host cannot enforce security.acls", member.rest.put, "/1.0/instances/db/state",
            {"action": "start"})
    member.shell(*enter, "umount -l /usr/local/sbin")


@test(600, cost="long")
def nic_acls_on_bridge():
    cluster = OverlayCluster(1)
    member = cluster[1]
    member.rest.post("/1.0/networks", {"name": NAME, "config": SUBNETS | {"ipv4.dhcp.ranges": "10.99.0.2-10.99.0.99"}})
    member.lxc("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
    cluster.import_image()
    for name in ("web", "db"):
        member.lxc("launch", "busybox", name)
    web, db = wait_for_addresses(member, "web"), wait_for_addresses(member, "db")
    connect(web, db, port=OTHER_PORT)
    member.rest.post("/1.0/network-acls", {"name": "db", "ingress": [admit(PORT)]})
    set_nic(member.rest, "db", FILTERED)
    check_directions(member, web, db)
    check_changes(member, web, db)
    check_rejections(member, web, db)
    check_references(member)
    db = check_without_daemon(member, web, db)
    check_restricted_project(member, web)
    check_reconnection(member, web, db)

    set_nic(member.rest, "db", NIC)
    connect(web, db)
    assert not tables(member)
    set_nic(member.rest, "db", FILTERED)
    cluster.stop("db")
    wait_until(lambda: not tables(member), SECONDS, "the removal of the table")
    check_unable_host(member)
    check_start_without_script(member)
    member.rest.delete("/1.0/instances/db")
    member.rest.post(ACL, {"name": "unused"})
    member.rest.delete("/1.0/network-acls/unused")


def check_failover(cluster, web, lost, asked):
    rest = asked.rest
    rest.patch("/1.0", {"config": {"cluster.healing_threshold": "11"}})  # first, because it limits the leases
    cluster.stop("db")  # Copying freezes a running instance, which power_off() cannot kill.
    rest.patch("/1.0/instances/db", {"config": {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}})
    wait_until(lambda: rest.get("/1.0/instances/db/replicas"), SECONDS, "a replica")
    wait_until(lambda: cluster.start("db"), SECONDS, "the start, which also gives the member its lease")
    cluster.cut(lost)
    power_off(lost)
    lost.shell("sh", "-c", f"ip link del {tunnel(lost).name}; ip link del {NAME}; nft flush ruleset")

    def has_failed_over():
        shown = rest.get("/1.0/instances/db")
        return shown["location"] != lost.name and shown["status"] == "Running"
    wait_until(has_failed_over, 3 * SECONDS, "the failover")
    assert_admits_only(web, cluster.instance("db", asked), OTHER_PORT)


@test(600, cost="long")
def nic_acls_on_overlay():
    """The ACL follows its instance to other members, and reaches a member that has missed a change."""
    speed_up()
    cluster = OverlayCluster(3, config=SHORT_OFFLINE)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.create_overlay()
    leader = cluster.leader()
    first, second = (member for member in cluster if member is not leader)
    leader.rest.post("/1.0/network-acls", {"name": "db", "ingress": [admit(PORT)]})
    web = cluster.launch("web", leader)
    db = cluster.launch("db", first, devices={"eth0": FILTERED})
    wait_until(lambda: db.ipv6 in db.addresses() and web.ipv6 in web.addresses(), SECONDS, "the IPv6 addresses")
    assert_admits_only(web, db, PORT, (db.ipv4, db.ipv6))
    assert is_dropped(db, web) and db.lease() == db.ipv4
    db.wait_for_name("web.lxd", [web.ipv4])
    leader.rest.put(ACL, {"ingress": [admit(PORT), admit(PORT + 2, action="reject")]})
    assert web.reach(db, port=PORT + 2, target_port=PORT + 2) == "rejected"

    cluster.stop("db")
    leader.lxc("move", "db", "--target", second.name)
    db = cluster.start("db")
    assert_admits_only(web, db, PORT)
    wait_until(lambda: not tables(first), SECONDS, "the removal of the former member's table")

    second.kill()
    wait_until(lambda: leader.rest.put(ACL, {"ingress": [admit(OTHER_PORT)]}) or True, SECONDS, "the change")
    assert_admits_only(web, db, PORT)
    second.start()
    cluster.wait_online(SECONDS)
    assert_admits_only(web, db, OTHER_PORT)
    check_failover(cluster, web, second, leader)


if __name__ == "__main__":
    main()
