"""Failing disks beneath btrfs pools: their incidents, the replicas of their data, and scrubs."""
import glob
import os
import pathlib
import re
import shlex
import struct
import subprocess
import time

import disks
import machines
import silent_changes
from background import speed_up
from clock import Clock
from failing_disks import (corrupt, disk_incidents, health, kill_disk, marked_data, only_disk_incident,
                           private_scrub_results, reported_offline, run_advice)
from faults import advised_commands, run_fix
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, refused, test, wait_until
from moving import create_pool
from replicated import SECONDS, create, fails, problems, replicas, shell, wait_for_updates
from spare_disks import Disk

DAY = 24 * 3600
SCRUB_GAP_SECONDS, CHECK_ROUND_SECONDS, SCRUB_SPEEDUP = 150, 60, 10  # the first two as in server/ha/health


def add_pool(cluster, name, driver, *sources):
    """`sources` has one key for each member."""
    for member, key in zip(cluster, sources):
        cluster[1].covey("storage", "create", name, driver, key, "--target", member.name)
    cluster[1].covey("storage", "create", name, driver)


def reboot(member, *changes):
    member.expected_down = True
    member.admin("shutdown", seconds=SECONDS)  # unlike a restart of the daemon, it unmounts the pools
    wait_until(lambda: not member.alive(), SECONDS, "the end of the daemon")
    for change in changes:
        change()
    member.start()


def advice_of(incident):
    return " ".join(step["text"] for step in incident["steps"] if not step["destructive"])


@test(300, cost="costly")
@private_scrub_results()
def disk_health_dead_mirror_disk_is_replaced():
    needs_covey("LXD does not check disks")
    cluster = Cluster(2)
    cluster.import_image()
    first, home = cluster
    good, bad, new = (Disk(name, 1024, formatted=False) for name in ("good", "bad", "new"))
    add_pool(cluster, "safe", "btrfs", "size=256MiB", f"source=mirror={good.path},{bad.path}")
    create(home, "web", "--storage", "safe", count=1)
    create(home, "db", "--storage", "safe", count=0)
    first.covey("replica", "update", "web")
    first.covey("start", "db")
    assert health(first, "safe", home)["state"] == "healthy" and not disk_incidents(first)

    dead_path = bad.path
    kill_disk(bad)
    shell(first, "db", "echo before the boot >/log; sync -f /log")
    subprocess.run(["btrfs", "scrub", "start", "-B", f"{home.dir}/storage-pools/safe"], check=False)
    assert health(first, "safe", home)["scrub"]["unrepaired_errors"] > 0
    incident = only_disk_incident(first, "errors")
    cause = incident["failed"][0]["text"]
    assert incident["title"].startswith("Disk needs attention (") and incident["members"] == [home.name], incident
    assert dead_path in cause and "without a replica: db." in cause and f"web (on {first.name})" in cause, cause
    shown = first.covey("storage", "info", "safe").stdout
    assert "state: degraded" in shown and "state: healthy" in shown and "write error" in shown, shown

    home.kill()
    assert any(dead_path in one for one in problems(first, "disk-fault")), "a silent member has ended the fault"
    home.start()
    reboot(home, bad.disconnect)
    wait_until(lambda: shell(first, "db", "cat /log") == "before the boot", SECONDS, "db on one disk")
    shell(first, "db", "echo after the boot >>/log; sync -f /log")
    incident = only_disk_incident(first, f"(formerly {dead_path}) is missing")
    run_advice(advice_of(incident), "wipefs|btrfs", new.path)
    wait_until(lambda: not disk_incidents(first), SECONDS, "the end of the incident", every=0.5)
    assert health(first, "safe", home)["state"] == "healthy"
    first.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)

    reboot(home, good.disconnect)
    wait_until(lambda: shell(first, "db", "cat /log") == "before the boot\nafter the boot", SECONDS, "db's files")


# --- lost data --------------------------------------------------------------------------------------------------------

