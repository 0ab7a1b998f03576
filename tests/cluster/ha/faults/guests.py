"""A virtual machine whose agent cannot set up the guest."""
import os

import machines
from faults import Finding, fault


@fault("guest")
def share_cannot_be_mounted(cluster):
    member = cluster[2]
    source = f"{member.dir}.guest-share"
    os.mkdir(source)
    machines.allow_emulation(member)
    image = machines.import_image(member, alias="guest-fault")
    machines.init(member, "v1", "--target", member.name, image=image)
    member.covey("config", "device", "add", "v1", "data", "disk", f"source={source}", "path=/etc/inittab/data")
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")
    yield Finding("guest", "v1", "device data", "/etc/inittab", member=member, url="/1.0/instances/v1")
    member.covey("config", "device", "set", "v1", "data", "path=/data")
    yield
    member.covey("delete", "v1", "--force")
    member.covey("image", "delete", image)
    member.covey("config", "unset", "vm.emulation", "--target", member.name)
