"""restic backups of an unprivileged container with a volume, in a directory that is not simply root's."""
import os
import pathlib
import subprocess

from harness import Cluster, Member, main, refused, test
from restic_program import use_restic
from restic_targets import SECONDS, TARGET, back_up, directory_config, pull, query, repository, restore

OWNER = 1000
WEB = "/1.0/instances/web"


def start() -> Member:
    use_restic()
    cluster = Cluster(1)
    member = cluster[1]
    member.rest.patch("/1.0", {"config": directory_config()})
    cluster.import_image("bb")
    return member


@test(300, cost="costly")
def restic_uses_a_directory_of_another_user() -> None:
    member = start()
    top = pathlib.Path(member.test.dir, "backups")
    member.covey("init", "bb", "web")
    back_up(member, WEB)
    subprocess.run(["chown", "-R", f"{OWNER}:{OWNER}", repository()], check=True)
    member.rest.post(f"{WEB}/files?path=/data", b"kept")
    restore(member, back_up(member, WEB), "copy")
    assert member.covey("file", "pull", "copy/data", "-").stdout == "kept"
    assert not member.rest.post(f"{TARGET}/test", {}, timeout=SECONDS)["members"][0]["problem"]
    assert len(os.listdir(top / "restic")) == 1
    subprocess.run(["mount", "--bind", "-o", "ro", repository(), repository()], check=True)
    try:
        refused(400, "read-only file system", back_up, member, WEB)
    finally:
        subprocess.run(["umount", "--lazy", repository()], check=True)


@test(300, cost="costly")
def restic_reads_files_in_the_volumes_of_an_instance() -> None:
    member = start()
    member.covey("launch", "bb", "web", "--volume", "store:/srv")
    member.covey("exec", "web", "--", "sh", "-c", "mkdir /srv/a /srv2; echo 42 >/srv/a/orders; echo root >/srv2/file")
    member.covey("config", "device", "add", "web", "part", "disk", "pool=default", "source=store/a", "path=/mnt/")
    key = back_up(member, WEB)
    assert pull(member, key, "/srv/a/orders") == pull(member, key, "mnt//orders") == b"42\n"
    assert pull(member, key, "/srv2/file") == b"root\n"
    listed = member.rest.get(query("files", key, path="/srv"))
    assert (listed["volume"], [one["name"] for one in listed["files"]]) == ("default/store", ["a"]), listed
    record, = pathlib.Path(member.test.dir, "backups").glob("*/volume/default/default/store/*.restic")
    record.unlink()
    refused(404, "lies in the volume default/store", member.rest.get, query("files", key, path="/srv"))
    refused(400, "has lost the file", member.rest.post, f"{TARGET}/verify", {}, timeout=SECONDS)
    alone = member.covey("backup", "create", "off", "web", "--no-volumes").stdout.strip()
    refused(400, "lies in the volume default/store", member.rest.get, query("files", alone, path="/srv/a"))


main()
