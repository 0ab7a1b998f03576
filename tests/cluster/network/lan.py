"""Instances on a physical network whose parent is a bridge, with real packets. tests/vm/lan-vlans has the VLANs."""
import json
import os
import re
import socket
import struct
import subprocess

import guest_checker
import harness
import machines
import proxmox
from application_host import output_of
from background import speed_up
from ceph_hosts import CephHosts
from harness import main, test, wait_until
from host_cluster import HostCluster, pid_of, run_inside
from lan_cluster import NAME, ROUTER, SUBNET, SWITCH, Lan, LanCluster, bridge_of, create_lan, suitable_members
from leftovers import power_off
from live_moves import Traveller
from oci_images import application_file
from overlay_cluster import PORT, SECONDS


def fails(member, text, *arguments):
    result = member.covey(*arguments, check=False)
    assert result.returncode and text in result.stderr, (arguments, text, result.stdout, result.stderr)


def listed(member, name, column="4"):
    return member.covey("list", name, "--format", "csv", "--columns", column).stdout


def check_announcement(cluster):
    """The instance has no DHCP client and no IPv6, so only covey can tell the switch where it is."""
    first, second = cluster
    cluster.create("silent", first, config={"raw.lxc": "lxc.init.cmd = /bin/sleep 1000"})
    for member in second, first:
        first.covey("move", "silent", "--target", member.name)
        member.shell("sh", "-c", "nft add table bridge quiet; nft add chain bridge quiet in "
                     "'{ type filter hook prerouting priority 0; }'; nft add rule bridge quiet in ether type ip6 drop")
        first.covey("start", "silent")
        wait_until(lambda member=member: cluster.switch_port(cluster.hwaddr("silent")) == f"lan{member.index}", SECONDS,
                   "the announcement")
        cluster.stop("silent")


def check_restricted_project(member):
    add = "profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "--project", "tenant"
    member.covey("project", "create", "tenant", "-c", "restricted=true")
    fails(member, "Network not allowed in project", *add)
    assert member.rest.get("/1.0/networks?project=tenant") == []
    granted = member.covey("project", "set", "tenant", f"restricted.networks.access={NAME}")
    assert "does not isolate projects" in granted.stderr, granted
    member.covey(*add)
    fails(member, "Network not allowed in project", "project", "unset", "tenant", "restricted.networks.access")
    fails(member, '"vlan"', "profile", "device", "set", "default", "eth0", "vlan=30", "--project", "tenant")


@test(240)
def lan_instances():
    cluster = LanCluster(2)
    first, second = cluster
    with cluster.dhcp():
        one, two = cluster.launch("one", first), cluster.launch("two", first)
        assert one.reach(two) == one.ipv4 and cluster.router.reach(one) == cluster.router.ipv4
        assert one.ipv4 in listed(second, "one")
        first.covey("network", "acl", "create", "closed")
        first.covey("config", "device", "override", "two", "eth0", "security.acls=closed")
        assert one.attempt(two, seconds=0.5) is None
    check_announcement(cluster)
    check_restricted_project(first)


@test(400, cost="long")
def lan_keeps_address_through_reboot_and_power_loss():
    speed_up()
    cluster = LanCluster(3)
    leader = cluster.leader()
    home = next(member for member in cluster if member is not leader)
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "11", "cluster.healing_threshold": "11"}})

    def serves(at_home):
        def runs():
            shown = leader.rest.get("/1.0/instances/printer")
            return shown["status"] == "Running" and (shown["location"] == home.name) == at_home
        wait_until(runs, 3 * SECONDS, f"the instance to run {'at home' if at_home else 'elsewhere'}")
        place = cluster.instance("printer", leader)
        assert place.ipv4 == address and place.link("eth0")["address"] == hwaddr
        assert cluster.router.reach(place) == cluster.router.ipv4 and address in listed(leader, "printer")

    with cluster.dhcp():
        address, hwaddr = cluster.launch("printer", home).ipv4, cluster.hwaddr("printer")
        leader.covey("cluster", "evacuate", home.name, "--force")
        power_off(home)
        serves(at_home=False)
        home.start()
        wait_until(lambda: leader.covey("cluster", "restore", home.name, "--force", check=False).returncode == 0,
                   SECONDS, "the restore")
        serves(at_home=True)

        # Copying freezes a running instance, which power_off() cannot kill, so it is stopped for the only copy.
        cluster.stop("printer")
        leader.covey("config", "set", "printer", "replica.members=1", "replica.schedule=0 0 1 1 *")
        wait_until(lambda: leader.rest.get("/1.0/instances/printer/replicas"), SECONDS, "a replica")
        wait_until(lambda: cluster.start("printer", leader), SECONDS, "the start, which needs the member's lease")
        power_off(home)
        serves(at_home=False)


