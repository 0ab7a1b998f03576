"""CephFS pools: instances on several members use one volume at once. vm/cephfs_cluster and vm/cephfs_kernel provide an
existing Ceph with the file system "files"."""
import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess

import background
import crashes
import leftovers
import machines
import pool_usage
from browser import run_script
from harness import Cluster, Skip, execute, main, refused, test, wait_until
from restic_program import use_restic

SECONDS = 300
VOLUMES = "/1.0/storage-pools/shared/volumes/custom"
DATA = {"type": "disk", "pool": "shared", "source": "data", "path": "/data"}
SUMS = "cd /data; find . -type f | sort | xargs md5sum; stat -c '%n %u %g %a %h' $(find . -mindepth 1 | sort)"


def run(member, name, command, good=True):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert (code == 0) == good, (command, code, out, err)
    return (out if good else err).decode()


def covey(member, *arguments):
    return member.covey(*arguments, seconds=SECONDS).stdout


def is_refused(member, text, *arguments):
    result = member.covey(*arguments, check=False, seconds=SECONDS)
    assert result.returncode != 0 and text in result.stderr, (arguments, result.stdout, result.stderr)


def create_pool(cluster, name, config):
    for member in cluster if len(cluster.members) > 1 else ():
        cluster[1].rest.post(f"/1.0/storage-pools?target={member.name}", {"name": name, "driver": "cephfs"})
    cluster[1].rest.post("/1.0/storage-pools", {"name": name, "driver": "cephfs", "config": config}, timeout=SECONDS)


def launch(member, name, target, volume="data", **config):
    body = {"name": name, "source": {"type": "image", "alias": "busybox"},
            "config": {"boot.host_shutdown_timeout": "1", **config}, "devices": {"data": {**DATA, "source": volume}}}
    member.rest.post(f"/1.0/instances?target={target.name}", body, timeout=SECONDS)
    covey(member, "start", name)


def mount_of(member, pool="shared"):
    member.rest.get(f"/1.0/storage-pools/{pool}/resources?target={member.name}", timeout=SECONDS)
    return pathlib.Path(member.dir, "storage-mounts", pool)


def mounts_of(member):
    lines = map(str.split, pathlib.Path("/proc/self/mounts").read_text().splitlines())
    return [line[1] for line in lines if line[1].startswith(f"{member.dir}/") and "ceph" in line[2]]


def stored(member):
    """The numbers of directories, their snapshots, and unfinished work in the file system."""
    mount = mount_of(member)
    with contextlib.suppress(FileNotFoundError):  # a removal is in progress
        directories = list((mount / "data").iterdir())
        return (len(directories), sum(len(os.listdir(one / ".snap")) for one in directories),
                len(os.listdir(mount / "work")))


def wait_for_stored(member, directories, snapshots):
    wait_until(lambda: stored(member) == (directories, snapshots, 0), 90, "the removal of what nothing names", every=1)


def content(member, volume, pool="shared"):
    """What a new container finds in the volume."""
    covey(member, "config", "device", "add", "reader", "data", "disk", f"pool={pool}", f"source={volume}", "path=/data")
    found = run(member, "reader", SUMS)
    covey(member, "config", "device", "remove", "reader", "data")
    return found


def bad_pools_are_refused(cluster):
    first = cluster[1]
    refused(400, "not FILE-SYSTEM or FILE-SYSTEM/PATH", first.rest.post, "/1.0/storage-pools",
            {"name": "bad", "driver": "cephfs", "config": {"cephfs.path": "files/../x"}})
    create_pool(cluster, "owner", {"cephfs.path": "files/tenant/owner"})
    for text, path in (("no file system", "missing"), ("is not empty", "files/tenant"),
                       ("in use by another storage pool", "files/tenant/owner")):
        refused(400, text, create_pool, cluster, "bad", {"cephfs.path": path})
        covey(first, "storage", "delete", "bad")
    assert len(os.listdir(mount_of(first, "owner") / "members")) == len(cluster.members)
    covey(first, "storage", "delete", "owner")


