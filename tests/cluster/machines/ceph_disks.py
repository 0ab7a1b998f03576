"""The disks of stopped machines on Ceph are raw RBD images, and keep their data through every kind of copy.

vm/ceph_raw_disks provides the Ceph cluster."""
import os
import signal

import ceph_machines
import disk_backups
import disks
import harness
import machines
import restic_targets
from ceph_machines import POOL, SECONDS, query, raw_image
from disks import MIB, root_of
from harness import Cluster, main, test, wait_until
from live_moves import sql
from restic_program import use_restic

USED_MAX = 32 * MIB  # an RBD object has holes only at its end


def covey(member, *arguments, **options):
    return member.covey(*arguments, stdin="", seconds=SECONDS, **options)


def expect(member, name, state, raw=True):
    disks.check_root(root_of(member, name), state, USED_MAX)
    if raw:
        assert query("rbd", "info", f"{POOL}/{raw_image(member, name)}")["size"] == state["size"]


def block_disk(member, name):
    member.rest.get(f"/1.0/storage-pools/{POOL}/volumes/custom/{name}/state")
    return disks.volume_disk(member, name, POOL)


def create(member, name="v1"):
    covey(member, "init", "--empty", name, "--vm", "--storage", POOL, "--target", member.name, "-d", "root,size=64MiB")
    return disks.change(root_of(member, name))


def check_data_is_in_the_image(member, state):
    copy = os.path.join(harness.CURRENT.dir, "exported.raw")
    member.run(["rbd", "export", f"{POOL}/{raw_image(member, 'v1')}", copy])
    assert disks.digest(copy) == state["disk"]
    member.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", copy, f"{copy}.qcow2"])
    covey(member, "import", f"{copy}.qcow2", "imported", "--storage", POOL, "--target", member.name)
    assert raw_image(member, "imported")
    assert disks.digest(root_of(member, "imported") / "root.img") == state["disk"]
    covey(member, "delete", "imported")
    wait_until(lambda: 0 < member.rest.get("/1.0/instances/v1/state")["disk"]["root"]["usage"] <= USED_MAX, SECONDS,
               "the usage of the disk", every=1)


def check_snapshots_and_growth(member, first):
    """Leaves v1 with the snapshot s0, and returns its state."""
    covey(member, "snapshot", "v1", "s0")
    disks.change(root_of(member, "v1"))
    covey(member, "restore", "v1", "s0")
    expect(member, "v1", first)
    covey(member, "config", "device", "set", "v1", "root", "size=96MiB")
    assert "smaller" in covey(member, "config", "device", "set", "v1", "root", "size=32MiB", check=False).stderr
    expect(member, "v1", first | {"size": 96 * MIB})
    return disks.change(root_of(member, "v1"))


def check_snapshot_of(member, name, first):
    covey(member, "restore", name, "s0")
    expect(member, name, first | {"size": (root_of(member, name) / "root.img").stat().st_size})
    covey(member, "delete", name)


def check_copies(member):
    """Returns the new state of v1."""
    covey(member, "copy", "v1", "twin", "--instance-only", "--target", member.name)
    assert "parent" in query("rbd", "info", f"{POOL}/{raw_image(member, 'twin')}")
    state = disks.change(root_of(member, "v1"))
    covey(member, "copy", "v1", "twin", "--refresh", "--instance-only")
    covey(member, "rename", "twin", "renamed")
    expect(member, "renamed", state)
    covey(member, "publish", "renamed", "--alias", "published")
    covey(member, "delete", "renamed")
    covey(member, "init", "published", "clone", "--vm", "--storage", POOL, "--target", member.name, "-d",
          "root,size=128MiB")
    assert query("rbd", "info", f"{POOL}/{raw_image(member, 'clone')}")["parent"]["image"].startswith("covey-image-")
    assert disks.digest(root_of(member, "clone") / "root.img") == state["disk"]
    covey(member, "delete", "clone")
    return state


def check_backups(member, first, state):
    archive = os.path.join(harness.CURRENT.dir, "backup.tar")
    covey(member, "export", "v1", archive, "--compression=none")
    assert os.path.getsize(archive) < 48 * MIB
    covey(member, "import", archive, "archived", "--storage", POOL)
    expect(member, "archived", state)
    check_snapshot_of(member, "archived", first)
    member.rest.patch("/1.0", {"config": restic_targets.directory_config()})
    covey(member, "snapshot", "v1", "s1")  # of the same size as the machine, so the restore updates its clone
    restic_targets.back_up(member, "/1.0/instances/v1")
    state = disks.change(root_of(member, "v1"))
    restic_targets.restore(member, restic_targets.back_up(member, "/1.0/instances/v1"), "incremental")
    covey(member, "move", "incremental", "--target", member.name, check=False)
    expect(member, "incremental", state)
    check_snapshot_of(member, "incremental", first)
    covey(member, "delete", "v1/s1")
    return state


def check_moves(cluster, state):
    one, two = cluster[1], cluster[2]
    image = raw_image(one, "v1")
    covey(one, "move", "v1", "--target", two.name)
    expect(two, "v1", state)
    assert raw_image(one, "v1") == image
    covey(one, "move", "v1", "--storage", "default")
    expect(two, "v1", state, raw=False)
    covey(one, "move", "v1", "--storage", POOL, "--target", one.name)
    expect(one, "v1", state)


