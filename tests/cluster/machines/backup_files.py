"""`backup files` and `backup pull` reach the files in the disks of backups."""
import contextlib
import os
import pathlib
import subprocess

import disks
import guest_disks
import harness
import machines
from disk_backups import StoppedMachine, write
from disks import MIB
from harness import Cluster, Member, main, refused, test, wait_until
from restic_program import use_restic
from restic_targets import back_up, directory_config, pull, query

SECONDS = 1500  # libguestfs builds its machine, and emulates it
LONG_DIRECTORY = 1100


def start_member() -> Member:
    use_restic()
    return Cluster(1, config=directory_config())[1]


def listed(member: Member, key: str, path: str, **fields: str) -> dict[str, dict]:
    return {one["name"]: one for one in member.rest.get(query("files", key, path=path, **fields),
                                                        timeout=SECONDS)["files"]}


def pulled(member: Member, key: str, path: str, *options: str) -> bytes:
    file = pathlib.Path(harness.CURRENT.dir, "pulled")
    member.covey("backup", "pull", "off", key, path, str(file), *options, seconds=SECONDS)
    return file.read_bytes()


def readers(member: Member) -> list[pathlib.Path]:
    """The directories in /proc of the member's processes that run the machine of libguestfs."""
    def descendants(pid: str) -> list[str]:
        found = subprocess.run(["pgrep", "--parent", pid], capture_output=True, text=True, check=False).stdout.split()
        return found + [one for child in found for one in descendants(child)]
    paths = [pathlib.Path("/proc", pid) for pid in descendants(str(member.process.pid))]
    return [path for path in paths if (path / "comm").read_text().startswith("qemu-system")]


def build_system(disk: pathlib.Path, large: bytes) -> None:
    """The root is an ext4 in LVM. Its fstab mounts an XFS, and a disk that is not there. An NTFS is not mounted."""
    top = pathlib.Path(harness.CURRENT.dir, "system")
    for name in ("etc", "bin", "srv", "mnt", "many"):
        (top / name).mkdir(parents=True)
    (top / "etc/fstab").write_text("/dev/guest/root / ext4 defaults 0 1\n/dev/sda2 /srv xfs defaults 0 2\n"
                                   "LABEL=elsewhere /mnt ext4 defaults 0 2\n")
    (top / "etc/debian_version").write_text("12.0\n")
    (top / "etc/hosts").write_text("first contents of the file\n")
    (top / "etc/empty").touch()
    (top / os.fsdecode(b"etc/not \xff UTF-8")).write_text("odd name")
    (top / "link").symlink_to("/etc")
    for number in range(LONG_DIRECTORY):
        (top / "many" / f"{number:04}").touch()
    (top.parent / "large").write_bytes(large)
    (top.parent / "report.txt").write_text("on NTFS")
    guest_disks.partition(disk, guest_disks.volume_group("guest", "root", guest_disks.ext4(top, 24)),
                          guest_disks.xfs("srv", top.parent / "large"),
                          guest_disks.ntfs("data", top.parent / "report.txt"))


def check_confinement(member: Member) -> None:
    qemu, = readers(member)
    status = dict(line.split(":\t", 1) for line in (qemu / "status").read_text().splitlines() if ":\t" in line)
    assert "0" not in status["Uid"].split() and int(status["CapEff"], 16) == 0 and status["Seccomp"] == "2", status
    assert [line.split(":")[0].strip() for line in (qemu / "net/dev").read_text().splitlines() if ":" in line] == ["lo"]
    assert not (qemu / "root/etc").exists() and not (qemu / "root/repository").exists()


def check_paths(member: Member, key: str) -> None:
    root = listed(member, key, "/")
    assert root["link"]["link_target"] == "/etc" and root["@filesystems"]["type"] == "directory", root
    assert list(listed(member, key, "/@filesystems")) == ["guest", "sda2", "sda3"]
    assert pulled(member, key, "/@filesystems/sda3/report.txt") == b"on NTFS"
    assert not listed(member, key, "/@filesystems/guest/root/srv")
    assert pulled(member, key, "/etc/empty") == b""
    odd, = [name for name in listed(member, key, "/etc") if name.startswith("not ")]
    assert pull(member, key, f"/etc/{odd}") == pulled(member, key, f"/etc/{odd}") == b"odd name"
    rows = member.covey("backup", "files", "off", "m", "/many", "--format=csv", seconds=SECONDS).stdout.splitlines()
    assert [row.split(",")[0] for row in rows] == [f"{number:04}" for number in range(LONG_DIRECTORY)]
    refused(404, "links are not followed", listed, member, key, "/link")
    refused(404, "no such directory", listed, member, key, "/etc/hosts")
    refused(404, "no such directory", listed, member, key, "/@filesystems/sda9")
    refused(404, "has no file", member.rest.get, query("file", key, path="/etc/missing"))
    refused(400, "regular file", member.rest.get, query("file", key, path="/link"))
    refused(400, "another disk", listed, member, key, "/mnt")


