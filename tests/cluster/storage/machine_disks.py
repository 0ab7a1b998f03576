"""The volumes of virtual machines keep their data, firmware variables and TPM state, and stay sparse, on every path."""
import io
import json
import os
import pathlib
import subprocess
import tarfile

import disks
import harness
import machines
from background import wait_for_background
from disks import GIB, MIB, change, check_root, root_of, volume_disk
from harness import PASSWORD, Cluster, main, needs_covey, test, volumes_in, wait_until
from moving import create_pool
from s3_server import S3Server

VOLUMES = "/1.0/storage-pools/default/volumes/custom"
METADATA = json.dumps({"architecture": os.uname().machine, "creation_date": 1,
                       "templates": {"/etc/motd": {"when": ["start"], "template": "motd.tpl"}}}).encode()


def scratch(name):
    return pathlib.Path(harness.CURRENT.dir, name)


def fails(member, text, *arguments):
    result = member.covey(*arguments, check=False, stdin="")
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stdout, result.stderr)


def qemu_img(*arguments):
    subprocess.run(["qemu-img", *arguments], check=True, stdout=subprocess.DEVNULL)


def write_tar(name, files):
    """A value is a file's content, or the target of a symbolic link."""
    with tarfile.open(scratch(name), "w") as tar:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            if isinstance(content, str):
                entry.type, entry.linkname = tarfile.SYMTYPE, content
                tar.addfile(entry)
            else:
                entry.size = len(content)
                tar.addfile(entry, io.BytesIO(content))
    return str(scratch(name))


def image_files(qcow2):
    return {"metadata.yaml": METADATA, "templates/motd.tpl": b"hello", "rootfs.img": qcow2}


def import_tiny_image(member):
    """Its disk of 32 MiB does not boot. Returns the disk's digest."""
    raw = scratch("tiny.raw")
    raw.touch()
    os.truncate(raw, 32 * MIB)
    disks.scribble(raw)
    qemu_img("convert", "-O", "qcow2", raw, scratch("tiny.qcow2"))
    image = write_tar("tiny.tar", image_files(scratch("tiny.qcow2").read_bytes()))
    member.covey("image", "import", image, "--alias", "tiny")
    return disks.digest(raw)


def init(member, name, *arguments, image="tiny"):
    member.covey("init", image, name, "--vm", *arguments, stdin="")


def check_bad_images(member):
    secret = scratch("secret.raw")
    secret.write_bytes(b"secret".ljust(MIB, b"\0"))
    cases = {"backing file": ["-b", secret, "-F", "raw"], "external data file": ["-o", f"data_file={secret}.data"]}
    metadata = write_tar("metadata.tar", {"metadata.yaml": METADATA})
    for text, options in cases.items():
        qemu_img("create", "-f", "qcow2", *options, scratch("bad.qcow2"), "1M")
        fails(member, text, "image", "import", metadata, str(scratch("bad.qcow2")))
        fails(member, text, "image", "import", write_tar("bad.tar", image_files(scratch("bad.qcow2").read_bytes())))
    fails(member, "qcow2", "image", "import", write_tar("bad.tar", image_files(secret.read_bytes())))

    corrupt = bytearray(scratch("tiny.qcow2").read_bytes())
    corrupt[40:48] = (12345).to_bytes(8, "big")  # the offset of the first table, which only the conversion reads
    member.covey("image", "import", write_tar("bad.tar", image_files(bytes(corrupt))), "--alias", "corrupt")
    for pool in ("default", "fast"):
        fails(member, "Failed to convert the disk", "init", "corrupt", "bad", "--vm", "-s", pool)
    member.covey("image", "delete", "corrupt")
    fails(member, "more than the root disk's size", "init", "tiny", "bad", "--vm", "-d", "root,size=16MiB")
    assert member.rest.get("/1.0/instances") == []


