"""Custom volumes are created on the requested member, and instances that attach them stay with them."""
import glob
import os

from crashes import allow_crashes, crash_during
from harness import Cluster, execute, main, refused, test, volumes_in, wait_until

VOLUMES = "/1.0/storage-pools/default/volumes"


def run(member, name, command):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert code == 0, (code, out, err)
    return out.decode()


def on_disk(member):
    folder = f"{member.dir}/storage-pools/default/custom"
    return [name for name in volumes_in(folder) if not name.startswith(".")]


def names_and_places(one, other):
    """A volume is created on the receiving member unless a target is given. Several members can use the same name."""
    one.lxc("storage", "volume", "create", "default", "data")
    assert one.rest.get(f"{VOLUMES}/custom/data")["location"] == one.name and len(on_disk(one)) == 1
    refused(409, "already exists", one.rest.post, f"{VOLUMES}/custom", {"name": "data"})
    if not Cluster.single:
        other.lxc("storage", "volume", "create", "default", "data", "user.colour=red")
        refused(400, "More than one cluster member has a volume", one.rest.get, f"{VOLUMES}/custom/data")
        shown = one.rest.get(f"{VOLUMES}/custom/data?target={other.name}")
        assert (shown["location"], shown["config"]) == (other.name, {"user.colour": "red"}), shown
        assert one.rest.get(f"{VOLUMES}/custom") == [f"{VOLUMES}/custom/data?target={member.name}"
                                                     for member in (one, other)]
        one.lxc("storage", "volume", "delete", "default", "data", "--target", other.name)
        assert on_disk(other) == []

    refused(400, "cannot contain", one.rest.post, f"{VOLUMES}/custom", {"name": "a/b"})
    for key, value in (("colour", "red"), ("zfs.blocksize", "16KiB")):
        refused(400, "Invalid option", one.rest.post, f"{VOLUMES}/custom", {"name": "a", "config": {key: value}})
    refused(400, "not allowed to create", one.rest.post, f"{VOLUMES}/container", {"name": "a"})
    refused(404, "Storage pool volume not found", one.rest.get, f"{VOLUMES}/custom/none")


def attached(one, other):
    """An instance is placed with its volume. The data outlives the instance, and other instances can read it."""
    disk = {"type": "disk", "pool": "default", "source": "data", "path": "/data"}
    image = {"type": "image", "alias": "busybox"}
    for name in ("c1", "c2"):
        other.rest.post("/1.0/instances", {"name": name, "source": image, "devices": {"data": disk}})
        assert one.rest.get(f"/1.0/instances/{name}")["location"] == one.name
    if not Cluster.single:
        refused(400, "does not have the storage volume", one.rest.post, f"/1.0/instances?target={other.name}",
                {"name": "c3", "source": image, "devices": {"data": disk}})
    refused(400, '"none" not found', one.rest.post, "/1.0/instances",
            {"name": "c3", "source": image, "devices": {"data": disk | {"source": "none"}}})
    one.lxc("start", "c1", "c2")
    run(other, "c1", "echo kept >/data/note")
    assert run(other, "c2", "cat /data/note") == "kept\n"
    assert one.rest.get(f"{VOLUMES}/custom/data")["used_by"] == ["/1.0/instances/c1", "/1.0/instances/c2"]
    refused(400, "still in use", one.rest.delete, f"{VOLUMES}/custom/data")
    one.lxc("storage", "volume", "rename", "default", "data", "renamed")
    assert one.rest.get("/1.0/instances/c1")["devices"]["data"]["source"] == "renamed"
    one.lxc("stop", "--force", "c1", "c2")
    if not Cluster.single:
        result = one.lxc("move", "c1", "--target", other.name, check=False)
        assert result.returncode != 0 and "does not have the storage volume" in result.stderr, result.stderr
    one.lxc("start", "c1")
    assert run(other, "c1", "cat /data/note") == "kept\n"
    listed = one.lxc("storage", "volume", "list", "default", "-f", "csv").stdout.split("\n")
    shown = [line.split(",")[:2] for line in listed if line]
    assert shown == [["container", "c1"], ["container", "c2"], ["custom", "renamed"]], listed
    one.lxc("delete", "--force", "c1", "c2")


