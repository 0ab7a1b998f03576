"""Snapshots and recovery descriptions follow the renames of what they refer to, and never take a namesake."""
import re

from exact_copies import sql
from forming import Command
from harness import HostPath, main, program, test, wait_until
from host_cluster import HostCluster
from ovn_lab import OvnCluster


def run(member, *lines):
    for line in lines:
        member.covey(*line.split(), stdin="")


@test(240)
def snapshots_follow_renames():
    member = HostCluster(1, formed=False)[1]  # a cluster cannot rename a bridge
    run(member, "storage create default dir", "storage create second dir", "project create apart",
        "network create net1 ipv4.address=10.98.0.1/24 ipv6.address=none")
    for project in ("default", "apart"):
        run(member, *(f"{line} --project {project}" for line in (
            "profile create first", "storage volume create default data", "storage volume create default data2",
            "init --empty c1 -s default -p first", "storage volume attach default data2 c1 similar /similar",
            "config device add c1 data disk pool=default source=data/part path=/data", "snapshot c1 disks")))
    untouched = member.rest.get("/1.0/instances/c1/snapshots/disks?project=apart")
    run(member, "config device add c1 eth0 nic network=net1", "snapshot c1 all",
        "config device remove c1 eth0 data", "profile remove c1 first", "config set c1 user.mark=described")
    description = HostPath(member.dir) / "storage-pools/default/containers/c1/backup.yaml"
    wait_until(lambda: "described" in description.read_text(), 60, "the description before the renames")

    run(member, "storage volume rename default data orders", "storage volume move default/orders second/sales",
        "network rename net1 net2", "profile rename first renamed",
        "storage volume create default data", "profile create first")
    wait_until(lambda: re.search("sales.*/part", description.read_text()), 60, "the new name in the description")
    run(member, "restore c1 all")
    restored = member.rest.get("/1.0/instances/c1")
    devices = restored["devices"]
    assert restored["profiles"] == ["renamed"], restored
    assert [(devices[name]["pool"], devices[name]["source"]) for name in ("data", "similar")] \
        == [("second", "sales/part"), ("default", "data2")], devices
    assert devices["eth0"]["network"] == "net2", devices
    assert member.rest.get("/1.0/instances/c1/snapshots/disks?project=apart") == untouched


def outcomes(member, snapshot):
    return {one["device"]: (one["name"], one["rolls_back"], one["reason"])
            for one in member.rest.get(f"/1.0/instances/c1/snapshots/{snapshot}")["volumes"]}


def content(member, volume, text=None):
    (directory,), = sql(member, f"SELECT volume FROM storage_volumes WHERE name = '{volume}'")
    file = HostPath(member.dir) / "storage-pools/default/custom" / directory / "rootfs/file"
    if text is not None:
        file.write_text(text)
    return file.read_text()


@test(240)
def restores_take_no_namesake():
    member = HostCluster(1, formed=False)[1]
    network = "network create net1 ipv4.address=none ipv6.address=none"
    run(member, "storage create default dir", network, "profile create extra", "init --empty c1 -s default -p extra",
        "init --empty c2 -s default", "config device add c1 eth0 nic network=net1")
    for volume in ("deleted", "passed", "detached"):
        run(member, f"storage volume create default {volume}", f"storage volume attach default {volume} c1 /{volume}")
        content(member, volume, "before")
    run(member, "snapshot c1 s0", "config device remove c1 eth0 deleted passed detached", "profile remove c1 extra",
        "storage volume delete default deleted", "network delete net1", "profile delete extra",
        "storage volume create default deleted", network, "profile create extra",
        "storage volume attach default passed c2 /passed")
    for volume in ("deleted", "passed", "detached"):
        content(member, volume, "after")

    gone = "it no longer exists, or did not come along with a copy or import"
    assert outcomes(member, "s0") == {"deleted": ("deleted", False, gone),
                                      "passed": ("passed", False, "it belongs to another instance"),
                                      "detached": ("detached", True, "")}
    refusal = member.covey("restore", "c1", "s0", "--disk-volumes=all-exclusive", check=False)
    assert refusal.returncode != 0 and "cannot be rolled back" in refusal.stderr, refusal
    warnings = member.covey("restore", "c1", "s0").stderr
    assert all(text in warnings for text in ("Device deleted is left out", "Device passed is left out",
                                             "Device eth0 is left out", 'profile "extra" no longer exists')), warnings
    restored = member.rest.get("/1.0/instances/c1")
    assert (sorted(restored["devices"]), restored["profiles"]) == (["detached", "root"], []), restored
    assert [content(member, volume) for volume in ("deleted", "passed", "detached")] == ["after", "after", "before"]

    # A device that the user has pointed at the namesake stays. So does the data of a volume that is shared now.
    run(member, "storage volume attach default deleted c1 /deleted", "storage volume attach default detached c2 /d")
    content(member, "detached", "shared")
    warnings = member.covey("restore", "c1", "s0").stderr
    assert "Device deleted stays as it is" in warnings and '"detached" (another instance' in warnings, warnings
    assert [content(member, volume) for volume in ("deleted", "detached")] == ["after", "shared"]

    run(member, "storage volume create default later", "storage volume attach default later c1 /later")
    assert 'are detached, and keep their data: "later".' in member.covey("restore", "c1", "s0").stderr

    # A volume that was shared when the snapshot was taken is attached again.
    run(member, "snapshot c1 s1", "config device remove c1 detached", "restore c1 s1")
    assert "detached" in member.rest.get("/1.0/instances/c1")["devices"]

    # A volume that stays with its member is included only on request.
    run(member, "config set c1 volumes.follow=false", "snapshot c1 s2", "snapshot c1 s3 --disk-volumes=all-exclusive")
    assert [outcomes(member, name)["deleted"][1:] for name in ("s2", "s3")] \
        == [(False, "volumes.follow is false"), (True, "")]


