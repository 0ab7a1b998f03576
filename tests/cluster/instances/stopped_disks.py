"""File commands on a stopped container reach its custom volumes, and name the disks that they cannot reach."""
import pathlib

import harness
import sftp_client
from harness import Cluster, Member, main, needs_covey, refused, test
from replicated import fails, shell
from sftp_client import Sftp, SftpError, text

INSTANCE = "/1.0/instances/c1"


def create_server(*options: str) -> Member:
    needs_covey("LXD shows only the root of a stopped container")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("init", "busybox", "c1", *options)
    return member


def add_disk(member: Member, name: str, source: str, path: str, *options: str) -> None:
    member.covey("config", "device", "add", "c1", name, "disk", f"source={source}", f"path={path}", *options)


def add_volume(member: Member, name: str, path: str, *options: str) -> None:
    member.covey("storage", "volume", "create", "default", name)
    add_disk(member, name, name, path, "pool=default", *options)


def pull(member: Member, path: str) -> str:
    return member.covey("file", "pull", f"c1{path}", "-").stdout


def push(member: Member, path: str, content: str, *options: str) -> None:
    member.covey("file", "push", "-", f"c1{path}", *options, stdin=content)


def link(member: Member, path: str, target: str) -> None:
    member.covey("file", "create", f"c1{path}", target, "--type", "symlink")


def names(member: Member, path: str) -> list[str]:
    return sorted(member.rest.get(f"{INSTANCE}/files?path={path}"))


def sftp_fails(wanted: str, call, *arguments) -> None:
    try:
        call(*arguments)
    except SftpError as error:
        assert wanted in str(error), error
        return
    raise AssertionError(f"expected {wanted!r} for {arguments}")


@test(180)
def stopped_container_has_its_volumes() -> None:
    member = create_server()
    secret = pathlib.Path(harness.CURRENT.dir, "secret")
    secret.write_text("of the host")
    member.covey("file", "create", "c1/srv/")
    link(member, "/linked", "/srv")
    add_volume(member, "ledger", "/data")
    add_volume(member, "inner", "/data/deep/inner")
    add_volume(member, "behind", "/linked/app")
    add_disk(member, "part", "ledger/part", "/part", "pool=default")
    add_disk(member, "view", "ledger", "/view", "pool=default", "readonly=true")
    push(member, "/data/orders", "tea", "--uid", "7", "--gid", "8")
    push(member, "/data/deep/inner/file", "inner")
    push(member, "/srv/app/file", "behind")
    push(member, "/part/file", "part")
    link(member, "/data/up", "../srv/app/file")
    link(member, "/data/out", str(secret))
    link(member, "/shortcut", "/data")
    assert pull(member, "/shortcut/orders") == pull(member, "/view/orders") == "tea"
    assert pull(member, "/data/up") == "behind" and pull(member, "/data/part/file") == "part"
    fails(member, "No such file", "file", "pull", "c1/data/out", "-")
    fails(member, "No such file", "file", "pull", f"c1/data/../../../../../../../../..{secret}", "-")
    fails(member, "Read-only", "file", "push", "-", "c1/view/new")
    fails(member, "Read-only", "file", "delete", "c1/view/orders")
    fails(member, "busy", "file", "delete", "c1/part")
    assert names(member, "/data") == ["deep", "orders", "out", "part", "up"] and "data" in names(member, "/")
    assert member.covey("storage", "volume", "file", "pull", "default", "inner/file", "-").stdout == "inner"
    with Sftp(member, INSTANCE) as session:
        assert session.read("/data/orders") == "tea"
        session.write("/data/by-sftp", "sftp")
        sftp_fails("busy", session.call, sftp_client.RMDIR, text("/view"))
        sftp_fails("busy", session.call, sftp_client.RENAME, text("/view"), text("/moved"))
    member.covey("file", "delete", "c1/data/out")
    tree = pathlib.Path(harness.CURRENT.dir, "tree")
    tree.mkdir()
    for number in range(40):
        (tree / str(number)).write_text("x")
    member.covey("file", "push", "-r", str(tree), "c1/data/")  # several commands at a time
    assert len(member.rest.get("/1.0/storage-pools/default/volumes/custom/ledger/files?path=/tree")) == 40
    member.covey("start", "c1")
    assert shell(member, "c1", "cat /data/orders /data/by-sftp /data/deep/inner/file /srv/app/file /part/file") \
        == "teasftpinnerbehindpart"
    assert shell(member, "c1", "stat -c %u:%g /data/orders /data/deep").split() == ["7:8", "0:0"]
    assert shell(member, "c1", "ls /data").split() == ["by-sftp", "deep", "orders", "part", "tree", "up"]
    member.covey("stop", "--force", "c1")
    member.covey("storage", "volume", "detach", "default", "behind", "c1")
    assert names(member, "/srv/app") == [], "nothing was written beneath the mount point"
    member.covey("storage", "volume", "delete", "default", "behind")


