"""Copies of running virtual machines: the guest freezes its file systems through either agent, is paused only for an
instant, is never left frozen, and has its clock set afterwards."""
import concurrent.futures
import functools
import json
import os
import pathlib
import re
import shutil
import subprocess
import tarfile
import time

import disks
import harness
import machines
import restic_targets
from crashes import allow_crashes, crash_during, waiting_at
from frozen_guests import DELAY_WRITEBACK, SerialShell, debugfs, disk_of, freeze_problems, is_clean, take_snapshot
from harness import Cluster, main, refused, test, wait_until
from host_libraries import libraries_of
from hidden_files import in_mounts_of
from machines import shell
from replicated import fails

V1 = "/1.0/instances/v1"
HOOKS = "/etc/covey/freeze-hook.d"
ROOT_ONLY = {"disk_volumes_mode": "root"}
PAUSE_SECONDS = 4


def start_machine(count=1):
    cluster = Cluster(count, formed=False)
    for member in cluster:
        member.stop()
        allow_crashes(member).start()
    cluster.form()
    machines.prepare(cluster)
    machines.launch(cluster[1], "v1", "--target", "node1", config={"migration.stateful": "true"})
    shell(cluster[1], "v1", DELAY_WRITEBACK)
    return cluster


def write_unsynced(member, text):
    shell(member, "v1", f"printf {text} >/root/written")
    assert debugfs(disk_of(member, "v1"), "cat /root/written") != text


def make_ext4(name, size):
    path = pathlib.Path(harness.CURRENT.dir, name)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-b", "1024", path, size], check=True, stdout=subprocess.DEVNULL)
    return path


def attach_data_disk(member):
    """Its file system arrives by a push to the block device."""
    member.covey("storage", "volume", "create", "default", "data", "--type=block", "size=16MiB", "--target", "node1")
    member.covey("config", "device", "add", "v1", "data", "disk", "pool=default", "source=data")
    wait_until(lambda: shell(member, "v1", "ls /dev/sdb; true"), 60, "the drive")
    member.covey("file", "push", make_ext4("data.img", "8M"), "v1/dev/sdb")
    shell(member, "v1", "mkdir /data; mount -o commit=1000 /dev/sdb /data")


def volume_snapshot_disk(member, snapshot):
    volumes = json.loads(member.rest.get(f"{V1}/snapshots/{snapshot}")["config"]["volatile.attached_volumes"])
    return pathlib.Path(member.dir, "storage-pools", "default", "snapshots", volumes["data"], "rootfs", "root.img")


def begin(member, path, body):
    return "/1.0/operations/" + member.rest.post(path, body, wait=False)["id"]


def snapshot_waiting_at(member, point, name):
    return waiting_at(member, point, lambda: begin(member, f"{V1}/snapshots", {"name": name} | ROOT_ONLY))


def wait_for_clock(read_guest_time):
    def is_right():
        before = time.time()
        return int(before) - 1 <= int(read_guest_time()) <= time.time()
    wait_until(is_right, 60, "the guest's clock", every=0.3)


def check_clock_after_pause(member, read_guest_time):
    member.covey("pause", "v1")
    time.sleep(PAUSE_SECONDS)  # the lag to be made up
    member.covey("start", "v1")
    wait_for_clock(read_guest_time)


def check_clock_with_slow_agent(member):
    """The first message with the host's time is outdated when the agent reads it."""
    serial = SerialShell(member, "v1")
    serial.run("killall -STOP lxd-agent")
    member.covey("pause", "v1")
    time.sleep(PAUSE_SECONDS)  # the lag to be made up
    member.covey("start", "v1")
    serial.run(f"sleep {PAUSE_SECONDS}; killall -CONT lxd-agent")
    wait_for_clock(lambda: serial.run("date +%s"))


