"""Dry runs explain where an instance would go. Decisions are kept across moves and evacuations. Affinity and
anti-affinity rules hold."""
import os
import pathlib
from concurrent.futures import ThreadPoolExecutor

import harness
from harness import Cluster, main, needs_covey, refused, test, wait_until

IMAGE = {"type": "image", "alias": "busybox"}


class Fleet:
    """A cluster with members of two failure domains."""

    def __init__(self):
        self.crash = f"{harness.CURRENT.dir}/crash"
        os.environ["COVEY_TEST_CRASH_AT"] = f"@{self.crash}"
        self.cluster = Cluster(3)
        self.cluster.import_image()
        self.rest = self.cluster[2].rest
        for name, domain in (("node1", "east"), ("node2", "east"), ("node3", "west")):
            self.edit(name, failure_domain=domain)

    def edit(self, name, **changes):
        record = self.cluster[1].members()[name]
        fields = ("roles", "failure_domain", "description", "config", "groups")
        self.rest.put(f"/1.0/cluster/members/{name}", {key: record[key] for key in fields} | changes)

    def create(self, name, config=None, query=""):
        answer = self.rest.post(f"/1.0/instances{query}", {"name": name, "source": IMAGE, "config": config or {}})
        return answer if "dry-run" in query else self.location(name)

    def location(self, name):
        return self.rest.get(f"/1.0/instances/{name}")["location"]

    def why(self, name):
        placement = self.rest.get(f"/1.0/instances/{name}/placement")
        return placement, {one["member"]: one["why"] for one in placement["members"]}

    def move(self, name, target):
        self.rest.post(f"/1.0/instances/{name}?target={target}", {"name": name, "migration": True, "live": False})
        return self.location(name)

    def clear(self):
        for name in self.rest.get("/1.0/instances?recursion=1"):
            self.rest.delete(f"/1.0/instances/{name['name']}")


def explained(fleet):
    fleet.edit("node3", config={"scheduler.instance": "manual"})
    plan = fleet.create("c1", query="?dry-run=1")
    whys = sorted(one["why"] for one in plan["members"][:2])
    assert whys == ["chosen", "equally good; it was another member's turn"], plan
    assert fleet.create("c1", query="?target=node1") == "node1"
    plan = fleet.create("c2", query="?dry-run=1")
    assert (plan["member"], plan["reason"], plan["decided_by"]) == ("node2", "new", "rules"), plan
    told = {one["member"]: (one["suitable"], one["why"], one["instances"]) for one in plan["members"]}
    assert told == {"node1": (True, "has more instances", 1), "node2": (True, "chosen", 0),
                    "node3": (False, "scheduler.instance is manual", 0)}, told
    refused(409, "already exists", fleet.create, "c1", query="?dry-run=1")
    refused(404, "not found", fleet.create, "c2", query="?dry-run=1&target=node9")
    assert fleet.rest.get("/1.0/instances") == ["/1.0/instances/c1"], "a dry run creates nothing"
    shown = fleet.cluster[3].covey("launch", "busybox", "c2", "--dry-run").stdout
    assert "c2 would go to node2" in shown and "scheduler.instance is manual" in shown, shown

    placement, reasons = fleet.why("c1")
    assert (placement["decided_by"], placement["member"]) == ("user", "node1"), placement
    assert reasons["node2"] == "the user named another member", reasons
    # The stock client moves to a group; the present member is no candidate.
    fleet.rest.post("/1.0/cluster/groups", {"name": "blue", "members": ["node1", "node2"]})
    fleet.cluster[1].lxc("move", "c1", "--target", "@blue")
    placement, reasons = fleet.why("c1")
    assert (fleet.location("c1"), placement["member"], placement["reason"]) == ("node2", "node2", "relocation")
    assert reasons == {"node1": "had the instance before", "node2": "chosen",
                       "node3": "scheduler.instance is manual"}, reasons
    assert fleet.rest.get("/1.0/instances/c1")["config"]["volatile.cluster.group"] == "blue"
    refused(400, 'Cluster group "nope" doesn\'t exist', fleet.move, "c1", "@nope")
    fleet.rest.post("/1.0/cluster/groups", {"name": "small", "members": ["node2"]})
    refused(400, "No suitable cluster member", fleet.move, "c1", "@small")
    assert fleet.location("c1") == "node2"

    fleet.rest.post("/1.0/cluster/members/node2/state", {"action": "evacuate"})
    placement, reasons = fleet.why("c1")
    assert (placement["member"], placement["reason"]) == ("node1", "evacuation"), placement
    assert reasons["node2"] == "is evacuated", reasons
    shown = fleet.cluster[2].covey("info", "--placement", "c1").stdout
    assert "c1 is on node1 (evacuation, decided by rules" in shown and "is evacuated" in shown, shown
    fleet.rest.post("/1.0/cluster/members/node2/state", {"action": "restore"})
    assert fleet.location("c1") == "node2"
    assert fleet.move("c1", "node1") == "node1"
    assert "volatile.cluster.group" not in fleet.rest.get("/1.0/instances/c1")["config"]
    fleet.edit("node3", config={})
    fleet.clear()


