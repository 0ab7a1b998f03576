"""In a project with tenants, the disk quota bounds snapshots, replicas, backups and arriving data."""
import concurrent.futures
import io
import os
import pathlib
import re
import tarfile

import harness
from background import speed_up
from clock import Clock
from harness import PASSWORD, Cluster, Member, busybox_image, main, needs_covey, test, wait_until
from image_server import ImageServer, split

MIB = 1 << 20
TEAM = "--project team"


def run(member: Member, *lines: str) -> str:
    return [str(member.covey(*line.split(), stdin="").stdout) for line in lines][-1]


def fails(member: Member, line: str, *texts: str) -> None:
    result = member.covey(*line.split(), check=False, stdin="")
    assert result.returncode != 0 and all(text in result.stderr for text in texts), result


def used(member: Member, part: str = "disk") -> float:
    """In MiB."""
    return float(member.rest.get("/1.0/projects/team/state")["resources"][part]["Usage"] / MIB)


def random_file(mebibytes: int, extension: str = "bin") -> pathlib.Path:
    path = pathlib.Path(harness.CURRENT.dir, f"{mebibytes}.{extension}")
    path.write_bytes(os.urandom(mebibytes * MIB))
    return path


def snapshots(member: Member, instance: str) -> int:
    return len(member.rest.get(f"/1.0/instances/{instance}/snapshots?project=team"))


def create_project(member: Member, limit: str) -> None:
    run(member, "storage create fast btrfs size=600MiB",
        "project create team -c features.images=false -c restricted=true -c restricted.snapshots=allow "
        f"-c restricted.backups=allow -c {limit}",
        f"profile device add default root disk path=/ pool=fast size=20MiB {TEAM}")


def start(limit: str) -> tuple[Cluster, Member]:
    needs_covey("LXD counts only the declared sizes")
    speed_up()
    cluster = Cluster(1)
    cluster.import_image()
    create_project(cluster[1], limit)
    return cluster, cluster[1]


def check_snapshots(member: Member) -> None:
    """Two of the three snapshots fit, whatever their order."""
    for name in "abc":
        run(member, f"init --empty {name} -d root,size=10MiB {TEAM}", f"file push {random_file(7)} {name}/f {TEAM}")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        results = list(threads.map(lambda name: member.covey("snapshot", name, *TEAM.split(), check=False), "abc"))
    refusal, = [one.stderr for one in results if one.returncode != 0]
    assert re.search(r'needs 7.\d MiB, and [\d.]+ MiB is left.*sizes 30 MiB, snapshots 14 MiB', refusal), refusal
    assert sum(snapshots(member, name) for name in "abc") == 2 and 14 < used(member, "disk-snapshots") < 15
    assert "DISK-SNAPSHOTS" in run(member, "project info team")
    run(member, f"delete b c {TEAM}")
    if snapshots(member, "a") == 0:
        run(member, f"snapshot a {TEAM}")


def check_replicas(member: Member) -> None:
    """A replica has the snapshots and the volumes too."""
    fails(member, f"storage volume create fast v {TEAM}", "size=")
    run(member, f"storage volume create fast v size=5MiB {TEAM}", f"storage volume attach fast v a /v {TEAM}")
    fails(member, f"config set a replica.members=2 {TEAM}", "needs 44 MiB")
    run(member, f"config set a replica.members=1 {TEAM}")
    assert 22 < used(member, "disk-replicas") < 23
    fails(member, f"storage volume set fast v size=9MiB {TEAM}", "needs 8.0 MiB")
    fails(member, f"config device set a root size=14MiB {TEAM}", "needs 8.0 MiB")
    run(member, f"config unset a replica.members {TEAM}", f"config device remove a v {TEAM}",
        f"storage volume delete fast v {TEAM}")


def check_shrinking(member: Member) -> None:
    """Neither a restore nor a profile gets a size counted that the files exceed."""
    run(member, f"storage volume create fast v size=10MiB {TEAM}",
        f"storage volume file push {random_file(7)} fast v/f {TEAM}", f"storage volume snapshot fast v full {TEAM}",
        f"storage volume file delete fast v/f {TEAM}")
    member.run(["sync", "--file-system", f"{member.dir}/storage-pools/fast/custom"])
    run(member, f"storage volume set fast v size=2MiB {TEAM}")
    fails(member, f"storage volume restore fast v full {TEAM}", "exceeds its size of 2.0 MiB")
    run(member, f"storage volume delete fast v {TEAM}", f"init --empty p {TEAM}",
        f"file push {random_file(7)} p/f {TEAM}")
    before = used(member)
    fails(member, f"profile device set default root size=2MiB {TEAM}")
    assert used(member) == before
    run(member, f"profile device set default root size=20MiB {TEAM}", f"delete p {TEAM}")


def check_backups(member: Member) -> None:
    url = "/1.0/instances/a/backups?project=team"
    member.rest.post(url, {"name": "kept", "instance_only": True, "compression_algorithm": "none"})
    assert 7 < used(member, "disk-backups") < 8
    run(member, "project set team limits.disk=26MiB")
    harness.refused(400, "limits.disk", member.rest.post, url, {"name": "more", "instance_only": True})
    assert len(member.rest.get(url)) == 1
    run(member, f"export a {harness.CURRENT.dir}/a.tar {TEAM}")