def check_hooks_and_stacked_file_systems(member):
    """Freezing the root first, as its later bind mounts suggest, would block the flush of the loop device for ever."""
    member.covey("file", "push", make_ext4("loop.img", "4M"), "v1/root/loop.img")
    shell(member, "v1", f"""set -e; mkdir -p {HOOKS} "/mnt/a loop" /mnt/bind /mnt/hidden; cd {HOOKS}
        modprobe loop; mount -o loop /root/loop.img "/mnt/a loop"; echo stacked >"/mnt/a loop/file"
        mount --bind /etc /mnt/bind; touch /mnt/file; mount --bind /etc/hostname /mnt/file
        mount --bind /data /mnt/hidden; mount -t tmpfs none /mnt/hidden
        printf '#!/bin/sh\\necho ${{0##*/}} $1 >>/root/hooks\\n' >a; chmod +x a; cp a b; cp a b~
        printf volume >/data/file""")
    write_unsynced(member, "first")
    assert take_snapshot(member, "v1", "all", "--disk-volumes=all-exclusive") == "filesystem"
    root, data = disk_of(member, "v1", "all"), volume_snapshot_disk(member, "all")
    assert debugfs(root, "cat /root/written") == "first" and debugfs(root, "cat /root/hooks") == "a freeze\nb freeze\n"
    assert is_clean(data, 0) and debugfs(data, "cat /file", 0) == "volume"
    loop = pathlib.Path(harness.CURRENT.dir, "loop.copy")
    debugfs(root, f"dump /root/loop.img {loop}")
    assert is_clean(loop, 0) and debugfs(loop, "cat /file", 0) == "stacked\n"
    assert disks.used_bytes(root) < 200 << 20
    assert shell(member, "v1", "tail -n 2 /root/hooks") == "b thaw\na thaw"
    listed = member.rest.get("/1.0/storage-pools/default/volumes/custom/data/snapshots/snap0")
    assert listed["consistency"] == "filesystem", listed


def check_failing_hook_and_key(member):
    """The hooks that have run are undone."""
    shell(member, "v1", f"rm /root/hooks; echo 'exit 3' >>{HOOKS}/a")
    assert take_snapshot(member, "v1", "hook") == "crash"
    assert shell(member, "v1", "cat /root/hooks") == "a freeze\na thaw"
    assert "a has failed with the status 3" in freeze_problems(member)
    assert re.search(r"hook .*crash-consistent", member.covey("info", "v1").stdout)
    member.covey("config", "set", "v1", "agent.freeze=false")
    assert take_snapshot(member, "v1", "off") == "crash" and not freeze_problems(member)
    member.covey("config", "unset", "v1", "agent.freeze")
    member.covey("config", "set", "v1", "image.os=Windows")
    assert take_snapshot(member, "v1", "windows") == "crash" and not freeze_problems(member)
    assert shell(member, "v1", f"wc -l </root/hooks; rm {HOOKS}/*") == "2"
    member.covey("config", "unset", "v1", "image.os")


def check_dead_daemon(member, script):
    """The guest continues and thaws without a daemon. `script` runs a line in the guest."""
    log = next(pathlib.Path(member.dir, "logs").glob("*/console.log"))
    script("(while usleep 200000; do date >/root/beat; echo beat; done >/dev/console 2>&1 &)")
    crash_during(member, "quiesce:paused", member.rest.post, f"{V1}/snapshots", {"name": "resumed"} | ROOT_ONLY)
    beats = log.read_bytes().count(b"beat")
    wait_until(lambda: log.read_bytes().count(b"beat") > beats + 2, 60, "writes of the guest")
    member.start()
    member.expected_down = False
    wait_until(lambda: any(url.endswith("/resumed") for url in member.rest.get(f"{V1}/snapshots")), 120, "the snapshot")
    assert is_clean(disk_of(member, "v1", "resumed"))


@test(900, cost="slow")
def machine_freezes_for_snapshots():
    member = start_machine()[1]
    attach_data_disk(member)
    check_hooks_and_stacked_file_systems(member)
    check_failing_hook_and_key(member)
    check_clock_with_slow_agent(member)

    # The guest writes while its disk is copied, and the snapshot shows the end of that.
    with snapshot_waiting_at(member, "quiesce:copying", "late") as operation:
        write_unsynced(member, "during")
    member.rest.wait(operation)
    assert debugfs(disk_of(member, "v1", "late"), "cat /root/written") == "during"

    check_dead_daemon(member, lambda line: shell(member, "v1", f"setsid sh -c '{line}' </dev/null >/dev/null 2>&1"))
    assert member.covey("exec", "v1", "--", "poweroff", "-f", stdin="", check=False).returncode == 129


