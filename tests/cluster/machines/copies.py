"""What copies, refreshes and images of stopped machines keep, and what they leave to their originals."""
import concurrent.futures
import os
import subprocess

import disks
import foreign
import machines
from crashes import allow_crashes, waiting_at
from disks import MIB
from harness import PASSWORD, Cluster, main, test, wait_until

SHARE = "--share-volumes"
ALL = "--disk-volumes=all-exclusive"
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def covey(member, command, **options):
    return member.covey(*command.split(), stdin="", **options)


def fails(member, text, command):
    result = covey(member, command, check=False)
    assert result.returncode and text in result.stderr, (command, text, result.stderr)


def check_shared_snapshots(member):
    """The snapshot of a volume stays until the last instance snapshot that includes it is deleted or expires."""
    def expiry_years():
        return [one["expires_at"][:4] for one in member.rest.get(f"{VOLUMES}/ad/snapshots?recursion=1")]

    def expire(name, year):
        member.rest.put(f"/1.0/instances/{name}/snapshots/w", {"expires_at": f"{year}-01-01T00:00:00Z"})

    disk, backup = disks.volume_disk(member, "ad"), foreign.path_of("a.tar.gz")
    covey(member, "project create sharing -c features.profiles=false -c features.storage.volumes=false")
    covey(member, "init a --empty --vm -d root,size=8MiB")
    covey(member, "storage volume create default ad --type=block size=4MiB")
    covey(member, "config device add a data disk pool=default source=ad")
    content = disks.scribble(disk)
    for command in (f"snapshot a w {ALL}", f"copy a b {SHARE}", f"copy a c --target-project sharing {SHARE}",
                    f"export a {backup}", f"import {backup} imported -d data,source=ad", f"copy a deleted {SHARE}",
                    "delete deleted",
                    f"delete c/w {ALL} --project sharing", "delete c --project sharing",
                    f"delete imported/w {ALL}", "delete imported", "config device remove b data"):
        covey(member, command)
    expire("a", 2100)
    expire("b", 2090)
    assert expiry_years() == ["2100"]
    expire("a", 2080)
    assert expiry_years() == ["2090"]
    covey(member, f"delete b/w {ALL}")
    disks.scribble(disk)
    covey(member, f"restore a w {ALL}")
    assert disks.digest(disk) == content
    covey(member, f"copy a c --target-project sharing {SHARE}")
    covey(member, f"delete a/w {ALL}")
    assert len(expiry_years()) == 1
    covey(member, f"delete c/w {ALL} --project sharing")
    assert not expiry_years()


def check_incomplete_snapshots(member, other):
    """A restore with volumes restores all of them, or changes nothing."""
    def check_refused(server):
        files = (disks.root_of(server, "i") / "root.img", disks.volume_disk(server, "id"))
        contents = [disks.scribble(file) for file in files]
        fails(server, 'volume "id" cannot be rolled back to "w"', f"restore i w {ALL}")
        assert [disks.digest(file) for file in files] == contents

    for command in ("init i --empty --vm -d root,size=8MiB", "storage volume create default id --type=block size=4MiB",
                    "config device add i data disk pool=default source=id", f"snapshot i w {ALL}",
                    "copy i other:i", f"export i {foreign.path_of('i.tar')}"):
        covey(member, command)
    covey(other, f"import {foreign.path_of('i.tar')} imported")
    for name, volume in (("i", "id"), ("imported", "imported-data")):
        content = disks.digest(disks.volume_disk(other, volume))
        disks.scribble(disks.volume_disk(other, volume))
        covey(other, f"restore {name} w {ALL}")
        assert disks.digest(disks.volume_disk(other, volume)) == content
    member.rest.put(f"{VOLUMES}/id/snapshots/snap0", {"expires_at": "2020-01-01T00:00:00Z"})
    wait_until(lambda: not member.rest.get(f"{VOLUMES}/id/snapshots"), 60, "the expiry")
    covey(member, "storage volume snapshot default id snap0")
    check_refused(member)
    covey(member, "restore i w --disk-volumes=root")