def check_restore_plan(member: Member) -> None:
    """The plan cannot measure the snapshots, and says so if they may not fit."""
    os.mkdir(target := f"{harness.CURRENT.dir}/target")
    run(member, f"backup target add off {target} format=archive", f"backup create off a {TEAM}",
        "project set team limits.disk=36MiB")
    restore = f"backup restore off a b {TEAM}"
    assert "may exceed the project's disk quota" in member.covey(*restore.split(), "--dry-run").stderr
    fails(member, restore, "limits.disk")
    assert "quota" not in member.covey(*restore.split(), "--dry-run", "--instance-only").stderr
    run(member, f"{restore} --instance-only")


@test(180)
def quota_of_copies():
    _, member = start("limits.disk=50MiB")
    fails(member, f"storage volume create fast v size={50 * 1024 + 100}KiB {TEAM}", "100 KiB more than is left")
    check_snapshots(member)
    check_replicas(member)
    check_shrinking(member)
    check_backups(member)
    check_restore_plan(member)


@test(180)
def quota_of_schedules():
    """A schedule cannot take a project over its quota, but goes on in one that is over it."""
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    _, member = start("limits.disk=30MiB")
    run(member, f"init --empty a -c snapshots.schedule.stopped=true {TEAM}", f"file push {random_file(7)} a/f {TEAM}")
    member.covey("config", "set", "a", "snapshots.schedule=0 * * * *", *TEAM.split())
    clock.next_hour()
    wait_until(lambda: snapshots(member, "a") == 1, 60, "the first snapshot")
    clock.next_hour()
    wait_until(lambda: "limits.disk" in str(member.rest.get("/1.0/cluster/problems")), 60, "the reported refusal")
    assert snapshots(member, "a") == 1

    # Snapshots from a time without tenants are measured afterwards.
    run(member, "project set team restricted=false", f"snapshot a {TEAM}", "project set team restricted=true")
    wait_until(lambda: 14 < used(member, "disk-snapshots") < 15, 60, "the measurement")
    fails(member, f"snapshot a {TEAM}", "nothing is left")
    fails(member, f"config set a snapshots.schedule=@hourly {TEAM}", "nothing is left")
    clock.next_hour()
    wait_until(lambda: snapshots(member, "a") >= 3, 60, "a snapshot beyond the quota")
    run(member, f"config unset a snapshots.schedule {TEAM}", f"restore a snap0 {TEAM}")


def check_arrivals(member: Member, other: Member) -> None:
    directory = harness.CURRENT.dir
    run(member, "init --empty big -s fast", f"file push {random_file(25)} big/f", f"export big {directory}/big.tar",
        "init --empty many -s fast -d root,size=20MiB", f"file push {random_file(12)} many/f", *["snapshot many"] * 3,
        f"export many {directory}/many.tar --optimized-storage", "storage volume create fast v size=40MiB",
        f"storage volume file push {random_file(12)} fast v/f", *["storage volume snapshot fast v"] * 2)
    small = "-d root,size=20MiB"
    fails(member, f"import {directory}/big.tar {small} {TEAM}", "hold 25 MiB", "its size of 20 MiB")
    fails(member, f"copy big other:big {small} --target-project team", "its size of 20 MiB")
    fails(member, f"import {directory}/many.tar {TEAM}", "needs 56 MiB, and 50 MiB is left")
    fails(member, "copy many many --target-project team", "needs 56 MiB, and 50 MiB is left")
    fails(member, "copy many other:many --target-project team", "needs 56 MiB, and 50 MiB is left")
    fails(member, "storage volume copy fast/v fast/v --target-project team", "needs 64 MiB")
    fails(member, "storage volume copy fast/v other:fast/v --target-project team", "needs 64 MiB, and 50 MiB is left")
    fails(member, f"storage volume import fast {random_file(60, 'iso')} cd {TEAM}", "The upload exceeds")
    assert used(member, "disk.fast") == used(other, "disk.fast") == 0
    run(member, "copy many many --instance-only --target-project team")
    fails(member, "copy many many --refresh --target-project team", "needs 36 MiB")
    run(member, "delete many/snap0 many/snap1", "copy many many --refresh --target-project team")
    assert 32 < used(member, "disk.fast") < 33
    run(member, f"delete many {TEAM}")


def check_subvolumes(member: Member) -> None:
    """A container cannot create one, and one that arrives shares the size of the disk."""
    program = "/usr/bin/btrfs"
    files = [program, *re.findall(r"/\S+", member.run(["ldd", program]).stdout)]
    run(member, "init busybox n -s fast -d root,size=20MiB",
        *(f"file push -p {os.path.realpath(path)} n{path}" for path in files), "start n",
        f"exec n -- {program} subvolume create /inner", "stop n --force", f"file push {random_file(25)} n/inner/f")
    fails(member, "copy n n --target-project team", "its size of 20 MiB")
    run(member, "file delete n/inner/f", "copy n n --target-project team", f"start n {TEAM}")
    fails(member, f"exec n {TEAM} -- {program} subvolume create /more", "Inappropriate ioctl")
    fails(member, f"exec n {TEAM} -- dd if=/dev/urandom of=/inner/f bs=1M count=25 conv=fsync", "quota exceeded")
    run(member, f"delete n --force {TEAM}")