def check_machine() -> None:
    member = start_member()
    member.covey("storage", "create", "own", "btrfs", "size=1GiB")
    machine, large = StoppedMachine(member, "own"), os.urandom(5 * MIB + 17)
    member.covey("config", "device", "set", "m", "root", "size=360MiB")
    build_system(machine.disk, large)
    machine.snapshot("s0")
    with machine.disk.open("rb") as disk:
        write(machine.disk, disk.read(40 * MIB).index(b"first contents of the file"), b"later")
    key = back_up(member, "/1.0/instances/m")

    file = listed(member, key, "/srv")["large"]
    assert (file["size"], file["mode"], file["uid"], file["gid"]) == (len(large), 0o640, 33, 34), file
    assert pulled(member, key, "/srv/large") == large
    assert pulled(member, "m", "/etc/hosts") == b"later contents of the file\n"
    check_paths(member, key)
    check_confinement(member)
    assert pulled(member, key, "/etc/hosts", "--snapshot", "s0") == b"first contents of the file\n"

    member.covey("storage", "volume", "create", "own", "blank", "--type=block", "size=8MiB")
    write(disks.volume_disk(member, "blank", "own"), 0, os.urandom(MIB))
    refused(400, "no file system", listed, member, back_up(member, "/1.0/storage-pools/own/volumes/custom/blank"), "/")
    running = readers(member)
    assert len(running) == 2, "the third reader has not replaced the first"
    member.stop()
    wait_until(lambda: not any(path.exists() for path in running), 30, "the end of the readers")


@test(3600, cost="long", real_network=True)
def backup_files_of_a_machine() -> None:
    """The network is for the download of a kernel."""
    with guest_disks.libguestfs():
        check_machine()


def build_snapshotted_system() -> pathlib.Path:
    """As on openSUSE, the root is the default subvolume of a btrfs and has a snapshot, and /home lies beside it."""
    image, top = guest_disks.new_image("system.btrfs", 128), pathlib.Path(harness.CURRENT.dir, "system")
    top.mkdir()
    guest_disks.run("mkfs.btrfs", "--quiet", "--label=system", image)
    guest_disks.run("mount", image, top)
    try:
        for name in "root", "home":
            guest_disks.run("btrfs", "subvolume", "create", top / name)
        for name in "etc", "bin", "home":
            (top / "root" / name).mkdir()
        (top / "root/etc/fstab").write_text("LABEL=system / btrfs defaults 0 0\n"
                                            "LABEL=system /home btrfs subvol=/home 0 0\n")
        (top / "home/letter").write_text("at home")
        guest_disks.run("btrfs", "subvolume", "snapshot", top / "root", top / "earlier")
        guest_disks.run("btrfs", "subvolume", "set-default", top / "root")
    finally:
        guest_disks.run("umount", top)
    return image


@test(1800, cost="long", real_network=True)
def backup_files_of_a_btrfs_with_snapshots() -> None:
    with guest_disks.libguestfs():
        member = start_member()
        machines.allow_emulation(member)
        member.covey("storage", "volume", "create", "default", "v", "--type=block", "size=128MiB")
        guest_disks.place(build_snapshotted_system(), disks.volume_disk(member, "v"), 0)
        key = back_up(member, "/1.0/storage-pools/default/volumes/custom/v")
        assert pulled(member, key, "/home/letter") == b"at home"
        assert list(listed(member, key, "/@filesystems/sda")) == ["earlier", "home", "root"]


@test(300, cost="long")
def backup_files_of_a_disk_name_the_missing_package() -> None:
    member = start_member()
    member.covey("storage", "volume", "create", "default", "v", "--type=block", "size=8MiB")
    key = back_up(member, "/1.0/storage-pools/default/volumes/custom/v")
    with contextlib.ExitStack() as mounts:
        for library in {path.resolve() for path in pathlib.Path("/usr/lib").glob("*/libguestfs.so.0")}:
            guest_disks.run("mount", "--bind", os.devnull, library)
            mounts.callback(guest_disks.run, "umount", library)
        refused(400, "install the package libguestfs0", listed, member, key, "/")


main()