def check_backups(member):
    write_unsynced(member, "exported")
    archive = pathlib.Path(harness.CURRENT.dir, "v1.tar")
    member.rest.post(f"{V1}/backups", {"name": "b", "instance_only": True, "compression_algorithm": "none"})
    assert member.rest.get(f"{V1}/backups/b")["consistency"] == "filesystem"
    archive.write_bytes(member.rest.request("GET", f"{V1}/backups/b/export").body)
    with tarfile.open(archive) as files:
        files.extract("backup/virtual-machine.img", harness.CURRENT.dir)
    image = pathlib.Path(harness.CURRENT.dir, "backup/virtual-machine.img")
    assert is_clean(image) and debugfs(image, "cat /root/written") == "exported"
    member.rest.delete(f"{V1}/backups/b")

    member.rest.patch("/1.0", {"config": restic_targets.directory_config(format="archive")})
    member.covey("config", "set", "v1", "agent.freeze=false", "backups.freeze=true")
    key = restic_targets.back_up(member, V1, instance_only=True, compression_algorithm="zstd -1")
    listed = {one["kind"]: one for one in member.rest.get(f"{restic_targets.TARGET}/backups")}
    assert listed["instance"]["consistency"] == listed["volume"]["consistency"] == "crash", listed
    assert member.covey("backup", "list", "off", "--format=json").stdout.count('"crash"') == 2
    member.covey("backup", "delete", "off", key, stdin="")
    assert not list(pathlib.Path(harness.CURRENT.dir, "backups").glob("*/instance/**/*.crash-consistent"))
    member.covey("config", "unset", "v1", "agent.freeze")


def check_copies(cluster):
    member = cluster[1]
    shell(member, "v1", "printf alone >/data/file")
    member.covey("storage", "volume", "copy", "default/data", "default/twin", "--target", "node1",
                 "--destination-target", "node2", "--volume-only")
    twin = disks.volume_disk(cluster[2], "twin")
    assert is_clean(twin, 0) and debugfs(twin, "cat /file", 0) == "alone"
    for number, other in enumerate(cluster):
        write_unsynced(member, f"copy{number}")
        shell(member, "v1", f"printf both{number} >/data/file")
        member.covey("copy", "v1", "twin", "--instance-only", "--target", other.name)
        twin = disk_of(other, "twin")
        assert is_clean(twin) and debugfs(twin, "cat /root/written") == f"copy{number}"
        twin = disks.volume_disk(other, "twin-data")
        assert is_clean(twin, 0) and debugfs(twin, "cat /file", 0) == f"both{number}"
        member.covey("delete", "twin", "--volumes")
    member.covey("config", "set", "v1", "replica.members=1", "replica.schedule=0 0 1 1 *")
    member.covey("replica", "update", "v1")
    assert [one["consistency"] for one in member.rest.get(f"{V1}/replicas")] == ["filesystem"]
    member.covey("config", "set", "v1", "agent.freeze=false")
    member.covey("replica", "update", "v1")
    assert "crash-consistent" in member.covey("replica", "list", "v1").stdout
    member.covey("config", "set", "v1", "agent.freeze=true", "replica.members=0")


def check_stateful_snapshot(member):
    shell(member, "v1", "umount /data; printf before >/root/written; printf before >/run/memory")
    member.covey("config", "device", "remove", "v1", "data")
    assert take_snapshot(member, "v1", "warm", "--stateful") == ""
    shell(member, "v1", "printf after >/root/written; printf after >/run/memory; sync")
    time.sleep(PAUSE_SECONDS)  # the lag to be made up
    member.covey("config", "set", "v1", "boot.host_shutdown_timeout=0")
    member.covey("restore", "v1", "warm", "--stateful", seconds=200)
    machines.wait_for_agent(member, "v1")
    assert shell(member, "v1", "echo 3 >/proc/sys/vm/drop_caches; cat /root/written /run/memory") == "beforebefore"
    wait_for_clock(lambda: shell(member, "v1", "date +%s"))


