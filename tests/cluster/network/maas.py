"""Instances are devices in MAAS, which is played by tests/lib/maas_server.py."""
import concurrent.futures
import json
import os
import pathlib
import pty
import select
import signal
import socket
import struct
import subprocess
import time
import types

import harness
from crashes import allow_crashes, waiting_at
from harness import ROOT, Member, free_network, main, needs_covey, program, refused, test, wait_until
from host_cluster import HostCluster, run_inside
from maas_server import KEY, SECRET, TOKEN, MaasServer, Refusal
from namespaces import NETWORK, inside
from self_signed import self_signed

MAAS_HOST = f"{NETWORK}.254"
NIC = {"type": "nic", "nictype": "macvlan", "parent": "eth0", "name": "eth0", "maas.subnet.ipv4": "lan"}
BRIDGED = {"type": "nic", "nictype": "bridged", "parent": "br0", "maas.subnet.ipv4": "lan"}
FAILS = (400, 500, 503)
UNREACHABLE, REFUSED, INACTIVE = ("Unable to connect to MAAS", "MAAS refused a change of a device",
                                  "Stored configuration is inactive")


def add_subnets(server):
    server.maas.add_subnet("lan", f"{NETWORK}.0/24", vlan=7)
    server.maas.add_subnet("lan6", "fd77::/64", vlan=7)
    server.maas.add_subnet("back & end=1", "10.88.0.0/24", vlan=8)
    server.maas.add_subnet("full", "10.89.0.0/30", vlan=9, reserved=2)
    return server


def start_maas(cluster, changed=lambda server: None):
    subprocess.run(["ip", "-n", cluster.switch, "addr", "add", f"{MAAS_HOST}/24", "dev", "bridge0"], check=True)
    with inside(types.SimpleNamespace(namespace=cluster.switch)):
        return add_subnets(MaasServer(MAAS_HOST, ["host1", "host2", "host3", "spare"], ["blue.maas"], changed))


def start_dhcp(cluster):
    """Serves only the records of MAAS, by DHCP and DNS. Returns the function that updates them."""
    leases, names = (os.path.join(harness.CURRENT.dir, name) for name in ("dhcp-hosts", "dns-hosts"))
    process = None

    def update(server):
        nonlocal process
        rows = [(fqdn, record["macs"][name], address) for fqdn, record in server.records().items()
                for name, addresses in record["addresses"].items() for address in addresses if ":" not in address]
        with open(leases, "w", encoding="utf-8") as dhcp, open(names, "w", encoding="utf-8") as dns:
            dhcp.writelines(f"{mac},{address}\n" for _, mac, address in rows)
            dns.writelines(f"{address} {fqdn}\n" for fqdn, _, address in rows)
        if process is not None:
            process.send_signal(signal.SIGHUP)
            return
        pid_file = os.path.join(harness.CURRENT.dir, "dhcp.pid")
        process = subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{cluster.switch}", "dnsmasq", "--keep-in-foreground", "--no-resolv",
             "--conf-file=/dev/null", "--no-hosts", "--leasefile-ro", "--user=root", "--interface=bridge0",
             "--local=/maas/", f"--dhcp-range={NETWORK}.0,static", f"--dhcp-hostsfile={leases}",
             f"--addn-hosts={names}", f"--pid-file={pid_file}"], env=cluster[1].environment())
        wait_until(lambda: os.path.exists(pid_file), 30, "the DHCP server, which now handles SIGHUP")
    return update


def answer_questions(member, command, answers):
    """Runs an init dialogue. A question that contains a key of `answers` gets its value, and any other the default."""
    master, slave = pty.openpty()
    process = subprocess.Popen([*member.launcher, *command], stdin=slave, stdout=slave, stderr=slave,
                               env=member.environment(), start_new_session=True)
    os.close(slave)
    open_answers, text, deadline = dict(answers), "", time.monotonic() + 120
    while True:
        assert select.select([master], [], [], max(0, deadline - time.monotonic()))[0], text
        try:
            text += os.read(master, 65536).decode()
        except OSError:  # the program has ended
            break
        question = text.rsplit("\n", 1)[-1]
        if question.endswith(("]: ", "): ", "server: ", "interface: ")):
            key = next((key for key in open_answers if key in question), None)
            os.write(master, open_answers.pop(key, "").encode() + b"\n")
    os.close(master)
    assert process.wait(60) == 0 and set(open_answers) <= {"storage backend to use"}, (open_answers, text)