def root_of(member, name):
    return pathlib.Path(member.dir, "containers", name, "rootfs")


def copies(directory, name):
    """The contents of all files with that name in a pool."""
    return {path.read_bytes() for path in pathlib.Path(directory).rglob(name)}


def expect_failed_update(member, name, *options):
    """The update says why it fails, and leaves the replica as it was."""
    wait_for_updates(member)
    before = replicas(member, name)
    fails(member, "Input/output error", "replica", "update", name, *options)
    after = replicas(member, name)
    assert [(one["taken_at"], one["usable"]) for one in after.values()] == [
        (one["taken_at"], True) for one in before.values()], (before, after)


@test(400, cost="long")
@private_scrub_results()
def disk_health_lost_data_closes_the_pool_and_spares_the_replica():
    needs_covey("LXD does not check disks")
    cluster = Cluster(2, config={"cluster.offline_threshold": "10"})
    cluster.import_image()
    first, home = cluster
    create_pool(cluster, "fast", "btrfs", "512MiB")
    image, pool = f"{home.dir}/disks/fast.img", f"{home.dir}/storage-pools/fast"
    create(home, "web", "--storage", "fast", count=1)
    (root_of(home, "web") / "orders").write_bytes(b"paid")
    first.covey("replica", "update", "web")

    data, mark = marked_data()
    (root_of(home, "web") / "orders").write_bytes(data)
    corrupt(image, mark, pool)
    expect_failed_update(first, "web")
    expect_failed_update(first, "web", "--read-all")
    assert copies(f"{first.dir}/storage-pools/fast", "orders") == {b"paid"}

    incident = only_disk_incident(first, "has lost data")
    checks = {one["check"] for one in incident["problems"]}
    assert checks == {"disk-fault", "pool-damage", "replica-missing"}, first.covey("doctor", check=False).stdout
    assert '"covey replica promote NAME"' in advice_of(incident), incident
    fails(first, "has lost data", "init", "busybox", "new", "--storage", "fast", "--target", home.name)
    for name in "a", "b":
        first.covey("init", "busybox", name, "--storage", "fast")
        assert first.rest.get(f"/1.0/instances/{name}")["location"] == first.name
    fails(first, "has lost data", "move", "a", "--target", home.name)

    first.covey("config", "set", "web", "replica.schedule=@never")
    first.covey("replica", "promote", "web", "--force", seconds=SECONDS)
    assert first.covey("file", "pull", "web/orders", "-").stdout == "paid"
    for name in first.rest.get("/1.0/instances?recursion=1"):
        if name["name"].startswith("web-lost"):
            first.covey("delete", name["name"])

    def is_clean():
        """The space of deleted volumes is freed in the background."""
        subprocess.run(["btrfs", "subvolume", "sync", pool], check=True, capture_output=True, timeout=SECONDS)
        return subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False, capture_output=True).returncode == 0
    wait_until(is_clean, SECONDS, "a scrub without errors", every=1)
    run_advice(advice_of(only_disk_incident(first, "checksum errors")), "btrfs")
    wait_until(lambda: not disk_incidents(first), SECONDS, "the end of the incident", every=0.5)
    first.covey("cluster", "restore", home.name, "--force", check=False)
    first.covey("init", "busybox", "new", "--storage", "fast", "--target", home.name)


def follow_last_resort(member, incident):
    commands = [one for step in incident["steps"] if step["destructive"]
                for one in re.findall(r'"covey ([^"]+)"', step["text"])]
    assert commands, incident
    for command in commands:
        member.covey(*shlex.split(command), stdin="yes\n", seconds=SECONDS)


