"""A limit or a security setting that would have no effect is refused, and the doctor names the stored sizes that have
none. The test host's file system has no project quotas."""
import os
import struct

from harness import Cluster, Member, certificate_body, client_certificate, main, needs_covey, refused, test
from moving import create_pool
from replicated import fails

VOLUMES = "/1.0/storage-pools/default/volumes/custom"
IGNORED = 'Storage pool "default" cannot enforce'
SIZED_ROOT = {"root": {"type": "disk", "path": "/", "pool": "default", "size": "50MiB"}}
EMPTY = {"type": "none"}


def refuses(member: Member, text: str, *commands: str) -> None:
    for command in commands:
        fails(member, text, *command.split())


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def report(member: Member) -> str:
    member.covey("doctor", check=False)
    return " ".join(one["description"] for one in member.rest.get("/1.0/cluster/problems")
                    if one["check"] == "size-ignored")


def check_stored_sizes(member: Member) -> None:
    """An administrator's REST request succeeds as in LXD. Its sizes then block nothing."""
    member.rest.post("/1.0/instances", {"name": "old", "source": EMPTY, "devices": SIZED_ROOT})
    member.rest.post(VOLUMES, {"name": "old", "config": {"size": "20MiB"}})
    assert "container old, volume old." in report(member), report(member)
    exported = os.path.join(member.test.dir, "old.tar.gz")
    run(member, "config set old user.a=b", "copy old twin", "storage volume set default old user.a=b",
        "storage volume copy default/old default/twin", f"export old {exported}", f"import {exported} back",
        "delete twin back", "storage volume delete default twin")
    refuses(member, "would have no effect", "project set default limits.disk.pool.default=1GiB")
    run(member, "move old --storage fast", "storage volume unset default old size")
    assert report(member) == ""


def check_tenant(member: Member) -> None:
    run(member, "project create shop -c limits.disk=1GiB")
    key = client_certificate("tenant")
    member.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                           "restricted": True, "projects": ["shop"]})
    tenant = member.tls(cert=key)
    refused(400, IGNORED, tenant.post, f"{VOLUMES}?project=shop", {"name": "v", "config": {"size": "20MiB"}})
    refused(400, IGNORED, tenant.post, "/1.0/instances?project=shop",
            {"name": "c", "source": EMPTY, "devices": SIZED_ROOT})


@test(300)
def size_without_effect_is_refused() -> None:
    needs_covey("LXD accepts such sizes")
    cluster = Cluster(2)
    member = cluster[2]
    cluster.import_image()
    refuses(member, "the driver btrfs", "storage volume create default v size=20MiB")
    for one in cluster:
        run(member, f"storage create plain dir size=1GiB --target {one.name}")
    refuses(member, "a size only with dir.filesystem=xfs", "storage create plain dir")
    run(member, "storage delete plain")
    create_pool(cluster, "fast", "btrfs")
    for one in cluster:
        run(member, f"network create lan --type macvlan parent=lo --target {one.name}")
    run(member, "network create lan --type macvlan")
    refuses(member, 'set up the project without a disk quota, or use the pool "fast"',
            "project setup team -c limits.disk=1GiB --network lan")
    run(member, "init --empty free --target node1", "storage volume create default free",
        "init --empty sized -s fast -d root,size=50MiB", "storage volume create fast sized size=20MiB",
        "storage volume create default disk --type block size=8MiB")
    refuses(member, 'use the pool "fast"', "init --empty new -d root,size=50MiB",
            "config device override free root size=50MiB", "profile device set default root size=50MiB",
            "copy sized new -s default", "move sized --storage default", "storage volume set default free size=20MiB",
            "storage volume copy fast/sized default/new", "storage volume move fast/sized default/new")
    run(member, "storage set default volume.size=50MiB")
    refuses(member, IGNORED, "init --empty new", "storage volume create default new",
            'rpc Instances/LaunchInstance {"name":"new","image":"busybox"}')
    assert "container free." in report(member), report(member)
    run(member, "storage unset default volume.size")
    assert report(member) == ""
    run(member, "delete free sized", "storage volume delete default free")
    check_stored_sizes(member)
    check_tenant(member)


@test(120)
def setting_without_effect_is_refused() -> None:
    needs_covey("LXD accepts most of these")
    member = Cluster(1)[1]
    run(member, "init --empty c1 -c security.privileged=true", "storage volume create default v",
        "network create direct --type macvlan parent=lo", "profile set default security.secureboot=false")
    refuses(member, "only virtual machines", "config set c1 security.secureboot=true",
            "init --empty c2 -c limits.memory.hugepages=true")
    refuses(member, "has no UID/GID map", "config set c1 security.idmap.isolated=true")
    refuses(member, "would have no effect", "storage set default rsync.bwlimit=1MB",
            "storage create other dir rsync.bwlimit=1MB", "storage create other zfs volume.zfs.use_refquota=false",
            "storage volume set default v initial.mode=0700")
    for option in "security.mac_filtering", "security.port_isolation", "limits.max":
        nic = {"type": "nic", "network": "direct", option: "10Mbit" if option == "limits.max" else "true"}
        refused(400, f'"{option}" cannot be used with nictype "macvlan"', member.rest.patch, "/1.0/instances/c1",
                {"devices": {"eth1": nic}})
    run(member, "config device add c1 eth1 nic network=direct security.mac_filtering=false",
        "config set vm.emulation=true", "init --empty --vm v1 -d root,size=16MiB")
    refuses(member, "no effect on a directory",
            "config device add v1 share disk pool=default source=v path=/v limits.write=1MB")


@test(120)
def flags_are_not_ignored() -> None:
    needs_covey("LXD ignores these")
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    member.covey("launch", "busybox", "c1")
    for client in member.covey, member.lxc:
        result = client("exec", "c1", "--cwd", "/absent", "--", "touch", "ran", check=False)
        assert result.returncode != 0 and "Cannot enter the working directory" in result.stderr, result
    member.covey("exec", "c1", "--env", "HOME=/absent", "--", "test", "!", "-e", "/ran")

    member.covey("file", "push", "-", "c1/secret", "--mode", "0644", stdin="public")
    member.covey("file", "push", "-", "c1/secret", "--mode", "0600", "--uid", "7", stdin="secret")
    member.covey("file", "push", "-", "c1/secret", stdin="again")
    assert member.covey("exec", "c1", "--", "stat", "-c", "%u %a", "/secret").stdout == "7 600\n"

    # user::rw-, user:root:rw-, group::---, mask::rw-, other::---; without the ACL, the group could write.
    path = f"/proc/{member.rest.get('/1.0/instances/c1/state')['pid']}/root"
    entries = (1, 6, 0), (2, 6, os.stat(path).st_uid), (4, 0, 0), (16, 6, 0), (32, 0, 0)
    os.setxattr(f"{path}/secret", "system.posix_acl_access",
                struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries))
    fails(member, "cannot store the ACL", "export", "c1", os.path.join(member.test.dir, "c1.squashfs"),
          "--compression", "squashfs")

    publish = ("publish", "c1", "--compression", "squashfs")
    member.covey("exec", "c1", "--", "mkdir", "-p", "/var/log/journal")
    member.covey("snapshot", "c1", "outside")
    member.covey("exec", "c1", "--", "mv", "/secret", "/var/log/journal")
    member.covey("stop", "c1", "--force")
    fails(member, "cannot store the ACL", "publish", "c1/outside", *publish[2:])
    member.covey(*publish)


main()
