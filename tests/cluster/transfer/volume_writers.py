"""A copy of a volume on `dir` pauses whoever writes to it at that moment, or else fails or says that it is torn."""
import os
import pathlib
import subprocess
import tarfile
import time
from typing import Any

import harness
import restic_targets
from crashes import allow_crashes, crash_during, waiting_at
from harness import Cluster, Member, busybox_image, main, needs_covey, refused, test, wait_until
from restic_program import use_restic

VOLUME = "/1.0/storage-pools/default/volumes/custom/data"
LAST_PAGE = 1_000_000  # in units of 8 bytes
# Like a database, this changes the first page of a file and then the last.
WRITER = ("cd /data; dd if=/dev/urandom of=$0 bs=8000 count=1000; echo 1000000 1<>$0; "
          f"echo 1000000 | dd of=$0 bs=8 seek={LAST_PAGE} conv=notrunc; "
          "setsid sh -c 'i=1000000; while :; do i=$((i + 1)); echo $i 1<>$0; "
          f"echo $i | dd of=$0 bs=8 seek={LAST_PAGE} conv=notrunc; usleep 2000; done' $0 >/dev/null 2>&1 </dev/null &")


def start_server(pool_size: str = "") -> Member:
    needs_covey("LXD reads volumes while they are in use")
    server: Member = allow_crashes(Cluster(0, formed=False).add(start=False))
    server.start()
    source = pathlib.Path(harness.CURRENT.dir, "disk")
    source.mkdir()
    if pool_size:
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={pool_size}", "none", source], check=True)
    server.covey("storage", "create", "default", "dir", f"source={source}")
    server.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    server.covey("image", "import", busybox_image(), "--alias", "busybox")
    server.rest.patch("/1.0", {"config": restic_targets.directory_config(format="archive", encryption_key="none") |
                               {"backups.compression_algorithm": "none"}})
    server.covey("storage", "volume", "create", "default", "data")
    return server


def launch(server: Member, name: str, *options: str) -> None:
    server.covey("launch", "busybox", name)
    server.covey("config", "device", "add", name, "data", "disk", "pool=default", "source=data", "path=/data", *options)


def assert_whole(data: bytes) -> None:
    first, last = int(data[:7]), int(data[LAST_PAGE * 8:][:7])
    assert first - last in (0, 1), f"this state never existed: the first page has {first}, the last {last}"


def assert_whole_archive(path: pathlib.Path) -> None:
    with tarfile.open(path) as archive:
        for name in ("a", "b"):
            file = archive.extractfile(f"backup/volume/{name}")
            assert file is not None
            assert_whole(file.read())


def first_page(server: Member, name: str) -> bytes:
    pid = server.rest.get(f"/1.0/instances/{name}/state")["pid"]
    with open(f"/proc/{pid}/root/data/{name}", "rb") as file:
        return file.read(8)


def newest_stored(server: Member, kind: str) -> Any:
    return [one for one in server.rest.get(f"{restic_targets.TARGET}/backups") if one["kind"] == kind][-1]


def wait_for(server: Member, operation: dict[str, Any]) -> Any:
    return server.rest.wait(f"/1.0/operations/{operation['id']}")


def frozen(server: Member) -> list[str]:
    return [one["name"] for one in server.rest.get("/1.0/instances?recursion=1") if one["status"] == "Frozen"]


@test(240)
def copies_pause_all_writers() -> None:
    server, top = start_server(), pathlib.Path(harness.CURRENT.dir)
    for name in ("a", "b"):
        launch(server, name)
        server.covey("exec", name, "--", "sh", "-c", WRITER, name)
    server.covey("storage", "volume", "export", "default", "data", str(top / "export.tar"))
    assert_whole_archive(top / "export.tar")

    # The two sets need each other's instance.
    operations = [server.rest.post(f"/1.0/instances/{name}/backups", {"target": {"name": "off"}}, wait=False)
                  for name in ("a", "b")]
    for operation in operations:
        metadata = wait_for(server, operation)["metadata"]
        assert "consistency" not in metadata, metadata
        assert_whole_archive(top / "backups" / metadata["volumes"][0])

    # Only its own instance waits for the copy of a root.
    with waiting_at(server, "snapshot:one-of-several", lambda: server.rest.post(
            "/1.0/instances/a/backups", {"target": {"name": "off"}}, wait=False)) as operation:
        before = first_page(server, "b")
        wait_until(lambda: first_page(server, "b") != before, 60, "a write of the other instance")
    metadata = wait_for(server, operation)["metadata"]
    assert "consistency" not in metadata, metadata
    assert_whole_archive(top / "backups" / metadata["volumes"][0])

    server.covey("storage", "volume", "snapshot", "default", "data", "early")
    for source, name in (("data", "live"), ("data/early", "early")):
        server.covey("storage", "volume", "copy", f"default/{source}", f"default/{name}")
        for file in ("a", "b"):
            server.covey("storage", "volume", "file", "pull", "default", f"{name}/{file}", str(top / "pulled"))
            assert_whole((top / "pulled").read_bytes())
    assert not frozen(server)


