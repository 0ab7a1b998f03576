"""Host interfaces, their names and listen addresses have one user each, whichever comes first."""
from harness import main, needs_covey, refused, test
from host_cluster import HostCluster, run_inside

ROOT = {"type": "disk", "path": "/", "pool": "default"}
BARE = {"ipv4.address": "none", "ipv6.address": "none"}


def add_network(rest, name, config, kind="bridge"):
    rest.post("/1.0/networks", {"name": name, "type": kind, "config": config})


def change(rest, network, config):
    query = "?target=node1" if "bridge.external_interfaces" in config else ""
    rest.patch(f"/1.0/networks/{network}{query}", {"config": config})


def set_nic(rest, instance, nic, query=""):
    rest.patch(f"/1.0/instances/{instance}{query}", {"devices": {"eth0": {"type": "nic"} | nic}})


def add_forward(rest, network, address, **fields):
    rest.post(f"/1.0/networks/{network}/forwards", {"listen_address": address} | fields)


def check_nics(member):
    """`one` and `two` run, so each change is applied to the host."""
    rest = member.rest
    physical, macvlan = {"nictype": "physical", "parent": "port0"}, {"nictype": "macvlan", "parent": "port0"}
    set_nic(rest, "one", macvlan)
    refused(400, '"port0" is the parent of a NIC of a running instance', set_nic, rest, "two", physical)
    set_nic(rest, "one", {"nictype": "p2p", "host_name": "chosen0"})
    refused(400, "is an interface of a running instance", set_nic, rest, "two", physical | {"parent": "chosen0"})
    add_network(rest, "br0", BARE | {"bridge.external_interfaces": "port0"})
    for nic in (physical, macvlan):
        refused(400, 'is in bridge.external_interfaces of network "br0"', set_nic, rest, "two", nic)
    refused(400, 'is an interface of network "br0"', set_nic, rest, "two", physical | {"parent": "br0"})
    member.shell("ip", "link", "add", "foreign0", "type", "bridge")
    refused(400, "use nictype=bridged", set_nic, rest, "two", physical | {"parent": "foreign0"})
    assert "master br0" in member.shell("ip", "link", "show", "port0")
    change(rest, "br0", {"bridge.external_interfaces": ""})
    set_nic(rest, "two", physical)
    refused(400, '"port0" is a physical NIC of a running instance', change, rest, "br0",
            {"bridge.external_interfaces": "port0"})


def check_networks(member):
    rest, port = member.rest, {"bridge.external_interfaces": "port1"}
    for kind in ("physical", "macvlan"):
        add_network(rest, "first", {"parent": "port1"}, kind)
        refused(400, '"port1" is the parent of network "first"', change, rest, "br0", port)
        refused(400, 'is the parent of network "first"', add_network, rest, "second", {"parent": "port1"}, "physical")
        add_network(rest, "tagged", {"parent": "port1", "vlan": "5"}, "physical")
        for name in ("first", "tagged"):
            rest.delete(f"/1.0/networks/{name}")
    change(rest, "br0", port | {"bridge.external_interfaces": "port1,absent0"})
    for kind, config in (("physical", {"parent": "port1"}), ("macvlan", {"parent": "port1"}),
                         ("bridge", BARE | {"bridge.external_interfaces": "absent0"})):
        refused(400, 'in bridge.external_interfaces of network "br0"', add_network, rest, "second", config, kind)

    def tunnel(name):
        return {f"tunnel.{name}.protocol": "vxlan", f"tunnel.{name}.remote": "192.0.2.9"}
    add_network(rest, "br0-b", BARE)
    refused(400, 'interface "br0-b" already exists', change, rest, "br0", tunnel("b"))
    refused(400, "is reserved", add_network, rest, "covey", BARE | tunnel("000001"))
    change(rest, "br0", tunnel("c"))
    refused(409, "already exists", add_network, rest, "br0-c", BARE)
    assert {"br0-b", "br0-c"} <= member.interfaces()