def lan_problems(member):
    return {one["location"]: one["description"] for one in member.rest.get("/1.0/cluster/problems")
            if one["check"] == "lan"}


@test(400, cost="long")
def lan_failover_avoids_a_member_that_is_cut_off():
    """After the loss of the third member, the other two cannot reach each other, and neither has a majority."""
    speed_up()
    cluster = LanCluster(3)
    cut_off, home, connected = cluster
    connected.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "11", "cluster.healing_threshold": "30"}})
    connected.covey("init", "busybox", "printer", "--target", home.name, "-c", "replica.members=2")
    wait_until(lambda: len(connected.rest.get("/1.0/instances/printer/replicas")) == 2, SECONDS, "the replicas")
    cluster.router.run("ip", "link", "set", f"lan{cut_off.index}", "nomaster")
    wait_until(lambda: list(lan_problems(connected)) == [cut_off.name], 3 * SECONDS, "the condition", every=1)
    power_off(home)
    wait_until(lambda: connected.rest.get("/1.0/instances/printer")["location"] == connected.name, 3 * SECONDS,
               "the failover", every=1)
    assert list(lan_problems(connected)) == [cut_off.name]


@test(200, cost="long")
def lan_of_two_members_blames_neither():
    speed_up()
    cluster = LanCluster(2)
    cluster.router.run("ip", "link", "set", "lan1", "nomaster")
    found = wait_until(lambda: lan_problems(cluster[1]), 3 * SECONDS, "the condition", every=1)
    assert list(found) == ["node2"] and "between node2 and node1" in found["node2"], found


# A switch that drops IP and ARP from addresses without a lease. It also counts the frames that switches limit.
POLICING = """table bridge police {
  counter requests {}; counter replies {}; counter limited {}; counter broadcasts {}
  chain ports {
    type filter hook prerouting priority 0
    iifname != "lan*" accept
    ether type 0x88b5 meta length >= 1500 counter name requests
    ether type 0x88b6 meta length >= 1500 counter name replies
    ether type arp counter name limited
    ether daddr 01:80:c2:00:00:00 counter name limited
    ether daddr ff:ff:ff:ff:ff:ff counter name broadcasts
    ether type { arp, ip, ip6 } drop
  }
}"""


@test(200)
def lan_probes_pass_a_switch_that_polices_its_ports():
    speed_up()
    cluster = LanCluster(2)
    first, second = cluster
    cluster.router.run("nft", POLICING)

    def count(name):
        listed = json.loads(cluster.router.run("nft", "-j", "list", "counter", "bridge", "police", name))
        return listed["nftables"][-1]["counter"]["packets"]

    def probe_ports():
        return sum(member.shell("ip", "link").count("covey probe of") for member in cluster)
    wait_until(lambda: count("replies") >= 4, SECONDS, "answers to the probes", every=0.5)
    assert count("requests") >= 4 and count("broadcasts") == 0 and not lan_problems(first)
    cluster.create("silent", first, config={"raw.lxc": "lxc.init.cmd = /bin/sleep 1000"})
    first.covey("start", "silent")
    wait_until(lambda: count("broadcasts") > 0, SECONDS, "the announcement")
    assert count("limited") == 0

    cluster.router.run("ip", "link", "set", f"lan{second.index}", "mtu", "1400")
    wait_until(lambda: lan_problems(first), 3 * SECONDS, "the condition", every=1)
    assert probe_ports() == 2
    first.covey("network", "set", NAME, "probes=false")
    wait_until(lambda: not lan_problems(first) and probe_ports() == 0, SECONDS, "the end of the probes", every=1)


