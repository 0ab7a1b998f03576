"""Backups in the restic format come back exactly: imported, exported, file by file, and with restic alone."""
import os
import pathlib
import re
import stat
import subprocess

import machines
import worlds
from exact_copies import HOLE_BYTES, Subject, sql
from harness import ROOT, Cluster, main, on_host, refused, test, wait_until
from hostile_writer import assert_same, describe
from moving import create_pool
from restic_program import RESTIC, use_restic
from restic_targets import (SECONDS, TARGET, back_up, configure, directory_config, lose_retired_keys, pull, query,
                            repository, restore, stored_bytes)
from s3_server import ENCRYPTION_KEY

MIB = 1 << 20
VOLUMES = "/1.0/storage-pools/own/volumes/custom"


def start_member(driver="btrfs"):
    use_restic()
    cluster = Cluster(1, config=directory_config())
    cluster.import_image()
    create_pool(cluster, "own", driver, "1GiB")
    return cluster, cluster[1]


def volume_path(member, table, condition, directory):
    (volume,), = sql(member, f"SELECT volume FROM {table} WHERE {condition}")
    return on_host(f"{member.dir}/storage-pools/own/{directory}/{volume}/rootfs")


def root_of(member, name, snapshot=""):
    if not snapshot:
        return on_host(f"{member.dir}/containers/{name}/rootfs")
    owner = f"instance_id = (SELECT id FROM instances WHERE name = '{name}')"
    return volume_path(member, "instances_snapshots", f"name = '{snapshot}' AND {owner}", "snapshots")


def files_of(member, name, snapshot=""):
    if not snapshot:
        return volume_path(member, "storage_volumes", f"name = '{name}' AND type = 2", "custom")
    owner = f"storage_volume_id = (SELECT id FROM storage_volumes WHERE name = '{name}' AND type = 2)"
    return volume_path(member, "storage_volumes_snapshots", f"name = '{snapshot}' AND {owner}", "snapshots")


def assert_no_fallback(member):
    with open(member.logfile, encoding="utf-8") as log:
        fallbacks = [line for line in log if " backup.unshared " in line]
    assert not fallbacks, fallbacks


def export(member, key):
    reply, file = member.rest.request("GET", query("export", key), timeout=SECONDS), f"{member.test.dir}/export"
    assert reply.code == 200, reply.body
    pathlib.Path(file).write_bytes(reply.body)
    wait_until(lambda: not os.listdir(f"{member.dir}/backups"), SECONDS, "the removal of the exported file")
    return file


def check_states(cluster, member, snapshots, exports):
    """Random changes of every kind, which keep sizes and times, lie between the snapshots and between two backups."""
    subject = Subject(cluster, "own")
    states = {f"s{number}": subject.snapshot(f"s{number}") for number in range(snapshots)}
    back_up(member, "/1.0/instances/c1", without_volumes=True)
    states[""] = subject.change()
    done = member.rest.post("/1.0/instances/c1/backups", {"target": {"name": "off"}, "freeze": True},
                            timeout=SECONDS)["metadata"]
    key, (volume_key,) = done["key"], done["volumes"]
    if exports:  # the files have flags, so each of the three backups has left a snapshot without them
        member.rest.post(f"{TARGET}/prune", {}, timeout=SECONDS)
        assert len(os.listdir(repository() / "snapshots")) == 3
    restore(member, volume_key, "copy")
    restore(member, key, "copy")
    if exports:
        member.covey("storage", "volume", "import", "own", export(member, volume_key), "exported")
        member.covey("import", export(member, key), "exported", "--share-volumes")
    for name in ("copy", "exported")[:1 + exports]:
        for snapshot, (root, data) in states.items():
            assert_same(root, describe(f"{root_of(member, name, snapshot)}/root/files"))
            assert_same(data, describe(f"{files_of(member, name, snapshot)}/files"))
        assert os.stat(f"{root_of(member, name)}/root/files/release").st_blocks * 512 < HOLE_BYTES
    member.covey("config", "device", "remove", "copy", "data")
    member.covey("start", "copy")
    assert member.covey("exec", "copy", "--", "tail", "-c4", "/root/files/release").stdout == f"{snapshots + 1:04}"
    assert_no_fallback(member)
    return key