def check_dhcp(member):
    """All addresses in the range but one are listen addresses."""
    rest = member.rest
    add_network(rest, "small", {"ipv4.address": "10.80.0.1/24", "ipv6.address": "none",
                                "ipv4.dhcp.ranges": "10.80.0.2-10.80.0.11"})
    for host in (2, *range(4, 12)):
        add_forward(rest, "small", f"10.80.0.{host}")
    add_forward(rest, "small", "10.80.1.12")
    for name in ("one", "two"):
        set_nic(rest, name, {"network": "small", "name": "eth0"})

    def lease(name, tries=20):
        return run_inside(member, name, f"udhcpc -n -q -f -t {tries} -T 1 -s true 2>&1 || :")
    assert "lease of 10.80.0.3" in lease("one")
    refused(400, "has leased it", add_forward, rest, "small", "10.80.0.3")
    call = {"method": "CreateNetworkForward", "request": '{"network": "small", "listen_address": "10.80.0.3"}'}
    (rehearsed,) = rest.post("/1.0/rehearsals", {"calls": [call]})["results"]
    assert "has leased it" in rehearsed["error"], rehearsed
    rest.delete("/1.0/networks/small/forwards/10.80.0.4")
    assert "lease of 10.80.0.4" in lease("two")

    change(rest, "small", {"ipv4.address": "10.80.0.1/23", "ipv4.dhcp.ranges": "10.80.1.12-10.80.1.13"})
    assert "lease of 10.80.1.13" in lease("one") and "lease of" not in lease("two", tries=2)

    target = {"target_address": "10.80.0.3"}
    refused(400, "is the network's gateway", add_forward, rest, "small", "10.80.0.1", config=target)
    add_forward(rest, "small", "10.80.0.1", ports=[{"protocol": "tcp", "listen_port": "80"} | target])
    refused(400, "is the network's gateway", rest.patch, "/1.0/networks/small/forwards/10.80.0.1", {"config": target})


def check_names(rest):
    for name in ("covey-00002a", "coveyovn0a1b2ca"):
        refused(400, "is reserved", add_network, rest, name, BARE)
        refused(400, "is reserved", set_nic, rest, "one", {"nictype": "p2p", "host_name": name})
    add_network(rest, "covey-lan", BARE)

    rest.post("/1.0/projects", {"name": "tenant", "config": {"restricted": "true", "features.images": "false"}})
    rest.post("/1.0/instances?project=tenant", {"name": "c", "source": {"type": "none"}, "devices": {"root": ROOT}})
    nic = {"network": "br0", "host_name": "later0"}
    refused(403, '"host_name" needs restricted.containers.lowlevel', set_nic, rest, "c", nic, "?project=tenant")
    refused(403, '"host_name" needs', rest.patch, "/1.0/profiles/default?project=tenant",
            {"devices": {"eth0": {"type": "nic"} | nic}})
    rest.patch("/1.0/projects/tenant", {"config": {"restricted.containers.lowlevel": "allow"}})
    set_nic(rest, "c", nic, "?project=tenant")


