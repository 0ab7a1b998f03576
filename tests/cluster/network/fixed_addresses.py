"""A NIC gets the address that it is configured with, or its start says why not."""
from application_host import output_of
from harness import main, refused, test, wait_until
from host_cluster import HostCluster, run_inside
from oci_images import application_file

SECONDS = 60
NIC = {"type": "nic", "network": "lan", "name": "eth0"}
STRANGER = "02:00:00:00:00:99"


def set_nic(member, name, **options):
    nic = NIC | {key.replace("_", "."): value for key, value in options.items()}
    member.rest.patch(f"/1.0/instances/{name}", {"devices": {"eth0": nic}})


def power(member, name, action):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": action, "force": True})


def address_of(member, name):
    def look():
        words = run_inside(member, name, "ip -4 -o addr show eth0").split()
        return words and words[3].split("/")[0]
    return wait_until(look, SECONDS, f"an address in {name}")


def leases(member, network="lan"):
    def read():
        with open(f"{member.dir}/networks/{network}/dnsmasq.leases", encoding="ascii") as file:
            return file.read()  # empty while dnsmasq rewrites it
    return wait_until(read, SECONDS, "the leases")


def plant_leases(member, network, text):
    """dnsmasq reads the file only when it starts, which a change of its arguments causes."""
    pid = member.dns(network)
    member.shell("kill", "-STOP", str(pid))
    with open(f"{member.dir}/networks/{network}/dnsmasq.leases", "w", encoding="ascii") as file:
        file.write(text)
    member.shell("kill", "-KILL", str(pid))
    member.covey("network", "set", network, f"dns.search=p{pid}.test")


def invalid_values(member):
    return {one["entity_url"].rpartition("/")[2]: one["description"]
            for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "stored-value"}


def check_former_holders(member):
    set_nic(member, "one", ipv4_address="10.60.0.11", hwaddr="00:16:3e:00:00:01")
    power(member, "one", "start")
    assert address_of(member, "one") == "10.60.0.11"
    power(member, "one", "stop")
    set_nic(member, "one", ipv4_address="10.60.0.11", hwaddr="00:16:3e:00:00:02")
    power(member, "one", "start")
    assert address_of(member, "one") == "10.60.0.11" and "00:16:3e:00:00:01" not in leases(member)

    power(member, "one", "stop")
    set_nic(member, "one")
    set_nic(member, "two", ipv4_address="10.60.0.11")
    power(member, "two", "start")
    assert address_of(member, "two") == "10.60.0.11"

    power(member, "two", "stop")
    member.covey("network", "set", "lan", "ipv4.dhcp=false")
    assert "so the guest must set it" in member.covey("start", "two").stderr
    power(member, "two", "stop")
    said = member.covey("network", "set", "lan", "ipv4.dhcp=true", "ipv4.address=10.61.0.1/24").stderr
    assert "of instance two in project default has the address 10.60.0.11, which is outside" in said, said
    refused((400, 500), "10.60.0.11 is not within the subnet", power, member, "two", "start")
    wait_until(lambda: "10.60.0.11" in invalid_values(member).get("two", ""), SECONDS, "the doctor's finding")
    member.covey("delete", "two")
    assert "10.60.0.11" not in leases(member)
    member.covey("network", "set", "lan", "ipv4.address=10.60.0.1/24")
    wait_until(lambda: not invalid_values(member), SECONDS, "the end of the finding")