@test(120)
def stopped_container_sees_the_owners_of_its_volumes() -> None:
    """The volume has the host's default map until the first start of the privileged container."""
    member = create_server("-c", "security.privileged=true")
    add_volume(member, "ledger", "/data")
    member.covey("storage", "volume", "file", "push", "-", "default", "ledger/old", "--uid", "5", stdin="old")
    assert member.rest.request("HEAD", f"{INSTANCE}/files?path=/data/old").headers["X-LXD-uid"] == "5"
    push(member, "/data/new", "new", "--uid", "6")
    member.covey("start", "c1")
    assert shell(member, "c1", "stat -c %u /data/old /data/new").split() == ["5", "6"]


@test(120)
def stopped_container_names_the_disks_that_are_closed() -> None:
    member = create_server()
    shared = pathlib.Path(harness.CURRENT.dir, "shared")
    shared.mkdir()
    (shared / "file").write_text("of the host")
    push(member, "/blocked", "a file")
    add_disk(member, "share", str(shared), "/share")
    add_disk(member, "single", str(shared / "file"), "/etc/single")
    add_disk(member, "memory", "tmpfs:", "/memory")
    add_disk(member, "absent", str(shared / "absent"), "/absent", "required=false")
    add_volume(member, "ledger", "/blocked")
    add_disk(member, "part", "ledger/later", "/part", "pool=default")
    fails(member, 'volume "ledger"', "file", "pull", "c1/part/file", "-")
    link(member, "/shortcut", "share/new")
    for path, disk in ("/share/file", "share"), ("/share", "share"), ("/etc/single", "single"), ("/memory/x", "memory"):
        fails(member, f'disk "{disk}"', "file", "pull", f"c1{path}", "-")
        fails(member, f'disk "{disk}"', "file", "push", "-", f"c1{path}")
        fails(member, f'disk "{disk}"', "file", "delete", f"c1{path}")
    refused(400, 'disk "share"', member.rest.post, f"{INSTANCE}/files?path=/shortcut", b"new")
    fails(member, 'disk "share"', "file", "create", "c1/share/directory/")
    assert {"share", "memory"} <= set(names(member, "/"))
    assert member.rest.request("HEAD", f"{INSTANCE}/files?path=/share").headers["X-LXD-type"] == "directory"
    assert member.rest.request("HEAD", f"{INSTANCE}/files?path=/share/file").code == 400
    with Sftp(member, INSTANCE) as session:
        assert session.call(sftp_client.LSTAT, text("/share"))
        sftp_fails('disk "share"', session.call, sftp_client.OPENDIR, text("/share"))
        sftp_fails('disk "share"', session.write, "/shortcut", "new")
        sftp_fails('disk "memory"', session.call, sftp_client.RENAME, text("/shortcut"), text("/memory/link"))
        sftp_fails("No such file", session.read, "/missing")
    push(member, "/absent", "an optional disk that is missing hides nothing")
    fails(member, 'volume "ledger"', "file", "pull", "c1/blocked/file", "-")
    member.covey("file", "delete", "c1/blocked")  # the repair for a container that cannot start
    push(member, "/blocked/file", "in the volume")
    member.covey("config", "device", "remove", "c1", "share")
    assert names(member, "/share") == [] and [one.name for one in shared.iterdir()] == ["file"]


main()