def maas_answers(server, interface):
    return {"connect to a MAAS server": "yes", "name of this host in MAAS": "host1", "URL of your MAAS": server.url,
            "API key for your MAAS": KEY, "use an existing bridge or host interface": "yes",
            "Name of the existing bridge": interface, "connected to your MAAS server": "", "MAAS IPv4 subnet": "lan",
            "MAAS IPv6 subnet": "", "storage backend to use": "dir"}


def create(member, name, devices=None, query="", **more):
    member.rest.post(f"/1.0/instances{query}",
                     {"name": name, "source": {"type": "none"}, "devices": devices or {}, **more})


def mac_of(member, name, device="eth0"):
    return member.rest.get(f"/1.0/instances/{name}")["config"][f"volatile.{device}.hwaddr"]


def warnings(member, kind, project="default"):
    return [one["last_message"] for one in member.rest.get(f"/1.0/warnings?recursion=1&project={project}")
            + member.rest.get("/1.0/warnings?recursion=1") if one["type"] == kind and one["status"] != "resolved"]


def expect(server, fqdn, record):
    """Waits for a queued change; None expects no device."""
    wait_until(lambda: server.records().get(fqdn) == record, 90, f"{fqdn} as {record}")


def has_address(member, name, address):
    wait_until(lambda: f"{address}/" in run_inside(member, name, "ip -4 addr"), 90, f"{address} in {name}", every=0.5)


def assert_key_is_secret(members, *texts):
    for member in members:
        texts += (member.log_tail(10 ** 6),)
    texts += (json.dumps(next(one for one in members if one.alive()).rest.get("/1.0/warnings?recursion=1")),)
    for text in texts:
        assert SECRET not in text and TOKEN not in text, text


# --- a cluster while MAAS works ---

def check_launch(cluster, server):
    first = cluster[1]
    cluster.import_image()
    first.lxc("launch", "busybox", "c1", "--target", "node2", "-c", "cluster.evacuate=migrate")
    record = server.records()["c1.maas"]
    (address,) = record["addresses"]["eth0"]
    assert record["parent"] == "host2" and record["macs"] == {"eth0": mac_of(first, "c1")}, record
    has_address(first, "c1", address)
    wait_until(lambda: "nameserver" in run_inside(first, "c1", "cat /etc/resolv.conf"), 90, "the name server of c1")
    assert address in run_inside(first, "c1", "nslookup -type=a c1.maas")

    first.lxc("stop", "-f", "c1")
    first.lxc("move", "c1", "web")
    assert server.records() == {"web.maas": record}
    first.lxc("move", "web", "--target", "node1")
    expect(server, "web.maas", record | {"parent": "host1"})
    first.lxc("start", "web")
    has_address(first, "web", address)

    first.lxc("config", "device", "add", "web", "eth1", "nic", "nictype=macvlan", "parent=eth0",
              "maas.subnet.ipv4=back & end=1")
    added = server.records()["web.maas"]
    assert added["addresses"] == {"eth0": [address], "eth1": ["10.88.0.100"]}, added
    assert added["macs"]["eth1"] == mac_of(first, "web", "eth1")
    assert added["macs"]["eth1"] in run_inside(first, "web", "ip link")
    first.lxc("config", "device", "remove", "web", "eth1")

    first.lxc("cluster", "evacuate", "node1", "--force")
    expect(server, "web.maas", record)
    first.lxc("cluster", "restore", "node1", "--force")
    first.lxc("delete", "-f", "web")
    first.lxc("launch", "busybox", "brief", "--ephemeral")
    assert "brief.maas" in server.records()
    first.lxc("stop", "-f", "brief")
    wait_until(lambda: not server.records(), 90, "no devices")


