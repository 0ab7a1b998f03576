"""An instance's own volumes are in its backup file, and go with it to another server."""
import io
import os
import pathlib
import subprocess
import tarfile
from collections.abc import Callable

import harness
from crashes import allow_crashes, crash_during
from harness import (PASSWORD, Cluster, Member, busybox_image, certificate_body, client_certificate, main, needs_covey,
                     refused, test, volumes_in, wait_until)

# Each number goes into the root before the volume gets it.
COUNTER = ("echo 1000000 | tee /root/count >/data/count; setsid sh -c 'i=1000000; while :; do i=$((i + 1)); "
           "echo $i 1<>/root/count; echo $i 1<>/data/count; usleep 2000; done' >/dev/null 2>&1 </dev/null &")


def start_server(cluster: Cluster, pool_size: str = "") -> Member:
    needs_covey("LXD leaves the volumes behind")
    server: Member = allow_crashes(cluster.add(start=False))
    server.start()
    server.bootstrap({"backups.compression_algorithm": "none"}, pool=not pool_size)
    if pool_size:
        source = pathlib.Path(harness.CURRENT.dir, "disk")
        source.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={pool_size}", "none", source], check=True)
        server.covey("storage", "create", "default", "dir", f"source={source}")
        server.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    server.covey("image", "import", busybox_image(), "--alias", "busybox")
    return server


def path(name: str) -> str:
    return os.path.join(harness.CURRENT.dir, name)


def shell(server: Member, name: str, script: str) -> list[str]:
    return server.covey("exec", name, "--", "sh", "-ec", script).stdout.split()


def fails(server: Member, text: str, *command: str, client: str = "covey") -> None:
    result = getattr(server, client)(*command, check=False)
    assert result.returncode != 0 and text in result.stderr, result


def volumes(server: Member, pool: str = "default", project: str = "default") -> list[str]:
    listed = server.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1&project={project}")
    return sorted(one["name"] for one in listed if "/" not in one["name"])


def stored(server: Member) -> int:
    top = pathlib.Path(server.dir, "storage-pools/default")
    return sum(not name.startswith(".") for kind in top.iterdir() if kind.is_dir() and kind.name != "images"
               for name in volumes_in(kind))


def disk(server: Member, name: str, device: str = "data") -> str:
    options = server.rest.get(f"/1.0/instances/{name}")["expanded_devices"][device]
    return f"{options['pool']}/{options['source']}"


def create_database(server: Member) -> None:
    """db has the volume `data`, and `log` from a profile. Its snapshot has the text "old", and now it is "new"."""
    for name in ("data", "log"):
        server.covey("storage", "volume", "create", "default", name, f"user.name={name}")
    server.covey("profile", "create", "logs")
    server.covey("profile", "device", "add", "logs", "log", "disk", "pool=default", "source=log", "path=/log")
    server.covey("init", "busybox", "db", "-p", "default", "-p", "logs")
    server.covey("config", "device", "add", "db", "data", "disk", "pool=default", "source=data", "path=/data")
    server.covey("start", "db")
    write(server, "db", "old")
    server.covey("snapshot", "db", "s0")
    write(server, "db", "new")


def write(server: Member, name: str, text: str) -> None:
    shell(server, name, f"for d in /root /data /log; do echo {text} >$d/f; chown 1000:1001 $d/f; done")


def check_text(server: Member, name: str, text: str) -> None:
    if server.rest.get(f"/1.0/instances/{name}")["status"] != "Running":
        server.covey("start", name)
    seen = shell(server, name, "cat /root/f /data/f /log/f; stat -c %u:%g /data/f")
    assert seen == [text, text, text, "1000:1001"], (name, seen)


def check_snapshot(server: Member, name: str) -> None:
    before = disk(server, name), disk(server, name, "log")
    server.covey("stop", "--force", name)
    server.lxc("restore", name, "s0")
    assert (disk(server, name), disk(server, name, "log")) == before
    check_text(server, name, "old")