def rules(fleet):
    strict = {"placement.spread": "member", "placement.spread.strict": "true"}
    with ThreadPoolExecutor(4) as pool:  # concurrent placements see each other
        places = list(pool.map(lambda number: fleet.create(f"s{number}", strict), range(3)))
    assert sorted(places) == ["node1", "node2", "node3"], places
    refused(400, "placement.spread.strict", fleet.create, "s3", strict)
    refused(400, "placement.spread.strict", fleet.create, "s3", strict, "?target=node1")
    plan = fleet.create("s3", strict, "?dry-run=1")
    assert plan["member"] == "" and all("is too near" in one["why"] for one in plan["members"]), plan
    fleet.create("o1", strict | {"placement.spread.among": "others"})
    refused(400, "placement.spread.strict", fleet.move, "s0", "node1" if places[0] != "node1" else "node2")
    # Another instance took the place meanwhile. Restoring would break the rule, so the instance stays.
    fleet.rest.delete(f"/1.0/instances/s{places.index('node2')}")
    gone = f"s{places.index('node1')}"
    fleet.rest.post("/1.0/cluster/members/node1/state", {"action": "evacuate"})
    assert fleet.location(gone) == "node2"
    fleet.rest.post("/1.0/cluster/members/node1/state", {"action": "restore", "mode": "skip"})
    assert fleet.create("s4", strict) == "node1"
    fleet.clear()

    # Rules from a profile, and across failure domains. A rule that is not strict is broken if necessary.
    fleet.rest.post("/1.0/profiles", {"name": "web", "config": {"placement.spread": "failure-domain"}})
    for name in ("w1", "w2", "w3"):
        fleet.rest.post("/1.0/instances", {"name": name, "source": IMAGE, "profiles": ["default", "web"]})
    places = [fleet.location(name) for name in ("w1", "w2", "w3")]
    assert "node3" in places[:2] and len(set(places)) == 3, places
    fleet.clear()
    fleet.rest.delete("/1.0/profiles/web")

    together = {"placement.together": "shop"}
    first = fleet.create("t1", together)
    assert [fleet.create(name, together) for name in ("t2", "t3")] == [first, first]
    assert fleet.create("x1") != first
    bound = together | {"placement.together.strict": "true"}
    assert fleet.create("t4", bound) == first
    elsewhere = next(name for name in ("node1", "node2", "node3") if name != first)
    refused(400, "placement.together.strict", fleet.move, "t4", elsewhere)
    fleet.rest.post(f"/1.0/cluster/members/{first}/state", {"action": "evacuate"})
    places = {fleet.location(name) for name in ("t1", "t2", "t3", "t4")}
    assert len(places) == 1 and first not in places, places
    fleet.rest.post(f"/1.0/cluster/members/{first}/state", {"action": "restore"})
    assert {fleet.location(name) for name in ("t1", "t2", "t3", "t4")} == {first}
    for key, value in (("placement.spread", "rack"), ("placement.spread.strict", "maybe"),
                       ("placement.together", "two words"), ("placement.apart", "x")):
        refused(400, key, fleet.create, "bad", {key: value})
    fleet.clear()


