#!/usr/bin/python3
"""For tests/vm/run: pools on a real NFS server.

    nfs.py kernel|ganesha MEMBERS STEP…

The step `walk` needs two members and restic, and takes a seed as in `walk=7`.
"""
import contextlib
import hashlib
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import struct
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
sys.dont_write_bytecode = True
import background  # noqa: E402
import harness  # noqa: E402
import leftovers  # noqa: E402
import nfs_servers  # noqa: E402
import nfs_walk  # noqa: E402
import own_volumes  # noqa: E402
import pool_usage  # noqa: E402
from guide_blocks import blocks  # noqa: E402
from harness import refused, wait_until  # noqa: E402
from hidden_files import hidden  # noqa: E402
from nfs_servers import ADDRESS, ADDRESS6, NAME, OTHER_ADDRESS, OWNER  # noqa: E402

SECONDS = 300
PROMPT_SECONDS = 90  # for a command that must not wait for the server
WALK_STEPS = 50
BASE = 1000000  # the host's ID of a container's root
# Holds a measurement back until the file `waits` is deleted, so that it cannot end before the server hangs.
WAITING_DU = """#!/bin/sh
touch {0}/waits
while [ -e {0}/waits ]; do sleep 0.2; done
exec /usr/bin/du "$@"
"""


def covey(member, line, seconds=SECONDS):
    print(f"{time.strftime('%X')} covey {line}", flush=True)
    return member.covey(*shlex.split(line), seconds=seconds, stdin="").stdout


def fails(member, text, line):
    result = member.covey(*shlex.split(line), check=False, seconds=SECONDS, stdin="")
    assert result.returncode != 0 and text in result.stderr, (line, result.stdout, result.stderr)


def run(member, name, command):
    return member.covey("exec", name, "--", "sh", "-ec", command, seconds=SECONDS).stdout


def launch(member, name, source=None, pool="nas", **config):
    devices = {"data": {"type": "disk", "pool": pool, "source": source, "path": "/data"}} if source else {}
    member.rest.post("/1.0/instances" + (f"?target={member.name}" if member.name.startswith("node") else ""), {
        "name": name, "source": {"type": "image", "alias": "busybox"}, "devices": devices,
        "config": {"boot.host_shutdown_timeout": "1", **config}}, timeout=SECONDS)
    covey(member, f"start {name}")


def instance(member, name):
    return member.rest.get(f"/1.0/instances/{name}")


def tree(path):
    """Change times reveal even an owner that was set to its former value."""
    found = {one: one.lstat() for one in (path, *path.rglob("*"))}
    return {str(one): (info.st_uid, info.st_gid, info.st_mode, info.st_size, info.st_ctime_ns)
            for one, info in found.items()}


def data_directories(nas):
    return list((nas.root / "open/.covey-nas/data").iterdir())


def files_on_server(directory):
    return {str(one.relative_to(directory)): (one.lstat().st_uid, one.lstat().st_gid, one.lstat().st_mode,
                                              one.read_bytes() if one.is_file() else None)
            for one in directory.rglob("*")}


def incidents(member):
    """Leaves out those of the test's host, which lacks kernel features and services, and may have too few members."""
    found = json.loads(member.covey("doctor", "--format", "json", check=False, seconds=SECONDS).stdout)["incidents"]
    return [one for one in found if one["check"] not in ("kernel", "program", "quorum")]


def delete_all(member, nas):
    names = [one["name"] for one in member.rest.get("/1.0/instances?recursion=1")]
    if names:
        covey(member, "delete --force " + " ".join(names))
    for pool in member.rest.get("/1.0/storage-pools?recursion=1"):
        for volume in member.rest.get(f"/1.0/storage-pools/{pool['name']}/volumes/custom?recursion=1"):
            if "/" not in volume["name"]:
                covey(member, f"storage volume delete {pool['name']} {volume['name']}")
        if pool["driver"] == "nfs":
            covey(member, f"storage delete {pool['name']}")
    assert " nfs4 " not in pathlib.Path("/proc/self/mounts").read_text(encoding="utf-8")
    assert not list(nas.root.glob("*/.covey-*")), list(nas.root.glob("*/.covey-*/**/*"))


def create_pool(member, keys=""):
    covey(member, f"storage create nas nfs source={NAME}:/open {keys}")


