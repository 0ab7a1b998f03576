"""State directories and backups of every released format open completely, and their containers run."""
import glob
import lzma
import os
import shutil
import subprocess
import time

from harness import ROOT, Cluster, main, needs_covey, test, wait_until
from maas_server import KEY, MaasServer
from ovn_lab import Central

DATA = os.path.join(ROOT, "tests", "data")
WITH_SNAPSHOTS = 3  # this format and later ones have a snapshot of c1 and a custom volume
WITH_BACKUPS = 4  # and these a kept backup of c1, and a snapshot of the volume
WITH_RULES = 5  # and these an ACL, a network that uses it and has a forward, and replicas of c1
WITH_SERVICES = 6  # and these an overlay, an OVN network, a zone, a device in MAAS and a browser's login
WITH_ROLES = 7  # and these a group with a role
WITH_ALERTS = 8  # and these a receiver of alerts
WITH_FACTS = 9  # and these a backup of c2 that records its contents; their cluster has a group with a key
LOGIN = {"Cookie": "__Host-covey-login=1b900334da2ee1721d6e99036aec79c8fb094df5a42f43bdbcc90e420711e231"}
LOGIN_TIME = 1798378264  # it is valid for a day


def owned_as_here(member):
    """Shifts c1's files to this host's container ID range, which new containers get automatically."""
    roots = glob.glob(f"{member.dir}/storage-pools/default/containers/*")
    mine = next(os.stat(root).st_uid for root in roots if os.path.getsize(f"{root}/rootfs/bin/busybox") == 0)
    for root in roots:
        made_with = os.stat(root).st_uid
        if made_with in (0, mine):
            continue
        for folder, folders, files in os.walk(root):
            for path in [folder, *(os.path.join(folder, name) for name in folders + files)]:
                if os.lstat(path).st_uid == made_with:
                    mode = os.lstat(path).st_mode
                    os.lchown(path, mine, mine)
                    if not os.path.islink(path):
                        os.chmod(path, mode & 0o7777)


def rules_hold(member):
    """Checks that the network, its ACL and its forward are active. Deletes it, because a stopped daemon leaves its
    bridge."""
    assert member.rest.get("/1.0/network-acls/doors")["ingress"][0]["destination_port"] == "80"
    assert member.rest.get("/1.0/networks/keptnet")["config"]["security.acls"] == "doors"
    assert member.rest.get("/1.0/networks/keptnet/forwards") == ["/1.0/networks/keptnet/forwards/10.213.78.1"]
    listed = ["nft", "list", "table", "inet", "covey_keptnet"]
    wait_until(lambda: b"10.213.77.9" in subprocess.run(listed, check=False, capture_output=True, timeout=9).stdout, 10,
               "the forward's rule")
    member.rest.delete("/1.0/networks/keptnet")


def leases(member, network):
    return {one["hostname"]: one["address"] for one in member.rest.get(f"/1.0/networks/{network}/leases")}


def services_hold(member):
    """Checks the objects of WITH_SERVICES against a new OVN database and a new MAAS, and deletes the instances."""
    rest = member.rest
    assert leases(member, "keptlay")["on-overlay"] == "10.213.79.205"
    assert leases(member, "keptovn")["on-ovn"] == "10.213.80.115"
    central, maas = Central(), MaasServer("127.0.0.1", ["host1"])
    maas.maas.add_subnet("lan", "10.213.81.0/24", vlan=7)
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": central.northbound, "maas.machine": "host1",
                                   "maas.api.url": maas.url, "maas.api.key": KEY, "core.dns_address": "127.0.0.1:5353",
                                   "core.https_address": member.address}})
    wait_until(lambda: "00:16:3e:d4:cd:8c 10.213.80.115" in central.nbctl("list", "Logical_Switch_Port"), 60,
               "the port in OVN")
    device = wait_until(lambda: maas.records().get("in-maas.maas"), 60, "the device in MAAS")
    assert device["macs"] == {"eth0": "00:16:3e:af:47:15"}, device

    def zone_is_served():
        zone = subprocess.run(["dig", "@127.0.0.1", "-p5353", "kept.example.net", "axfr"], check=False, text=True,
                              capture_output=True, timeout=60).stdout
        return "192.0.2.80" in zone and "10.213.79.205" in zone
    wait_until(zone_is_served, 60, "the zone with its record and its instance")
    assert member.tls().get("/1.0", headers=LOGIN)["auth"] == "trusted"
    for name in ("on-overlay", "on-ovn", "in-maas"):
        rest.delete(f"/1.0/instances/{name}")
    for name in ("keptlay", "keptovn", "up"):
        rest.delete(f"/1.0/networks/{name}")
    wait_until(lambda: not maas.records(), 60, "the deletion in MAAS")
    central.kill()


def roles_and_alerts_hold(member, folder):
    if int(folder.rsplit("-", 1)[1]) >= WITH_ROLES:
        assert [one["entitlement"] for one in member.rest.get("/1.0/auth/groups/watchers")["permissions"]] == ["viewer"]
    if int(folder.rsplit("-", 1)[1]) >= WITH_ALERTS:
        assert member.rest.get("/1.0")["config"]["alerts.receiver.ops.type"] == "webhook"


