"""The effects of keys that protect or limit something. tests/suites/key-effects names the test of every such key."""
import glob
import os
import re
import socket
import subprocess
import time

from harness import PASSWORD, Cluster, client_certificate, execute, main, needs_covey, refused, test, wait_until
from host_cluster import HostCluster, pid_of, run_inside

PROJECT, PROFILE = "/1.0/projects/t", "/1.0/profiles/p?project=t"
FEATURES = {f"features.{name}": "true" for name in ("images", "profiles", "storage.volumes", "storage.buckets")}


def device(**options):
    return {"devices": {"d": options}}


def config(key, value="true"):
    return {"config": {key: value}}


# A project key, the value that permits more than its default, and a profile that needs this value.
RESTRICTIONS = (
    ("restricted.containers.interception", "allow", config("security.syscalls.intercept.mknod")),
    ("restricted.containers.interception", "full", config("security.syscalls.intercept.mknod")),
    ("restricted.containers.lowlevel", "allow", config("raw.lxc", "lxc.cap.drop=")),
    ("restricted.containers.nesting", "allow", config("security.nesting")),
    ("restricted.containers.privilege", "allow", config("security.privileged")),
    ("restricted.virtual-machines.lowlevel", "allow", config("raw.qemu", "-no-hpet")),
    ("restricted.idmap.uid", "1000,2000-2999", config("raw.idmap", "uid 2000-2999 0-999")),
    ("restricted.idmap.gid", "1000", config("raw.idmap", "gid 1000 0")),
    ("restricted.devices.disk", "allow", device(type="disk", source="/tmp", path="/mnt")),
    ("restricted.devices.nic", "allow", device(type="nic", nictype="p2p")),
    ("restricted.devices.gpu", "allow", device(type="gpu")),
    ("restricted.devices.infiniband", "allow", device(type="infiniband", nictype="physical", parent="ib0")),
    ("restricted.devices.pci", "allow", device(type="pci", address="0000:01:00.0")),
    ("restricted.devices.proxy", "allow", device(type="proxy", listen="tcp:127.0.0.1:1", connect="tcp:127.0.0.1:2")),
    ("restricted.devices.unix-block", "allow", device(type="unix-block", path="/dev/loop0", required="false")),
    ("restricted.devices.unix-char", "allow", device(type="unix-char", path="/dev/null")),
    ("restricted.devices.unix-hotplug", "allow", device(type="unix-hotplug", vendorid="1234")),
    ("restricted.devices.usb", "allow", device(type="usb", vendorid="1234")),
)
# A project's limit, and the configuration of which it has capacity for one instance.
QUOTAS = (("limits.instances", "1", {}), ("limits.containers", "1", {}), ("limits.cpu", "1", {"limits.cpu": "1"}),
          ("limits.processes", "150", {"limits.processes": "100"}),
          ("limits.memory", "100MiB", {"limits.memory": "64MiB"}))


def check_restrictions(rest):
    for key, value, profile in RESTRICTIONS:
        others = {other: allowed for other, allowed, _ in RESTRICTIONS
                  if other not in (key, "restricted.containers.lowlevel")}
        rest.put(PROJECT, {"config": FEATURES | others | {"restricted": "true"}})
        refused(403, 'of project "t"', rest.put, PROFILE, profile)
        rest.patch(PROJECT, config(key, value))
        rest.put(PROFILE, profile)
        refused((400, 403), 'of project "t"', rest.patch, PROJECT, config(key, ""))
        rest.put(PROFILE, {})
    rest.patch(PROJECT, config("restricted.idmap.uid", "1000,2000-2999"))
    refused(403, "raw.idmap", rest.put, PROFILE, config("raw.idmap", "uid 2000-3000 0-1000"))
    rest.patch(PROJECT, config("restricted.containers.privilege", "isolated"))
    refused(403, "Non-isolated", rest.put, PROFILE, config("security.idmap.isolated", "false"))