@test(200, cost="long")
def member_that_needs_its_interface_is_not_chosen():
    cluster = LanCluster(2)
    first, second = cluster
    second.shell("ip", "link", "add", "spare", "type", "veth", "peer", "name", "far")
    for member, parent in (first, "eth0"), (second, "spare"):
        first.covey("network", "create", "wan", "--type", "physical", "--target", member.name, f"parent={parent}")
    first.covey("network", "create", "wan", "--type", "physical")
    first.covey("launch", "busybox", "router", "--network", "wan")
    fails(first, 'has no spare interface "eth0"', "cluster", "evacuate", second.name, "--force")
    assert listed(first, "router", "sL").strip() == f"RUNNING,{second.name}"
    first.covey("delete", "--force", "router")

    first.shell("ip", "link", "add", "spare", "master", bridge_of(first), "type", "veth", "peer", "name", "far")
    first.covey("network", "delete", "wan")
    nic = "eth0,type=nic,nictype=macvlan,parent=spare"
    for name in "one", "two":
        first.covey("launch", "busybox", name, "--no-profiles", "--storage", "default", "--device", nic)
        assert listed(first, name, "sL").strip() == f"RUNNING,{second.name}"
    first.covey("stop", "--force", "--all")


@test(200, cost="long")
def facts_follow_routes_and_addresses():
    """A dry run that one member passes does not ask the hosts again, and no link changes here."""
    first, second = HostCluster(2)
    for member in first, second:
        member.shell("sh", "-ec", "ip link add name spare type veth peer name far; for one in spare far; do "
                     "ip link set $one addrgenmode none; ip link set $one up; done; "
                     "until ip link show spare | grep -q 'state UP'; do sleep 0.1; done")

    def expect(*members):
        nic = {"nictype": "physical", "parent": "spare"}
        wait_until(lambda: suitable_members(first, nic) == [one.name for one in members], 20, "the facts", every=0.3)
    expect(first, second)
    for change in "-4 route {} default", "-6 route {} default", f"address {{}} {second.host}/32":
        second.shell("ip", *change.format("add").split(), "dev", "spare")
        expect(first)
        second.shell("ip", *change.format("delete").split(), "dev", "spare")
        expect(first, second)


def mtu_of(member, name):
    return json.loads(member.shell("ip", "-j", "link", "show", "dev", name))[0]["mtu"]


@test(200, cost="long")
def lan_mtu_leaves_the_bridge_alone():
    cluster = LanCluster(2)
    first, second = cluster
    fails(first, 'Config key "mtu" must be at most 1500', "network", "set", NAME, "mtu=9000")
    assert "mtu" not in first.rest.get(f"/1.0/networks/{NAME}")["config"]

    first.covey("network", "set", NAME, "mtu=1300")
    command = [*first.inside, "ip", "-oneline", "monitor", "link"]
    with cluster.dhcp(), subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as monitor:
        try:
            small = cluster.launch("small", first)
            assert small.link("eth0")["mtu"] == 1300 and cluster.router.reach(small, size=9000) == ROUTER
            first.covey("config", "device", "add", "small", "eth1", "nic", "nictype=bridged", "mtu=1280",
                        f"parent={bridge_of(first)}")
            pid = pid_of(first, "small")
            first.covey("exec", "small", "--", "reboot", "-f", check=False)
            wait_until(lambda: pid_of(first, "small") not in (pid, 0, -1), SECONDS, "the reboot")
            small = cluster.instance("small")
            wait_until(lambda: small.link("eth1")["mtu"] == 1280, SECONDS, "the second NIC")
            assert small.link("eth0")["mtu"] == 1300 and cluster.router.reach(small) == ROUTER
        finally:
            monitor.terminate()
        events = [line for line in monitor.stdout if f": {bridge_of(first)}: " in line]
        assert mtu_of(first, bridge_of(first)) == 1500 and all(" mtu 1500 " in line for line in events), events

        second.shell("ip", "link", "set", "eth1", "mtu", "1290")
        found = wait_until(lambda: lan_problems(first), SECONDS, "the condition", every=1)
        assert list(found) == [second.name] and "has the MTU 1290" in found[second.name], found
        assert cluster.launch("smaller", second).link("eth0")["mtu"] == 1290
        first.covey("network", "set", NAME, "mtu=1290")
        wait_until(lambda: not lan_problems(first), SECONDS, "the end of the condition", every=1)