def check_links_in_templates(member):
    files = image_files(scratch("tiny.qcow2").read_bytes()) | {"templates/link.tpl": "motd.tpl"}
    member.covey("image", "import", write_tar("links.tar", files), "--alias", "links")
    init(member, "linked", image="links")
    member.covey("export", "linked", str(scratch("linked.tar.gz")))
    member.covey("delete", "linked")
    member.covey("import", str(scratch("linked.tar.gz")))
    assert member.covey("config", "template", "show", "linked", "motd.tpl").stdout == "hello"
    member.covey("delete", "linked")


def check_sizes(member, image_digest):
    member.covey("init", "--empty", "--vm", "blank", "--target", member.name, stdin="")
    disk = root_of(member, "blank") / "root.img"
    assert (disk.stat().st_size, disks.used_bytes(disk)) == (10 * GIB, 0)
    member.covey("config", "device", "override", "blank", "root", "size=11GiB")
    assert disk.stat().st_size == 11 * GIB
    fails(member, "cannot be made smaller", "config", "device", "set", "blank", "root", "size=1GiB")
    assert member.rest.get("/1.0/instances/blank")["devices"]["root"]["size"] == "11GiB"
    member.covey("rebuild", "tiny", "blank")
    assert (disk.stat().st_size, disks.digest(disk)) == (11 * GIB, image_digest)
    wait_for_background(member)
    assert os.path.samefile(f"{member.dir}/containers/blank/rootfs", disk.parent)
    member.covey("delete", "blank")


def check_quota(member):
    """A disk that is larger than the size that its project counts cannot be used."""
    project = ("--project", "counted")
    member.covey("project", "create", "counted", "-c", "limits.disk=100MiB")
    member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default", "size=60MiB",
                 *project)
    member.covey("init", "--empty", "--vm", "large", *project, stdin="")
    fails(member, "cannot be made smaller", "copy", "large", "small", "-d", "root,size=10MiB", *project)
    member.covey("init", "--empty", "--vm", "small", "-d", "root,size=10MiB", "--target", member.name, *project,
                 stdin="")
    fails(member, "limits.disk", "copy", "large", "small", "--refresh", "--replace", *project)
    os.truncate(f"{member.dir}/storage-pools/default/containers/counted_small/rootfs/root.img", 60 * MIB)
    fails(member, "its root device needs at least that size", "start", "small", *project)
    fails(member, "cannot be made smaller", "profile", "device", "set", "default", "root", "size=10MiB", *project)
    assert member.covey("profile", "device", "get", "default", "root", "size", *project).stdout.strip() == "60MiB"
    member.covey("delete", "large", "small", *project)


def check_copy(member, name, history):
    """`history` has the state of each snapshot, and that of the machine under None."""
    assert member.rest.get(f"/1.0/instances/{name}")["type"] == "virtual-machine"
    for snapshot, state in history.items():
        check_root(root_of(member, name, snapshot), state)
    assert member.covey("config", "template", "show", name, "motd.tpl").stdout == "hello"


def create_history(member, name, *arguments):
    """The disk grows between the two snapshots."""
    init(member, name, "-d", "root,size=8GiB", *arguments)
    history = {"s0": change(root_of(member, name))}
    member.covey("snapshot", name, "s0")
    member.covey("config", "device", "set", name, "root", "size=9GiB")
    history["s1"] = change(root_of(member, name))
    member.covey("snapshot", name, "s1")
    return history | {None: change(root_of(member, name))}


def check_copies(one, two, name, history, other_pool):
    for target in (one, two):
        for storage in ([], ["-s", other_pool]):
            one.covey("copy", name, "copy", "--target", target.name, *storage)
            check_copy(target, "copy", history)
            change(root_of(target, "copy"))
            with open(root_of(target, "copy") / "root.img", "r+b") as disk:  # the original has a hole here
                os.pwrite(disk.fileno(), b"stray", GIB)
            history[None] = change(root_of(one, name))
            one.covey("copy", name, "copy", "--refresh", *storage)
            check_copy(target, "copy", history)
            wait_for_background(one)  # which removes the former root
            assert os.path.samefile(f"{target.dir}/containers/copy/rootfs", root_of(target, "copy"))
            one.covey("delete", "copy")
    one.covey("copy", f"{name}/s0", "copy", "--target", two.name)
    check_copy(two, "copy", {None: history["s0"]})
    one.covey("delete", "copy")