def import_iso(member, nas):
    iso = nas.root.parent / "cd.iso"
    iso.write_bytes(os.urandom(1 << 20))
    covey(member, f"storage volume import nas {iso} cd --type iso")
    return iso.read_bytes()


def launch_machine(member, name):
    """It has no guest system, and its firmware tries the ISO image."""
    covey(member, f"config set vm.emulation=true --target {member.name}")
    covey(member, f"init --empty --vm {name} --target {member.name} -c security.csm=true -c security.secureboot=false "
                  "-c limits.memory=128MiB -c boot.host_shutdown_timeout=1 -d root,size=16MiB")
    covey(member, f"config device add {name} cd disk pool=nas source=cd boot.priority=10")
    covey(member, f"start {name}")


def manual(cluster, nas):
    """Includes the recipe for owners: any user of an instance can write to a private directory."""
    first = cluster[1]
    nfs_servers.shell(f"cd {nas.root}/mapped; mkdir -m 700 films; echo film >films/one; chown -R {OWNER}:{OWNER} films")
    for line in "".join(block.commands for block in blocks("nfs.md") if block.has_commands).splitlines():
        line = line.replace("nas.lan:/covey", f"{NAME}:/open").replace("nas.lan:/media", f"{NAME}:/mapped")
        printed = covey(first, line.removeprefix("covey ").replace("debian", "busybox"))
    assert "Volume library/films: It is not in the backups" in printed, printed
    covey(first, "exec web --user 33 -- sh -ec 'cp /srv/films/one /srv/films/two; cp /srv/films/one /srv/uploads'")
    assert (nas.root / "mapped/films/two").stat().st_uid == OWNER
    assert (data_directories(nas)[0] / "rootfs/one").stat().st_uid == BASE + 33
    delete_all(first, nas)
    assert sorted(os.listdir(nas.root / "mapped/films")) == ["one", "two"]
    shutil.rmtree(nas.root / "mapped/films")


def refusals(cluster, nas):
    first = cluster[1]
    fails(first, "needs source=HOST:/PATH", "storage create bad nfs")
    fails(first, '"soft" is not allowed', f"storage create bad nfs source={ADDRESS}:/open nfs.mount_options=soft")
    fails(first, "Failed to mount", f"storage create bad nfs source={ADDRESS}:/missing")
    first.covey("storage", "delete", "bad", check=False)
    create_pool(first)
    shown = covey(first, "storage show nas")
    assert "volatile.nfs.id: " in shown and "ceph" not in shown, shown
    assert re.search(r" nfs4 \S*nosuid\S*vers=4\.2\S*,hard,", pathlib.Path("/proc/self/mounts").read_text("utf-8"))
    fails(first, "cannot hold a root disk", "init busybox c1 --storage nas")
    fails(first, "cannot hold the disks of virtual machines", "storage volume create nas disk --type block")
    fails(first, "cannot limit the size", "storage volume create nas big size=1GiB")
    fails(first, "cannot limit the size", "storage set nas volume.size=1GiB")
    fails(first, "no idmapped mounts", "storage volume create nas big security.shifted=true")
    covey(first, "storage volume create nas data")
    fails(first, "cannot be used", "config set storage.images_volume nas/data")
    for export, text in (("squashed", "no_root_squash"), ("mapped", "no_root_squash"), ("frozen", "read-only")):
        os.chmod(nas.root / export, 0o777)
        covey(first, f"storage create {export} nfs source={ADDRESS}:/{export}")
        fails(first, text, f"storage volume create {export} data")
        assert not list((nas.root / export).glob(".covey-*"))


