"""Upgrades from the preceding release, with its real programs. Start them with ./run."""
import contextlib
import glob
import http.client
import itertools
import os
import pathlib
import re
import select
import signal
import threading
import time

import leftovers
import machines
import step_programs
from client_packages import token_naming_only
from crashes import allow_crashes, crash_during
from frozen_guests import freeze_problems, take_snapshot
from harness import RestError, execute, main, test, wait_until
from host_cluster import pid_of
from hosts import (CURRENT, EARLIER, LEASES, SECONDS, Hosts, OverlayHosts, launch, upgrade_all, wait_for_mark,
                   wait_until_serving, write_mark)
from namespaces import NETWORK
from overlay_cluster import PORT
from published import answers, serve, uninterrupted, wait_for_holder

ADDRESS = f"{NETWORK}.50"
STAGE_SECONDS = 25


class Writer(threading.Thread):
    """Writes through a remote, as a program would, and keeps the longest time between two successes."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.longest, self.ended = cluster, 0.0, threading.Event()
        self.start()

    def run(self):
        last = time.monotonic()
        for member in itertools.cycle(self.cluster):
            if self.ended.wait(0.05):
                break
            with contextlib.suppress(RestError, OSError, http.client.HTTPException):
                member.rest.patch("/1.0/profiles/default", {"description": str(last)}, timeout=5)
                self.longest, last = max(self.longest, time.monotonic() - last), time.monotonic()
        self.longest = max(self.longest, time.monotonic() - last)

    def finish(self):
        self.ended.set()
        self.join()
        return self.longest


def check_status(cluster, count):
    """The first `count` members are upgraded."""
    older = ", ".join(one.name for one in cluster.members[count:])
    for member in cluster:
        assert "Instances:" in member.covey("status", check=False).stdout, member.name
    for member in cluster.members[:count]:
        assert f"Still to upgrade: {older}." in " ".join(member.covey("status", check=False).stdout.split())


def check_needs_no_restart(member, name):
    assert "outdated-start" not in [one["check"] for one in member.rest.get("/1.0/cluster/problems")]
    member.covey("config", "device", "add", name, "late", "none")
    member.covey("config", "device", "remove", name, "late")


@test(900)
def services_outlast_an_upgrade():
    """Each host has a protected backend of one exposed address. Each stage lasts longer than a lease."""
    cluster = OverlayHosts(3, config=LEASES)
    first, _, last = cluster
    cluster.create_overlay()
    names = [f"web{member.index}" for member in cluster]
    places = [cluster.launch(name, member, config={"replica.members": "1"}) for name, member in zip(names, cluster)]
    for name, place in zip(names, places):
        serve(place)
        first.rest.post(f"/1.0/instances/{name}/replicas", {})
    first.covey("expose", *names, "--address", ADDRESS, "--port", str(PORT))
    wait_for_holder(cluster, ADDRESS)
    pids = [pid_of(first, name) for name in names]
    machines.prepare(cluster)
    machines.launch(first, "machine", "--target", first.name)
    boot = machines.boot_id(first, "machine")

    def check_networks():
        for place in places:
            assert place.lease() == place.ipv4
            assert [place.resolve(name) for name in names] == [[one.ipv4] for one in places]
            assert all(answers(place, one.ipv4, SECONDS) for one in places)

    writer = Writer(cluster)
    with uninterrupted(cluster.outside, ADDRESS):
        for count, member in enumerate(cluster.members[:-1], 1):
            member.upgrade()
            end = time.monotonic() + STAGE_SECONDS
            cluster.create(f"new{count}", last, asked=last)
            added = cluster.start(f"new{count}", last)
            while time.monotonic() < end:
                check_networks()
            places[0].wait_for_name(f"new{count}", [added.ipv4])
            places[0].reach(added)
            check_status(cluster, count)
            found = {one["type"] for one in last.rest.get("/1.0/warnings?recursion=1") if one["status"] == "new"}
            assert not {one for one in found if not re.search("different versions|Replica is|Restart", one)}, found
        last.upgrade()
        wait_until_serving(cluster)
        check_networks()
    print(f"writes have paused for {writer.finish():.1f} s at most")
    assert [pid_of(first, name) for name in names] == pids
    machines.wait_for_agent(first, "machine")
    assert machines.boot_id(first, "machine") == boot


@test(300)
def upgraded_member_can_go_back():
    first, second, third = cluster = Hosts(3)
    cluster.import_image()
    pid = launch(first, "c")
    first.upgrade()
    second.upgrade()
    for member in first, second:
        member.install(EARLIER)
        member.restart()
    wait_until_serving(cluster)
    assert pid_of(third, "c") == pid
    upgrade_all(cluster)
    assert pid_of(third, "c") == pid
    check_needs_no_restart(first, "c")


@test(900, real_network=True)
def client_packages_refuse_another_result():
    _, steps = step_programs.install()
    cluster = Hosts(1)
    programs = [step_programs.Program(name, [*command, name], token_naming_only(cluster[1], name))
                for name, command in steps.items()]

    def refusals():
        for program in programs:
            program.succeeds("list")
            program.send("refresh")
        return ["would refresh any target, so upgrade all members" in program.read() for program in programs]
    assert all(refusals())
    upgrade_all(cluster)
    assert not any(refusals())
    for program in programs:
        program.ends()


@test(300)
def last_member_is_lost():
    """The schema steps run before its removal, and its instance comes back from the replica."""
    first, second, third = cluster = Hosts(3, config=LEASES)
    cluster.import_image()
    launch(third, "c", {"replica.members": "1"})
    write_mark(first, "c")
    first.rest.post("/1.0/instances/c/replicas", {})
    launch(third, "only", {"security.protection.delete": "true"})
    first.upgrade()
    for words in ("copy", "c", "only", "--refresh"), ("rebuild", "busybox", "only", "--force"):
        refusal = third.run([f"{CURRENT}/bin/covey", *words], check=False)
        assert refusal.returncode == 1 and "upgrade all members" in refusal.stderr, refusal
    second.upgrade()
    leftovers.power_off(cluster.members.pop())
    wait_until(lambda: first.members()[third.name]["status"] == "Offline", SECONDS, "the loss")
    assert "could not be run" not in first.covey("doctor", check=False).stdout
    removal = "cluster", "remove", third.name, "--force", "--host-is-off", "--yes"
    assert "protect" in first.covey(*removal, check=False).stderr
    assert first.members()[first.name]["status"] == "Blocked"
    first.admin("sql", "global", "DELETE FROM instances_config WHERE key = 'security.protection.delete'")
    first.covey(*removal, seconds=3 * SECONDS)
    wait_until_serving(cluster)
    wait_for_mark(second, "c")


@test(300)
def blocked_host_loses_power():
    """Its instance fails over to a member that serves."""
    first, second, third = cluster = Hosts(3, config=LEASES)
    cluster.import_image()
    launch(first, "c", {"replica.members": "1"})
    write_mark(first, "c")
    first.rest.post("/1.0/instances/c/replicas", {})
    first.upgrade()
    leftovers.power_off(first)
    wait_for_mark(second, "c")
    first.start(wait=False)
    second.upgrade()
    third.upgrade()
    for member in cluster:
        member.wait_ready()
    wait_for_mark(first, "c")


def is_killed(pidfd):
    """With cgroup v1, a process that is frozen for a replica update exits only when it is thawed."""
    if select.select([pidfd], [], [], 0)[0]:
        return True
    pid = re.search(r"^Pid:\s+(\S+)", pathlib.Path(f"/proc/self/fdinfo/{pidfd}").read_text(), re.MULTILINE)[1]
    pending = re.search(r"^ShdPnd:\s+(\w+)", pathlib.Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)[1]
    return bool(int(pending, 16) & 1 << signal.SIGKILL - 1)


class Fencing:
    """A leader, and a host on which the earlier version has started a replicated container and another one."""

    def __init__(self, config=None):
        self.cluster = Hosts(2, config=config)
        self.cluster.import_image()
        self.leader, self.host = self.cluster
        self.init = launch(self.host, "guarded", {"replica.members": "1"})
        self.guarded, self.other = os.pidfd_open(self.init), os.pidfd_open(launch(self.host, "other"))

    def wait_for_watchdog(self):
        wait_until(lambda: self.host.watchdog_is_installed_one() and self.host.watchdog_look(), SECONDS, "the watchdog")

    def check(self):
        """Without any daemon, only the watchdog can kill the replicated container."""
        assert not is_killed(self.guarded), "killed although the lease was renewed"
        self.leader.kill()
        self.host.kill()
        wait_until(lambda: is_killed(self.guarded), SECONDS, "the kill at the end of the lease")
        assert not is_killed(self.other), "a container without replicas was killed"


@test()
def running_watchdog_is_replaced():
    lab = Fencing(LEASES)
    lab.wait_for_watchdog()
    lab.host.upgrade()
    lab.wait_for_watchdog()
    lab.check()


@test()
def new_daemon_fences_earlier_containers():
    lab = Fencing()
    lab.host.upgrade()
    lab.leader.rest.patch("/1.0", {"config": LEASES})
    lab.wait_for_watchdog()
    lab.check()


@test()
def earlier_daemon_starts_new_watchdog():
    """The package is upgraded, but the daemon is not restarted. The container's monitor does not respond."""
    lab = Fencing()
    with open(f"/proc/{lab.init}/stat", encoding="utf-8") as file:
        monitor = int(file.read().rpartition(")")[2].split()[1])
    lab.host.install(CURRENT)
    os.kill(monitor, signal.SIGSTOP)
    try:
        lab.leader.rest.patch("/1.0", {"config": LEASES})
        lab.wait_for_watchdog()
        lab.check()
    finally:
        os.kill(monitor, signal.SIGCONT)


