"""Instances, volumes and backups that come from real LXD and Incus daemons, and from their migration tools."""
import os
import shutil
import struct
import subprocess
import types
from datetime import datetime

import disks
import harness
from harness import PASSWORD, Cluster, Skip, busybox_image, client_certificate, main, needs_covey, test, wait_until
from machines import allow_emulation
from namespaces import NetworkCluster
from peer_daemons import PeerDaemon

MODES = ("pull", "push", "relay")
NO_ID = 0xFFFFFFFF
ACLS = {"text": "system.posix_acl_access", ".": "system.posix_acl_default"}


def shell(run, instance, script):
    return run("exec", instance, "--", "sh", "-ec", script).stdout.split()


def connect(peer, member):
    """The peer's client gets the remote `covey`."""
    if peer.kind == "lxd":
        peer.client("remote", "add", "covey", member.core_address, "--accept-certificate", "--password", PASSWORD)
        return
    token = member.lxc("config", "trust", "add", "--name", "incus", "--quiet").stdout.split()[-1]
    peer.client("remote", "add", "covey", token)


def acls_of(server, name, directory):
    """Yields the path, attribute and value of ACLs in a running container that name its user 33 and its group 44."""
    root = f"/proc/{server.rest.get(f'/1.0/instances/{name}/state')['pid']}/root"
    etc = os.stat(f"{root}/etc")
    entries = ((1, 7, NO_ID), (2, 4, etc.st_uid + 33), (4, 4, NO_ID), (8, 4, etc.st_gid + 44), (16, 4, NO_ID),
               (32, 0, NO_ID))
    value = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)
    for file, attribute in ACLS.items():
        yield f"{root}/{directory}/{file}", attribute, value


def prepare_source(peer):
    """c1 has run and has three snapshots: from before its first start, while running and while stopped. It has written
    to the volume `data`, whose snapshots are from before and after that."""
    peer.client("init", "busybox", "c1")
    os.mknod(f"{peer.dir}/storage-pools/default/containers/c1/rootfs/root/node", 0o20666, os.makedev(1, 3))
    peer.client("snapshot", *(["create"] if peer.kind == "incus" else []), "c1", "new")
    peer.client("storage", "volume", "create", "default", "data")
    volume = f"{peer.dir}/storage-pools/default/custom/default_data"
    with open(f"{volume}/early", "w", encoding="ascii") as file:
        file.write("early\n")
    peer.rest.post("/1.0/storage-pools/default/volumes/custom/data/snapshots", {"name": "unused"})
    peer.client("storage", "volume", "attach", "default", "data", "c1", "/data")
    peer.client("start", "c1")
    shell(peer.client, "c1",
          "for d in /root /data; do echo one >$d/text; chown 1000:1001 $d/text; mknod $d/gone c 0 0; done")
    for acl in (*acls_of(peer, "c1", "root"), *acls_of(peer, "c1", "data")):
        os.setxattr(*acl)
    peer.rest.post("/1.0/storage-pools/default/volumes/custom/data/snapshots",
                   {"name": "used", "expires_at": "2100-01-02T03:04:05Z"})
    peer.client("storage", "volume", "detach", "default", "data", "c1")
    peer.rest.post("/1.0/instances/c1/snapshots", {"name": "running"})
    shell(peer.client, "c1", "echo two >/root/text")
    peer.client("stop", "-f", "c1")
    peer.rest.post("/1.0/instances/c1/snapshots", {"name": "stopped"})
    with open(f"{volume}/stray", "w", encoding="ascii") as file:  # by the host's root, outside of the id map
        file.write("stray\n")


def check_instance(member, name, text):
    member.lxc("start", name)
    seen = shell(member.lxc, name,
                 "cat /root/text; stat -c %u:%g /root/text /bin; test -c /root/gone; test ! -e /root/node")
    assert seen == [text, "1000:1001", "0:0"], seen
    member.lxc("stop", "-f", name)


def copy_instances(peer, member):
    for mode in MODES:
        name = f"{peer.kind}-{mode}"
        peer.client("copy", "c1", f"covey:{name}", "--mode", mode)
        assert len(member.rest.get(f"/1.0/instances/{name}/snapshots")) == 3
        check_instance(member, name, "two")
    member.lxc("restore", name, "running")
    check_instance(member, name, "one")
    member.lxc("restore", name, "new")
    member.lxc("start", name)
    assert shell(member.lxc, name, "stat -c %u:%g /bin") == ["0:0"]
    member.lxc("delete", "-f", name)

    name = f"{peer.kind}-alone"
    peer.client("copy", "c1", f"covey:{name}", "--instance-only")
    member.lxc("config", "template", "create", name, "new.tpl")
    check_instance(member, name, "two")

    name = f"{peer.kind}-pull"
    peer.client("start", "c1")
    shell(peer.client, "c1", "echo three >/root/text")
    peer.rest.post("/1.0/instances/c1/snapshots", {"name": "later"})
    peer.client("copy", "c1", f"covey:{name}", "--refresh", "--stateless")
    assert len(member.rest.get(f"/1.0/instances/{name}/snapshots")) == 4
    check_instance(member, name, "three")
    peer.client("stop", "-f", "c1")


