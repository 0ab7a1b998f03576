"""What a container observes on a managed bridge, under LXD 5.0.2 and under covey: DHCP options, router advertisements
and DNS answers. Both servers get the same requests, each in a network namespace of its own."""
import concurrent.futures
import fcntl
import re
import socket
import struct

from dns_tools import dig
from harness import main, test, wait_until
from host_cluster import HostCluster
from namespaces import inside
from overlay_cluster import SECONDS, Place
from peer_daemons import PeerDaemon

GATEWAY, GATEWAY6, FIXED = "10.99.0.1", "fd99::1", "10.99.0.9"
HWADDR, TENANT_HWADDR, NESTED_HWADDR = (f"00:16:3e:00:00:0{number}" for number in (1, 2, 3))
# Without upstream servers, a query that dnsmasq would pass on is refused.
BASE = {"ipv4.address": f"{GATEWAY}/24", "ipv6.address": f"{GATEWAY6}/64", "raw.dnsmasq": "no-resolv"}
CONFIGS = {
    "defaults": {},
    "options": {"dns.domain": "example.test", "dns.search": "a.test,b.test", "bridge.mtu": "1400",
                "ipv4.dhcp.expiry": "2h", "ipv4.dhcp.gateway": "10.99.0.254", "ipv6.dhcp.stateful": "true"},
    "dynamic": {"dns.mode": "dynamic", "ipv6.dhcp": "false"},
    "none": {"dns.mode": "none"},
    "managed again": {},
}
REQUESTED = bytes([1, 3, 6, 12, 15, 26, 28, 42, 51, 54, 58, 59, 119, 121])
DISCOVER, REQUEST, HOST_NAME, RENEWAL, REBINDING = 1, 3, 12, 58, 59
SIOCGIFINDEX = 0x8933


def read_options(data):
    options = {}
    while data and data[0] != 255:
        options[data[0]], data = data[2:2 + data[1]].hex(), data[2 + data[1]:]
    return options


def exchange(client, hwaddr, kind, more):
    """Returns the address and the options in the answer to one DHCP message, which is repeated until there is one."""
    mac = bytes.fromhex(hwaddr.replace(":", ""))
    head = struct.pack("!4B4s2H16x16s192x", 1, 1, 6, 0, mac[-3:] + bytes([kind]), 0, 0x8000, mac) + b"\x63\x82\x53\x63"
    message = head + bytes([53, 1, kind, 55, len(REQUESTED)]) + REQUESTED + more + b"\xff"

    def answered():
        client.sendto(message, ("255.255.255.255", 67))
        while (answer := client.recv(1500))[4:8] != message[4:8]:
            pass
        return answer
    answer = wait_until(answered, SECONDS, "an answer of the DHCP server")
    return answer[16:20], read_options(answer[240:])


def lease(place, hwaddr, name):
    """The options of a lease for a client that calls itself `name`, and its address."""
    with place.socket(socket.SOCK_DGRAM, FIXED, 1) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        client.bind(("", 68))
        named = bytes([12, len(name)]) + name.encode()
        address, _ = exchange(client, hwaddr, DISCOVER, named)
        _, options = exchange(client, hwaddr, REQUEST,
                              named + bytes([50, 4]) + address + bytes([54, 4]) + socket.inet_aton(GATEWAY))
    # dnsmasq shortens these two times by a random amount.
    options = {code: value for code, value in options.items() if code not in (RENEWAL, REBINDING)}
    return options, socket.inet_ntoa(address)


def advertisement(place):
    """The flags and options of a router advertisement, without the router's MAC address."""
    with place.socket(socket.SOCK_DGRAM, GATEWAY6) as probe:
        index = struct.unpack("16si", fcntl.ioctl(probe, SIOCGIFINDEX, struct.pack("16si", b"eth0", 0)))[1]
    with inside(place):
        client = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    with client:
        client.settimeout(1)
        client.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)

        def answered():
            client.sendto(bytes([133]) + bytes(7), ("ff02::2", 0, 0, index))
            while (answer := client.recv(1500))[0] != 134:
                pass
            return answer
        answer = wait_until(answered, SECONDS, "a router advertisement")
    found, options = {"flags": answer[4:8].hex()}, answer[16:]
    while options:
        found[options[0]], options = options[2:8 * options[1]], options[8 * options[1]:]
    found.pop(1)
    if 25 in found:  # The DNS server is the bridge's link-local address, or its global one.
        found[25] = found[25][:6]
    return found


