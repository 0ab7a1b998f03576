"""Clusters whose members each have a network namespace and their own /sys, so that containers can be attached."""
import json
import os
import subprocess

import crashes
import worlds
from harness import execute, needs_covey, on_host
from namespaces import NetworkCluster, NetworkMember

LEASE = "udhcpc -i eth0 -n -q -f -s /usr/share/udhcpc/default.script"

# /sys shows the interfaces of the namespace that mounted it, so each member mounts its own and keeps the cgroups below
# it. Mounts of other tests are removed, because leftovers.py attributes a process to the test whose mounts it sees.
ENTER = ("set -e; mkdir -p $0; mount --rbind /sys/fs/cgroup $0; mount -t sysfs sysfs /sys; "
         "mount --rbind $0 /sys/fs/cgroup; umount -l $0; "
         "grep coveytest- /proc/self/mountinfo | grep -v $COVEY_TEST_ID | "
         "while read -r a b c d point rest; do umount -l $point 2>/dev/null || :; done; exec \"$@\"")


class HostMember(NetworkMember):
    """A member that sees only the interfaces of its own network namespace."""

    def __init__(self, index, host, core_host, namespace):
        super().__init__(index, host, core_host, namespace)
        self.inside = self.launcher
        self.launcher = (*self.launcher, "unshare", "-m", "--propagation", "private", "sh", "-c", ENTER,
                         f"{self.test.dir}/cgroups")

    def environment(self):
        return super().environment() | crashes.crash_environment(self)

    def crash_at(self, point):
        crashes.crash_at(self, point)

    def revive(self):
        crashes.wait_for_crash(self)
        return self.start()

    def shell(self, *command):
        command = [*self.inside, *worlds.CURRENT.host_command(command)]
        return worlds.CURRENT.host_text(subprocess.run(command, check=True, capture_output=True, text=True).stdout)

    def interfaces(self):
        return {one["ifname"] for one in json.loads(self.shell("ip", "-j", "link"))}

    def addresses(self, name):
        links = json.loads(self.shell("ip", "-j", "addr", "show", "dev", name))
        return [f"{one['local']}/{one['prefixlen']}" for one in links[0]["addr_info"] if one["scope"] == "global"]

    def tables(self):
        return self.shell("nft", "list", "tables")

    def dns(self, network):
        """Pid of the running DHCP server of a network, None without."""
        directory = on_host(f"{self.dir}/networks/{network}")
        for pid in os.listdir("/proc"):
            try:
                with open(f"/proc/{pid}/cmdline", "rb") as file:
                    if f"--pid-file={directory}/dnsmasq.pid\0".encode() in file.read():
                        return int(pid)
            except OSError:
                pass
        return None


class HostCluster(NetworkCluster):
    member_class = HostMember

    def network(self, count):
        needs_covey("members run in namespaces that are made for coveyd")
        return super().network(count)


def run_inside(member, name, command, good=True):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert (code == 0) == good, (command, code, out, err)
    return out.decode()


def pid_of(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")["pid"]