def check_backups(one, two, name, history, pool):
    backup = scratch("backup.tar")
    for options in ([], ["--optimized-storage"]) if pool == "fast" else ([],):
        one.covey("export", name, str(backup), "--compression", "none", *options)
        assert backup.stat().st_size < 4 * MIB
        two.covey("import", str(backup), "restored")
        check_copy(two, "restored", history)
        one.covey("delete", "restored")
    assert " backup.unshared " not in two.log_tail(10000)


def check_publishing(member, name, state):
    """An image has the disk, but not the firmware's variables or the keys of a TPM."""
    member.covey("publish", name, "--alias", "published")
    assert member.rest.get("/1.0/images/aliases/published")["type"] == "virtual-machine"
    init(member, "again", "--target", member.name, image="published")
    root = root_of(member, "again")
    assert os.listdir(root) == ["root.img"] and disks.digest(root / "root.img") == state["disk"]
    assert disks.used_bytes(root / "root.img") < 4 * MIB
    member.covey("delete", "again")
    member.covey("image", "delete", "published")


def check_pool(one, two, pool, other_pool):
    history = create_history(one, "v1", "--target", one.name, "-s", pool)
    check_copies(one, two, "v1", history, other_pool)
    check_backups(one, two, "v1", history, pool)
    check_publishing(one, "v1", history[None])
    check_publishing(one, "v1/s0", history["s0"])
    one.covey("move", "v1", "--target", two.name)
    check_copy(two, "v1", history)
    one.covey("move", "v1", "--storage", other_pool)
    check_copy(two, "v1", history)
    one.covey("restore", "v1", "s0")
    check_copy(two, "v1", history | {None: history["s0"]})
    one.covey("delete", "v1")


@test(300, cost="costly")
def s3_backups_of_machines():
    machines.need_machines()
    cluster = Cluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    server = S3Server(f"{cluster.prefix}.50")
    member.rest.patch("/1.0", {"config": server.config("off")})
    import_tiny_image(member)
    history = create_history(member, "v1")
    key = member.covey("backup", "create", "off", "v1", "--compression", "none").stdout.strip()
    assert (server.bucket / key).stat().st_size < 4 * MIB
    member.covey("backup", "import", "off", key, "v2")
    check_copy(member, "v2", history)
    saved = disks.digest(disks.root_of(member, "v1") / "root.img")
    disks.change(disks.root_of(member, "v1"))
    member.covey("backup", "recover", "off", "v1", "old-disk", "--disk")
    assert disks.digest(disks.volume_disk(member, "old-disk")) == saved
    member.covey("backup", "recover", "off", "v1", "--in-place")
    check_copy(member, "v1", history)


@test(600, cost="costly")
def machine_disks():
    machines.need_machines()
    cluster = Cluster(2)
    one, two = cluster
    machines.allow_emulation(one, two)
    create_pool(cluster, "fast", "btrfs")
    image_digest = import_tiny_image(one)
    check_bad_images(one)
    check_links_in_templates(one)
    check_sizes(one, image_digest)
    check_quota(one)
    check_pool(one, two, "default", "fast")
    check_pool(one, two, "fast", "default")
    wait_until(lambda: not any(volumes_in(f"{member.dir}/storage-pools/default/{kind}") for member in cluster
                               for kind in ("containers", "snapshots")), 60, "the removal of all volumes")


def check_iso_rules(member, iso):
    fails(member, "needs a name", "storage", "volume", "import", "default", str(iso))
    fails(member, "Unknown type", "storage", "volume", "import", "default", str(iso), "x", "--type", "dvd")
    scratch("empty.iso").touch()
    fails(member, "empty", "storage", "volume", "import", "default", str(scratch("empty.iso")), "x")
    fails(member, "import an ISO file", "storage", "volume", "create", "default", "x", "--type", "iso")
    fails(member, "cannot change", "storage", "volume", "set", "default", "cd", "size=1GiB")
    member.covey("init", "--empty", "container", stdin="")
    fails(member, "cannot be used on containers", "storage", "volume", "attach", "default", "cd", "container", "/cd")
    member.covey("project", "create", "small", "-c", "limits.disk=1MiB")
    fails(member, "limits.disk", "storage", "volume", "import", "default", str(iso), "cd", "--project", "small")