def check_images(member: Member) -> None:
    """The pool keeps no unpacked copy of a tenant's image."""
    run(member, "storage create own btrfs size=200MiB", "project create img -c restricted=true -c limits.disk=50MiB",
        f"image import {busybox_image()} --alias own --project img",
        "init own c -s own -d root,size=20MiB --project img")
    assert not os.listdir(f"{member.dir}/storage-pools/own/images")


@test(240, cost="costly")
def quota_of_arrivals():
    """The only limit is that of a pool."""
    cluster, member = start("limits.disk.pool.fast=50MiB")
    other = cluster.add().bootstrap()
    create_project(other, "limits.disk.pool.fast=50MiB")
    run(member, f"remote add other {other.core_address} --accept-certificate --password {PASSWORD}")
    check_arrivals(member, other)
    check_subvolumes(member)
    check_images(member)


@test(240, cost="costly")
def quota_of_data_in_flight():
    """Subvolumes and streams end at the kernel's limit, and not only when they have arrived and are measured."""
    cluster, member = start("limits.disk=20MiB")
    other = cluster.add().bootstrap()
    create_project(other, "limits.disk=20MiB")
    directory = harness.CURRENT.dir
    run(member, f"remote add other {other.core_address} --accept-certificate --password {PASSWORD}",
        "init busybox n -s fast -d root,size=20MiB")
    root, = {path.resolve() for path in pathlib.Path(member.dir, "storage-pools/fast").glob("containers/*/rootfs")}
    member.run(["btrfs", "subvolume", "create", f"{root}/inner"])
    run(member, f"export n {directory}/small.tar --optimized-storage --compression none")
    run(other, f"import {directory}/small.tar {TEAM}", f"delete n {TEAM}")

    # The stream of a second subvolume follows that of the first in one file.
    with tarfile.open(f"{directory}/small.tar") as old, tarfile.open(f"{directory}/twice.tar", "w") as new:
        for entry in old:
            data = file.read() if (file := old.extractfile(entry)) else b""
            if entry.name.endswith("inner.bin"):
                data += old.extractfile("backup/container.bin").read()
            entry.size = len(data)
            new.addfile(entry, io.BytesIO(data))
    fails(other, f"import {directory}/twice.tar {TEAM}", "not received completely")

    for name in "abc":  # each alone is within the limit of arriving data
        member.run(["btrfs", "subvolume", "create", f"{root}/{name}"])
        member.run(["cp", str(random_file(50)), f"{root}/{name}/f"])
    fails(member, "copy n other:n --target-project team", "Disk quota exceeded")
    for name in "abc":  # an upload must fit into the quota, so this file must be small
        member.run(["dd", "if=/dev/zero", f"of={root}/{name}/f", "bs=1M", "count=50"])
    run(member, f"export n {directory}/n.tar --optimized-storage")
    fails(other, f"import {directory}/n.tar {TEAM}", "Disk quota exceeded")
    assert used(other) == 0


@test(120)
def quota_of_cached_images():
    """The project shares the images of `default`."""
    _, member = start("limits.disk=25MiB")
    server = ImageServer(member.host, harness.CURRENT.dir)
    meta, root = split(busybox_image())
    source = {"type": "image", "protocol": "simplestreams", "server": server.url, "mode": "pull",
              "certificate": pathlib.Path(server.certificate).read_text(encoding="ascii")}

    def offer(alias: str, version: int, mebibytes: int) -> str:
        return "/1.0/images/" + str(server.offer(alias, f"2024010{version}_0000", meta, root + bytes(mebibytes * MIB)))

    def create(alias: str) -> None:
        member.rest.post("/1.0/instances?project=team", {"name": alias, "source": source | {"alias": alias}})

    offer("huge", 1, 26)
    harness.refused(400, "limits.disk", create, "huge")
    assert not any(path.endswith("root.tar.xz") for path in server.seen)
    first = offer("small", 1, 1)
    create("small")
    assert used(member, "disk-images") * MIB == member.rest.get(first)["size"]
    assert not os.listdir(f"{member.dir}/storage-pools/fast/images")

    # Updates count too, until an administrator keeps the image.
    offer("small", 2, 6)
    harness.refused(400, "limits.disk", member.rest.post, f"{first}/refresh")
    third = offer("small", 3, 2)
    member.rest.post(f"{first}/refresh")
    assert used(member, "disk-images") * MIB == member.rest.get(third)["size"]
    member.rest.post("/1.0/images", {"source": source | {"alias": "small"}})
    assert used(member, "disk-images") == 0


main()
