"""Machines whose hardware is unusual, or changes between starts."""
import os
import pathlib

import boot_media
import machines
from harness import Cluster, main, test, wait_until


def empty_machine():
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    boot_media.init_empty(member, "v1")
    return member


@test(120)
def machine_keeps_tpm_state_without_the_device():
    member = empty_machine()
    state = pathlib.Path(member.dir, "storage-pools/default/containers/v1/rootfs/tpm.chip/tpm2-00.permall")
    member.covey("profile", "device", "add", "default", "chip", "tpm")
    member.covey("start", "v1")
    wait_until(state.exists, 60, "the state of the TPM")
    member.covey("stop", "v1", "--force")
    content = state.read_bytes()
    member.covey("profile", "device", "remove", "default", "chip")
    member.covey("start", "v1")
    member.covey("config", "device", "add", "v1", "eth9", "nic", "nictype=p2p")
    assert state.read_bytes() == content
    member.covey("stop", "v1", "--force")
    member.covey("config", "set", "v1", "security.protection.state=false")
    member.covey("start", "v1")
    assert not state.exists()


@test(120)
def machine_with_host_file_and_path_can_move():
    member = empty_machine()
    source = pathlib.Path(f"{member.dir}.disk")
    source.write_bytes(bytes(4096))
    member.covey("start", "v1")
    member.covey("config", "device", "add", "v1", "data", "disk", f"source={source}", "path=/data", "readonly=true")
    assert "Live migration" not in member.covey("info", "v1").stdout
    member.covey("stop", "v1", "--force")
    source.unlink()
    source.mkdir()
    member.covey("start", "v1")
    assert "is a shared directory" in member.covey("info", "v1").stdout


@test(600, cost="long", needs="machine")
def machine_gets_a_new_config_server():
    """A stateful snapshot unplugs the share. The machine lacks its balloon, which shares a PCI slot with the agent."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    machines.launch(member, "v1", config={"raw.qemu.conf": '[device "qemu_balloon"]'})
    lock, = pathlib.Path(member.dir).glob("*/v1/config-*.lock")
    with open(lock, "rb") as first:
        member.covey("snapshot", "v1", "--stateful")
        member.stop()
        wait_until(lambda: lock.exists() and os.fstat(first.fileno()).st_nlink == 0, 60, "another virtiofsd")
    member.start()
    machines.shell(member, "v1", "rm /run/lxd_agent/*; killall lxd-agent", check=False)
    wait_until(lambda: "lxd-agent" in machines.shell(member, "v1", "ls /run/lxd_agent", check=False), 120,
               "an agent that was loaded again", every=0.5)


main()
