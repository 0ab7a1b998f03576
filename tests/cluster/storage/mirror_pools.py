"""A btrfs pool on two mirrored disks: its creation, and boots with a missing or an outdated disk."""
import contextlib
import os
import pathlib
import re
import subprocess

from failing_disks import disk_incidents, health, only_disk_incident, private_scrub_results, run_advice
from harness import Cluster, main, needs_covey, test, wait_until
from replicated import SECONDS, fails
from spare_disks import Disk


def reboot(member, *changes) -> None:
    member.expected_down = True
    member.admin("shutdown", seconds=SECONDS)  # unlike a restart of the daemon, it unmounts the pool
    wait_until(lambda: not member.alive(), SECONDS, "the end of the daemon")
    for change in changes:
        change()
    member.start()


def btrfs(member, *arguments: str) -> str:
    return subprocess.check_output(["btrfs", *arguments, f"{member.dir}/storage-pools/safe"], text=True)


def check_refusals(member, one: Disk, two: Disk) -> None:
    used = Disk("used")
    for driver, source, text in (
            ("btrfs", f"mirror={one.path}", "paths of two disks"),
            ("btrfs", f"mirror={one.path},{two.path},{used.path}", "paths of two disks"),
            ("btrfs", f"{one.path},{two.path}", "can only form a mirror"),
            ("zfs", f"raidz1={one.path},{two.path}", "can only form a mirror"),
            ("lvm", f"mirror={one.path},{two.path}", "only btrfs and zfs"),
            ("btrfs", f"mirror={one.path},{one.link}", "two different disks"),
            ("btrfs", f"mirror={one.path},{two.image}", "isn't a block device"),
            ("btrfs", f"mirror={one.path},{used.path}", "existing filesystem")):
        fails(member, text, "storage", "create", "safe", driver, f"source={source}")
    assert [disk.content() for disk in (one, two, used)] == ["", "", "ext4"]


@test(240, cost="long")
def mirror_boots_with_its_newest_disk():
    needs_covey("LXD cannot mirror disks")
    (member,) = Cluster(1, formed=False)
    one, two = Disk("one", formatted=False), Disk("two", formatted=False)
    check_refusals(member, one, two)
    member.covey("storage", "create", "safe", "btrfs", f"source=mirror={one.path},{two.path}")
    assert len(re.findall(r"^(?:Data|Metadata), RAID1", btrfs(member, "filesystem", "df"), re.M)) == 2
    member.covey("storage", "volume", "create", "safe", "files")

    def write(text):
        member.covey("storage", "volume", "file", "push", "-", "safe", "files/state", stdin=text)

    def read(check=True):
        return member.covey("storage", "volume", "file", "pull", "safe", "files/state", "-", check=check)

    def is_degraded():
        return any(device["state"] == "missing" for device in health(member, "safe")["devices"])
    write("on both")
    reboot(member)
    assert read().stdout == "on both" and not is_degraded()
    reboot(member, one.disconnect)
    assert read().stdout == "on both" and is_degraded()
    write("on the second")

    reboot(member, one.connect, two.disconnect)
    assert "has missed writes" in read(check=False).stderr, read(check=False)
    two.connect()
    assert read().stdout == "on the second" and is_degraded()
    subprocess.run(["wipefs", "--all", "--quiet", one.path], check=True)
    btrfs(member, "replace", "start", "-B", "1", one.path)
    btrfs(member, "balance", "start", "-f", "-dconvert=raid1,soft", "-mconvert=raid1,soft")
    reboot(member)
    assert read().stdout == "on the second" and not is_degraded()

    reboot(member, two.disconnect)
    assert read().stdout == "on the second"
    write("on the first")
    reboot(member, one.disconnect, two.connect)
    os.unlink(re.search(r"remove (\S+) to accept", read(check=False).stderr)[1])
    assert read().stdout == "on the second"


