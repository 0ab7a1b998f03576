"""The field `stateful` and the quota follow the state that volumes have, through shutdowns and failovers. Machines
without a system are enough, because a start with `stateful` fails unless it loads the state."""
import concurrent.futures
import signal
import time

import machines
from background import speed_up
from crashes import allow_crashes, crash_during, waiting_at
from harness import Cluster, main, test, wait_until
from host_cluster import HostCluster
from live_moves import SECONDS, Traveller, qemu_pid
from moving import create_pool

MIB = 1 << 20
DISK, MEMORY = 16 * MIB, 128 * MIB
NAMES = "v1", "v2"


def get(member, name):
    """Only the list shows the instances of an offline member."""
    return next(one for one in member.rest.get("/1.0/instances?recursion=1") if one["name"] == name)


def stateful(member):
    return [name for name in NAMES if get(member, name)["stateful"]]


def counted_states(member, instances=2):
    return (member.rest.get("/1.0/projects/default/state")["resources"]["disk"]["Usage"] - instances * DISK) / MEMORY


def start_paused(member, name):
    """A running guest would get 20 s to release the config share."""
    member.covey("start", name)
    member.covey("pause", name)


def check_shutdown_with_leader(cluster, host, other):
    """The quota has space for one state."""
    other.covey("project", "set", "default", f"limits.disk={2 * DISK + MEMORY}")
    host.stop(signal.SIGPWR, SECONDS)
    saved, = stateful(other)
    assert counted_states(other) == 1
    host.start()
    cluster.wait_online()
    for name in NAMES:
        assert get(other, name)["stateful"] == (name == saved)
        start_paused(other, name)
    assert not stateful(other) and counted_states(other) == 0


def check_shutdown_without_leader(cluster, host, other):
    cluster.assert_equal_state()
    for member in cluster:
        if member is not host:
            member.stop()
    host.stop(signal.SIGPWR, SECONDS)
    assert host.log_tail(10000).count('for "limits.disk"') == 2, "one refusal in each shutdown"
    for member in cluster:
        member.start(wait=False)
    for member in cluster:
        member.wait_ready()
    cluster.wait_online()
    wait_until(lambda: stateful(other), 60, "the record of the state")
    assert len(stateful(other)) == 1 and counted_states(other) == 1
    for name in NAMES:
        start_paused(other, name)
    other.covey("project", "set", "default", "limits.disk=1GiB")


def check_optimized_backup(member):
    path = f"{member.dir}.tar"
    member.covey("export", "v1", path, "--optimized-storage", "--compression", "none")
    with open(path, "rb") as file:
        content = file.read()
    assert b"btrfs-stream" in content and b"qemu.state" not in content


def check_failover(cluster, host, other):
    """The replica of v1 is older than its stateful stop, and that of v2 is newer."""
    other.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    other.covey("snapshot", "v1", "warm", "--stateful")
    other.covey("stop", "v2", "--stateful")
    for name in NAMES:
        other.covey("config", "set", name, "replica.members=1", "replica.schedule=0 0 1 1 *")
        wait_until(lambda name=name: other.rest.get(f"/1.0/instances/{name}/replicas"), SECONDS, "the first replica")
    other.covey("snapshot", "v1", "unsent", "--stateful")
    with waiting_at(cluster.leader(), "replica:fetched", lambda: other.covey("stop", "v1", "--stateful")):
        assert counted_states(other) == 4
        check_optimized_backup(other)
        host.kill()
    wait_until(lambda: get(other, "v2")["location"] != host.name, SECONDS, "the failover")
    other.covey("replica", "promote", "v1", "--force", "--host-is-off", seconds=SECONDS)  # its replica misses the stop
    wait_until(lambda: (stateful(other), counted_states(other)) == (["v2"], 2), SECONDS, "the records of v2 and warm")
    assert not get(other, "v1-lost")["stateful"] and not get(other, "v2-lost")["stateful"]
    for name in NAMES:
        start_paused(other, name)
    other.covey("restore", "v1", "warm", "--stateful")
    assert get(other, "v1")["status"] == "Running" and counted_states(other) == 1