def check_clone_after_live_move(cluster):
    member = cluster[1]
    for one in cluster:
        member.covey("storage", "create", "fast", "btrfs", "size=1GiB", "--target", one.name)
    member.covey("storage", "create", "fast", "btrfs")
    member.covey("delete", "v1/warm")
    shell(member, "v1", "date -s @1000000000")
    member.covey("move", "v1", "--target", "node2", "--storage", "fast", seconds=300)
    machines.wait_for_agent(member, "v1")
    wait_for_clock(lambda: shell(member, "v1", "date +%s"))
    shell(member, "v1", "printf cloned >/root/written")
    assert take_snapshot(cluster[2], "v1", "clone") == "filesystem"
    assert debugfs(disk_of(cluster[2], "v1", "clone"), "cat /root/written") == "cloned"


@test(1800, cost="long", needs="machine")
def machine_freezes_for_all_copies():
    cluster = start_machine(2)
    attach_data_disk(cluster[1])
    check_backups(cluster[1])
    check_copies(cluster)
    check_stateful_snapshot(cluster[1])
    check_clone_after_live_move(cluster)


def check_full_pool(member):
    """A copy that does not fit is refused, and one whose pool fills meanwhile fails without harming the guest."""
    source = pathlib.Path(f"{member.dir}.tight")
    source.mkdir()
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=40M", "none", source)
    member.covey("storage", "create", "tight", "dir", f"source={source}")
    copy = {"name": "twin", "source": {"type": "copy", "source": "v1", "instance_only": True},
            "devices": {"root": {"type": "disk", "path": "/", "pool": "tight"}}}
    refused((400, 500, 507), "no space left for a copy", member.rest.post, "/1.0/instances", copy)
    in_mounts_of(member, "mount", "-o", "remount,size=1G", source)
    with waiting_at(member, "quiesce:copying", lambda: begin(member, "/1.0/instances", copy)) as operation:
        def is_full():
            space = os.statvfs(f"/proc/{member.process.pid}/root{source}")
            return not subprocess.run(["nsenter", "-t", str(member.process.pid), "-m", "mount", "-o",
                                       f"remount,nr_blocks={space.f_blocks - space.f_bfree}", source]).returncode
        wait_until(is_full, 60, "the pool to shrink")
        shell(member, "v1", "dd if=/dev/urandom of=/dev/sda bs=1M seek=1000 count=2 conv=fsync")
    refused((400, 409, 500, 507), "No space left", member.rest.wait, operation)
    assert member.rest.get("/1.0/instances") == [V1]
    wait_until(lambda: not any(".tight" in target for target in open_files(member)), 60, "QEMU to close the copy")
    member.covey("storage", "delete", "tight")
    in_mounts_of(member, "umount", "--lazy", source)


def open_files(member):
    directory = pathlib.Path(f"/proc/{member.rest.get(f'{V1}/state')['pid']}/fd")
    return [str(one.resolve()) for one in directory.iterdir()]


def check_killed_agent(member, serial):
    """The guest thaws when its agent is killed, and the snapshot does not claim the freeze."""
    # In one line, because a frozen shell could not save its history.
    serial.type("agent=$(pidof lxd-agent); echo wait$((1 + 1)); read go; kill -9 $agent")
    serial.console.read_until(b"wait2")
    with snapshot_waiting_at(member, "quiesce:guest-frozen", "killed") as operation:
        serial.type("")
        assert serial.run("echo thawed >/root/written; cat /root/written") == "thawed"
    assert member.rest.wait(operation)["metadata"]["consistency"] == "crash"
    assert "thawed before the copy was complete" in freeze_problems(member)
    machines.wait_for_agent(member, "v1")


def install_qemu_agent(member):
    """Debian's program, with the host's libraries."""
    program = shutil.which("qemu-ga")
    for path in [program, *libraries_of(program)]:
        member.covey("file", "push", "-p", "--mode=0755", os.path.realpath(path), f"v1{path}")
    return program


def addresses(member):
    network = member.rest.get(f"{V1}/state")["network"] or {}
    return {(name, one["address"], one["netmask"]) for name in network for one in network[name]["addresses"]}