def check_listing(member, key):
    listed, = [one for one in member.rest.get(f"{TARGET}/backups") if one["key"] == key]
    assert (listed["format"], listed["kind"], listed["name"]) == ("restic", "instance", "c1"), listed
    found = member.rest.get(query("files", key, path="/root/files"))
    release, = [one for one in found["files"] if one["name"] == "release"]
    assert (release["type"], release["size"], release["uid"]) == ("file", HOLE_BYTES + 4, 0), release
    assert found["snapshots"] == ["s0"], found
    assert pull(member, key, "/root/files/release", snapshot="s0") == bytes(HOLE_BYTES) + b"0001"
    refused(400, "..", member.rest.get, query("files", key, path="/../.."))
    refused(404, "no snapshot", member.rest.get, query("files", key, snapshot="none"))


def follow_manual(member, subject):
    """Runs the manual's commands for a recovery with restic alone, and returns the directory that they ran in."""
    page = pathlib.Path(ROOT, "docs", "guide", "restoring.md").read_text(encoding="utf-8")
    block = re.search(r"^## Recover with restic alone$.*?^```sh\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)[1]
    location = on_host(member.rest.get(f"{TARGET}/repositories")[0]["location"])
    for example, value in (("/mnt/backups/restic/CLUSTER/default", location), ("ENCRYPTION_KEY", ENCRYPTION_KEY),
                           ("instance/web", subject)):
        assert example in block, example
        block = block.replace(example, value)
    directory = pathlib.Path(member.test.dir, "manual")
    directory.mkdir()
    subprocess.run(["bash", "-ec", block], cwd=directory, check=True, timeout=SECONDS,
                   env={"PATH": f"{os.path.dirname(RESTIC)}:/usr/bin:/bin", "HOME": str(directory)})
    return directory


def check_restic_alone(member):
    """The files have the IDs that the container sees."""
    tag = "instance/" + worlds.CURRENT.name("instance", "c1")
    source, copy = f"{root_of(member, 'c1')}/root/files", follow_manual(member, tag) / "web/rootfs/root/files"
    shift = os.stat(source).st_uid
    assert_same({name: [facts[0], facts[1] - shift, *facts[3:5]] for name, facts in describe(source).items()},
                {name: [*facts[:2], *facts[3:5]] for name, facts in describe(copy).items()})


@test(600, cost="costly")
def restic_backups_restore_exactly():
    cluster, member = start_member()
    check_listing(member, check_states(cluster, member, snapshots=1, exports=False))
    check_restic_alone(member)


@test(120)
def restic_restores_rare_files():
    use_restic()
    member = Cluster(1, config=directory_config())[1]
    volumes = "/1.0/storage-pools/default/volumes/custom"
    member.covey("storage", "volume", "create", "default", "data")
    top = on_host(f"{member.dir}/storage-pools/default/custom/default_data")
    os.mkdir(f"{top}/inner")
    os.mkfifo(f"{top}/pipe")
    os.symlink("nowhere", f"{top}/link")
    os.mknod(f"{top}/late file")
    for name in "pipe", "link":
        os.link(f"{top}/{name}", f"{top}/inner/{name}", follow_symlinks=False)
    for name in "late file", "inner", "link":
        os.utime(f"{top}/{name}", (0, 11_000_000_000), follow_symlinks=False)  # in 2318
    restore(member, back_up(member, f"{volumes}/data"), "copy")
    assert_same(describe(top), describe(on_host(f"{member.dir}/storage-pools/default/custom/default_copy")))


@test(900, cost="long")
def restic_exports_and_many_snapshots():
    check_states(*start_member(), snapshots=4, exports=True)


@test(900, cost="long")
def restic_without_clones():
    check_states(*start_member("dir"), snapshots=1, exports=False)


def used_bytes(member):
    pool = f"{member.dir}/storage-pools/own"
    subprocess.run(["btrfs", "filesystem", "sync", pool], check=True)
    space = os.statvfs(pool)
    return (space.f_blocks - space.f_bfree) * space.f_frsize


def check_space(member):
    """A small change costs little in the target, and unchanged snapshots little in the pool. A linked file is updated
    in part, which restic gets wrong by itself."""
    before, data = used_bytes(member), os.urandom(20 * MIB)
    member.covey("storage", "volume", "create", "own", "big")
    top = pathlib.Path(files_of(member, "big"))
    for number in range(2000):
        (top / f"{number % 40}").mkdir(exist_ok=True)
        (top / f"{number % 40}" / f"{number}").write_bytes(os.urandom(1500))
    (top / "0" / "large").write_bytes(data)
    os.link(top / "0" / "large", top / "1" / "link")
    for _ in range(4):
        member.rest.post(f"{VOLUMES}/big/snapshots", {})
    original = used_bytes(member) - before
    back_up(member, f"{VOLUMES}/big")
    first = stored_bytes(repository())
    (top / "2" / "2").write_bytes(b"changed")
    back_up(member, f"{VOLUMES}/big")
    assert stored_bytes(repository()) - first < 0.02 * first
    with open(top / "0" / "large", "ab") as file:
        file.write(b"more")
    key, before = back_up(member, f"{VOLUMES}/big"), used_bytes(member)
    restore(member, key, "big2")
    assert used_bytes(member) - before < 1.2 * original + 8 * MIB, (original, used_bytes(member) - before)  # one chunk
    assert pathlib.Path(files_of(member, "big2"), "1", "link").read_bytes() == data + b"more"
    assert_no_fallback(member)


def check_names(member):
    member.covey("storage", "volume", "create", "own", "names")
    top = os.fsencode(files_of(member, "names"))
    names = [b"caf\xe9", "grüße\u200b 😀".encode(), b'a\\b "c"\n[*]', b"-x", b"$HOME"]
    for step in (b"old", b"new"):
        for name in names:
            pathlib.Path(os.fsdecode(top + b"/" + name)).write_bytes(name + step)
        if step == b"old":
            os.symlink(b"caf\xe9", top + b"/link")
            member.covey("storage", "volume", "snapshot", "own", "names", "instance.first")
    key = back_up(member, f"{VOLUMES}/names")
    files = member.rest.get(query("files", key))["files"]
    assert sorted(pull(member, key, one["name"]) for one in files if one["type"] == "file") == \
        sorted(name + b"new" for name in names)
    assert [one["link_target"] for one in files if one["type"] == "symlink"] == ["caf\U0010fee9"]
    refused(400, "symlink", member.rest.get, query("file", key, path="link"))
    refused(404, "no file", member.rest.get, query("file", key, path="none"))
    refused(404, "no such directory", member.rest.get, query("files", key, path="-x"))
    member.covey("storage", "volume", "import", "own", export(member, key), "names2")
    assert pathlib.Path(files_of(member, "names2", "instance.first"), "-x").read_bytes() == b"-xold"
    assert pathlib.Path(files_of(member, "names2"), os.fsdecode(names[2])).read_bytes() == names[2] + b"new"
    assert os.stat(f"{files_of(member, 'names2')}/-x").st_uid == os.stat(top).st_uid + 65534  # was the host's root's


def check_maps(member):
    """The snapshot is from the container's unprivileged time. Only the privileged container gets its device."""
    member.covey("launch", "busybox", "p", "-s", "own")
    member.covey("exec", "p", "--", "sh", "-c", "echo x >/owned && chown 7:8 /owned")
    member.covey("stop", "--force", "p")
    member.covey("snapshot", "p", "mapped")
    member.covey("config", "set", "p", "security.privileged=true")
    member.covey("start", "p")
    os.mknod(f"{root_of(member, 'p')}/node", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.setxattr(f"{root_of(member, 'p')}/owned", "trusted.mark", b"1")
    member.covey("snapshot", "p", "privileged")
    restore(member, back_up(member, "/1.0/instances/p"), "p2")
    shift = os.stat(root_of(member, "p", "mapped")).st_uid
    for snapshot, owner in (("mapped", 7 + shift), ("privileged", 7 + shift), ("", 7)):
        assert os.stat(f"{root_of(member, 'p2', snapshot)}/owned").st_uid == owner, snapshot
        assert os.path.exists(f"{root_of(member, 'p2', snapshot)}/node") == (snapshot == ""), snapshot
    assert os.getxattr(f"{root_of(member, 'p2')}/owned", "trusted.mark") == b"1"
    assert_no_fallback(member)


def check_new_key(member):
    old, new = back_up(member, f"{VOLUMES}/names", volume_only=True), "f" * 64
    configure(member, encryption_key=new)
    lose_retired_keys(member)
    refused(400, "NEW,OLD", back_up, member, f"{VOLUMES}/names")
    configure(member, encryption_key=f"{new},{ENCRYPTION_KEY}")
    assert pull(member, old, "-x") == b"-xnew"
    key = back_up(member, f"{VOLUMES}/names", volume_only=True)
    configure(member, encryption_key=new)
    lose_retired_keys(member)
    assert pull(member, key, "-x") == b"-xnew"


@test(900, cost="long")
def restic_space_names_maps_and_keys():
    _, member = start_member()
    check_space(member)
    check_names(member)
    check_maps(member)
    check_new_key(member)


@test(900, cost="long")
def restic_restores_a_new_cluster():
    """First in place, where only the deleted snapshot comes back."""
    cluster, member = start_member()
    subject = Subject(cluster, "own")
    deleted = subject.snapshot("deleted")
    subject.snapshot("kept")
    wanted = subject.change()
    back_up(member, "/1.0/instances/c1")
    database = member.rest.post(f"{TARGET}/database", {})["metadata"]["key"]
    subject.change()
    member.covey("delete", "c1/deleted")
    member.covey("backup", "recover", "off", "c1", "--in-place", seconds=SECONDS)
    member.covey("stop", "--force", "c1")
    assert_same(deleted[0], describe(f"{root_of(member, 'c1', 'deleted')}/root/files"))
    fresh = cluster.add().bootstrap(directory_config())
    fresh.covey("storage", "create", "own", "dir")
    fresh.covey("backup", "restore", "off", seconds=SECONDS)
    for one in (member, fresh):
        assert_same(wanted[0], describe(f"{root_of(one, 'c1')}/root/files"))
        assert_same(wanted[1], describe(f"{files_of(one, 'data')}/files"))
    assert os.path.getsize(export(fresh, database)) > 0


def machine_files(member, name):
    uuid = member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.uuid"]
    marks = pathlib.Path(member.dir, "storage-pools/own/containers").glob("*/instance.uuid")
    return next(f"{mark.parent}/rootfs" for mark in marks if mark.read_text(encoding="ascii") == uuid)


def write_disk(path, offset, data):
    with open(path, "r+b") as disk:
        disk.seek(offset)
        disk.write(data)
    return pathlib.Path(path).read_bytes()


@test(600, cost="long", needs="machine")
def restic_backups_of_machines():
    """Blocks are written and become holes again, and the disk grows."""
    cluster, member = start_member()
    machines.allow_emulation(member)
    member.covey("init", "--empty", "--vm", "m", "-s", "own", "-d", "root,size=32MiB")
    top, states = machine_files(member, "m"), {}
    os.mkdir(f"{top}/tpm.t")
    for name in ("qemu.nvram", "tpm.t/state", "qemu.state"):
        pathlib.Path(top, name).write_text(name, encoding="ascii")
    subprocess.run(["chown", "-R", f"--reference={top}", top], check=True)
    states["s0"] = write_disk(f"{top}/root.img", 0, os.urandom(12 * MIB))
    member.covey("snapshot", "m", "s0")
    member.covey("config", "device", "set", "m", "root", "size=96MiB")
    states[""] = write_disk(f"{top}/root.img", 5000, bytes(11 * MIB))
    key = back_up(member, "/1.0/instances/m")
    restore(member, key, "m2")
    member.covey("import", export(member, key), "m3")
    for name in ("m2", "m3"):
        copy = machine_files(member, name)
        assert pathlib.Path(copy, "root.img").read_bytes() == states[""]
        assert pathlib.Path(root_of(member, name, "s0"), "root.img").read_bytes() == states["s0"]
        assert os.stat(f"{copy}/root.img").st_blocks * 512 < 2 * MIB
        assert os.stat(f"{copy}/root.img").st_uid == os.stat(top).st_uid
        assert sorted(describe(copy)) == ["qemu.nvram", "root.img", "tpm.t", "tpm.t/state"]
    member.covey("backup", "recover", "off", "m", "rescue", "--disk")
    assert pathlib.Path(files_of(member, "rescue"), "root.img").read_bytes() == states[""]
    member.covey("storage", "volume", "create", "own", "disk", "--type", "block", "size=8MiB")
    wanted = write_disk(f"{files_of(member, 'disk')}/root.img", MIB, b"block")
    restore(member, back_up(member, f"{VOLUMES}/disk"), "disk2")
    assert pathlib.Path(files_of(member, "disk2"), "root.img").read_bytes() == wanted
    assert_no_fallback(member)


main()
