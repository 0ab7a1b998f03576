"""Evacuating, restoring and rebalancing say what they would do, what they did, and what they left undone."""
import json
import os

from dns_tools import short
from harness import main, refused, test, wait_until
from host_cluster import HostCluster, run_inside
from overlay_cluster import Place

STATE = "/1.0/cluster/members/node2/state"
PROXY = {"type": "proxy", "listen": "tcp:127.0.0.1:8000", "connect": "tcp:127.0.0.1:80"}
NIC = {"eth0": {"type": "nic", "network": "br0", "name": "eth0"}}
APART = {"placement.spread": "member", "placement.spread.strict": "true"}


def create(member, name, target, project="default", start=False, config=None, devices=None):
    source = {"type": "image", "alias": "busybox"} if start else {"type": "none"}
    member.rest.post(f"/1.0/instances?target={target}&project={project}", {
        "name": name, "source": source, "devices": devices or {},
        "config": {"boot.host_shutdown_timeout": "1"} | (config or {})})
    if start:
        member.rest.put(f"/1.0/instances/{name}/state?project={project}", {"action": "start"})


def places(member):
    return {(one["project"], one["name"]): (one["location"], one["status"] == "Running")
            for one in member.rest.get("/1.0/instances?recursion=1&all-projects=true")}


def run_as_planned(member, action, *options):
    """The plan changes nothing, and equals both the reported and the real result. Returns it by name, and stderr."""
    before = places(member), member.members()["node2"]["status"]
    plan = json.loads(member.covey("cluster", action, "node2", "--dry-run", "-f", "json", *options).stdout)
    assert (places(member), member.members()["node2"]["status"]) == before
    result = member.covey("cluster", action, "node2", "--force", "-f", "json", *options)
    assert json.loads(result.stdout) == plan, (plan, result.stdout)
    planned = {(one["project"], one["name"]): (one["to"], one["running"]) for one in plan}
    assert places(member) == before[0] | planned, (plan, places(member))
    return {one["name"]: one for one in plan}, result.stderr


def check_evacuation(member):
    asked = member.covey("cluster", "evacuate", "node2", stdin="no\n")
    assert asked.stdout.index("LEFT STOPPED") < asked.stdout.index("Are you sure"), asked.stdout
    assert "would be left stopped: shop" in asked.stderr, asked.stderr
    before = places(member)
    for client in member.covey, member.lxc:
        refusal = client("cluster", "evacuate", "node2", "--force", check=False)
        assert refusal.returncode == 1 and '"shop" in project "default" would be left' in refusal.stderr, refusal
        assert places(member) == before and member.members()["node2"]["status"] == "Online"
    done, warning = run_as_planned(member, "evacuate", "--allow-stop")
    assert 'stay stopped until "covey cluster restore node2": shop\n' in warning, warning
    assert 'proxy device "http"' in done["shop"]["why"] and done["shop"]["was_running"], done
    assert done["web"]["running"] and done["web"]["to"] != "node2" and not done["web"]["why"], done
    assert not done["off"]["running"] and done["off"]["to"] != "node2", done
    assert done["kept"]["why"] == 'cluster.evacuate is "stop"', done
    assert {done[name]["to"] for name in ("s1", "s2", "s3")} == {"node1", "node2", "node3"}, done
    for name in ("s1", "s2"):
        assert f'{done[name]["to"]}: placement.spread.strict: "{name}" is too near' in done["s3"]["why"], done
    refused(400, "already evacuated", member.rest.get, f"{STATE}/plan?action=evacuate")


def check_restore(member):
    skipped = {one["name"]: one for one in member.rest.get(f"{STATE}/plan?action=restore&mode=skip")["instances"]}
    assert not skipped["shop"]["running"] and "skip" in skipped["shop"]["why"], skipped
    assert skipped["web"]["running"] and skipped["web"]["to"] == skipped["web"]["from"], skipped
    done, warning = run_as_planned(member, "restore")
    assert not warning and done["shop"]["running"] and (done["web"]["to"], done["web"]["running"]) == ("node2", True)
    assert done["s1"]["to"] != "node2" and '"s3" is too near' in done["s1"]["why"], done


