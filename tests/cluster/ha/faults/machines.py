"""Faults of the members that have virtual machines."""
import machines
from faults import Finding, fault
from hidden_files import hidden


@fault("machines")
def machines_lack_resources(cluster):
    member = cluster[2]
    machines.allow_emulation(member)
    for name in ("v1", "v2"):  # Without a system, they never touch their memory.
        cluster[1].rest.post(f"/1.0/instances?target={member.name}", {
            "name": name, "type": "virtual-machine", "source": {"type": "none"},
            "config": machines.BIOS | {"limits.memory": "60%"}})
    with hidden(member, "/usr/bin/qemu-system-x86_64"):
        yield Finding("machines", "install the package qemu-system-x86", member=member)
    yield
    member.covey("start", "v1", "v2")
    yield Finding("machines", "limits.memory", member=member)
    member.covey("stop", "--force", "v2")
    yield
    member.covey("delete", "--force", "v1", "v2")
