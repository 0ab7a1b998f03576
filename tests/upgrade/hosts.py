"""Members that begin with the preceding release, and can be upgraded to this version. ./run sets both."""
import glob
import os
import shutil
import socket
from unittest import mock

from harness import Cluster, Member, execute, wait_until
from host_cluster import HostMember
from overlay_cluster import OverlayCluster

EARLIER, CURRENT = os.environ["COVEY_EARLIER_PREFIX"], os.environ["COVEY_PREFIX"]
LEASES = {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}
SECONDS = 60


class Host(Member):
    """A member with its own installed tree, which has the earlier version at first."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.tree = f"{self.dir}-tree"
        self.install(EARLIER)

    def install(self, prefix):
        """Replaces the files as a package manager does, so running programs continue."""
        def replace(source, target):
            os.replace(shutil.copy(source, f"{target}.new"), target)
        for directory in ("bin", "libexec"):
            shutil.copytree(f"{prefix}/{directory}", f"{self.tree}/{directory}", copy_function=replace,
                            dirs_exist_ok=True)

    def start(self, *arguments, **options):
        with mock.patch.dict(os.environ, COVEY_PREFIX=self.tree):
            return super().start(*arguments, **options)

    def covey(self, *arguments, **options):
        return self.run([f"{self.tree}/bin/covey", *arguments], **options)

    def admin(self, *arguments, **options):
        return self.covey("admin", *arguments, **options)

    def upgrade(self):
        """Returns when systemd would report the restart as complete."""
        self.install(CURRENT)
        self.stop().start(wait=False)
        self.admin("waitready", "--or-blocked", f"--timeout={SECONDS}")

    def watchdog_look(self):
        """The lines of the watchdog's answer, without the time."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as peer:
            peer.connect(f"{self.dir}/watchdog.socket")
            peer.send(b"look")
            return peer.recv(4096).decode().splitlines()[1:]

    def watchdog_is_installed_one(self):
        """Whether both of its processes run the file that is installed now."""
        path, programs = f"{self.tree}/libexec/covey/covey-watchdog", []
        for link in glob.glob("/proc/[0-9]*/exe"):
            try:
                programs.append(os.readlink(link))
            except OSError:
                pass
        return [one for one in programs if one.startswith(path)] == [path, path]


class Hosts(Cluster):
    def member(self, index, host, core_host):
        return Host(index, host, core_host=core_host)


class OverlayHosts(OverlayCluster):
    class member_class(Host, HostMember):
        pass


def upgrade_all(cluster):
    for member in cluster:
        member.upgrade()
    wait_until_serving(cluster)


def wait_until_serving(cluster):
    for member in cluster:
        member.wait_ready()
    cluster.wait_online(SECONDS)


def launch(member, name, config=None):
    """Returns the PID of its init."""
    member.rest.post(f"/1.0/instances?target={member.name}",
                     {"name": name, "source": {"type": "image", "alias": "busybox"}, "config": config or {}})
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    return member.rest.get(f"/1.0/instances/{name}/state")["pid"]


def write_mark(member, name):
    assert execute(member.rest, name, ["sh", "-c", "echo kept > /root/data; sync"])[0] == 0


def wait_for_mark(member, name):
    wait_until(lambda: execute(member.rest, name, ["cat", "/root/data"])[:2] == (0, b"kept\n"), 2 * SECONDS,
               f"{name} to run on its data")
