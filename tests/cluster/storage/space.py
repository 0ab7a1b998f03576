"""What fills a pool: sizes in the API and in commands, the plan of `covey protect`, and the advice for a full pool."""
import contextlib
import os
import re
import shlex

import grants
import lost_hosts
from background import speed_up
from faults import is_about_the_test_host
from harness import Cluster, RestError, main, needs_covey, refused, test, wait_until
from pool_usage import SECONDS, await_sizes, label, usage_on
from replicated import HEALING, locations, settle, shell, wait_for_updates


def write(member, name, path, mib):
    shell(member, name, f"dd if=/dev/urandom of={path} bs=1M count={mib} conv=fsync 2>&1")


def listed_mib(member, name):
    text = member.covey("list", name, "-c", "D", "-f", "csv").stdout.strip()
    return float(text.removesuffix("MiB")) if text.endswith("MiB") else 0


def shows_sizes(driver, *keys):
    """The image takes about 2 MiB."""
    needs_covey("LXD does not list the users of a pool with their sizes")
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    member.covey("storage", "create", "tank", driver, *keys)
    member.covey("storage", "volume", "create", "tank", "data")
    member.covey("launch", "busybox", "db", "--storage", "tank")
    member.covey("init", "busybox", "idle", "--storage", "tank")
    member.covey("storage", "volume", "attach", "tank", "data", "db", "files", "/data")
    write(member, "db", "/root/table", 30)
    write(member, "db", "/data/file", 12)
    shell(member, "db", "ln /root/table /root/link; truncate -s 1G /root/sparse; ln -s /usr /root/outside")
    member.covey("snapshot", "db", "monday", "--disk-volumes=root")
    users = await_sizes(member, "tank", member.name, {"instance db": (30, 35), "snapshot db/monday": (30, 35),
                                                      "volume data": (12, 13), "instance idle": (0.5, 5)})
    clones = driver == "btrfs"
    assert users["snapshot db/monday"]["shared"] == clones and not users["instance db"]["shared"], users
    image, = member.rest.get("/1.0/images?recursion=1")
    assert (f"image {image['fingerprint']}" in users) == clones and len(users) == 4 + clones, users

    shell(member, "db", "rm /root/table /root/link; sync")
    await_sizes(member, "tank", member.name, {"instance db": (0.5, 5), "snapshot db/monday": (30, 35)})
    write(member, "db", "/root/table", 20)
    wait_until(lambda: 20 <= listed_mib(member, "db") <= 25, SECONDS, "the size in the list", every=1)
    assert 0.5 < listed_mib(member, "idle") < 5
    shell(member, "db", "dd if=/dev/zero of=/root/unsynced bs=1M count=10 2>&1")
    wait_until(lambda: any(label(one) == "instance db" and one["bytes"] >= 30 << 20
                           for one in usage_on(member, "tank", member.name)["users"]), 10, "unsynced writes", every=1)
    shell(member, "db", "rm /root/unsynced; sync -f /root")
    await_sizes(member, "tank", member.name, {"instance db": (20, 25)})
    text = member.covey("info", "db").stdout
    assert re.search(r"Disk usage:\n    files: 12\.\d+MiB.*\n    root: 2\d\.\d+MiB", text), text
    assert re.search(r"Disk usage:\n    root: \d\.\d+MiB", member.covey("info", "idle").stdout)
    assert "Usage: 12." in member.covey("storage", "volume", "info", "tank", "data").stdout
    text = member.covey("storage", "info", "tank").stdout
    print(text)
    assert re.search(r"3\d\.\d+MiB +snapshot db/monday.*\n.* 2\d\.\d+MiB +instance db.*\n.*MiB +volume data", text)

    member.covey("delete", "db/monday")
    member.restart()
    users = await_sizes(member, "tank", member.name, {"instance db": (20, 25), "volume data": (12, 13)})
    assert "snapshot db/monday" not in users, users
    refused(404, "not found", member.rest.get, "/1.0/storage-pools/missing/usage")
    refused(404, "", member.rest.get, "/1.0/storage-pools/tank/usage?target=missing")
    tenant_sees_only_its_own(member)
    member.covey("delete", "--force", "db", "idle")
    member.covey("storage", "volume", "delete", "tank", "data")
    member.covey("storage", "delete", "tank")


def tenant_sees_only_its_own(member):
    member.covey("project", "create", "shop", "-c", "features.profiles=false", "-c", "features.images=false")
    member.covey("init", "busybox", "till", "--storage", "tank", "--project", "shop")
    tenant = grants.holder(member, "tenant", None, ("shop",)).client(member)
    shown, = tenant.get("/1.0/storage-pools/tank/usage?project=shop")["members"]
    assert [label(one) for one in shown["users"]] == ["instance till"], shown
    assert "instance till in project shop" in member.covey("storage", "info", "tank").stdout
    member.covey("delete", "till", "--project", "shop")


