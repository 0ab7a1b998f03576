"""Machines keep a CPU that all members have, and continue from saved state."""
import guest_checker
import machines
from harness import Cluster, main, test, wait_until


def has_config_share(member):
    return "0x001a" in machines.shell(member, "v1", "cat /sys/bus/virtio/devices/*/device")


def agent_returns_without_9p(one):
    """The guest's kernel can load the agent only over virtiofs, which QEMU cannot save."""
    wait_until(lambda: not has_config_share(one), 60, "the removal of the config share")
    one.covey("exec", "v1", "--", "sh", "-c", "rm /run/lxd_agent/*; killall lxd-agent", stdin="", check=False)
    wait_until(lambda: one.covey("exec", "v1", "--", "test", "-e", "/run/lxd_agent/lxd-agent", stdin="",
                                 check=False).returncode == 0, 120, "an agent that was loaded again", every=0.5)
    wait_until(lambda: not has_config_share(one), 60, "the second removal of the config share")


@test(900)
def machine_saved_state():
    cluster = Cluster(2)
    one, two = cluster[1], cluster[2]
    machines.prepare(cluster)
    two.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "aes"}})
    machines.launch(one, "v1", "--target", one.name)
    agent_returns_without_9p(one)
    guest_checker.install(one, "v1")
    guest_checker.start(one, "v1")
    guest_checker.verify_all_memory(one, "v1")


main()
