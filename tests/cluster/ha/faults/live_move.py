"""A virtual machine that is paused because the outcome of its live move cannot reach it."""
import machines
from crashes import waiting_at
from faults import SECONDS, Finding, fault
from harness import wait_until

URL = "/1.0/instances/v1"


@fault("live-move")
def outcome_is_not_delivered(cluster):
    leader = cluster.leader()
    source, target = (one for one in cluster if one is not leader)
    machines.allow_emulation(source, target)
    leader.rest.post(f"/1.0/instances?target={source.name}", {  # It needs no system.
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"}, "config": machines.BIOS | machines.SMALL})
    leader.covey("start", "v1")
    with waiting_at(leader, "live:switched",
                    lambda: leader.rest.post(f"{URL}?target={target.name}", {"migration": True}, wait=False)):
        yield Finding("live-move", "v1", "paused here", member=source, url=URL)
        target.kill()
    yield Finding("live-move", "v1", "has not reached its member", member=target, url=URL)
    target.start()
    wait_until(lambda: leader.rest.get(URL)["status"] == "Running", SECONDS, "the machine to continue")
    yield
    leader.covey("delete", "v1", "--force")
    for member in (source, target):
        leader.covey("config", "unset", "vm.emulation", "--target", member.name)
