"""security.shifted and security.unmapped: containers with different UID/GID maps use one custom volume."""
import concurrent.futures
import contextlib
import os

from harness import Cluster, RestError, execute, main, needs_covey, refused, test

VOLUMES = "/1.0/storage-pools/default/volumes/custom"
CONTAINERS = {"first": "security.idmap.isolated", "second": "security.idmap.isolated", "root": "security.privileged"}


def run(member, name, command):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert code == 0, (name, command, code, out, err)
    return out.decode().split()


def attach(member, name, volume):
    disk = {"type": "disk", "pool": "default", "source": volume, "path": f"/{volume}"}
    member.rest.patch(f"/1.0/instances/{name}", {"devices": {volume: disk}})


def on_host(member, volume, name=""):
    return f"{member.dir}/storage-pools/default/custom/default_{volume}/{name}"


def shifted(member):
    member.lxc("storage", "set", "default", "volume.security.shifted=true")
    member.rest.post(VOLUMES, {"name": "shared"})
    member.rest.post(VOLUMES, {"name": "disk", "content_type": "block", "config": {"size": "1MiB"}})
    assert member.rest.get(f"{VOLUMES}/shared")["config"] == {"security.shifted": "true"}
    assert member.rest.get(f"{VOLUMES}/disk")["config"] == {"size": "1MiB"}
    refused(400, "filesystem", member.rest.patch, f"{VOLUMES}/disk", {"config": {"security.shifted": "true"}})
    for name in CONTAINERS:
        attach(member, name, "shared")
        run(member, name, f"echo {name} >/shared/{name} && echo x >/shared/by-{name} && chown 123:456 /shared/{name}")
    member.lxc("restart", "--force", "second")
    for name in CONTAINERS:
        owners = run(member, name, "cd /shared && stat -c %u:%g . first second root by-first && stat -c %a .")
        assert owners == ["0:0", "123:456", "123:456", "123:456", "0:0", "711"], (name, owners)
    assert os.stat(on_host(member, "shared", "by-first")).st_uid != 0, "a container has made a file of the host's root"
    refused(400, "running instance", member.rest.patch, f"{VOLUMES}/shared", {"config": {"security.shifted": "false"}})
    member.rest.post(f"{VOLUMES}/shared/snapshots", {"name": "s"})
    member.rest.post(VOLUMES, {"name": "copy", "source": {"type": "copy", "name": "shared/s"}})
    member.rest.patch(f"{VOLUMES}/copy", {"config": {"security.shifted": "false"}})
    attach(member, "first", "copy")
    assert run(member, "first", "stat -c %u:%g /copy/second /copy/by-second") == ["123:456", "0:0"]
    refused(400, "different UID/GID map", attach, member, "second", "copy")


def unmapped(member):
    """The volume's key overrides the pool's default for security.shifted. No attachment, snapshot or backup changes an
    owner."""
    member.rest.post(VOLUMES, {"name": "raw", "config": {"security.unmapped": "true"}})
    assert os.stat(on_host(member, "raw")).st_uid == 0
    os.chmod(on_host(member, "raw"), 0o777)
    for name in CONTAINERS:
        attach(member, name, "raw")
        run(member, name, f"echo x >/raw/{name}")
    assert run(member, "first", "stat -c %u /raw/first /raw/second /raw/root") == ["0", "65534", "65534"]
    owners = [os.stat(on_host(member, "raw", name)).st_uid for name in CONTAINERS]
    assert len(set(owners)) == 3, owners
    member.rest.post(f"{VOLUMES}/raw/snapshots", {"name": "s"})
    archive = f"{member.dir}-raw.tar.gz"
    member.lxc("storage", "volume", "export", "default", "raw", archive)
    member.lxc("storage", "volume", "import", "default", archive, "imported")
    assert [os.stat(on_host(member, "imported", name)).st_uid for name in CONTAINERS] == owners
    member.rest.put(f"{VOLUMES}/imported", {"restore": "s"})
    assert [os.stat(on_host(member, "imported", name)).st_uid for name in CONTAINERS] == owners


def becomes_unmapped(member):
    """Files that come from a mapped volume or snapshot keep their owners in the next backup."""
    member.rest.post(VOLUMES, {"name": "mapped", "config": {"security.shifted": "false"}})
    attach(member, "first", "mapped")
    run(member, "first", "touch /mapped/file")
    member.lxc("config", "device", "remove", "first", "mapped")
    owner = os.stat(on_host(member, "mapped", "file")).st_uid
    raw = {"security.unmapped": "true"}
    member.rest.post(VOLUMES, {"name": "twin", "config": raw, "source": {"type": "copy", "name": "mapped"}})
    member.rest.post(f"{VOLUMES}/mapped/snapshots", {"name": "s"})
    member.rest.patch(f"{VOLUMES}/mapped", {"config": raw})
    member.rest.put(f"{VOLUMES}/mapped", {"restore": "s"})
    for name in ("twin", "mapped"):
        archive = f"{member.dir}-{name}.tar.gz"
        member.lxc("storage", "volume", "export", "default", name, archive, "--volume-only")
        member.lxc("storage", "volume", "import", "default", archive, f"{name}2")
        assert os.stat(on_host(member, f"{name}2", "file")).st_uid == owner != 0, name


def copy_into_restricted_project(member):
    member.rest.post("/1.0/projects", {"name": "t", "config": {"restricted": "true"}})
    source = {"type": "copy", "pool": "default", "project": "default", "name": "raw", "volume_only": True}
    for config in ({}, {"security.unmapped": "false"}):
        refused((400, 403), "security.unmapped", member.rest.post, f"{VOLUMES}?project=t",
                {"name": "b", "config": config, "source": source})


def concurrent_resizes(member):
    def resize(mebibytes):
        with contextlib.suppress(RestError):  # a disk does not shrink
            member.rest.patch(f"{VOLUMES}/disk", {"config": {"size": f"{mebibytes}MiB"}})
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for first in range(2, 50, 4):
            list(pool.map(resize, range(first, first + 4)))
            assert member.rest.get(f"{VOLUMES}/disk")["config"]["size"] == f"{first + 3}MiB"


@test(180)
def volume_sharing():
    needs_covey("LXD cannot mount shifted volumes on every host")
    cluster = Cluster(1)
    cluster.import_image()
    for name, key in CONTAINERS.items():
        cluster[1].lxc("launch", "busybox", name, "-c", f"{key}=true")
    shifted(cluster[1])
    unmapped(cluster[1])
    becomes_unmapped(cluster[1])
    copy_into_restricted_project(cluster[1])
    concurrent_resizes(cluster[1])


main()
