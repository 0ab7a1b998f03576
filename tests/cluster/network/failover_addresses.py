"""Failover addresses of both families. The members 1 and 2 are on their link, and member 3 runs the service."""
import concurrent.futures
import signal
import socket
import struct

from background import SHORT_OFFLINE, speed_up
from harness import main, refused, test, wait_until
from leftovers import power_off
from namespaces import CLIENTS
from overlay_cluster import NAME, PORT, SECONDS, OverlayCluster, host
from published import (ETH_P_ARP, LINK, NEIGHBOR_ADVERTISEMENT, answering, answers, ask, connect, plug, publish, serve,
                       uninterrupted, wait_for_holder)

PATH = f"/1.0/networks/{NAME}"
IPV4, IPV6 = ADDRESSES = f"{CLIENTS}.100", "fd78::100"
ON_INTERFACE = {f"{IPV4}/32", f"{IPV6}/128"}
CLIENT4, CLIENT6 = f"{CLIENTS}.254", "fd78::254"
ETH_P_IPV6 = 0x86dd


def set_up():
    speed_up()
    cluster = OverlayCluster(3, config=SHORT_OFFLINE)
    cluster.remove_address(cluster[3], f"{CLIENTS}.3")
    for member in (cluster[1], cluster[2]):
        member.shell("ip", "addr", "add", f"fd78::{member.index}/64", "dev", "eth0", "nodad")
    cluster.outside.run("ip", "addr", "add", f"{CLIENT4}/24", "dev", LINK)
    cluster.outside.run("ip", "addr", "add", f"{CLIENT6}/64", "dev", LINK, "nodad")
    cluster.create_overlay()
    web = cluster.launch("web", cluster[3])
    wait_until(lambda: web.ipv6 in web.addresses(), SECONDS, "the IPv6 address of web")
    serve(web)
    return cluster, web


def other(cluster, member):
    return cluster[3 - member.index]


def wait_until_held_by(cluster, member):
    for address in ADDRESSES:
        wait_for_holder(cluster, address, but=other(cluster, member))


def listed(member):
    return {one["listen_address"]: (one["holders"], one["standbys"])
            for one in member.rest.get(f"{PATH}/failover-addresses")}


def check_refusals(cluster):
    rest = cluster[1].rest
    hwaddr = cluster.outside.link(LINK)["address"]

    def create(address, value="true", path=f"{PATH}/forwards"):
        rest.post(path, {"listen_address": address, "config": {"failover": value}})
    for address, reason in ((CLIENT4, f"in use by the host with MAC address {hwaddr}"), (CLIENT6, hwaddr),
                            (f"{CLIENTS}.2", f"in use on the host of {cluster[2].name}"),
                            (cluster[3].host, "the address of a cluster member"), ("10.99.0.9", "overlay's subnet"),
                            ("198.51.100.1", "not a host address"), (f"{CLIENTS}.255", "not a host address"),
                            ("fe80::9", "link-local"), ("nonsense", "Invalid listen address")):
        refused(400, reason, create, address)
    refused(400, "must be true or false", create, IPV4, "perhaps")
    refused(400, "belongs to one member", create, IPV4, path=f"{PATH}/forwards?target={cluster[1].name}")
    create(CLIENT4, "false")
    refused(400, "in use", rest.patch, f"{PATH}/forwards/{CLIENT4}", {"config": {"failover": "true"}})
    rest.delete(f"{PATH}/forwards/{CLIENT4}")
    for member in cluster:
        rest.post(f"/1.0/networks?target={member.name}", {"name": "plain"})
    rest.post("/1.0/networks", {"name": "plain", "config": {"ipv4.address": "none", "ipv6.address": "none"}})
    refused(400, "bridge.mode=overlay", create, IPV4, path="/1.0/networks/plain/forwards")
    assert listed(cluster[1]) == {}