def check_listen_addresses(rest):
    add_network(rest, "lan", {"ipv4.address": "10.60.0.1/24", "ipv6.address": "fd60::1/64",
                              "ipv6.dhcp.stateful": "true"})
    add_network(rest, "wide", {"bridge.mode": "overlay", "ipv4.address": "10.70.0.1/29", "ipv6.address": "none"})
    rest.post("/1.0/instances", {"name": "idle", "source": {"type": "none"}, "devices": {"root": ROOT}})
    set_nic(rest, "idle", {"network": "lan", "ipv4.address": "10.60.0.5", "ipv6.address": "fd60:0::05"})
    for address in ("10.60.0.5", "fd60::5"):
        refused(400, "is used by a NIC", add_forward, rest, "lan", address)
    add_forward(rest, "lan", "10.60.0.6")
    for nic in ({"network": "lan"}, {"nictype": "bridged", "parent": "lan"}):
        refused(400, "is the listen address", set_nic, rest, "idle", nic | {"ipv4.address": "10.60.0.6"})
    refused(400, "is the listen address", change, rest, "lan", {"ipv4.address": "10.60.0.6/24"})

    refused(400, "is in the subnet of another network", add_forward, rest, "wide", "10.60.0.9")
    for address, key, subnet in (("192.0.2.130", "ipv4.address", "192.0.2.129/25"),
                                 ("2001:db8::9", "ipv6.address", "2001:db8::1/64")):
        add_forward(rest, "lan", address)
        refused(400, "is used by a forward of another network", add_forward, rest, "wide", address)
        refused(400, "is used by a forward of another network", add_network, rest, "late", BARE | {key: subnet})

    refused(400, "or a cluster member", add_forward, rest, "wide", "10.70.0.6")
    for host in (2, 3, 5):
        add_forward(rest, "wide", f"10.70.0.{host}")
    set_nic(rest, "idle", {"network": "wide"})
    refused(400, "is used by a NIC", add_forward, rest, "wide", "10.70.0.4")
    refused(400, "has no free IPv4 address", set_nic, rest, "one", {"network": "wide"})


@test(240)
def exclusive_resources():
    cluster = HostCluster(1)
    member = cluster[1]
    cluster.import_image()
    for index in range(2):
        member.shell("ip", "link", "add", f"port{index}", "type", "veth", "peer", f"far{index}")
    for name in ("one", "two"):
        member.lxc("launch", "busybox", name)
    check_nics(member)
    check_networks(member)
    check_dhcp(member)
    check_names(member.rest)
    check_listen_addresses(member.rest)


@test(90)
def subnets_do_not_overlap():
    needs_covey("LXD accepts overlapping subnets")
    member = HostCluster(1)[1]
    rest = member.rest
    member.shell("sh", "-ec", "ip link add lan0 up type veth peer name lan1; ip addr add 10.40.0.7/24 dev lan0;"
                              "ip addr add fd40::7/64 dev lan0 nodad; ip addr add 10.50.1.9/32 dev lan0")
    add_network(rest, "wide", {"bridge.mode": "overlay", "ipv4.address": "10.50.0.1/20", "ipv6.address": "fd50::1/64"})
    add_network(rest, "other", BARE | {"ipv4.address": "10.60.0.1/24"})
    add_network(rest, "uplink", {"parent": "lan1", "ipv4.gateway": "10.70.0.1/24"}, "physical")
    add_network(rest, "onother", {"parent": "other", "ipv4.gateway": "10.60.0.1/24"}, "physical")
    before = rest.get("/1.0/networks?recursion=1")
    for key, subnet, owner in (("ipv4.address", "10.50.4.1/24", '10.50.0.1/20 of network "wide"'),
                               ("ipv4.address", "10.48.0.1/14", 'network "wide"'),
                               ("ipv6.address", "fd50::2/64", 'network "wide"'),
                               ("ipv4.address", "10.70.0.9/24", 'network "uplink"'),
                               ("ipv4.address", "10.40.0.129/25", '10.40.0.0/24 of the interface "lan0"'),
                               ("ipv6.address", "fd40::1/64", 'the interface "lan0"')):
        for mode in ("standard", "overlay"):
            refused(400, owner, add_network, rest, "late", BARE | {"bridge.mode": mode, key: subnet})
        refused(400, owner, change, rest, "other", {key: subnet})
    refused(400, 'network "wide"', change, rest, "uplink", {"ipv4.gateway": "10.50.0.9/24"})
    assert rest.get("/1.0/networks?recursion=1") == before
    change(rest, "other", {"ipv4.address": "10.60.0.1/23"})

    member.shell("ip", "addr", "add", "10.60.0.200/24", "dev", "lan0")
    change(rest, "other", {"ipv4.nat": "true", "ipv4.address": "10.60.0.2/24"})  # an existing overlap


if __name__ == "__main__":
    main()
