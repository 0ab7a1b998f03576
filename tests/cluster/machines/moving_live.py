"""Running virtual machines move between members and pools, with their volumes, addresses and connections."""
import os
import socket
import subprocess

import guest_checker
import harness
import machines
from crashes import waiting_at
from harness import Skip, certificate_body, client_certificate, main, refused, test, volumes_in, wait_until
from host_cluster import HostCluster
from live_moves import SECONDS, Traveller, never_twice, qemu_pid, sql
from moving import create_pool
from namespaces import inside
from overlay_cluster import NAME, PORT, OverlayCluster
from ovn_lab import OvnCluster

FORWARD, BALANCER = "198.51.100.2", "198.51.100.3"


def incus(member, *arguments):
    member.run(["incus", *arguments], stdin="", seconds=SECONDS,
               env={"INCUS_SOCKET": f"{member.dir}/unix.socket", "INCUS_CONF": f"{harness.CURRENT.dir}/incus"})


def connect(place, address):
    client = place.socket(socket.SOCK_STREAM, address, 2)
    try:
        client.connect((address, PORT))
    except OSError:
        client.close()
        raise
    client.settimeout(SECONDS)
    return client


def echoes(client):
    client.sendall(b"x")
    return client.recv(1) == b"x"


def wait_for_service(place, address):
    def answers():
        with connect(place, address) as client:
            return echoes(client)
    wait_until(answers, SECONDS, f"an answer from {address}")


def launch_with_volume(cluster, member, pool="default"):
    asked = cluster[1]
    where = ("--target", member.name) if pool == "default" else ()
    asked.covey("storage", "volume", "create", pool, "data", "--type", "block", "size=32MiB", *where)
    asked.covey("storage", "volume", "snapshot", pool, "data", "empty", *where)
    machines.init(asked, "v1", "--target", member.name, "--storage", pool, "-d", "root,size=512MiB")
    asked.covey("config", "device", "add", "v1", "data", "disk", f"pool={pool}", "source=data")
    asked.covey("snapshot", "v1", "new", "--disk-volumes=root")
    asked.covey("start", "v1")
    machines.wait_for_agent(asked, "v1")
    return Traveller(cluster, "v1", ["data"])


def publish(cluster):
    asked = cluster[1]
    cluster.outside.run("ip", "route", "add", "198.51.100.0/24", "via", asked.host)
    asked.rest.post(f"/1.0/networks/{NAME}/forwards", {
        "listen_address": FORWARD, "ports": [{"protocol": "tcp", "listen_port": str(PORT), "target_address": "v1"}]})
    asked.rest.post(f"/1.0/networks/{NAME}/load-balancers", {
        "listen_address": BALANCER, "backends": [{"name": "only", "target_address": "v1"}],
        "ports": [{"protocol": "tcp", "listen_port": str(PORT), "target_backend": ["only"]}]})


def check_refusals(cluster, machine):
    asked, target = cluster[1], machine.other()
    url = f"{machine.url}?target={target.name}"
    refused(400, "cannot change the name; --stateless", asked.rest.post, url, {"migration": True, "name": "v2"})
    refused(400, "cannot change the config", asked.rest.post, url, {"migration": True, "config": {"user.a": "b"}})
    refused(400, "container live migration", asked.rest.post, f"/1.0/instances/c1?target={cluster[3].name}",
            {"migration": True})

    # The target's volume of the same name is another one, and must not be overwritten.
    asked.covey("storage", "volume", "create", "default", "data", "--type", "block", "size=32MiB",
                "--target", target.name)
    refused(400, '"data"', machine.move, target)
    asked.covey("config", "set", "v1", "volumes.follow=false")
    refused(400, 'device "data" cannot move live', machine.move, target)
    asked.covey("config", "unset", "v1", "volumes.follow")
    asked.covey("storage", "volume", "delete", "default", "data", "--target", target.name)
    asked.rest.patch(f"/1.0?target={target.name}", {"config": {"vm.cpu.hidden_flags": "aes"}})
    refused(400, "aes", machine.move, target)
    asked.covey("config", "unset", "vm.cpu.hidden_flags", "--target", target.name)
    assert not sql(asked, "SELECT id FROM live_moves")
    assert not volumes_in(f"{target.dir}/storage-pools/default/snapshots")