def check_evacuation(cluster):
    """Returns the member that holds both addresses afterwards."""
    old = wait_for_holder(cluster, IPV4)
    new = other(cluster, old)
    wait_for_holder(cluster, IPV6)
    with uninterrupted(cluster.outside, *ADDRESSES):
        cluster[3].lxc("cluster", "evacuate", "--force", old.name)
        assert not ON_INTERFACE & set(old.addresses("eth0")), "the host may lose its power now"
        wait_until_held_by(cluster, new)
        cluster[3].lxc("cluster", "restore", "--force", old.name)
    assert listed(cluster[3]) == {address: ([new.name], [old.name]) for address in ADDRESSES}
    shown = cluster[3].covey("network", "list-failover", NAME, "--format", "csv").stdout
    assert f"{IPV4},forward,{new.name},{old.name}" in shown, shown
    return new


def check_guard(cluster, holder):
    """The holder's own services are not published, and it can use the address itself."""
    assert cluster.outside.attempt(host(holder), f"{CLIENTS}.{holder.index}", PORT + 1, PORT + 1) == CLIENT4
    for address in ADDRESSES:
        assert cluster.outside.attempt(host(holder), address, PORT + 1, PORT + 1) == "rejected"
        assert answers(host(holder), address, SECONDS)
    holder.rest.patch("/1.0", {"config": {"core.https_address": ":8444"}})
    offered = set(holder.rest.get("/1.0")["environment"]["addresses"])
    assert f"{holder.host}:8444" in offered and not offered & {f"{IPV4}:8444", f"[{IPV6}]:8444"}, offered
    holder.shell("sh", "-ec", f"nft delete table ip covey_failover; ip addr del {IPV4}/32 dev eth0")
    wait_until(lambda: "ip covey_failover" in holder.tables(), SECONDS, "the restored table")
    assert wait_for_holder(cluster, IPV4) is holder


def send_advert(place, interface, sender, address):
    """Sends the part of an advert that the fence reads."""
    hwaddr = bytes.fromhex(host(sender).link(NAME)["address"].replace(":", ""))
    if ":" in address:
        target, all_nodes = (socket.inet_pton(socket.AF_INET6, one) for one in (address, "ff02::1"))
        frame = struct.pack("!IHBB16s16sB7x16sBB6s", 6 << 28, 32, socket.IPPROTO_ICMPV6, 255, target, all_nodes,
                            NEIGHBOR_ADVERTISEMENT, target, 253, 1, hwaddr)
        to = (interface, ETH_P_IPV6, 0, 0, bytes.fromhex("333300000001"))
    else:
        frame = struct.pack("!HHBBH10x6s4s", 1, 0x800, 6, 4, 1, hwaddr, socket.inet_aton(address))
        to = (interface, ETH_P_ARP, 0, 0, b"\xff" * 6)
    with place.raw_socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as sending:
        sending.sendto(frame, to)


def check_stray_adverts(cluster, holder, web):
    """An advert silences nothing if it comes from another link, or if it is about another address."""
    own = f"{CLIENTS}.{holder.index}", f"fd78::{holder.index}"
    for address in ADDRESSES:
        send_advert(web, "eth0", cluster[3], address)
    for address in own:
        send_advert(cluster.outside, LINK, cluster[3], address)
    web.reach(host(holder), cluster.own_address(holder), port=PORT + 1, target_port=PORT + 1)  # follows the frames
    fenced = [holder.shell("nft", "list", "set", family, "covey_failover", "fenced") for family in ("arp", "ip6")]
    assert "elements" not in "".join(fenced), fenced


def check_restart(cluster, holder):
    with uninterrupted(cluster.outside, *ADDRESSES), connect(cluster.outside, IPV4) as connection:
        holder.restart()
        cluster.wait_online(SECONDS)
        wait_until(lambda: all(holders for holders, _ in listed(cluster[3]).values()), SECONDS, "the holders")
        assert ask(connection)