@test(300)
def space_of_a_dir_pool_is_shown():
    shows_sizes("dir")


@test(400, cost="costly")
def space_of_a_btrfs_pool_is_shown():
    """No volume has a size, so the pool has no quotas."""
    shows_sizes("btrfs", "size=1GiB")


@contextlib.contextmanager
def small_pools(*sizes_mib):
    """The pool `small` is on an ext4 of each size, which keeps a tenth for root."""
    needs_covey("LXD has neither replicas nor a doctor")
    speed_up(4)
    cluster = Cluster(3, config=HEALING)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.import_image()
    for member, mib in zip(cluster, sizes_mib):
        disk = f"{member.dir}.disk"
        os.mkdir(disk)
        member.run(["mkfs.ext4", "-q", "-m", "10", "-b", "4096", "-O", "^has_journal", f"{disk}.img", f"{mib}M"])
        member.run(["mount", "-o", "loop", f"{disk}.img", disk])
        os.mkdir(f"{disk}/pool")
        member.covey("storage", "create", "small", "dir", f"source={disk}/pool", "--target", member.name)
    cluster[1].covey("storage", "create", "small", "dir")
    try:
        yield cluster
    finally:
        cluster[1].run(["umount", "--lazy", *(f"{member.dir}.disk" for member in cluster)])


def fill(member, percent):
    """Adds a file beside the pool, so that this share of the usable space is taken."""
    disk = os.statvfs(f"{member.dir}.disk")
    used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
    missing = int((used + disk.f_bavail * disk.f_frsize) * percent / 100) - used
    with open(f"{member.dir}.disk/filler", "ab") as file:
        os.posix_fallocate(file.fileno(), file.tell(), missing)


def serious(asked):
    return [one for one in lost_hosts.incidents(asked) if not all(map(is_about_the_test_host, one["problems"]))]


def await_incident(asked, *words):
    """Returns the cause of the pool's only incident, and its steps."""
    def find():
        found = [(problem["description"], one["steps"]) for one in serious(asked) for problem in one["problems"]
                 if problem["check"] == "pool"]
        if len(found) != 1 or not all(word in found[0][0] for word in words):
            raise ValueError(found)
        return found[0]
    found = wait_until(find, SECONDS, f"an incident with {words}", every=1)
    print(asked.covey("doctor", check=False).stdout)
    return found


def follow(asked, steps, verb, destructive):
    """Runs the advised command that begins with `verb`, and waits until the cluster is healthy."""
    (command, step), = ((command, step) for step in steps for command in re.findall(r'"covey ([^"]+)"', step["text"])
                        if command.startswith(verb))
    assert step["destructive"] == destructive, step
    asked.covey(*shlex.split(command), stdin="yes\n", seconds=SECONDS)

    def is_healthy():
        left = serious(asked)
        if left:
            raise ValueError(left)
        return True
    wait_until(is_healthy, SECONDS, "a healthy cluster", every=1)


def has_one_figure(asked, member, percent):
    usage = usage_on(asked, "small", member.name)
    space = {"used": usage["used_bytes"], "total": usage["total_bytes"]}
    assert 100 * space["used"] // space["total"] == percent, space
    assert asked.rest.get(f"/1.0/storage-pools/small/resources?target={member.name}")["space"] == space
    assert asked.rest.get(f"/1.0/cluster/members/{member.name}/state")["storage_pools"]["small"]["space"] == space
    assert f"({percent}%)" in asked.covey("storage", "info", "small", "--target", member.name).stdout
    assert f"at most {percent}% ({member.name})" in asked.covey("status", check=False).stdout


def tenant_learns_no_names(asked):
    asked.covey("project", "create", "shop")
    tenant = grants.holder(asked, "tenant", None, ("shop",)).client(asked)
    for path in ("status", "incidents", "cluster/problems", "warnings", "storage-pools/small/usage"):
        try:
            shown = tenant.get(f"/1.0/{path}" + "?recursion=1&project=shop" * (path == "warnings"))
        except RestError as error:
            assert error.code == 403, error
        else:
            assert not re.search(r"\b(db|web)\b", str(shown)), (path, shown)


@test(600, cost="costly")
def full_pool_is_freed_by_its_advice():
    """An instance, its replica and its snapshots fill a pool in turn."""
    with small_pools(300, 300, 600) as (first, second, third):
        instance_is_moved_away(first, second, third)
        replica_is_given_up(second, third)
        snapshot_is_deleted(first, third)


