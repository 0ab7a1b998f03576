"""DNS names belong to projects, on bridges and overlays that several projects share."""
import os
import re
import signal
import socket

from dns_tools import dig, short, status
from grants import holder
from harness import main, test, wait_until
from namespaces import inside
from overlay_cluster import GATEWAY, GATEWAY6, NAME, SECONDS, SUBNETS, OverlayCluster, Place, host

GROUP_EXEMPT_PORT = 0x636f7603
SHARED = {"features.images": "false", "features.profiles": "false"}
# Without upstream servers, a query that dnsmasq would pass on is refused.
RAW = {"raw.dnsmasq": "no-resolv\nhost-record=shared.lxd,192.0.2.7"}


def create_projects(member):
    member.rest.post("/1.0/projects", {"name": "shop", "config": SHARED})
    member.rest.post("/1.0/projects", {"name": "lab", "config": {"features.images": "false", "restricted": "true"}})
    devices = member.rest.get("/1.0/profiles/default")["devices"]
    member.rest.patch("/1.0/profiles/default?project=lab", {"devices": devices})


def start(member, project, name):
    member.rest.put(f"/1.0/instances/{name}/state?project={project}", {"action": "start"})
    pid = member.rest.get(f"/1.0/instances/{name}/state?project={project}")["pid"]
    place = Place(f"../../proc/{pid}/ns/net", None)
    wait_until(lambda: len(place.addresses()) == 2, SECONDS, f"the addresses of {name} in {project}")
    place.ipv4, place.ipv6 = place.addresses()
    return place


def launch(member, project, name):
    member.rest.post(f"/1.0/instances?project={project}&target={member.name}",
                     {"name": name, "source": {"type": "image", "alias": "busybox"}})
    return start(member, project, name)


def resolves(place, name, *addresses):
    wait_until(lambda: short(place, GATEWAY, "+time=2", name) == list(addresses)
               and status(place, GATEWAY, "+time=2", name), SECONDS, f"{name} to resolve to {addresses}")


def response(place, *query):
    """Everything in the response but its ID and the name."""
    return re.sub(rf"id: \d+|{query[-1]}\.\s*", "", dig(place, GATEWAY, "+nocmd", "+nostats", "+nocookie", *query))


def check_hidden(place, name, other):
    for query in ("{}", "{}.lxd"):
        for kind in ("a", "mx"):
            assert response(place, "-t", kind, query.format(name)) == response(place, "-t", kind, query.format("none"))
    assert status(place, GATEWAY, f"{name}.lxd") == status(place, GATEWAY, "-x", other.ipv4) == "NXDOMAIN"
    assert short(place, GATEWAY6, "+tcp", "-x", other.ipv6) == []


def check_own(place, name, target):
    resolves(place, name, target.ipv4)
    for server, transport in ((GATEWAY, "+tcp"), (GATEWAY6, "+notcp"), (GATEWAY6, "+tcp")):
        assert short(place, server, transport, f"{name.upper()}.lxd") == [target.ipv4]
        assert short(place, server, transport, "-x", target.ipv4) == [f"{name}.lxd."]
    assert short(place, GATEWAY, "shared.lxd") == ["192.0.2.7"]


def check_link_local(member, place, name, target):
    """A new bridge gets that address only with its first port, when covey-dns is running already."""
    shown = host(member).run("ip", "-6", "-o", "address", "show", "dev", NAME, "scope", "link")
    address = re.search(r"fe80::[0-9a-f:]+", shown).group()
    for transport in ("+notcp", "+tcp"):
        assert short(place, f"{address}%eth0", "+time=5", transport, name) == [target.ipv4], transport
        assert status(host(member), f"{address}%{NAME}", transport, f"{name}.lxd") == "NOERROR"


def find_resolver(member):
    with open(f"{member.dir}/networks/{NAME}/covey-dns.pid", encoding="ascii") as file:
        return int(file.read() or 0)


def check_resolver_is_kept(member, place, name, address):
    """It serves without the daemon, ignores what is no query, and is replaced if it exits or hangs."""
    first = find_resolver(member)
    member.kill()
    with place.socket(socket.SOCK_DGRAM, GATEWAY) as client:
        for message in (b"", b"\0", bytes(12), bytes(5) + b"\1" + bytes(6) + b"\xc0\x0c\0\1\0\1"):
            client.sendto(message, (GATEWAY, 53))
    resolves(place, name, address)
    member.start()
    assert find_resolver(member) == first
    for number in (signal.SIGKILL, signal.SIGSTOP):
        os.kill(find_resolver(member), number)
        resolves(place, name, address)