def pool_is_created(cluster):
    """The user has no permissions outside of /tenant, and the path has belonged to a pool that was deleted."""
    first = cluster[1]
    create_pool(cluster, "shared", {"cephfs.path": "files/tenant/owner", "cephfs.user.name": "tenant"})
    cluster.import_image()
    is_refused(first, "has only custom volumes", "init", "busybox", "c1", "--storage", "shared")
    is_refused(first, 'content type "filesystem"', "storage", "volume", "create", "shared", "disk", "--type", "block")
    first.rest.post(f"{VOLUMES}?target=node1", {"name": "data", "config": {"size": "16MiB"}})
    refused(409, "already exists", cluster[2].rest.post, VOLUMES, {"name": "data"})
    assert first.rest.get(f"{VOLUMES}/data")["location"] == ""
    covey(first, "launch", "busybox", "reader", "--target", cluster[2].name, "-c", "boot.host_shutdown_timeout=1")


def members_share_files_and_locks(cluster):
    first = cluster[1]
    launch(first, "a", cluster[1])
    launch(first, "b", cluster[2])
    run(first, "a", "cd /data; mkdir d; head -c 300000 /dev/urandom >d/random; ln d/random hard; chown 12:34 d hard")
    run(first, "b", "echo from-b >/data/b; chmod 4750 /data/b")
    assert run(first, "a", SUMS) == run(first, "b", SUMS) and "./hard 12 34 644 2" in run(first, "b", SUMS)
    paths = [f"/proc/{first.rest.get(f'/1.0/instances/{name}/state')['pid']}/root/data/b" for name in "ab"]
    assert subprocess.run(["flock", paths[0], "flock", "--nonblock", paths[1], "true"], check=False).returncode == 1
    assert covey(first, "storage", "volume", "file", "pull", "shared", "data/b", "-") == "from-b\n"
    assert "not permitted" in run(first, "b", "mkdir /data/.snap/own", good=False)


def quota_applies_to_all(cluster):
    """Clients learn of the usage with a delay, so they can write somewhat more."""
    first = cluster[1]
    fill = "for i in $(seq 40); do dd if=/dev/zero of=/data/fill$i bs=1M count=2 conv=fsync || exit; sleep 0.5; done"
    assert "quota exceeded" in run(first, "b", fill, good=False)
    wait_until(lambda: first.rest.get(f"{VOLUMES}/data/state")["usage"]["used"] > 8 << 20, 30, "the usage", every=1)
    pool_usage.await_sizes(first, "shared", "", {"volume data": (8, 100)})
    is_refused(first, "more than a size of", "storage", "volume", "set", "shared", "data", "size=1MiB")
    covey(first, "storage", "volume", "set", "shared", "data", "size=1GiB")
    run(first, "a", "dd if=/dev/zero of=/data/fill0 bs=1M count=2 conv=fsync && rm /data/fill*")


def snapshots_are_restored(cluster):
    first = cluster[1]
    run(first, "b", "echo unsynced >/data/cached")
    covey(first, "storage", "volume", "snapshot", "shared", "data", "s0")
    at_s0 = run(first, "a", SUMS)
    run(first, "b", "rm /data/cached; echo changed >>/data/hard")
    covey(first, "storage", "volume", "snapshot", "shared", "data", "s1")
    at_s1 = run(first, "a", SUMS)
    assert stored(first) == (1, 2, 0) and at_s0 != at_s1
    covey(first, "stop", "--force", "a")
    is_refused(first, 'running instance "b"', "storage", "volume", "restore", "shared", "data", "s0")
    covey(first, "stop", "--force", "b")
    for snapshot, wanted in (("s0", at_s0), ("s1", at_s1)):
        covey(first, "storage", "volume", "restore", "shared", "data", snapshot)
        assert content(first, "data") == wanted
    wait_for_stored(first, 2, 2)
    covey(first, "storage", "volume", "delete", "shared", "data/s1")
    covey(first, "start", "a", "b")
    cluster.at_s0, cluster.now = at_s0, at_s1


