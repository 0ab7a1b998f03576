"""The files of custom volumes, through REST, SFTP and `covey storage volume file`."""
import pathlib
import socket
import subprocess

import harness
from crashes import allow_crashes, waiting_at
from grants import holder
from harness import Cluster, main, needs_covey, program, refused, test
from uploads import await_uploads

SECONDS = 60
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def file(member, *arguments, **options):
    return member.covey("storage", "volume", "file", *map(str, arguments), **options)


def failure(member, *arguments):
    result = file(member, *arguments, check=False)
    assert result.returncode == 1, result
    return result.stderr


def open_request(member, head):
    stream = socket.socket(socket.AF_UNIX)
    stream.settimeout(SECONDS)
    stream.connect(f"{member.dir}/unix.socket")
    stream.sendall(harness.request_in_world(head))
    return stream


def open_session(member, volume="data"):
    stream = open_request(member, f"GET {VOLUMES}/{volume}/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"
                                  "Upgrade: sftp\r\n\r\n".encode())
    assert stream.recv(4096).startswith(b"HTTP/1.1 101 ")
    return stream


def check_commands(member):
    local = pathlib.Path(harness.CURRENT.dir, "tree")
    (local / "sub").mkdir(parents=True)
    large = bytes(range(256)) * 8192
    (local / "sub/large").write_bytes(large)
    (local / "a b:c").write_text("text")
    (local / "link").symlink_to("/etc/passwd")
    (local / "relative").symlink_to("sub/large")
    file(member, "push", "-r", local, "default", "data/")
    file(member, "push", "-", "local:default", "data/new/secret", "-p", "--uid", 7, "--gid", 8, "--mode", "0440",
         stdin="s3cret")
    file(member, "create", "default", "data/empty/")
    file(member, "create", "default", "data/alias", "new/secret", "--type", "symlink")
    assert "already exists" in failure(member, "create", "default", "data/new/secret")
    file(member, "edit", "default", "data/tree/a b:c", stdin="edited")
    assert file(member, "pull", "default", "data/alias", "-").stdout == "s3cret"
    assert "No such file" in failure(member, "pull", "default", "data/tree/link", "-"), "links stay in the volume"
    file(member, "pull", "-r", "default", "data/tree", local / "back")
    assert (local / "back/tree/sub/large").read_bytes() == large and (local / "back/tree/a b:c").read_text() == "edited"
    assert str((local / "back/tree/relative").readlink()) == "sub/large"
    assert "not empty" in failure(member, "delete", "default", "data/tree")
    assert "cannot be" in failure(member, "delete", "--force", "default", "data/")
    file(member, "delete", "--force", "default", "data/tree", "data/alias")
    assert sorted(member.rest.get(f"{VOLUMES}/data/files?path=/")) == ["empty", "new"]
    assert "expected <volume>/<path>" in failure(member, "pull", "default", "data", "-")


def check_rest(member):
    url, events = f"{VOLUMES}/data/files?path=/log", member.events("lifecycle")
    member.rest.post(url, b"one", headers={"X-Incus-uid": "5", "X-Incus-mode": "0600"})
    member.rest.post(url, b"two", headers={"X-Incus-write": "append"})
    headers = member.rest.request("HEAD", url).headers
    assert (headers["X-LXD-uid"], headers["X-LXD-mode"]) == ("5", "0600"), headers
    assert member.rest.request("GET", url).body == b"onetwo"
    member.rest.delete(url)
    refused(404, "/log", member.rest.get, url)
    for verb in "pushed", "retrieved", "deleted":
        events.wait_for(lambda one: one["metadata"]["action"] == f"storage-volume-file-{verb}"
                        and one["metadata"]["context"] == {"path": "/log"}, SECONDS, verb)
    member.rest.post(VOLUMES, {"name": "disk", "content_type": "block", "config": {"size": "1MiB"}})
    refused(400, "has no files", member.rest.get, f"{VOLUMES}/disk/files?path=/")
    refused(400, "Missing path", member.rest.get, f"{VOLUMES}/data/files")
    refused(400, "only the files of custom", member.rest.get, url.replace("custom", "container"))
    refused(404, "not found", member.rest.get, f"{VOLUMES}/absent/files?path=/")
    member.rest.post(VOLUMES, {"name": "images"})
    with open_session(member, "images") as session:
        member.covey("config", "set", "storage.images_volume=default/images")
        assert session.recv(1) == b""
    refused(400, "server's images", member.rest.get, f"{VOLUMES}/images/files?path=/")


