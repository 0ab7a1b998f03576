"""Storing a member's images and backups on custom volumes."""
import os

from crashes import allow_crashes, crash_at, wait_for_crash
from harness import Cluster, execute, main, refused, test, wait_until

VOLUMES = "/1.0/storage-pools/default/volumes/custom"
DISK = {"type": "disk", "pool": "default", "path": "/x"}


def files(member, folder):
    return sorted(name for name in os.listdir(f"{member.dir}/{folder}") if name != "custom")


def place(member, key, volume):
    return member.lxc("config", "set", f"storage.{key}_volume={volume}", check=False)


def refusals(one, other):
    """Unsuitable volumes are refused, and nothing is moved."""
    one.lxc("storage", "volume", "create", "default", "disk", "--type", "block", "size=10MiB")
    if not Cluster.single:
        other.lxc("storage", "volume", "create", "default", "far")
    one.lxc("storage", "volume", "create", "default", "full")
    one.lxc("storage", "volume", "create", "default", "kept")
    one.lxc("storage", "volume", "snapshot", "default", "kept")
    one.lxc("storage", "volume", "attach", "default", "full", "c1", "/data")
    execute(one.rest, "c1", ["touch", "/data/file"])
    for volume, text in (("none", "must be <pool>/<volume>"), ("a/b/c", "must be <pool>/<volume>"),
                         ("none/disk", "Storage pool not found"), ("default/none", "volume not found"),
                         ("default/far", "volume not found"), ("default/disk", "not filesystem"),
                         ("default/kept", "cannot have snapshots"), ("default/full", "is used by /1.0/instances/c1")):
        result = place(one, "images", volume)
        assert result.returncode == 1 and text in result.stderr, (volume, result.stderr)
        assert 'Failed validation of "storage.images_volume"' in result.stderr, result.stderr
    one.lxc("storage", "volume", "detach", "default", "full", "c1")
    assert "not empty" in place(one, "backups", "default/full").stderr
    assert not os.path.islink(f"{one.dir}/images") and "storage.images_volume" not in one.rest.get("/1.0")["config"]
    assert one.rest.get(f"{VOLUMES}/full")["used_by"] == []
    for volume in ("disk", "full", "kept"):
        one.lxc("storage", "volume", "delete", "default", volume)


def while_used(one, volume):
    """Nothing else may use the volume."""
    shown = one.rest.get(f"{VOLUMES}/{volume}")
    assert (shown["used_by"], shown["config"]) == (["/1.0"], {}), shown
    refused(400, "still in use", one.rest.delete, f"{VOLUMES}/{volume}")
    refused(400, "cannot be renamed", one.rest.post, f"{VOLUMES}/{volume}", {"name": "other"})
    refused(400, "cannot have snapshots", one.rest.post, f"{VOLUMES}/{volume}/snapshots", {"name": "s"})
    refused(400, "used by LXD itself", one.rest.post, f"{VOLUMES}/{volume}/backups", {"name": "b"})
    refused(400, "used by LXD itself", one.rest.patch, "/1.0/instances/c1",
            {"devices": {"x": DISK | {"source": volume}}})
    refused(400, "used by LXD itself", one.rest.post, VOLUMES,
            {"name": "copy", "source": {"type": "copy", "pool": "default", "name": volume}})
    one.lxc("storage", "volume", "set", "default", volume, "user.colour=red")
    refused(400, "still in use", one.rest.delete, f"{VOLUMES}/{volume}")
    one.lxc("storage", "volume", "unset", "default", volume, "user.colour")


def lost(one):
    """A member that lost the volume continues without it, fetches images from other members, and raises a warning."""
    one.lxc("storage", "volume", "create", "default", "lost")
    one.lxc("config", "set", "storage.images_volume=default/lost", "storage.backups_volume=default/lost")
    volume = os.path.dirname(os.path.dirname(os.path.realpath(f"{one.dir}/images")))
    os.rename(volume, f"{one.dir}/away")
    one.lxc("config", "unset", "storage.images_volume")
    one.lxc("config", "unset", "storage.backups_volume")
    assert (files(one, "images"), files(one, "backups")) == ([], [])
    told = {warning["type"] for warning in one.rest.get("/1.0/warnings?recursion=1")}
    assert told >= {"Image files of a member were lost", "Backups of a member were lost"}, told
    one.lxc("storage", "volume", "delete", "default", "lost")
    if not Cluster.single:
        one.lxc("launch", "busybox", "c3", "--target", one.name)
        assert len(files(one, "images")) == 1


