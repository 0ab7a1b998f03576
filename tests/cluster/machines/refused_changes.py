"""A change of a running machine that is refused leaves its disks and its configuration as they were. The machines have
no system."""
import concurrent.futures
import contextlib
import os
import pathlib

import machines
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, refused, test
from moving import create_pool

MIB = 1 << 20
DISK = 16 * MIB


def create_cluster():
    leader, host = cluster = Cluster(2)
    allow_crashes(host).restart()
    machines.allow_emulation(*cluster)
    leader.covey("profile", "device", "set", "default", "root", f"size={DISK}")
    return cluster


def start_paused(host, name, devices=None):
    """A running guest would get 20 s to release the config share."""
    host.rest.post(f"/1.0/instances?target={host.name}", {
        "name": name, "type": "virtual-machine", "source": {"type": "none"}, "devices": devices or {},
        "config": machines.BIOS | {"limits.memory": "128MiB"}})
    host.covey("start", name)
    host.covey("pause", name)


def disk_sizes(host, kind):
    paths = pathlib.Path(host.dir).glob(f"storage-pools/*/{kind}/*/rootfs/root.img")
    return sorted({path.stat().st_ino: path.stat().st_size for path in paths}.values())


@contextlib.contextmanager
def saving_state(host, name):
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
            host, "state:written", lambda: pool.submit(host.covey, "stop", name, "--stateful", seconds=300)) as saving:
        yield
    saving.result()


def expect_refusal(member, reason, *command):
    result = member.covey(*command, check=False)
    assert result.returncode != 0 and reason in result.stderr, result


@test(300, cost="long", needs="machine")
def refused_change_limits_of_a_busy_machine():
    leader, host = create_cluster()
    start_paused(host, "v1")
    with saving_state(host, "v1"):
        expect_refusal(leader, "can have at most", "profile", "set", "default", "limits.cpu=200")
        assert "limits.cpu" not in leader.rest.get("/1.0/profiles/default")["config"]
        leader.covey("profile", "set", "default", "limits.cpu=2")  # does not wait for the end of the save


@test(300, cost="costly")
def refused_change_keeps_the_root_disk():
    """The stopped machine on the other member would accept each change."""
    leader, host = create_cluster()
    start_paused(host, "v1")
    leader.covey("init", "--empty", "--vm", "stopped", "--target", leader.name)
    grown = {"root": leader.rest.get("/1.0/profiles/default")["devices"]["root"] | {"size": str(2 * DISK)}}
    sata = {"type": "disk", "source": f"{host.dir}.img", "io.bus": "sata"}
    pathlib.Path(sata["source"]).write_bytes(bytes(MIB))
    for url, reason, change in (("profiles/default", "can have at most", {"config": {"limits.cpu": "200"}}),
                                ("instances/v1", "can have at most", {"config": {"limits.cpu": "200"}}),
                                ("instances/v1", "is frozen", {"config": {"limits.memory": "64MiB"}}),
                                ("instances/v1", "stop", {"devices": grown | {"sata": sata}})):
        refused((400, 500), reason, leader.rest.patch, f"/1.0/{url}", {"devices": grown} | change)
        assert disk_sizes(host, "containers") == disk_sizes(leader, "containers") == [DISK], change
    leader.rest.patch("/1.0/profiles/default", {"devices": grown})
    assert disk_sizes(host, "containers") == disk_sizes(leader, "containers") == [2 * DISK]


@test(300, cost="long", needs="machine")
def refused_change_of_a_container_keeps_a_machine():
    """Only the resize itself finds that the container holds more than the profile's new size."""
    leader, host = cluster = create_cluster()
    cluster.import_image()
    create_pool(cluster, "limited", "btrfs")
    leader.covey("profile", "device", "set", "default", "root", "pool=limited")
    start_paused(host, "v1")
    leader.covey("profile", "device", "unset", "default", "root", "size")
    # btrfs counts the usage only once a volume has a size.
    leader.covey("storage", "volume", "create", "limited", "quota", "size=1MiB", "--target", leader.name)
    leader.covey("launch", "busybox", "c1", "--target", leader.name)
    leader.covey("exec", "c1", "--", "sh", "-c", f"head -c {3 * DISK} /dev/urandom >/root/data; sync -f /root")
    expect_refusal(leader, "The volume holds", "profile", "device", "set", "default", "root", f"size={2 * DISK}")
    assert disk_sizes(host, "containers") == [DISK]


@test(300, cost="long", needs="machine")
def refused_change_keeps_a_volume():
    leader, host = create_cluster()
    volume = "default", "data", "--target", host.name
    leader.covey("storage", "volume", "create", *volume, "--type", "block", f"size={DISK}")
    start_paused(host, "v1", {"data": {"type": "disk", "pool": "default", "source": "data"}})
    grow = "storage", "volume", "set", *volume, f"size={2 * DISK}"
    with saving_state(host, "v1"):
        expect_refusal(leader, "busy", *grow)
    assert disk_sizes(host, "custom") == [DISK]


@test(300, cost="long", needs="machine")
def refused_change_needs_an_affected_instance():
    """A machine that overrides the profile's root does not block its resize, nor does an unchanged device."""
    leader, host = create_cluster()
    share = f"{host.dir}.share"
    os.mkdir(share)
    leader.covey("init", "--empty", "c1", "--target", leader.name)
    leader.covey("config", "device", "add", "c1", "share", "disk", f"source={share}", "path=/mnt")
    os.rmdir(share)
    leader.covey("profile", "set", "default", "limits.processes=100")

    start_paused(host, "busy", {"root": {"type": "disk", "path": "/", "pool": "default", "size": str(DISK)}})
    start_paused(host, "idle")
    with saving_state(host, "busy"):
        leader.covey("profile", "device", "set", "default", "root", f"size={2 * DISK}")
    assert disk_sizes(host, "containers") == [DISK, 2 * DISK]


main()