def volumes(cluster, nas):
    """The files have owners that a container's root could neither read nor create on NFS."""
    first, last = cluster[1], cluster.members[-1]
    create_pool(first)
    covey(first, f"storage create second nfs source=[{ADDRESS6}]:/open")
    covey(first, "storage volume create nas data initial.uid=70 initial.gid=70 initial.mode=0777")
    launch(last, "a", "data")
    assert run(first, "a", "stat -c %u /data; echo one >/data/file") == "70\n"
    files = data_directories(nas)[0] / "rootfs"
    nfs_servers.shell(f"""cd {files}; mkdir -m 700 private; head -c 300000 /dev/urandom >private/random
        chmod 600 private/random; ln private/random hard; chown -R {BASE + 12}:{BASE + 34} private
        touch nobodys; chown {BASE + 65534}:{BASE + 65534} nobodys""")
    wanted = files_on_server(files)
    covey(first, "storage volume snapshot nas data s0")
    assert not first.rest.get("/1.0/storage-pools/nas/volumes/custom/data/snapshots/s0").get("consistency")
    archive = nas.root.parent / "data.tar.gz"
    covey(first, f"storage volume export nas data {archive} --volume-only")
    covey(first, f"storage volume import second {archive} imported")
    covey(first, "storage volume copy nas/data default/local --volume-only")
    covey(first, "storage volume move default/local second/moved")
    for directory in (nas.root / "open/.covey-second/custom").iterdir():
        assert files_on_server(directory / "rootfs") == wanted
    run(first, "a", "echo two >/data/file")
    covey(first, "storage volume copy nas/data second/moved --refresh --volume-only")
    assert covey(first, "storage volume file pull second moved/file -") == "two\n"
    covey(first, "stop --force a")
    covey(first, "storage volume restore nas data s0")
    covey(first, "config set a security.idmap.isolated=true")
    covey(first, "start a")
    assert run(first, "a", "cat /data/file; stat -c %u /data/private") == "one\n12\n"
    iso = import_iso(first, nas)
    assert [one.read_bytes() for one in nas.root.glob("open/.covey-nas/data/*/rootfs/root.img")] == [iso]


def own_volume(cluster, _):
    """A container's root cannot give a file away on NFS."""
    create_pool(cluster[1])
    own_volumes.Check(cluster, "default", "nas", owner="0:0").run()


def copy_library_in_use(member):
    """The container b can write to mapped/media, in whose export covey cannot create anything."""
    covey(member, "storage volume copy mapped/media default/copied")
    assert covey(member, "storage volume file pull default copied/new/two -") == "new\n"
    covey(member, "storage volume unset mapped media backups.schedule")
    for line in ("backup create t b", "backup create t mapped/media", "storage volume set mapped media "
                 "backups.schedule=@never", "backup create t mapped/media"):
        result = member.covey(*line.split(), seconds=SECONDS)
        assert "inconsistent" not in result.stderr, result.stderr
    listed = json.loads(covey(member, "backup list t --format json"))
    assert {one["name"] for one in listed if one.get("consistency") == "none"} == {"media"}, listed
    assert "backup-flawed" not in json.dumps(incidents(member))
    fails(member, "--storage", "backup restore t mapped/media back")
    covey(member, "backup restore t mapped/media back --storage default")
    for name in ("copied", "back"):
        assert "@never" not in covey(member, f"storage volume show default {name}")


def acls(cluster, nas):
    """The kernel's server shows a POSIX ACL as an NFSv4 ACL."""
    first = cluster[1]
    shared = nas.root / "open/team/shared"
    shared.parent.mkdir()
    shared.touch()
    entries = (1, 6, -1), (2, 6, 4242), (4, 4, -1), (16, 6, -1), (32, 4, -1)  # user:4242:rw-
    os.setxattr(shared, "system.posix_acl_access",
                struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries))
    create_pool(first)
    covey(first, "storage volume create nas team nfs.directory=team")
    for member in cluster:
        fails(first, "NFSv4 ACL", f"storage volume copy nas/team default/team --destination-target {member.name}")
    shared.unlink()
    covey(first, "storage volume copy nas/team nas/copy")


