"""A virtual machine keeps its data through an evacuation, the loss of the database and the loss of its member."""
import json
import os
import re
import shlex
import tarfile
import tempfile

import machines
from background import speed_up, wait_for_background
from harness import main, test, wait_until
from namespaces import NetworkCluster

SECONDS = 120


def place(member):
    """Where v1 runs, or None."""
    found = member.rest.get("/1.0/instances/v1")
    return found["location"] if found["status"] == "Running" else None


def read_data(member):
    machines.wait_for_agent(member, "v1")
    return machines.shell(member, "v1", "cat /data")


def is_alive(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


def recover_from_its_volume(asked, holder):
    """The rows are lost while the guest runs."""
    boot = machines.boot_id(asked, "v1")
    wait_for_background(asked)
    with open(f"{holder.dir}/storage-pools/default/containers/v1/backup.yaml", encoding="utf-8") as file:
        assert json.load(file)["container"]["type"] == "virtual-machine"
    asked.admin("sql", "global", "DELETE FROM instances")
    assert 'Virtual machine "v1" on pool "default"' in asked.admin("recover", stdin="yes\nyes\n").stdout
    assert asked.rest.get("/1.0/instances/v1")["type"] == "virtual-machine"
    wait_until(lambda: place(asked) == holder.name, SECONDS, "v1 is known to run")
    assert machines.boot_id(asked, "v1") == boot


def forecast_counts_memory(asked, holder, survivor):
    def forecast():
        return asked.covey("cluster", "what-if", holder.name, check=False).stdout
    asked.rest.post(f"/1.0/instances?target={survivor.name}", {  # Without a system, it never touches its memory.
        "name": "large", "type": "virtual-machine", "source": {"type": "none"},
        "config": machines.BIOS | {"limits.memory": "100%"}})
    asked.covey("start", "large")
    wait_until(lambda: "No surviving member" in forecast(), SECONDS, "a forecast without a failover", every=1)
    asked.covey("delete", "--force", "large")
    assert f"from its replica on {survivor.name}" in forecast(), forecast()


def has_text(archive, image, text):
    with tarfile.open(archive, "r|*") as files:
        disk = next(files.extractfile(one) for one in files if one.name == image)
        return any(text in chunk for chunk in iter(lambda: disk.read(4 << 20), b""))


def follow_lost_advice(member, holder):
    """Runs the advised commands as they are printed, with the local files in a temporary directory."""
    def advice():
        return [one["fix"] for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "failover"]
    fix, = wait_until(advice, SECONDS, "the report of the failover")
    with tempfile.TemporaryDirectory() as here:
        def fill(word):
            return f"{here}/{word}" if word == "." or word.endswith(".tar.gz") else word.replace("PATH", "data")
        for command in re.findall(r'"covey ([^"]+)"', fix):
            words = shlex.split(command)
            if words[0] == "start":
                member.covey("cluster", "restore", holder.name, "--force", "--action=skip")
            if words[:2] == ["file", "pull"]:
                machines.wait_for_agent(member, "v1-lost")
            member.covey(*map(fill, words), seconds=300)
        with open(f"{here}/data", encoding="utf-8") as file:
            assert file.read() == "lost\n", fix
        assert has_text(f"{here}/v1-lost.tar.gz", "backup/virtual-machine.img", b"only on the root"), fix
        assert has_text(f"{here}/drive-lost.tar.gz", "backup/volume.img", b"only on the drive"), fix
    assert member.rest.get("/1.0/instances") == ["/1.0/instances/v1"]


@test(900, cost="long", needs="machine")
def machine_fails_over():
    speed_up()
    cluster = NetworkCluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    machines.prepare(cluster)
    leader = cluster.leader()
    first, second = (one for one in cluster if one is not leader)
    machines.launch(leader, "v1", "--target", first.name, "-d", "root,size=256MiB")
    leader.covey("config", "device", "add", "v1", "seed", "disk", "source=cloud-init:config")

    # The evacuation shuts the guest down cleanly, so data that was not flushed arrives too.
    machines.shell(leader, "v1", "echo moved >/data")
    leader.covey("cluster", "set", leader.name, "scheduler.instance=manual")
    leader.covey("cluster", "evacuate", first.name, "--force", seconds=300)
    assert place(leader) == second.name and read_data(leader) == "moved"
    leader.covey("cluster", "restore", first.name, "--force", "--action=skip")
    recover_from_its_volume(leader, second)

    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    leader.covey("storage", "volume", "create", "default", "drive", "--type=block", "size=8MiB",
                 "--target", second.name)
    leader.covey("config", "device", "add", "v1", "drive", "disk", "pool=default", "source=drive")
    leader.covey("config", "set", "v1", "replica.members=1", "replica.schedule=0 0 1 1 *")
    wait_until(lambda: leader.rest.get("/1.0/instances/v1/replicas"), SECONDS, "the first replica")
    machines.shell(leader, "v1", "echo replicated >/data; sync")
    leader.covey("replica", "update", "v1", seconds=300)
    machines.shell(leader, "v1", "echo lost >/data; echo only on the root >/note; test -b /dev/sdb && "
                                 "echo only on the drive >/dev/sdb && sync")
    leader.covey("replica", "verify", "v1", seconds=300)
    forecast_counts_memory(leader, second, first)

    # Both sides of the partition are alive, and the watchdog kills QEMU before the replica starts.
    qemu = leader.rest.get("/1.0/instances/v1/state")["pid"]
    assert is_alive(qemu)
    cluster.cut(second)
    wait_until(lambda: leader.rest.get("/1.0/instances/v1")["location"] == first.name, SECONDS, "the failover")
    assert not is_alive(qemu), "the machine could run twice"
    wait_until(lambda: place(leader) == first.name, SECONDS, "the start of the replica")
    assert read_data(leader) == "replicated"
    disk = os.stat(f"{first.dir}/storage-pools/default/containers/v1/rootfs/root.img")
    assert disk.st_size == 256 << 20 and disk.st_blocks * 512 < disk.st_size // 2, disk

    cluster.heal()
    wait_until(lambda: leader.rest.get("/1.0/instances/v1-lost")["status"] == "Stopped", SECONDS, "the former copy")
    assert leader.rest.get("/1.0/instances/v1-lost")["type"] == "virtual-machine"
    follow_lost_advice(leader, second)
    leader.covey("delete", "--force", "v1")


main()