def check_grown_machine(member, other):
    def state(server, name, project="default"):
        device = server.rest.get(f"/1.0/instances/{name}?project={project}")["expanded_devices"]["root"]
        directory = name if project == "default" else f"{project}_{name}"
        disk = f"{server.dir}/storage-pools/default/containers/{directory}/rootfs/root.img"
        return device["size"], os.path.getsize(disk), disks.digest(disk)

    covey(member, "init g --empty --vm -d root,size=8MiB")
    before = state(member, "g")
    for copy in ("g2", "other:g2", "g2 --target-project small", "other:g2 --target-project small"):
        covey(member, f"copy g {copy}")
    covey(member, "config device set g root size=32MiB")
    after = ("32MiB", 32 * MIB, disks.scribble(disks.root_of(member, "g") / "root.img"))
    for server, remote in ((member, ""), (other, "other:")):
        covey(member, f"copy g {remote}g2 --refresh")
        assert state(server, "g2") == after
        covey(server, "copy g2 g3")
        fails(member, "limits.disk", f"copy g {remote}g2 --refresh --target-project small")
        assert state(server, "g2", "small") == before

    # A pushing client stores the original's configuration as soon as the sender has finished.
    member.lxc("remote", "add", "other", other.core_address, "--accept-certificate", "--password", PASSWORD)
    covey(member, "config device set g root size=48MiB")
    after = ("48MiB", 48 * MIB, disks.scribble(disks.root_of(member, "g") / "root.img"))
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        with waiting_at(other, "refresh:copied", lambda: threads.submit(
                member.lxc, "copy", "g", "other:g2", "--refresh", "--mode", "push")) as client:
            assert not concurrent.futures.wait([client], 2).done, client.result()
        client.result()
    assert state(other, "g2") == after


def check_grown_volume(member):
    copy = "storage volume copy default/x default/x2"
    for command in ("storage volume create default x --type=block size=4MiB", copy, f"{copy} --target-project small",
                    "storage volume set default x size=8MiB"):
        covey(member, command)
    content = disks.scribble(disks.volume_disk(member, "x"))
    covey(member, f"{copy} --refresh")
    disk = disks.volume_disk(member, "x2")
    assert (disk.stat().st_size, disks.digest(disk)) == (8 * MIB, content)
    assert member.rest.get(f"{VOLUMES}/x2")["config"]["size"] == f"{8 * MIB}B"
    fails(member, "limits.disk", f"{copy} --refresh --target-project small")
    assert member.rest.get(f"{VOLUMES}/x2?project=small")["config"]["size"] == "4MiB"


def check_publishing(member):
    def publish(source, alias, properties=""):
        covey(member, f"publish {source} --alias {alias} --compression none {properties}")
        return member.rest.get(f"/1.0/images/{member.rest.get(f'/1.0/images/aliases/{alias}')['target']}")["properties"]

    def create(image):
        covey(member, f"init {image} from-{image} -d root,size=8MiB")
        return member.rest.get(f"/1.0/instances/from-{image}")["config"]

    bios = {"requirements.csm": "true", "requirements.secureboot": "false"}
    covey(member, "init p --empty --vm -d root,size=8MiB")
    assert not publish("p", "plain")
    covey(member, "config set p security.csm=true security.secureboot=false")
    covey(member, "snapshot p bios")
    covey(member, "config set p security.csm=false image.os=Windows")
    assert publish("p/bios", "bios", "release=old") == bios | {"release": "old"}
    assert create("bios").items() >= {"security.csm": "true", "security.secureboot": "false"}.items()
    disks.scribble(disks.root_of(member, "from-bios") / "root.img")  # otherwise the image would be the same
    assert publish("from-bios", "again") == bios | {"release": "old"}
    assert publish("p", "windows") == {"os": "Windows", "requirements.secureboot": "false"}
    assert create("windows").items() >= {"hardware.clock": "localtime", "security.secureboot": "false"}.items()
    assert publish("p", "explicit", "os=Other requirements.secureboot=true") == {
        "os": "Other", "requirements.secureboot": "true"}


def check_import_advice(member):
    raw, vhd = foreign.raw_disk("disk", foreign.BIOS_TABLE), foreign.path_of("disk.vhd")
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "vpc", "-o", "subformat=fixed", raw, vhd], check=True)
    fails(member, "fixed VHD", f"import {vhd} v1")
    fails(member, "storage volume import --type=disk", f"import {foreign.raw_disk('data')} v1")
    ova = foreign.ova("two", {"a.ovf": foreign.descriptor(["root", 8]), "root": raw.read_bytes()})
    covey(member, "storage volume create default v1-disk1")
    fails(member, "delete or rename that volume", f"import {ova} v1")


@test(300, cost="long", needs="machine")
def machine_copies():
    cluster = Cluster(1)
    member, other = cluster[1], allow_crashes(cluster.add(start=False)).start().bootstrap()
    machines.allow_emulation(member, other)
    covey(member, f"remote add other {other.core_address} --accept-certificate --password {PASSWORD}")
    check_shared_snapshots(member)
    check_incomplete_snapshots(member, other)
    for server in (member, other):
        covey(server, "project create small -c limits.disk=14MiB")
        covey(server, "profile device add default root disk path=/ pool=default size=8MiB --project small")
    check_grown_machine(member, other)
    check_grown_volume(member)
    check_publishing(member)
    check_import_advice(member)


main()