def check_rebalance(member):
    for name in ("shop", "web"):
        member.covey("delete", "--force", name)
    for number in range(4):
        create(member, f"r{number}", "node2")
    scriptlet = "def instance_placement(request, candidate_members):\n    fail('not today')\n"
    member.rest.patch("/1.0", {"config": {"instances.placement.scriptlet": scriptlet}})
    result = member.covey("cluster", "rebalance", check=False)
    assert "not today" in result.stdout and "Cluster rebalanced" not in result.stdout, result.stdout
    assert result.returncode == 1 and "planned moves were not made" in result.stderr, result.stderr
    member.covey("config", "unset", "instances.placement.scriptlet")


def check_namesakes(cluster, member):
    """Only node3 may take the twin of node2, but has its name. An evacuation leaves it; a failover has no choice."""
    for one in cluster:
        member.rest.post(f"/1.0/networks?target={one.name}", {"name": "br0"})
    member.rest.post("/1.0/networks", {"name": "br0", "config": {"ipv4.address": "10.98.0.1/24",
                                                                 "ipv6.address": "none"}})
    member.rest.post("/1.0/projects", {"name": "p", "config": {"features.images": "false",
                                                               "features.profiles": "false"}})
    member.rest.patch("/1.0/cluster/members/node1", {"config": {"scheduler.instance": "manual"}})
    create(member, "twin", "node2", start=True, devices=NIC, config={"replica.members": "1"})
    member.rest.post("/1.0/instances/twin/replicas", {})
    create(member, "Twin", "node3", devices=NIC)
    create(member, "twin", "node3", "p", start=True, devices=NIC)
    twin = next(one for one in member.rest.get(f"{STATE}/plan?action=evacuate")["instances"] if one["name"] == "twin")
    assert twin["to"] == "node2" and "node3: has an instance of the same name" in twin["why"], twin
    member.rest.patch("/1.0/cluster/members/node1", {"config": {"scheduler.instance": "all"}})
    for name, target in (("notes", "node2"), ("notes", "node3"), ("other", "node3")):
        member.covey("storage", "volume", "create", "default", name, "--target", target)
    cluster[2].kill()
    lost = member.covey("cluster", "remove", "node2", "--force", "--host-is-off", "--yes").stderr
    (deleted,) = [line for line in lost.splitlines() if "instances were deleted with the member" in line]
    assert "kept" in deleted and "twin" not in deleted, lost
    assert "These custom volumes were deleted with the member: default/notes\n" in lost, lost
    wait_until(lambda: places(member)["default", "twin"] == ("node3", True), 120, "the failover")
    placement = member.rest.get("/1.0/instances/twin/placement")
    assert placement["reason"] == "failover" and placement["members"][0]["why"] == "has no replica of the instance"

    def resolves_to(project):
        def agrees():
            state = member.rest.get(f"/1.0/instances/twin/state?project={project}")
            addresses = [one["address"] for one in state["network"]["eth0"]["addresses"] if one["family"] == "inet"]
            place = Place(f"../../proc/{state['pid']}/ns/net", None)
            return addresses and short(place, "10.98.0.1", "twin.lxd", "a") == addresses
        wait_until(agrees, 90, f"the name of the twin in project {project}", every=0.5)
    wait_until(lambda: "inet " in run_inside(member, "twin", "ip -4 addr show eth0"), 90, "a lease", every=0.5)
    resolves_to("p")
    resolves_to("default")