@test(200, cost="long")
def lan_applications():
    cluster = LanCluster(2)
    first, second = cluster
    first.covey("image", "import", application_file(["sh"]), "--alias", "app")
    with cluster.dhcp():
        text = output_of(first, "leased", "ip addr; ip route", "--target", first.name)
        leased = cluster.instance("leased")
        assert f"inet {leased.ipv4}/24" in text and f"default via {ROUTER}" in text, text
        assert cluster.router.reach(leased) == ROUTER and leased.ipv4 in listed(second, "leased")
        first.covey("cluster", "evacuate", first.name, "--force")
        assert listed(first, "leased", "sL").strip() == f"RUNNING,{second.name}"
        assert cluster.instance("leased").ipv4 == leased.ipv4
        first.covey("cluster", "restore", first.name, "--force")

        output_of(first, "static", "true", "--target", second.name, "-d", f"eth0,ipv4.address={SUBNET}.5/24")
        run_inside(first, "static", f"ip addr | grep -q 'inet {SUBNET}.5/24'")
        switch = cluster.router.link(SWITCH)["address"]
        for number, (option, user) in enumerate(((f"ipv4.address={ROUTER}/24", switch),
                                                 ("ipv6.address=fd66::1/64", switch),
                                                 (f"ipv4.address={leased.ipv4}/24", cluster.hwaddr("leased")))):
            fails(first, f"is in use by {user}", "launch", "app", f"twin{number}", "--target", second.name,
                  "-d", f"eth0,{option}")
            assert listed(first, f"twin{number}", "s").strip() == "STOPPED"
            first.covey("delete", f"twin{number}")
        fails(first, "is in use by", "config", "device", "set", "static", "eth0", f"ipv4.address={ROUTER}/24")
        run_inside(first, "static", f"ip addr | grep -q 'inet {SUBNET}.5/24'")


@test(120, cost="long")
def network_in_use_names_each_user_once():
    member = LanCluster(1)[1]
    member.covey("network", "acl", "create", "closed")
    member.covey("init", "busybox", "router")
    for name in "eth1", "eth2", "eth3":
        member.covey("config", "device", "add", "router", name, "nic", f"network={NAME}", "security.acls=closed")
        member.rest.post("/1.0/instances/router/snapshots", {"name": name})
    fails(member, 'used by profile "default" and instance "router"\n', "network", "delete", NAME)
    fails(member, 'used by instance "router"\n', "network", "acl", "delete", "closed")


class CephLan(Lan, CephHosts):
    pass


@test(1200, cost="long", needs="ceph")
def lan_instance_on_ceph_keeps_its_address():
    with CephLan(3) as lab:
        lab.form_with_ceph()
        leader, home = lab.leader(), lab.followers()[0]
        leader.covey("config", "set", "cluster.offline_threshold=10", "cluster.healing_threshold=20")
        leader.covey("storage", "set", "ceph", "volume.size=200MiB")
        leader.covey("profile", "device", "remove", "default", "eth0", check=False)
        lab.add_lan()

        def serves(at_home):
            def runs():
                shown = leader.rest.get("/1.0/instances/printer")
                return shown["status"] == "Running" and (shown["location"] == home.name) == at_home
            wait_until(runs, 600, f"the instance to run {'at home' if at_home else 'elsewhere'}", every=1)
            place = lab.instance("printer", leader)
            assert place.ipv4 == address and lab.router.reach(place) == ROUTER and address in listed(leader, "printer")
            assert run_inside(leader, "printer", "cat /queue") == "job\n"

        with lab.dhcp():
            leader.covey("launch", "busybox", "printer", "--target", home.name, "--storage", "ceph", seconds=600)
            address = lab.instance("printer", leader).ipv4
            run_inside(leader, "printer", "echo job >/queue; sync /queue")
            leader.covey("cluster", "evacuate", home.name, "--force", seconds=600)
            serves(at_home=False)
            leader.covey("cluster", "restore", home.name, "--force", seconds=600)
            serves(at_home=True)
            home.power_off()
            serves(at_home=False)