def rebalance(fleet):
    """Rebalances one full member. The first leader dies while a running instance is being moved."""
    rest, names = fleet.rest, [f"r{number}" for number in range(6)]
    for name in names:
        fleet.create(name, query="?target=node3")
    for name in names[:3]:
        rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    fleet.create("kept", {"cluster.evacuate": "stop"}, "?target=node3")

    def counts():
        places = [one["location"] for one in rest.get("/1.0/instances?recursion=1")]
        return [places.count(name) for name in ("node1", "node2", "node3")]

    def last_passes():
        logs = (pathlib.Path(member.logfile).read_text(encoding="utf-8") for member in fleet.cluster)
        return sum(log.count(" last=1 ") for log in logs)

    plan, passes = rest.get("/1.0/cluster/rebalance"), last_passes()
    assert [one["from"] for one in plan["moves"]] == ["node3"] * 4, plan
    assert sorted(one["instances_after"] for one in plan["members"]) == [2, 2, 3], plan
    shown = fleet.cluster[1].covey("cluster", "rebalance", "--dry-run").stdout
    assert "node3" in shown and "7 -> 3" in shown, shown
    told = rest.post("/1.0/cluster/rebalance", {"dry-run": True}, wait=False)
    assert len(told["moves"]) == 4, told
    assert counts() == [0, 0, 7]

    stay = 'def instance_placement(request, candidate_members):\n  if request.reason == "rebalance": fail("no")'
    rest.patch("/1.0", {"config": {"instances.placement.scriptlet": stay}})
    refused((400, 409), "planned moves were not made", rest.post, "/1.0/cluster/rebalance", {})
    assert counts() == [0, 0, 7], "the scriptlet has the last word"
    rest.patch("/1.0", {"config": {"instances.placement.scriptlet": ""}})

    fleet.cluster[3].pause()  # holds the rebalance, because every move starts on this member
    operation = rest.post("/1.0/cluster/rebalance", {}, wait=False)["id"]
    refused(400, "being rebalanced already", rest.post, "/1.0/cluster/rebalance", {})
    rest.delete(f"/1.0/operations/{operation}")
    fleet.cluster[3].resume()
    ended = rest.call("GET", f"/1.0/operations/{operation}/wait?timeout=60")
    assert ended["status"] == "Cancelled" and counts()[2] > 3, (ended, counts())

    leader = fleet.cluster.leader()
    with open(fleet.crash, "w", encoding="ascii") as file:
        file.write("transfer:stopped")
    asked = next(one for one in fleet.cluster if one is not leader)
    leader.expected_down = True
    asked.rest.post("/1.0/cluster/rebalance", {}, wait=False)
    wait_until(lambda: not leader.alive(), 60, "the end of the leader")
    leader.start()
    fleet.cluster.wait_online()

    def done():
        running = [one for group in asked.rest.get("/1.0/operations?recursion=1").values() for one in group
                   if one["description"] == "Rebalancing cluster" and one["status_code"] < 200]
        return not running
    wait_until(done, 90, "the rebalance of the next leader")
    asked.covey("cluster", "rebalance")  # requests that failed while the leader was dead
    assert sorted(counts()) == [2, 2, 3] and fleet.location("kept") == "node3", counts()
    states = {one["name"]: one["status"] for one in rest.get("/1.0/instances?recursion=1")}
    assert [states[name] for name in names] == ["Running"] * 3 + ["Stopped"] * 3, states
    ran_away = [name for name in names[:3] if fleet.location(name) != "node3"]
    assert ran_away and last_passes() - passes == len(ran_away), "each was copied while it ran"
    moved = next(name for name in names if fleet.location(name) != "node3")
    placement, reasons = fleet.why(moved)
    assert (placement["reason"], placement["decided_by"]) == ("rebalance", "balance"), placement
    assert reasons[placement["member"]] == "chosen by a rebalance", reasons
    assert "members are balanced" in asked.covey("cluster", "rebalance", "--dry-run").stdout


@test(300, cost="costly")
def placement_explains_itself():
    needs_covey("dry runs and rules between instances")
    fleet = Fleet()
    explained(fleet)
    rules(fleet)
    rebalance(fleet)


main()