@test(120)
def backup_is_no_iso_file():
    needs_covey("LXD cannot export an ISO volume")
    member = Cluster(1)[1]
    iso, backup = scratch("installer.iso"), str(scratch("backup.iso"))
    iso.write_bytes(os.urandom(MIB))
    member.covey("storage", "volume", "import", "default", str(iso), "cd")
    shown = member.covey("storage", "volume", "export", "default", "cd", backup).stderr
    fails(member, "--type=backup", "storage", "volume", "import", "default", backup, "again")
    assert "not an ISO file" in shown, shown
    member.covey("storage", "volume", "import", "default", backup, "again", "--type=backup")
    assert volume_disk(member, "again").read_bytes() == iso.read_bytes()


def check_stopped_machine(member):
    """A machine that has never run has an empty log, and can have an ISO twice but a block volume only once."""
    member.covey("init", "--empty", "--vm", "twins", "-d", "root,size=1MiB", stdin="")
    for name in ("twins", "container"):
        for client in (member.covey, member.lxc):
            assert client("info", name, "--show-log").stdout.rstrip().endswith("Log:")
    add = ("config", "device", "add", "twins")
    for device, volume in (("a", "cd"), ("b", "cd"), ("c", "disk")):
        member.covey(*add, device, "disk", "pool=default", f"source={volume}")
    fails(member, '"c" and "d" have the same block volume', *add, "d", "disk", "pool=default", "source=disk")
    member.covey("delete", "twins")


def check_volumes(here, there):
    iso = scratch("installer.iso")
    iso.write_bytes(os.urandom(MIB) + bytes(MIB) + os.urandom(2048))
    here.covey("storage", "volume", "import", "default", str(iso), "cd")
    check_iso_rules(here, iso)
    here.covey("storage", "volume", "create", "default", "disk", "--type", "block", "size=8GiB")
    check_stopped_machine(here)
    before = disks.scribble(volume_disk(here, "disk"))
    here.covey("storage", "volume", "snapshot", "default", "disk", "s0")
    after = disks.scribble(volume_disk(here, "disk"))
    for name in ("cd", "disk"):
        here.covey("storage", "volume", "copy", f"default/{name}", f"default/{name}-copy")
        here.lxc("storage", "volume", "copy", f"here:default/{name}", f"there:default/{name}-sent")
        here.covey("storage", "volume", "export", "default", name, str(scratch("volume.tar")), "--compression", "none")
        assert scratch("volume.tar").stat().st_size < 4 * MIB
        there.covey("storage", "volume", "import", "default", str(scratch("volume.tar")), f"{name}-restored")
    for server, suffix in ((here, ""), (here, "-copy"), (there, "-sent"), (there, "-restored")):
        assert server.rest.get(f"{VOLUMES}/cd{suffix}")["content_type"] == "iso"
        assert volume_disk(server, f"cd{suffix}").read_bytes() == iso.read_bytes()
        disk = volume_disk(server, f"disk{suffix}")
        assert (disk.stat().st_size, disks.digest(disk)) == (8 * GIB, after) and disks.used_bytes(disk) < MIB
        server.covey("storage", "volume", "restore", "default", f"disk{suffix}", "s0")
        assert disks.digest(disk) == before