def copies_and_backups_are_complete(cluster):
    first, second = cluster[1], cluster[2]
    archive = os.path.join(first.test.dir, "data.tar.gz")
    covey(first, "storage", "volume", "export", "shared", "data", archive)
    covey(second, "storage", "volume", "import", "shared", archive, "imported")
    covey(first, "storage", "volume", "copy", "shared/data", "shared/copy")
    pool = first.rest.get("/1.0/profiles/default")["devices"]["root"]["pool"]
    covey(first, "storage", "volume", "move", "shared/copy", f"{pool}/copy", "--destination-target", second.name)
    assert content(first, "copy", pool) == cluster.now
    covey(first, "storage", "volume", "move", f"{pool}/copy", "shared/copy")
    run(first, "a", "echo later >/data/later")
    covey(first, "storage", "volume", "copy", "shared/data", "shared/copy", "--refresh")
    for name, wanted in (("imported", cluster.now), ("copy", run(first, "b", SUMS))):
        assert content(first, name) == wanted
        covey(first, "storage", "volume", "restore", "shared", name, "s0")
        assert content(first, name) == cluster.at_s0
        covey(first, "storage", "volume", "delete", "shared", name)
    covey(first, "storage", "volume", "delete", "shared", "data/s0")
    wait_for_stored(first, 1, 0)


def open_session(member):
    stream = socket.socket(socket.AF_UNIX)
    stream.settimeout(60)
    stream.connect(f"{member.dir}/unix.socket")
    stream.sendall(f"GET {VOLUMES}/data/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"
                   "Upgrade: sftp\r\n\r\n".encode())
    assert stream.recv(4096).startswith(b"HTTP/1.1 101 ")
    return stream


def owners_change_only_for_a_sole_user(cluster):
    first = cluster[1]
    wanted = run(first, "a", SUMS)
    covey(first, "stop", "--force", "b")
    covey(first, "config", "set", "b", "security.idmap.isolated=true")
    is_refused(first, "an instance on another cluster member is using it", "start", "b")
    assert run(first, "a", SUMS) == wanted
    covey(first, "stop", "--force", "a")
    with open_session(first) as session:  # the volume was created on this member
        covey(first, "start", "b")
        assert session.recv(1) == b"", "a session could still create files with the former owners"
    assert run(first, "b", SUMS) == wanted
    is_refused(first, "an instance on another cluster member is using it", "start", "a")
    covey(first, "stop", "--force", "b")
    covey(first, "config", "unset", "b", "security.idmap.isolated")
    covey(first, "start", "a")
    covey(first, "start", "b")
    assert run(first, "b", SUMS) == wanted


def instances_move_alone(cluster):
    first = cluster[1]
    covey(first, "cluster", "evacuate", "node2", "--force")
    moved = first.rest.get("/1.0/instances/b")
    assert moved["location"] != "node2" and moved["status"] == "Running", moved
    run(first, "b", "echo moved >/data/moved")
    covey(first, "cluster", "restore", "node2", "--force")
    assert run(first, "a", "cat /data/moved") == run(first, "b", "cat /data/moved") == "moved\n"


def crashes_leave_nothing(cluster):
    first, third = cluster[1], cluster[3]
    third.rest.post(f"{VOLUMES}?target=node3", {"name": "other"})
    third.covey("storage", "volume", "file", "push", "-", "shared", "other/file", stdin="kept")
    covey(third, "storage", "volume", "snapshot", "shared", "other", "s0")
    crashes.crash_during(third, "volume:filled", third.covey, "storage", "volume", "restore", "shared", "other", "s0",
                         check=False)
    third.start()
    cluster.wait_online()
    wait_until(lambda: not any(one.rest.get("/1.0/operations").get("running") for one in cluster), SECONDS,
               "the end of the resumed restore", every=1)
    assert "./file" in content(first, "other")
    covey(first, "storage", "volume", "delete", "shared", "other")
    wait_for_stored(first, 1, 0)