def check_quotas(rest):
    def create(name, keys):
        rest.post("/1.0/instances?project=t", {"name": name, "source": {"type": "none"}, "config": keys,
                                               **device(type="disk", path="/", pool="default")})
    for key, value, keys in QUOTAS:
        rest.put(PROJECT, {"config": FEATURES | {key: value}})
        create("first", keys)
        refused((400, 403), "project", create, "second", keys)
        rest.patch(PROJECT, config(key, ""))
        create("second", keys)
        for name in ("first", "second"):
            rest.delete(f"/1.0/instances/{name}?project=t")


def check_token_expiry(member):
    def redeem(name, is_late):
        token = member.covey("config", "trust", "add", "--name", name, "--quiet").stdout.split()[-1]
        expired = time.time() + 2
        wait_until(lambda: not is_late or time.time() > expired, 30, "the end of a token's second")
        member.tls(cert=client_certificate(name)).post("/1.0/certificates", {"type": "client", "password": token})
    member.rest.patch("/1.0", config("core.remote_token_expiry", "1H"))
    redeem("punctual", is_late=False)
    member.rest.patch("/1.0", config("core.remote_token_expiry", "1S"))
    refused(403, "", redeem, "late", is_late=True)


def check_trust_password(member):
    client = member.tls(cert=client_certificate("guessing"))
    member.rest.patch("/1.0", config("core.trust_password", "right"))
    refused(403, "", client.post, "/1.0/certificates", {"type": "client", "password": PASSWORD})
    client.post("/1.0/certificates", {"type": "client", "password": "right"})
    assert client.get("/1.0")["auth"] == "trusted"


def check_removal(rest):
    """An empty value in a PATCH removes the key, whatever the type of object."""
    rest.post("/1.0/instances", {"name": "c", "source": {"type": "none"}})
    rest.post("/1.0/networks", {"name": "br0", "config": {"ipv4.address": "10.91.0.1/24", "ipv6.address": "none"}})
    rest.post("/1.0/networks/br0/forwards", {"listen_address": "192.0.2.1"})
    for collection in ("network-acls", "network-zones", "storage-pools/default/volumes/custom"):
        rest.post(f"/1.0/{collection}", {"name": "a"})
    rest.post("/1.0/network-zones/a/records", {"name": "a"})
    for path in ("", "/projects/t", "/profiles/default", "/instances/c", "/networks/br0", "/network-acls/a",
                 "/network-zones/a", "/storage-pools/default", "/storage-pools/default/volumes/custom/a",
                 "/networks/br0/forwards/192.0.2.1", "/network-zones/a/records/a",
                 "/storage-pools/default/volumes/container/c", *([] if Cluster.single else ["/cluster/members/node1"])):
        for value in ("set", ""):
            rest.patch(f"/1.0{path}", config("user.note", value))
            assert rest.get(f"/1.0{path}")["config"].get("user.note") == (value or None), path
    rest.delete("/1.0/networks/br0")


@test(120)
def project_keys_have_effect():
    needs_covey("the errors of restrictions")
    member = Cluster(1)[1]
    member.rest.post("/1.0/projects", {"name": "t", "config": FEATURES})
    member.rest.post("/1.0/profiles?project=t", {"name": "p"})
    check_restrictions(member.rest)
    check_quotas(member.rest)
    check_removal(member.rest)
    check_token_expiry(member)
    check_trust_password(member)


