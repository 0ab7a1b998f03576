"""Backups, images and copies of unusual volumes and file systems, and their formats."""
import concurrent.futures
import contextlib
import glob
import gzip
import io
import itertools
import json
import os
import subprocess
import tarfile
import threading

import harness
from harness import PASSWORD, Cluster, main, needs_covey, refused, test, wait_until

BINARY = {"Content-Type": "application/octet-stream"}
VOLUMES = "/1.0/storage-pools/default/volumes/custom"
MIB = 1 << 20


def scratch(name):
    return os.path.join(harness.CURRENT.dir, name)


def start_server():
    """One member that is its own remote, `self`."""
    needs_covey("it looks into covey's volumes")
    cluster = Cluster(1)
    cluster.import_image()
    cluster[1].lxc("remote", "add", "self", cluster[1].core_address, "--accept-certificate", "--password", PASSWORD)
    return cluster


def root_of(member, name, pool="default"):
    return f"{member.dir}/storage-pools/{pool}/containers/{name}/rootfs"


def volume_of(member, name, pool="default"):
    path = f"{member.dir}/storage-pools/{pool}/custom/default_{name}"
    return f"{path}/rootfs" if os.path.isdir(f"{path}/rootfs") else path


def write(path, data, like):
    """A file that belongs to the owner of the directory `like`."""
    with open(path, "wb") as file:
        file.write(data)
        os.fchown(file.fileno(), os.stat(like).st_uid, os.stat(like).st_gid)


def read(path):
    with open(path, "rb") as file:
        return file.read()


# --- what is kept ---


def whiteouts(member, other):
    """overlayfs whiteouts are kept. Other device nodes are dropped for an unprivileged container, without an error."""
    member.lxc("storage", "volume", "create", "default", "layers")
    member.lxc("launch", "busybox", "c1")
    member.lxc("storage", "volume", "attach", "default", "layers", "c1", "/data")
    member.lxc("exec", "c1", "--", "sh", "-ec",
               "mknod /root/gone c 0 0; mknod /data/gone c 0 0; echo x >/data/instance.x")
    member.lxc("storage", "volume", "detach", "default", "layers", "c1")
    member.lxc("stop", "-f", "c1")
    root = root_of(member, "c1")
    os.mknod(f"{root}/root/node", 0o20666, os.makedev(1, 3))
    os.chown(f"{root}/root/node", os.stat(root).st_uid, os.stat(root).st_gid)
    member.lxc("export", "c1", scratch("c1.tar.gz"))
    member.lxc("import", scratch("c1.tar.gz"), "imported")
    member.lxc("publish", "c1", "--alias", "published")
    member.lxc("init", "published", "unpacked")
    member.lxc("copy", "c1", "self:sent")
    member.lxc("copy", "c1", "copied")
    member.lxc("init", "busybox", "refreshed")
    member.covey("copy", "c1", "refreshed", "--refresh", "--replace")
    for name in ("imported", "unpacked", "sent", "copied", "refreshed"):
        found = os.listdir(f"{root_of(member, name)}/root")
        assert "gone" in found and "node" not in found, (name, found)
    member.lxc("storage", "volume", "export", "default", "layers", scratch("layers.tar.gz"))
    member.lxc("storage", "volume", "import", "default", scratch("layers.tar.gz"), "imported")
    member.lxc("storage", "volume", "copy", "default/layers", "other:default/sent")
    for server, name in ((member, "imported"), (other, "sent")):
        assert sorted(os.listdir(volume_of(server, name))) == ["gone", "instance.x"], name


