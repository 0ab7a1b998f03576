"""Hosts that are up but cannot serve, and scheduled work that fails."""
import os
import socket
import subprocess

from faults import SECONDS, Finding, fault
from firewalls import HostFirewall
from harness import wait_until
from host_cluster import pid_of
from namespaces import inside
from overlay_cluster import Place


def expect_wait(member, *words):
    def waits():
        late = member.covey("cluster", "wait", "--timeout", "1", check=False)
        assert late.returncode == 1, late
        return all(word in late.stderr for word in words)
    wait_until(waits, SECONDS, f"cluster wait to name {words}")


def in_mounts_of(member, *command):
    subprocess.run(["nsenter", "--mount", f"--target={member.process.pid}", *command], check=True, timeout=SECONDS)


@fault("pool-write", "volume-full")
def storage_takes_no_writes(cluster):
    first, broken = cluster[1], cluster[2]
    pool, url = f"{broken.dir}/storage-pools/tank", "/1.0/storage-pools/tank"
    for member in cluster:
        first.covey("storage", "create", "tank", "btrfs", "size=256MiB", "--target", member.name)
    first.covey("storage", "create", "tank", "btrfs")
    in_mounts_of(broken, "mount", "-o", "remount,bind,ro", pool)
    problem = yield Finding("pool-write", "Read-only file system", member=broken, url=url)
    expect_wait(first, broken.name, "tank", "Read-only")
    assert "cluster reboot" not in problem["fix"], "a rolling reboot would wait for this pool, too"
    in_mounts_of(broken, "mount", "-o", "remount,bind,rw", pool)
    in_mounts_of(broken, "fsfreeze", "--freeze", pool)
    try:
        yield Finding("pool-write", "No answer", member=broken, url=url)
    finally:
        in_mounts_of(broken, "fsfreeze", "--unfreeze", pool)

    first.covey("storage", "volume", "create", "tank", "data", "size=16MiB", "--target", broken.name)
    first.covey("launch", "busybox", "db", "-s", "tank", "-d", "root,size=16MiB", "--target", broken.name)
    first.covey("storage", "volume", "attach", "tank", "data", "db", "/srv")
    yield
    first.covey("exec", "db", "--", "sh", "-c", "for d in /root /srv; do cat /dev/zero >$d/f; done; sync -f /srv")
    yield (Finding("volume-full", "root volume is full", member=broken, url="/1.0/instances/db"),
           Finding("volume-full", "is full", member=broken, url=f"{url}/volumes/custom/data"))
    assert "is full" in first.covey("cluster", "wait", "--timeout", "50").stderr
    first.covey("storage", "volume", "set", "tank", "data", "size=32MiB")
    first.covey("config", "device", "set", "db", "root", "size=32MiB")
    yield
    first.covey("delete", "--force", "db")
    first.covey("storage", "volume", "delete", "tank", "data")
    first.covey("storage", "delete", "tank")


@fault("forwarding")
def published_address_leads_nowhere(cluster):
    first, broken, url = cluster[1], cluster[2], "/1.0/networks/shop0"
    first.covey("network", "create", "shop0", "bridge.mode=overlay", "ipv4.address=10.94.0.1/24", "ipv6.address=none")
    first.covey("launch", "busybox", "web", "-n", "shop0", "--target", broken.name)
    first.covey("network", "forward", "create", "shop0", "198.51.100.9")
    first.covey("network", "forward", "port", "add", "shop0", "198.51.100.9", "tcp", "80,443", "web")
    yield Finding("forwarding", "198.51.100.9 leads to web", "refuses", member=broken, url=url)
    assert "leads to web" in first.covey("cluster", "wait", "--timeout", "50").stderr
    with inside(Place(f"../../proc/{pid_of(first, 'web')}/ns/net", None)):
        server = socket.create_server(("", 80))
    with server:
        yield
        broken.shell("nft", "add table ip other; add chain ip other routed { type filter hook forward priority 0; "
                     "policy drop; }; add rule ip other routed ct state established,related accept")
        problem = yield Finding("forwarding", "198.51.100.9", '"ip other routed"', member=broken, url=url)
        expect_wait(first, broken.name, "another firewall")
        HostFirewall(broken.namespace).follow(problem["fix"])
        broken.shell("nft", "add rule ip other routed iifname shop0 accept")
        broken.shell("iptables-legacy", "-P", "FORWARD", "DROP")
        yield Finding("forwarding", "198.51.100.9", '"ip legacy-filter FORWARD"', member=broken, url=url)
        broken.shell("iptables-legacy", "-P", "FORWARD", "ACCEPT")
        broken.shell("sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")
        yield
        assert broken.shell("cat", "/proc/sys/net/ipv4/ip_forward").strip() == "1"
        first.covey("network", "forward", "create", "shop0", "198.51.100.10")
        first.covey("network", "forward", "port", "add", "shop0", "198.51.100.10", "udp", "53", "web")
        yield Finding("forwarding", "198.51.100.10 leads to web", "refuses", member=broken, url=url, warning=False)
        with inside(Place(f"../../proc/{pid_of(first, 'web')}/ns/net", None)):
            resolver = socket.socket(type=socket.SOCK_DGRAM)
        with resolver:
            resolver.bind(("", 53))
            yield
            first.covey("stop", "--force", "web")
    yield  # A stopped target is no fault.
    broken.shell("nft", "delete table ip other")
    first.covey("delete", "web")
    first.rest.delete(url)


@fault("schedule")
def snapshot_at_the_start_fails(cluster):
    """tests/cluster/ha/scheduled_work.py has the work that needs a clock."""
    first = cluster[1]
    snapshots = f"{first.dir}/storage-pools/default/snapshots"
    first.covey("init", "busybox", "daily", "-c", "snapshots.schedule=@startup", "--target", first.name)
    os.makedirs(snapshots, exist_ok=True)
    subprocess.run(["chattr", "+i", snapshots], check=True, timeout=SECONDS)
    try:
        first.covey("start", "daily")
    finally:
        subprocess.run(["chattr", "-i", snapshots], check=True, timeout=SECONDS)
    yield Finding("schedule", "snapshots.schedule", "not permitted", url="/1.0/instances/daily")
    first.covey("snapshot", "create", "daily")
    yield
    first.covey("delete", "--force", "daily")