def check_qemu_agent(member, serial, program):
    serial.run("touch /etc/no-agent; killall -9 lxd-agent; modprobe dummy; ip link add lan type dummy; "
               "ip address add 10.97.0.2/24 dev lan; mkdir -p /var/run")
    wait_until(lambda: member.rest.get(f"{V1}/state")["processes"] == -1, 60, "the end of covey's agent")
    assert take_snapshot(member, "v1", "no-agent") == "crash"
    assert "No agent is running" in freeze_problems(member)

    serial.run(f"port=$(grep -l qemu.guest_agent /sys/class/virtio-ports/*/name | cut -d/ -f5); "
               f"{program} --daemonize --path /dev/$port --statedir /run --pidfile /run/qemu-ga.pid")
    wait_until(lambda: {("lan", "10.97.0.2", "24"), ("lo", "127.0.0.1", "8")} <= addresses(member), 120, "addresses")
    serial.run("printf by-qemu >/root/written")
    assert take_snapshot(member, "v1", "qemu") == "filesystem" and not freeze_problems(member)
    assert debugfs(disk_of(member, "v1", "qemu"), "cat /root/written") == "by-qemu"
    check_clock_after_pause(member, lambda: serial.run("date +%s"))

    # As in Windows after ten seconds, only the answer to the thaw shows that the freeze has ended early.
    serial.type("echo wait$((1 + 2)); read go; fsfreeze --unfreeze /")
    serial.console.read_until(b"wait3")
    with snapshot_waiting_at(member, "quiesce:guest-frozen", "lapsed") as operation:
        serial.type("")
        assert serial.run("echo thawed >/root/written; cat /root/written") == "thawed"
    assert member.rest.wait(operation)["metadata"]["consistency"] == "crash"
    assert "thawed before the copy was complete" in freeze_problems(member)

    serial.run("killall -STOP qemu-ga")
    assert take_snapshot(member, "v1", "silent") == "crash"
    assert "does not respond" in freeze_problems(member)
    serial.run("killall -CONT qemu-ga")
    assert serial.run("echo writable >/root/written; cat /root/written") == "writable"

    member.covey("stop", "v1", "--stateful")
    time.sleep(PAUSE_SECONDS)  # the lag to be made up
    member.covey("start", "v1")
    serial = SerialShell(member, "v1")
    wait_for_clock(lambda: serial.run("date +%s"))
    check_dead_daemon(member, serial.run)


@test(1800, cost="long", needs="machine")
def machine_copies_through_faults():
    member = start_machine()[1]
    program, serial = install_qemu_agent(member), SerialShell(member, "v1")
    check_full_pool(member)
    check_killed_agent(member, serial)

    # The next daemon removes the copies of the one that has died.
    crash_during(member, "quiesce:copying", member.rest.post, f"{V1}/snapshots", {"name": "again"} | ROOT_ONLY)
    member.start()
    member.expected_down = False
    wait_until(lambda: f"{V1}/snapshots/again" in member.rest.get(f"{V1}/snapshots"), 120, "the snapshot")
    assert not any("/snapshots/" in target for target in open_files(member)), open_files(member)

    check_qemu_agent(member, SerialShell(member, "v1"), program)

    # A guest that stops meanwhile is copied as a stopped one.
    serial, pid = SerialShell(member, "v1"), member.rest.get(f"{V1}/state")["pid"]
    with snapshot_waiting_at(member, "quiesce:copying", "stopped") as operation:
        serial.type("printf last >/root/written; sync; poweroff -f")
        wait_until(lambda: not os.path.exists(f"/proc/{pid}"), 120, "the end of QEMU")
    assert "consistency" not in (member.rest.wait(operation)["metadata"] or {})
    assert disks.digest(disk_of(member, "v1", "stopped")) == disks.digest(disk_of(member, "v1"))


def check_thaw_after(member, serial, name, kill):
    """`kill` is a line that ends the process which has frozen the guest."""
    serial.type(f"rm -f /root/hooks; echo wait$((1 + 1)); read go; {kill}")
    serial.console.read_until(b"wait2")
    with snapshot_waiting_at(member, "quiesce:guest-frozen", name) as operation:
        serial.type("")
        assert serial.run(f"echo {name} >/root/written; cat /root/written") == name
    assert member.rest.wait(operation)["metadata"]["consistency"] == "crash"
    wait_until(lambda: shell(member, "v1", "cat /root/hooks", check=False) == "freeze\nthaw", 120, "the hook", every=1)


