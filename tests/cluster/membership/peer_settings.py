"""Cluster settings of current LXD and Incus versions have their effect through covey's own mechanisms."""
import signal
from typing import Any

import yaml
from background import speed_up
from harness import Cluster, Member, main, needs_covey, refused, test, wait_until

SECONDS = 120
FLAGS = "instances.vm.cpu.x86_64.flags"


def locations(member: Member) -> dict[str, str]:
    return {one["name"]: one["location"] for one in member.rest.get("/1.0/instances?recursion=1")}


def check_group_keys(member: Member) -> None:
    path, rest = "/1.0/cluster/groups/fast", member.rest
    stale = {"If-Match": rest.request("GET", path).headers["ETag"]}
    member.covey("cluster", "group", "set", "fast", f"{FLAGS}=auto", "user.rack=2")
    assert member.covey("cluster", "group", "get", "fast", FLAGS).stdout == "auto\n"
    assert rest.request("PATCH", path, {"description": "late"}, headers=stale).code == 412
    rest.patch(path, {"config": {"user.rack": "", "user.row": "3"}})
    rest.patch(path, {"description": "new"})
    for key, value, text in (("colour", "red", "Invalid cluster group configuration key"),
                             (FLAGS, "aes avx", "separated by commas"),
                             ("instances.vm.cpu.amd64.flags", "aes", "Invalid architecture")):
        refused(400, text, rest.patch, path, {"description": "bad", "config": {"user.bad": "1", key: value}})
    member.covey("cluster", "group", "unset", "fast", "user.tier")
    member.covey("cluster", "group", "rename", "fast", "quick")
    assert rest.get("/1.0/cluster/groups/quick") == {
        "name": "quick", "description": "new", "members": ["node1", "node2"],
        "config": {FLAGS: "auto", "user.row": "3"}}
    for sent, stored in (({"config": {"user.a": "1"}}, {"user.a": "1"}), ({"config": {}}, {}),
                         ({"config": {"user.b": "1"}}, {"user.b": "1"}), ({}, {"user.b": "1"})):
        rest.put("/1.0/cluster/groups/quick", sent)
        assert rest.get("/1.0/cluster/groups/quick")["config"] == stored, sent
    rest.delete("/1.0/cluster/groups/quick")
    rest.post("/1.0/cluster/groups", {"name": "quick"})
    assert rest.get("/1.0/cluster/groups/quick")["config"] == {}


@test(300, cost="long")
def peer_groups_in_preseeds() -> None:
    needs_covey("LXD 5.0 has neither")
    first, second = Cluster(2, formed=False).members
    group = {"name": "fast", "description": "NVMe", "members": ["node1", "node2"], "config": {"user.tier": "1"}}
    groups = {"cluster_groups": [group]}
    bad = first.preseed({"config": {"user.a": "b"}, "cluster_groups": [group | {"name": "a b"}]}, check=False)
    assert "may not contain spaces" in bad.stderr and "user.a" not in first.rest.get("/1.0")["config"], bad
    assert "standalone" in first.preseed(groups).stderr
    first.bootstrap()
    assert "node2 is not added" in first.preseed(groups).stderr
    assert first.rest.get("/1.0/cluster/groups/fast") == group | {"members": ["node1"]}
    second.preseed(second.join_document(first) | {"cluster_groups": [{"name": "fast", "members": ["node2"]}]})
    dump = first.admin("init", "--dump").stdout
    assert yaml.safe_load(dump)["cluster_groups"] == [group], dump
    first.preseed(dump)
    assert first.rest.get("/1.0/cluster/groups/fast") == group
    check_group_keys(second)


def check_placement_group(member: Member) -> None:
    """Without the key, each instance would go to the emptier member."""
    for name in ("filler1", "filler2", "filler3"):
        member.covey("init", "--empty", name, "--target", "node1")
    member.covey("init", "--empty", "web1", "--target", "node2", "-c", "placement.group=web")
    member.covey("init", "--empty", "web2", "-c", "placement.group=web")
    member.covey("init", "--empty", "other", "-c", "placement.group=other")
    assert [locations(member)[name] for name in ("web2", "other")] == ["node1", "node2"], locations(member)
    third = member.covey("init", "--empty", "web3", "-c", "placement.group=web", "-c", "placement.spread.strict=true",
                         check=False)
    assert third.returncode == 1 and "placement.spread.strict" in third.stderr, third


@test(400, cost="long")
def peer_spellings_take_effect() -> None:
    needs_covey("LXD 5.0 has neither key")
    first, second = Cluster(2).members
    check_placement_group(first)
    first.covey("config", "set", "cluster.shutdown_action=evacuate")
    refused(400, "unset that key", first.rest.patch, "/1.0", {"config": {"core.shutdown_action": "shutdown"}})
    first.rest.patch("/1.0", {"config": {"cluster.shutdown_action": "", "core.shutdown_action": "evacuate"}})
    refused(400, "unset that key", first.rest.patch, "/1.0", {"config": {"cluster.shutdown_action": "stop"}})
    wait_until(lambda: second.covey("config", "get", "core.shutdown_action").stdout == "evacuate\n", SECONDS, "the key")
    second.stop(signal.SIGPWR, SECONDS)
    assert set(locations(first).values()) == {"node1"}
    second.start()
    first.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    assert locations(first)["other"] == "node2"


@test(400, cost="long")
def peer_rebalance_schedule() -> None:
    """The instances are stopped, so only their number counts."""
    needs_covey("LXD has no such schedule")
    speed_up(5)
    member = Cluster(2)[1]
    events = member.events("operation")

    def ended() -> list[dict[str, Any]]:
        return [one["metadata"] for one in events.matching(
            lambda event: event["metadata"]["description"] == "Rebalancing cluster"
            and event["metadata"]["status_code"] >= 200)]

    def planned(limited: bool) -> int:
        return len(member.rest.post("/1.0/cluster/rebalance", {"dry-run": True, "limited": limited},
                                    wait=False)["moves"])

    for number in range(6):
        member.covey("init", "--empty", f"c{number}", "--target", "node1")
    assert (planned(limited=False), planned(limited=True)) == (3, 1)
    member.covey("config", "set", "cluster.rebalance.batch=2", "cluster.rebalance.threshold=90")
    assert planned(limited=True) == 1, "after one move, node2 has only 80% fewer instances than node1"
    member.covey("config", "unset", "cluster.rebalance.threshold")
    wait_until(lambda: planned(limited=True) == 2, SECONDS, "the default threshold")
    member.covey("config", "set", "cluster.rebalance.interval=1")
    wait_until(lambda: len(ended()) >= 2, 2 * SECONDS, "two scheduled rebalances")
    member.covey("config", "unset", "cluster.rebalance.interval")
    assert [(one["status"], len(one["metadata"]["instances"])) for one in ended()[:2]] == [
        ("Success", 2), ("Success", 1)], ended()
    places = locations(member)
    assert sorted(places.values()) == ["node1"] * 3 + ["node2"] * 3, places

    for name in (name for name, place in places.items() if place == "node1"):
        member.covey("config", "set", name, "cluster.evacuate=stop")
    for name in (name for name, place in places.items() if place == "node2"):
        member.covey("move", name, "--target", "node1")
    assert (planned(limited=False), planned(limited=True)) == (3, 0), "only those that cool down could move"
    member.covey("config", "set", "cluster.rebalance.cooldown=1S")
    wait_until(lambda: planned(limited=True) == 2, SECONDS, "the end of the cooldown")
    member.covey("profile", "set", "default", "security.protection.start=true")
    assert (planned(limited=False), planned(limited=True)) == (0, 0), "they could not be started after a move"


main()