@test(400, cost="long")
@private_scrub_results()
def disk_health_damaged_files_are_named_with_their_owners():
    needs_covey("LXD does not check disks")
    cluster = Cluster(2)
    cluster.import_image()
    first, holder = cluster
    create_pool(cluster, "fast", "btrfs", "512MiB")
    image, pool = f"{holder.dir}/disks/fast.img", f"{holder.dir}/storage-pools/fast"
    create(first, "web", "--storage", "fast", count=1)
    for name in "sound", "db":
        first.covey("init", "busybox", name, "--storage", "fast", "--target", holder.name)
    (orders, orders_mark), (table, table_mark) = marked_data(), marked_data()
    (root_of(first, "web") / "orders").write_bytes(orders)
    first.covey("replica", "update", "web")
    (root_of(holder, "db") / 'a "table"').write_bytes(table)
    first.covey("snapshot", "db", "monday")
    for mark in orders_mark, table_mark:
        corrupt(image, mark, pool)
    subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False)

    def damage():
        incident = only_disk_incident(first, "Known to be damaged")
        return incident, problem_of(incident, "pool-damage")["description"]
    _, cause = damage()
    for words in ("/orders in the replica of instance web", "/a ?table? in instance db",
                  "in snapshot monday of instance db"):
        assert words in cause and "sound" not in cause, cause

    (root_of(holder, "db") / 'a "table"').unlink()
    wait_until(lambda: "in instance db" not in damage()[1], SECONDS, "the end of the deleted file", every=0.5)
    incident, _ = damage()
    follow_last_resort(first, incident)
    wait_until(lambda: not list(pathlib.Path(pool).glob("*/*/rootfs/[oa][r ]*")), SECONDS, "the deletions", every=0.5)
    run_advice(health(first, "fast", holder)["damage_fix"], "btrfs")
    wait_until(lambda: not disk_incidents(first), SECONDS, "the end of the incident", every=0.5)
    first.covey("config", "set", "web", "replica.members=1")
    first.covey("replica", "update", "web")
    assert copies(pool, "orders") == {orders}


def problem_of(incident, check):
    return next(one for one in incident["problems"] if one["check"] == check)


@test(200, cost="long")
@private_scrub_results()
def disk_health_damaged_image_is_deleted():
    needs_covey("LXD does not check disks")
    cluster = Cluster(1, formed=False)
    server = cluster[1]
    pool, (data, mark) = f"{server.dir}/storage-pools/fast", marked_data()
    server.covey("storage", "create", "other", "dir")
    server.covey("storage", "create", "fast", "btrfs", "size=512MiB")
    server.covey("init", "--empty", "seed", "--storage", "other")
    (root_of(server, "seed") / "program").write_bytes(data)
    server.covey("publish", "seed", "--alias", "marked")
    server.covey("init", "marked", "web", "--storage", "fast")
    server.covey("delete", "web")
    corrupt(f"{server.dir}/disks/fast.img", mark, pool)
    subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False)

    problem = problem_of(only_disk_incident(server, "/program in the image"), "pool-damage")
    run_fix(server, problem, ends="pool-damage", does="image delete")
    wait_until(lambda: not copies(pool, "program"), SECONDS, "the deletion", every=0.5)
    run_advice(health(server, "fast")["damage_fix"], "btrfs")
    wait_until(lambda: not disk_incidents(server), SECONDS, "the end of the incident", every=0.5)


@test(200, cost="long")
def disk_health_member_without_a_mirror_is_evacuated():
    """The evacuation ends the risk, and only another disk ends the fault."""
    needs_covey("LXD does not check disks")
    cluster = Cluster(2)
    cluster.import_image()
    first, home = cluster
    disk, mount = Disk("only"), pathlib.Path(home.test.dir, "mount")
    mount.mkdir()
    subprocess.run(["mount", disk.path, mount], check=True)
    (mount / "pool").mkdir()
    add_pool(cluster, "plain", "dir", "source=", f"source={mount}/pool")
    create(home, "db", "--storage", "plain", count=0)

    with reported_offline(disk):
        problem = problem_of(only_disk_incident(first, "without a replica: db."), "disk-fault")
        command, = advised_commands(problem, ends="disk-fault", does="cluster evacuate")
        first.covey(*command, stdin="yes\n", seconds=SECONDS)
        assert first.rest.get("/1.0/instances/db")["location"] == first.name
        wait_until(lambda: "at risk" not in str(only_disk_incident(first, "offline")), SECONDS, "the end of the risk",
                   every=0.5)
    wait_until(lambda: not disk_incidents(first), SECONDS, "the end of the incident", every=0.5)
    subprocess.run(["umount", "--lazy", mount], check=True)