def check_snapshots_of_lost_copy(host, other):
    host.start()
    restore = "restore", "v1-lost", "unsent", "--stateful"
    assert "stop that instance first" in other.covey(*restore, check=False).stderr
    other.covey("delete", *NAMES, "--force")
    wait_until(lambda: other.covey("cluster", "restore", host.name, "--force", check=False).returncode == 0, SECONDS,
               "the restore of the member", every=1)
    other.covey(*restore)
    assert get(other, "v1-lost")["status"] == "Running"


@test(600, cost="long", needs="machine")
def saved_state_through_shutdowns_and_failover():
    speed_up()
    cluster = Cluster(3)
    host, other = cluster[3], cluster[1]
    for member in cluster:
        allow_crashes(member)
    machines.allow_emulation(*cluster)
    config = machines.BIOS | {"limits.memory": str(MEMORY), "boot.host_shutdown_action": "stateful-stop",
                              "boot.autostart": "false", "boot.host_shutdown_timeout": "1"}
    create_pool(cluster, "fast", "btrfs")
    for name, pool in zip(NAMES, ("fast", "default")):
        other.rest.post(f"/1.0/instances?target={host.name}", {
            "name": name, "type": "virtual-machine", "source": {"type": "none"}, "config": config,
            "devices": {"root": {"type": "disk", "path": "/", "pool": pool, "size": str(DISK)}}})
        start_paused(other, name)
    check_shutdown_with_leader(cluster, host, other)
    check_shutdown_without_leader(cluster, host, other)
    check_failover(cluster, host, other)
    check_snapshots_of_lost_copy(host, other)


def expect_source_to_survive(machine):
    """The guest continues there if the move fails."""
    time.sleep(2)  # nothing shows that QEMU is not about to exit
    assert qemu_pid(machine.member(), machine.name)


@test(600, cost="long", needs="live-move")
def profile_changes_during_live_moves():
    """The profile's request stops waiting for the machine after ten seconds, and leaves the device for later."""
    cluster = HostCluster(2)
    leader = cluster.leader()
    machines.prepare(cluster)
    machines.launch(leader, "v1", "-d", "root,size=256MiB")
    machine = Traveller(cluster, "v1")

    def change_during_move(point, *command):
        with waiting_at(leader, point, lambda: machine.move(machine.other(), wait=False)) as operation:
            leader.covey("profile", *command)
            expect_source_to_survive(machine)
        leader.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)

    def wait_in_guest(script, expected):
        wait_until(lambda: machines.shell(leader, "v1", script) == expected, SECONDS, f"{expected} from {script}")
    change_during_move("live:prepared", "device", "add", "default", "eth1", "nic", "nictype=p2p")
    machine.move(machine.other())
    wait_in_guest("ls /sys/class/net | grep -c eth", str(len(machine.get()["expanded_devices"]) - 1))

    change_during_move("live:prepared", "device", "add", "default", "eth2", "nic", "nictype=p2p")
    leader.covey("stop", "v1", "--stateful")
    leader.covey("start", "v1")
    machine.expect(machine.member())

    change_during_move("live:sent", "set", "default", "limits.cpu=2")
    wait_in_guest("ls -d /sys/devices/system/cpu/cpu? | wc -l", "2")
    machine.move(machine.other())
    machine.expect(machine.member())


@test(300, cost="long", needs="live-move")
def profile_changes_during_the_claims_of_a_live_move():
    """The move has claimed the volume, and the new device needs the volume to be attached again."""
    leader, target = cluster = HostCluster(2)
    machines.allow_emulation(*cluster)
    leader.covey("storage", "volume", "create", "default", "data", "--type=block", "size=1MiB", "--target", leader.name)
    leader.rest.post(f"/1.0/instances?target={leader.name}", {
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"},
        "config": machines.BIOS | {"limits.memory": str(MEMORY)},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": str(DISK)},
                    "data": {"type": "disk", "pool": "default", "source": "data"}}})
    leader.covey("start", "v1")
    with waiting_at(leader, "job:volume:move", lambda: leader.rest.post(
            f"/1.0/instances/v1?target={target.name}", {"migration": True}, wait=False)) as operation:
        leader.covey("profile", "device", "add", "default", "eth1", "nic", "nictype=p2p")
    leader.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)
    moved = get(leader, "v1")
    assert (moved["location"], moved["status"]) == (target.name, "Running")
    assert moved["config"]["volatile.eth1.host_name"] in target.interfaces()


