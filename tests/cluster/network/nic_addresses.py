"""Addresses and interface names belong to one NIC at a time, and can be handed from one to another."""
import os
import signal

from harness import busybox_image, main, refused, test, wait_until
from host_cluster import HostCluster, LEASE, pid_of, run_inside

TAKEN = "already defined on another NIC"
NIC = {"type": "nic", "network": "br0", "name": "eth0"}


def create(member, name, devices, project="default", **more):
    member.rest.post(f"/1.0/instances?project={project}",
                     {"name": name, "source": {"type": "image", "alias": "busybox"}, "devices": devices, **more})


def start(member, name, project="default"):
    member.rest.put(f"/1.0/instances/{name}/state?project={project}", {"action": "start"})


def has_address(member, name, address):
    return wait_until(lambda: f"{address}/" in run_inside(member, name, f"{LEASE} >/dev/null 2>&1; ip -4 addr"), 60,
                      f"{address} in {name}")


def reboot(member, name):
    """Signals BusyBox's init as `reboot` does. Init could terminate that command before it has exited."""
    wait_until(lambda: run_inside(member, name, "pidof udhcpc || :"), 60, f"the init of {name} to handle signals")
    pid = pid_of(member, name)
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: pid_of(member, name) not in (0, pid), 60, f"the reboot of {name}")


def check_copies(member):
    """A copy and an import are created with the address of their source; only their start is refused."""
    create(member, "c1", {"eth0": NIC | {"ipv4.address": "10.99.0.10"}})
    refused(400, TAKEN, create, member, "new", {"eth0": NIC | {"ipv4.address": "10.99.0.10"}})
    member.lxc("copy", "c1", "c2")
    member.lxc("export", "c1", f"{member.test.dir}/c1.tar", "--compression", "none")
    member.lxc("import", f"{member.test.dir}/c1.tar", "c3")
    for name in ("c1", "c2"):
        member.lxc("config", "set", name, "user.unrelated=yes")
    for name in ("c2", "c3"):
        refused((400, 500), f'IP address "10.99.0.10" {TAKEN}', start, member, name)
    member.lxc("delete", "c3")
    start(member, "c1")
    member.lxc("config", "device", "set", "c2", "eth0", "ipv4.address=10.99.0.11")
    start(member, "c2")


def check_macs(member):
    mac = member.rest.get("/1.0/instances/c1")["config"]["volatile.eth0.hwaddr"]
    member.rest.post("/1.0/projects", {"name": "p", "config": {"features.images": "false",
                                                               "features.profiles": "false"}})
    member.rest.post("/1.0/profiles", {"name": "mac", "devices": {"eth0": NIC | {"hwaddr": mac}}})
    refused(400, TAKEN, create, member, "t", {"eth0": NIC | {"hwaddr": mac.upper()}}, "p")
    refused(400, TAKEN, create, member, "t", {"eth0": NIC}, "p", config={"volatile.eth0.hwaddr": mac})
    refused(400, TAKEN, create, member, "t", {}, "p", profiles=["default", "mac"])
    create(member, "t", {"eth0": NIC | {"ipv6.address": "fd99::10"}}, "p")
    for change in ({"config": {"volatile.eth0.hwaddr": mac}},
                   {"devices": {"eth0": {"type": "nic", "nictype": "bridged", "parent": "br0", "hwaddr": mac}}}):
        refused(400, f'"eth0": MAC address "{mac}" {TAKEN}', member.rest.patch, "/1.0/instances/t?project=p", change)
    refused(400, TAKEN, create, member, "new", {"eth0": NIC | {"ipv6.address": "FD99:0::0010"}})
    for spelling in (mac[1:], mac.replace(":", ""), mac + " ", mac + "\nEND"):
        refused(400, "must be a MAC address", create, member, "new", {"eth0": NIC},
                config={"volatile.eth0.hwaddr": spelling})

    # Earlier versions stored such duplicates, and an instance that has run with one still starts.
    member.lxc("stop", "-f", "c2")
    own = member.rest.get("/1.0/instances/c2")["config"]["volatile.eth0.hwaddr"]
    member.admin("sql", "global", f"UPDATE instances_config SET value = '{mac}' WHERE value = '{own}'")
    member.lxc("config", "set", "c2", "user.unrelated=still")
    member.lxc("config", "device", "set", "c2", "eth0", "ipv4.address=10.99.0.12")
    start(member, "c2")
    member.lxc("stop", "-f", "c2")
    member.lxc("config", "set", "c2", f"volatile.eth0.hwaddr={own}")