@test()
def earlier_watchdog_fences_new_containers():
    """The package is upgraded, and the container is restarted before the daemon."""
    lab = Fencing(LEASES)
    lab.wait_for_watchdog()
    lab.host.install(CURRENT)
    lab.host.rest.put("/1.0/instances/guarded/state", {"action": "restart", "force": True})
    lab.guarded = os.pidfd_open(lab.host.rest.get("/1.0/instances/guarded/state")["pid"])
    lab.check()


def check_instance(cluster, name, holder):
    for member in cluster:
        found = member.rest.get("/1.0/instances?recursion=1")
        assert [(one["name"], one["location"], one["status"]) for one in found] == [(name, holder.name, "Running")]
        assert execute(member.rest, name, ["cat", "/root/data"])[:2] == (0, b"kept\n")


def resume_relocation(point, path, body, evacuated=False):
    """The earlier leader dies when it has stopped the instance, and returns with the current version."""
    cluster = Hosts(2, formed=False)
    leader, other = cluster
    allow_crashes(leader).restart()
    cluster.form()
    cluster.import_image()
    assert cluster.leader() is leader
    launch(leader if evacuated else other, "c", {"boot.autostart": "false"})
    write_mark(leader, "c")
    if evacuated:
        leader.rest.post(path, {"action": "evacuate"})
    crash_during(leader, point, leader.rest.post, path, body, wait=False)
    leader.install(CURRENT)
    leader.start(wait=False)
    other.upgrade()
    leader.wait_ready()
    wait_until(lambda: not leader.rest.get("/1.0/operations").get("running"), SECONDS, "the end of the operation")
    check_instance(cluster, "c", leader)


