"""The part `overlay` of tests/bench/run: three members in network namespaces, and the three targets of an overlay.

- TCP between two instances reaches at least 90 % of a VXLAN link that is configured by hand between the same members.
- A moved instance is reachable within 1 s of its start.
- With 1,000 NICs, adding one more costs at most twice what the first did."""
import multiprocessing
import os
import socket
import statistics
import subprocess
import time

import harness
from loads import begin_test, end_test
from overlay_cluster import NAME, PORT, OverlayCluster, Place

ROUNDS = 9
ROUND_SECONDS = 1.0
BLOCK = 1 << 18
MOVES = 5
NICS = 1000
SAMPLES = 15


def manual_end(member, other):
    """A namespace behind a bridge and a VXLAN link, as an administrator would configure them."""
    place = Place(f"{member.namespace}-manual", f"10.95.0.{member.index}")
    harness.CURRENT.note("netns", place.namespace)
    subprocess.run(["ip", "netns", "add", place.namespace], check=True)
    member.shell("sh", "-ec", f"""
        ip link add manual0 up mtu 1450 type bridge
        ip link add manual1 up mtu 1450 master manual0 type vxlan id 1 local {member.host} remote {other.host} \\
            dstport 4999
        ip link add manual2 up mtu 1450 master manual0 type veth peer name eth0 mtu 1450 netns {place.namespace}""")
    place.run("sh", "-ec", f"ip addr add {place.ipv4}/24 dev eth0; ip link set dev eth0 up")
    return place


def send_until_closed(client):
    block = bytes(BLOCK)
    try:
        while True:
            client.sendall(block)
    except OSError:
        pass


def gigabits(source, target):
    with target.socket(socket.SOCK_STREAM, target.ipv4) as server, \
            source.socket(socket.SOCK_STREAM, target.ipv4) as client:
        server.bind((target.ipv4, PORT))
        server.listen()
        client.connect((target.ipv4, PORT))
        client.settimeout(None)
        sender = multiprocessing.Process(target=send_until_closed, args=(client,))
        sender.start()
        with server.accept()[0] as stream:
            block, total, started = memoryview(bytearray(BLOCK)), 0, time.monotonic()
            while (spent := time.monotonic() - started) < ROUND_SECONDS:
                total += stream.recv_into(block)
            sender.kill()
            sender.join()
    return total * 8 / spent / 1e9


def measure_throughput(cluster, c1, c2):
    """The two links take turns, because the machine's speed changes from second to second."""
    ends = manual_end(cluster[1], cluster[2]), manual_end(cluster[2], cluster[1])
    ends[0].reach(ends[1])
    rounds = [(gigabits(c1, c2), gigabits(*ends)) for _ in range(ROUNDS)]
    return {"TCP across an overlay": (statistics.median(ours for ours, _ in rounds), "Gbit/s", True),
            "the same as a share of VXLAN configured by hand (target: 90)":
                (100 * statistics.median(ours / manual for ours, manual in rounds), "%", True)}


def measure_moves(cluster, c1, c2):
    """The time from the end of the start operation until the instance answers, its own DHCP request included."""
    times = []
    with c1.socket(socket.SOCK_DGRAM, c2.ipv4, 0.01) as probe:
        probe.connect((c2.ipv4, PORT))
        for number in range(MOVES):
            cluster.stop("c2")
            cluster[1].lxc("move", "c2", "--target", cluster[3 - number % 2].name)
            cluster[1].rest.put("/1.0/instances/c2/state", {"action": "start"})
            started = time.monotonic()
            harness.wait_until(lambda: is_refused(probe), 60, "an answer of the moved instance", every=0)
            times.append(time.monotonic() - started)
    return {f"reachable after a move and start, longest of {MOVES} (target: 1)": (max(times), "s", False)}


def is_refused(probe):
    """Whether the instance's kernel reports that nothing listens on the port."""
    try:
        probe.send(b"?")
        probe.recv(1)
    except ConnectionRefusedError:
        return True
    except OSError:
        pass
    return False


def add_nic(cluster, name):
    """Seconds from the request until every member has the NIC's name."""
    rest = cluster[1].rest
    directories = [f"{member.dir}/networks/{NAME}/dnsmasq.names" for member in cluster]
    # The file has the ID of the NIC's row, and IDs count up.
    file = str(max(int(entry) for entry in os.listdir(directories[0]) if entry.isdigit()) + 1)
    started = time.monotonic()
    rest.patch(f"/1.0/instances/{name}", {"devices": {"eth0": {"type": "nic", "network": NAME}}})
    harness.wait_until(lambda: all(os.path.exists(f"{directory}/{file}") for directory in directories), 60, "delivery",
                       every=0.0005)
    return time.monotonic() - started


def measure_nics(cluster):
    """All instances exist from the start, so only the number of NICs differs between the two samples."""
    names = [f"n{number}" for number in range(NICS + SAMPLES)]
    for name in names:
        cluster[1].rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}, "devices": {
            "eth0": {"type": "none"}}})
    times = [add_nic(cluster, name) for name in names]
    first, last = statistics.median(times[:SAMPLES]), statistics.median(times[-SAMPLES:])
    return {"adding one of the first NICs to an overlay": (1000 * first, "ms", False),
            f"adding one after {NICS:,}, as a multiple of that (target: 2)": (last / first, "x", False)}


def measure(kind, _options):
    if kind == "lxd":
        return {}
    begin_test(kind, "overlay")
    try:
        cluster = OverlayCluster(3)
        cluster.create_overlay({})
        c1, c2 = cluster.launch("c1", cluster[1]), cluster.launch("c2", cluster[2])
        return measure_throughput(cluster, c1, c2) | measure_moves(cluster, c1, c2) | measure_nics(cluster)
    finally:
        end_test()