def check_one_instant(server: Member, name: str) -> None:
    server.covey("start", name)
    root, data = map(int, shell(server, name, "cat /root/count /data/count"))
    assert root - data in (0, 1), f"this state never existed: the root has {root}, the volume {data}"


@test(180)
def import_creates_new_volumes() -> None:
    server = start_server(Cluster(0, formed=False))
    create_database(server)
    before = stored(server)
    assert "Warning" not in server.covey("export", "db", path("db.tar")).stderr
    wait_until(lambda: stored(server) == before, 30, "the removal of the temporary snapshots")
    assert server.rest.get("/1.0/storage-pools/default/volumes/custom/data/backups") == []

    assert "default/data is now default/twin-data" in server.covey("import", path("db.tar"), "twin").stdout
    assert volumes(server) == ["data", "log", "twin-data", "twin-log"]
    assert server.rest.get("/1.0/storage-pools/default/volumes/custom/twin-log")["config"]["user.name"] == "log"
    check_text(server, "twin", "new")
    write(server, "twin", "twin")
    check_snapshot(server, "twin")
    check_text(server, "db", "new")

    server.covey("delete", "--force", "db")
    server.covey("storage", "volume", "delete", "default", "data")
    server.lxc("import", path("db.tar"))
    assert (disk(server, "db"), disk(server, "db", "log")) == ("default/data", "default/db-log")
    check_text(server, "db", "new")

    server.covey("storage", "create", "other", "dir")
    server.covey("import", path("db.tar"), "apart", "--storage", "other", "-d", "log,source=log")
    assert (disk(server, "apart"), disk(server, "apart", "log")) == ("other/data", "default/log")
    assert volumes(server, "other") == ["data"]


@test(120)
def import_names_the_existing_volumes() -> None:
    server = start_server(Cluster(0, formed=False))
    server.covey("storage", "volume", "create", "default", "data")
    server.covey("init", "--empty", "db", stdin="")
    server.covey("storage", "volume", "attach", "default", "data", "db", "data", "/data")
    server.covey("export", "db", path("bare.tar"), "--no-volumes")
    server.rest.post("/1.0/instances/db/backups", {"name": "incus", "root_only": True})
    for file in (path("bare.tar"), *pathlib.Path(server.dir, "backups").glob("*-*-*")):
        with tarfile.open(file) as archive:
            assert not [name for name in archive.getnames() if "covey-volumes" in name]

    for client in ("covey", "lxc"):
        fails(server, "belongs to another instance", "import", path("bare.tar"), "twin", client=client)
    assert server.rest.get("/1.0/instances") == ["/1.0/instances/db"]
    said = server.covey("import", path("bare.tar"), "twin", "-d", "data,source=data").stderr
    assert "with another instance (db)" in said and "lacks" not in said, said
    assert "another instance attaches it" in server.covey("export", "db", path("shared.tar")).stderr
    server.covey("delete", "twin")
    said = server.covey("import", path("shared.tar"), "twin", "--share-volumes").stderr
    assert "attaches the existing volume default/data" in said, said
    server.covey("delete", "twin", "db")
    assert "attaches the existing volume default/data" in server.covey("import", path("bare.tar")).stderr
    assert volumes(server) == ["data"]


def rewrite(change: Callable[[str, bytes], bytes | None]) -> str:
    """Copies db.tar. The function returns the new content of an entry, or None to leave it out."""
    with tarfile.open(path("db.tar")) as old, tarfile.open(path("edited.tar"), "w") as new:
        for entry in old:
            file = old.extractfile(entry) if entry.isreg() else None
            data = change(entry.name, file.read() if file is not None else b"")
            if data is not None:
                entry.size, entry.type = len(data), tarfile.REGTYPE if entry.isreg() else entry.type
                entry.pax_headers = {}
                new.addfile(entry, io.BytesIO(data))
    return path("edited.tar")


def edit_list(old: bytes, new: bytes) -> str:
    def change(name: str, data: bytes) -> bytes:
        if name != "backup/index.yaml":
            return data
        head, key, rest = data.partition(b"covey_volumes")
        assert old in rest, rest
        return head + key + rest.replace(old, new)
    return rewrite(change)