@test(600, cost="long", needs="live-move")
def profile_cannot_grow_a_disk_during_its_live_move():
    cluster = HostCluster(2)
    leader = cluster.leader()
    machines.prepare(cluster)
    leader.covey("profile", "device", "set", "default", "root", "size=256MiB")
    machines.launch(leader, "v1")
    machine = Traveller(cluster, "v1")
    grow = ("profile", "device", "set", "default", "root", "size=512MiB")
    with waiting_at(leader, "live:sent", lambda: machine.move(machine.other(), wait=False)) as operation:
        assert "busy running" in leader.covey(*grow, check=False).stderr
        leader.covey("profile", "device", "set", "default", "root", "limits.read=900MB")
        expect_source_to_survive(machine)
    leader.rest.wait(f"/1.0/operations/{operation['id']}", SECONDS)

    def disk_mib():
        return int(machines.shell(leader, "v1", "cat /sys/block/sda/size")) >> 11
    assert disk_mib() == 256
    leader.covey(*grow)
    wait_until(lambda: disk_mib() == 512, SECONDS, "the new size in the guest")


@test(600, cost="long", needs="live-move")
def profile_changes_during_a_failed_live_move():
    """The container comes after the machine in the member's list, and must still validate the change."""
    cluster = HostCluster(3)
    leader = cluster.leader()
    source, target = cluster.followers()
    machines.prepare(cluster)
    cluster.import_image()
    machines.launch(leader, "v1", "--target", source.name, "-d", "root,size=256MiB")
    leader.covey("launch", "busybox", "web", "--target", source.name)
    machine = Traveller(cluster, "v1")
    with waiting_at(source, "machine-move:sent", lambda: machine.move(target, wait=False)):
        refusal = leader.covey("profile", "set", "default", "linux.kernel_modules=absent", check=False)
        assert "kernel module" in refusal.stderr, refusal
        leader.covey("profile", "set", "default", "limits.cpu=2")
        source.kill()
    source.start()
    machine.expect(source)
    wait_until(lambda: machines.shell(leader, "v1", "ls -d /sys/devices/system/cpu/cpu? | wc -l") == "2", SECONDS,
               "the second CPU")


@test(300, cost="costly")
def profile_changes_while_a_state_is_saved():
    """Each change resizes a root that has a size, which QEMU cannot do while it has given up its disks."""
    leader, host = cluster = Cluster(2)
    allow_crashes(host).restart()
    machines.allow_emulation(*cluster)
    leader.rest.post(f"/1.0/instances?target={host.name}", {
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"},
        "config": machines.BIOS | {"limits.memory": str(MEMORY)},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": str(DISK)}}})
    start_paused(leader, "v1")
    pid = qemu_pid(host, "v1")
    snapshot = "snapshot", "v1", "--stateful"
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
            host, "state:written", lambda: pool.submit(leader.covey, *snapshot)) as saving:
        change = pool.submit(leader.covey, "profile", "set", "default", "limits.processes=100")
        concurrent.futures.wait([change], timeout=3)
    saving.result()
    change.result()
    assert qemu_pid(host, "v1") == pid

    crash_during(host, "state:written", leader.covey, *snapshot, check=False)
    host.start()
    cluster.wait_online()
    leader.covey("config", "device", "set", "v1", "root", f"size={2 * DISK}")
    assert qemu_pid(host, "v1") == pid and get(leader, "v1")["status"] == "Frozen"


main()
