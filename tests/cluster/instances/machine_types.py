"""The type virtual-machine above the agent: images, admission, placement and upgrades. No guest system boots here."""
import os
import pathlib
import tarfile

import harness
import machines
from harness import Cluster, main, refused, test, wait_until
from hidden_files import hidden, without_kvm
from host_cluster import HostCluster
from image_server import ImageServer, split

MACHINE = "virtual-machine"
SECONDS = 60


def body(name, config=None, **fields):
    config = machines.BIOS | (config or {})
    return {"name": name, "type": MACHINE, "source": {"type": "none"}, "config": config} | fields


def fails(member, text, *arguments):
    result = member.covey(*arguments, stdin="", check=False)
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stderr)


def lists_by_type(member):
    rest = member.rest
    assert {one["name"]: one["type"] for one in rest.get("/1.0/instances?recursion=1")} == {
        "c1": "container", "v1": MACHINE}
    assert rest.get(f"/1.0/instances?instance-type={MACHINE}") == ["/1.0/instances/v1"]
    assert rest.get("/1.0/containers") == ["/1.0/containers/c1"]
    rest.post("/1.0/virtual-machines", {"name": "v2", "source": {"type": "none"}})
    assert rest.get("/1.0/virtual-machines") == ["/1.0/virtual-machines/v1", "/1.0/virtual-machines/v2"]
    rest.delete("/1.0/virtual-machines/v2")
    assert "v1,VIRTUAL-MACHINE" in member.lxc("list", "-f", "csv", "-c", "nt").stdout

    for name in ("c1", "v1"):
        member.lxc("snapshot", name, "s0")
    volumes = "/1.0/storage-pools/default/volumes"
    assert [(one["name"], one["content_type"]) for one in rest.get(f"{volumes}/{MACHINE}?recursion=1")] == [
        ("v1", "block"), ("v1/s0", "block")]
    assert [one["name"] for one in rest.get(f"{volumes}/container?recursion=1")] == ["c1", "c1/s0"]
    refused(404, "not found", rest.get, f"{volumes}/container/v1")
    member.lxc("storage", "volume", "set", "default", f"{MACHINE}/v1", "user.note", "kept")
    assert rest.get(f"{volumes}/{MACHINE}/v1")["config"] == {"user.note": "kept"}
    assert len(rest.get(f"{volumes}/{MACHINE}/v1/snapshots")) == 1
    member.lxc("delete", "v1/s0")


def settings_by_type(member):
    rest = member.rest
    for config, text in (({"security.privileged": "true"}, "only containers can have this key"),
                         ({"limits.memory": "32MiB"}, "at least 64MiB"),
                         ({"limits.memory": "200%"}, "limits.memory"),
                         ({"limits.cpu": "256"}, "at most 255 CPUs"),
                         ({"security.secureboot": "true"}, "a BIOS has no Secure Boot"),
                         ({"raw.qemu": "-name 'open"}, "raw.qemu"),
                         ({"raw.qemu.conf": "no section"}, "raw.qemu.conf")):
        refused(400, text, rest.post, "/1.0/instances", body("bad", config))
        refused(400, text, rest.patch, "/1.0/instances/v1", {"config": config})
    for name, device, text in (
            ("v1", {"type": "unix-char", "path": "/dev/null"}, "are for containers"),
            ("v1", {"type": "proxy", "listen": "tcp:0.0.0.0:80", "connect": "tcp:127.0.0.1:80"}, "nat=true"),
            ("v1", {"type": "disk", "source": "tmpfs:", "path": "/t"}, "only supported by containers"),
            ("c1", {"type": "pci", "address": "0000:01:00.0"}, "are for virtual machines"),
            ("c1", {"type": "disk", "source": "/srv"}, "path"),
            ("c1", {"type": "tpm"}, "path")):
        refused(400, text, rest.patch, f"/1.0/instances/{name}", {"devices": {"d": device}})
    fails(member, "needs whole CPUs", "init", "machine", "bad", "--vm", "-t", "c0.5-m0.2")
    refused(400, "This server has only", rest.post, "/1.0/instances", body("bad", {"limits.memory": "4096TiB"}))

    # A profile serves both types, and each ignores the settings of the other.
    rest.post("/1.0/profiles", {"name": "both", "config": {"security.nesting": "true", "agent.nic_config": "true"},
                                "devices": {"null": {"type": "unix-char", "path": "/dev/null2", "source": "/dev/null"},
                                            "card": {"type": "pci", "address": "0000:ff:1f.7"}}})
    for name in ("c1", "v1"):
        member.lxc("profile", "add", name, "both")
    member.lxc("start", "c1")
    member.lxc("stop", "--force", "c1")

    mismatch = "doesn't match instance type"
    fails(member, mismatch, "init", "busybox", "bad", "--vm")
    fails(member, mismatch, "rebuild", "busybox", "v1")
    fails(member, mismatch, "copy", "c1", "v1", "--refresh")
    refused(400, mismatch, rest.post, "/1.0/instances",
            {"name": "bad", "type": "container", "source": {"type": "image", "alias": "machine"}})
    assert len(rest.get("/1.0/instances")) == 2


