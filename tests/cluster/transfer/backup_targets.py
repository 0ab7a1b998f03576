"""`covey backup target`, directories as targets, retention by period, and the commands for restic backups."""
import contextlib
import fcntl
import json
import os
import pathlib
import re
import struct
import subprocess
import termios
import time

import harness
from clock import Clock
from harness import Cluster, main, needs_covey, program, refused, test, wait_until
from restic_program import RESTIC, use_restic

OTHER_KEY = "f" * 64


def fails(member, text, *arguments, stdin=""):
    result = member.covey("backup", *arguments, check=False, stdin=stdin)
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stdout, result.stderr)
    return result


def on_terminal(member, *arguments, typed=""):
    """Returns the output on a terminal of 100 columns."""
    ours, theirs = os.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("4H", 40, 100, 0, 0))
    os.write(ours, typed.encode())
    output = b""
    with subprocess.Popen([program("covey"), "backup", *arguments], env=member.environment(), stdin=theirs,
                          stdout=theirs, stderr=theirs):
        os.close(theirs)
        with contextlib.suppress(OSError):
            while data := os.read(ours, 65536):
                output += data
    os.close(ours)
    return output.decode()


def stored(member, target, *arguments):
    backups = json.loads(member.covey("backup", "list", target, *arguments, "--format", "json").stdout)
    return [one for one in backups if one["kind"] != "configuration"]


def new_directory(name):
    path = pathlib.Path(harness.CURRENT.dir, name)
    path.mkdir()
    return path


def add_target(member, name, *arguments):
    """Returns the generated key."""
    return re.search(r"\b[0-9a-f]{64}\b", member.covey("backup", "target", "add", name, *arguments).stdout).group()


def new_instance(member, name, *options):
    member.covey("init", "busybox", name, *options)
    data = os.urandom(1 << 20)
    member.rest.post(f"/1.0/instances/{name}/files?path=/root/data", data)
    return data


def content(member, name):
    return member.rest.request("GET", f"/1.0/instances/{name}/files?path=/root/data").body


@contextlib.contextmanager
def covered(member, path, *source):
    """Hides the path from one member, as if its mount were missing there."""
    enter = ["nsenter", "--mount", "--target", str(member.process.pid)]
    subprocess.run([*enter, "mount", *(source or ("-t", "tmpfs", "empty")), path], check=True)
    try:
        yield pathlib.Path(f"/proc/{member.process.pid}/root{path}")
    finally:
        subprocess.run([*enter, "umount", "--lazy", path], check=True)


def check_refusals(member, other, nas):
    for text, *arguments in (("Invalid target name", "a b", nas), ("absolute directory", "nas", "relative"),
                             ("Missing url", "nas"), ("Missing access_key", "nas", "http://127.0.0.1:1/bucket"),
                             ('Unknown key "speed"', "nas", nas, "speed=1"),
                             ("at least 100kB", "nas", nas, "bandwidth_limit=10"),
                             ("both directory and bucket", "nas", nas, "bucket=b"),
                             ("does not exist", "nas", nas / "absent"),
                             ("On node2: restic is not installed", "nas", nas, "format=restic")):
        fails(member, text, "target", "add", *map(str, arguments))
    result = fails(member, "hexadecimal", "target", "add", "nas", str(nas), "encryption_key=hunter2")
    assert "hunter2" not in result.stderr
    with covered(other, nas) as view:
        fails(member, f"On node2: {nas} does not have the same contents", "target", "add", "nas", str(nas))
        assert list(view.iterdir()) == []
    if os.path.exists("/etc/fstab"):
        table = nas.with_name("fstab")
        table.write_text(f"server:/export {nas} nfs defaults 0 0\n")
        with covered(other, "/etc/fstab", "--bind", table):
            fails(member, "is in /etc/fstab, but is not mounted", "target", "add", "nas", str(nas))
    if os.path.exists("/etc/systemd/system"):
        with covered(other, "/etc/systemd/system") as units:
            (units / "nas.mount").write_text(f"[Mount]\nWhat=server:/export\nWhere={nas}\n")
            (units / "remote-fs.target.wants").mkdir()
            (units / "remote-fs.target.wants/nas.mount").symlink_to("../nas.mount")
            fails(member, "nas.mount, but is not mounted", "target", "add", "nas", str(nas))
    assert list(nas.iterdir()) == [] and member.rest.get("/1.0/backup-targets") == []