def check_cancellation(cluster, machine):
    leader, source = cluster.leader(), machine.member()
    with waiting_at(leader, "live:sending", lambda: machine.move(machine.other(), wait=False)) as operation:
        url = f"/1.0/operations/{operation['id']}"
        assert leader.rest.get(url)["metadata"]["live_move_progress"].startswith("v1: Copying the disks")
        leader.rest.delete(url)
    assert leader.rest.get(f"{url}/wait?timeout={SECONDS}", timeout=SECONDS)["status"] == "Cancelled"
    machine.expect(source)


def check_cargo(machine):
    asked, here = machine.asked(), machine.member()
    volumes = asked.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")
    assert sorted((one["name"], one["location"]) for one in volumes) == [("data", here.name), ("data/empty", here.name)]
    wait_until(lambda: [len(volumes_in(f"{one.dir}/storage-pools/default/snapshots")) for one in machine.cluster] ==
               [2 * (one is here) for one in machine.cluster], SECONDS, "the snapshots on one member")
    disk = os.stat(f"{here.dir}/storage-pools/default/containers/v1/rootfs/root.img")
    assert disk.st_size == 512 << 20 and disk.st_blocks * 512 < disk.st_size // 2, disk
    assert machine.get()["config"]["volatile.eth0.host_name"] in here.interfaces()
    assert "architecture" in asked.rest.get(f"{machine.url}/metadata")


@test(900)
def machine_moves_live():
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    machines.prepare(cluster)
    create_pool(cluster, "second", "dir")
    container = cluster.launch("c1", cluster[1])
    machine = launch_with_volume(cluster, cluster[2])
    guest_checker.serve(cluster[1], "v1", PORT)
    publish(cluster)
    address = cluster.leases("v1")[0]
    wait_for_service(container, address)
    check_refusals(cluster, machine)
    with connect(container, address) as connection, never_twice(cluster, "v1"):
        check_cancellation(cluster, machine)
        for client, target in ((cluster[1].covey, cluster[3]), (cluster[1].lxc, cluster[1])):
            client("move", "v1", "--target", target.name, seconds=SECONDS)
            machine.expect(target)
            assert echoes(connection)
            check_cargo(machine)
            wait_for_service(cluster.outside, FORWARD)
            wait_for_service(cluster.outside, BALANCER)

        qemu = qemu_pid(cluster[1], "v1")
        cluster[1].lxc("move", "v1", "--storage", "second", seconds=SECONDS)
        machine.expect(cluster[1])
        assert qemu_pid(cluster[1], "v1") == qemu

        cluster[1].covey("pause", "v1")
        incus(cluster[1], "move", "v1", "--target", cluster[2].name)
        assert machine.get()["status"] == "Frozen"
        cluster[1].covey("start", "v1")
        machine.expect(cluster[2])
        assert echoes(connection)
    guest_checker.verify_console_log(cluster[1], "v1")
    guest_checker.verify_all_memory(cluster[1], "v1")
    machine.expect_nothing_left("second")
    cluster[1].covey("stop", "v1", "--force")
    cluster[1].covey("restore", "v1", "new")
    cluster[1].covey("delete", "v1")


def check_lease_follows(cluster, machine):
    """Each member has its own DHCP server for a standard bridge."""
    def leases():
        return [(one["address"], one["location"]) for one in cluster[1].rest.get("/1.0/networks/br0/leases")
                if one["hostname"] == "v1"]
    address, target, last = machines.address(cluster[1], "v1"), cluster[3], cluster[1]
    machine.move(target)
    wait_until(lambda: leases() == [(address, target.name)], SECONDS, "the lease on the target only")
    machines.shell(cluster[1], "v1", "ping -c1 -W30 10.88.0.1")

    cluster.import_image()
    cluster[1].covey("init", "busybox", "twin", "--target", last.name, "--network", "br0", stdin="")
    cluster[1].covey("config", "device", "set", "twin", "eth0", f"ipv4.address={address}")
    cluster[1].covey("start", "twin")
    wait_until(lambda: address in cluster[1].covey("list", "twin").stdout, SECONDS, "the address of the twin")
    refused(400, f"{address} is leased to another NIC", machine.move, last)
    cluster[1].covey("delete", "twin", "--force")
    machine.expect(target)


