"""Copies keep the attributes and flags that only the host's root can set, or fail."""
import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator

import harness
import restic_targets
from exact_copies import State, Subject, check_copies, check_moves, check_replicas
from harness import Cluster, Member, main, needs_covey, test, volumes_in, wait_until
from hidden_files import in_mounts_of
from host_cluster import HostCluster
from hostile_writer import describe, flags_of
from moving import create_pool
from replicated import fails
from restic_program import use_restic

LOCKS = 0x30  # i and a of chattr


def chattr(top: str, *arguments: str) -> None:
    subprocess.run(["chattr", *arguments], cwd=top, check=True)


class LockedSubject(Subject):
    """Each change rewrites, extends, renames and removes locked files."""

    def change(self) -> State:
        if self.changes > 0:
            for top in self.places():
                chattr(top, "-R", "-i", "-a", "locked", "log", "sealed")
        super().change()
        for top in self.places():
            self.write_locked_files(top)
        return [describe(top) for top in self.places()]

    def write_locked_files(self, top: str) -> None:
        owner, old, new = os.stat(top).st_uid, f"{top}/sealed/{self.changes - 1}", f"{top}/sealed/{self.changes}"
        os.makedirs(f"{new}/inner")
        if self.changes == 1:
            os.mknod(f"{top}/constant")
            os.symlink("locked", f"{top}/pointer")
        else:
            shutil.rmtree(old)
        for path, mode in ((f"{top}/locked", "w"), (f"{top}/log", "a")):
            with open(path, mode, encoding="ascii") as file:
                file.write(f"{self.changes}\n")
        os.link(f"{top}/locked", f"{new}/inner/twin")
        for name in ("locked", "log", "sealed", "pointer", new, f"{new}/inner"):
            path = os.path.join(top, name)
            os.lchown(path, owner, owner)
            for attribute in ("security.NTACL", "trusted.mark"):
                os.setxattr(path, attribute, b"%d" % self.changes, follow_symlinks=False)
        for name in ("log", "sealed"):
            if self.changes % 2:
                os.setxattr(f"{top}/{name}", "trusted.odd", b"")
            else:
                os.removexattr(f"{top}/{name}", "trusted.odd")
        if self.changes == 1:
            os.chown(f"{top}/constant", owner, owner)
        chattr(top, "+a", "log")
        chattr(top, "-R", "+i", "locked", "sealed", "constant")


@contextlib.contextmanager
def locked_subject(driver: str, members: int) -> Iterator[LockedSubject]:
    """Ends with the deletion of everything, which locked files must not prevent."""
    needs_covey("LXD's copies lose them")
    cluster = Cluster(members)
    cluster.import_image()
    create_pool(cluster, "own", driver, "1GiB")
    try:
        yield LockedSubject(cluster, "own")
        rest = cluster[1].rest
        cluster[1].covey("delete", "--force", *(one["name"] for one in rest.get("/1.0/instances?recursion=1")))
        for volume in rest.get("/1.0/storage-pools/own/volumes/custom?recursion=1"):
            if "/" not in volume["name"]:
                cluster[1].covey("storage", "volume", "delete", "own", volume["name"], "--target", volume["location"])
        folders = [f"{member.dir}/storage-pools/own/{kind}" for member in cluster for kind in ("containers", "custom")]
        wait_until(lambda: not any(os.listdir(folder) for folder in folders if os.path.exists(folder)), 60,
                   "the removal of all files")
    except BaseException:
        subprocess.run(["chattr", "-R", "-f", "-i", "-a", *(f"{member.dir}/storage-pools" for member in cluster)],
                       check=False, stderr=subprocess.DEVNULL)
        raise


def check_transfers(subject: LockedSubject) -> None:
    check_copies(subject)
    check_moves(subject, replicas=False)
    check_replicas(subject)
    check_moves(subject, replicas=True)
    for member in subject.cluster:
        with open(member.logfile, encoding="utf-8") as log:
            fallbacks = [line for line in log if "transfer.whole" in line or "not permitted" in line]
        assert not fallbacks, fallbacks


@test(400, cost="slow")
def privileged_metadata_travels_on_dir() -> None:
    with locked_subject("dir", 2) as subject:
        check_transfers(subject)