@test(900, cost="long", needs="machine")
def machine_thaws_after_its_agent_is_killed():
    member = start_machine()[1]
    sysrq, serial = "/proc/sys/kernel/sysrq", SerialShell(member, "v1")
    shell(member, "v1", f"""mkdir -p {HOOKS}; cd {HOOKS}; printf '#!/bin/sh\\necho $1 >>/root/hooks\\n' >a; chmod +x a
        echo 0 >{sysrq}""")
    check_thaw_after(member, serial, "freezer", r"kill -9 $(pidof lxd-agent | tr ' ' '\n' | sort -n | tail -n 1)")
    kill_all = "killall -STOP lxd-agent; killall -9 lxd-agent"  # none may notice the end of another
    # The image's loader waits for the frozen root, so only the host can act.
    check_thaw_after(member, serial, "all", kill_all)
    assert "Emergency Thaw complete" in shell(member, "v1", "dmesg")
    assert shell(member, "v1", f"cat {sysrq}") == "0"
    shell(member, "v1", f"touch /etc/no-agent; mount --bind {sysrq} {sysrq}; mount -o remount,bind,ro {sysrq}")
    check_thaw_after(member, serial, "no-sysrq", f"{kill_all}; /run/lxd_agent/lxd-agent &")
    assert take_snapshot(member, "v1", "after") == "filesystem" and not freeze_problems(member)


def unfinished_volumes(member):
    return list(pathlib.Path(member.dir, "storage-pools/default/snapshots").glob(".*"))


def check_shared_directory(member):
    """The files are copied before the pause, which adds only the last changes."""
    member.covey("storage", "volume", "create", "default", "files", "--target", member.name)
    member.covey("config", "device", "add", "v1", "files", "disk", "pool=default", "source=files", "path=/files")
    shell(member, "v1", """set -e; cd /files; dd if=/dev/urandom of=bulk bs=1M count=4; chown 7:8 bulk; ln bulk link
        for name in same removed moved; do echo old >$name; touch -t 202001010000 $name; done""")
    listing = "cd /files; for name in $(find . -type f | sort); do stat -c '%n %u %g %h %Y' $name; md5sum $name; done"
    body = {"name": "files", "disk_volumes_mode": "all-exclusive"}
    with waiting_at(member, "quiesce:guest-frozen", lambda: begin(member, f"{V1}/snapshots", body)) as operation:
        early, = [path.stat() for one in unfinished_volumes(member) for path in one.glob("rootfs/bulk")]
        wanted = shell(member, "v1", f"""cd /files; echo new 1<>same; touch -t 202001010000 same; rm removed
            mkdir directory; mv moved directory; {listing}""")
    assert member.rest.wait(operation)["metadata"]["consistency"] == "filesystem"
    volumes = json.loads(member.rest.get(f"{V1}/snapshots/files")["config"]["volatile.attached_volumes"])
    copy = pathlib.Path(member.dir, "storage-pools/default/snapshots", volumes["files"])
    assert (copy / "rootfs/bulk").stat().st_ino == early.st_ino and early.st_size == 4 << 20
    assert not (copy / "instance.manifest").exists()
    shell(member, "v1", "rm -r /files/*")
    member.covey("config", "device", "remove", "v1", "files")
    member.covey("storage", "volume", "restore", "default", "files", "snap0")
    member.covey("config", "device", "add", "v1", "files", "disk", "pool=default", "source=files", "path=/files")
    assert shell(member, "v1", listing) == wanted and "./directory/moved" in wanted
    member.covey("config", "device", "remove", "v1", "files")