@contextlib.contextmanager
def files_come_and_go(directory):
    """Each file exists only briefly, so most files that a reader has listed are deleted before it opens them."""
    done = threading.Event()

    def churn():
        for number in itertools.count():
            write(f"{directory}/new-{number}", b"x", directory)
            os.mkdir(f"{directory}/directory-{number}")
            if number >= 5:
                os.unlink(f"{directory}/new-{number - 5}")
                os.rmdir(f"{directory}/directory-{number - 5}")
            if done.wait(0.002):
                return
    thread = threading.Thread(target=churn)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def copy_while_files_vanish(member, other, directory):
    """rsync lists a directory and then sends its files in name order. The last file is deleted in between."""
    write(f"{directory}/a-first", b"x", directory)
    write(f"{directory}/y-large", os.urandom(32 * MIB), directory)
    write(f"{directory}/z-last", b"x", directory)
    arriving = f"{other.dir}/storage-pools/default/custom/.tmp-*/rootfs/a-first"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        copy = pool.submit(member.lxc, "storage", "volume", "copy", "default/busy", "other:default/busy-sent",
                           "--volume-only")
        wait_until(lambda: glob.glob(arriving) or copy.done(), 120, "the first file to arrive", every=0.002)
        os.unlink(f"{directory}/z-last")
        copy.result()


def busy_volume(member, other):
    member.lxc("storage", "volume", "create", "default", "busy")
    directory = volume_of(member, "busy")
    lasting = {f"old-{number}" for number in range(1500)}
    for name in lasting:
        write(f"{directory}/{name}", name.encode(), directory)
    with files_come_and_go(directory):
        member.lxc("storage", "volume", "snapshot", "default", "busy", "s0")
        member.lxc("storage", "volume", "export", "default", "busy", scratch("busy.tar.gz"), "--volume-only")
    copy_while_files_vanish(member, other, directory)
    member.lxc("storage", "volume", "import", "default", scratch("busy.tar.gz"), "busy-imported")
    member.lxc("storage", "volume", "restore", "default", "busy", "s0")
    for server, name in ((member, "busy"), (member, "busy-imported"), (other, "busy-sent")):
        assert lasting <= set(os.listdir(volume_of(server, name))), name


def btrfs_properties(member):
    member.lxc("storage", "create", "fast", "btrfs", "size=512MiB")
    member.lxc("init", "busybox", "packed", "-s", "fast")
    root = root_of(member, "packed", "fast")
    write(f"{root}/root/file", b"text", root)
    os.setxattr(f"{root}/root/file", "btrfs.compression", b"zstd")
    os.setxattr(f"{root}/root/file", "user.kept", b"yes")
    member.lxc("export", "packed", scratch("packed.tar.gz"))
    member.lxc("import", scratch("packed.tar.gz"), "from-backup", "-s", "default")
    member.lxc("copy", "packed", "from-pool", "-s", "default")
    member.lxc("copy", "packed", "self:from-server", "-s", "default")
    for name in ("from-backup", "from-pool", "from-server"):
        assert os.listxattr(f"{root_of(member, name)}/root/file") == ["user.kept"], name
    member.lxc("import", scratch("packed.tar.gz"), "back", "-s", "fast")
    assert os.getxattr(f"{root_of(member, 'back', 'fast')}/root/file", "btrfs.compression") == b"zstd"
    member.lxc("delete", "packed", "back")
    member.lxc("storage", "delete", "fast")


def without_idmapped_mounts(member, other):
    """ramfs has none, like ZFS before 2.2."""
    disk = scratch("ramfs")
    os.mkdir(disk)
    subprocess.run(["mount", "-t", "ramfs", "none", disk], check=True)
    member.lxc("storage", "create", "plain", "dir", f"source={disk}")
    member.lxc("storage", "volume", "create", "plain", "first")
    directory = volume_of(member, "first", "plain")
    owner = os.stat(directory).st_uid + 1000
    write(f"{directory}/file", b"text", directory)
    os.chown(f"{directory}/file", owner, -1)
    member.lxc("storage", "volume", "copy", "plain/first", "other:default/passing")
    member.lxc("storage", "volume", "copy", "other:default/passing", "plain/second", "--mode", "relay")
    assert os.stat(f"{volume_of(other, 'passing')}/file").st_uid == owner
    assert os.stat(f"{volume_of(member, 'second', 'plain')}/file").st_uid == owner
    subprocess.run(["umount", "--lazy", disk], check=True)