@test()
def earlier_move_resumes():
    resume_relocation("migrate:stopped", "/1.0/instances/c?target=node1", {"migration": True, "live": False})


@test()
def earlier_evacuation_resumes():
    resume_relocation("transfer:stopped", "/1.0/cluster/members/node2/state", {"action": "evacuate"})


@test()
def earlier_restore_resumes():
    resume_relocation("transfer:stopped", "/1.0/cluster/members/node1/state", {"action": "restore"}, evacuated=True)


@test()
def replicas_continue():
    """An instance on each member has its replica on the other. After the upgrade, their updates are differences."""
    cluster = Hosts(2)
    cluster.import_image()
    rest = cluster[1].rest
    for member in cluster:
        rest.post(f"/1.0/storage-pools?target={member.name}",
                  {"name": "fast", "driver": "btrfs", "config": {"size": "300MiB"}})
    rest.post("/1.0/storage-pools", {"name": "fast", "driver": "btrfs"})
    rest.patch("/1.0/profiles/default", {"devices": {"root": {"type": "disk", "path": "/", "pool": "fast"}}})
    for member in cluster:
        launch(member, member.name, {"replica.members": "1", "replica.schedule": "0 0 1 1 *"})

    def update(text):
        for member, other in ((cluster[1], cluster[2]), (cluster[2], cluster[1])):
            execute(rest, member.name, ["sh", "-c", f"echo {text} > /root/{member.name}"])
            rest.post(f"/1.0/instances/{member.name}/replicas", {})
            copies = glob.glob(f"{other.dir}/storage-pools/fast/containers/*/rootfs/root/{member.name}")
            assert any(read_if_there(path) == f"{text}\n" for path in copies), (text, copies)

    update("earlier")
    upgrade_all(cluster)

    def only_differences():
        update("current")
        return all("difference=1" in member.log_tail(1000).rpartition(" stream.sent ")[2].partition("\n")[0]
                   for member in cluster)
    wait_until(only_differences, SECONDS, "updates as differences")