def check_missing_mount(member, other, nas):
    with covered(other, nas) as view:
        fails(member, "is not mounted", "create", "nas", "c1")
        fails(other, "is not mounted", "list", "nas")
        assert "is not mounted" in fails(member, "failed", "target", "test", "nas").stdout
        fails(member, "is not mounted", "target", "edit", "nas", f"directory={nas}/")
        assert list(view.iterdir()) == []
    member.covey("backup", "target", "test", "nas")


def check_editing(member, key):
    shown = member.covey("backup", "target", "show", "nas").stdout
    assert "(hidden)" in shown and key not in shown + json.dumps(member.rest.get("/1.0/backup-targets?recursion=1"))
    member.covey("backup", "target", "edit", "nas", stdin=shown.replace("config:\n", "config:\n  grace_period: 9\n"))
    assert member.rest.get("/1.0/backup-targets/nas")["config"]["grace_period"] == "9"
    refused(412, "ETag", member.rest.call, "PATCH", "/1.0/backup-targets/nas", {"config": {}}, {"If-Match": "old"})
    fails(member, "needs an encryption key", "target", "edit", "nas", "encryption_key=")
    member.covey("backup", "target", "edit", "nas", f"encryption_key={OTHER_KEY}")
    member.covey("backup", "target", "edit", "nas", f"encryption_key={key}")
    member.covey("backup", "target", "edit", "nas", "--forget-retired-keys")


def check_removal(member, key):
    member.covey("profile", "set", "default", "backups.target=nas")
    fails(member, "in use; used by", "target", "remove", "nas")
    member.covey("profile", "unset", "default", "backups.target")
    assert "backups.retired_keys.nas" in member.covey("backup", "target", "remove", "nas").stdout
    assert member.covey("config", "get", "backups.retired_keys.nas").stdout.strip() == key
    assert not [name for name in member.rest.get("/1.0")["config"] if name.startswith("backups.target.")]


def check_missing_restic(member, restic):
    """The doctor does not wait for the next backup to fail, as on a host that has joined later."""
    def reported():
        return [one["description"] for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "backup"]
    member.covey("config", "set", "c1", "backups.target=new", "backups.schedule=@yearly")
    restic.unlink()
    assert "restic is not installed" in wait_until(reported, 60, "the report", every=0.5)[0]
    fails(member, "failed", "target", "test", "new")
    assert reported()
    restic.symlink_to(RESTIC)
    wait_until(lambda: not reported(), 60, "the end of the report", every=0.5)


@test(300, cost="long")
def backup_targets():
    use_restic()
    cluster, nas = Cluster(1), new_directory("nas")
    member, other, restic = cluster[1], cluster.add(start=False), nas.with_name("restic")
    other.launcher = ("unshare", "--mount", "--propagation", "slave")
    other.extra_environment["COVEY_RESTIC"] = str(restic)
    other.start().join(member)
    cluster.wait_online()
    cluster.import_image()
    data = new_instance(member, "c1", "--target", other.name)
    check_refusals(member, other, nas)

    added = other.covey("backup", "target", "add", "nas", str(nas))
    key = re.search(r"\b[0-9a-f]{64}\b", added.stdout).group()
    assert "format archive" in added.stdout and "Keep this" in added.stdout
    assert "restic is not installed" in added.stderr
    fails(member, "already exists", "target", "add", "nas", str(nas))
    backup = member.covey("backup", "create", "nas", "c1").stdout.strip()
    assert (nas / backup).read_bytes().startswith(b"CVYENC01")
    check_missing_mount(member, other, nas)
    check_editing(member, key)
    check_removal(member, key)

    restic.symlink_to(RESTIC)
    fails(member, "has encrypted backups", "target", "add", "again", str(nas))
    fails(member, "does not open", "target", "add", "again", str(nas), stdin=f"{OTHER_KEY}\n")
    added = member.covey("backup", "target", "add", "again", str(nas), stdin=f"{key}\r\n")
    assert "format archive" in added.stdout and "has 1 backup" in added.stdout and key not in added.stdout
    member.covey("backup", "import", "again", "c1", "c2")
    assert content(member, "c2") == data
    assert add_target(member, "new", str(nas), "path=new") != key
    listed = member.covey("backup", "target", "list", "--format", "csv").stdout
    assert listed == f"again,archive,{nas},YES,0\nnew,restic,{nas}/new,YES,0\n", listed
    check_missing_restic(member, restic)
    other.kill()
    fails(member, "On node2", "target", "add", "third", str(nas), "path=third")
    assert "On node2" in member.covey("backup", "target", "add", "third", str(nas), "path=third", "--force").stderr