def library(cluster, nas):
    """The manual's recipe for owners, and every way in which covey could change an existing directory."""
    first = cluster[1]
    nfs_servers.shell(f"""cd {nas.root}; for export in {' '.join(nfs_servers.EXPORTS)}; do
        mkdir -p $export/media/films; echo film >$export/media/films/one; chown -R {OWNER}:{OWNER} $export/media; done
        chmod 700 mapped/media; ln -s media open/link""")
    create_pool(first)
    before = tree(nas.root / "open/media")
    fails(first, "does not exist", "storage volume create nas media nfs.directory=missing")
    fails(first, "symbolic link", "storage volume create nas media nfs.directory=link/films")
    fails(first, "belong to covey", "storage volume create nas media nfs.directory=.covey-nas/data")
    fails(first, "never changes the owner", "storage volume create nas media nfs.directory=media initial.uid=5")
    covey(first, "storage volume create nas media nfs.directory=media")
    launch(first, "a", "media", **{"security.idmap.isolated": "true"})
    assert run(first, "a", "cat /data/films/one") == "film\n"
    assert "Volume nas/media: It is not in the backups" in covey(first, "info a")
    fails(first, "creates nothing", "config device add a new disk pool=nas source=media/new path=/new initial.uid=5")
    fails(first, "would change the owner",
          "config device add a new disk pool=nas source=media path=/new initial.copy=true")
    covey(first, "config device add a films disk pool=nas source=media/films path=/films initial.uid=5")
    fails(first, "cannot be changed", "storage volume unset nas media nfs.directory")
    fails(first, "has no snapshots", "storage volume snapshot nas media")
    covey(first, "storage volume copy nas/media nas/copy")
    assert "nfs.directory" not in covey(first, "storage volume show nas copy")
    fails(first, "never replaces", "storage volume copy nas/copy nas/media --refresh")
    target = nas.root.parent / "target"
    target.mkdir()
    covey(first, f"backup target add t {target} format=archive")
    covey(first, "backup create t a")
    assert "media" not in covey(first, "backup list t")
    covey(first, "storage volume set nas media backups.schedule=@monthly backups.target=t")
    assert "Volume nas/media: It is in the backups" in covey(first, "info a")
    covey(first, "backup create t a")
    covey(first, "stop --force a")
    fails(first, "never replaces", "backup restore t nas/media --in-place")
    fails(first, "The restore would be incomplete", "backup restore t a --in-place")
    covey(first, "backup restore t nas/media restored")
    assert covey(first, "storage volume file pull nas restored/films/one -") == "film\n"
    covey(first, "delete --force a")
    fails(first, "cannot move to another pool", "storage volume move nas/media default/media")
    covey(first, "storage volume rename nas media renamed")
    covey(first, "project create shop -c restricted=true")
    covey(first, "storage volume move nas/renamed nas/renamed --target-project shop")
    certificate = harness.client_certificate()
    first.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "restricted": True, "projects": ["shop"],
                                          "certificate": harness.certificate_body(certificate)})
    tenant, shop = first.tls(certificate), "/1.0/storage-pools/nas/volumes/custom?project=shop"
    refused(403, "Only an administrator", tenant.post, shop, {"name": "all", "config": {"nfs.directory": "media"}})
    tenant.post(shop, {"name": "own"}, timeout=SECONDS)
    assert sorted(one["name"] for one in tenant.get(f"{shop}&recursion=1")) == ["own", "renamed"]
    fails(first, "contains volumes that covey has created", "storage volume create nas all nfs.directory=.")
    covey(first, f"storage create inner nfs source={NAME}:/open/media/films")
    fails(first, "is in the existing directory", "storage volume create inner data")
    assert covey(first, "storage volume file pull nas renamed/films/one - --project shop") == "film\n"
    first.rest.delete("/1.0/projects/shop?force=1", timeout=SECONDS)
    launch(first, "b")
    for export in ("squashed", "frozen", "mapped"):
        covey(first, f"storage create {export} nfs source={ADDRESS}:/{export}/media")
        covey(first, f"storage volume create {export} media nfs.directory=.")
        covey(first, f"storage volume attach {export} media b {export} /{export}")
        assert run(first, "b", f"cat /{export}/films/one") == "film\n"
    run(first, "b", "mkdir /mapped/new; echo new >/mapped/new/two")
    fails(first, "Read-only file system", "exec b touch /frozen/new")
    fails(first, "Permission denied", "exec b touch /squashed/new")
    (nas.root.parent / "three").write_text("three", encoding="utf-8")
    covey(first, f"storage volume file push {nas.root.parent}/three mapped media/new/three")
    covey(first, f"file push {nas.root.parent}/three b/mapped/new/four")
    fails(first, "--uid 0 --gid 0", f"file push {nas.root.parent}/three b/mapped/new/five --uid 33")
    assert [one.stat().st_uid for one in (nas.root / "mapped/media/new").iterdir()] == [OWNER] * 3
    copy_library_in_use(first)
    delete_all(first, nas)
    assert tree(nas.root / "open/media") == before


