"""Members that are not on the segment of a physical network."""
from faults import Finding, fault, run_fix
from lan_cluster import NAME, ROUTER, SWITCH, add_bridge, add_switch, bridge_of, create_lan
from overlay_cluster import Place

URL = f"/1.0/networks/{NAME}"


@fault("lan")
def member_is_not_on_the_lan(cluster):
    """The switch loses the first member's port. That stays known when the third member loses its bridge."""
    first, second, third = cluster
    switch = Place(cluster.switch, ROUTER)
    add_switch(cluster)
    for member in cluster:
        add_bridge(cluster, member)
    create_lan(cluster)
    switch.run("ip", "link", "set", f"lan{first.index}", "nomaster")
    yield Finding("lan", f"{bridge_of(first)} of {first.name}", f"with {second.name}, {third.name}", "switch port",
                  member=first, url=URL)
    problems = second.rest.get("/1.0/cluster/problems")
    assert [one["location"] for one in problems if one["check"] == "lan"] == [first.name], problems
    third.shell("sh", "-ec", f"ip link del eth1; ip link del {bridge_of(third)}")
    missing, _ = yield (Finding("lan", f"{bridge_of(third)} does not exist", "bridge-config", member=third, url=URL),
                        Finding("lan", f"{bridge_of(first)} of {first.name}", member=first, url=URL))
    add_bridge(cluster, third, "other0")
    run_fix(first, missing, ends="lan", **{"parent=BRIDGE": "parent=other0"})
    switch.run("ip", "link", "set", f"lan{first.index}", "master", SWITCH)
    yield
    first.rest.delete(URL)
    for member, bridge in (first, bridge_of(first)), (second, bridge_of(second)), (third, "other0"):
        ports = member.shell("ip", "-brief", "link", "show", "master", bridge)
        assert len(ports.splitlines()) == 1, ports
        member.shell("sh", "-ec", f"ip link del eth1; ip link del {bridge}")
    switch.run("ip", "link", "del", SWITCH)