def state_opens(member, folder):
    subprocess.run(
        ["tar", "-C", member.dir, "--numeric-owner", "-xpf", os.path.join(folder, "state.tar.xz")],
        check=True,
        timeout=30,
    )
    for program in glob.glob(f"{member.dir}/storage-pools/default/*/*/rootfs/bin/busybox"):
        shutil.copyfile("/bin/busybox", program)
    pool = f"{member.dir}/storage-pools/default"  # the state was created at another path
    with open(f"{member.dir}/database/patch.global.sql", "w", encoding="utf-8") as patch:
        patch.write(f"UPDATE storage_pools_config SET value = '{pool}' WHERE key = 'source';\n")
    has_services = int(folder.rsplit("-", 1)[1]) >= WITH_SERVICES
    if has_services:
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = str(LOGIN_TIME + 600 - int(time.time()))
    member.start()
    if has_services:
        services_hold(member)
    assert member.rest.get("/1.0")["config"]["user.colour"] == "red"
    roles_and_alerts_hold(member, folder)
    web = member.rest.get("/1.0/profiles/web")
    assert web["config"] == {"limits.memory": "128MiB", "user.a": "1"} and web["description"] == "sites", web
    assert [one["name"] for one in member.rest.get("/1.0/certificates?recursion=1")] == ["laptop.crt"]
    assert member.rest.get("/1.0/images/aliases/bb")["target"]
    assert member.rest.get("/1.0/storage-pools") == ["/1.0/storage-pools/default"]
    assert member.rest.get("/1.0/instances/c1")["profiles"] == ["default", "web"]
    member.rest.post("/1.0/instances", {"name": "c3", "source": {"type": "image", "alias": "bb"}})
    owned_as_here(member)
    if int(folder.rsplit("-", 1)[1]) >= WITH_RULES:
        rules_hold(member)
        assert member.rest.get("/1.0/instances/c1")["config"]["replica.members"] == "1"
    if int(folder.rsplit("-", 1)[1]) >= WITH_SNAPSHOTS:
        member.rest.put("/1.0/instances/c1", {"restore": "before"})
        assert member.rest.get("/1.0/storage-pools/default/volumes/custom/data")["config"] == {"user.kind": "kept"}
        member.rest.post("/1.0/storage-pools/default/volumes/custom/data/snapshots", {"name": "now"})
    if int(folder.rsplit("-", 1)[1]) >= WITH_BACKUPS:
        assert member.rest.get("/1.0/instances/c1/backups") == ["/1.0/instances/c1/backups/kept"]
        member.rest.put("/1.0/storage-pools/default/volumes/custom/data", {"restore": "first"})
    if int(folder.rsplit("-", 1)[1]) >= WITH_FACTS:
        assert member.rest.get("/1.0/instances/c2/backups") == ["/1.0/instances/c2/backups/facts"]
        assert member.rest.get("/1.0/instances/c2")["config"]["snapshots.expiry.manual"] == "7d"
    for name in ("c1", "c2"):
        member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
        said = member.covey("exec", name, "--", "cat", "/etc/passwd").stdout
        assert said.startswith("root:"), said
        member.rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "force": True})
    member.restart()
    assert len(member.rest.get("/1.0/instances")) == 3


def backup_opens(member, folder):
    file = os.path.join(member.test.dir, "cluster.backup")
    with lzma.open(os.path.join(folder, "cluster.backup.xz")) as packed, open(file, "wb") as plain:
        shutil.copyfileobj(packed, plain)
    member.admin("cluster", "restore", file, "--member", "node1", "--address", member.address, stdin="yes\n")
    member.start()
    wait_until(
        lambda: member.rest.get("/1.0")["config"]["user.colour"] == "blue", 20, "the backup's configuration"
    )
    assert "/1.0/profiles/kept" in member.rest.get("/1.0/profiles")
    member.rest.post("/1.0/profiles", {"name": "later"})
    if int(folder.rsplit("-", 1)[1]) >= WITH_FACTS:
        assert member.rest.get("/1.0/cluster/groups/default")["config"] == {"user.site": "kept"}
    roles_and_alerts_hold(member, folder)
    if int(folder.rsplit("-", 1)[1]) >= WITH_RULES:
        rules_hold(member)
    if int(folder.rsplit("-", 1)[1]) >= WITH_SERVICES:
        assert leases(member, "keptlay")["on-overlay"] == "10.213.79.205"
        assert leases(member, "keptovn")["on-ovn"] == "10.213.80.115"
        assert member.rest.get("/1.0/network-zones/kept.example.net/records/www")["entries"][0]["value"] == "192.0.2.80"


def formats_open(pattern):
    """A test has one OVN database and one MAAS, so only one of the formats may have WITH_SERVICES."""
    needs_covey("its own data")
    folders = sorted(glob.glob(os.path.join(DATA, pattern)))
    assert folders
    subprocess.run(["ip", "link", "add", "keptup", "type", "veth"], check=True, timeout=30)  # the uplink's parent
    cluster = Cluster(0, formed=False)
    for folder in folders:
        for opens in (state_opens, backup_opens):
            member = cluster.add(start=False)
            os.makedirs(member.dir, mode=0o711, exist_ok=True)
            opens(member, folder)
            member.stop()


@test(240)
def formats():
    formats_open("format-[1-6]")


@test(120)
def formats_of_0_2():
    formats_open("format-7")


@test(120)
def formats_of_0_3():
    formats_open("format-8")


@test(120)
def formats_of_0_4():
    formats_open("format-9")


@test(120)
def formats_of_0_5():
    formats_open("format-10")


main()
