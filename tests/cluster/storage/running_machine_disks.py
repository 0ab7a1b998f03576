"""Snapshots, backups, copies and a move of a machine that is writing to its root disk and to a block volume."""
import os

import crashes
import disks
import harness
import machines
from harness import Cluster, main, refused, test, wait_until
from machines import shell

VOLUME = "/dev/$(grep -l '^4194304$' /sys/block/*/size | cut -d / -f 4)"  # the kernel names disks in any order
# Stores a counter on the volume and then on the root disk, so the volume's is never behind.
WRITER = f"""n=0; while :; do n=$((n + 1))
  printf '%-15s\\n' $n | dd of={VOLUME} conv=fsync 2>/dev/null; echo $n >>/root/log; sync; done"""


def logged(member, name):
    return int(shell(member, name, "tail -n 1 /root/log || echo 0"))


def stored(member, volume):
    with open(disks.volume_disk(member, volume), "rb") as disk:
        return int(disk.read(16))


def wait_for_writes(member):
    """Returns a number that the guest has written to both disks since the call."""
    before = logged(member, "v1")
    wait_until(lambda: logged(member, "v1") > before + 1, 120, "further writes")
    return before + 1


def snapshot_during_command(member):
    """A command waits while the machine is paused for the copy."""
    def begin(path, body):
        return "/1.0/operations/" + member.rest.post(f"/1.0/instances/v1/{path}", body, wait=False)["id"]
    with crashes.waiting_at(member, "quiesce:paused", lambda: begin("snapshots", {"name": "s0"})) as snapshot:
        command = begin("exec", {"command": ["true"]})
        refused((103, 105), "still", member.rest.wait, command, 2)
    member.rest.wait(snapshot)
    assert member.rest.wait(command)["metadata"]["return"] == 0


def check_backups(one, two):
    """Returns a number that the imported machine must have."""
    backup = os.path.join(harness.CURRENT.dir, "backup.tar")
    written = wait_for_writes(one)
    one.covey("storage", "volume", "export", "default", "data", backup, "--compression", "none")
    two.covey("storage", "volume", "import", "default", backup, "imported", "--target", two.name)
    one.covey("storage", "volume", "copy", "default/data", "default/copied", "--target", one.name,
              "--destination-target", two.name)
    assert stored(two, "imported") >= written and stored(two, "copied") >= written
    one.covey("export", "v1", backup, "--compression", "none")
    assert os.path.getsize(backup) < 256 * disks.MIB
    one.covey("import", backup, "imported")
    one.covey("config", "device", "remove", "imported", "data")
    return written


@test(900, cost="long", needs="machine")
def running_machine_disks():
    machines.need_machines()
    cluster = Cluster(2)
    one, two = cluster
    crashes.allow_crashes(one).restart()
    cluster.wait_online()
    machines.prepare(cluster)
    one.covey("storage", "volume", "create", "default", "data", "--type", "block", "size=2GiB", "--target", one.name)
    machines.init(one, "v1", "--target", one.name, config={"volumes.follow": "true"})
    one.covey("storage", "volume", "attach", "default", "data", "v1")
    one.covey("start", "v1")
    machines.wait_for_agent(one, "v1")
    one.rest.post("/1.0/instances/v1/files?path=/root/writer", WRITER.encode())
    shell(one, "v1", "setsid sh /root/writer >/dev/null 2>&1 </dev/null &")

    boot = machines.boot_id(one, "v1")
    in_snapshot = wait_for_writes(one)
    snapshot_during_command(one)
    one.covey("storage", "volume", "snapshot", "default", "data", "s0")
    after_snapshot = wait_for_writes(one)
    in_backup = check_backups(one, two)
    result = one.covey("storage", "volume", "restore", "default", "data", "s0", check=False)
    assert result.returncode == 1 and "running" in result.stderr, result
    in_move = wait_for_writes(one)
    assert machines.boot_id(one, "v1") == boot

    one.covey("move", "v1", "--target", two.name, "--stateless", seconds=machines.BOOT_SECONDS)
    machines.wait_for_agent(one, "v1")
    assert int(shell(one, "v1", f"head -c 16 {VOLUME}")) == stored(two, "data") >= logged(one, "v1") >= in_move
    assert disks.used_bytes(disks.root_of(two, "v1") / "root.img") < 128 * disks.MIB
    one.covey("stop", "-f", "v1")
    one.covey("storage", "volume", "restore", "default", "data", "s0")
    assert in_snapshot <= stored(two, "data") <= after_snapshot

    one.covey("publish", "imported", "--alias", "published", "--compression", "none")
    machines.launch(one, "v2", image="published")
    assert logged(one, "v2") >= in_backup
    one.covey("stop", "-f", "v2")


main()
