"""Incremental backups of disks read only what has changed, and never less."""
import os
import pathlib
import re
import subprocess

import disks
import harness
import machines
import pool_usage
from disk_backups import (SEGMENT, StoppedMachine, check_changed_segments, check_restored_snapshot, content, readings,
                          write)
from harness import Cluster, Member, main, test, wait_until
from restic_program import RESTIC, use_restic
from restic_targets import SECONDS, TARGET, back_up, directory_config, query, repository, restore
from s3_server import ENCRYPTION_KEY
from silent_changes import Disk, wait_until_settled

TURNS = 30


def start_member(*pool: str) -> Member:
    use_restic()
    member = Cluster(1, config=directory_config())[1]
    if pool:
        member.covey("storage", "create", "own", *pool)
    return member


def bases(member: Member) -> list[pathlib.Path]:
    return list(pathlib.Path(member.dir, "storage-pools", "own").glob("snapshots/backup-*"))


def check_restic_alone(machine: StoppedMachine) -> None:
    """Runs the commands of the reference."""
    page = pathlib.Path(harness.ROOT, "docs", "reference", "backup-format.md").read_text(encoding="utf-8")
    script, = re.findall(r"^```sh\n(restic restore .*?)^```", page, re.M | re.S)
    environment = {"PATH": f"{os.path.dirname(str(RESTIC))}:/usr/bin", "RESTIC_REPOSITORY": str(repository()),
                   "RESTIC_PASSWORD": ENCRYPTION_KEY, "RESTIC_CACHE_DIR": f"{harness.CURRENT.dir}/cache"}
    subprocess.run(["sh", "-ec", script.replace("instance/db", "instance/m").replace("monday", "s0")], check=True,
                   cwd=harness.CURRENT.dir, env=environment)
    assert content(pathlib.Path(harness.CURRENT.dir, "root.img")) == content(machine.disk)
    assert content(pathlib.Path(harness.CURRENT.dir, "s0.img")) == machine.snapshots["s0"]


def check_pool(member: Member) -> None:
    machine = StoppedMachine(member, "own", location=member.name)
    check_changed_segments(machine)
    check_restic_alone(machine)
    assert "backup base of instance m" in member.covey("storage", "info", "own").stdout
    check_restored_snapshot(machine)
    assert len(bases(member)) == 1
    member.covey("delete", "m")
    assert not bases(member)
    member.covey("storage", "delete", "own")


@test(600, cost="costly")
def disk_backups_read_the_changes_on_btrfs() -> None:
    check_pool(start_member("btrfs", "size=1GiB"))


@test(600, cost="long")
def disk_backups_read_the_changes_on_xfs() -> None:
    check_pool(start_member("dir", "--xfs", "size=1GiB"))


@test(1200, cost="long")
def disk_backups_follow_the_writes_of_a_guest() -> None:
    """A change that one backup has missed would also be missing in the last."""
    member, url = start_member("btrfs", "size=2GiB"), "/1.0/instances/m"
    machines.allow_emulation(member)
    machines.import_image(member)
    machines.launch(member, "m", "--storage", "own")
    machines.shell(member, "m", "dd if=/dev/urandom of=/root/file bs=1M count=16 conv=fsync")
    back_up(member, url)
    for offset in (3, 11):
        machines.shell(member, "m", f"dd if=/dev/urandom of=/root/file bs=1M count=1 seek={offset} conv=notrunc")
        back_up(member, url)
        assert SEGMENT <= readings(member)[-1].read_bytes < readings(member)[0].read_bytes / 2, readings(member)
    member.covey("stop", "m", "--force")
    restore(member, back_up(member, url), "copy")
    assert content(disks.root_of(member, "copy") / "root.img") == content(disks.root_of(member, "m") / "root.img")