def check_failed_restore(member, home):
    """A restore handles all instances and lists each failure. It stops no instance that it cannot move."""
    source, directory = f"{home.dir}.source", f"{home.dir}/storage-pools/default/containers"
    os.mkdir(source)
    for name in ("host1", "host2"):
        create(member, name, "node2", start=True, devices={"data": {"type": "disk", "source": source, "path": "/mnt"}})
    member.covey("cluster", "evacuate", "node2", stdin="yes\n")  # the answer accepts the stops of the plan

    def fail(place):
        result = member.covey("cluster", "restore", "node2", "--force", "-f", "json", check=False)
        assert result.returncode == 1 and member.members()["node2"]["status"] == "Online", result
        done = {one["name"]: one for one in json.loads(result.stdout)}
        assert {("default", name): (one["to"], one["running"]) for name, one in done.items()} == places(member), done
        assert "2 instances failed" in result.stderr, result.stderr
        assert 'run "covey cluster restore node2" again' in result.stderr, result.stderr
        assert all(done[name]["running"] and done[name]["to"] == place for name in ("a", "b")), done
        return done, result.stderr
    os.rmdir(source)
    done, warning = fail("node2")
    assert all("the start failed" in done[name]["why"] for name in ("host1", "host2")), done
    assert "are stopped: host1, host2\n" in warning, warning
    os.mkdir(source)
    member.covey("cluster", "restore", "node2", "--force")  # covey may start both automatically after a plan
    assert set(places(member).values()) == {("node2", True)}, places(member)
    member.covey("delete", "--force", "host1", "host2")
    run_as_planned(member, "evacuate")
    os.rename(directory, f"{directory}.aside")
    with open(directory, "w", encoding="ascii"):
        pass
    done = fail("node1")[0]
    assert all("the move failed" in done[name]["why"] for name in ("a", "b")), done
    os.unlink(directory)
    os.rename(f"{directory}.aside", directory)


def check_shared_volume(member):
    """Continues with `a` and `b` away from node2. Only plans are made, so a pool need only be recorded as shared."""
    def plan(path):
        member.admin("sql", "global", "UPDATE storage_pools SET driver = 'ceph' WHERE name = 'far'")
        result = member.rest.get(path)
        member.admin("sql", "global", "UPDATE storage_pools SET driver = 'dir' WHERE name = 'far'")
        return result

    def steps(name, action):
        found = plan(f"/1.0/cluster/members/{name}/state/plan?action={action}")["instances"]
        return {one["name"]: (one["to"], one["running"], one["why"]) for one in found}
    for name in ("node1", "node2"):
        member.rest.post(f"/1.0/storage-pools?target={name}", {"name": "far", "driver": "dir"})
    member.rest.post("/1.0/storage-pools", {"name": "far", "driver": "dir"})
    member.rest.post("/1.0/storage-pools/far/volumes/custom?target=node1", {"name": "v"})
    for name in ("a", "b"):
        member.covey("storage", "volume", "attach", "far", "v", name, "data", "/data")
    why = {name: f'it shares the volume "v" with "{other}", and only one member at a time can use that volume'
           for name, other in ("ab", "ba")}
    assert steps("node2", "restore") == {name: ("node1", True, why[name]) for name in why}
    member.covey("cluster", "restore", "node2", "--force", "--action", "skip")
    assert steps("node1", "evacuate") == {name: ("node1", False, why[name]) for name in why}
    assert not plan("/1.0/cluster/rebalance")["moves"]
    member.covey("stop", "--force", "b")
    assert steps("node1", "evacuate") == {"a": ("node2", True, ""), "b": ("node2", False, "")}
    assert plan("/1.0/cluster/rebalance")["moves"]


@test(240)
def evacuation_meets_obstacles():
    cluster = HostCluster(2)
    cluster.import_image()
    for name in ("a", "b"):
        create(cluster[1], name, "node2", start=True)
    check_failed_restore(cluster[1], cluster[2])
    check_shared_volume(cluster[1])


@test(240, cost="costly")
def evacuation_says_what_it_leaves():
    cluster = HostCluster(3)
    cluster.import_image()
    member = cluster[3]
    create(member, "shop", "node2", start=True, devices={"http": PROXY})
    create(member, "web", "node2", start=True)
    create(member, "kept", "node2", config={"cluster.evacuate": "stop"})
    create(member, "off", "node2", start=True, config={"boot.autostart": "true"})
    member.covey("stop", "--force", "off")
    for name in ("a1", "s1", "s2", "s3"):
        create(member, name, "node2")
    for name in ("s1", "s2", "s3"):
        member.rest.patch(f"/1.0/instances/{name}", {"config": APART})
    member.rest.patch("/1.0/instances/a1", {"config": {"volatile.last_state.power": "RUNNING"}})  # decides nothing
    check_evacuation(member)
    check_restore(member)
    check_rebalance(member)
    check_namesakes(cluster, member)


main()