@test(900, cost="long", needs="live-move")
def lan_machine_moves_live():
    """The connection is idle during the move, so the switch learns the new port from the announcement."""
    cluster = LanCluster(2)
    first, second = cluster
    machines.prepare(cluster)
    first.covey("network", "set", NAME, "mtu=1400")
    with cluster.dhcp():
        machines.launch(first, "vm", "--target", first.name)
        machine, address = Traveller(cluster, "vm"), cluster.leased("vm")
        guest_checker.serve(first, "vm", PORT)

        def connect():
            client = cluster.router.socket(socket.SOCK_STREAM, address)
            if client.connect_ex((address, PORT)) == 0:
                return client
            return client.close()

        def echoes(text):
            connection.sendall(text)
            return connection.recv(100) == text
        with wait_until(connect, SECONDS, "the guest's service") as connection:
            assert echoes(b"before")
            machine.move(second)
            wait_until(lambda: cluster.switch_port(cluster.hwaddr("vm")) == "lan2", 10, "the announcement")
            assert echoes(b"after")
        machine.expect(second)
        assert address in listed(first, "vm") and machines.shell(first, "vm", "cat /sys/class/net/eth0/mtu") == "1400"
        assert mtu_of(second, bridge_of(second)) == 1500


@test(400, cost="long", needs="machine")
def lan_machine_without_agent():
    """The host has no address on the LAN, and so no neighbor table."""
    cluster = LanCluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    with cluster.dhcp():
        machines.launch(member, "vm")
        address = cluster.leased("vm")
        machines.shell(member, "vm", "rm /run/lxd_agent/*; killall lxd-agent", check=False)
        wait_until(lambda: member.rest.get("/1.0/instances/vm/state")["processes"] < 0, SECONDS, "the agent to stop")
        member.kill()
        member.start()
        assert address in listed(member, "vm") and "fd66:" in listed(member, "vm", "6")


