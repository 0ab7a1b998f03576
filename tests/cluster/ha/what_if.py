"""The forecast for the loss of members agrees with what the cluster then does."""
import json
import time

import leftovers
from harness import Cluster, certificate_body, client_certificate, main, refused, test, wait_until
from moving import create_pool
from namespaces import NetworkCluster

PATH = "/1.0/cluster/what-if"


def forecast(member, query):
    answer = member.rest.get(f"{PATH}?{query}")
    return answer, {one["name"]: one for one in answer["instances"]}


def create(member, name, replicas):
    config = {"replica.members": str(replicas), "replica.schedule": "0 0 1 1 *"}
    member.rest.post(f"/1.0/instances?target={member.name}",
                     {"name": name, "source": {"type": "image", "alias": "busybox"}, "config": config})
    wait_until(lambda: len(member.rest.get(f"/1.0/instances/{name}/replicas")) == replicas, 60, f"replicas of {name}")


def check_refusals(member):
    refused(400, "at least one cluster member", member.rest.get, PATH)
    refused(404, '"nobody" not found', member.rest.get, f"{PATH}?members=node1,nobody")
    refused(404, 'failure domain "nowhere"', member.rest.get, f"{PATH}?failure-domain=nowhere")
    cert = client_certificate()
    member.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(cert),
                                           "restricted": True, "projects": ["default"]})
    answer = member.run(["curl", "-sk", "--noproxy", "*", "--cert", f"{cert}.crt", "--key", f"{cert}.key",
                         f"https://{member.address}{PATH}?members=node1"]).stdout
    assert json.loads(answer)["error_code"] == 403, answer


@test(240, cost="long")
def what_if_agrees_with_a_failure():
    cluster = NetworkCluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
    cluster.import_image()
    leader = cluster.leader()
    victim, other = [one for one in cluster if one is not leader]
    check_refusals(leader)
    began = time.time()
    for name, replicas in (("both", 2), ("local", 0), ("single", 1)):
        create(victim, name, replicas)
    victim.rest.put("/1.0/instances/both/state", {"action": "start"})
    query = f"members={victim.name}"

    answer, fates = forecast(other, query)
    assert [answer["voters"], answer["voters_left"], answer["quorum"]] == [3, 2, True], answer
    assert list(fates) == ["both", "local", "single"] and not any(one["fails_over"] for one in fates.values()), fates
    assert "cluster.healing_threshold" in fates["both"]["reason"], fates
    assert "local storage" in fates["local"]["reason"], fates
    assert forecast(other, f"members={other.name}")[1] == {}

    leader.rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    wait_until(lambda: forecast(other, query)[1]["both"]["data_loss_seconds"] > 0, 90, "a failover in the forecast")

    # Without a quorum, the replicated instance that runs on the survivor would stop.
    for member in (leader, other):
        leader.rest.patch(f"/1.0/cluster/members/{member.name}", {"failure_domain": "rack1"})
    answer, fates = forecast(victim, "failure-domain=rack1")
    assert [answer["voters_left"], answer["quorum"], list(fates)] == [1, False, ["both"]], answer
    assert "would stop it" in fates["both"]["reason"], fates
    assert json.loads(other.covey("cluster", "what-if", "--failure-domain", "rack1", "-f", "json").stdout) == answer
    printed = other.covey("cluster", "what-if", victim.name, other.name).stdout
    assert "would lose its quorum: 1 of 3 voters" in printed and "single" in printed, printed
    assert "0 would fail over and " in printed, printed
    outcomes = other.covey("cluster", "what-if", victim.name, "-c", "no", "-f", "csv").stdout
    assert outcomes.startswith("both,FAILS OVER\nlocal,STAYS DOWN\n"), outcomes

    # The instance with two replicas goes to the member with fewer instances.
    leader.rest.post(f"/1.0/instances?target={leader.name}", {"name": "filler", "source": {"type": "none"}})
    answer, fates = forecast(other, query)
    assert [one["fails_over"] for one in fates.values()] == [True, False, True], fates
    assert fates["both"]["target"] == other.name and fates["local"]["target"] == "", fates
    assert fates["both"]["data_loss_seconds"] <= time.time() - began, fates
    leftovers.power_off(victim)
    expected = {name: one["target"] or victim.name for name, one in fates.items()}

    def locations():
        listed = leader.rest.get("/1.0/instances?recursion=1")
        return {one["name"]: one["location"] for one in listed if one["name"] in fates}
    wait_until(lambda: locations() == expected, 90, f"the instances on {expected}")

    # A member that is already offline counts as lost.
    answer, fates = forecast(leader, f"members={other.name}")
    assert [answer["voters_left"], answer["quorum"]] == [1, False], answer
    assert not any(one["fails_over"] for one in fates.values()), fates