@test(180)
def failed_import_leaves_nothing() -> None:
    server = start_server(Cluster(0, formed=False))
    server.covey("init", "--empty", "db", stdin="")
    server.covey("storage", "volume", "create", "default", "data", "user.flag=true")
    server.covey("storage", "volume", "attach", "default", "data", "db", "data", "/data")
    server.covey("snapshot", "db", "s0")
    server.covey("export", "db", path("db.tar"))
    server.covey("project", "create", "tenant", "-c", "restricted=true", "-c", "restricted.snapshots=allow")
    before = stored(server)

    for missing, text in (("1/volume-snapshots", "lacks snapshot"), ("1/volume", "lacks the volume's data")):
        fails(server, text, "import", rewrite(
            lambda name, data: None if f"covey-volumes/{missing}/" in name + "/" else data), "twin")
    for old, new, text in ((b"filesystem", b"iso", "content_type"), (b"filesystem", b"block", "lacks"),
                           (b"data", b"../data", "covey_volumes")):
        fails(server, text, "import", edit_list(old, new), "twin")
    key = client_certificate("tenant")
    server.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                           "restricted": True, "projects": ["tenant"]})
    edited = pathlib.Path(edit_list(b"user.flag", b"security.unmapped")).read_bytes()
    refused((400, 403), "security.unmapped", server.tls(key).post, "/1.0/instances?project=tenant", edited,
            headers={"Content-Type": "application/octet-stream"})
    assert server.rest.get("/1.0/instances") == ["/1.0/instances/db"]
    assert volumes(server) == ["data"] and volumes(server, project="tenant") == []
    wait_until(lambda: stored(server) == before, 30, "the removal of the new volumes")

    whole = pathlib.Path(path("db.tar")).read_bytes()
    crash_during(server, "import:volumes", server.rest.post, "/1.0/instances", whole,
                 headers={"Content-Type": "application/octet-stream", "X-LXD-name": "twin"})
    server.start()
    wait_until(lambda: server.rest.get("/1.0/instances") == ["/1.0/instances/db"] and stored(server) == before, 60,
               "the end of the import, whose upload is gone")
    assert volumes(server) == ["data"]


@test(180, cost="costly")
def export_shows_one_instant() -> None:
    server = start_server(Cluster(0, formed=False), "100M")
    server.covey("storage", "create", "roomy", "dir")
    create_database(server)
    shell(server, "db", COUNTER)
    for name, megabytes in (("copied", 1), ("paused", 55)):  # the second has no space for temporary copies
        shell(server, "db", f"dd if=/dev/urandom of=/log/bulk bs=1M count={megabytes}")
        server.covey("export", "db", path("db.tar"), "--instance-only")
        server.covey("import", path("db.tar"), name, "--storage", "roomy")
        check_one_instant(server, name)
    assert server.rest.get("/1.0/instances/db")["status"] == "Running"
    server.covey("config", "set", "db", "backups.freeze=false")
    assert "is inconsistent" in server.covey("export", "db", path("db.tar")).stderr
    server.covey("delete", "--force", "db")
    server.stop()
    subprocess.run(["umount", "--lazy", path("disk")], check=True)


@test(180, cost="costly")
def optimized_export_has_the_volumes() -> None:
    server = start_server(Cluster(0, formed=False))
    server.covey("storage", "create", "fast", "btrfs", "size=300MiB")
    server.covey("profile", "device", "set", "default", "root", "pool=fast")
    create_database(server)
    server.covey("snapshot", "db", "s1")
    server.covey("export", "db", path("db.tar"), "--optimized-storage")
    server.covey("import", path("db.tar"), "twin", "-d", "data,pool=fast")
    assert (disk(server, "twin"), disk(server, "twin", "log")) == ("fast/data", "default/twin-log")
    check_text(server, "twin", "new")
    check_snapshot(server, "twin")


def start_pair() -> tuple[Member, Member]:
    cluster = Cluster(0, formed=False)
    here, there = start_server(cluster), start_server(cluster)
    for client in (here.lxc, here.covey):
        client("remote", "add", "far", there.core_address, "--accept-certificate", "--password", PASSWORD)
    there.covey("profile", "create", "logs")
    create_database(here)
    return here, there