def projects_by_type(member):
    rest = member.rest
    rest.post("/1.0/projects", {"name": "team", "config": {
        "restricted": "true", "restricted.containers.lowlevel": "allow", "features.images": "false",
        "limits.virtual-machines": "1", "limits.containers": "1", "limits.processes": "100"}})
    rest.patch("/1.0/profiles/default?project=team",
               {"devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})
    path = "/1.0/instances?project=team"
    for config in ({"raw.qemu": "-no-hpet"}, {"raw.apparmor": "/etc/** r,"}, {"limits.memory.hugepages": "true"}):
        refused(403, "low-level", rest.post, path, body("v1", config))
    refused(403, "PCI", rest.post, path, body("v1", devices={"d": {"type": "pci", "address": "0000:01:00.0"}}))
    rest.post(path, body("v1"))  # limits.processes counts only containers
    # A generated disk gives no access to the host, but a volume of that name is an ordinary disk.
    member.lxc("project", "set", "team", "restricted.devices.disk", "block")
    seed = {"type": "disk", "source": "cloud-init:config"}
    rest.patch("/1.0/instances/v1?project=team", {"devices": {"seed": seed}})
    refused(403, "Disk devices are forbidden", rest.patch, "/1.0/profiles/default?project=team",
            {"devices": {"d": seed | {"pool": "default", "path": "/d"}}})
    refused(400, f'instances of type "{MACHINE}"', rest.post, path, body("v2"))
    rest.post(path, {"name": "c1", "source": {"type": "none"}, "config": {"limits.processes": "10"}})
    used = rest.get("/1.0/projects/team/state")["resources"]
    assert [used[name]["Usage"] for name in ("virtual-machines", "containers", "instances")] == [1, 1, 2], used
    member.lxc("project", "set", "team", "restricted.virtual-machines.lowlevel", "allow")
    rest.patch("/1.0/instances/v1?project=team", {"config": {"raw.qemu": "-no-hpet"}})


@test(240)
def machine_types():
    """Lists, keys, devices, quotas and restrictions depend on the instance's type."""
    cluster = Cluster(1, formed=False)
    member = cluster[1]
    member.admin("init", "--auto", "--storage-backend=dir")
    member.lxc("profile", "device", "remove", "default", "eth0", check=False)
    cluster.import_image()
    machines.prepare(cluster)
    assert member.rest.get("/1.0")["environment"]["driver"] == "lxc | qemu"
    member.covey("init", "busybox", "c1", stdin="")
    member.lxc("init", "machine", "v1", "--vm", "-c", "security.csm=true", "-c", "security.secureboot=false")
    lists_by_type(member)
    settings_by_type(member)
    projects_by_type(member)


def types_of_images(member):
    return {one["fingerprint"]: one["type"] for one in member.rest.get("/1.0/images?recursion=1")}


@test(300, cost="costly")
def machine_images():
    """One alias of an image server names an image of each type. Images keep their type between servers."""
    folder = harness.CURRENT.dir
    meta, disk = (pathlib.Path(machines.image_file(name)).read_bytes() for name in ("metadata.tar.gz", "disk.qcow2"))
    server = ImageServer("127.0.0.1", folder)
    os.environ["SSL_CERT_FILE"] = server.certificate
    machine = server.offer("tiny/1", "20240101_0000", meta, disk, kind="disk-kvm.img")
    container = server.offer("tiny/1", "20240201_0000", *split(harness.busybox_image()))
    hosts = Cluster(0, formed=False)
    first, second = hosts.add(), hosts.add()
    for member in (first, second):
        member.bootstrap()
        machines.allow_emulation(member)
    for client in (first.lxc, first.covey):
        client("remote", "add", "streams", server.url, "--protocol", "simplestreams")
        client("remote", "add", "other", second.address, "--accept-certificate", "--password", harness.PASSWORD)
    assert machine in first.covey("image", "info", "streams:tiny/1", "--vm").stdout
    assert container in first.covey("image", "info", "streams:tiny/1").stdout
    assert sorted(first.covey("image", "list", "streams:", "-f", "csv", "-c", "t").stdout.split()) == [
        "CONTAINER", "VIRTUAL-MACHINE"]

    first.lxc("init", "streams:tiny/1", "v1", "--vm")
    first.covey("init", "streams:tiny/1", "c1", stdin="")
    requests = len(server.seen)
    first.covey("init", "streams:tiny/1", "v2", "--vm", stdin="")
    assert len(server.seen) == requests, "the cache has it"
    assert [first.rest.get(f"/1.0/instances/{name}")["config"]["volatile.base_image"]
            for name in ("v1", "v2", "c1")] == [machine, machine, container]
    first.covey("rebuild", "streams:tiny/1", "v2")
    assert first.rest.get("/1.0/instances/v2")["config"]["volatile.base_image"] == machine
    for name in ("v1", "v2"):
        first.rest.delete(f"/1.0/instances/{name}")

    # An update follows the machine's image, although the container's is newer.
    newer = server.offer("tiny/1", "20240102_0000", meta + b"\0" * 512, disk, kind="disk1.img")
    first.covey("image", "refresh", machine)
    assert types_of_images(first) == {newer: MACHINE, container: "container"}

    for client, mode in ((first.covey, "pull"), (first.covey, "push"), (first.covey, "relay"), (first.lxc, "relay")):
        client("image", "copy", newer, "other:", "--mode", mode, "--vm")
        assert types_of_images(second) == {newer: MACHINE}, mode
        second.rest.delete(f"/1.0/images/{newer}")
    first.covey("image", "copy", "streams:tiny/1", "other:", "--vm")
    assert types_of_images(second) == {newer: MACHINE}

    fails(first, "not the image of a virtual machine", "image", "export", container, folder, "--vm")
    first.covey("image", "export", newer, f"{folder}/out", "--vm")
    assert pathlib.Path(f"{folder}/out.root.qcow2").read_bytes() == disk
    with tarfile.open(f"{folder}/out.tar.gz") as tar:
        assert "metadata.yaml" in tar.getnames()


def verdicts(rest, config):
    answer = rest.post("/1.0/instances?dry-run=1", body("dry", config))
    return {one["member"]: one["why"] for one in answer["members"]}


def await_verdict(rest, member, text):
    wait_until(lambda: text in verdicts(rest, machines.SMALL)[member.name], SECONDS, f"{member.name}: {text}")


def members_without_support(cluster):
    rest, lacking = cluster[1].rest, cluster[3]
    with hidden(lacking, "/usr/bin/qemu-system-x86_64"):
        await_verdict(rest, lacking, "cannot run virtual machines: QEMU is not installed")
        refused(400, "install the package qemu-system-x86", rest.post, f"/1.0/instances?target={lacking.name}",
                body("bad"))
        for number in range(6):
            rest.post("/1.0/instances", body(f"small{number}", machines.SMALL))
        assert lacking.name not in {one["location"] for one in rest.get("/1.0/instances?recursion=1")}
        fails(cluster[1], "QEMU is not installed", "move", "small0", "--target", lacking.name)
        assert "small" not in cluster[1].covey("cluster", "rebalance", "--dry-run").stdout
        rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}})
        assert rest.get("/1.0/instances/c1")["location"] == lacking.name
        rest.delete("/1.0/instances/c1")
    with without_kvm(lacking):
        lacking.rest.patch("/1.0", {"config": {"vm.emulation": "false"}})
        await_verdict(rest, lacking, "KVM is not available")
        machines.allow_emulation(lacking)
        await_verdict(rest, lacking, "chosen")
    assert "small" in cluster[1].covey("cluster", "rebalance", "--dry-run").stdout
    for number in range(6):
        rest.delete(f"/1.0/instances/small{number}")