def read_if_there(path):
    """A former replica is removed in the background."""
    try:
        with open(path, encoding="ascii") as file:
            return file.read()
    except FileNotFoundError:
        return None


@test()
def earlier_snapshots_keep_their_objects():
    """The earlier version has given the name of a deleted volume to another instance's."""
    member = Hosts(1)[1]

    def run(*lines):
        return "".join(member.covey(*line.split(), stdin="").stderr for line in lines)

    def disks(snapshot):
        return [(one["name"], one["rolls_back"])
                for one in member.rest.get(f"/1.0/instances/db/snapshots/{snapshot}")["volumes"]]
    run("profile create extra", "init --empty db -p default -p extra", "init --empty other")
    for volume in "data", "logs":
        run(f"storage volume create default {volume}", f"storage volume attach default {volume} db /{volume}")
    run("snapshot db root", "snapshot db all --disk-volumes=all-exclusive", "config device remove db logs",
        "storage volume delete default logs", "storage volume create default logs",
        "storage volume attach default logs other /logs")
    member.upgrade()

    run("storage volume rename default data orders", "profile rename extra renamed")
    assert (disks("root"), disks("all")) == ([("orders", False), ("logs", False)], [("orders", True), ("logs", False)])
    assert '"orders" (the snapshot was taken without it)' in run("restore db root")
    assert "Device logs is left out" in run("restore db all")
    restored = member.rest.get("/1.0/instances/db")
    assert (list(restored["devices"]), restored["profiles"]) == (["data"], ["default", "renamed"]), restored


@test(600)
def block_volumes_reach_a_machine():
    """The earlier version stores a block volume with a snapshot and a backup. A machine then reads all three."""
    machines.need_machines()
    cluster = Hosts(1)
    member = cluster[1]
    member.covey("storage", "create", "fast", "btrfs", "size=600MiB", "--target", member.name)
    member.covey("storage", "create", "fast", "btrfs")
    pools = ("default", "fast")

    def write(pool, disk, text):
        with open(disk, "r+b") as file:
            file.write(f"{pool}-{text}\n".encode())

    for pool in pools:
        url = f"/1.0/storage-pools/{pool}/volumes/custom"
        member.rest.post(url, {"name": "data", "content_type": "block", "config": {"size": "8MiB"}})
        (disk,) = glob.glob(f"{member.dir}/storage-pools/{pool}/*/*/rootfs/root.img")
        write(pool, disk, "snapshot")
        member.rest.post(f"{url}/data/snapshots", {"name": "s"})
        write(pool, disk, "backup")
        member.rest.post(f"{url}/data/backups", {"name": "b"})
        write(pool, disk, "current")
    member.upgrade()
    machines.prepare(cluster)
    machines.init(member, "v")
    for pool in pools:
        url = f"/1.0/storage-pools/{pool}/volumes/custom"
        member.rest.post(url, member.rest.request("GET", f"{url}/data/backups/b/export").body,
                         headers={"Content-Type": "application/octet-stream", "X-LXD-name": "restored"})
        member.covey("storage", "volume", "copy", f"{pool}/data/s", f"{pool}/older")
        for name in "data", "restored", "older":
            member.covey("config", "device", "add", "v", f"{pool}-{name}", "disk", f"pool={pool}", f"source={name}")
    member.covey("start", "v")
    machines.wait_for_agent(member, "v")
    script = "cd /sys/block; for one in sd*; do [ $(cat $one/size) != 16384 ] || head -n 1 /dev/$one; done"
    found = machines.shell(member, "v", script).split()
    assert sorted(found) == [f"{pool}-{text}" for pool in pools for text in ("backup", "current", "snapshot")], found