def check_copies(member, server):
    archive = f"{member.test.dir}/c2.tar"
    member.lxc("init", "busybox", "c2", "--target", "node1")
    member.lxc("copy", "c2", "c3")
    member.lxc("export", "c2", archive, "--compression", "none")
    original, copy = (server.records()[name] for name in ("c2.maas", "c3.maas"))
    assert copy["macs"] == {"eth0": mac_of(member, "c3")} and copy["addresses"] != original["addresses"]
    member.lxc("delete", "c2")
    member.lxc("import", archive)
    assert server.records()["c2.maas"]["macs"] == {"eth0": mac_of(member, "c2")}

    for project in ("blue", "red"):
        member.rest.post("/1.0/projects", {"name": project, "config": {"features.profiles": "false"}})
    member.rest.post("/1.0/instances/c3", {"migration": True, "project": "blue"})
    expect(server, "c3.blue.maas", copy)
    refused(FAILS, "Unable to find domain red.maas", create, member, "c4", query="?project=red")
    refused(FAILS, "Hostname already exists", create, member, "c3")
    refused(FAILS, "Hostname already exists", member.rest.post, "/1.0/instances/c2", {"name": "host2"})
    member.rest.post("/1.0/instances/c3?project=blue", {"migration": True, "project": "red"})
    wait_until(lambda: "red.maas" in "".join(warnings(member, REFUSED, "red")), 90, "a warning")
    member.rest.delete("/1.0/instances/c3?project=red")
    member.lxc("delete", "c2")
    wait_until(lambda: not server.records(), 90, "no devices")
    assert member.rest.get("/1.0/instances") == []


def check_nic_changes(member, server):
    def fixed(last):
        return {"devices": {"eth0": BRIDGED | {"ipv4.address": f"{NETWORK}.{last}"}}}
    member.shell("ip", "link", "add", "br0", "type", "bridge")
    create(member, "a", query="?target=node1", **fixed(150))
    create(member, "b", query="?target=node1", **fixed(151))
    with server.lock:  # an address that only MAAS knows to be taken
        device = server.maas.devices[server.records()["b.maas"]["id"]]
        device["interfaces"][0]["links"].append(device["interfaces"][0]["links"][0] | {"address": f"{NETWORK}.160"})
    before = server.records(), member.rest.get("/1.0/instances/a")["devices"]
    for text, options in (("IP address is already in use", {"ipv4.address": f"{NETWORK}.160"}),
                          ("inside a dynamic range", {"ipv4.address": f"{NETWORK}.50"}),
                          ("doesn't contain the address 10.1.1.1", {"ipv4.address": "10.1.1.1"}),
                          ('"maas.subnet.ipv4": Subnet \'x\' doesn\'t exist in MAAS', {"maas.subnet.ipv4": "x"}),
                          ("is not an IPv6 subnet", {"maas.subnet.ipv6": "lan"}),
                          ("same VLAN", {"maas.subnet.ipv4": "full", "maas.subnet.ipv6": "lan6"})):
        refused(FAILS, text, member.rest.patch, "/1.0/instances/a", {"devices": {"eth0": BRIDGED | options}})
    refused(FAILS, "No more IPs available", create, member, "c", {"eth0": BRIDGED | {"maas.subnet.ipv4": "full"}})
    expect(server, "c.maas", None)
    assert (server.records(), member.rest.get("/1.0/instances/a")["devices"]) == before
    member.rest.patch("/1.0/instances/a", fixed(152))
    assert server.records()["a.maas"]["addresses"] == {"eth0": [f"{NETWORK}.152"]}
    member.rest.patch("/1.0/instances/b", {"devices": {"eth0": {"type": "none"}}})
    expect(server, "b.maas", None)


def check_indirect_changes(member, server):
    """A profile, a network and maas.machine change the devices of instances."""
    def addresses():
        return server.records()["b.maas"]["addresses"]
    member.rest.put("/1.0/instances/b", member.rest.get("/1.0/instances/b") | {"devices": {}})
    (address,) = addresses()["eth0"]
    refused(FAILS, "Subnet 'x' doesn't exist", member.rest.patch, "/1.0/profiles/default",
            {"devices": {"eth0": NIC | {"maas.subnet.ipv6": "x"}}})
    member.lxc("profile", "device", "set", "default", "eth0", "maas.subnet.ipv6=lan6")
    wait_until(lambda: addresses() == {"eth0": [address, "fd77::64"]}, 90, "the profile's second subnet")

    for name in member.members():
        member.lxc("network", "create", "net", "--type=macvlan", "parent=eth0", "--target", name)
    refused(400, "Subnet 'x' doesn't exist", member.rest.post, "/1.0/networks",
            {"name": "net", "type": "macvlan", "config": {"maas.subnet.ipv4": "x"}})
    member.lxc("network", "create", "net", "--type=macvlan", "maas.subnet.ipv4=lan")
    refused(400, "Subnet 'x' doesn't exist", member.rest.patch, "/1.0/networks/net",
            {"config": {"maas.subnet.ipv4": "x"}})
    member.rest.patch("/1.0/instances/b", {"devices": {"eth0": {"type": "nic", "network": "net"}}})
    assert addresses() == {"eth0": [address]}
    member.lxc("network", "set", "net", "maas.subnet.ipv4=back & end=1")
    wait_until(lambda: addresses() == {"eth0": ["10.88.0.100"]}, 90, "the network's new subnet")

    record = server.records()["b.maas"]
    refused(400, "Couldn't find the specified machine: x", member.rest.patch, "/1.0", {"config": {"maas.machine": "x"}})
    member.lxc("config", "set", "maas.machine=spare")
    expect(server, "b.maas", record | {"parent": "spare"})


