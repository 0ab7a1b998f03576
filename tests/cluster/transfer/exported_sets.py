"""The export of an instance's backup in a target has its own volumes, like any other export."""
import io
import pathlib
import tarfile

from harness import Cluster, Member, busybox_image, main, needs_covey, test
from restic_program import use_restic
from restic_targets import TARGET, directory_config

FILL = ("echo rows >/data/file; ln /data/file /data/link; chown 1000:1001 /data/file; echo lines >/logs/file;"
        " echo x >/data/sparse; truncate -s 64M /data/sparse; touch \"/data/$(printf '\\377')\" /data/é")
SHOW = "cd /data; cat file /logs/file; stat -c '%n %u %g %h %a %Y' file link; md5sum sparse; ls | md5sum"


def run(member: Member, *lines: str) -> str:
    return "".join(member.covey(*line.split(), stdin="").stderr for line in lines)


def shell(member: Member, name: str, script: str) -> str:
    return str(member.covey("exec", name, "--", "sh", "-ec", script).stdout)


def check_export(form: str) -> None:
    needs_covey("LXD has no backup targets")
    member, = Cluster(1, formed=False)
    member.bootstrap(directory_config(format=form))
    member.covey("image", "import", busybox_image(), "--alias", "busybox")
    run(member, *(f"storage volume create default {name}" for name in ("data", "logs", "common")),
        "profile create logged", "profile device add logged logs disk pool=default source=logs path=/logs",
        "launch busybox db -p default -p logged --volume common:/common",
        "storage volume attach default data db /data",
        "init --empty neighbor --volume common:/common", "storage volume create default raw --type block size=8MiB",
        "init --empty --vm machine -d raw,type=disk,pool=default,source=raw -d root,size=16MiB")
    shell(member, "db", FILL)
    expected = shell(member, "db", SHOW)
    run(member, "snapshot db early", "backup create off db machine")
    shell(member, "db", "echo later >/data/file")

    file = pathlib.Path(member.test.dir, "db.tar.gz")
    said = run(member, f"backup export off db {file}")
    assert "lacks these custom volumes of the instance: default/common (not its own)." in said, said
    with tarfile.open(file) as archive:
        assert archive.getnames()[0] == "backup/index.yaml"
        assert [one.issparse() for one in archive if one.name.endswith("/volume/sparse")] == [True]
    member.lxc("import", str(file), "twin")
    run(member, "start twin")
    assert shell(member, "twin", SHOW) == expected
    assert len(member.rest.get("/1.0/storage-pools/default/volumes/custom/twin-data/snapshots")) == 1
    assert "lacks" not in run(member, f"backup export off machine {file}", f"import {file} other")
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/other-raw")["content_type"] == "block"

    keys = {one["name"]: one["key"] for one in member.rest.get(f"{TARGET}/backups")}
    run(member, f"backup delete off {keys['logs']}")
    assert "default/logs (the target no longer has its backup)" in run(member, f"backup export off {keys['db']} {file}")
    body = member.rest.request("GET", f"{TARGET}/export?key={keys['db']}").body
    with tarfile.open(file) as archive, tarfile.open(fileobj=io.BytesIO(body)) as other:
        assert archive.getnames() == other.getnames()
    assert not list(pathlib.Path(member.dir, "backups").glob("*-*"))


@test(180, cost="slow")
def export_of_archives_has_the_own_volumes() -> None:
    check_export("archive")


@test(300, cost="slow")
def export_of_restic_backups_has_the_own_volumes() -> None:
    use_restic()
    check_export("restic")


main()