def instance_is_moved_away(first, second, third):
    first.covey("launch", "busybox", "db", "--storage", "small", "--target", first.name)
    first.covey("init", "busybox", "web", "--storage", "small", "--target", first.name)
    first.covey("launch", "busybox", "far", "--storage", "small", "--target", third.name)
    first.covey("storage", "volume", "create", "small", "files", "--target", first.name)
    for name in ("reader", "beside"):
        first.covey("launch", "busybox", name, "--target", first.name)
    first.covey("storage", "volume", "attach", "small", "files", "reader", "files", "/data")
    write(first, "db", "/root/table", 60)
    fill(first, 95.5)
    fill(second, 55)  # The copy would not leave the 128 MiB free that it must.
    _, steps = await_incident(third, "small is 95% full", "largest users are instance db (6", "instance web (")
    has_one_figure(third, first, 95)
    wait_until(lambda: [one.get("affected") for one in third.rest.get("/1.0/status")["incidents"]
                        if one["check"] == "pool"] == [["db", "reader"]], SECONDS, "the instances that run on the pool")
    tenant_learns_no_names(third)
    first.covey("delete", "--force", "far", "reader", "beside")
    first.covey("storage", "volume", "delete", "small", "files", "--target", first.name)
    shown = next(shlex.split(one) for one in re.findall(r'"covey (storage info [^"]+)"', steps[0]["text"]))
    assert re.search(r"users:\n +- 6\d\.\d+MiB +instance db", third.covey(*shown).stdout)
    follow(third, steps, "move", destructive=False)
    assert locations(third, "Running") == {"db": third.name}
    os.unlink(f"{second.dir}.disk/filler")
    os.unlink(f"{first.dir}.disk/filler")


def replica_is_given_up(second, third):
    third.covey("config", "set", "db", "replica.members=2", "replica.schedule=0 0 1 1 *")
    settle(third)
    wait_for_updates(third)
    fill(second, 95.5)
    _, steps = await_incident(third, "largest user is the replica of instance db (6")
    follow(third, steps, "config set", destructive=True)
    assert not usage_on(third, "small", second.name)["users"]


def snapshot_is_deleted(first, third):
    for name in ("monday", "tuesday"):
        third.covey("snapshot", "db", name)
    shell(third, "db", "rm /root/table")
    fill(third, 95.5)
    wait_until(lambda: listed_mib(third, "db") < 5, SECONDS, "the new size", every=1)
    _, steps = await_incident(first, "instance db (12", "with 2 snapshots")
    follow(first, steps, "delete", destructive=True)
    assert len(first.rest.get("/1.0/instances/db/snapshots")) == 1


@test(600, cost="costly")
def space_of_replicas_is_planned_and_shown():
    with small_pools(2000, 2000, 2000) as cluster:
        plan_names_missing_space(*cluster)
        lost_copy_is_shown(cluster[1], cluster[3])


def plan_names_missing_space(first, second, third):
    first.covey("launch", "busybox", "db", "--storage", "small", "--target", first.name)
    write(first, "db", "/root/table", 30)
    fill(second, 92)
    fill(third, 89)

    def plan():
        return first.covey("protect", "db", "--no-backups", stdin="no\n", check=False).stdout
    text = " ".join(wait_until(lambda: re.search(r".*replica needs 3\d MiB.*", plan(), re.S), SECONDS, "the plan",
                               every=1)[0].split())
    print(text)
    assert re.search(r"in pool small on each of node[23] and node[23]", text), text
    assert re.search(r"does not fit on node2: pool small has [\d.]+ MiB left for it, so [\d.]+ MiB are missing", text)
    assert re.search(r"Copies leave 128(\.0)? MiB of a pool free", text), text
    assert re.search(r"With its replica, pool small on node3 will be 9\d% full", text), text
    for member in (second, third):
        os.unlink(f"{member.dir}.disk/filler")
    assert "node2:" not in plan()
    first.covey("protect", "db", "--no-backups", "--yes", seconds=SECONDS)
    await_sizes(third, "small", second.name, {"replica db": (30, 35)})
    assert "replica" not in {one["type"] for one in usage_on(third, "small", first.name)["users"]}


def lost_copy_is_shown(first, third):
    lost_hosts.lose(third, first)
    wait_until(lambda: locations(third, "Running").get("db") not in (None, first.name), SECONDS, "the failover")
    usage = usage_on(third, "small", first.name)
    assert usage["error"] and all(one["bytes"] == -1 for one in usage["users"]), usage
    assert re.search(r"node1:\n +space: .?unknown", third.covey("storage", "info", "small").stdout)
    lost_hosts.bring_back(third, first)
    await_sizes(third, "small", first.name, {"lost-copy db-lost": (30, 35)})
    assert "leftover instance db-lost" in third.covey("storage", "info", "small").stdout


main()
