"""Machines keep a CPU that all members have, and continue from saved state."""
import glob
import pathlib
import signal
import tarfile

import crashes
import guest_checker
import machines
from harness import Cluster, main, refused, test, wait_until

MIB = 1 << 20


def instance(member, name="v1"):
    return member.rest.get(f"/1.0/instances/{name}")


def state_files(member, name="v1"):
    return glob.glob(f"{member.dir}/storage-pools/default/containers/{name}/rootfs/qemu.state*")


def snapshot_state_files(member, name):
    """`name` is INSTANCE/SNAPSHOT."""
    return glob.glob(f"{member.dir}/snapshots/{name}/rootfs/qemu.state*")


def disk_used(member):
    return member.rest.get("/1.0/projects/default/state")["resources"]["disk"]["Usage"]


def has_config_share(member):
    return "0x001a" in machines.shell(member, "v1", "cat /sys/bus/virtio/devices/*/device")


def continues(member, boot):
    guest_checker.verify(member, "v1")
    assert machines.boot_id(member, "v1") == boot
    assert not instance(member)["stateful"]


def fails(member, text, *command):
    result = member.covey(*command, check=False)
    assert result.returncode == 1 and text in result.stderr, result


def saves_without_agent(one):
    """A frozen guest cannot release the config share, and must get it back to load its agent."""
    one.covey("start", "v1")
    one.covey("pause", "v1")
    one.covey("stop", "v1", "--stateful")
    one.covey("start", "v1")
    machines.wait_for_agent(one, "v1")


def members_agree_on_a_cpu(one):
    config = instance(one)["config"]
    assert config["volatile.vm.definition"].startswith("pc-q35-") and "sse4.2" in config["volatile.vm.cpu"], config
    flags = machines.shell(one, "v1", "grep -m1 ^flags /proc/cpuinfo").split()
    assert "sse4_2" in flags and "aes" not in flags, flags


def agent_returns_without_9p(one):
    """The guest's kernel can load the agent only over virtiofs, which QEMU cannot save."""
    assert not has_config_share(one)  # since the stateful stop
    one.covey("exec", "v1", "--", "sh", "-c", "rm /run/lxd_agent/*; killall lxd-agent", stdin="", check=False)
    wait_until(lambda: one.covey("exec", "v1", "--", "test", "-e", "/run/lxd_agent/lxd-agent", stdin="",
                                 check=False).returncode == 0, 120, "an agent that was loaded again", every=0.5)
    assert has_config_share(one)


def refuses_clearly(one):
    one.rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}, "devices": {
        "root": {"type": "disk", "path": "/", "pool": "default", "size": "1MiB"}}})
    fails(one, "only virtual machines can save their state", "snapshot", "c1", "--stateful")
    refused(400, "no existing state", one.rest.put, "/1.0/instances/c1/state", {"action": "start", "stateful": True})
    one.covey("delete", "c1")
    refused(400, "start and stop", one.rest.put, "/1.0/instances/v1/state", {"action": "restart", "stateful": True})
    one.covey("config", "set", "v1", "migration.stateful=false")
    fails(one, "migration.stateful is false", "stop", "v1", "--stateful")
    one.covey("config", "unset", "v1", "migration.stateful")
    assert "Live migration" not in one.covey("info", "v1").stdout
    machines.init(one, "v2", "-d", "root,size=256MiB")
    one.covey("config", "device", "add", "v2", "www", "disk", "source=/usr/share", "path=/mnt")
    assert 'Live migration: not possible, because device "www" is a shared directory' in one.covey("info", "v2").stdout
    one.covey("delete", "v2")


def stops_within_quota(one, boot):
    one.covey("project", "set", "default", "limits.disk=500MiB")
    fails(one, "limits.disk", "stop", "v1", "--stateful")
    fails(one, "limits.disk", "snapshot", "v1", "--stateful")
    one.covey("project", "set", "default", "limits.disk=1GiB")
    one.lxc("stop", "v1", "--stateful")
    assert instance(one)["stateful"] and instance(one)["status"] == "Stopped"
    assert disk_used(one) == 512 * MIB and state_files(one)
    one.covey("config", "set", "v1", "limits.memory=384MiB")
    fails(one, "--stateless", "start", "v1")
    one.covey("start", "--all", check=False)
    assert instance(one)["stateful"] and state_files(one)
    one.covey("config", "set", "v1", "limits.memory=256MiB")
    one.lxc("start", "v1")
    continues(one, boot)
    assert disk_used(one) == 256 * MIB and not state_files(one)