def check_bad_backups(member):
    """Links must not lead QEMU or swtpm to a file of the host."""
    outside = scratch("outside")
    outside.write_bytes(b"unchanged")
    member.covey("init", "--empty", "--vm", "plain", "-d", "root,size=1MiB", stdin="")
    member.covey("export", "plain", str(scratch("plain.tar.gz")))
    with tarfile.open(scratch("plain.tar.gz")) as tar:
        files = {entry.name: tar.extractfile(entry).read() for entry in tar if entry.isfile()}
    top, disk = "backup/virtual-machine", "backup/virtual-machine.img"
    for bad in (files | {disk: str(outside)}, {name: files[name] for name in files if name != disk},
                files | {f"{top}/root.img": str(outside), disk: str(outside)}):
        fails(member, "disk is missing", "import", write_tar("bad.tar", bad), "bad")
    links = {f"{top}/{name}": str(outside) for name in ("qemu.nvram", disks.TPM, "tpm.other", "root.img")}
    member.covey("import", write_tar("bad.tar", links | files), "linked")
    root = root_of(member, "linked")
    assert [path.name for path in root.rglob("*") if path.is_symlink() or not path.is_dir()] == ["root.img"]
    assert outside.read_bytes() == b"unchanged" and (root / "root.img").stat().st_size == MIB

    member.covey("import", write_tar("bad.tar", files | {disk: bytes(8 * MIB)}), "larger")
    assert member.rest.get("/1.0/instances/larger")["devices"]["root"]["size"] == f"{8 * MIB}B"


def check_own_client(here, there):
    """`covey` copies and moves a machine as a machine. A client that names another type is refused."""
    here.covey("remote", "add", "there", there.core_address, "--accept-certificate", "--password", PASSWORD)
    history = create_history(here, "v2")
    here.covey("copy", "v2", "there:whole")
    check_copy(there, "whole", history)
    here.covey("copy", "v2/s0", "there:first")
    check_copy(there, "first", {None: history["s0"]})
    here.covey("init", "--empty", "c2")
    for name, wrong in (("v2", "container"), ("c2", "virtual-machine")):
        offer = here.rest.request("POST", f"/1.0/instances/{name}", {"migration": True}).metadata
        source = {
            "type": "migration",
            "mode": "pull",
            "operation": f"https://{here.core_address}/1.0/operations/{offer['id']}",
            "secrets": offer["metadata"],
            "certificate": here.rest.get("/1.0")["environment"]["certificate"],
        }
        request = json.dumps({"name": "wrong", "type": wrong, "source": source})
        fails(there, "type: the source is", "query", "--wait", "-X", "POST", "-d", request, "/1.0/instances")
    here.covey("move", "v2", "there:moved", "--instance-only")
    check_copy(there, "moved", {None: history[None]})


def check_tpm_of_container(member):
    member.covey("init", "--empty", "keys", stdin="")
    state = root_of(member, "keys").parent / disks.TPM
    state.parent.mkdir()
    state.write_bytes(b"sealed")
    member.covey("export", "keys", str(scratch("keys.tar.gz")))
    member.covey("import", str(scratch("keys.tar.gz")), "keys2")
    assert (root_of(member, "keys2").parent / disks.TPM).read_bytes() == b"sealed"


@test(600, cost="long", needs="machine")
def machine_disks_between_servers():
    machines.need_machines()
    here, there = Cluster(2, formed=False)
    here.bootstrap()
    there.bootstrap()
    machines.allow_emulation(here, there)
    for name, server in (("here", here), ("there", there)):
        here.lxc("remote", "add", name, server.core_address, "--accept-certificate", "--password", PASSWORD)
    import_tiny_image(here)
    history = create_history(here, "v1")
    (root_of(here, "v1") / "templates.pending").write_text("create")
    for mode in ("pull", "push", "relay"):
        here.lxc("copy", "here:v1", f"there:{mode}", "--mode", mode)
        wait_until(lambda: not there.rest.get("/1.0/operations").get("running"), 60, "the end of the target's work")
        check_copy(there, mode, history)
        assert (root_of(there, mode) / "templates.pending").read_text() == "create"
    change(root_of(there, "pull"))
    here.covey("snapshot", "v1", "s2")
    here.covey("config", "device", "set", "v1", "root", "size=10GiB")
    history |= {"s2": history[None], None: change(root_of(here, "v1"))}
    here.lxc("copy", "here:v1", "there:pull", "--refresh")
    check_copy(there, "pull", history)
    result = here.lxc("copy", "here:v1", "there:small", "-d", "root,size=1GiB", check=False)
    assert result.returncode == 1 and "more than the size" in result.stderr, result
    check_own_client(here, there)
    check_volumes(here, there)
    check_bad_backups(here)
    check_tpm_of_container(here)


main()