def dies_again(member):
    """The images could not be moved back yet. Other configuration changes do not cancel the pending move."""
    rest = f"{member.dir}/images/.rest"
    with open(rest, "w", encoding="ascii"):
        member.start()

    def changed():
        result = member.lxc("config", "set", "user.colour=red", check=False)
        assert result.returncode == 0 or "are being moved" in result.stderr, result.stderr
        return result.returncode == 0
    wait_until(changed, 60, "a change between two attempts to move the images")
    member.kill()
    os.unlink(rest)


def killed(member, images):
    """A member that dies during the move has all files in one place, and finishes at its next start."""
    def settled():
        return (member.rest.get(f"{VOLUMES}/shared")["used_by"] == []
                and not os.path.lexists(f"{member.dir}/.next-images") and os.listdir(f"{member.dir}/own-volumes") == [])
    for point in ("own-folder:copied", "own-folder:moved"):
        crash_at(member, point)
        assert place(member, "images", "default/shared").returncode != 0
        wait_for_crash(member)
        if os.path.islink(f"{member.dir}/images"):
            dies_again(member)
        member.start()
        wait_until(settled, 20, "one place")
        assert files(member, "images") == images and not os.path.islink(f"{member.dir}/images")


@test(100, cost="costly")
def own_volumes():
    cluster = Cluster(2)
    one, other = cluster[1], cluster[2]
    allow_crashes(one)
    fingerprint = cluster.import_image()
    one.covey("launch", "busybox", "c1", "--target", one.name)
    one.rest.post("/1.0/instances/c1/backups", {"name": "b1"})
    refusals(one, other)
    images, backups = files(one, "images"), files(one, "backups")
    assert len(images) == 1 and len(backups) == 1
    for volume in ("images", "backups"):
        one.lxc("storage", "volume", "create", "default", volume)
        result = place(one, volume, f"default/{volume}")
        assert result.returncode == 0, result.stderr
        assert os.path.realpath(f"{one.dir}/{volume}").endswith(f"/rootfs/{volume}")
        assert os.path.isdir(f"{one.dir}/storage-pools/default/custom/default_{volume}/{volume}")
        while_used(one, volume)
    assert (files(one, "images"), files(one, "backups")) == (images, backups)
    assert cluster.single or "storage.images_volume" not in other.rest.get("/1.0")["config"]

    # Everything keeps working, also after a restart.
    one.lxc("publish", "c1", "--alias", "mine", "--force")
    one.restart()
    one.lxc("export", "c1", f"{one.dir}/c1.tar.gz")
    one.lxc("import", f"{one.dir}/c1.tar.gz", "c2")
    one.lxc("image", "export", "busybox", f"{one.dir}/exported")
    one.lxc("image", "delete", "mine")
    assert files(one, "images") == images
    wait_until(lambda: files(one, "backups") == backups, 30, "the removal of the upload")

    # Both on one volume, then back in the state directory. The volumes end up unchanged.
    one.lxc("storage", "volume", "create", "default", "shared")
    one.lxc("config", "set", "storage.images_volume=default/shared", "storage.backups_volume=default/shared")
    assert os.path.realpath(f"{one.dir}/images").endswith("/rootfs/images")
    one.lxc("storage", "volume", "delete", "default", "images")
    one.lxc("storage", "volume", "delete", "default", "backups")
    one.lxc("config", "unset", "storage.images_volume")
    while_used(one, "shared")
    one.lxc("config", "unset", "storage.backups_volume")
    assert (files(one, "images"), files(one, "backups")) == (images, backups)
    assert not os.path.islink(f"{one.dir}/images") and not os.path.islink(f"{one.dir}/backups")
    killed(one, images)
    one.lxc("config", "device", "add", "c1", "x", "disk", "pool=default", "source=shared", "path=/x")
    assert execute(one.rest, "c1", ["sh", "-c", "touch /x/file && ls /x"])[1] == b"file\n"
    assert one.rest.get(f"/1.0/images/{fingerprint}")["fingerprint"] == fingerprint
    lost(one)


if __name__ == "__main__":
    main()