def copy_with_raw_idmap(peer, member):
    """LXD lists the range of such a line twice, each time for users and groups."""
    peer.client("launch", "busybox", "raw", "-c", "security.idmap.isolated=true", "-c", "raw.idmap=both 1900000 2000")
    shell(peer.client, "raw", "touch /root/file; chown 2000:2000 /root/file")
    peer.rest.post("/1.0/instances/raw/snapshots", {"name": "s0"})
    peer.client("stop", "-f", "raw")
    peer.client("copy", "raw", "covey:raw")
    member.lxc("start", "raw")
    assert shell(member.lxc, "raw", "stat -c %u:%g /bin /root/file") == ["0:0", "2000:2000"]
    member.lxc("stop", "-f", "raw")


def check_expiry(server, volume):
    snapshot = server.rest.get(f"/1.0/storage-pools/default/volumes/custom/{volume}/snapshots/used")
    assert datetime.fromisoformat(snapshot["expires_at"]) == datetime.fromisoformat("2100-01-02T03:04:05Z"), snapshot


def copy_volumes(peer, member):
    reader = f"{peer.kind}-alone"
    for mode in MODES:
        peer.client("storage", "volume", "copy", "default/data", f"covey:default/{peer.kind}-{mode}", "--mode", mode)
        member.lxc("storage", "volume", "attach", "default", f"{peer.kind}-{mode}", reader, f"/{mode}")
    peer.client("storage", "volume", "copy", "default/data", f"covey:default/{peer.kind}-pull", "--refresh")
    check_expiry(member, f"{peer.kind}-pull")
    member.lxc("storage", "volume", "restore", "default", f"{peer.kind}-push", "used")
    member.lxc("storage", "volume", "restore", "default", f"{peer.kind}-relay", "unused")
    member.lxc("start", reader)
    seen = shell(member.lxc, reader, "stat -c %u:%g /pull /pull/stray /pull/text /push/text /relay /relay/early;"
                 "test -c /pull/gone; touch /pull/x /push/x /relay/x")
    assert seen == ["0:0", "0:0", "1000:1001", "1000:1001", "0:0", "0:0"], seen
    member.lxc("stop", "-f", reader)


def check_acls(member, name, directory):
    for path, attribute, value in acls_of(member, name, directory):
        assert attribute in os.listxattr(path) and os.getxattr(path, attribute) == value, path


def check_imported(member, name):
    member.lxc("start", name)
    check_acls(member, name, "root")
    check_acls(member, name, "data")
    assert shell(member.lxc, name, "stat -c %u:%g /data/stray /data/text") == ["0:0", "1000:1001"]
    member.lxc("stop", "-f", name)


def import_backup(peer, member):
    backup = os.path.join(harness.CURRENT.dir, f"{peer.kind}.tar.gz")
    name = f"{peer.kind}-imported"
    peer.client("export", "c1", backup)
    member.lxc("import", backup, name)
    peer.client("storage", "volume", "export", "default", "data", backup)
    member.lxc("storage", "volume", "import", "default", backup, name)
    member.lxc("storage", "volume", "attach", "default", name, name, "/data")
    check_instance(member, name, "three")
    check_imported(member, name)
    member.lxc("restore", name, "running")
    check_instance(member, name, "one")
    member.lxc("storage", "volume", "attach", "default", name, name, "/data")
    check_imported(member, name)


def launch_published_image(peer, member):
    name = f"{peer.kind}-published"
    image = os.path.join(harness.CURRENT.dir, name)
    peer.client("publish", "c1", "--alias", name)
    peer.client("image", "export", name, image)
    member.lxc("image", "import", f"{image}.tar.gz", "--alias", name)
    member.lxc("launch", name, name)
    check_acls(member, name, "root")
    assert shell(member.lxc, name, "stat -c %u:%g /root/text /bin") == ["1000:1001", "0:0"]
    member.lxc("stop", "-f", name)


def copy_back(peer, member):
    """The peer accepts covey's copies and backups."""
    backup = os.path.join(harness.CURRENT.dir, f"for-{peer.kind}.tar.gz")
    member.lxc("export", f"{peer.kind}-push", backup)
    peer.client("import", backup, "back")
    peer.client("storage", "volume", "copy", f"covey:default/{peer.kind}-pull", "default/back")
    check_expiry(peer, "back")
    peer.client("storage", "volume", "attach", "default", "back", "back", "/data")
    peer.client("start", "back")
    assert shell(peer.client, "back", "stat -c %u:%g /root/text /data/text") == ["1000:1001", "1000:1001"]
    peer.client("stop", "-f", "back")