@test(200, cost="long")
@private_scrub_results()
def disk_health_damaged_files_are_found_in_their_stripe():
    """Debian 13's kernel logs only the start of a damaged stripe. The daemon reads such a log from a file."""
    needs_covey("LXD does not check disks")
    cluster = Cluster(1, formed=False)
    server = cluster[1]
    log, pool = pathlib.Path(server.dir, "kmsg"), f"{server.dir}/storage-pools/fast"
    server.covey("storage", "create", "fast", "btrfs", "size=512MiB")
    server.covey("init", "--empty", "db", "--storage", "fast")
    root, (data, mark) = root_of(server, "db"), marked_data(8192)
    for name, content in ("sound", os.urandom(8192)), ("day off 2", data):
        (root / name).write_bytes(content)
        subprocess.run(["sync", root / name], check=True)
    server.covey("snapshot", "db", "monday")
    corrupt(f"{server.dir}/disks/fast.img", mark, pool)
    device = subprocess.check_output(["findmnt", "-no", "SOURCE", pool], text=True).strip().removeprefix("/dev/")
    log.touch()
    subprocess.run(["mount", "--bind", log, "/dev/kmsg"], check=True)
    try:
        subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False)
        lines = [line for line in subprocess.check_output(["dmesg", "--syslog"], text=True).splitlines()
                 if f"(device {device})" in line]
        start, address, end = next(filter(None, (re.match(r"(.*unable to fixup.* logical )(\d+)(.*)", line)
                                                 for line in reversed(lines)))).groups()
        subvolume = int(subprocess.check_output(["btrfs", "inspect-internal", "rootid", root]))
        named = f"BTRFS (device {device}): root {subvolume}, inode {(root / 'day off 2').stat().st_ino}"
        for record, places in ((f"{named}, offset 4096, length 4096, links 1 (path: day off 2)", 1),
                               (f"{start}{int(address) & ~0xffff}{end}", 2)):
            log.write_text(record, encoding="utf-8")
            words = ("/day off 2 in instance db", "in snapshot monday of instance db")[:places]
            incident = only_disk_incident(server, words[-1])
            assert all(one in str(incident) for one in words) and "/sound" not in str(incident), incident
    finally:
        subprocess.run(["umount", "--lazy", "/dev/kmsg"], check=True)


@test(400, cost="long")
@private_scrub_results()
def disk_health_failing_members_are_chosen_last():
    needs_covey("LXD does not check disks")
    cluster = Cluster(3)
    cluster.import_image()
    full, failing, sound = cluster
    good, bad = (Disk(name, 1024, formatted=False) for name in ("good", "bad"))
    add_pool(cluster, "safe", "btrfs", "size=256MiB", f"source=mirror={good.path},{bad.path}", "size=1GiB")
    full.covey("init", "busybox", "db", "--storage", "safe", "--target", full.name)
    data, mark = marked_data()
    pool = pathlib.Path(failing.dir, "storage-pools/safe")
    (pool / "file").write_bytes(data)
    corrupt(bad.image, mark, pool)
    subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False)
    only_disk_incident(full, "checksum errors")
    wait_until(lambda: "Disk needs attention" in full.covey("warning", "list").stdout, SECONDS, "the warning")
    full.covey("init", "--empty", "new", "--storage", "safe")
    full.covey("init", "--empty", "newer", "--storage", "safe")
    assert failing.name not in full.covey("list", "-f", "csv", "-c", "L").stdout

    (root_of(full, "db") / "table").write_bytes(os.urandom(10 << 20))
    subprocess.run(["dd", "if=/dev/zero", f"of={full.dir}/storage-pools/safe/filler", "bs=1M", "conv=fsync"],
                   check=False)
    advised = wait_until(lambda: re.search(r'"covey move db --target (\S+)',
                                           " ".join(full.covey("doctor", "--details", check=False).stdout.split())),
                         SECONDS, "the advice to move", every=1)
    assert advised[1] == sound.name, advised