@test(240)
def restore_of_a_copy_keeps_its_volumes():
    """Also where a profile attaches the volume of the original."""
    member = HostCluster(1, formed=False)[1]
    run(member, "storage create default dir", "storage volume create default data", "profile create disks",
        "profile device add disks data disk pool=default source=data path=/data",
        "init --empty original -s default -p disks")
    content(member, "data", "before")
    run(member, "snapshot original s0", "storage volume copy default/data default/twin",
        "copy original c1 -d data,source=twin")
    for volume in ("data", "twin"):
        content(member, volume, "after")
    run(member, "restore c1 s0")
    assert member.rest.get("/1.0/instances/c1")["expanded_devices"]["data"]["source"] == "twin"
    assert [content(member, volume) for volume in ("data", "twin")] == ["after", "before"]
    run(member, "delete c1/s0", "restore original s0")
    assert content(member, "data") == "before"
    assert not member.rest.get("/1.0/storage-pools/default/volumes/custom/twin/snapshots")


@test(120)
def restore_of_volumes_asks_on_a_terminal():
    member = HostCluster(1, formed=False)[1]
    run(member, "storage create default dir", "init --empty c1 -s default", "snapshot c1 bare",
        "storage volume create default data", "storage volume attach default data c1 /data")
    content(member, "data", "before")
    run(member, "snapshot c1 s0")
    content(member, "data", "after")

    def restore(*arguments):
        return Command(member, [program("covey"), "snapshot", "restore", "c1", *arguments], terminal=True)
    restore("s0").expect("Continue?").type("no").ends(1, "volume default/data (disk data): rolls back")
    restore("s0", "--disk-volumes=root").ends(0)
    restore("bare").ends(0)
    assert content(member, "data") == "after"
    restore("s0").expect("Continue?").type("yes").ends(0)
    assert content(member, "data") == "before"
    restore("s0", "--yes").ends(0)


@test(240)
def snapshots_keep_the_volume_of_their_member():
    cluster = HostCluster(2)
    member = cluster[1]
    for number in (1, 2):
        run(member, f"storage volume create default data --target node{number}",
            f"init --empty c{number} --target node{number} -d data,type=disk,pool=default,source=data,path=/data",
            f"snapshot c{number} before")
    run(member, "storage volume rename default data orders --target node2")
    assert [member.rest.get(f"/1.0/instances/{name}/snapshots/before")["devices"]["data"]["source"]
            for name in ("c1", "c2")] == ["data", "orders"]


@test(240, cost="long")
def snapshots_follow_acl_renames():
    cluster = OvnCluster(1)
    cluster.create_uplink()
    cluster.create_network("tenant")
    run(cluster[1], "network acl create acl1", "network acl create acl10", "init --empty c1",
        "config device add c1 eth0 nic network=tenant security.acls=acl10,acl1", "snapshot c1 before",
        "config device remove c1 eth0", "network acl rename acl1 acl2", "restore c1 before")
    assert cluster[1].rest.get("/1.0/instances/c1")["devices"]["eth0"]["security.acls"] == "acl10,acl2"


main()