@test(300, cost="long")
def archives_keep_files():
    cluster = start_server()
    member = cluster[1]
    other = cluster.add().bootstrap()  # a cluster copies its own volumes without rsync, whatever remote names it
    member.lxc("remote", "add", "other", other.core_address, "--accept-certificate", "--password", PASSWORD)
    whiteouts(member, other)
    busy_volume(member, other)
    btrfs_properties(member)
    without_idmapped_mounts(member, other)


# --- formats ---


def import_bytes(member, data, name):
    return member.rest.call("POST", "/1.0/instances", data, headers={**BINARY, "X-LXD-name": name})


def repack(path, edits, order=list):
    """The backup with other content in some files: `edits` maps a name to a function of its bytes."""
    out = io.BytesIO()
    with tarfile.open(path) as source, tarfile.open(fileobj=out, mode="w") as target:
        for entry in order(source.getmembers()):
            data = source.extractfile(entry).read() if entry.isreg() else b""
            data = edits.get(entry.name, bytes)(data)
            entry.size = len(data)
            target.addfile(entry, io.BytesIO(data))
    return out.getvalue()


def edited_backups(member):
    member.lxc("init", "busybox", "edit", "-c", "user.note=before")
    for name in ("s0", "s1", "s2"):
        member.lxc("file", "push", "-", "edit/root/text", stdin=name)
        member.lxc("snapshot", "edit", name)
    backup = scratch("edit.tar")
    member.lxc("export", "edit", backup, "--compression", "none", "--optimized-storage")  # falls back on a dir pool

    def edit(data):
        return data.replace(b"before", b"after")

    def snapshots_mixed(entries):
        return sorted(entries, key=lambda entry: (entry.name.count("/"), entry.name))
    import_bytes(member, repack(backup, {"backup/index.yaml": edit}), "index-edited")
    import_bytes(member, repack(backup, {"backup/container/backup.yaml": edit}, snapshots_mixed), "config-edited")
    for name in ("index-edited", "config-edited"):
        assert member.rest.get(f"/1.0/instances/{name}")["config"]["user.note"] == "after", name
        for snapshot in ("s0", "s2"):
            member.lxc("restore", name, snapshot)
            assert read(f"{root_of(member, name)}/root/text") == snapshot.encode()
    without_s1 = repack(backup, {}, lambda entries: [entry for entry in entries if "snapshots/s1" not in entry.name])
    refused(400, 'lacks snapshot "s1"', import_bytes, member, without_s1, "incomplete")
    return backup


def metadata_version_2(member, backup):
    """The default of LXD 6.4 and later."""
    snapshots = [{"name": name, "architecture": "x86_64", "profiles": ["default"]} for name in ("s0", "s1", "s2")]
    config = {"version": 2, "snapshots": snapshots, "pools": [{"name": "default", "driver": "dir"}],
              "instance": {"name": "edit", "architecture": "x86_64", "profiles": ["default"],
                           "config": {"user.note": "new"}},
              "volumes": [{"name": "attached", "type": "custom", "config": {"user.volume": "other"}},
                          {"name": "edit", "type": "container", "config": {"user.volume": "root"},
                           "snapshots": [{"name": "s0"}]}]}

    def converted():
        index = {"name": "edit", "pool": "default", "type": "container", "snapshots": ["s0", "s1", "s2"],
                 "config": config}
        return repack(backup, {"backup/index.yaml": lambda _: json.dumps(index).encode(),
                               "backup/container/backup.yaml": lambda _: json.dumps(config).encode()})
    import_bytes(member, converted(), "version2")
    assert member.rest.get("/1.0/instances/version2")["config"]["user.note"] == "new"
    assert len(member.rest.get("/1.0/instances/version2/snapshots")) == 3
    assert member.rest.get("/1.0/storage-pools/default/volumes/container/version2")["config"]["user.volume"] == "root"
    config["version"] = 3
    refused(400, "format version 3", import_bytes, member, converted(), "version3")