@test(200)
@private_scrub_results()
def disk_health_single_server_tells_repaired_from_lost_data():
    needs_covey("LXD does not check disks")
    cluster = Cluster(1, formed=False)
    server = cluster[1]
    server.preseed({"config": {"core.https_address": server.address}})
    server.covey("storage", "create", "other", "dir")
    good, bad = (Disk(name, 512, formatted=False) for name in ("good", "bad"))
    server.covey("storage", "create", "safe", "btrfs", f"source=mirror={good.path},{bad.path}")
    server.covey("project", "create", "shop", "-c", "restricted=true")
    pool = pathlib.Path(server.dir, "storage-pools/safe")

    def init(name, storage="safe"):
        return "init", "--empty", name, "--storage", storage

    def damage_and_scrub(*damaged):
        data, mark = marked_data()
        (pool / "file").write_bytes(data)
        for disk in damaged:
            corrupt(disk.image, mark, pool)
        subprocess.run(["btrfs", "scrub", "start", "-B", pool], check=False)
        return data
    server.covey(*init("till"), "--project", "shop")

    data = damage_and_scrub(bad)
    incident = only_disk_incident(server, "checksum errors")
    assert bad.path in str(incident) and "without a replica: shop/till." in str(incident), incident
    found = health(server, "safe")
    assert found["state"] == "degraded" and found["scrub"]["repaired_errors"] > 0, found
    assert not found["scrub"]["by_covey"]
    assert (pool / "file").read_bytes() == data
    server.covey(*init("first"))

    damage_and_scrub(good, bad)
    incident = only_disk_incident(server, "A scrub has found data that it cannot repair")
    wait_until(lambda: "has lost data" in server.covey("warning", "list").stdout, SECONDS, "the warning")
    fails(server, "takes no new instances", *init("second"))
    fails(server, "takes no new instances", "copy", "first", "second")
    server.covey(*init("elsewhere", "other"))
    fails(server, "takes no new instances", "move", "elsewhere", "--storage", "safe")
    server.covey("move", "first", "--storage", "other")

    certificate = client_certificate("tenant")
    server.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(certificate),
                                           "restricted": True, "projects": ["shop"]})
    refused(403, "", server.tls(cert=certificate).get, "/1.0/storage-pools/safe/health?project=shop")

    (warning,) = (one for one in server.rest.get("/1.0/warnings?recursion=1") if "has lost data" in one["type"])
    server.covey("warning", "ack", warning["uuid"])
    assert disk_incidents(server)
    server.covey(*init("second"))

    (pool / "file").unlink()
    subprocess.run(["btrfs", "filesystem", "sync", pool], check=True)
    run_advice(health(server, "safe")["damage_fix"], "btrfs")
    wait_until(lambda: not disk_incidents(server), SECONDS, "the end of the incident", every=0.5)