def snapshots_hold_memory(one, boot):
    machines.shell(one, "v1", "echo before | tee /run/note >/note")  # /note is only in the guest's cache
    one.covey("snapshot", "v1", "warm", "--stateful")
    assert one.rest.get("/1.0/instances/v1/snapshots/warm")["stateful"]
    assert disk_used(one) == 512 * MIB and not state_files(one)
    continues(one, boot)
    machines.shell(one, "v1", "echo after | tee /run/note >/note; sync")
    one.covey("stop", "v1", "--force")
    one.covey("restore", "v1", "warm", "--stateful")
    continues(one, boot)
    assert machines.shell(one, "v1", "cat /run/note /note") == "before\nbefore"
    one.covey("project", "unset", "default", "limits.disk")
    one.covey("copy", "v1", "v2", "--target", one.name)
    assert not one.rest.get("/1.0/instances/v2/snapshots/warm")["stateful"]
    assert snapshot_state_files(one, "v1/warm") and not snapshot_state_files(one, "v2/warm")
    fails(one, "is not stateful", "restore", "v2", "warm", "--stateful")
    one.covey("delete", "v2")


def survives_crashes(one, boot):
    """The next daemon lets a machine continue whose state was being saved."""
    crashes.crash_during(one, "state:written", one.rest.put, "/1.0/instances/v1/state",
                         {"action": "stop", "stateful": True})
    one.start()
    wait_until(lambda: instance(one)["stateful"], 120, "the end of the resumed stop")
    crashes.crash_during(one, "state:loaded", one.rest.put, "/1.0/instances/v1/state",
                         {"action": "start", "stateful": True})
    one.start()
    continues(one, boot)


def survives_maintenance(one, boot):
    one.covey("config", "set", "v1", "cluster.evacuate=stateful-stop", "boot.host_shutdown_action=stateful-stop")
    one.covey("cluster", "evacuate", one.name, "--force", check=False)
    assert instance(one)["stateful"] and instance(one)["location"] == one.name
    one.covey("cluster", "restore", one.name, "--force")
    continues(one, boot)
    one.stop(signal.SIGPWR, 120)
    assert state_files(one)
    one.start()
    continues(one, boot)


def state_is_not_copied(one):
    """v1 has saved state."""
    backup = f"{one.dir}.tar"
    one.covey("export", "v1", backup, "--compression", "none")
    with tarfile.open(backup) as archive:
        assert not [name for name in archive.getnames() if "qemu.state" in name]
    one.lxc("copy", "v1", "v2", "--target", one.name)
    assert not instance(one, "v2")["stateful"] and "volatile.vm.run" not in instance(one, "v2")["config"]
    assert state_files(one) and not state_files(one, "v2")
    one.lxc("copy", "v1", "v2", "--refresh")
    assert not state_files(one, "v2")
    one.covey("delete", "v2")
    one.covey("project", "create", "small", "-c", "features.profiles=false", "-c", "limits.disk=300MiB")
    fails(one, "limits.disk", "move", "v1", "--target-project", "small")


def state_moves(one, two, boot):
    one.covey("delete", "v1/warm")
    one.covey("stop", "v1", "--stateful")
    state_is_not_copied(one)
    one.covey("move", "v1", "--target", two.name)
    two.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "aes,avx2"}})
    fails(one, "its CPU lacks flags that the machine uses: avx2", "start", "v1")
    two.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "aes"}})
    one.covey("start", "v1")
    continues(one, boot)
    guest_checker.verify_all_memory(one, "v1")


def state_is_discarded(one, two):
    """A plain snapshot, a stateless start and a plain restore keep no state. Only a boot shows the boot loader."""
    def boots(*flags):
        one.rest.delete("/1.0/instances/v1/console")
        one.covey("start", "v1", *flags)
        machines.wait_for_console(one, "v1", "SYSLINUX")
        assert not state_files(two)
    one.covey("snapshot", "v1", "warm", "--stateful")
    one.covey("stop", "v1", "--stateful")
    one.covey("snapshot", "v1", "cold")
    assert state_files(two) and snapshot_state_files(two, "v1/warm") and not snapshot_state_files(two, "v1/cold")
    boots("--stateless")
    one.covey("stop", "v1", "--force")
    one.covey("restore", "v1", "warm")
    assert not state_files(two) and snapshot_state_files(two, "v1/warm")
    one.covey("delete", "v1/warm")
    boots()
    assert disk_used(one) == 256 * MIB


