"""File metadata survives every kind of transfer.

Capabilities, ACLs, extended attributes, links and holes, through copies, refreshes, moves, snapshots, backups and
images."""
import os
import struct
import subprocess

from harness import PASSWORD, Cluster, main, needs_covey, test, volumes_in, wait_until

NOBODY = 0xFFFFFFFF  # an ACL entry without an ID
LIST_ENTRIES = ((1, 7, NOBODY), (2, 6, 1005), (4, 5, NOBODY), (16, 7, NOBODY), (32, 5, NOBODY))
CAPABILITY_REVISION_3 = 0x03000000
HOLE_BYTES = 64 << 20


def root_of(cluster, name, server=None):
    """The root that remains on the member after a refresh has deleted the old one."""
    instance = (server or cluster[1]).rest.get(f"/1.0/instances/{name}")
    member = server or next(one for one in cluster if one.name == instance["location"])
    folder = f"{member.dir}/storage-pools/default/containers"

    def only_one():
        found = []
        for volume in volumes_in(folder):
            with open(f"{folder}/{volume}/instance.uuid", encoding="ascii") as file:
                if file.read().strip() == instance["config"]["volatile.uuid"]:
                    found.append(f"{folder}/{volume}/rootfs")
        return found[0] if len(found) == 1 else None
    return wait_until(only_one, 30, f"one root of {name}")


def access_list(owner):
    return struct.pack("<I", 2) + b"".join(
        struct.pack("<HHI", tag, allowed, who if who == NOBODY else who + owner) for tag, allowed, who in LIST_ENTRIES)


def equip(root):
    """Creates the files in a container's /root, as its root user could."""
    owner = os.stat(f"{root}/etc").st_uid
    tool, folder = f"{root}/root/tool", f"{root}/root/folder"
    os.mkdir(folder)
    with open(tool, "wb") as file:
        file.write(b"content")
    for path in (tool, folder):
        os.chown(path, owner + 5, owner + 6)
    os.chmod(tool, 0o2755)
    capability = struct.pack("<IIIIII", CAPABILITY_REVISION_3 | 1, 1 << 10, 0, 0, 0, owner)
    os.setxattr(tool, "security.capability", capability)
    os.setxattr(tool, "user.mark", b"with\0zero")
    os.setxattr(tool, "user.café 100%25=", b"")  # tar encodes this name
    os.setxattr(tool, "system.posix_acl_access", access_list(owner))
    os.setxattr(folder, "system.posix_acl_default", access_list(owner))
    os.link(tool, f"{root}/root/twin")
    with open(f"{root}/root/holes", "wb") as file:
        file.truncate(HOLE_BYTES)
        os.chown(file.fileno(), owner, owner)


def described(root):
    """Everything that a process inside could see of them."""
    owner = os.stat(f"{root}/etc").st_uid
    found = {}
    for name in sorted(os.listdir(f"{root}/root")):
        path = f"{root}/root/{name}"
        info = os.lstat(path)
        attributes = {key: os.getxattr(path, key) for key in os.listxattr(path)}
        if "security.capability" in attributes:
            assert struct.unpack("<6I", attributes["security.capability"])[5] == owner, (path, attributes)
            attributes["security.capability"] = attributes["security.capability"][:20]
        for key in ("system.posix_acl_access", "system.posix_acl_default"):
            if key in attributes:
                assert attributes[key] == access_list(owner), (path, key, attributes[key])
        found[name] = (info.st_mode, info.st_uid - owner, info.st_gid - owner, info.st_nlink, info.st_mtime_ns // 10**9,
                       info.st_blocks * 512 < HOLE_BYTES, sorted(attributes.items()))
    return found


def check_trusted(cluster):
    """A privileged container keeps the attributes that only the host's root can set. Others lose them."""
    lxc, wanted = cluster[1].lxc, [("security.NTACL", b"samba"), ("trusted.overlay.opaque", b"y")]

    def marks(name, server=None):
        folder = f"{root_of(cluster, name, server)}/root"
        return [(key, os.getxattr(folder, key)) for key in sorted(os.listxattr(folder))]

    lxc("init", "busybox", "p1", "--target", "node2", "-c", "security.privileged=true")
    lxc("copy", "p1", "refreshed", "--target", "node1")
    for mark in wanted:
        os.setxattr(f"{root_of(cluster, 'p1')}/root", *mark)
    lxc("copy", "p1", "refreshed", "--refresh")
    assert marks("refreshed") == wanted
    lxc("publish", "p1", "--alias", "marked")
    lxc("init", "marked", "privileged", "-c", "security.privileged=true")
    lxc("init", "marked", "unprivileged")
    assert (marks("privileged"), marks("unprivileged")) == (wanted, [])
    other = cluster.add().bootstrap()
    for name, server in (("here", cluster[1]), ("there", other)):
        lxc("remote", "add", name, server.core_address, "--accept-certificate", "--password", PASSWORD)
    lxc("copy", "here:p1", "there:privileged")
    assert marks("privileged", other) == wanted
    cluster[1].covey("remote", "add", "there", other.core_address, "--accept-certificate", "--password", PASSWORD)
    os.setxattr(f"{root_of(cluster, 'unprivileged')}/root", *wanted[0])
    for command in ("copy p1 there:lossy -c security.privileged=false", "move unprivileged there:lossy"):
        result = cluster[1].covey(*command.split(), check=False)
        assert result.returncode != 0 and "security.NTACL" in result.stderr and '"export"' in result.stderr, result
    assert marks("unprivileged") == wanted[:1]
    os.removexattr(f"{root_of(cluster, 'unprivileged')}/root", wanted[0][0])
    cluster[1].covey("copy", "unprivileged", "there:plain")
    stale = f"{root_of(cluster, 'plain', other)}/root/stale"
    os.mknod(stale)
    os.chown(stale, owner := os.stat(os.path.dirname(stale)).st_uid, owner)
    subprocess.run(["chattr", "+i", stale], check=True)
    cluster[1].covey("copy", "unprivileged", "there:plain", "--refresh")
    assert not os.path.exists(f"{root_of(cluster, 'plain', other)}/root/stale")


@test(240, cost="costly")
def attributes_stay():
    needs_covey("LXD's images and refreshed copies lose some of them")
    cluster = Cluster(2)
    cluster.import_image()
    lxc = cluster[1].lxc
    lxc("launch", "busybox", "c1", "--target", "node2")
    equip(root_of(cluster, "c1"))
    wanted = described(root_of(cluster, "c1"))
    assert len(wanted["tool"][-1]) == 4 and wanted["holes"][5], wanted

    def same(name):
        found = described(root_of(cluster, name))
        assert found == wanted, "\n".join(f"{name}: {found.get(key)}, not {one}" for key, one in wanted.items())

    lxc("snapshot", "c1", "s0")
    for target in ("node1", "node2"):
        name = f"copy-{target}"
        lxc("copy", "c1", name, "--target", target)
        same(name)
        lxc("copy", "c1", name, "--refresh")  # nothing has changed
        same(name)
    lxc("copy", "c1/s0", "of-snapshot", "--target", "node1")
    same("of-snapshot")
    lxc("move", "of-snapshot", "--target", "node2")
    same("of-snapshot")
    lxc("restore", "c1", "s0")
    same("c1")
    backup = f"{cluster[1].test.dir}/backup.tar.gz"
    lxc("export", "c1", backup)
    lxc("import", backup, "of-backup")
    same("of-backup")
    lxc("publish", "c1/s0", "--alias", "published")
    lxc("init", "published", "of-image", "--target", "node1")
    same("of-image")
    check_trusted(cluster)


main()