@test(300, cost="costly", emulated=True)
def machine_placement():
    """Members that cannot run machines are skipped, and no member's memory is promised twice."""
    cluster = HostCluster(3)
    machines.allow_emulation(*cluster)
    rest = cluster[1].rest
    members_without_support(cluster)

    # These machines have no system, so they never touch their memory.
    large = {"limits.memory": "60%"}
    for name in ("v1", "v2", "v3", "stopped"):
        rest.post("/1.0/instances", body(name, large))
    places = {name: rest.get(f"/1.0/instances/{name}")["location"] for name in ("v1", "v2", "v3", "stopped")}
    assert len({places[name] for name in ("v1", "v2", "v3")}) == 3, places
    assert verdicts(rest, machines.SMALL)[places["stopped"]] == "has assigned more of its memory to virtual machines"
    refused(400, "less than limits.memory", rest.post, "/1.0/instances?target=node2",
            body("bad", {"limits.memory": "4096TiB"}))
    cluster[1].covey("start", "v1", "v2", "v3")
    refused(400, "leave too little memory", rest.post, "/1.0/instances", body("bad", large))
    rest.post("/1.0/instances", body("small", machines.SMALL))
    rest.post("/1.0/instances?target=node1", body("forced", large))
    rest.delete("/1.0/instances/forced")

    # An evacuation moves the stopped machine, which needs no memory yet, and leaves the other with the reason.
    source = places["stopped"]
    running = next(name for name in ("v1", "v2", "v3") if places[name] == source)
    plan = cluster[1].covey("cluster", "evacuate", source, "--dry-run").stdout
    lines = {name: next(line for line in plan.splitlines() if name in line.split()[:2])
             for name in (running, "stopped")}
    assert "leave too little memory" in lines[running] and "memory" not in lines["stopped"], plan
    cluster[1].covey("stop", "--force", "v1", "v2", "v3")


main()