def check_pause_without_space(cluster):
    """A copy leaves 128 MiB free, which this pool does not have on the machine's member."""
    member = cluster[1]
    for one in cluster:
        source = pathlib.Path(f"{one.dir}.tight")
        source.mkdir()
        if one is member:
            in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=40M", "none", source)
        member.covey("storage", "create", "tight", "dir", f"source={source}", "--target", one.name)
    member.covey("storage", "create", "tight", "dir")
    member.covey("storage", "volume", "create", "tight", "small", "--type=block", "size=1MiB", "--target", member.name)
    member.covey("config", "device", "add", "v1", "small", "disk", "pool=tight", "source=small")

    def is_reported():
        return any("pool tight has no space for a temporary copy of the machine v1" in one["description"]
                   for one in member.rest.get("/1.0/cluster/problems"))
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for point, command in (
                ("quiesce:paused", "storage volume copy tight/small default/twin --target node1 "
                                   "--destination-target node2"),
                ("replica:fetched", "config set v1 volumes.follow=true replica.members=1 replica.schedule=@yearly")):
            with waiting_at(member, point, functools.partial(threads.submit, member.covey, *command.split())) as done:
                assert is_reported()
            done.result()
            wait_until(lambda: not is_reported(), 120, "the end of the pause", every=1)
    wait_until(lambda: member.rest.get(f"{V1}/replicas"), 120, "the replica")
    member.covey("delete", "v1", "--force")
    member.covey("storage", "volume", "delete", "tight", "small")
    in_mounts_of(member, "umount", "--lazy", f"{member.dir}.tight")


@test(900, cost="long", needs="machine")
def machine_pauses_briefly_or_says_why():
    cluster = start_machine(2)
    check_shared_directory(cluster[1])
    check_pause_without_space(cluster)


def check_state_with_volume(member):
    """The guest has the volume's file system mounted, with changes that are only in its memory."""
    volumes, contents = "--disk-volumes=all-exclusive", "echo 3 >/proc/sys/vm/drop_caches; cat /data/file /run/memory"
    refused((400, 409), "is a writable disk", member.rest.post, f"{V1}/snapshots", {"stateful": True} | ROOT_ONLY)
    machines.init(member, "other", "--target", member.name, "-d", "root,size=128MiB")
    member.covey("config", "device", "add", "other", "data", "disk", "pool=default", "source=data")
    fails(member, "is a writable disk", "snapshot", "v1", "--stateful", volumes)
    member.covey("delete", "other")
    assert not member.rest.get(f"{V1}/snapshots")

    boot = shell(member, "v1", "printf before | tee /data/file >/run/memory; cat /proc/sys/kernel/random/boot_id")
    assert take_snapshot(member, "v1", "warm", "--stateful", volumes) == ""
    shell(member, "v1", "printf after | tee /data/file >/run/memory; sync")
    fails(member, 'only together with the volume of device "data"', "restore", "v1", "warm", "--stateful",
          "--disk-volumes=root")
    assert shell(member, "v1", contents) == "afterafter"
    member.covey("config", "set", "v1", "boot.host_shutdown_timeout=0")
    member.covey("restore", "v1", "warm", "--stateful", seconds=200)
    machines.wait_for_agent(member, "v1")
    assert (shell(member, "v1", contents), machines.boot_id(member, "v1")) == ("beforebefore", boot)


def check_cancelled_copy(cluster):
    """The member drops the mirror of a leader that has died, and the next leader begins again."""
    member = cluster[1]
    member.restart()  # hands the leadership over
    cluster.wait_online()
    leader = cluster.leader()
    assert leader is not member
    with snapshot_waiting_at(member, "quiesce:copying", "again"):
        mirror, = [os.open(path, os.O_RDONLY) for one in unfinished_volumes(member)
                   for path in one.glob("rootfs/root.img")]
        leader.kill()
        wait_until(lambda: cluster.leader() is not leader, 60, "the next leader")
    wait_until(lambda: f"{V1}/snapshots/again" in member.rest.get(f"{V1}/snapshots"), 120, "the snapshot")
    wait_until(lambda: os.fstat(mirror).st_nlink == 0, 60, "the removal of the cancelled copy")
    os.close(mirror)
    assert is_clean(disk_of(member, "v1", "again"))
    assert not any("/snapshots/" in target for target in open_files(member)), open_files(member)


@test(900, cost="long", needs="machine")
def machine_snapshots_with_state_and_a_lost_leader():
    cluster = start_machine(3)
    attach_data_disk(cluster[1])
    check_state_with_volume(cluster[1])
    check_cancelled_copy(cluster)


if __name__ == "__main__":
    main()
