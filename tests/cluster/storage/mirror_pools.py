"""A btrfs pool on two mirrored disks: its creation, and boots with a missing or an outdated disk."""
import os
import re
import subprocess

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
        return "missing" in btrfs(member, "device", "usage").lower()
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


main()