@test(240, cost="long")
def snapshots_of_shared_volumes_show_one_instant() -> None:
    """Each snapshot on btrfs is atomic, but b must not write between the two."""
    server = start_server()
    server.covey("storage", "create", "fast", "btrfs", "size=300MiB")
    for volume in ("data", "log"):
        server.covey("storage", "volume", "create", "fast", volume)
    for name in ("a", "b"):
        server.covey("launch", "busybox", name, "--storage", "fast")
        for volume in ("data", "log"):
            server.covey("storage", "volume", "attach", "fast", volume, name, f"/{volume}")
    server.covey("exec", "b", "--", "sh", "-c", WRITER, "b")
    with waiting_at(server, "writers:paused", lambda: server.rest.post(
            "/1.0/instances/a/backups", {"target": {"name": "off"}}, wait=False)) as operation:
        before = first_page(server, "b")
        time.sleep(0.5)
        assert first_page(server, "b") == before
    assert "consistency" not in wait_for(server, operation)["metadata"]
    wait_until(lambda: first_page(server, "b") != before, 60, "a write of the other instance")


@test(240)
def inconsistent_copies_say_so() -> None:
    server = start_server("400M")
    launch(server, "reader", "readonly=true")
    launch(server, "late")
    server.covey("stop", "--force", "late")
    server.rest.post(f"{VOLUME}/backups", {"name": "idle"})
    assert "consistency" not in server.rest.get(f"{VOLUME}/backups/idle")

    for kind in ("backups", "snapshots"):
        with waiting_at(server, "writers:paused",
                        lambda: server.rest.post(f"{VOLUME}/{kind}", {"name": "raced"}, wait=False)) as operation:
            server.covey("start", "late")
            server.covey("stop", "--force", "late")
        if kind == "backups":
            refused((400, 500), "no single instant", wait_for, server, operation)
        else:
            wait_for(server, operation)
    assert server.rest.get(f"{VOLUME}/snapshots/raced")["consistency"] == "none"
    assert server.covey("storage", "volume", "info", "default", "data").stdout.count("inconsistent") == 1

    server.covey("start", "late")
    for value, megabytes, wanted in (("false", 1, "none"), ("", 1, ""), ("", 180, "")):
        server.rest.patch("/1.0/instances/late", {"config": {"backups.freeze": value}})
        server.covey("exec", "late", "--", "dd", "if=/dev/zero", "of=/data/bulk", "bs=1M", f"count={megabytes}")
        warnings = server.covey("backup", "create", "off", "late").stderr
        assert ("is inconsistent" in warnings) == bool(wanted), (value, megabytes, warnings)
        for kind in ("instance", "volume"):
            assert newest_stored(server, kind).get("consistency", "") == wanted, (value, megabytes, kind)
    server.covey("delete", "--force", "late", "reader")
    server.stop()
    subprocess.run(["umount", "--lazy", os.path.join(harness.CURRENT.dir, "disk")], check=True)


def check_set_in_one_pause(server: Member, copy: str) -> None:
    """The writer of `a` puts each number into its root before the volumes get it."""
    server.covey("backup", "create", "off", "a")
    assert "consistency" not in newest_stored(server, "instance") and not frozen(server)
    server.covey("backup", "restore", "off", "a", copy, "--storage", "roomy", "--start")
    numbers = server.covey("exec", copy, "--", "cat", "/root/count", "/data/count", "/log/count").stdout.split()
    assert int(numbers[0]) - int(numbers[2]) in (0, 1) and numbers[1] in (numbers[0], numbers[2]), numbers
    file = pathlib.Path(harness.CURRENT.dir, "pulled")
    server.covey("file", "pull", f"{copy}/data/b", str(file))
    assert_whole(file.read_bytes())