def check_refresh(member):
    """The client sends the source's volatile keys with each refresh; the copy keeps a MAC address of its own."""
    create(member, "source", {"eth0": NIC})
    member.lxc("copy", "source", "plain")
    for name in ("plain", "fresh"):
        member.lxc("copy", "source", name, "--refresh")
    macs = {member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.eth0.hwaddr"]
            for name in ("source", "plain", "fresh")}
    assert len(macs) == 3, macs


def check_indirect_changes(member):
    """Duplicates that come from a profile or a snapshot are refused; stored ones work and raise a warning."""
    member.rest.post("/1.0/profiles", {"name": "shared", "devices": {"eth0": NIC}})
    for name in ("x", "y"):
        create(member, name, {}, profiles=["default", "shared"])
    refused(400, TAKEN, member.rest.patch, "/1.0/profiles/shared",
            {"devices": {"eth0": NIC | {"hwaddr": "00:16:3e:00:00:01"}}})

    member.rest.patch("/1.0/instances/x", {"devices": {"eth0": NIC | {"ipv4.address": "10.99.0.20"}}})
    member.lxc("snapshot", "x", "before")
    for name, address in (("x", "10.99.0.21"), ("y", "10.99.0.20")):
        member.rest.patch(f"/1.0/instances/{name}", {"devices": {"eth0": NIC | {"ipv4.address": address}}})
    refused(400, TAKEN, member.rest.put, "/1.0/instances/x", {"restore": "before"})

    old, new = (member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.eth0.hwaddr"] for name in ("x", "y"))
    member.admin("sql", "global", f"UPDATE instances_config SET value = '{old}' WHERE value = '{new}'")
    member.restart()
    wait_until(lambda: any(TAKEN in one["last_message"] and one["entity_url"] == "/1.0/instances/y"
                           for one in member.rest.get("/1.0/warnings?recursion=1")), 60, "a warning")
    start(member, "y")
    member.lxc("delete", "-f", "x", "y")


def check_lists(member):
    """The lists over all projects."""
    member.rest.post("/1.0/networks/br0/forwards", {"listen_address": "10.97.0.1"})
    member.lxc("launch", "busybox", "dynamic", "-n", "br0")

    def allocations(query=""):
        return {(one["type"], one["used_by"], one["addresses"], one["nat"])
                for one in member.rest.get(f"/1.0/network-allocations{query}")}
    wait_until(lambda: any(one[1] == "/1.0/instances/dynamic" for one in allocations()), 60, "a lease")
    tenant = ("instance", "/1.0/instances/t?project=p", "fd99::10/128", False)
    shared = {("network", "/1.0/networks/br0", "10.99.0.1/24", True),
              ("network", "/1.0/networks/br0", "fd99::1/64", False),
              ("network-forward", "/1.0/networks/br0/forwards/10.97.0.1", "10.97.0.1/32", False)}
    own = shared | {("instance", "/1.0/instances/c1", "10.99.0.10/32", True)}
    assert own <= allocations() and tenant not in allocations(), allocations()
    assert allocations("?project=p") == shared | {tenant}
    assert own | {tenant} <= allocations("?all-projects=true")
    member.lxc("delete", "-f", "dynamic")

    member.rest.post("/1.0/projects", {"name": "q", "config": {"features.networks": "true"}})
    for project in ("default", "q"):
        member.rest.post(f"/1.0/network-acls?project={project}", {"name": "a"})
    assert member.rest.get("/1.0/network-acls?all-projects=true") == ["/1.0/network-acls/a",
                                                                      "/1.0/network-acls/a?project=q"]
    listed = member.rest.get("/1.0/network-acls?all-projects=true&recursion=1")
    assert [one["project"] for one in listed] == ["default", "q"], listed


def check_removal(member):
    """The lease of a NIC ends when the NIC is removed from a running instance."""
    def lease_file_shows(leased):
        with open(f"{member.dir}/networks/br0/dnsmasq.leases", encoding="ascii") as file:
            text = file.read()  # empty while dnsmasq rewrites it
        return text and (f" {mac} " in text) == leased
    create(member, "leaver", {"eth0": NIC})
    start(member, "leaver")
    mac = member.rest.get("/1.0/instances/leaver")["config"]["volatile.eth0.hwaddr"]
    wait_until(lambda: lease_file_shows(True), 60, "a lease")
    member.lxc("config", "device", "remove", "leaver", "eth0")
    wait_until(lambda: lease_file_shows(False), 60, "the end of the lease")
    member.lxc("delete", "-f", "leaver")


def check_handover(member):
    """An address or interface that a running container releases stays with its new owner when the first one reboots or
    stops."""
    routed = {"type": "nic", "nictype": "routed", "parent": "eth0", "name": "far", "ipv4.address": "10.96.0.5",
              "ipv4.gateway": "none", "ipv4.neighbor_probe": "false", "host_name": "handed"}
    routes = {"ipv4.address": "10.99.0.10", "ipv4.routes": "198.51.100.0/24"}
    member.rest.patch("/1.0/instances/c1", {"devices": {"far": routed, "eth0": NIC | routes}})
    member.lxc("restart", "-f", "c1")
    start(member, "c2")
    has_address(member, "c1", "10.99.0.10")
    assert "handed" in member.interfaces()
    member.lxc("config", "device", "remove", "c1", "far")
    member.rest.patch("/1.0/instances/c1", {"devices": {"eth0": NIC | {"ipv4.address": "10.99.0.13"}}})
    run_inside(member, "c1", "ip -4 addr flush dev eth0")  # the guest would keep the address until it renews its lease
    member.rest.patch("/1.0/instances/c2", {"devices": {"far": routed, "eth0": NIC | routes}})
    has_address(member, "c2", "10.99.0.10")

    def assert_kept():
        assert "dev handed" in member.shell("ip", "route", "show", "10.96.0.5")
        assert "dev br0" in member.shell("ip", "route", "show", "198.51.100.0/24")
        assert "10.96.0.5" in member.shell("ip", "neigh", "show", "proxy")
        run_inside(member, "c2", "[ -e /sys/class/net/far ]")
    reboot(member, "c1")
    wait_until(lambda: "far" not in run_inside(member, "c1", "ls /sys/class/net"), 60, "the NICs after the reboot")
    assert_kept()
    has_address(member, "c1", "10.99.0.13")
    member.lxc("stop", "-f", "c1")
    assert_kept()

    # The DHCP server still knows a stopped instance by the address of its last start.
    member.lxc("config", "device", "unset", "c1", "eth0", "ipv4.address")
    member.lxc("config", "device", "set", "c2", "eth0", "ipv4.address=10.99.0.13")
    has_address(member, "c2", "10.99.0.13")

    # An instance keeps its chosen host_name over a reboot.
    member.lxc("restart", "-f", "c2")
    reboot(member, "c2")
    wait_until(lambda: "dev handed" in member.shell("ip", "route", "show", "10.96.0.5"), 60, "the route")
    member.lxc("stop", "-f", "c2")
    assert "handed" not in member.interfaces()


@test(240)
def nic_addresses():
    member = HostCluster(1)[1]
    member.lxc("image", "import", busybox_image(), "--alias", "busybox")
    member.rest.post("/1.0/networks", {"name": "br0", "config": {
        "ipv4.address": "10.99.0.1/24", "ipv4.nat": "true", "ipv4.dhcp.ranges": "10.99.0.100-10.99.0.200",
        "ipv6.address": "fd99::1/64", "ipv6.nat": "false", "ipv6.dhcp.stateful": "true"}})
    check_copies(member)
    check_macs(member)
    check_refresh(member)
    check_indirect_changes(member)
    check_lists(member)
    check_removal(member)
    check_handover(member)


if __name__ == "__main__":
    main()
