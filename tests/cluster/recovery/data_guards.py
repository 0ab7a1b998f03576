"""Rare branches of operations that replace or delete data: each must spare the data that it was not asked to touch."""
import contextlib
import pathlib
import subprocess

from background import wait_for_background
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, refused, test, volumes_in, wait_until
from restic_targets import directory_config

SECONDS = 60
RECOVER = "/1.0/backup-targets/off/recover"
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def run(member, *commands):
    for command in commands:
        member.covey(*command.split())


def write(member, text):
    member.rest.post("/1.0/instances/web/files?path=/file", text.encode())


def read(member):
    return member.covey("file", "pull", "web/file", "-").stdout


def start_member():
    needs_covey("the scenarios use backup targets and covey's state directory")
    cluster = Cluster(0, formed=False)
    return allow_crashes(cluster.add(start=False)).start().bootstrap()


@contextlib.contextmanager
def recovering(member):
    """The body runs when all data has arrived, and before the recovery replaces the instance. Yields a function that
    then waits for the recovery."""
    request = {"source": "web", "in_place": True}
    with waiting_at(member, "recover:filled", lambda: member.rest.post(RECOVER, request, wait=False)) as operation:
        yield lambda: member.rest.wait(f"/1.0/operations/{operation['id']}")


def wait_for_copies(member, **counts):
    def found():
        return {kind: len(volumes_in(f"{member.dir}/storage-pools/default/{kind}")) for kind in counts}
    wait_until(lambda: found() == counts, SECONDS, f"only {counts} on the disk")


def check_snapshots_of_the_same_name(member):
    """A snapshot that is taken during the transfer stays, and the backup's snapshot of that name is discarded."""
    run(member, "delete web/first", "storage volume delete default data/first")
    write(member, "during")
    with recovering(member) as finish:
        run(member, "snapshot web first --disk-volumes=root", "storage volume set default data user.when=during",
            "storage volume snapshot default data first")
    finish()
    assert read(member) == "saved" and "user.when" not in member.rest.get(f"{VOLUMES}/data")["config"]
    assert member.rest.get(f"{VOLUMES}/data/snapshots/first")["config"]["user.when"] == "during"
    run(member, "restore web first")
    assert read(member) == "during"
    wait_for_copies(member, containers=1, custom=1, snapshots=2)


def check_refusals_after_the_transfer(member):
    for change, undo, text in (({"ephemeral": True}, {"ephemeral": False}, "ephemeral"),
                               ({"config": {"security.protection.delete": "true"}},
                                {"config": {"security.protection.delete": "false"}}, "protected")):
        with recovering(member) as finish:
            member.rest.patch("/1.0/instances/web", change)
        refused(400, text, finish)
        assert read(member) == "during"
        member.rest.patch("/1.0/instances/web", undo)
    wait_for_copies(member, containers=1, custom=1, snapshots=2)


def check_newcomer(member):
    """Another instance takes the name during the transfer."""
    with recovering(member) as finish:
        run(member, "rename web former", "init --empty web")
        write(member, "newcomer")
    refused((400, 409), "", finish)
    assert read(member) == "newcomer" and member.covey("file", "pull", "former/file", "-").stdout == "during"
    wait_for_copies(member, containers=2, custom=1, snapshots=2)


@test(240)
def recover_spares_later_changes():
    member = start_member()
    member.rest.patch("/1.0", {"config": directory_config(format="archive", encryption_key="none")})
    run(member, "init --empty web", "storage volume create default data", "storage volume attach default data web /d")
    write(member, "saved")
    run(member, "snapshot web first --disk-volumes=root", "storage volume snapshot default data first",
        "backup create off web")
    check_snapshots_of_the_same_name(member)
    check_refusals_after_the_transfer(member)
    check_newcomer(member)


def check_restore_without_its_profile(member):
    run(member, "profile create former", "profile create present", "profile assign web default,former",
        "snapshot web first", "profile assign web default,present", "profile delete former")
    write(member, "later")
    run(member, "restore web first")
    assert (read(member), member.rest.get("/1.0/instances/web")["profiles"]) == ("saved", ["default", "present"])


def check_failed_deletion(member):
    """The instance stays, with its data and its snapshot."""
    directory = f"{member.dir}/storage-pools/default/containers"
    subprocess.run(["chattr", "+i", directory], check=True)
    try:
        refused((400, 403, 500), "not permitted", member.rest.delete, "/1.0/instances/web")
    finally:
        subprocess.run(["chattr", "-i", directory], check=True)
    assert read(member) == "saved"
    write(member, "later")
    run(member, "restore web first")
    assert read(member) == "saved"


def check_pool_with_unknown_volumes(member):
    """The database has lost an instance, as after the restore of an earlier backup."""
    run(member, "delete web/first", "profile device remove default root")
    wait_for_background(member)
    member.admin("sql", "global", "DELETE FROM instances")
    refused(400, "still has volumes", member.rest.delete, "/1.0/storage-pools/default")
    files = pathlib.Path(member.dir, "storage-pools/default/containers").glob("*/rootfs/file")
    assert {path.read_text() for path in files} == {"saved"}


@test(240)
def restore_and_deletion_spare_data():
    member = start_member()
    run(member, "init --empty web --storage default")
    write(member, "saved")
    check_restore_without_its_profile(member)
    check_failed_deletion(member)
    check_pool_with_unknown_volumes(member)


main()