def restart_under_load(cluster, nas):
    first = cluster[1]
    create_pool(first)
    covey(first, "storage volume create nas data")
    launch(first, "a", "data")
    script = """cd /data; exec 3>>log; i=0; while [ ! -e /stop ]; do i=$((i + 1)); head -c 65536 /dev/urandom >/block
        cp /block $i; sync $i; echo $i $(md5sum </block) | tee -a /log >&3; done"""
    with subprocess.Popen([harness.program("covey"), "exec", "a", "--", "sh", "-ec", script],
                          env=first.environment(), stdin=subprocess.DEVNULL) as load:
        files = data_directories(nas)[0] / "rootfs"
        for restarts in (2, 1, 0):
            count = len(list(files.iterdir()))
            wait_until(lambda: len(list(files.iterdir())) > count + 20, SECONDS, "more files", every=0.5)
            if restarts:
                nas.stop()
                nas.start()
        run(first, "a", "touch /stop")
        assert load.wait(SECONDS) == 0
    log = run(first, "a", "cat /log")
    assert (files / "log").read_text(encoding="utf-8") == log
    for name, digest, _ in map(str.split, log.splitlines()):
        assert hashlib.md5((files / name).read_bytes()).hexdigest() == digest, name


def threads_in_nfs(member):
    tasks = pathlib.Path(f"/proc/{member.process.pid}/task")
    return [one for one in tasks.iterdir() if re.search(r"\) D ", (one / "stat").read_text(encoding="utf-8"))]


def mounts_of(member):
    paths = [line.split()[1] for line in pathlib.Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines()]
    return [path for path in reversed(paths) if path.startswith(f"{member.dir}/storage-")]


def power_off(member, name):
    """In this machine, the harness does not recognize the member's container by itself, and cannot drop packets."""
    init = member.rest.get(f"/1.0/instances/{name}/state")["pid"]
    monitor = int(re.search(r"PPid:\s*(\d+)", pathlib.Path(f"/proc/{init}/status").read_text(encoding="utf-8"))[1])
    os.kill(monitor, signal.SIGSTOP)
    leftovers.kill_host_processes(member)
    for pid in (monitor, init):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    for path in mounts_of(member):
        subprocess.run(["umount", "--lazy", path], check=True)


def hang(cluster, nas):
    """While the server hangs, one member restarts its daemon, and the other one reboots. No cache hides an access."""
    first, second = cluster[1], cluster[2]
    create_pool(first, "nfs.mount_options=actimeo=0")
    for name in ("data", "spare", "scratch"):
        covey(first, f"storage volume create nas {name}")
    (nas.root / "open/films").mkdir()
    covey(first, "storage volume create nas films nfs.directory=films")
    covey(first, f"storage create library nfs source={NAME}:/mapped")
    launch(first, "user1", "data")
    covey(first, "storage volume attach nas films user1 /films")
    launch(second, "user2", "data")
    launch(first, "user3", "scratch")
    launch(second, "other")
    covey(first, "init busybox user5 --target node1")
    covey(first, "storage volume attach nas films user5 /films")
    import_iso(first, nas)
    launch_machine(first, "user4")
    run(first, "user1", "echo kept >/data/file")
    covey(first, "storage volume snapshot nas data s0")
    assert first.rest.get("/1.0/storage-pools/nas/volumes/custom/data/snapshots/s0")["consistency"] == "none"
    for copy in ("nas/copy", "default/copy --destination-target node2"):
        fails(first, "can write to the volume on another cluster member", f"storage volume copy nas/data {copy}")
    nas.hang()
    second.stop(signal.SIGPWR, SECONDS)
    assert not mounts_of(second)
    nas.resume()  # the members share a kernel, in which the shutdown's sync would have waited for the next writers
    for name in ("user1", "user3"):  # they keep unwritten data
        run(first, name, "exec 3>/data/log; while :; do echo line; sleep 1; done </dev/null >&3 2>&1 &")
    nas.hang()
    second.start()
    wait_until(lambda: instance(first, "other")["status"] == "Running", 120, "the other instance", every=1)
    first.restart()
    cluster.wait_online()
    for line in ("list", "list -c nsDm", "info user1", "info user4", "storage list", "storage volume list nas",
                 "storage info default", "query /1.0/metrics", "cluster list", "launch busybox new --target node1",
                 "snapshot new", "exec new true", "restart --force new", "delete --force new",
                 "storage volume delete nas spare"):
        covey(first, line, PROMPT_SECONDS)
    first.covey("status", check=False, seconds=PROMPT_SECONDS)
    fails(first, "open files on the NFS server", "stop --force user3")
    for line in ("storage volume create nas late", "start user5"):
        fails(first, "does not answer", line)
    wait_until(lambda: all(word in json.dumps(incidents(first)) for word in ("user2", "library")), 120, "the incident",
               every=3)
    found = incidents(first)
    print(first.covey("doctor", check=False).stdout, flush=True)
    assert len(found) == 1 and "Start or repair the NFS server" in json.dumps(found), found
    for member in cluster:
        wait_until(lambda: not threads_in_nfs(member), 10, "no thread that waits for the server")
    nas.resume()
    wait_until(lambda: instance(first, "user2")["status"] == "Running", SECONDS, "the start of user2", every=2)
    assert run(first, "user1", "cat /data/file") == run(first, "user2", "cat /data/file") == "kept\n"
    wait_until(lambda: instance(first, "user3")["status"] == "Stopped", SECONDS, "the stop of user3", every=2)
    covey(first, "start user3 user5")
    wait_until(lambda: not incidents(first), SECONDS, "the end of the incident", every=3)
    (nas.root / "open/films").rmdir()


