"""The hosts of the walk, with a bridge that a boot can lack."""
from data_walk.hosts import Host, Hosts

BRIDGE = "br1"


class DrillHost(Host):
    lacks_bridge = False

    def create_mount_namespace(self):
        """This is a part of each boot, before the daemon starts."""
        super().create_mount_namespace()
        if not self.lacks_bridge:
            self.add_bridge()

    def add_bridge(self):
        self.lacks_bridge = False
        self.shell("ip", "link", "add", BRIDGE, "up", "type", "bridge")


class DrillHosts(Hosts):
    member_class = DrillHost

    def boot(self, member):
        """For a moment, the new interface answers ARP with a random MAC address. The others must not keep that."""
        super().boot(member)
        for other in self:
            other.shell("ip", "neighbour", "flush", "to", member.host)