@test(400, cost="long")
def disk_health_unreadable_files_never_replace_a_replica():
    """Pools without snapshots compare and copy files: into a second copy, or as a delta if they lack the space."""
    needs_covey("LXD has no replicas")
    cluster = Cluster(2)
    cluster.import_image()
    first, home = cluster
    with silent_changes.Disk("source", "btrfs") as source, silent_changes.Disk("target", size=256 << 20) as target:
        add_pool(cluster, "plain", "dir", f"source={target.pool}", f"source={source.pool}")
        create(home, "web", "--storage", "plain", count=1)
        root = root_of(home, "web")
        small, small_mark = marked_data(64 << 10)
        large, large_mark = marked_data(40 << 20)
        (root / "small").write_bytes(small)
        (root / "large").write_bytes(large)
        first.covey("replica", "update", "web")
        free = os.statvfs(target.path)
        ballast = target.path / "ballast"

        for name, data, mark, is_tight in ("small", small, small_mark, False), ("large", large, large_mark, True):
            if is_tight:
                with ballast.open("wb") as file:
                    os.posix_fallocate(file.fileno(), 0, free.f_bavail * free.f_frsize - (30 << 20))
            (root / "news").write_text(name)
            corrupt(source.image, mark, source.pool)
            expect_failed_update(first, "web")
            assert copies(target.pool, name) == {data} and name.encode() not in copies(target.pool, "news")
            assert "transfer.whole" not in pathlib.Path(first.logfile).read_text(encoding="utf-8")
            (root / name).write_bytes(data)
            if not is_tight:
                first.covey("replica", "update", "web")
        ballast.unlink()

        corrupt(source.image, large_mark, source.pool)
        began = time.monotonic()
        fails(first, "Input/output error", "copy", "web", "twin", "--target", first.name)
        assert time.monotonic() - began < 30, "the read error counted as a broken connection"
        for member in cluster:
            member.stop()


@test(400, cost="long")
def disk_health_damaged_machine_disk_never_replaces_a_replica():
    needs_covey("LXD has no replicas")
    machines.need_machines()
    cluster = Cluster(2)
    machines.allow_emulation(*cluster)
    first, home = cluster
    create_pool(cluster, "fast", "btrfs", "512MiB")
    image, pool = f"{home.dir}/disks/fast.img", f"{home.dir}/storage-pools/fast"
    for name in "plain", "summed":
        first.covey("init", "--empty", "--vm", name, "--storage", "fast", "--target", home.name,
                    "-d", "root,size=16MiB", "-c", "replica.members=1", "-c", "replica.schedule=0 0 1 1 *",
                    "-c", "limits.memory=128MiB", stdin="")

    def write(name, data):
        with (disks.root_of(home, name) / "root.img").open("r+b") as disk:
            disk.write(data)

    def replicated(data):
        return any(one.startswith(data) for one in copies(f"{first.dir}/storage-pools/fast", "root.img"))
    rotting, rotting_mark = marked_data()
    write("plain", rotting)
    first.covey("replica", "update", "plain")

    # A file that was created outside the machine's directory has checksums, so reading it fails.
    checked = disks.root_of(home, "summed").resolve().parent.parent / "outside"
    checked.write_bytes(bytes(16 << 20))
    disk = disks.root_of(home, "summed") / "root.img"
    subprocess.run(["chattr", "-C", disk.parent], check=True)
    disk.unlink()
    disk.write_bytes(checked.read_bytes())
    checked.unlink()
    write("summed", b"sound")
    first.covey("replica", "update", "summed")
    data, mark = marked_data()
    write("summed", data)
    corrupt(image, mark, pool)
    expect_failed_update(first, "summed")
    assert replicated(b"sound")

    # Without checksums the damage is readable, and only the state of the disk says which side is wrong.
    corrupt(image, rotting_mark, pool)
    only_disk_incident(first, "checksum errors")
    wait_until(lambda: "Disk needs attention" in first.covey("warning", "list").stdout, SECONDS, "the warning")
    fails(first, "on a failing disk", "replica", "verify", "plain")
    write("plain", rotting[:4096])
    fails(first, "--read-all", "replica", "update", "plain")
    assert replicated(rotting)


# --- scrubs -----------------------------------------------------------------------------------------------------------