def while_it_runs(one, other):
    """Disks are added to and removed from a running container, and survive a reboot from inside."""
    one.covey("launch", "busybox", "c5", "--target", other.name)
    other.rest.post(f"{VOLUMES}/custom", {"name": "live"})
    folder = f"{other.dir}/shared"
    os.mkdir(folder)
    with open(f"{folder}/note", "w", encoding="ascii") as file:
        file.write("of the host\n")
    one.covey("storage", "volume", "attach", "default", "live", "c5", "/srv/deep/live")
    one.lxc("config", "device", "add", "c5", "host", "disk", f"source={folder}", "path=/mnt/host", "readonly=true")
    run(one, "c5", "echo kept >/srv/deep/live/note")
    assert run(one, "c5", "cat /mnt/host/note") == "of the host\n"
    assert execute(one.rest, "c5", ["touch", "/mnt/host/more"])[0] != 0
    refused(400, "Missing source path", one.rest.patch, "/1.0/instances/c5",
            {"devices": {"none": {"type": "disk", "source": "/nowhere", "path": "/x"}}})
    record = glob.glob(f"{other.dir}/**/devices.json", recursive=True)
    os.rename(record[0], f"{record[0]}.kept")
    refused(400, "after its next start", one.rest.patch, "/1.0/instances/c5",
            {"devices": {"late": {"type": "disk", "source": folder, "path": "/late"}}})
    os.rename(f"{record[0]}.kept", record[0])
    one.lxc("config", "device", "remove", "c5", "host")
    assert run(one, "c5", "ls /mnt/host") == ""
    one.lxc("profile", "device", "add", "default", "host", "disk", f"source={folder}", "path=/mnt/profile")
    assert run(one, "c5", "ls /mnt/profile") == "note\n"
    one.lxc("profile", "device", "remove", "default", "host")
    assert run(one, "c5", "ls /mnt/profile") == ""
    before = one.rest.get("/1.0/instances/c5/state")["pid"]
    execute(one.rest, "c5", ["reboot", "-f"])
    wait_until(lambda: one.rest.get("/1.0/instances/c5/state")["pid"] not in (0, -1, before), 30, "the reboot")
    wait_until(lambda: execute(one.rest, "c5", ["cat", "/srv/deep/live/note"])[1] == b"kept\n", 20, "its disk")
    one.lxc("restart", "--force", "c5")
    assert run(one, "c5", "cat /srv/deep/live/note; ls /mnt") in ("kept\n", "kept\nhost\nprofile\n")

    # The files are shifted for an instance with another ID map, if no other instance uses them.
    attach = ("storage", "volume", "attach", "default", "live", "c6", "/live")
    one.covey("launch", "busybox", "c6", "--target", other.name, "-c", "security.privileged=true")
    result = one.covey(*attach, check=False)
    assert result.returncode != 0 and 'in use by instance "c5"' in result.stderr, result.stderr
    assert "live" not in one.rest.get("/1.0/instances/c6")["devices"]
    one.lxc("delete", "--force", "c5")
    one.covey(*attach)
    assert run(one, "c6", "cat /live/note; stat -c %u /live/note") == "kept\n0\n"
    one.lxc("delete", "--force", "c6")
    one.rest.delete(f"{VOLUMES}/custom/live")


def by_covey(one, other):
    """covey's own volume commands, which take the pool first."""
    def volume(verb, *words):
        return one.covey("storage", "volume", verb, "default", *words).stdout.strip()
    volume("create", "tools", "user.colour=red", "--target", other.name)
    volume("set", "tools", "user.colour=green")
    assert volume("get", "tools", "user.colour") == "green" and f"location: {other.name}" in volume("show", "tools")
    one.covey("init", "busybox", "c4", "--target", other.name)
    volume("attach", "tools", "c4", "/tools")
    assert one.rest.get("/1.0/instances/c4")["devices"]["tools"]["path"] == "/tools"
    volume("rename", "tools", "kit")
    assert "kit" in volume("list")
    volume("detach", "kit", "c4")
    volume("delete", "kit")
    one.covey("delete", "c4")


@test(150, cost="quick")
def custom_volumes():
    cluster = Cluster(2)
    one, other = cluster[1], cluster[2]
    cluster.import_image()
    names_and_places(one, other)
    attached(one, other)
    by_covey(one, other)
    while_it_runs(one, other)
    refused((400, 500), "currently in use", one.rest.delete, "/1.0/storage-pools/default")
    one.lxc("storage", "volume", "set", "default", "renamed", "user.colour", "blue")
    assert other.rest.get(f"{VOLUMES}/custom/renamed")["config"] == {"user.colour": "blue"}
    one.lxc("storage", "volume", "delete", "default", "renamed")
    wait_until(lambda: on_disk(one) == [], 10, "the volume's end")


@test(60, cost="slow")
def volume_outlives_its_leader():
    """The leader dies after creating the volume but before recording it. The next leader finishes or removes it."""
    member = allow_crashes(Cluster(0, formed=False).add(start=False)).start()
    member.bootstrap()
    crash_during(member, "volume:made", member.lxc, "storage", "volume", "create", "default", "v", check=False)
    assert len(on_disk(member)) == 1
    member.start()
    wait_until(lambda: on_disk(member) == [], 30, "the end of what nobody has finished")
    member.lxc("storage", "volume", "create", "default", "v")
    assert len(on_disk(member)) == 1
    member.lxc("storage", "volume", "delete", "default", "v")


main()