def state_needs_its_volumes(one, two):
    """Machines without a system are enough. The test writes to the disk in place of another machine."""
    volume, where = ("storage", "volume"), ("--target", one.name)
    one.covey("init", "--empty", "v3", "--vm", *where, "-d", "root,size=16MiB", "-c", "limits.memory=128MiB",
              "-c", "security.csm=true", "-c", "security.secureboot=false", stdin="")
    for name in ("data", "other"):
        one.covey(*volume, "create", "default", name, "--type", "block", "size=8MiB", *where)
    one.covey(*volume, "snapshot", "default", "data", "empty")
    one.covey("config", "device", "add", "v3", "data", "disk", "pool=default", "source=data")

    def start_and_save():
        one.covey("start", "v3")
        one.covey("pause", "v3")  # a running guest would get 20 s to release the config share
        one.covey("stop", "v3", "--stateful")
    start_and_save()
    for command in (("restore", "default", "data", "empty"), ("set", "default", "data", "size=16MiB"),
                    ("copy", "default/other", "default/data", "--refresh", "--replace", *where,
                     "--destination-target", one.name)):
        fails(one, 'saved state of instance "v3"', *volume, *command)
    one.covey("config", "device", "set", "v3", "data", "source=other")
    fails(one, 'volume of device "data" was changed or replaced', "start", "v3")
    one.covey("config", "device", "set", "v3", "data", "source=data")
    one.covey("move", "v3", "--target", two.name)
    start_and_save()
    with open(f"{two.dir}/storage-pools/default/custom/default_data/root.img", "r+b") as disk:
        disk.write(b"changed")
    fails(one, 'volume of device "data" was changed or replaced', "start", "v3")
    one.covey("delete", "v3")
    one.covey(*volume, "restore", "default", "data", "empty")


@test(300, cost="costly")
def saved_state_needs_the_disks_of_the_host():
    one = Cluster(1)[1]
    machines.allow_emulation(one)
    one.covey("init", "--empty", "v1", "--vm", "-d", "root,size=16MiB", "-c", "limits.memory=128MiB",
              "-c", "security.csm=true", "-c", "security.secureboot=false", stdin="")
    disks = {name: pathlib.Path(one.test.dir, name) for name in ("data", "fixed")}
    for name, path in disks.items():
        path.write_bytes(bytes(MIB))
        one.covey("config", "device", "add", "v1", name, "disk", f"source={path}", f"readonly={name == 'fixed'}")

    def start_and_save():
        one.covey("start", "v1")
        one.covey("pause", "v1")
        one.covey("stop", "v1", "--stateful")
    start_and_save()
    disks["fixed"].write_bytes(b"x" * MIB)
    fails(one, 'source of device "fixed" was changed', "start", "v1")
    disks["fixed"].write_bytes(bytes(MIB))
    start_and_save()
    disks["data"].write_bytes(b"x" * MIB)
    fails(one, 'source of device "data" was changed', "start", "v1")
    one.covey("start", "v1", "--stateless")
    one.covey("stop", "v1", "--force")


@test(900, cost="costly")
def machine_saved_state():
    cluster = Cluster(2, formed=False)
    one, two = crashes.allow_crashes(cluster[1]), cluster[2]
    one.restart()
    cluster.form()
    machines.prepare(cluster)
    two.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "aes"}})
    machines.init(one, "v1", "--target", one.name, "-d", "root,size=256MiB")
    saves_without_agent(one)
    members_agree_on_a_cpu(one)
    guest_checker.install(one, "v1")
    guest_checker.start(one, "v1")
    boot = machines.boot_id(one, "v1")
    refuses_clearly(one)
    stops_within_quota(one, boot)
    agent_returns_without_9p(one)
    snapshots_hold_memory(one, boot)
    survives_crashes(one, boot)
    survives_maintenance(one, boot)
    state_moves(one, two, boot)
    state_is_discarded(one, two)
    one.covey("delete", "v1", "--force")
    state_needs_its_volumes(one, two)


main()