@test(180)
def what_if_on_shared_storage():
    """The forecast reads only the database, so a pool is relabeled as Ceph. storage/ceph.py uses a real one."""
    cluster = Cluster(3, config={"cluster.healing_threshold": "600"})
    first = cluster[1]
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
    proxy = {"type": "proxy", "listen": "tcp:127.0.0.1:8080", "connect": "tcp:127.0.0.1:80"}
    instances = {"a": {}, "b": {}, "pinned": {"config": {"cluster.evacuate": "stop"}},
                 "proxied": {"devices": {"http": proxy}}}
    create_pool(cluster, "local", "dir")
    first.rest.post("/1.0/storage-pools/local/volumes/custom?target=node3", {"name": "data"})
    instances["with-volume"] = {"config": {"cluster.evacuate": "migrate"},
                                "devices": {"data": {"type": "disk", "pool": "local", "source": "data", "path": "/d"}}}
    for name, fields in instances.items():
        first.rest.post("/1.0/instances?target=node3", {"name": name, "source": {"type": "none"}, **fields})
    first.admin("sql", "global", "UPDATE storage_pools SET driver = 'ceph' WHERE name = 'default'")

    wait_until(lambda: forecast(first, "members=node3")[1]["a"]["fails_over"], 90, "a failover in the forecast")
    fates = forecast(first, "members=node3")[1]
    assert {fates["a"]["target"], fates["b"]["target"]} == {"node1", "node2"}, fates
    assert fates["a"]["data_loss_seconds"] == 0 and "scriptlet" not in fates["a"]["reason"], fates
    assert not fates["pinned"]["fails_over"] and "cluster.evacuate" in fates["pinned"]["reason"], fates
    assert not fates["proxied"]["fails_over"] and '"http"' in fates["proxied"]["reason"], fates

    # A new leader does not know which member was chosen last, so that must not decide between equal members.
    root = {"type": "disk", "pool": "local", "path": "/"}
    for _ in range(2):
        first.rest.post("/1.0/instances", {"name": "passing", "source": {"type": "none"}, "devices": {"root": root}})
        first.rest.delete("/1.0/instances/passing")
        assert forecast(first, "members=node3")[1]["a"]["target"] == fates["a"]["target"]

    # A local volume cannot follow from a lost member. Another of that name counts only with volumes.follow=false.
    assert not fates["with-volume"]["fails_over"], fates
    first.rest.post("/1.0/storage-pools/local/volumes/custom?target=node2", {"name": "data"})
    assert not forecast(first, "members=node3")[1]["with-volume"]["fails_over"]
    first.covey("config", "set", "with-volume", "volumes.follow=false")
    assert forecast(first, "members=node3")[1]["with-volume"]["target"] == "node2"

    scriptlet = "def instance_placement(request, candidate_members):\n    pass\n"
    first.rest.patch("/1.0", {"config": {"instances.placement.scriptlet": scriptlet}})
    assert "the placement scriptlet" in first.covey("cluster", "what-if", "node3").stdout

    for name in ("node1", "node2"):
        first.covey("cluster", "set", name, "scheduler.instance=manual")
    assert forecast(first, "members=node3")[1]["a"]["reason"] == "No surviving member may run it."
    assert "no quorum" in forecast(first, "members=node2,node3")[1]["a"]["reason"]


main()