def check_further_listeners(cluster, member, address):
    """The LAN can ask at the addresses that raw.dnsmasq adds. It gets the default project's `base`."""
    for index, interface in enumerate(("lan0", "lan10")):
        member.shell("ip", "link", "add", interface, "up", "type", "bridge")
        member.shell("ip", "address", "add", f"198.51.100.{index + 1}/32", "dev", interface)
    lines = f"listen-address = {GATEWAY}, {member.host} # the LAN\ninterface=lan1*\n#interface=lan0"
    member.covey("network", "set", NAME, f"raw.dnsmasq={RAW['raw.dnsmasq']}\n{lines}")
    for place, server in ((cluster.outside, member.host), (host(member), "198.51.100.2")):
        for transport in ("+tcp", "+notcp"):
            assert short(place, server, transport, "base.lxd") == [address]
    assert not status(host(member), "198.51.100.1", "base.lxd")


@test(300, cost="costly")
def project_names_on_an_overlay():
    cluster = OverlayCluster(2)
    first, second = cluster
    cluster.create_overlay(SUBNETS | RAW)
    create_projects(first)
    base, shop, lab = launch(first, "default", "base"), launch(first, "shop", "db"), launch(first, "lab", "db")
    web = launch(second, "lab", "web")
    for place, target in ((shop, shop), (lab, lab), (web, lab)):
        check_own(place, "db", target)
        assert short(place, GATEWAY, "db", "aaaa") == [target.ipv6]
        assert short(place, GATEWAY, "-x", target.ipv6) == ["db.lxd."]
    check_link_local(second, web, "db", lab)
    check_hidden(web, "base", base)
    check_hidden(base, "db", shop)
    check_hidden(shop, "web", web)
    resolves(host(first), "web.lxd", web.ipv4)

    first.covey("stop", "--force", "db", "--project", "lab")
    first.covey("rename", "db", "old", "--project", "lab")
    resolves(web, "old", lab.ipv4)
    check_hidden(web, "db", shop)
    first.covey("stop", "--force", "db", "--project", "shop")
    first.covey("move", "db", "db", "--project", "shop", "--target-project", "lab")
    first.covey("move", "db", "--project", "lab", "--target", second.name)
    moved = start(second, "lab", "db")
    check_own(web, "db", moved)
    check_own(moved, "web", web)


@test(300, cost="costly")
def project_names_on_a_bridge():
    cluster = OverlayCluster(1)
    member = cluster[1]
    member.shell("sh", "-c", "echo 3 >/proc/sys/net/ipv6/conf/default/addr_gen_mode")  # random link-local addresses
    member.rest.post(f"/1.0/networks?target={member.name}", {"name": NAME})
    member.rest.post("/1.0/networks", {"name": NAME, "config": SUBNETS | RAW})
    member.covey("profile", "device", "add", "default", "eth0", "nic", f"network={NAME}", "name=eth0")
    cluster.import_image()
    create_projects(member)
    dnsmasq = member.dns(NAME)
    base, shop, lab = launch(member, "default", "base"), launch(member, "shop", "db"), launch(member, "lab", "db")
    for place in (shop, lab):
        check_own(place, "db", place)
        check_link_local(member, place, "db", place)
        wait_until(lambda place=place: short(place, GATEWAY, "db", "aaaa") == [place.ipv6], SECONDS, "an AAAA record")
    check_hidden(lab, "base", base)
    check_hidden(base, "db", shop)
    leases = member.rest.get(f"/1.0/networks/{NAME}/leases?project=shop")
    assert [one["hostname"] for one in leases if one["address"] == shop.ipv4] == ["db"], leases
    tenant = holder(member, "lab", {"lab": "operator"}).client(member)
    with inside(member):
        leases = tenant.get(f"/1.0/networks/{NAME}/leases?project=lab")
    assert [(one["hostname"], one["address"]) for one in leases] == [("db", lab.ipv4)], leases

    # An instance from before the upgrade has such a port, until its next start.
    port = member.rest.get("/1.0/instances/base/state")["network"]["eth0"]["host_name"]
    member.shell("ip", "link", "set", "dev", port, "group", str(GROUP_EXEMPT_PORT))
    check_own(base, "db", shop)
    cluster.stop("base")
    base = start(member, "default", "base")
    check_hidden(base, "db", shop)
    assert member.dns(NAME) == dnsmasq, "dnsmasq has not survived its reloads"
    check_resolver_is_kept(member, lab, "db", lab.ipv4)
    check_further_listeners(cluster, member, base.ipv4)

    member.covey("network", "set", NAME, "dns.mode=dynamic")
    for place, name in ((base, "chosen"), (lab, "claimed")):
        place.run("busybox", "udhcpc", "-i", "eth0", "-n", "-q", "-f", "-t", "40", "-T", "1", "-s", "true",
                  "-x", f"hostname:{name}")
    resolves(base, "chosen", base.ipv4)
    resolves(lab, "db", lab.ipv4)
    resolves(host(member), "claimed.lxd")
    check_hidden(lab, "chosen", base)


main()