@test(120)
def mirror_refuses_the_disks_of_another_pool():
    needs_covey("LXD cannot mirror disks")
    former, member = Cluster(2, formed=False)
    old = [Disk(name, formatted=False) for name in ("one", "two")]
    new = [Disk(name, formatted=False) for name in ("three", "four")]
    mirror = f"source=mirror={old[0].path},{old[1].path}"
    former.covey("storage", "create", "old", "btrfs", mirror)
    former.expected_down = True
    former.admin("shutdown", seconds=SECONDS)
    wait_until(lambda: not former.alive(), SECONDS, "the end of the daemon")

    def fingerprint():
        return subprocess.check_output(["btrfs", "inspect-internal", "dump-super", old[0].path, old[1].path])
    before = fingerprint()
    for source in mirror, f"source=mirror={new[0].path},{old[0].path}", f"source={old[0].path}":
        fails(member, "existing filesystem", "storage", "create", "safe", "btrfs", source)
        assert "safe" not in member.covey("storage", "list").stdout, source
        assert not os.path.ismount(f"{member.dir}/storage-pools/safe"), source
    member.covey("storage", "create", "safe", "btrfs", f"source=mirror={new[0].path},{new[1].path}")

    reboot(member, new[0].disconnect, new[1].disconnect)
    fails(member, "existing filesystem", "storage", "create", "safe", "btrfs", mirror, "--recreate")
    assert not os.path.ismount(f"{member.dir}/storage-pools/safe") and fingerprint() == before


@test(200)
@private_scrub_results()
def mirror_does_not_count_a_reconnected_disk():
    needs_covey("LXD cannot mirror disks")
    (member,) = Cluster(1, formed=False)
    one, two = (Disk(name, 1024, formatted=False) for name in ("one", "two"))
    member.covey("storage", "create", "safe", "btrfs", f"source=mirror={one.path},{two.path}")
    reboot(member, two.disconnect)
    only_disk_incident(member, "is missing")
    two.connect()
    incident = only_disk_incident(member, f"does not use it although it is connected again as {two.path}")
    assert health(member, "safe")["state"] == "degraded"
    run_advice(" ".join(step["text"] for step in incident["steps"]), "wipefs|btrfs", two.path)
    wait_until(lambda: not disk_incidents(member), SECONDS, "the end of the incident", every=0.5)

    subprocess.run(["mount", "-o", "remount,ro", f"{member.dir}/storage-pools/safe"], check=True)
    assert health(member, "safe")["state"] == "healthy"


@test(300, cost="long")
@private_scrub_results()
def mirror_that_filled_up_on_one_disk_is_repaired():
    needs_covey("LXD cannot mirror disks")
    (member,) = Cluster(1, formed=False)
    one, two, new = (Disk(name, 1024, formatted=False) for name in ("one", "two", "new"))
    member.covey("storage", "create", "safe", "btrfs", f"source=mirror={one.path},{two.path}")
    reboot(member, one.disconnect)

    def space():
        return member.rest.get("/1.0/storage-pools/safe/resources")["space"]

    def advice(words):
        return " ".join(step["text"] for step in only_disk_incident(member, words)["steps"])
    assert 800 << 20 < space()["total"] < 1024 << 20, space()
    assert "-dlimit" not in advice("Do it soon")

    files = [pathlib.Path(member.dir, f"storage-pools/safe/file{i}") for i in range(110)]
    with contextlib.suppress(OSError):
        for path in files:
            with path.open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, 10 << 20)
    btrfs(member, "filesystem", "sync")
    files = [path for path in files if path.exists()]
    written = sum(path.stat().st_blocks * 512 for path in files)
    assert 800 << 20 < written <= space()["used"] <= space()["total"] < written + (30 << 20), (written, space())

    text = advice("cannot replace a disk yet")
    needed = int(re.search(r"until (\d+) MiB are free", text)[1]) << 20
    for path in files[::2] + files[1::2]:
        if space()["total"] - space()["used"] < needed:
            path.unlink()
            btrfs(member, "filesystem", "sync")
    run_advice(text, "wipefs|btrfs", new.path)
    wait_until(lambda: not disk_incidents(member), SECONDS, "the end of the incident", every=0.5)
    assert health(member, "safe")["state"] == "healthy" and "Data, single" not in btrfs(member, "filesystem", "df")


main()