def dead_client_is_replaced(cluster):
    first = cluster[1]
    subprocess.run(["pkill", "-KILL", "--full", f"^ceph-fuse .* {mount_of(cluster[2])}$"], check=True)
    covey(first, "restart", "--force", "b")
    assert run(first, "b", SUMS) == run(first, "a", SUMS)


def hanging_server_blocks_nothing_else(cluster):
    first, second = cluster[1], cluster[2]
    server = int(subprocess.run(["pgrep", "--exact", "ceph-mds"], check=True, capture_output=True).stdout)
    os.kill(server, signal.SIGSTOP)
    try:
        operation = first.rest.post(f"{VOLUMES}/data/snapshots", {"name": "late"}, wait=False)
        second.restart()
        covey(first, "launch", "busybox", "local", "--target", "node2")
        covey(first, "delete", "--force", "local")
        wait_until(lambda: "metadata server" in json.dumps(first.rest.get("/1.0/cluster/problems", timeout=120)), 120,
                   "the doctor to name CephFS", every=5)
    finally:
        os.kill(server, signal.SIGCONT)
    first.rest.request("GET", f"/1.0/operations/{operation['id']}/wait?timeout=120", timeout=SECONDS)
    assert run(first, "b", SUMS) == run(first, "a", SUMS)
    first.covey("storage", "volume", "delete", "shared", "data/late", check=False)  # its wait may have ended


def volumes_outlive_their_member(cluster):
    """The member dies while it creates a volume. An instance with a local root disk needs no lease for its volume."""
    first, third = cluster[1], cluster[3]
    third.rest.post(f"{VOLUMES}?target=node3", {"name": "last"})
    launch(first, "c", third, "last")
    run(first, "c", "echo synced >/data/file; sync /data/file")
    assert not third.children("covey-watchdog")
    with crashes.waiting_at(third, "cephfs:filled", lambda: first.rest.post(
            f"{VOLUMES}?target=node3", {"name": "half", "source": {"type": "copy", "pool": "shared", "name": "last"}},
            wait=False)):
        third.expected_down = True
        leftovers.kill_host_processes(third)
    subprocess.run(["umount", "--lazy", *mounts_of(third)], check=True)
    wait_until(lambda: first.members()["node3"]["status"] == "Offline", 60, "node3 to be offline", every=1)
    covey(first, "cluster", "remove", "node3", "--force", "--host-is-off", "--yes")
    assert "./file" in content(first, "last")
    covey(first, "storage", "volume", "delete", "shared", "last")
    wait_for_stored(first, 1, 0)


def pool_is_deleted(cluster):
    first = cluster[1]
    covey(first, "delete", "--force", *(one["name"] for one in first.rest.get("/1.0/instances?recursion=1")))
    covey(first, "storage", "volume", "delete", "shared", "data")
    covey(first, "storage", "delete", "shared")
    assert not any(map(mounts_of, cluster))


def restricted_project_keeps_its_quota(member):
    covey(member, "project", "create", "shop", "-c", "restricted=true", "-c", "limits.disk=64MiB")
    create = ("storage", "volume", "create", "shared", "--project", "shop")
    covey(member, *create, "data", "size=48MiB")
    is_refused(member, "limits.disk", *create, "more", "size=48MiB")
    covey(member, "storage", "volume", "rename", "shared", "data", "renamed", "--project", "shop")
    covey(member, "storage", "volume", "delete", "shared", "renamed", "--project", "shop")


def targets_bring_the_files_back(member):
    run(member, "a", "cd /data; head -c 300000 /dev/urandom >random; ln random hard; chown 12:34 hard")
    covey(member, "storage", "volume", "snapshot", "shared", "data", "s0")
    at_s0 = run(member, "a", SUMS)
    for name in ("archive", "restic"):
        directory = pathlib.Path(member.test.dir, name)
        directory.mkdir()
        member.covey("backup", "target", "add", name, str(directory), f"format={name}", stdin="")
        run(member, "a", f"echo {name} >/data/{name}")
        wanted = run(member, "a", SUMS)
        covey(member, "backup", "create", name, "a")
        run(member, "a", "echo later >/data/later")
        covey(member, "backup", "recover", name, "shared/data", name)
        assert content(member, name) == wanted
        covey(member, "storage", "volume", "restore", "shared", name, "s0")
        assert content(member, name) == at_s0
        covey(member, "stop", "--force", "a")
        covey(member, "backup", "recover", name, "a", "--in-place")
        member.covey("start", "a", check=False)  # the recovery may have started it
        assert run(member, "a", SUMS) == wanted