def answers(place, addresses, domain):
    """The status and the records for each query, with the addresses that DHCP has chosen replaced by names."""
    names = ["c1", "c2", "c2.tenant", "chosen", "nested", "_gateway", "missing"]
    queries = [(name, "A") for name in names] + [(f"{name}.{domain}", "A") for name in names]
    queries += [(f"_gateway.{domain}", "AAAA"), (f"c1.{domain}", "MX"), (domain, "SOA")]
    queries += [("-x", address) for address in (GATEWAY, GATEWAY6, FIXED, *addresses)]
    said = dig(place, GATEWAY, "+noall", "+comments", "+answer", *(word for query in queries for word in query))
    found = {}
    for query, text in zip(queries, said.split("->>HEADER<<-")[1:], strict=True):
        records = sorted(" ".join(line.split()[1:]) for line in text.splitlines()[1:] if line and line[0] != ";")
        found[" ".join(addresses.get(word, word) for word in query)] = (re.search(r"status: (\w+)", text)[1], [
            " ".join(addresses.get(word, word) for word in record.split()) for record in records
            if "fe80:" not in record])
    return found


def observe(rest):
    rest.post("/1.0/networks", {"name": "br0", "config": BASE})
    rest.post("/1.0/projects", {"name": "tenant", "config": {"features.images": "false", "features.profiles": "false"}})
    instances = (("c1", "default", {"hwaddr": HWADDR, "ipv4.address": FIXED}),
                 ("c2", "tenant", {"hwaddr": TENANT_HWADDR}))
    for name, project, options in instances:
        rest.post(f"/1.0/instances?project={project}", {
            "name": name, "source": {"type": "image", "alias": "busybox"},
            "config": {"raw.lxc": "lxc.init.cmd=/bin/sleep 9999"},
            "devices": {"eth0": {"type": "nic", "network": "br0", "name": "eth0"} | options}})
        rest.put(f"/1.0/instances/{name}/state?project={project}", {"action": "start"})
    place = Place(f"../../proc/{rest.get('/1.0/instances/c1/state')['pid']}/ns/net", FIXED)
    place.run("ip", "addr", "add", f"{FIXED}/24", "dev", "eth0")
    seen = {}
    for title, config in CONFIGS.items():  # The containers keep running, so their names must follow the change.
        rest.put("/1.0/networks/br0", {"config": BASE | config})
        seen[title, "lease"] = lease(place, HWADDR, "chosen")
        seen[title, "lease in a project"], tenant = lease(place, TENANT_HWADDR, "c2")
        seen[title, "lease in a project"].pop(HOST_NAME)  # see the differences page
        seen[title, "lease of an unknown client"], nested = lease(place, NESTED_HWADDR, "nested")
        seen[title, "advertisement"] = advertisement(place)
        found = answers(place, {tenant: "TENANT", nested: "NESTED"}, config.get("dns.domain", "lxd"))
        seen |= {(title, query): answer for query, answer in found.items()}
    return seen


@test(400, cost="costly")
def containers_observe_the_same_network():
    cluster = HostCluster(1)
    cluster.import_image()
    lxd = PeerDaemon("lxd")
    lxd.own_sys = True
    lxd.start().import_image()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        theirs, ours = pool.map(observe, (lxd.rest, cluster[1].rest))
    assert ours["defaults", "c1.lxd A"] == ("NOERROR", [f"0 IN A {FIXED}"]), ours
    # The differences page explains why an instance of the default project does not learn the tenant's names.
    foreign = {key for key in theirs if re.fullmatch(r"c2(\.lxd|\.example\.test)? A|-x TENANT", key[1])}
    assert foreign and not any(ours[key][1] for key in foreign), ours
    different = {key for key in theirs.keys() - foreign if theirs[key] != ours[key]}
    assert not different, "".join(f"\n{key}\n  LXD:   {theirs[key]}\n  covey: {ours[key]}"
                                  for key in sorted(different))


if __name__ == "__main__":
    main()