# Prints the error numbers of open_by_handle_at, which the default policy denies, and of sethostname.
PROBE = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>
int main(void) {
    printf("%d", open_by_handle_at(-1, NULL, 0) < 0 && errno == ENOSYS ? errno : 0);
    printf(" %d", sethostname("c", 1) < 0 ? errno : 0);
}
"""


def start_with(member, keys):
    """Starts the container `c` with only these keys."""
    if member.rest.get("/1.0/instances/c")["status"] == "Running":
        member.rest.put("/1.0/instances/c/state", {"action": "stop", "force": True})
    member.rest.put("/1.0/instances/c", {"profiles": ["default"], "config": keys})
    member.rest.put("/1.0/instances/c/state", {"action": "start"})


def check_system_calls(member):
    path = f"{member.test.dir}/probe"
    subprocess.run(["cc", "-static", "-w", "-o", path, "-xc", "-"], input=PROBE, text=True, check=True)
    member.covey("file", "push", path, "c/probe")
    macros = subprocess.run(["cc", "-dM", "-E", "-include", "sys/syscall.h", "-"], input="", text=True, check=True,
                            capture_output=True).stdout
    others = "\n".join(set(re.findall(r"#define __NR_(\w+)", macros)) - {"sethostname"})
    for keys, expected in (({}, b"38 0"), ({"security.syscalls.deny_default": "false"}, b"0 0"),
                           ({"security.syscalls.blacklist_default": "false"}, b"0 0"),
                           ({"security.syscalls.blacklist": "sethostname errno 95"}, b"38 95"),
                           ({"raw.seccomp": "2\ndenylist\n[all]\nsethostname errno 13\n"}, b"0 13"),
                           ({"security.syscalls.allow": f"{others}\nsethostname"}, b"0 0"),
                           ({"security.syscalls.allow": others}, b""), ({"security.syscalls.whitelist": others}, b"")):
        start_with(member, keys)
        code, out, _ = execute(member.rest, "c", ["/probe"])
        assert (out, code == 0) == (expected, bool(expected)), (list(keys), code, out)


def check_id_maps(member):
    start_with(member, {"security.idmap.isolated": "true", "security.idmap.base": "5000000",
                        "security.idmap.size": "70000"})
    assert run_inside(member, "c", "cat /proc/self/uid_map").split() == ["0", "5000000", "70000"]
    refused((400, 500), "security.protection.shift", start_with, member, {"security.protection.shift": "true"})
    [program] = glob.glob(f"{member.dir}/storage-pools/default/containers/*/rootfs/probe")[:1]
    assert os.stat(program).st_uid == 5000000
    member.covey("config", "set", "c", "security.protection.shift=false")


def check_proxy_user(member):
    start_with(member, {})
    member.covey("config", "device", "add", "c", "p", "proxy", f"listen=tcp:{member.host}:8080",
                 "connect=unix:/tmp/peer", "security.uid=1234", "security.gid=2345")
    with socket.socket(socket.AF_UNIX) as server:
        path = f"/proc/{pid_of(member, 'c')}/root/tmp/peer"
        server.bind(path)
        os.chmod(path, 0o777)
        server.listen()
        server.settimeout(30)
        with socket.create_connection((member.host, 8080), 30), server.accept()[0] as peer:
            credentials = memoryview(peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)).cast("I")
    assert [number % 1000000 for number in credentials[1:]] == [1234, 2345], list(credentials)
    member.covey("config", "device", "remove", "c", "p")


def check_memory(member):
    fill = "dd if=/dev/zero of=/dev/null bs=48M count=1"
    run_inside(member, "c", fill)
    member.covey("config", "set", "c", "limits.memory=32MiB", "limits.memory.swap=false")
    run_inside(member, "c", fill, good=False)
    member.covey("config", "set", "c", "limits.memory.enforce=soft")
    run_inside(member, "c", fill)
    with open(f"/proc/{pid_of(member, 'c')}/cgroup", encoding="utf-8") as file:
        groups = re.findall(r":memory:(.*)", file.read())  # only cgroup v1 has a swap priority
    for group in groups:
        member.covey("config", "set", "c", "limits.memory.swap=true", "limits.memory.swap.priority=3")
        with open(f"/sys/fs/cgroup/memory{group}/memory.swappiness", encoding="ascii") as file:
            assert file.read() == "67\n"


def check_unmapped_volumes(member):
    member.covey("storage", "set", "default", "volume.security.unmapped=true")
    member.covey("storage", "volume", "create", "default", "raw")
    member.covey("storage", "volume", "attach", "default", "raw", "c", "/raw")
    assert run_inside(member, "c", "stat -c %u /raw") == "65534\n"  # the host's root has no ID in the container


@test(180)
def container_keys_have_effect():
    needs_covey("the layout of pools")
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    member.covey("init", "busybox", "c")
    for check in (check_system_calls, check_id_maps, check_proxy_user, check_memory, check_unmapped_volumes):
        check(member)
    member.covey("delete", "--force", "c")


def pings(member, name, target, source=""):
    def answers():
        return execute(member.rest, name, ["ping", "-c1", "-W1", *["-I", source] * bool(source), target])[0] == 0
    return answers


def expect_blocked(member, change, undo, answers):
    """A ping that is answered before the change and after `undo` is not answered in between."""
    wait_until(answers, 30, f"an answer before {change}")
    member.covey(*change.split())
    assert not answers(), change
    member.covey(*undo.split())
    wait_until(answers, 30, f"an answer after {undo}")


@test(180)
def network_keys_have_effect():
    cluster = HostCluster(1)
    member = cluster[1]
    cluster.import_image()
    member.rest.post("/1.0/network-acls", {"name": "empty"})
    for number, names in ((1, "ab"), (2, "c")):
        member.covey("network", "create", f"br{number}", f"ipv4.address=10.9{number}.0.1/24", "ipv4.nat=false",
                     f"ipv6.address=fd9{number}::1/64", "ipv6.nat=false", "ipv6.dhcp.stateful=true")
        for host, name in enumerate(names, 2):
            nic = {"type": "nic", "network": f"br{number}", "ipv4.address": f"10.9{number}.0.{host}",
                   "ipv6.address": f"fd9{number}::{host}"}
            member.rest.post("/1.0/instances", {"name": name, "source": {"type": "image", "alias": "busybox"},
                                                "devices": {"eth0": nic}})
            member.covey("start", name)
            run_inside(member, name, f"ip address add fd9{number}::{host}/64 dev eth0")
    run_inside(member, "a", "ip address add fd91::99/64 dev eth0")
    member.covey("config", "device", "set", "b", "eth0", "security.port_isolation=true")
    for option, answers in (("security.port_isolation", pings(member, "a", "10.91.0.3")),
                            ("security.ipv6_filtering", pings(member, "a", "fd91::1", "fd91::99"))):
        expect_blocked(member, f"config device set a eth0 {option}=true", f"config device unset a eth0 {option}",
                       answers)
    for firewall, address in (("ipv4.firewall", "10.92.0.2"), ("ipv6.firewall", "fd92::2")):
        routing = firewall.replace("firewall", "routing")
        expect_blocked(member, f"network set br2 {routing}=false", f"network set br2 {firewall}=false",
                       pings(member, "a", address))
    keys = ("security.acls.default.ingress.action", "security.acls.default.egress.action")
    member.covey("network", "set", "br1", "security.acls=empty", *(f"{key}=allow" for key in keys))
    for key, answers in zip(keys, (pings(member, "c", "10.91.0.2"), pings(member, "a", "10.92.0.2"))):
        expect_blocked(member, f"network set br1 {key}=drop", f"network set br1 {key}=allow", answers)
    member.covey("config", "device", "set", "a", "eth0", "limits.max=8Mbit")
    link = member.rest.get("/1.0/instances/a")["config"]["volatile.eth0.host_name"]
    assert "rate 8Mbit" in member.shell("tc", "class", "show", "dev", link)
    assert "limit rate over 1000000 bytes/second" in member.shell("nft", "list", "table", "netdev", f"covey_{link}")
    member.covey("delete", "--force", "a", "b", "c")


if __name__ == "__main__":
    main()
