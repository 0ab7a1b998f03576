"""An evacuation or a restore handles all instances and then reports the failures, without spreading an outage."""
import json
from typing import Any

from harness import main, test
from host_cluster import HostCluster, HostMember, pid_of

GROUP = {"placement.spread": "member"}


def launch(member: HostMember, name: str, config: dict[str, str], devices: dict[str, Any]) -> None:
    member.rest.post(f"/1.0/instances?target={member.name}", {
        "name": name, "source": {"type": "image", "alias": "busybox"}, "devices": devices,
        "config": {"boot.host_shutdown_timeout": "1", "cluster.evacuate": "migrate"} | config})
    member.covey("start", name)


def named_nic(name: str) -> dict[str, Any]:
    return {"eth0": {"type": "nic", "nictype": "p2p", "name": "eth0", "host_name": f"end-{name}"}}


def block(member: HostMember, names: str) -> None:
    """Takes the interface names of these instances. Placement cannot foresee that their starts then fail."""
    for name in names:
        member.shell("ip", "link", "add", f"end-{name}", "type", "bridge")


def unblock(member: HostMember, names: str) -> None:
    for name in names:
        member.shell("ip", "link", "delete", f"end-{name}")


def where(member: HostMember) -> dict[str, str]:
    return {one["name"]: f"{one['status']} on {one['location']}"
            for one in member.rest.get("/1.0/instances?recursion=1")}


def fail(member: HostMember, action: str, text: str, status: str = "Online") -> dict[str, str]:
    """Returns the reasons by instance."""
    result = member.covey("cluster", action, "node2", "--force", "-f", "json", check=False)
    assert result.returncode == 1 and text in result.stderr, result
    assert member.members()["node2"]["status"] == status
    return {one["name"]: one["why"] for one in json.loads(result.stdout)}


def start_cluster() -> tuple[HostMember, HostMember]:
    cluster = HostCluster(2)
    cluster.import_image()
    return cluster[1], cluster[2]


@test(240, cost="long")
def batches_go_on_after_a_failure() -> None:
    refuge, home = start_cluster()
    block(refuge, "a")
    launch(home, "a", GROUP, named_nic("a"))
    launch(home, "b", GROUP, {})
    launch(home, "c", {}, {})
    launch(home, "d", {"cluster.evacuate": "stop"}, {})
    untouched = [pid_of(home, name) for name in "bd"]
    why = fail(refuge, "evacuate", "2 instances failed")
    assert "the start failed" in why["a"] and '"a" of the same spread group' in why["b"], why
    assert where(refuge) == {"a": "Stopped on node1", "b": "Running on node2", "c": "Running on node1",
                             "d": "Running on node2"}, where(refuge)
    assert [pid_of(home, name) for name in "bd"] == untouched

    unblock(refuge, "a")
    refuge.covey("start", "a")
    refuge.covey("cluster", "evacuate", "node2", "--force")
    block(home, "a")
    assert "the start failed on node2" in fail(refuge, "restore", 'instance "a"')["a"]
    assert where(refuge) == dict.fromkeys("bcd", "Running on node2") | {"a": "Running on node1"}, where(refuge)
    unblock(home, "a")
    refuge.covey("cluster", "restore", "node2", "--force")
    assert where(refuge) == dict.fromkeys("abcd", "Running on node2"), where(refuge)


@test(240, cost="long")
def batches_end_when_nothing_starts() -> None:
    refuge, home = start_cluster()
    block(refuge, "abcd")
    for name in "abcd":
        launch(home, name, {}, named_nic(name))
    pid = pid_of(home, "d")
    fail(refuge, "evacuate", "3 instances in a row did not start")
    assert where(refuge) == dict.fromkeys("abc", "Stopped on node1") | {"d": "Running on node2"}, where(refuge)
    assert pid_of(home, "d") == pid

    unblock(refuge, "abcd")
    refuge.covey("start", *"abc")
    refuge.covey("cluster", "evacuate", "node2", "--force")
    block(home, "abcd")
    pid = pid_of(refuge, "d")
    fail(refuge, "restore", "3 instances in a row did not start", "Evacuated")
    assert where(refuge) == dict.fromkeys("abcd", "Running on node1"), where(refuge)
    assert pid_of(refuge, "d") == pid


main()