def limit_scrub(member, pool, bytes_per_second):
    uuid = subprocess.check_output(["findmnt", "-no", "SOURCE", f"{member.dir}/storage-pools/{pool}"], text=True)
    (devices,) = glob.glob(f"/sys/fs/btrfs/*/devices/{os.path.basename(uuid.strip())}")
    pathlib.Path(devices).parent.parent.joinpath("devinfo/1/scrub_speed_max").write_text(str(bytes_per_second))


def scrub_priorities(member):
    """The I/O classes of the threads of this member's scrub."""
    pattern = f"^btrfs scrub .*{member.dir}/"
    found = subprocess.run(["pgrep", "-f", pattern], capture_output=True, text=True, check=False)
    return {subprocess.check_output(["ionice", "-p", thread], text=True).strip()
            for pid in found.stdout.split() for thread in os.listdir(f"/proc/{pid}/task")}


@test(400, cost="long")
@private_scrub_results()
def disk_health_scrubs_run_monthly_on_one_member_at_a_time():
    needs_covey("LXD does not scrub")
    speed_up(SCRUB_SPEEDUP)
    cluster = Cluster(0, formed=False)
    clock = Clock().path
    clock.write_bytes(bytes(8))  # btrfs-progs has the real time
    for _ in range(3):
        member = cluster.add(start=False)
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock}"
        member.start()
    cluster.form(config={"cluster.offline_threshold": "30"})
    first, _, own = cluster
    create_pool(cluster, "fast", "btrfs", "256MiB")

    def pass_days(days):
        with clock.open("r+b") as file:
            file.write(struct.pack("q", days * DAY))

    def states():
        return [health(first, "fast", member)["scrub"]["state"] for member in cluster]

    def find_running():
        now = states()
        return now if "running" in now else None

    def stays(expected, what):
        """For longer than the gap between two scrubs, and a round of the check."""
        until = time.monotonic() + (SCRUB_GAP_SECONDS + CHECK_ROUND_SECONDS) / SCRUB_SPEEDUP + 1
        while time.monotonic() < until:
            assert states() == expected, (what, states())
            time.sleep(0.5)
    subprocess.run(["btrfs", "scrub", "start", "-B", f"{own.dir}/storage-pools/fast"], check=True)
    for member in cluster:
        pathlib.Path(member.dir, "storage-pools/fast/filler").write_bytes(os.urandom(16 << 20))
        subprocess.run(["sync", "-f", f"{member.dir}/storage-pools/fast"], check=True)
        limit_scrub(member, "fast", 100 << 10)
    fails(first, "btrfs.scrub.schedule", "storage", "set", "fast", "btrfs.scrub.schedule=often")
    first.covey("storage", "set", "fast", "btrfs.scrub.schedule=@never")
    assert states() == ["none", "none", "finished"] and not health(first, "fast", own)["scrub"]["by_covey"]
    records = [os.stat(f"{member.dir}/disk-health.json").st_mtime_ns for member in cluster]
    pass_days(32)
    stays(["none", "none", "finished"], "the schedule is off")
    assert records == [os.stat(f"{member.dir}/disk-health.json").st_mtime_ns for member in cluster], "idle checks write"

    first.covey("storage", "unset", "fast", "btrfs.scrub.schedule")
    for _ in range(2):
        running = cluster[1 + wait_until(find_running, SECONDS, "a scrub", every=0.5).index("running")]
        wait_until(lambda: "idle" in scrub_priorities(running), SECONDS, "the idle priority")
        stays(states(), "another scrub has started")
        assert states().count("running") == 1
        limit_scrub(running, "fast", 0)
        wait_until(lambda: health(first, "fast", running)["scrub"]["state"] == "finished", SECONDS, "its end")
        assert health(first, "fast", running)["scrub"]["by_covey"]
    stays(["finished"] * 3, "a pool is scrubbed again, or in addition to its host's scrub")
    assert "started by covey" in first.covey("storage", "info", "fast").stdout

    pass_days(36)
    wait_until(lambda: states()[2] == "running", SECONDS, "a scrub that the host has stopped running")
    first.covey("storage", "delete", "fast")


main()