def check_hidden_users(member, guest):
    """The running instance c1 of the default project has the volume. Clients delete a volume with its only user."""
    url, own = f"{VOLUMES}/data?project=guest", "/1.0/instances/own?project=guest"
    member.covey("init", "--empty", "own", "--project", "guest", "--storage", "default",
                 "-d", "data,type=disk,pool=default,source=data,path=/data")
    assert member.rest.get(url)["used_by"] == ["/1.0/instances/c1", own]
    assert guest.get(url)["used_by"] == [own, "/1.0/projects"]
    assert [own, "/1.0/projects"] in [one["used_by"] for one in guest.get(f"{VOLUMES}?project=guest&recursion=1")]
    member.covey("delete", "own", "--project", "guest", "--volumes")
    assert guest.get(url)["used_by"] == ["/1.0/projects"]
    member.covey("project", "set", "guest", "restricted.containers.privilege=allow")
    change = {"config": {"security.shifted": "true"}}
    refused(400, 'running instance "c1"', member.rest.patch, url, change)
    refused(403, "read-only", guest.post, url, {"name": "data", "project": "shop"})
    refused(403, "read-only", guest.patch, url, change)
    member.covey("project", "set", "guest", "features.images=false")
    member.covey("init", "busybox", "own", "--project", "guest", "--storage", "default",
                 "-d", "data,type=disk,pool=default,source=data,path=/data")
    error = member.covey("start", "own", "--project", "guest", check=False).stderr
    assert "in use by an instance of another project, which has a different UID/GID map" in error, error
    member.covey("delete", "own", "--project", "guest")


def check_shared_profile(member):
    member.covey("project", "create", "lodger", "-c", "features.profiles=false")
    member.covey("project", "create", "hidden", "-c", "features.profiles=false", "-c", "limits.memory=1GiB")
    member.covey("profile", "set", "default", "limits.memory=1GiB")
    member.covey("init", "--empty", "secret", "--project", "hidden")
    lodger = holder(member, "lodger", None, ("lodger", "default")).client(member)
    url = "/1.0/profiles/default?project=lodger"
    change = {"config": {"limits.memory": "2GiB"}}
    refused((400, 403, 429, 500), 'project "hidden"', member.rest.patch, url, change)
    answer = lodger.request("PATCH", url, change)
    assert "An instance of another project uses this profile" in answer.json["error"], answer.body
    assert "hidden" not in answer.json["error"], answer.body
    member.covey("delete", "secret", "--project", "hidden")
    member.covey("profile", "unset", "default", "limits.memory")


def check_tenant(member):
    member.covey("project", "create", "shop", "-c", "restricted=true")
    tenant = holder(member, "tenant", None, ("shop",)).client(member)
    tenant.post(f"{VOLUMES}?project=shop", {"name": "data"})
    tenant.post(f"{VOLUMES}/data/files?project=shop&path=/own", b"own")
    assert tenant.get(f"{VOLUMES}/data/files?project=shop&path=/") == ["own"]
    assert tenant.request("GET", f"{VOLUMES}/data/files?path=/").code == 403
    member.covey("project", "create", "guest", "-c", "restricted=true", "-c", "features.storage.volumes=false")
    guest = holder(member, "guest", None, ("guest", "shop")).client(member)
    url = f"{VOLUMES}/data/files?project=guest&path=/"
    assert guest.request("GET", url).code == 200
    check_hidden_users(member, guest)
    check_shared_profile(member)
    member.covey("project", "set", "guest", "restricted.devices.disk=block")
    refused(403, "restricted.devices.disk", guest.get, url)
    refused(403, "restricted.devices.disk", guest.post, f"{url}planted", b"text")