@test(400, cost="costly")
def backups_without_space_pause_the_writers() -> None:
    use_restic()
    server, top = start_server("100M"), pathlib.Path(harness.CURRENT.dir)
    server.covey("storage", "create", "roomy", "dir")
    server.covey("storage", "volume", "create", "default", "log")
    for name in ("a", "b"):
        launch(server, name)
        server.covey("exec", name, "--", "sh", "-c", WRITER, name)
    server.covey("storage", "volume", "attach", "default", "log", "a", "/log")
    server.covey("exec", "a", "--", "sh", "-c", "setsid sh -c 'i=1000000; while :; do i=$((i + 1)); for d in root data "
                 "log; do echo $i 1<>/$d/count; done; usleep 2000; done' >/dev/null 2>&1 </dev/null &")
    server.covey("storage", "volume", "export", "default", "data", str(top / "export.tar"))
    assert_whole_archive(top / "export.tar")
    check_set_in_one_pause(server, "archived")

    def back_up() -> Any:
        return server.rest.post("/1.0/instances/a/backups", {"target": {"name": "off"}}, wait=False)

    crash_during(server, "backup:packed", back_up)
    server.start()
    wait_until(lambda: len(list(top.glob("backups/*/instance/default/a/*.manual"))) == 2, 120, "the resumed backup")
    restic_targets.configure(server, path="restic", format="restic", encryption_key="e" * 64)
    check_set_in_one_pause(server, "incremental")

    before = server.rest.get(f"{restic_targets.TARGET}/backups")
    with waiting_at(server, "writers:paused", back_up) as operation:
        server.covey("stop", "--force", "b")
    refused((400, 500), "backups.freeze=false", wait_for, server, operation)
    assert [one for one in server.rest.get(f"{restic_targets.TARGET}/backups")
            if one not in before and one["kind"] != "configuration"] == []
    wait_until(lambda: not os.listdir(f"{server.dir}/backups"), 60, "the removal of the files")
    server.covey("delete", "--force", "a", "b", "archived", "incremental")
    server.stop()
    subprocess.run(["umount", "--lazy", top / "disk"], check=True)


@test(240)
def a_stop_does_not_wait_for_a_copy() -> None:
    server, top = start_server(), pathlib.Path(harness.CURRENT.dir)
    for name in ("a", "b", "c"):
        launch(server, name)
    for name in ("a", "b"):
        server.covey("exec", name, "--", "sh", "-c", WRITER, name)

    def back_up() -> Any:
        return server.rest.post("/1.0/instances/b/backups", {"target": {"name": "off"}}, wait=False)

    # Before the pause, the copy loses nothing: it pauses the writer that runs again.
    with waiting_at(server, "snapshot:one-of-several", back_up) as operation:
        server.covey("stop", "--force", "c")
        server.covey("restart", "--force", "a")
    metadata = wait_for(server, operation)["metadata"]
    assert "consistency" not in metadata, metadata
    assert_whole_archive(top / "backups" / metadata["volumes"][0])

    server.covey("start", "c")
    with waiting_at(server, "writers:paused", back_up) as operation:
        server.covey("stop", "--timeout=30", "a")
        server.covey("delete", "--force", "c")
    refused((400, 500), "no single instant", wait_for, server, operation)
    assert "consistency" not in newest_stored(server, "volume")
    server.covey("start", "a")
    before = first_page(server, "b")
    wait_until(lambda: first_page(server, "b") != before, 60, "a write after the backup")


@test(240, cost="long")
def a_forced_stop_does_not_wait_for_its_backup() -> None:
    server = start_server()
    launch(server, "a")

    def stop_at(point: str, path: str, body: dict[str, Any]) -> Any:
        with waiting_at(server, point, lambda: server.rest.post(path, body, wait=False)) as operation:
            server.covey("stop", "--force", "a")
        return operation

    backup = ("/1.0/instances/a/backups", {"target": {"name": "off"}})
    refused((400, 500), "no single instant", wait_for, server, stop_at("quiesce:paused", *backup))
    server.covey("start", "a")
    assert "consistency" not in wait_for(server, stop_at("quiesce:guest-frozen", *backup))["metadata"]
    server.covey("start", "a")
    wait_for(server, stop_at("quiesce:paused", "/1.0/instances/a/snapshots", {"name": "cut"}))
    assert server.rest.get("/1.0/instances/a/snapshots/cut")["consistency"] == "none"

    # A copy cannot be listed as inconsistent.
    server.covey("start", "a")
    operation = stop_at("quiesce:paused", "/1.0/instances",
                        {"name": "b", "source": {"type": "copy", "source": "a", "instance_only": True}})
    refused((400, 409, 500), "stopped by force", wait_for, server, operation)
    server.covey("start", "a")
    assert server.rest.get("/1.0/instances") == ["/1.0/instances/a"]


main()