def machine_shares_files_with_a_container(cluster):
    member = cluster[1]
    machines.prepare(cluster)
    machines.init(member, "v1")
    covey(member, "storage", "volume", "attach", "shared", "data", "v1", "/data")
    covey(member, "start", "v1")
    machines.wait_for_agent(member, "v1")
    assert machines.shell(member, "v1", "echo from-v1 >/data/v1; sync /data/v1; cat /data/restic") == "restic"
    assert run(member, "a", "cat /data/v1") == "from-v1\n"
    covey(member, "delete", "--force", "v1")


def need_ceph():
    if not os.path.exists("/etc/ceph/ceph.conf"):
        raise Skip("there is no Ceph cluster")


def run_steps(members, steps):
    need_ceph()
    background.speed_up()
    cluster = Cluster(members, config=background.SHORT_OFFLINE if members > 2 else None)
    if members > 2:
        crashes.allow_crashes(cluster[3]).restart()
        cluster.wait_online()
    for step in (bad_pools_are_refused, pool_is_created, members_share_files_and_locks, quota_applies_to_all,
                 snapshots_are_restored, copies_and_backups_are_complete, owners_change_only_for_a_sole_user, *steps,
                 pool_is_deleted):
        print(step.__name__, flush=True)
        step(cluster)


@test(1800, cost="long", needs="ceph")
def cephfs_is_shared_through_faults():
    run_steps(3, (instances_move_alone, crashes_leave_nothing, dead_client_is_replaced,
                  hanging_server_blocks_nothing_else, volumes_outlive_their_member))


@test(1800, cost="long", needs="ceph")
def cephfs_is_shared_on_a_single_server():
    need_ceph()
    machines.need_machines()
    use_restic()
    cluster = Cluster(1, formed=False)
    member = cluster[1]
    covey(member, "storage", "create", "default", "dir")
    covey(member, "profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    create_pool(cluster, "shared", {"cephfs.path": "files/single"})
    cluster.import_image()
    restricted_project_keeps_its_quota(member)
    covey(member, "storage", "volume", "create", "shared", "data")
    covey(member, "launch", "busybox", "reader", "-c", "boot.host_shutdown_timeout=1")
    covey(member, "init", "busybox", "a", "-c", "boot.host_shutdown_timeout=1")
    covey(member, "storage", "volume", "attach", "shared", "data", "a", "/data")
    covey(member, "start", "a")
    targets_bring_the_files_back(member)
    machine_shares_files_with_a_container(cluster)
    for name in ("archive", "restic"):
        covey(member, "storage", "volume", "delete", "shared", name)
    pool_is_deleted(cluster)


@test(600, cost="long", needs="ceph")
def cephfs_pool_is_created_in_the_browser():
    need_ceph()
    cluster = Cluster(2)
    cluster.import_image()
    create_pool(cluster, "owner", {"cephfs.path": "files/tenant/owner"})  # as admin, who can create the path
    covey(cluster[1], "storage", "delete", "owner")
    run_script(cluster, "cephfs.js")
    for name, member in zip("ab", cluster):
        launch(member, name, member)
    run(cluster[1], "a", "echo shared >/data/file")
    assert run(cluster[2], "b", "cat /data/file") == "shared\n"
    covey(cluster[1], "delete", "--force", "a", "b")
    covey(cluster[1], "storage", "volume", "delete", "shared", "data")
    covey(cluster[1], "storage", "delete", "shared")


@test(3600, cost="long", needs="ceph")
def cephfs_is_shared():
    run_steps(2, ())


if __name__ == "__main__":
    main()