def check_addresses_in_use(member):
    member.covey("launch", "busybox", "dynamic", "--network", "lan")
    set_nic(member, "one", ipv4_address=address_of(member, "dynamic"))
    refused((400, 500), "is in use by a running instance", power, member, "one", "start")
    member.covey("delete", "--force", "dynamic")

    member.covey("launch", "busybox", "former", "--network", "lan", "-d", "eth0,ipv4.address=10.60.0.30")
    assert address_of(member, "former") == "10.60.0.30"
    set_nic(member, "former", ipv4_address="10.60.0.31")
    set_nic(member, "one", ipv4_address="10.60.0.30")
    refused((400, 500), "is in use by a running instance", power, member, "one", "start")
    member.covey("delete", "--force", "former")

    # A host behind a port of the bridge has one of these leases, and nobody has the other.
    plant_leases(member, "lan", f"0 {STRANGER} 10.60.0.20 * *\nduid 00:01:00:01:00:00:00:01:02:00:00:00:00:01\n"
                 "0 7 fd60::20 * 00:02:00:00:ab:11:01:02:03:04:05:06:07:08\n")
    member.covey("launch", "busybox", "outside", "--no-profiles", "-s", "default")
    member.shell("ip", "link", "add", "port0", "up", "master", "lan", "type", "veth", "peer", "name", "far0")
    member.covey("config", "device", "add", "outside", "x", "nic", "nictype=physical", "parent=far0", "name=x0",
                 f"hwaddr={STRANGER}")
    run_inside(member, "outside", "ip addr add 10.60.0.20/24 dev x0")
    set_nic(member, "one", ipv4_address="10.60.0.20", ipv6_address="fd60::20")
    refused((400, 500), f"is in use by {STRANGER}", power, member, "one", "start")
    assert STRANGER in leases(member) and "fd60::20" in leases(member)
    member.covey("delete", "--force", "outside")
    power(member, "one", "start")
    assert address_of(member, "one") == "10.60.0.20" and "ab:11" not in leases(member)


def check_overlay(member):
    member.covey("network", "create", "wide", "bridge.mode=overlay", "ipv4.address=10.70.0.1/24", "ipv6.address=none")
    plant_leases(member, "wide", f"0 {STRANGER} 10.70.0.5 * *\n")
    member.covey("launch", "busybox", "far", "--network", "wide", "-d", "eth0,ipv4.address=10.70.0.5")
    assert address_of(member, "far") == "10.70.0.5"


def check_listeners(member):
    rest = member.rest
    for address in ("224.0.0.1", "255.255.255.255", "0.0.0.0", "ff02::1", "10.70.0.255"):
        for kind in ("forwards", "load-balancers"):
            refused(400, "no interface can have", rest.post, f"/1.0/networks/wide/{kind}", {"listen_address": address})
    refused(400, "no interface can have", rest.post, "/1.0/networks/wide/load-balancers",
            {"listen_address": "192.0.2.2", "backends": [{"name": "b", "target_address": "10.70.0.0"}]})
    for listen, connect in (("224.0.0.1", "0.0.0.0"), ("192.0.2.3", "10.60.0.255")):
        refused(400, "no interface can have", rest.patch, "/1.0/instances/one", {"devices": {"web": {
            "type": "proxy", "nat": "true", "listen": f"tcp:{listen}:80", "connect": f"tcp:{connect}:80"}}})

    path = "/1.0/networks/lan/forwards"
    rest.post(path, {"listen_address": "192.0.2.1", "config": {"target_address": "10.60.0.254"}})
    member.admin("sql", "global", "UPDATE networks_forwards SET content = replace(content, '.254', '.255')")
    port = {"protocol": "tcp", "listen_port": "80"}
    rest.patch(f"{path}/192.0.2.1", {"ports": [port | {"target_address": "10.60.0.5"}]})
    assert rest.get(f"{path}/192.0.2.1")["config"]["target_address"] == "10.60.0.255"
    refused(400, "first or last address", rest.patch, f"{path}/192.0.2.1",
            {"ports": [port | {"target_address": "10.60.0.0"}]})


def check_project_networks(member):
    member.covey("project", "create", "p", "-c", "features.networks=true")
    member.covey("network", "create", "second", "ipv4.address=none", "ipv6.address=none")
    for kind, text in (("", "OVN is not set up"), ("", "features.networks=true"), ("bridge", "in the project default")):
        refused(400, text, member.rest.post, "/1.0/networks?project=p", {"name": "internal", "type": kind})


def create_lan():
    cluster = HostCluster(1)
    cluster[1].covey("network", "create", "lan", "ipv4.address=10.60.0.1/24", "ipv6.address=fd60::1/64",
                     "ipv6.dhcp.stateful=true")
    cluster.import_image()
    return cluster[1]