def new_address(cluster, nas):
    """Follows the other half of the advice. The server also speaks only NFS 4.1 by then."""
    first = cluster[1]
    covey(first, f"storage create nas nfs source={ADDRESS}:/open")
    covey(first, "storage volume create nas data")
    launch(first, "user1", "data")
    run(first, "user1", "echo kept >/data/file")
    nas.stop()
    nas.start("1" if isinstance(nas, nfs_servers.Ganesha) else "-N 4.2")
    nas.change_address(ADDRESS, OTHER_ADDRESS)
    wait_until(lambda: incidents(first), 120, "the incident", every=3)
    advice = re.search(r'covey (storage set \S+ nfs.host=)ADDRESS', json.dumps(incidents(first)))
    covey(first, advice[1] + OTHER_ADDRESS)
    covey(first, "restart --force user1")
    assert run(first, "user1", "cat /data/file") == "kept\n"
    assert "vers=4.1" in pathlib.Path("/proc/self/mounts").read_text(encoding="utf-8")
    wait_until(lambda: not incidents(first), SECONDS, "the end of the incident", every=3)
    nas.change_address(OTHER_ADDRESS, ADDRESS)  # the server is now gone for good
    for line in ("delete --force user1", "storage volume delete nas data", "storage delete nas"):
        covey(first, line)
    nfs_servers.shell(f"rm -r {nas.root}/open/.covey-nas")


def failover(cluster, nas):
    """node2 cannot mount the export, so everything must go to node1."""
    first, second, third = cluster
    covey(first, "config set cluster.healing_threshold=40")  # now, so that node3 never has an unlimited lease
    create_pool(first)
    covey(first, "storage volume create nas data")
    launch(third, "user1", "data", **{"replica.members": "2"})
    run(first, "user1", "echo one >/data/file")
    covey(first, "cluster wait --timeout 120")
    mount = pathlib.Path(second.dir, "storage-mounts/nas")
    nfs_servers.shell(f"umount --lazy {mount}; rmdir {mount}; touch {mount}")
    wait_until(lambda: "pool-unavailable" in json.dumps(first.rest.get("/1.0/cluster/problems")), 120, "the fault",
               every=3)
    covey(first, "cluster evacuate node3 --force")
    assert instance(first, "user1")["location"] == "node1"
    run(first, "user1", "echo two >>/data/file")
    covey(first, "cluster restore node3 --force")
    covey(first, "cluster wait --timeout 120")
    run(first, "user1", "echo three >>/data/file; sync /data/file")
    power_off(third, "user1")
    wait_until(lambda: [instance(first, "user1")[key] for key in ("location", "status")] == ["node1", "Running"],
               SECONDS, "the failover", every=2)
    assert run(first, "user1", "cat /data/file") == "one\ntwo\nthree\n"
    mount.unlink()
    covey(first, "cluster remove node3 --force --host-is-off --yes")