def check_replica_follows(cluster, machine):
    """The target needs a lease while it waits, and must not take the machine for one that another member has."""
    leader = cluster.leader()
    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "20", "cluster.healing_threshold": "20"}})
    leader.covey("config", "set", "v1", "replica.members=1", "replica.schedule=0 0 1 1 *")

    def replicas():
        return [one["location"] for one in leader.rest.get(f"{machine.url}/replicas")]
    holder = wait_until(replicas, SECONDS, "the first replica")[0]
    target = next(one for one in cluster if one.name == holder)
    (member,), = sql(leader, f"SELECT id FROM nodes WHERE name = '{holder}'")
    with waiting_at(leader, "live:awaiting", lambda: machine.move(target, wait=False)) as operation:
        wait_until(lambda: sql(leader, f"SELECT 1 FROM nodes_leases WHERE node_id = {member} AND longest_ms > 1"),
                   SECONDS, "the lease of the target")
    leader.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    machine.expect(target)
    assert "replicas.lost" not in target.log_tail(1000)
    leader.covey("replica", "update", "v1", seconds=SECONDS)
    assert replicas() and holder not in replicas()
    leader.covey("config", "unset", "v1", "replica.members")


def check_restricted_project(cluster):
    """A machine without a system is enough. The project has no quota left for a second copy."""
    asked = cluster[1]
    asked.rest.post("/1.0/projects", {"name": "tenant", "config": {
        "restricted": "true", "limits.virtual-machines": "1", "limits.memory": "128MiB", "limits.disk": "64MiB"}})
    certificate = client_certificate("tenant")
    asked.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "restricted": True,
                                          "projects": ["tenant"], "certificate": certificate_body(certificate)})
    asked.rest.post(f"/1.0/instances?project=tenant&target={cluster[2].name}", {
        "name": "t1", "type": "virtual-machine", "source": {"type": "none"},
        "config": machines.BIOS | {"limits.memory": "128MiB"},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": "64MiB"}}})
    asked.covey("start", "t1", "--project", "tenant")
    tenant, url = asked.tls(cert=certificate), f"/1.0/instances/t1?project=tenant&target={cluster[3].name}"
    with inside(asked):
        refused(403, "target", tenant.post, url, {"migration": True})
    asked.covey("project", "set", "tenant", "restricted.cluster.target=allow")
    with inside(asked):
        assert tenant.post(url, {"migration": True}, timeout=SECONDS)["description"] == "Live-migrating instance"
        moved = tenant.get("/1.0/instances/t1?project=tenant")
    assert (moved["location"], moved["status"]) == (cluster[3].name, "Running")
    asked.covey("delete", "t1", "--force", "--project", "tenant")


@test(900, cost="long", needs="live-move")
def machine_moves_live_with_lease_replica_and_quota():
    cluster = HostCluster(3)
    machines.prepare(cluster)
    for member in cluster:
        cluster[1].covey("network", "create", "br0", "--target", member.name)
    cluster[1].covey("network", "create", "br0", "ipv4.address=10.88.0.1/24", "ipv6.address=none")
    check_restricted_project(cluster)
    machines.launch(cluster[1], "v1", "--target", cluster[2].name, "--network", "br0", "-d", "root,size=256MiB")
    machine = Traveller(cluster, "v1")
    check_lease_follows(cluster, machine)
    check_replica_follows(cluster, machine)

    target = machine.other()
    cluster[1].covey("move", "v1", "--target", target.name, "--stateless", seconds=SECONDS)
    machines.wait_for_agent(cluster[1], "v1")
    assert machine.member() is target and machines.boot_id(cluster[1], "v1") != machine.boot


@test(900, cost="long", needs="live-move")
def machine_is_isolated_after_a_live_move():
    """The machine has leased its address before its project was restricted, so the target has to take that over."""
    cluster = HostCluster(2)
    first = cluster[1]
    machines.prepare(cluster)
    for member in cluster:
        first.covey("network", "create", "br0", "--target", member.name)
    first.covey("network", "create", "br0", "ipv4.address=10.88.0.1/16", "ipv6.address=none")
    machines.launch(first, "v1", "--target", first.name, "--network", "br0", "-d", "root,size=256MiB")
    address = machines.address(first, "v1")
    other = "10.88.0.2" if address != "10.88.0.2" else "10.88.0.3"

    def answers(target, source=address, seconds=3):
        return "yes" in machines.shell(first, "v1", f"ping -c1 -w{seconds} -I {source} {target} && echo yes; true")
    machines.shell(first, "v1", f"ip addr add {other}/16 dev eth0")
    first.covey("project", "set", "default", "restricted=true", "restricted.cluster.target=allow")
    assert answers(first.host, seconds=30) and answers("10.88.0.1", other, 30)
    first.covey("move", "v1", "--target", cluster[2].name, seconds=SECONDS)
    wait_until(lambda: answers("10.88.0.1"), SECONDS, "an answer from the target's gateway")
    assert not answers(cluster[2].host) and not answers("10.88.0.1", other)


@test(900, cost="long", needs="live-move")
def machine_moves_live_on_ovn():
    cluster = OvnCluster(3)
    cluster.import_image()
    machines.prepare(cluster)
    cluster.create_uplink()
    cluster.create_network("blue", {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
    machines.launch(cluster[1], "v1", "--target", cluster[2].name, "--network", "blue")
    container = cluster.launch("c1", cluster[1], "blue")
    machine, address = Traveller(cluster, "v1"), machines.address(cluster[1], "v1")
    guest_checker.serve(cluster[1], "v1", PORT)
    wait_for_service(container, address)
    ports = cluster[3].chassis.ports()
    with connect(container, address) as connection:
        with waiting_at(cluster.leader(), "live:awaiting", lambda: machine.move(cluster[3], wait=False)) as operation:
            assert cluster[3].chassis.ports() == ports and echoes(connection), "the waiting target takes the port"
        cluster[1].rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
        machine.expect(cluster[3])
        assert echoes(connection)


@test(1800, cost="long", needs="ceph")
def machine_moves_live_on_ceph():
    """Needs a Ceph cluster and a host that can map its images. vm/ceph_live_move provides both."""
    if not os.path.exists("/etc/ceph/ceph.conf"):
        raise Skip("there is no Ceph cluster")
    cluster = harness.Cluster(2)
    asked, osd = cluster[1], f"covey-test-{os.getpid()}"
    for member in cluster:
        asked.covey("storage", "create", "remote", "ceph", f"source={osd}", "--target", member.name)
    asked.covey("storage", "create", "remote", "ceph", "ceph.osd.pg_num=8")
    machines.prepare(cluster)
    machine = launch_with_volume(cluster, cluster[2], "remote")
    with never_twice(cluster, "v1"):
        machine.move(asked)
        machine.expect(asked)
    wait_until(lambda: not sql(asked, "SELECT id FROM volume_copies"), SECONDS, "the removal of the former volumes")
    asked.covey("stop", "v1", "--force")
    assert asked.rest.get("/1.0/storage-pools/remote/volumes/custom/data/snapshots")
    asked.covey("storage", "volume", "restore", "remote", "data", "empty")
    asked.covey("restore", "v1", "new")
    asked.covey("start", "v1")
    machines.wait_for_agent(asked, "v1")
    assert machines.shell(asked, "v1", f"ls {guest_checker.ROOT_FILE} 2>/dev/null || echo restored") == "restored"
    asked.covey("delete", "v1", "--force")
    asked.covey("storage", "volume", "delete", "remote", "data")
    asked.covey("image", "delete", "machine")
    wait_until(lambda: subprocess.check_output(["rbd", "ls", osd], timeout=60).split() == [b"covey-volumes"], SECONDS,
               "the removal of all RBD images", every=1)
    asked.covey("storage", "delete", "remote")


main()