@test(240)
def fixed_address_reaches_its_holder():
    member = create_lan()
    for name in ("one", "two"):
        member.lxc("init", "busybox", name)
    check_former_holders(member)
    check_addresses_in_use(member)
    check_overlay(member)
    check_listeners(member)
    check_project_networks(member)


@test(240, cost="long")
def application_has_own_gateway():
    member = create_lan()
    member.covey("image", "import", application_file(["sh"]), "--alias", "app")
    member.shell("sh", "-ec", "ip link add host0 up type bridge;"
                 "ip link add near0 up master lan type veth peer name far0;"
                 "ip link set far0 up master host0")
    look = "ip addr; ip route; ip -6 route"

    def launch(name, options):
        return output_of(member, name, look, "-d", f"eth0,type=nic,name=eth0,{options}")
    text = launch("managed", "network=lan,ipv4.gateway=10.60.0.9,ipv6.gateway=fd60::9")
    assert "default via 10.60.0.9" in text and "default via fd60::9" in text and text.count("default") == 2, text
    member.covey("config", "device", "set", "managed", "eth0", "ipv4.gateway=none", "ipv6.gateway=none")
    assert "default" not in run_inside(member, "managed", look)
    member.covey("config", "device", "set", "managed", "eth0", "ipv4.gateway=auto")
    assert "default via 10.60.0.1 " in run_inside(member, "managed", look)

    bridged = "nictype=bridged,parent=host0"
    text = launch("static", f"{bridged},ipv4.address=192.0.2.5/25,ipv4.gateway=192.0.2.1")
    assert "inet 192.0.2.5/25" in text and "default via 192.0.2.1" in text and "10.60.0." not in text, text
    text = launch("leased", f"{bridged},ipv4.gateway=10.60.0.9,ipv6.address=2001:db8::5/64")
    assert all(part in text for part in ("inet 10.60.0.", "default via 10.60.0.9", "2001:db8::5/64")), text
    leased = address_of(member, "leased")
    member.shell("ip", "address", "add", "192.0.2.9/25", "dev", "host0")
    for address, text in (("192.0.2.5/24", "already defined"), ("192.0.2.9/25", "in use by the host"),
                          (f"{leased}/24", "in use by 00:16:3e:")):
        result = member.covey("launch", "app", "-d", f"eth0,type=nic,{bridged},ipv4.address={address}", check=False)
        assert result.returncode == 1 and text in result.stderr, result
    member.covey("config", "device", "set", "leased", "eth0", "ipv4.address=10.60.0.77/24")
    assert address_of(member, "leased") == "10.60.0.77" and f"inet {leased}/" not in run_inside(member, "leased", look)

    refused(400, "leave out the prefix length", lambda: set_nic(member, "managed", ipv4_address="10.60.0.5/24"))
    refused(400, "no interface can have", lambda: set_nic(member, "managed", ipv4_gateway="224.0.0.1"))
    member.lxc("init", "busybox", "system")
    refused(400, "needs an application", lambda: set_nic(member, "system", ipv4_gateway="10.60.0.9"))
    nic = f"eth0,type=nic,{bridged},ipv4.address=192.0.2.6/25"
    for command in ("launch", "busybox"), ("init", "--empty"), ("copy", "system"):
        result = member.covey(*command, "plain", "-d", nic, check=False)
        assert result.returncode == 1 and "needs an application" in result.stderr, result
        assert "/1.0/instances/plain" not in member.rest.get("/1.0/instances")
    member.covey("copy", "static", "second", "-d", "eth0,ipv4.address=192.0.2.6/25")

    member.covey("rebuild", "busybox", "second")
    assert "ipv4.gateway of device eth0 has no effect" in member.covey("start", "second").stderr
    found = wait_until(lambda: invalid_values(member), SECONDS, "the doctor's finding")
    assert list(found) == ["second"] and "needs an application" in found["second"], found


if __name__ == "__main__":
    main()