@test(400, cost="costly")
def maas_cluster():
    """The stock `lxd init` sets up the first member."""
    cluster = HostCluster(2, formed=False)
    first, second = cluster
    server = start_maas(cluster, start_dhcp(cluster))
    answers = maas_answers(server, "eth0") | {"use LXD clustering": "yes", "What IP address": first.host,
                                              "What member name": first.name}
    answer_questions(first, ["/usr/bin/lxd", "init"], answers)
    second.lxc("config", "set", "maas.machine=host2")
    second.join(first, "token")
    cluster.wait_online()
    events = first.events("operation,lifecycle,logging")
    check_launch(cluster, server)
    check_copies(first, server)
    check_nic_changes(first, server)
    check_indirect_changes(first, server)
    assert not warnings(first, UNREACHABLE) + warnings(first, REFUSED) + warnings(first, INACTIVE)
    assert_key_is_secret(cluster.members, json.dumps(events.matching(lambda event: True)))


# --- failures ---

def check_lost_answers(member, server):
    for pattern in ("POST devices/", "PUT nodes/", "POST .*create_physical", "POST .*link_subnet"):
        server.fail("lose", pattern, times=1)
        create(member, "lost", {"eth1": NIC | {"name": "eth1"}})
        assert server.faults[-1]["times"] == 0, pattern
        (record,) = server.records().values()
        assert [len(one) for one in record["addresses"].values()] == [1, 1], record
        server.fail("lose", "DELETE devices/", times=1)
        member.rest.delete("/1.0/instances/lost")
        expect(server, "lost.maas", None)
        server.recover()

    # MAAS creates the device only after the request has failed and the instance is gone.
    server.fail("drop", "POST devices/")
    refused(FAILS, "MAAS is currently unavailable", create, member, "late",
            {"eth0": NIC | {"hwaddr": "00:16:3e:00:00:09"}})
    server.recover()
    with server.lock:
        server.maas.create_device({"hostname": "late", "domain": "maas", "mac_addresses": "00:16:3e:00:00:09",
                                   "parent": next(iter(server.maas.machines))})
    expect(server, "late.maas", None)

    create(member, "kept")
    server.fail(Refusal(403, "not yours"), "DELETE")
    member.rest.delete("/1.0/instances/kept")
    wait_until(lambda: 'Failed to delete the device "kept"' in "".join(warnings(member, REFUSED)), 90, "a warning")
    server.recover()
    create(member, "kept")  # takes the name of the device that awaits deletion
    member.rest.delete("/1.0/instances/kept")
    wait_until(lambda: not server.records() and not warnings(member, REFUSED), 90, "no device and no warning")


def check_killed_leaders(cluster, server):
    """The instance's member stays up, because a resumed operation fails if that takes more than moments to return."""
    def crash(point, method, path, body=None):
        while (leader := cluster.leader()) is home:
            home.restart()
            cluster.wait_online(90)
        other = next(one for one in cluster if one is not leader)
        leader.crash_at(point)
        operation = other.rest.call(method, path, body, wait=False)
        leader.revive()
        other.rest.wait(f"/1.0/operations/{operation['id']}")
        return other

    home = cluster[3]  # the last to succeed a leader
    crash("maas:created", "POST", f"/1.0/instances?target={home.name}", {"name": "one", "source": {"type": "none"}})
    (record,) = server.records().values()
    assert len(record["addresses"]["eth0"]) == 1, record
    crash("maas:applied", "POST", "/1.0/instances/one", {"name": "two"})
    assert server.records() == {"two.maas": record}
    member = crash("maas:deleted", "DELETE", "/1.0/instances/two")
    wait_until(lambda: "two" not in member.admin("sql", "global", "SELECT hostname FROM maas_devices").stdout, 90,
               "the row's deletion")
    assert not server.records()
    cluster.wait_online(90)