def check_other_server(cluster, first, state):
    """The refresh writes beyond the end of the copy's disk."""
    one, other = cluster[1], cluster.add().bootstrap()
    machines.allow_emulation(other)
    for name, server in (("here", one), ("other", other)):
        one.lxc("remote", "add", name, server.core_address, "--accept-certificate", "--password", harness.PASSWORD)
    one.lxc("copy", "here:v1", "other:v1", "--storage", "default", seconds=SECONDS)
    expect(other, "v1", state, raw=False)
    one.lxc("copy", "other:v1", "here:back", "--storage", POOL, "--target", one.name, seconds=SECONDS)
    covey(other, "config", "device", "set", "v1", "root", "size=160MiB")
    grown = disks.change(root_of(other, "v1"))
    one.lxc("copy", "other:v1", "here:back", "--refresh", "--storage", POOL, seconds=SECONDS)
    expect(one, "back", grown)
    check_snapshot_of(one, "back", first)
    covey(other, "storage", "volume", "create", "default", "far", "--type=block", "size=16MiB")
    content = disks.scribble(disks.volume_disk(other, "far"))
    one.lxc("storage", "volume", "copy", "other:default/far", f"here:{POOL}/far", seconds=SECONDS)
    assert disks.digest(block_disk(one, "far")) == content
    covey(one, "storage", "volume", "delete", POOL, "far")
    other.stop()


def check_block_volume(member):
    def disk(name):
        return block_disk(member, name)
    archive = os.path.join(harness.CURRENT.dir, "volume.tar")
    covey(member, "storage", "volume", "create", POOL, "data", "--type=block", "size=9MB", "--target", member.name)
    content = disks.scribble(disk("data"))
    covey(member, "storage", "volume", "snapshot", POOL, "data", "s0")
    disks.scribble(disk("data"))
    covey(member, "storage", "volume", "set", POOL, "data", "size=20MiB")
    covey(member, "storage", "volume", "restore", POOL, "data", "s0")
    covey(member, "storage", "volume", "export", POOL, "data", archive)
    covey(member, "storage", "volume", "import", POOL, archive, "restored", "--target", member.name)
    assert sum(":" in value for key, value in ceph_machines.directory().items() if key.startswith("custom/")) == 2
    for name in ("data", "restored"):
        assert (disks.digest(disk(name)), disk(name).stat().st_size) == (content, 20 * MIB), name
        covey(member, "storage", "volume", "delete", POOL, name)


def check_killed_server(member, state):
    """The next use of the volume starts another covey-rbd."""
    server = member.run(["pgrep", "--full", f"covey-rbd mount {raw_image(member, 'v1')}$"]).stdout
    os.kill(int(server), signal.SIGKILL)
    wait_until(lambda: not os.path.exists(root_of(member, "v1") / "root.img"), SECONDS, "the end of the server")
    covey(member, "copy", "v1", "local", "--storage", "default", "--instance-only", "--target", member.name)
    expect(member, "local", state, raw=False)
    covey(member, "delete", "local")


def check_forged_header(member):
    """QEMU's user can write the header. covey's own clients must not follow it to the objects of another image."""
    create(member, "forged")
    own, other = (query("rbd", "info", f"{POOL}/{raw_image(member, name)}") for name in ("forged", "v1"))

    def set_prefix(prefix):
        member.run(["rados", "-p", POOL, "setomapval", f"rbd_header.{own['id']}", "object_prefix"],
                   stdin=chr(len(prefix)) + "\0\0\0" + prefix)
    set_prefix(other["block_name_prefix"])
    assert "foreign objects" in covey(member, "start", "forged", check=False).stderr
    assert member.run(["head", "-c1", str(root_of(member, "forged") / "root.img")], check=False).returncode != 0
    set_prefix(own["block_name_prefix"])
    covey(member, "delete", "forged")


def check_recovery(member, state):
    for table in ("instances_snapshots", "instances"):
        sql(member, f"DELETE FROM {table}")
    assert 'Virtual machine "v1"' in member.admin("recover", stdin="yes\nyes\n", seconds=SECONDS).stdout
    expect(member, "v1", state)


@test(1800, cost="long", needs="ceph")
def machine_disks_on_ceph():
    ceph_machines.need_ceph()
    use_restic()
    cluster = Cluster(2)
    member = cluster[1]
    ceph_machines.create_pool(cluster)
    first = create(member)
    check_data_is_in_the_image(member, first)
    check_snapshots_and_growth(member, first)
    state = check_backups(member, first, check_copies(member))
    check_moves(cluster, state)
    check_other_server(cluster, first, state)
    check_block_volume(member)
    check_killed_server(member, state)
    check_forged_header(member)
    check_recovery(member, state)
    covey(member, "delete", "v1")
    ceph_machines.delete_pool(member)


def backup_bases() -> list[str]:
    return [one["name"] for image in query("rbd", "ls", POOL) if image.endswith("-raw")
            for one in query("rbd", "snap", "ls", f"{POOL}/{image}") if one["name"].startswith("covey-backup-")]


@test(1800, cost="long", needs="ceph")
def disk_backups_read_the_changes_on_ceph():
    ceph_machines.need_ceph()
    use_restic()
    member = Cluster(1, config=restic_targets.directory_config())[1]
    member.covey("storage", "create", POOL, "ceph", "ceph.osd.pg_num=8", seconds=SECONDS)
    machine = disk_backups.StoppedMachine(member, POOL)
    disk_backups.check_changed_segments(machine)
    assert len(backup_bases()) == 1, backup_bases()
    disk_backups.check_restored_snapshot(machine)
    covey(member, "delete", machine.name)
    ceph_machines.delete_pool(member)


main()