@test(400, cost="long")
def privileged_metadata_travels_on_btrfs() -> None:
    with locked_subject("btrfs", 2) as subject:
        check_transfers(subject)


@test(120)
def move_keeps_flags_or_fails() -> None:
    """tmpfs has the flags d and A, but not S."""
    needs_covey("LXD's moves lose them")
    member = HostCluster(1)[1]
    plain = f"{member.test.dir}/plain"
    os.mkdir(plain)
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=8m,mode=755", "none", plain)
    member.covey("storage", "create", "plain", "dir", f"source={plain}")
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("storage", "volume", "file", "push", "-", "default", "data/queue", stdin="mail")
    top = f"{member.dir}/storage-pools/default/custom/default_data"
    chattr(top, "+S", "queue")
    move = ("storage", "volume", "move", "default/data", "plain/data")
    fails(member, "cannot store the flag +S", *move)
    chattr(top, "-S", "queue")
    member.covey(*move)


def check_restricted_import(member: Member, file: str) -> None:
    member.covey("project", "create", "tenant", "-c", "restricted=true")
    result = member.covey("storage", "volume", "import", "own", file, "data", "--project", "tenant", check=False)
    assert all(text in result.stderr for text in ("security.NTACL", "chattr", "containers.privilege=allow")), result
    assert result.returncode != 0 and member.rest.get("/1.0/storage-pools/own/volumes/custom?project=tenant") == []


def check_archive(subject: LockedSubject, wanted: State) -> None:
    member, file = subject.asked, f"{harness.CURRENT.dir}/backup"
    for command in (f"storage volume export own data {file}-data.tar.gz", f"export c1 {file}.tar.gz",
                    f"storage volume import own {file}-data.tar.gz imported", f"import {file}.tar.gz imported"):
        said = member.covey(*command.split()).stderr
        assert "Warning" not in said, (command, said)
    subject.check_copy(wanted, "imported", "imported-data")
    subject.check_copy(wanted, "imported", "imported")
    check_restricted_import(member, f"{file}-data.tar.gz")
    result = member.covey(*f"storage volume export own data {file}.bin --optimized-storage".split(), check=False)
    assert result.returncode != 0 and "chattr" in result.stderr, result


def check_restic(subject: LockedSubject, wanted: State) -> None:
    member, file = subject.asked, f"{harness.CURRENT.dir}/exported.tar.gz"
    member.rest.patch("/1.0", {"config": restic_targets.directory_config()})
    chattr(subject.places()[1], "+m", "odd")
    _, volume_key = subject.covey("backup", "create", "off", "c1").split()
    subject.covey("backup", "recover", "off", "c1", "recovered")
    restored = harness.on_host(f"{member.dir}/storage-pools/own/custom/default_recovered-data/files/odd")
    assert "m" in subprocess.check_output(["lsattr", "-d", restored], text=True).split()[0]
    subject.check_copy(wanted, "recovered", "recovered-data")
    subject.covey("backup", "export", "off", volume_key, file)
    subject.covey("storage", "volume", "import", "own", file, "exported")
    subject.check_copy(wanted, "recovered", "exported")
    assert not volumes_in(f"{member.dir}/backups")


@test(400, cost="slow")
def privileged_metadata_in_backups() -> None:
    use_restic()
    with locked_subject("btrfs", 1) as subject:
        subject.snapshot("early")
        wanted = subject.change()
        os.setxattr(f"{subject.places()[1]}/odd", "security.SMACK64", b"label")
        subject.asked.rest.post("/1.0/storage-pools/own/volumes/custom/data/backups", {"name": "labelled"})
        assert "without security-labels" in subject.covey("storage", "volume", "info", "own", "data")
        subject.asked.rest.delete("/1.0/storage-pools/own/volumes/custom/data/backups/labelled")
        os.removexattr(f"{subject.places()[1]}/odd", "security.SMACK64")
        check_archive(subject, wanted)
        check_restic(subject, wanted)

        # The files get other owners, although they are locked.
        subject.covey("config", "set", "c1", "security.privileged=true")
        subject.covey("restart", "--force", "c1")
        for top in subject.places():
            assert os.stat(f"{top}/locked").st_uid == 0 and flags_of(f"{top}/locked") & LOCKS


main()