def check_outage(cluster, server):
    """Deletion, evacuation and failover go on while MAAS hangs."""
    first, third = cluster[1], cluster[3]
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 90, "three voters")
    cluster.import_image()
    first.lxc("config", "set", "cluster.offline_threshold=10", "cluster.healing_threshold=10")
    first.lxc("launch", "busybox", "safe", "--target", "node3", "-c", "replica.members=2")
    first.rest.post("/1.0/instances/safe/replicas", {})
    for name in ("gone", "moved"):
        first.lxc("init", "busybox", name, "--target", "node2")
    before = server.records()
    server.fail(Refusal(500, f"Proxy error for {KEY}"))
    errors = [refused(FAILS, "HTTP status 500", create, first, "new"),
              refused(FAILS, "HTTP status 500", first.rest.post, "/1.0/instances/moved", {"name": "other"})]
    first.rest.patch("/1.0/instances/moved", {"config": {"user.note": "needs no MAAS"}})
    server.recover()
    server.fail("hang")
    first.lxc("delete", "gone")
    first.lxc("cluster", "evacuate", "node2", "--force")
    cluster.cut(third)
    third.kill()
    wait_until(lambda: [first.rest.get("/1.0/instances/safe")[key] for key in ("location", "status")]
               == ["node1", "Running"], 150, "the failover", every=0.5)
    wait_until(lambda: "are queued" in "".join(warnings(first, UNREACHABLE)), 90, "a warning", every=0.5)
    assert server.records() == before
    server.recover()
    expect(server, "gone.maas", None)
    expect(server, "safe.maas", before["safe.maas"] | {"parent": "host1"})
    home = first.rest.get("/1.0/instances/moved")["location"].replace("node", "host")
    expect(server, "moved.maas", before["moved.maas"] | {"parent": home})
    wait_until(lambda: not warnings(first, UNREACHABLE), 90, "no warning")
    assert sorted(server.records()) == ["moved.maas", "safe.maas"]
    assert_key_is_secret(cluster.members, *(error.text for error in errors))


@test(600, cost="long")
def maas_failures():
    cluster = HostCluster(3)
    server = start_maas(cluster)
    for member in cluster:
        member.rest.patch("/1.0", {"config": {"maas.machine": f"host{member.index}"}})
    cluster[1].rest.patch("/1.0", {"config": {"maas.api.url": server.url, "maas.api.key": KEY}})
    cluster[1].rest.patch("/1.0/profiles/default",
                          {"config": {"cluster.evacuate": "migrate"}, "devices": {"eth0": NIC}})
    check_lost_answers(cluster[1], server)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 90, "three voters")
    check_killed_leaders(cluster, server)
    check_outage(cluster, server)


def start_standalone(environment=None):
    needs_covey("it knows covey's queue and errors")
    member = Member(1, f"{free_network(1)}.1")
    member.extra_environment = environment or {}
    member.start().bootstrap({"maas.machine": "host1"})
    member.rest.patch("/1.0/profiles/default", {"devices": {"eth0": NIC | {"parent": "lo"}}})
    return member


def connect(member, url):
    member.rest.patch("/1.0", {"config": {"maas.api.url": url, "maas.api.key": KEY}})


@test(300, cost="long")
def maas_keeps_addresses_of_an_offline_member():
    needs_covey("LXD cannot change the instances of an offline member")
    cluster = HostCluster(2, config={"cluster.offline_threshold": "10"})
    first, second = cluster
    server = start_maas(cluster)
    for member, machine in ((first, "host1"), (second, "host2")):
        member.lxc("config", "set", f"maas.machine={machine}")
    connect(first, server.url)
    create(first, "away", {"eth0": NIC}, f"?target={second.name}")
    before = server.records()["away.maas"]
    second.kill()
    wait_until(lambda: first.members()[second.name]["status"] == "Offline", 60, "an offline member")
    first.lxc("config", "device", "remove", "away", "eth0")  # waits until MAAS has what is due
    assert server.records()["away.maas"] == before
    second.start()
    wait_until(lambda: "away.maas" not in server.records(), 90, "the deletion of the device")


@test(240, cost="long")
def maas_hanging_device():
    """MAAS never answers for the first device in the queue. The others are served after its request has timed out."""
    member = start_standalone()
    server = add_subnets(MaasServer("127.0.0.1", ["host1"]))
    connect(member, server.url)
    for name in ("stuck", "behind"):
        create(member, name)
    member.lxc("config", "unset", "maas.api.url")
    member.lxc("delete", "stuck", "behind")
    server.fail("hang", f"DELETE devices/{server.records()['stuck.maas']['id']}/")
    connect(member, server.url)
    expect(server, "behind.maas", None)
    assert 'Failed to delete the device "stuck"' in "".join(warnings(member, REFUSED))
    create(member, "new")
    assert sorted(server.records()) == ["new.maas", "stuck.maas"]


