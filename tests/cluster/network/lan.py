"""Instances on a physical network whose parent is a bridge, with real packets. tests/vm/lan-vlans has the VLANs."""
import os

import harness
import machines
import proxmox
from background import speed_up
from harness import main, test, wait_until
from lan_cluster import NAME, LanCluster, bridge_of, create_lan
from leftovers import power_off
from overlay_cluster import SECONDS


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
    member.covey("project", "set", "tenant", f"restricted.networks.access={NAME}")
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


@test(200, cost="long", needs="machine")
def lan_announces_machine():
    """The guest halts at once, and sends nothing."""
    cluster = LanCluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    path = os.path.join(harness.CURRENT.dir, "disk.raw")
    with open(path, "wb") as disk:
        disk.write(b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa")
        disk.truncate(4 << 20)
    member.covey("import", path, "vm", "-c", "limits.memory=64MiB", "-c", "security.csm=true", "-c",
                 "security.secureboot=false", stdin="")
    member.covey("start", "vm")
    wait_until(lambda: cluster.switch_port(cluster.hwaddr("vm")), SECONDS, "the announcement")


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