def copy_back_with_volume(peer, member):
    """The peer ignores the volume in a backup, and gets no copy that would start on its own volume of that name."""
    backup = os.path.join(harness.CURRENT.dir, "with-volume.tar.gz")
    member.lxc("storage", "volume", "create", "default", "ledger")
    member.lxc("storage", "volume", "attach", "default", "ledger", f"{peer.kind}-push", "/ledger")
    member.lxc("export", f"{peer.kind}-push", backup)
    peer.client("storage", "volume", "create", "default", "ledger")
    peer.client("import", backup, "with-volume")
    peer.client("start", "with-volume")
    assert shell(peer.client, "with-volume", "ls /ledger; cat /root/text") == ["two"]
    peer.client("delete", "-f", "with-volume")
    result = peer.client("copy", f"covey:{peer.kind}-push", "stale", check=False)
    assert result.returncode != 0 and "own volumes" in result.stderr, result
    member.lxc("storage", "volume", "detach", "default", "ledger", f"{peer.kind}-push")


def converse(peer, tool, answers):
    """Runs an interactive tool, which drops input that comes before its question; returns its output."""
    said, answered = "", 0
    with subprocess.Popen([*peer.launcher, "timeout", "90", tool], env=peer.environment, bufsize=0,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        while chunk := process.stdout.read(4096):
            said += chunk.decode(errors="replace")
            for question in [question for question in answers if question in said[answered:]]:
                process.stdin.write(f"{answers.pop(question)}\n".encode())
                answered = len(said)
    return said


def run_migration_tool(peer, member):
    """lxd-migrate or incus-migrate sends a directory, which has device nodes as a real host's root does."""
    root = os.path.join(harness.CURRENT.dir, "host")
    os.mkdir(root)
    subprocess.run(["tar", "-C", root, "-xf", busybox_image(), "rootfs"], check=True)
    os.mknod(f"{root}/rootfs/root/node", 0o20666, os.makedev(1, 3))
    certificate = client_certificate("migrate")
    member.lxc("config", "trust", "add", f"{certificate}.crt")
    said = converse(peer, f"{peer.kind}-migrate", {
        "is the target": "no", "server URL": f"https://{member.core_address}", "ok (y/n)": "y",
        "authentication mechanism above": "2", "certificate path": f"{certificate}.crt",
        "keyfile path": f"{certificate}.key", "virtual-machine (2)": "1", "Name of the new": "migrated",
        "path to a root": f"{root}/rootfs", "additional filesystem mounts": "no",
        "one of the options above": "1"})
    assert "successfully created" in said, said
    member.lxc("start", "migrated")
    member.lxc("snapshot", "migrated")
    assert shell(member.lxc, "migrated", "stat -c %u:%g /bin; test ! -e /root/node") == ["0:0"]


@test(300, cost="long", needs="machine")
def machine_from_vmdk():
    """incus-migrate converts a VMDK file, and sends the raw disk. It sends a VHDX file as it is, which is refused."""
    needs_covey("the tool is that of Incus")
    member, raw = Cluster(1)[1], os.path.join(harness.CURRENT.dir, "disk")
    allow_emulation(member)
    with open(raw, "wb") as disk:
        disk.truncate(64 * disks.MIB)
    digest = disks.scribble(raw)
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "vmdk", raw, f"{raw}.vmdk"], check=True)
    local = types.SimpleNamespace(launcher=(), environment=member.environment() | {"INCUS_DIR": member.dir})

    def migrate(path):
        return converse(local, "incus-migrate", {
            "is the target": "yes", "virtual-machine (2)": "2", "Name of the new": "v1", "image file": path,
            "UEFI booting": "no", "one of the options above": "1"})
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "vhdx", raw, f"{raw}.vhdx"], check=True)
    said = migrate(f"{raw}.vhdx")
    assert "is not raw, but a VHDX disk" in said and "successfully created" not in said, said
    wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), 30, "the end of the refused migration")
    said = migrate(f"{raw}.vmdk")
    assert "successfully created" in said, said
    stored = disks.root_of(member, "v1") / "root.img"
    assert disks.digest(stored) == digest and disks.used_bytes(stored) < 8 * disks.MIB


def move_in(kind):
    needs_covey("the other server is the peer")
    if not shutil.which(f"{kind}-migrate"):
        raise Skip(f"{kind}-migrate is not installed")
    member = NetworkCluster(1)[1]
    peer = PeerDaemon(kind, beside=member).start().listen().import_image()
    connect(peer, member)
    prepare_source(peer)
    copy_instances(peer, member)
    copy_with_raw_idmap(peer, member)
    copy_volumes(peer, member)
    import_backup(peer, member)
    launch_published_image(peer, member)
    copy_back(peer, member)
    copy_back_with_volume(peer, member)
    run_migration_tool(peer, member)


@test(600, cost="costly")
def copies_from_lxd():
    move_in("lxd")


@test(600, cost="slow")
def copies_from_incus():
    move_in("incus")


main()