def check_owners(member):
    """The start shifts the files to another map, which an open session would not know."""
    member.covey("init", "busybox", "c1", "-c", "security.idmap.isolated=true",
                 "-d", "data,type=disk,pool=default,source=data,path=/data")
    with open_session(member) as session:
        member.covey("start", "c1")
        assert session.recv(1) == b""
    file(member, "push", "-", "default", "data/later", "--uid", 9, "--gid", 0, "--mode", "0640", stdin="")
    shown = member.covey("exec", "c1", "--", "stat", "-c", "%u %g %a", "/data/new/secret", "/data/later").stdout
    assert shown == "7 8 440\n9 0 640\n", shown


@test(300, cost="costly")
def volume_files():
    needs_covey("LXD 5.0 has no access to the files of volumes")
    cluster = Cluster(1)
    cluster.import_image()
    cluster[1].rest.post(VOLUMES, {"name": "data"})
    for check in check_commands, check_owners, check_tenant, check_rest:
        check(cluster[1])


def check_upload_during_move(first, second):
    """The move ends the idle session, and takes the file whose upload has begun."""
    body = bytes(range(256)) * 65536
    head = f"POST {VOLUMES}/data/files?path=/slow HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body) + 1}\r\n\r\n"
    with open_session(first) as session, open_request(first, head.encode()) as upload:
        upload.sendall(body)
        await_uploads(second, 1)
        move = first.rest.post(f"{VOLUMES}/data?target={second.name}",
                               {"name": "data", "pool": "other"}, wait=False)
        assert session.recv(1) == b""
        assert "being moved" in failure(first, "create", "default", "data/late")
        upload.sendall(b"!")
        assert upload.recv(4096).startswith(b"HTTP/1.1 200 ")
    first.rest.wait(f"/1.0/operations/{move['id']}")
    assert first.rest.request("GET", VOLUMES.replace("default", "other") + "/data/files?path=/slow").body == body + b"!"


def check_instance_move(cluster):
    first, second = cluster
    cluster.import_image()
    first.covey("launch", "busybox", "c1", "--target", first.name, "--volume", "follows:/data")
    file(second, "push", "-", "default", "follows/kept", stdin="kept")
    with open_session(second, "follows") as session:
        command = [program("covey"), "move", "c1", "--stateless", "--target", second.name]
        with waiting_at(first, "move:passed", lambda: subprocess.Popen(command, env=first.environment())) as move:
            assert session.recv(1) == b""
            assert "being moved" in failure(second, "create", "default", "follows/late")
        assert move.wait(SECONDS) == 0
    assert file(first, "pull", "default", "follows/kept", "-").stdout == "kept"
    with open_session(first, "follows") as session:
        first.covey("delete", "c1", "--force")
        first.covey("storage", "volume", "delete", "default", "follows")
        assert session.recv(1) == b""


@test(300, cost="long")
def volume_files_during_moves():
    needs_covey("LXD 5.0 has no access to the files of volumes")
    cluster = Cluster(0, formed=False)
    first, second = (allow_crashes(cluster.add(start=False)) for _ in range(2))
    for member in first, second:
        member.start()
    cluster.form()
    for target in ("--target", first.name), ("--target", second.name), ():
        first.covey("storage", "create", "other", "dir", *target)
    first.rest.post(f"{VOLUMES}?target={second.name}", {"name": "data"})
    check_upload_during_move(first, second)
    check_instance_move(cluster)

    for member in first, second:
        first.rest.post(f"{VOLUMES}?target={member.name}", {"name": "twin"})
    assert "More than one" in failure(first, "create", "default", "twin/file")
    file(first, "create", "default", "twin/file", "--target", second.name)
    assert [first.rest.get(f"{VOLUMES}/twin/files?path=/&target={one.name}") for one in cluster] == [[], ["file"]]


main()