@test(240)
def move_takes_the_volumes_to_another_server() -> None:
    here, there = start_pair()
    there.covey("storage", "volume", "create", "default", "data")
    there.covey("init", "--empty", "stranger", stdin="")
    there.covey("storage", "volume", "attach", "default", "data", "stranger", "/data")
    said = here.covey("move", "db", "far:", "--stateless", "--target", there.name).stdout
    assert "default/data is now default/db-data" in said, said
    assert volumes(here) == ["log"], "a profile still names it"
    assert volumes(there) == ["data", "db-data", "log"]
    assert there.rest.get("/1.0/instances/db/snapshots/s0")["devices"]["data"]["source"] == "db-data"
    check_text(there, "db", "new")
    check_snapshot(there, "db")


@test(120)
def only_a_move_to_another_server_keeps_mac_addresses() -> None:
    here, there = start_pair()
    key, address = "volatile.eth0.hwaddr", "00:16:3e:00:00:01"
    here.covey("config", "set", "db", f"{key}={address}")
    here.covey("copy", "db", "far:twin")
    here.covey("move", "db", "far:", "--stateless")
    assert [there.rest.get(f"/1.0/instances/{name}")["config"].get(key) for name in ("twin", "db")] == [None, address]


@test(300, cost="costly")
def copies_to_another_server_show_one_instant() -> None:
    here, there = start_pair()
    shell(here, "db", COUNTER)
    here.covey("copy", "db", "far:own")
    check_one_instant(there, "own")
    for mode in ("pull", "push", "relay"):
        here.lxc("copy", "db", f"far:{mode}", "--mode", mode, "--stateless")
        check_one_instant(there, mode)
        check_text(there, mode, "new")
    check_snapshot(there, "relay")
    here.covey("copy", "db/s0", "far:early")
    check_text(there, "early", "old")
    assert volumes(here) == ["data", "log"] and len(volumes(there)) == 10


@test(240, cost="costly")
def refresh_on_another_server_updates_the_volumes() -> None:
    here, there = start_pair()
    for name in ("data", "log"):
        there.covey("storage", "volume", "create", "default", name)
    there.covey("profile", "device", "add", "logs", "log", "disk", "pool=default", "source=log", "path=/log")
    here.lxc("copy", "db", "far:db", "--stateless")
    names = volumes(there)
    write(here, "db", "newer")
    here.covey("snapshot", "db", "s1")
    here.lxc("copy", "db", "far:db", "--refresh", "--stateless")
    assert volumes(there) == names and disk(there, "db") == "default/db-data"
    check_text(there, "db", "newer")
    check_snapshot(there, "db")
    there.covey("stop", "--force", "db")
    there.covey("config", "device", "remove", "db", "data")
    here.covey("copy", "db", "far:db", "--refresh")
    assert disk(there, "db") == "default/db-data-2"
    check_text(there, "db", "newer")


@test(180, cost="costly")
def transfer_names_the_existing_volumes() -> None:
    here, there = start_pair()
    here.covey("config", "set", "db", "volumes.follow=false")
    here.covey("stop", "--force", "db")
    fails(here, "not found", "copy", "db", "far:db", client="lxc")
    there.covey("storage", "volume", "create", "default", "data")
    there.covey("init", "--empty", "stranger", stdin="")
    there.covey("storage", "volume", "attach", "default", "data", "stranger", "/data")
    fails(here, "belongs to another instance", "copy", "db", "far:db", client="lxc")
    assert there.rest.get("/1.0/instances") == ["/1.0/instances/stranger"]
    there.covey("delete", "stranger")
    assert "attaches the existing volume default/data" in here.covey("copy", "db", "far:db").stderr

    here.covey("config", "unset", "db", "volumes.follow")
    here.covey("copy", "db", "far:sharer", "--share-volumes")
    assert disk(there, "sharer") == "default/data" and volumes(there) == ["data"]


main()