def check_lists(member):
    member.covey("project", "create", "team")
    member.covey("storage", "volume", "create", "default", "own", "--project", "team")
    key = member.covey("backup", "create", "nas", "default/own", "--project", "team").stdout.strip()
    assert [one["key"] for one in stored(member, "nas", "--project", "team")] == [key]
    assert {one["name"] for one in stored(member, "nas", "--project", "default")} == {"c1", "data"}
    assert {one["name"] for one in stored(member, "nas", "default/data")} == {"data"}
    lines = on_terminal(member, "list", "nas").splitlines()
    assert len([line for line in lines if line.startswith("|")]) == 1 + len(stored(member, "nas")), lines
    short, = (line.split()[1] for line in lines if "default/own" in line)
    fails(member, "no backup with the ID", "delete", "nas", "default/own", "--project", "team")
    assert "default/twin" in member.covey("backup", "recover", "nas", short, "twin").stdout
    fails(member, "is of project team", "import", "nas", short)
    member.covey("backup", "import", "nas", short, "--project", "default")
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/own")["name"] == "own"
    member.covey("backup", "delete", "nas", short)
    assert stored(member, "nas", "--project", "team") == []


def check_long_list(member, nas):
    """The list of a directory has several pages, and skips the repositories."""
    before = stored(member, "nas")
    cluster, rest = before[0]["key"].split("/", 1)
    keys = [f"z{cluster}/{rest}".replace("/c1/", f"/c{number % 7}{'-' * (number % 2)}/").replace("Z_", f"Z_{number}")
            for number in range(1, 1200)]
    for name in keys + [f"restic/data/{number}" for number in range(2100)]:
        (nas / name).parent.mkdir(parents=True, exist_ok=True)
        (nas / name).touch()
    assert [one["key"] for one in stored(member, "nas")] == sorted(keys + [one["key"] for one in before])


def check_bandwidth(member, data):
    member.covey("backup", "target", "edit", "nas", "bandwidth_limit=4Mbit")
    for label, *arguments in (("Uploading c1: ", "create", "nas", "c1"),
                              ("Downloading: ", "import", "nas", "c1", "slow", "--share-volumes")):
        began = time.monotonic()
        output = on_terminal(member, *arguments)
        assert time.monotonic() - began >= len(data) / 500_000 and label in output and "Error" not in output, output
    assert content(member, "slow") == data


def keep_by_period(member, clock, target):
    """Makes backups on two days. The volume's own rule would keep only one."""
    rest, times = member.rest, []
    member.covey("config", "set", "c1", "backups.schedule=0 0 29 2 *", f"backups.target={target}", "backups.keep=1",
                 "backups.keep.daily=2")
    member.covey("storage", "volume", "set", "default", "data", "backups.keep=1", "backups.keep.daily=0")
    for hours in (24 - clock.hour % 24 + 1, 24, 1, 23):
        clock.hour += hours
        clock.set(20)
        rest.post("/1.0/instances/c1/backups", {"scheduled": True, "target": {"name": target}})
        times.append(stored(member, target, "c1")[-1]["created_at"])
    for name in ("c1", "default/data"):
        kept = [one["created_at"] for one in stored(member, target, name) if one["scheduled"]]
        assert kept == times[2:], (name, kept, times)


def single_server():
    member, clock = Cluster(0, formed=False).add(start=False), Clock()
    member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    member.start()
    member.covey("storage", "create", "default", "dir")
    member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    member.covey("image", "import", harness.busybox_image(), "--alias", "busybox")
    data = new_instance(member, "c1")
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("storage", "volume", "attach", "default", "data", "c1", "/data")
    return member, clock, data


@test(300, cost="quick")
def backup_directory_archives():
    needs_covey("LXD has no backup targets")
    (member, clock, data), nas = single_server(), new_directory("nas")
    add_target(member, "nas", str(nas), "format=archive")
    keep_by_period(member, clock, "nas")
    fails(member, "covey backup restore nas NAME NEW-NAME", "pull", "nas", "c1", "/root/data", "-")
    check_lists(member)
    check_bandwidth(member, data)
    check_long_list(member, nas)