def check_busy_maas(member, server):
    """These are the two answers with which MAAS asks for a retry. The creations wait side by side."""
    server.fail(Refusal(503, "busy", {"Retry-After": 10}), "POST devices/", times=1)
    server.fail(Refusal(409, "conflict", {"Retry-After": 5}), "POST devices/", times=1)
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor() as pool:  # A finished operation is kept for only five seconds.
        list(pool.map(lambda name: member.rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}}),
                      ("Web", "db")))
    assert time.monotonic() - began >= 10 and sorted(server.records()) == ["db.maas", "web.maas"], server.records()
    refused(FAILS, "Hostname already exists", create, member, "web")


@test(240)
def maas_repairs_devices():
    """What is changed or deleted in MAAS is restored, or else reported."""
    clock = pathlib.Path(harness.CURRENT.dir, "clock")
    clock.write_bytes(struct.pack("q", 0))
    member = start_standalone({"COVEY_TEST_CLOCK_OFFSET_S": f"@{clock}"})
    server = add_subnets(MaasServer("127.0.0.1", ["host1", "spare"]))
    connect(member, server.url)
    check_busy_maas(member, server)
    before = server.records()
    web, db = (server.maas.devices[before[name]["id"]] for name in ("web.maas", "db.maas"))

    def pass_ten_minutes():
        with clock.open("r+b") as file:
            offset = struct.unpack("q", file.read())[0]
            os.pwrite(file.fileno(), struct.pack("q", offset + 601), 0)
    with server.lock:
        web["parent"] = list(server.maas.machines)[1]
        db["hostname"] = "other"
    pass_ten_minutes()
    wait_until(lambda: server.records() == before, 60, "the periodic repair")
    with server.lock:
        web["interfaces"][0]["links"].clear()
        server.requests.clear()
    member.restart()
    expect(server, "web.maas", before["web.maas"])
    assert not [one for one in server.requests if not one.startswith("GET") and db["id"] in one], server.requests
    with server.lock:
        del server.maas.devices[db["id"]]
    member.lxc("start", "db", check=False)  # It fails later, because the instance is empty.
    wait_until(lambda: server.records().get("db.maas", {}).get("addresses", {}).get("eth0"), 60, "a new device")
    with server.lock:
        del server.maas.subnets[next(iter(server.maas.subnets))]
        server.maas.devices.clear()
    pass_ten_minutes()
    wait_until(lambda: "doesn't exist in MAAS" in "".join(warnings(member, REFUSED)), 60, "a warning")


@test(240)
def maas_warns_once():
    """A retry that fails as the last one did leaves the warning as it is."""
    member = start_standalone()
    server = add_subnets(MaasServer("127.0.0.1", ["host1"]))
    connect(member, server.url)
    create(member, "web")
    member.rest.post("/1.0/networks", {"name": "unused", "type": "macvlan", "config": {"parent": "lo"}})

    def retry():  # A change of a network's keys has the queue retry everything within a second.
        member.rest.patch("/1.0/networks/unused", {"config": {"user.time": str(time.time())}})

    def expect_warning(kind, text):
        def find():
            retry()
            return [one for one in member.rest.get("/1.0/warnings?recursion=1")
                    if one["type"] == kind and one["status"] == "new" and text in one["last_message"]]
        return wait_until(find, 90, f"a warning with {text}", every=0.5)[0]

    def assert_written_once(kind, text, request):
        def has_retried():
            retry()
            with server.lock:
                return sum(one.startswith(request) for one in server.requests) >= 3
        first = expect_warning(kind, text)
        with server.lock:
            server.requests.clear()
        wait_until(has_retried, 90, "two complete retries", every=0.5)
        assert expect_warning(kind, text) == first

    server.fail(Refusal(403, "not yours"), "DELETE")
    member.rest.delete("/1.0/instances/web")
    assert_written_once(REFUSED, "403", "DELETE")
    with server.lock:
        server.recover()
        server.fail(Refusal(500, "broken"))
    assert_written_once(UNREACHABLE, "are queued", "GET version/")
    member.rest.delete(f"/1.0/warnings/{expect_warning(UNREACHABLE, 'are queued')['uuid']}")
    expect_warning(UNREACHABLE, "are queued")
    server.shutdown()
    server.server_close()
    message = expect_warning(UNREACHABLE, "Failed to connect")["last_message"]
    assert " ms" not in message, f"a duration would make each retry a change: {message}"