def sizes(cluster, nas):
    """The server hangs in the middle of a measurement."""
    first = cluster[1]
    create_pool(first, "nfs.mount_options=actimeo=0")
    covey(first, "storage volume create nas data")
    files = data_directories(nas)[0] / "rootfs"
    (files / "large").write_bytes(os.urandom(5 << 20))
    covey(first, "storage volume snapshot nas data s0")
    (nas.root / "open/films").mkdir()
    covey(first, "storage volume create nas films nfs.directory=films")
    users = pool_usage.await_sizes(first, "nas", "", {"volume data": (5, 6), "snapshot data/s0": (5, 6)})
    assert users["volume films"]["bytes"] == -1, users
    programs = pathlib.Path(f"{first.dir}.programs")
    programs.mkdir()
    (programs / "du").write_text(WAITING_DU.format(programs), encoding="utf-8")
    (programs / "du").chmod(0o755)

    def measurements():
        return subprocess.run(["pgrep", "-x", "du"], capture_output=True, check=False).stdout
    with hidden(first, "/usr/local/sbin", source=programs):
        covey(first, "storage volume create nas unmeasured")
        wait_until(lambda: pool_usage.usage_on(first, "nas", "") and (programs / "waits").exists(), SECONDS,
                   "a measurement")
    nas.hang()
    (programs / "waits").unlink()
    wait_until(lambda: pool_usage.usage_on(first, "nas", "")["error"], PROMPT_SECONDS, "an answer without the space")
    assert measurements()
    cluster.leader().restart()
    wait_until(lambda: not measurements(), PROMPT_SECONDS, "the end of the measurement")
    nas.resume()
    (nas.root / "open/films").rmdir()
    pool_usage.await_sizes(first, "nas", "", {"volume data": (5, 6)})


def as_separate_clients():
    """The members share a kernel, so the server would not recall one member's delegation when another one writes."""
    pathlib.Path("/proc/sys/fs/leases-enable").write_text("0", encoding="ascii")


def caches(cluster, nas):
    """A member has cached the attributes of a file, which another member changes without changing its directory."""
    first, second = cluster[1], cluster[2]
    as_separate_clients()
    create_pool(first, "nfs.mount_options=actimeo=600")
    covey(first, "storage volume create nas data")
    launch(first, "one", "data")
    run(first, "one", "echo first >/data/file")
    covey(first, "storage volume copy nas/data default/copy --destination-target node1")
    launch(second, "two", "data")
    archive, text = nas.root.parent / "data.tar.gz", "first\n"
    for line in ("storage volume copy nas/data default/copy --destination-target node1 --refresh",
                 f"storage volume export nas data {archive}", "storage volume snapshot nas data s0"):
        covey(first, "start --all")
        for name in ("one", "two"):
            run(first, name, "ls -l /data")
        text += "more\n"
        run(first, "two", "echo more >>/data/file")
        covey(first, "stop --force two")
        covey(first, line)
    assert covey(first, "storage volume file pull default copy/file - --target node1") == "first\nmore\n"
    assert subprocess.check_output(["tar", "-xOf", archive, "--wildcards", "*/file"]) == b"first\nmore\nmore\n"
    assert [one.read_text("ascii") for one in nas.root.glob("open/.covey-nas/data/*/rootfs/file")] == [text] * 2
    covey(first, "stop --force one")
    covey(first, "config set two security.idmap.isolated=true")
    for name in ("two", "one"):  # each shifts the owners
        covey(first, f"start {name}")
        assert run(first, name, "stat -c %u /data /data/file; echo more >>/data/file") == "0\n0\n"
        covey(first, f"stop --force {name}")


def walk(cluster, nas, seed="1"):
    as_separate_clients()
    nfs_walk.run(int(seed), WALK_STEPS, cluster, nas)


STEPS = (caches, walk, manual, refusals, volumes, own_volume, acls, library, sizes, restart_under_load, hang,
         new_address, failover)


def check(server, members, *steps):
    harness.CURRENT = harness.Test("nfs")
    try:
        background.speed_up()
        nas = {"kernel": nfs_servers.KernelServer, "ganesha": nfs_servers.Ganesha}[server]()
        nas.start()
        cluster = harness.Cluster(int(members))
        cluster.import_image()
        for name, *arguments in (step.split("=") for step in steps):
            began = time.monotonic()
            next(step for step in STEPS if step.__name__ == name)(cluster, nas, *arguments)
            delete_all(cluster[1], nas)
            print(f"ok {name}: {time.monotonic() - began:.0f} s", flush=True)
        assert not any(member.log_defects() for member in cluster)
    except BaseException:
        for member in harness.CURRENT.members:
            print(member.name, member.log_tail(), flush=True)
        raise


if __name__ == "__main__":
    check(*sys.argv[1:])