def bytes_read(member):
    """The number of bytes that the daemon and its finished helpers have read."""
    with open(f"/proc/{member.process.pid}/io", encoding="ascii") as file:
        return int(file.readline().split()[1])


def many_snapshots(member):
    """The file is read a few times, not once for each snapshot."""
    member.lxc("storage", "volume", "create", "default", "many")
    directory = volume_of(member, "many")
    for number in range(24):
        write(f"{directory}/file", bytes([number]) + os.urandom(MIB // 2), directory)
        member.rest.post(f"{VOLUMES}/many/snapshots", {"name": f"s{number}"})
    backup = scratch("many.tar.zst")
    member.lxc("storage", "volume", "export", "default", "many", backup, "--compression", "zstd -1",
               "--optimized-storage")
    before = bytes_read(member)
    member.lxc("storage", "volume", "import", "default", backup, "again")
    passes = (bytes_read(member) - before) / os.path.getsize(backup)
    assert passes < 12, passes
    member.lxc("storage", "volume", "restore", "default", "again", "s13")
    assert read(f"{volume_of(member, 'again')}/file")[0] == 13


def compressions(member):
    for setting in ("rar", "gzip --long", "zstd -o /tmp/x", "xz -T", "xz -99"):
        for path in ("/1.0", "/1.0/projects/default"):
            refused(400, "ompression", member.rest.patch, path, {"config": {"backups.compression_algorithm": setting}})
    magics = {"zstd -3 --long": b"\x28\xb5", "xz -0e -T 2": b"\xfd7", "pigz -p 2 -1": b"\x1f\x8b", "lz4": b"\x04\x22",
              "squashfs": b"hs"}
    for number, (setting, magic) in enumerate(magics.items()):
        member.rest.patch("/1.0", {"config": {"backups.compression_algorithm": setting}})
        member.lxc("export", "edit", scratch("compressed"), *([] if setting == "squashfs" else ["--instance-only"]))
        assert read(scratch("compressed")).startswith(magic), setting
        import_bytes(member, read(scratch("compressed")), f"compressed{number}")
    member.lxc("restore", "compressed4", "s1")
    member.lxc("publish", "compressed4", "--alias", "squashed", "--compression", "squashfs")
    member.lxc("launch", "squashed", "unsquashed")
    assert member.lxc("exec", "unsquashed", "--", "cat", "/root/text").stdout == "s1"
    member.lxc("delete", "-f", "unsquashed")


def backup_while_rebuilt(member):
    """The root volume that a backup was to read is replaced before it gets there."""
    member.lxc("init", "busybox", "rebuilt")
    for number in range(8):
        rebuild = member.rest.post("/1.0/instances/rebuilt/rebuild", {"source": {"type": "none"}}, wait=False)
        member.rest.post("/1.0/instances/rebuilt/backups", {"name": f"b{number}"})
        member.rest.request("GET", f"/1.0/operations/{rebuild['id']}/wait")


def metadata_behind_gigabytes(member):
    header = tarfile.TarInfo("rootfs/zeros")
    header.size = 8192 * MIB
    rest = io.BytesIO()
    with tarfile.open(harness.busybox_image()) as source, tarfile.open(fileobj=rest, mode="w") as target:
        entry = next(entry for entry in source if entry.name.endswith("metadata.yaml"))
        target.addfile(entry, source.extractfile(entry))
    image = gzip.compress(header.tobuf()) + gzip.compress(bytes(MIB)) * 8192 + gzip.compress(rest.getvalue())
    refused(400, "no metadata.yaml within the first 1024 MiB",
            member.rest.call, "POST", "/1.0/images", image, headers=BINARY)


@test(300, cost="long")
def archive_formats():
    member = start_server()[1]
    metadata_version_2(member, edited_backups(member))
    many_snapshots(member)
    compressions(member)
    backup_while_rebuilt(member)
    metadata_behind_gigabytes(member)


main()