# --- the keys ---

@test(120)
def maas_https():
    """The key is sent only to a server whose certificate is trusted, and is issued for the URL's host."""
    right, misnamed, unknown = self_signed("right"), self_signed("misnamed", "127.0.0.2"), self_signed("unknown")
    trusted = pathlib.Path(harness.CURRENT.dir, "trusted.crt")
    trusted.write_bytes(b"".join(pathlib.Path(f"{one}.crt").read_bytes() for one in (right, misnamed)))
    member = start_standalone({"SSL_CERT_FILE": str(trusted)})
    for certificate, text in ((unknown, "certificate"), (misnamed, "subject name")):
        server = MaasServer("127.0.0.1", ["host1"], certificate=certificate)
        refused(400, text, connect, member, server.url)
        assert not server.requests
    server = add_subnets(MaasServer("127.0.0.1", ["host1"], certificate=right))
    connect(member, server.url)
    create(member, "c1")
    assert server.records()["c1.maas"]["addresses"]["eth0"]
    member.lxc("delete", "c1")
    expect(server, "c1.maas", None)


@test(120)
def maas_keys_apply_together():
    """The URL is a global key, and the machine is the member's own. A slow update must not connect MAAS with the
    default machine, whose devices the member would then take over."""
    needs_covey("it pauses the daemon")
    member = allow_crashes(Member(1, f"{free_network(1)}.1")).start().bootstrap()
    default = socket.gethostname().split(".")[0]
    server = add_subnets(MaasServer("127.0.0.1", ["host1", default]))
    change = {"config": {"maas.api.url": server.url, "maas.api.key": KEY, "maas.machine": "host1"}}

    def read_machines():
        return member.admin("sql", "global", "SELECT name FROM maas_machines").stdout.split()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(member, "config:global-stored", lambda: pool.submit(member.rest.patch, "/1.0", change)) as done:
            time.sleep(1)  # for a report that must not come
            assert default not in read_machines()
        done.result()
    assert "host1" in read_machines()


def check_takeover(member, server):
    """An existing device is taken over only if its parent is the member's machine. Returns its record."""
    mac, (own, foreign) = "00:16:3e:00:00:07", server.maas.machines
    with server.lock:
        device = server.maas.create_device({"hostname": "c1", "domain": "maas", "mac_addresses": mac,
                                            "parent": foreign})["system_id"]
    before = server.records()
    refused(FAILS, "does not belong to machine host1", create, member, "c1", config={"volatile.eth0.hwaddr": mac})
    assert server.records() == before
    server.maas.devices[device]["parent"] = own
    create(member, "c1", config={"volatile.eth0.hwaddr": mac})
    record = server.records()["c1.maas"]
    assert record["id"] == device and record["addresses"]["eth0"], record
    return record