def check_files(member, data):
    rows = member.covey("backup", "files", "nas", "c1", "/root", "--format", "csv").stdout
    assert re.search(r"^data,file,1.05MB,0640,0:0,", rows, re.MULTILINE), rows
    local = new_directory("local")
    member.covey("backup", "pull", "nas", "c1", "/root/data", str(local))
    fails(member, 'absent"; "covey backup list nas"', "pull", "nas", "c1", "/root/absent", str(local / "data"))
    (local / "note").write_text("mine")
    fails(member, "already exists", "pull", "nas", "c1", "/root/note", str(local))
    assert (local / "note").read_text() == "mine"
    member.covey("backup", "pull", "nas", "c1", "/root/note", str(local / "note"))
    assert (local / "note").read_text() == "new"
    (local / "note").unlink()
    assert os.listdir(local) == ["data"] and (local / "data").read_bytes() == data
    assert (local / "data").stat().st_mode & 0o777 == 0o640
    assert member.covey("backup", "pull", "nas", "c1", "/root/note", "-").stdout == "new"
    assert member.covey("backup", "pull", "nas", "c1", "/root/note", "-", "--snapshot", "before").stdout == "old"
    check_owner(member, local)


def check_owner(member, local):
    """A file goes back with its owner, whether the instance has lost it or has another one in its place."""
    member.covey("file", "push", "-", "c1/root/page", "--uid", "33", "--gid", "34", "--mode", "0640", stdin="shop")
    member.covey("start", "c1")
    member.covey("exec", "c1", "--", "sh", "-c", "touch /root/tool; chmod 4755 /root/tool")
    member.covey("backup", "create", "nas", "c1")
    assert "owner 33:34" in member.covey("backup", "pull", "nas", "c1", "/root/page", str(local)).stderr
    member.covey("file", "delete", "c1/root/page")
    member.covey("file", "push", "-", "c1/root/other", "--mode", "0666", stdin="a longer text")
    member.covey("exec", "c1", "--", "ln", "-s", "note", "/root/link")
    for place, path in (("c1/root/", "/root/page"), ("c1/root/other", "/root/other"), ("c1/root/link", "/root/link")):
        member.covey("backup", "pull", "nas", "c1", "/root/page", "--to", place)
        fails(member, "absent", "pull", "nas", "c1", "/root/absent", "--to", f"c1{path}")
        reply = member.rest.request("GET", f"/1.0/instances/c1/files?path={path}")
        assert [reply.body, *(reply.headers[f"x-lxd-{name}"] for name in ("uid", "gid", "mode"))] == [
            b"shop", "33", "34", "0640"], reply.headers
    assert member.covey("file", "pull", "c1/root/note", "-").stdout == "new"
    member.covey("backup", "pull", "nas", "c1", "/root/tool", "--to", "c1/root/other")
    assert member.covey("exec", "c1", "--", "stat", "-c", "%a", "/root/other").stdout == "4755\n"


def check_verification(member, nas):
    fails(member, "from 1 to 100", "verify", "nas", "--percent", "0")
    assert "No damage" in member.covey("backup", "verify", "nas").stdout
    assert "verified_at: 2" in member.covey("backup", "target", "show", "nas").stdout.replace('"', "")
    pack = max(nas.glob("restic/**/data/*/*"), key=lambda path: path.stat().st_size)
    with pack.open("r+b") as file:
        file.seek(pack.stat().st_size // 2)
        file.write(b"damage")
    assert f"Damaged: {stored(member, 'nas', 'c1')[-1]['key']}" in fails(member, "damaged", "verify", "nas").stdout
    assert "DAMAGED" in on_terminal(member, "list", "nas")


@test(600)
def backup_directory_restic():
    use_restic()
    (member, clock, data), nas = single_server(), new_directory("nas")
    key = add_target(member, "nas", str(nas))
    member.covey("file", "push", "-", "c1/root/note", stdin="old")
    member.covey("snapshot", "c1", "before")
    member.covey("file", "push", "-", "c1/root/note", stdin="new")
    member.rest.request("DELETE", "/1.0/instances/c1/files?path=/root/data")
    member.rest.request("POST", "/1.0/instances/c1/files?path=/root/data", data, {"X-LXD-mode": "0640"})
    keep_by_period(member, clock, "nas")
    member.covey("backup", "prune", "nas")
    member.covey("backup", "target", "remove", "nas", "--force")
    assert "format restic" in member.covey("backup", "target", "add", "nas", str(nas), stdin=key).stdout
    check_files(member, data)
    check_verification(member, nas)


main()