def start_silent_machine(member):
    """The guest halts at once, and sends nothing."""
    machines.allow_emulation(member)
    path = os.path.join(harness.CURRENT.dir, "disk.raw")
    with open(path, "wb") as disk:
        disk.write(b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa")
        disk.truncate(4 << 20)
    member.covey("import", path, "vm", "-c", "limits.memory=64MiB", "-c", "security.csm=true", "-c",
                 "security.secureboot=false", stdin="")
    member.covey("start", "vm")


@test(200, cost="long", needs="machine")
def lan_announces_machine():
    cluster = LanCluster(1)
    start_silent_machine(cluster[1])
    wait_until(lambda: cluster.switch_port(cluster.hwaddr("vm")), SECONDS, "the announcement")


DISCOVER, OFFER, REQUEST, ACK = 1, 2, 3, 5
SEND_FRAME = """import socket, sys
socket.socket(socket.AF_PACKET, socket.SOCK_RAW).sendto(bytes.fromhex(sys.argv[2]), (sys.argv[1], 0))"""


def dhcp_frame(hwaddr, kind, transaction, address, other_options):
    client, is_answer = bytes.fromhex(hwaddr.replace(":", "")), kind in (OFFER, ACK)
    message = struct.pack("!BBBxI8x4s8x208sI", 1 + is_answer, 1, 6, transaction, socket.inet_aton(address), client,
                          0x63825363) + other_options + bytes([53, 1, kind, 255])
    datagram = struct.pack("!HHH2x", 68 - is_answer, 67 + is_answer, 8 + len(message)) + message
    packet = struct.pack("!BxH4xBB6x4s", 0x45, 20 + len(datagram), 64, socket.IPPROTO_UDP, b"\xff" * 4) + datagram
    return b"\xff" * 6 + (b"\2" * 6 if is_answer else client) + b"\x08\x00" + packet


@test(200, cost="long", needs="machine")
def lan_sees_leases_in_any_order_of_options():
    """The test speaks for the guest through an interface whose frames arrive on the machine's tap."""
    cluster = LanCluster(1)
    member = cluster[1]
    start_silent_machine(member)
    tap = member.rest.get("/1.0/instances/vm")["config"]["volatile.eth0.host_name"]
    member.shell("sh", "-ec", f"""ip link add guest up type veth peer name wire; ip link set wire up
        tc qdisc add dev wire ingress
        tc filter add dev wire ingress protocol ip u32 match u32 0 0 action mirred ingress redirect dev {tap}""")
    earlier_options = bytes([1, 4, 255, 255, 255, 0, 15, 40]) + b"x" * 40

    def send(kind, transaction, host=0, options=b""):
        frame = dhcp_frame(cluster.hwaddr("vm"), kind, transaction, f"{SUBNET}.{host}" if host else "0.0.0.0", options)
        member.shell("python3", "-c", SEND_FRAME, tap if host else "guest", frame.hex())
        return [int(one) for one in re.findall(rf"{SUBNET}\.(\d+)", listed(member, "vm"))]
    send(DISCOVER, 1)
    assert send(OFFER, 1, 101, earlier_options) == []
    send(REQUEST, 1)
    assert send(OFFER, 1, 102) == []
    assert send(ACK, 1, 101, earlier_options) == [101]
    assert send(OFFER, 1, 103, earlier_options) == [101], "a second server's late offer counts"
    assert send(ACK, 2, 104) == [104]


@test(120, cost="long")
def lan_bridge_appears_later():
    """A tenant's stored NIC must not reach the LAN when the parent becomes a bridge."""
    cluster = LanCluster(1)
    member = cluster[1]
    member.shell("ip", "link", "add", "spare0", "type", "veth", "peer", "name", "spare1")
    member.covey("network", "create", "plain", "--type", "physical", "parent=spare0")
    fails(member, "needs a bridge", "network", "set", "plain", "vlan.tagged=20")
    member.covey("project", "create", "tenant", "-c", "restricted=true", "-c", "features.images=false")
    member.covey("launch", "busybox", "c1", "--project", "tenant", "--network", "plain", "--storage", "default")
    assert "spare0" not in member.interfaces()
    member.covey("stop", "c1", "--force", "--project", "tenant")
    member.shell("sh", "-ec", "ip link del spare0; ip link add spare0 up type bridge")
    wait_until(lambda: member.rest.get("/1.0/networks?project=tenant") == [], SECONDS, "the network to become a LAN")
    fails(member, "restricted.networks.access", "start", "c1", "--project", "tenant")


def import_container(member, name, *nics, project="default"):
    config = "unprivileged: 1\n" + "".join(f"net{i}: name=eth{i},{nic},type=veth\n" for i, nic in enumerate(nics))
    path = os.path.join(harness.CURRENT.dir, f"{name}.tar")
    with open(path, "wb") as file:
        file.write(proxmox.vzdump(config, proxmox.member("./etc/hostname", b"guest")))
    said = member.covey("import", path, name, "--project", project, stdin="").stdout
    devices = member.rest.get(f"/1.0/instances/{name}?project={project}")["expanded_devices"]
    return said, {key: devices[key] for key in devices if devices[key]["type"] == "nic"}


@test(200, cost="long")
def lan_replaces_bridge_of_proxmox():
    cluster = LanCluster(1)
    member = cluster[1]
    create_lan(cluster, "lan20", vlan=20)
    said, nics = import_container(member, "tagged", "bridge=vmbr0,tag=20", "bridge=vmbr0", "bridge=vmbr1")
    assert {key: (nic["network"], nic.get("vlan")) for key, nic in nics.items()} == {
        "eth0": ("lan20", None), "eth1": (NAME, None)}, nics
    assert "eth0 is connected to lan20, which replaces VLAN 20 of vmbr0" in said and "vlan=20" not in said, said
    fails(member, "VLAN filtering is not enabled", "start", "tagged")

    said, nics = import_container(member, "stray", "bridge=vmbr0,tag=30")
    assert nics["eth0"]["connected"] == "false" and "no network corresponds to VLAN 30 of vmbr0" in said, (said, nics)

    # Of two LANs, the one on the former bridge is chosen. A network may have its bridge's name.
    member.shell("ip", "link", "add", "vmbr0", "up", "type", "bridge")
    for name, keys in ("vmbr0", ()), ("dmz", ("vlan=20",)):
        member.covey("network", "create", name, "--type", "physical", "parent=vmbr0", *keys)
    said, nics = import_container(member, "named", "bridge=vmbr0", "bridge=vmbr0,tag=20",
                                  f"bridge={bridge_of(member)},tag=20")
    assert [nics[key]["network"] for key in sorted(nics)] == ["vmbr0", "dmz", "lan20"], nics
    member.covey("launch", "busybox", "namesake", "--network", "vmbr0")


if __name__ == "__main__":
    main()