LONG_NAME = "a-volume-whose-name-is-too-long-for-a-serial-number"
# The device 105a is the share `config`, which comes and goes.
HARDWARE = """for one in /sys/bus/pci/devices/*; do echo ${one##*/} $(cat $one/vendor $one/device); done | grep -v 105a
    cd /sys/block; for one in sd* vd*; do echo $(cat $one/size) $(ls $one/mq); done | sort
    cat /sys/class/virtio-ports/*/name /sys/class/net/eth0/address; ls /sys/bus/acpi/devices"""
DRIVE_IDS = """modprobe virtio_blk; echo "- - -" >/sys/class/scsi_host/host0/scan; cat /sys/block/vda/serial; echo
    for one in /sys/block/sd*/device; do echo 1 >$one/rescan; cat $one/vpd_pg80 $one/vpd_pg83 | strings; done | sort"""


def launch_with_drives(member, name):
    machines.init(member, name, "--target", member.name, "-d", "root,size=128MiB", config={"volumes.follow": "true"})
    member.covey("config", "device", "add", name, "eth0", "nic", "nictype=p2p")
    for device, bus in ((LONG_NAME, "virtio-scsi"), (f"{LONG_NAME}-too", "virtio-blk")):
        member.covey("storage", "volume", "create", "default", f"{name}-{bus}", "--type=block", "size=1MiB",
                     "--target", member.name)
        member.covey("config", "device", "add", name, device, "disk", "pool=default", f"source={name}-{bus}",
                     f"io.bus={bus}")
    member.covey("start", name)


def describe_guest(member, name):
    """Returns the IDs of its drives, its other hardware, and its boot ID. The rescan asks QEMU again."""
    machines.wait_for_agent(member, name)
    return (machines.shell(member, name, DRIVE_IDS),
            machines.shell(member, name, f"echo 1 >/sys/bus/pci/rescan; {HARDWARE}"), machines.boot_id(member, name))


@test(1800)
def earlier_machines_keep_their_hardware():
    """One machine runs through the upgrade, and the other one is saved."""
    first, second = cluster = Hosts(2)
    machines.prepare(cluster)
    for name in ("runs", "saved"):
        launch_with_drives(first, name)
    before = {name: describe_guest(first, name) for name in ("runs", "saved")}
    assert before["runs"][0].count("lxd_") >= 5, before
    first.covey("stop", "saved", "--stateful", seconds=300)

    def check_unchanged(name, member):
        found = describe_guest(member, name)
        assert found == before[name], (found, before[name])

    def move_and_check(name, target):
        first.covey("move", name, "--target", target.name, seconds=300)
        check_unchanged(name, target)

    upgrade_all(cluster)
    check_needs_no_restart(first, "runs")
    check_unchanged("runs", first)
    move_and_check("runs", second)
    assert take_snapshot(second, "runs", "frozen") == "filesystem" and not freeze_problems(second)
    first.covey("start", "saved", seconds=300)
    check_unchanged("saved", first)
    move_and_check("saved", second)
    machines.shell(first, "runs", "sync")
    first.covey("restart", "runs", "--force")
    assert describe_guest(first, "runs")[0] == before["runs"][0]


@test(300)
def disks_keep_their_volumes():
    """Two instances share a volume, and a third gets its namesake on another member from the same profile."""
    first, second, _ = cluster = Hosts(3)
    cluster.import_image()
    for member in cluster:
        first.covey("storage", "volume", "create", "default", "data", "--target", member.name)
    first.covey("profile", "device", "add", "default", "data", "disk", "pool=default", "source=data", "path=/data")
    homes = {"a": first, "b": first, "c": second}
    for name, member in homes.items():
        first.covey("launch", "busybox", name, "--target", member.name)
        first.covey("exec", name, "--", "touch", f"/data/{name}")
    first.upgrade()
    assert second.covey("list", "--format=csv", "--columns=s").stdout.split() == ["RUNNING"] * len(homes)
    upgrade_all(cluster)
    first.covey("restart", "--force", *homes)
    assert [first.covey("exec", name, "--", "ls", "/data").stdout.split() for name in homes] \
        == [["a", "b"], ["a", "b"], ["c"]]
    used_by = first.rest.get(f"/1.0/storage-pools/default/volumes/custom/data?target={first.name}")["used_by"]
    assert sorted(used_by) == ["/1.0/instances/a", "/1.0/instances/b", "/1.0/profiles/default"], used_by


main()