def check_shutdown(cluster, holder):
    """Connections that the old holder has translated continue, and it waits for them."""
    connections = [connect(cluster.outside, address) for address in ADDRESSES]
    with uninterrupted(cluster.outside, *ADDRESSES), concurrent.futures.ThreadPoolExecutor() as pool:
        stopped = pool.submit(holder.stop, signal.SIGPWR)
        wait_until_held_by(cluster, other(cluster, holder))
        for connection in connections:
            assert ask(connection)
            connection.shutdown(socket.SHUT_RDWR)
        stopped.result()
        assert "failover" not in holder.tables()
        holder.start()
        cluster.wait_online(SECONDS)


def check_dead_daemon(cluster, holder, restarts_standby=False):
    """Its kernel serves until it counts as offline, and is silenced then. The standby has only just started."""
    connections = [connect(cluster.outside, address) for address in ADDRESSES]
    with uninterrupted(cluster.outside, *ADDRESSES):
        holder.kill()
        if restarts_standby:
            other(cluster, holder).kill().start()
        wait_until_held_by(cluster, other(cluster, holder))
        for connection in connections:
            with connection:
                assert ask(connection)
        assert f"{IPV4}/32" in holder.addresses("eth0")
        holder.start()
        wait_until(lambda: not ON_INTERFACE & set(holder.addresses("eth0")), SECONDS, "the release")
        cluster.wait_online(SECONDS)


def check_partition(cluster, holder):
    """The client reaches both sides, and must end up on the one that has the quorum and the service."""
    successor = other(cluster, holder)
    cluster.cut_between([holder], [successor, cluster[3]])
    for address in ADDRESSES:
        wait_until(lambda: answering(cluster, address) == {holder, successor}, SECONDS, "a holder on each side")
        wait_until(lambda: answers(cluster.outside, address), SECONDS, f"{address} to answer")
    cluster.heal()
    return [wait_for_holder(cluster, address) for address in ADDRESSES][0]


def check_power_loss_without_quorum(cluster, holder):
    cluster.wait_online(SECONDS)
    cluster[3].kill()
    plug(cluster, holder, False)
    power_off(holder)
    wait_until_held_by(cluster, other(cluster, holder))
    plug(cluster, holder, True)
    holder.start(wait=False)
    cluster[3].start()
    holder.wait_ready()
    cluster.wait_online(SECONDS)


def check_removal(cluster):
    cluster[1].covey("network", "forward", "unset", NAME, IPV4, "failover")
    cluster[1].covey("network", "forward", "delete", NAME, IPV6)
    for member in cluster:
        wait_until(lambda: "failover" not in member.tables(), SECONDS, f"the tables of {member.name} to be deleted")
    assert [answering(cluster, address) for address in ADDRESSES] == [set(), set()]
    cluster[1].covey("network", "forward", "set", NAME, IPV4, "failover=true")
    wait_for_holder(cluster, IPV4)


@test(400, cost="slow")
def failover_addresses():
    cluster, web = set_up()
    check_refusals(cluster)
    publish(cluster[1], IPV4, web.ipv4)
    publish(cluster[1], IPV6, web.ipv6)
    holder = check_evacuation(cluster)
    check_guard(cluster, holder)
    check_stray_adverts(cluster, holder, web)
    check_shutdown(cluster, holder)
    check_dead_daemon(cluster, other(cluster, holder))
    check_restart(cluster, holder)
    check_power_loss_without_quorum(cluster, check_partition(cluster, holder))
    check_removal(cluster)


@test(200, cost="long")
def failover_address_after_a_start_without_adverts():
    """The successor has never heard the holder's daemon."""
    cluster, web = set_up()
    publish(cluster[1], IPV4, web.ipv4)
    publish(cluster[1], IPV6, web.ipv6)
    check_dead_daemon(cluster, check_evacuation(cluster), restarts_standby=True)


main()
