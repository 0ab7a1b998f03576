"""The steps of docs/guide/restoring.md recover the data of encrypted archives while no daemon runs."""
import json
import os
import pathlib
import shutil
import subprocess

import harness
from guide_blocks import blocks, follows_guide, take
from harness import ROOT, Cluster, main, needs_covey, program, test
from s3_server import ENCRYPTION_KEY, S3Server

SECONDS = 60
OTHER_KEY = "f" * 64
PAGE, HEADING = "restoring.md", "Recover archives without a cluster"


def prepare():
    needs_covey("LXD has no encrypted backups")
    work = pathlib.Path(harness.CURRENT.dir, "work")
    (work / "bucket").mkdir(parents=True)
    (work / "offsite.key").write_text(ENCRYPTION_KEY)
    return work


def run(work, *command, **options):
    environment = {"PATH": f"{os.path.dirname(program('covey'))}:{os.environ['PATH']}", "COVEY_DIR": f"{work}/absent"}
    return subprocess.run(command, cwd=work, env=os.environ | environment, capture_output=True, timeout=SECONDS,
                          check=False, **options)


def follow_manual(work, block):
    """The manual's pool is `local`, and that of these archives is `default`."""
    result = run(work, "bash", "-ec", block.text.replace("/local/", "/default/"))
    assert result.returncode == 0, result.stderr


def decrypt(work, source, output, *flags, keys="offsite.key", **options):
    return run(work, "covey", "backup", "decrypt", source, output, "--key-file", keys, *flags, **options)


def refuses(text, work, source, *flags, **options):
    result = decrypt(work, source, "out", *flags, **options)
    assert result.returncode == 1 and text in result.stderr.decode(), result
    assert not (work / "out").exists()


@test(60)
@follows_guide
def released_archives_open_offline():
    work = prepare()
    subprocess.run(["tar", "-C", work / "bucket", "-xf", f"{ROOT}/tests/data/format-7/bucket.tar.xz"], check=True)
    follow_manual(work, *take(PAGE, HEADING))
    for path, text in (("db/backup/container/rootfs", "late root"), ("db/backup/snapshots/early/rootfs", "early root"),
                       ("data/backup/volume", "late volume")):
        assert (work / path / "note").read_text().strip() == text
    catalog, = work.glob("bucket/*/configuration/*")
    assert {one["name"] for one in json.loads(decrypt(work, catalog, "-").stdout)["instances"]} == {"app", "db"}

    source, = work.glob("bucket/*/instance/default/db/*")
    key, plain = str(source.relative_to(work / "bucket")), (work / "db.tar.gz").read_bytes()
    (work / "windows.key").write_text(f"\ufeff{OTHER_KEY}\r\n{ENCRYPTION_KEY.upper()}\r\n", encoding="utf-8")
    assert decrypt(work, source, "-", keys="windows.key").stdout == plain
    assert decrypt(work, source, "-", keys="-", input=ENCRYPTION_KEY.encode()).stdout == plain
    assert decrypt(source.parent, source.name, "-", keys=work / "offsite.key").stdout == plain
    assert decrypt(work, "-", "-", "--backup-key", key, input=source.read_bytes()).stdout == plain

    shutil.copy(source, work / "download.enc")
    refuses("--backup-key", work, "download.enc")
    refuses("renamed", work, "download.enc", "--backup-key", key.replace("/db/", "/web/"))
    refuses("another key", work, source, keys="-", input=OTHER_KEY.encode())
    refuses("hexadecimal", work, source, keys="-", input=b"hunter2")
    refuses("not an encrypted backup", work, "db.tar.gz")
    refuses("No such file", work, "absent.enc")
    sealed = source.read_bytes()
    assert decrypt(work, source, source).returncode == 1 and source.read_bytes() == sealed


@test(120)
def new_archives_open_offline():
    work, data = prepare(), os.urandom(1 << 20)
    server = S3Server("127.0.0.1", tls=False)
    cluster = Cluster(1, config=server.config("offsite"))
    member = cluster[1]
    cluster.import_image()
    member.covey("init", "busybox", "db")
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    member.covey("start", "db")
    for path in ("/root/file", "/data/file"):
        member.rest.post(f"/1.0/instances/db/files?path={path}", data, headers={"X-LXD-uid": "33"})
    member.covey("backup", "create", "offsite", "db")
    member.covey("stop", "--force", "db")
    member.stop()
    server.stop()

    shutil.copytree(server.bucket, work / "bucket", dirs_exist_ok=True)
    follow_manual(work, *(block for block in blocks(PAGE) if block.heading == HEADING))
    for path in (work / "db/backup/container/rootfs/root/file", work / "data/backup/volume/file"):
        assert path.read_bytes() == data and path.stat().st_uid == 33

    source, = work.glob("bucket/*/volume/*/*/data/*")
    sealed, plain = source.read_bytes(), (work / "data.tar.gz").read_bytes()
    header, chunk = 56, (64 << 10) + 16
    for damaged in (sealed[:-1], sealed[:header + 3 * chunk], sealed + b"\0",
                    sealed[:500_000] + bytes([sealed[500_000] ^ 1]) + sealed[500_001:]):
        source.write_bytes(damaged)
        refuses("damaged or incomplete", work, source)
        result = decrypt(work, source, "-")
        assert result.returncode == 1 and result.stdout and plain.startswith(result.stdout)


main()