@test(600, cost="long")
def disk_backups_survive_lost_and_stale_evidence() -> None:
    member = start_member("btrfs", "size=1GiB")
    machine = StoppedMachine(member, "own")
    manifests = pathlib.Path(member.dir, "restic", "manifests")
    write(machine.disk, 0, os.urandom(3 * SEGMENT))
    machine.back_up(3, 3)
    stale = {path: path.read_bytes() for path in manifests.iterdir()}
    write(machine.disk, 5, b"only in the base")
    machine.back_up(1, 1)
    for path, data in stale.items():  # as after a power loss
        path.write_bytes(data)
    machine.check_restore(machine.back_up(3, 3))

    for path in manifests.iterdir():
        path.write_bytes(path.read_bytes()[:-1] + b"x")
    machine.back_up(3, 3)

    write(machine.disk, SEGMENT, b"in a deleted backup")
    member.rest.delete(query("backups", machine.back_up(1, 1)))
    member.rest.post(f"{TARGET}/prune", {}, timeout=SECONDS)
    machine.check_restore(machine.back_up(1, 1))

    base, = bases(member)
    os.utime(base / "instance.backup-base", (0, 0))
    member.restart()
    member.covey("storage", "info", "own")
    assert not bases(member), "a base that no backup uses has stayed"
    machine.check_restore(machine.back_up(3))
    member.rest.post(f"{TARGET}/verify", {"percent": 100}, timeout=SECONDS)


@test(600, cost="long")
def disk_backups_give_up_their_bases_in_a_full_pool() -> None:
    member = start_member("btrfs", "size=512MiB")
    machine = StoppedMachine(member, "own", location=member.name)
    write(machine.disk, 0, os.urandom(SEGMENT))
    machine.back_up(1, 1)
    usage = pool_usage.usage_on(member, "own", member.name)
    filler = pathlib.Path(member.dir, "storage-pools", "own", "filler")
    subprocess.run(["fallocate", "--length", str(usage["total_bytes"] * 93 // 100 - usage["used_bytes"]), filler],
                   check=True)
    os.sync()
    wait_until(lambda: not machine.has_base() and not bases(member), SECONDS, "the removal of the base", every=2)


@test(900, cost="long")
def disk_backups_reread_and_report_silent_changes() -> None:
    """The data changes below the file system, so the base has changed too."""
    member = start_member()
    with Disk("disk", "btrfs", 512 << 20) as device:
        member.covey("storage", "create", "own", "btrfs", f"source={device.pool}")
        member.covey("storage", "volume", "create", "own", "v", "--type=block", "size=16MiB")
        disk, = device.pool.glob("custom/*/rootfs/root.img")
        url = "/1.0/storage-pools/own/volumes/custom/v"
        write(disk, 0, os.urandom(4 * SEGMENT))
        write(disk, 3 * SEGMENT, b"as the guest wrote it")
        back_up(member, url)
        device.alter(disk, b"as the guest wrote it", b"as the disk has it...")
        for _ in range(TURNS):
            key = back_up(member, url)
            if readings(member)[-1].read_bytes:
                break
            assert readings(member)[-1].reread_bytes <= SEGMENT
        assert readings(member)[-1].read_bytes == 4 * SEGMENT
        found, = [one for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "silent-change"]
        assert "the disk at 12 MiB" in found["description"], found
        restore(member, key, "copy")
        assert {content(path) for path in device.pool.glob("custom/*/rootfs/root.img")} == {content(disk)}

        device.alter(disk, b"as the disk has it...", b"and changes it again.")
        assert "the disk at 12 MiB" in member.covey("backup", "create", "off", "own/v", "--read-all").stderr


@test(600, cost="long")
def disk_backups_without_snapshots_trust_only_the_times() -> None:
    member = start_member("dir")
    machine = StoppedMachine(member, "own")
    write(machine.disk, 0, os.urandom(2 * SEGMENT))
    machine.snapshot("s0")
    wait_until_settled(machine.disk.parent)
    machine.back_up(4, 4)
    machine.back_up(0)
    times = machine.disk.stat()
    write(machine.disk, 5, b"with the former time")
    os.utime(machine.disk, ns=(times.st_atime_ns, times.st_mtime_ns))
    machine.check_restore(machine.back_up(2, 2))
    assert not bases(member)


main()