@test(120)
def maas_keys():
    """`covey admin init` asks the questions; values are checked with MAAS when they are set."""
    needs_covey("its own client")
    member = Member(1, f"{free_network(1)}.1")
    member.extra_environment = {"COVEY_LOG": "debug"}
    member.start()
    server = add_subnets(MaasServer("127.0.0.1", ["host1", socket.gethostname().split(".")[0]]))
    other = MaasServer("127.0.0.1", ["host1"])
    answers = maas_answers(server, "lo") | {"new local network bridge": "no"}
    answer_questions(member, [program("covey"), "admin", "init"], answers)
    config = member.rest.get("/1.0?reveal=maas.api.key")["config"]
    assert config == {"maas.api.url": server.url, "maas.api.key": KEY, "maas.machine": "host1"}, config
    assert member.rest.get("/1.0/profiles/default")["devices"]["eth0"] == NIC | {"parent": "lo"}

    other.fail(Refusal(302, "", {"Location": f"{server.url}/api/2.0/version/"}), times=1)
    other.fail(Refusal(200, "<html>"), times=1)
    errors = [refused(400, text, member.rest.patch, "/1.0", {"config": {key: value}}).text for key, value, text in (
        ("maas.api.url", other.url, "HTTP status 302"),
        ("maas.api.url", other.url, "not that of API version 2.0"),
        ("maas.api.url", "file:///etc/passwd", "must be an http:// or https:// URL"),
        ("maas.api.key", KEY + "x", "Invalid API key"),
        ("maas.api.key", KEY + ":x", "CONSUMER:TOKEN:SECRET"),
        ("maas.machine", "a&b", "must be a host name"))]
    assert member.rest.get("/1.0?reveal=*")["config"] == config

    twin = NIC | {"parent": "lo", "hwaddr": "00:16:3e:00:00:08"}
    refused(FAILS, "MAC address", create, member, "twins", {"eth0": twin, "eth1": twin | {"name": "eth1"}})
    assert not server.records()
    record = check_takeover(member, server)
    member.lxc("config", "unset", "maas.machine")
    expect(server, "c1.maas", record | {"parent": socket.gethostname().split(".")[0]})

    # This key marks the copy that a failover leaves. The start fails, because the instance is empty.
    create(member, "left", {"eth0": {"type": "none"}})
    member.admin("sql", "global", "INSERT INTO instances_config (instance_id, key, value)"
                 " SELECT id, 'volatile.replica.left', 'true' FROM instances WHERE name = 'left'")
    member.lxc("config", "device", "remove", "left", "eth0")
    assert "left.maas" not in server.records()
    member.lxc("start", "left", check=False)
    wait_until(lambda: "left.maas" in server.records(), 60, "a device after the start")
    member.lxc("delete", "-f", "left")
    expect(server, "left.maas", None)

    # MAAS later gets the changes that were made while it was not configured.
    member.lxc("config", "unset", "maas.api.url")
    member.lxc("delete", "c1")
    create(member, "c2")
    assert list(server.records()) == ["c1.maas"]
    member.lxc("config", "set", "maas.api.url", server.url + "/")
    wait_until(lambda: list(server.records()) == ["c2.maas"], 60, "the devices of the present instances")

    server.fail("drop")
    member.restart()
    wait_until(lambda: warnings(member, UNREACHABLE), 60, "a warning")
    member.lxc("config", "set", "user.note=needs no MAAS")
    member.lxc("config", "unset", "maas.api.url")
    wait_until(lambda: not warnings(member, UNREACHABLE), 60, "no warning")
    assert_key_is_secret([member], *errors)


@test(120, cost="long")
def maas_stored_values():
    """Values that a released version stored without effect stay inactive until they are set again."""
    needs_covey("its own data")
    member = Member(1, f"{free_network(1)}.1")
    server = add_subnets(MaasServer("127.0.0.1", ["host1"]))
    subprocess.run(["tar", "-C", member.dir, "--numeric-owner", "-xpf",
                    os.path.join(ROOT, "tests", "data", "ignored-keys", "state.tar.xz")], check=True)
    with open(f"{member.dir}/database/patch.global.sql", "w", encoding="utf-8") as patch:
        patch.write(f"UPDATE storage_pools_config SET value = '{member.dir}/storage-pools/default'"
                    " WHERE key = 'source';"
                    f"UPDATE config SET value = '{server.url}' WHERE key = 'maas.api.url';\n")
    member.start()
    stored = {"maas.api.url": server.url, "maas.api.key": KEY, "maas.machine": "host1",
              "network.ovn.integration_bridge": "not a bridge", "network.ovn.northbound_connection": "unix:/none"}

    def inactive():
        return {key for key in (*stored, "maas.subnet.ipv4") if key in "".join(warnings(member, INACTIVE))}
    wait_until(lambda: inactive() == {*stored, "maas.subnet.ipv4"}, 60, "warnings")
    member.lxc("config", "set", "user.note=1")  # sends all keys back
    create(member, "new", {"eth0": NIC | {"parent": "lo"}})
    assert member.rest.get("/1.0?reveal=*")["config"] == stored | {"user.note": "1"}
    assert not server.requests

    refused(400, "interface name", member.rest.patch, "/1.0", {"config": stored})
    member.covey("config", "set", *(f"{key}={value}" for key, value in stored.items() if key.startswith("maas")))
    wait_until(lambda: list(server.records()) == ["new.maas"], 60, "a device for the NIC that names its subnet")
    member.lxc("config", "unset", "network.ovn.northbound_connection")
    member.restart()
    wait_until(lambda: inactive() == {"network.ovn.integration_bridge", "maas.subnet.ipv4"}, 60, "fewer warnings")
    member.lxc("config", "unset", "network.ovn.integration_bridge")
    member.lxc("network", "unset", "net", "maas.subnet.ipv4")
    member.lxc("network", "set", "net", "maas.subnet.ipv4=lan")
    wait_until(lambda: "old.maas" in server.records() and not inactive(), 60, "a device for the network's instance")


main()
