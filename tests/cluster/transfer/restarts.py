"""Exports and publications report what has happened when a daemon stops in their middle."""
import os
import pathlib
import resource
import signal
import subprocess
from collections.abc import Callable

from harness import Cluster, Member, main, needs_covey, program, test, wait_until

SECONDS = 90


def begin(member: Member, *words: str) -> "subprocess.Popen[bytes]":
    return subprocess.Popen([program("covey"), *words], env=member.environment(), stdin=subprocess.DEVNULL,
                            stdout=subprocess.PIPE, stderr=subprocess.PIPE)


@test(180)
def interrupted_export_leaves_no_backup() -> None:
    needs_covey("its own client")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("launch", "busybox", "c1")
    member.covey("exec", "c1", "--", "sh", "-c", "head -c 40000000 /dev/urandom > /large")
    with begin(member, "export", "c1", "-", "--compression", "none") as client:
        assert client.stdout and os.read(client.stdout.fileno(), 1)
        member.kill()
        member.start(wait=False)
        _, errors = client.communicate(timeout=SECONDS)
    assert client.returncode == 1 and errors.startswith(b"Error: The export is incomplete"), errors
    assert member.wait_ready().rest.get("/1.0/instances/c1/backups") == []


@test(240)
def failed_download_keeps_the_former_file() -> None:
    needs_covey("its own client")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("init", "busybox", "c1")
    folder = pathlib.Path(member.test.dir, "downloads")
    folder.mkdir()
    commands = (("export", "c1", "export.tar.gz"), ("file", "pull", "c1/bin/busybox", "chosen"),
                ("file", "pull", "c1/bin/busybox", "."), ("image", "export", "busybox", "image.tar.gz"))

    def limit_files() -> None:
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, 100_000))

    def run(command: tuple[str, ...], limit: Callable[[], None] | None = None) -> subprocess.CompletedProcess:
        return subprocess.run([program("covey"), *command], env=member.environment(), cwd=folder, preexec_fn=limit,
                              restore_signals=False, capture_output=True, timeout=SECONDS, check=False)

    for command in commands:
        assert run(command).returncode == 0, command
    files = sorted(folder.iterdir())
    assert len(files) == len(commands), files
    for file in files:
        file.write_text("former")
        os.chown(file, 5, 6)
    for command in commands:
        assert b"File too large" in run(command, limit_files).stderr, command
    assert sorted(folder.iterdir()) == files and {file.read_bytes() for file in files} == {b"former"}
    for command in commands:
        assert run(command).returncode == 0, command
    assert sorted(folder.iterdir()) == files and all(file.stat().st_size > 100_000 for file in files)
    assert (folder / "export.tar.gz").stat().st_gid == 6

    # A rename would lose what these files have besides their contents.
    target, other = folder / "chosen", folder / "other"
    wanted = target.read_bytes()
    kinds = {"attribute": (lambda: os.setxattr(target, "user.note", b"1"), lambda: os.getxattr(target, "user.note")),
             "hard link": (lambda: os.link(target, other), lambda: other.samefile(target)),
             "link": (lambda: (target.rename(other), target.symlink_to(other)), target.is_symlink),
             "mount": (lambda: subprocess.run(["mount", "--bind", target, target], check=True),
                       lambda: subprocess.run(["umount", target], check=True))}
    for kind, (prepare, is_kept) in kinds.items():
        target.unlink()
        other.unlink(missing_ok=True)
        target.write_text("former")
        prepare()
        assert run(commands[1], limit_files).returncode == 1 and target.read_text() == "former", kind
        assert run(commands[1]).returncode == 0 and target.read_bytes() == wanted and is_kept(), kind
        assert not list(folder.glob(".covey-*")), kind


@test(240)
def recorded_image_counts_as_published() -> None:
    needs_covey("LXD fails if it cannot copy the image")
    cluster = Cluster(3)
    cluster.import_image()
    holder, asked, slow = cluster.leader(), *cluster.followers()
    asked.covey("init", "busybox", "c1", "--target", holder.name)
    slow.pause()  # the operation waits for this member's copy
    with begin(asked, "publish", "c1", "--alias", "new") as client:
        wait_until(lambda: len(asked.rest.get("/1.0/images")) == 2, SECONDS, "the image's record")
        holder.kill()
        slow.resume()
        output, errors = client.communicate(timeout=SECONDS)
    assert client.returncode == 0, errors
    fingerprint = asked.rest.get("/1.0/images/aliases/new")["target"]
    assert fingerprint.encode() in output, output
    holder.start()
    wait_until(lambda: all(os.path.exists(os.path.join(one.dir, "images", fingerprint)) for one in cluster), SECONDS,
               "the remaining copies")


main()
