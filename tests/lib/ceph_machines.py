"""Virtual machines on a Ceph pool, for programs that run under tests/vm/with-ceph and with-rbd-fuse."""
import contextlib
import glob
import json
import os
import subprocess

import machines
from harness import Skip, wait_until
from live_moves import sql

POOL = "remote"  # the storage pool, and its OSD pool
SECONDS = 300
MODULE = "/usr/lib/*/qemu/block-rbd.so"


def need_ceph():
    if not os.path.exists("/etc/ceph/ceph.conf"):
        raise Skip("there is no Ceph cluster")
    if not glob.glob(MODULE):
        raise Skip("qemu-block-extra is missing")


def query(*command):
    result = subprocess.run([*command, "--format", "json"], check=True, capture_output=True, timeout=SECONDS)
    return json.loads(result.stdout or "{}")


def create_pool(cluster):
    """Also imports the image "machine"."""
    for member in cluster:
        cluster[1].covey("storage", "create", POOL, "ceph", "--target", member.name)
    cluster[1].covey("storage", "create", POOL, "ceph", "ceph.osd.pg_num=8")
    machines.prepare(cluster)


def directory():
    return query("rbd", "image-meta", "list", f"{POOL}/covey-volumes")


def raw_image(member, name):
    """The name of the image that is the machine's root disk, or None if that is a file."""
    (volume,), = sql(member, f"SELECT volume FROM instances WHERE name = '{name}'")
    volume = volume or member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.uuid"]
    return directory()[f"containers/{volume}"].split()[1].partition(":")[2] or None


def writers(image):
    """The recorded addresses of the machines that may write to it."""
    prefix = f"writer.{image}."
    return {key.removeprefix(prefix) for key, value in directory().items()
            if key.startswith(prefix) and value.startswith("machine ")}


def watchers(image):
    return {one["address"] for one in query("rbd", "status", f"{POOL}/{image}")["watchers"]}


def blocklist():
    listing = subprocess.run(["ceph", "osd", "blocklist", "ls"], check=True, capture_output=True, text=True,
                             timeout=SECONDS)
    return {line.split()[0] for line in listing.stdout.splitlines()}


@contextlib.contextmanager
def without_module():
    """All members lack qemu-block-extra."""
    path, = glob.glob(MODULE)
    subprocess.run(["mount", "--bind", os.devnull, path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def delete_pool(member):
    """Once all instances and volumes are deleted, nothing of them may be left in Ceph."""
    for image in member.rest.get("/1.0/images?recursion=1"):
        member.covey("image", "delete", image["fingerprint"])
    wait_until(lambda: query("rbd", "ls", POOL) == ["covey-volumes"], SECONDS, "the removal of all images", every=2)
    assert not [key for key in directory() if key.startswith("writer.") or "/" in key], directory()
    users = [one["entity"] for one in query("ceph", "auth", "ls")["auth_dump"]]
    assert not [name for name in users if name.startswith("client.covey-")], users
    member.covey("storage", "delete", POOL)
