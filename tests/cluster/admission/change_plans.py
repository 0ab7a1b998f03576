"""Every decision about a request is made on the instances as they will be after it."""
import concurrent.futures
import pathlib

from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, test
from moving import create_pool

SCRIPTLET = """\
def instance_placement(request, candidate_members):
    seen = [request.project, request.name, request.profiles, request.config.get("user.rack"),
            request.config.get("user.own"), [member.server_name for member in candidate_members]]
    if seen != %r:
        fail(str(seen))
    set_target(candidate_members[0].server_name)
"""


def two_members():
    needs_covey("it decides on the stored instance")
    return Cluster(2)


@test(120, cost="costly")
def planned_move_is_shown_to_the_scriptlet():
    member, _ = two_members()
    for number in 1, 2:
        project, group = f"p{number}", f"g{number}"
        member.covey("cluster", "group", "create", group)
        member.covey("cluster", "group", "add", f"node{number}", group)
        member.rest.post("/1.0/projects", {"name": project, "config": {
            "restricted": "true", "restricted.cluster.groups": group, "restricted.cluster.target": "allow"}})
        member.rest.post(f"/1.0/profiles?project={project}", {
            "name": f"rack{number}", "config": {"user.rack": f"r{number}"},
            "devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})
    member.covey("init", "--empty", "c1", "--project", "p1", "--profile", "rack1")

    def move(expected, *arguments):
        member.rest.patch("/1.0", {"config": {"instances.placement.scriptlet": SCRIPTLET % expected}})
        member.covey("move", *arguments)
        project, name = expected[:2]
        assert [member.rest.get(f"/1.0/instances/{name}?project={project}")["location"]] == expected[-1]

    move(["p2", "c2", ["rack2"], "r2", "yes", ["node2"]], "c1", "c2", "--project", "p1", "--target-project", "p2",
         "--target", "@g2", "--profile", "rack2", "--config", "user.own=yes")
    member.covey("cluster", "group", "add", "node1", "g2")
    move(["p2", "c3", ["rack2"], "r2", "yes", ["node1"]], "c2", "c3", "--project", "p2", "--target", "@g2")


@test(120, cost="costly")
def planned_move_is_admitted_for_its_target():
    """The new device's volume exists only on the member to which the instance moves."""
    member, _ = two_members()
    member.covey("storage", "volume", "create", "default", "data", "--target", "node2")
    device = "data,type=disk,pool=default,source=data,path=/data"
    for name, target in ("named", "node2"), ("placed", "@default"):
        member.covey("init", "--empty", name, "--target", "node1")
        refusal = member.covey("move", name, "--device", device, check=False).stderr
        assert "not found in pool \"default\" on the instance's cluster member" in refusal, refusal
        member.covey("move", name, "--target", target, "--device", device)
        instance = member.rest.get(f"/1.0/instances/{name}")
        assert instance["location"] == "node2" and "data" in instance["devices"], instance


@test(120, cost="costly")
def planned_target_is_refused_with_its_reason():
    """A refresh onto another member, a volume that stays in its project, and a project whose group has no members."""
    member, _ = two_members()
    member.covey("init", "--empty", "c1", "--target", "node1")
    member.covey("copy", "c1", "c2", "--target", "node2")
    for client in member.covey, member.lxc:
        refusal = client("copy", "c1", "c2", "--refresh", "--target", "node1", check=False).stderr
        assert 'is on cluster member "node2", and a refresh does not move it' in refusal, refusal
        client("copy", "c1", "c2", "--refresh", "--target", "node2")
        client("copy", "c1", "c2", "--refresh")

    member.covey("project", "create", "p1", "--config", "features.profiles=false")
    member.covey("storage", "volume", "create", "default", "data", "--target", "node1")
    member.covey("storage", "volume", "attach", "default", "data", "c1", "/data")
    member.covey("config", "set", "c1", "volumes.follow=false")
    refusal = member.covey("move", "c1", "--target-project", "p1", check=False).stderr
    assert "own volumes follow it to another project" in refusal, refusal
    member.covey("storage", "volume", "copy", "default/data", "default/data", "--target-project", "p1")
    member.covey("move", "c1", "--target-project", "p1")

    member.rest.post("/1.0/projects", {"name": "p2", "config": {
        "restricted": "true", "restricted.cluster.groups": "deleted"}})
    refusal = member.covey("init", "--empty", "c3", "--project", "p2", "--storage", "default", check=False).stderr
    assert "node1 and 1 more: is in none of the project's restricted.cluster.groups" in refusal, refusal


@test(120, cost="costly")
def planned_profiles_supply_an_overridden_device():
    needs_covey("the stock client sends the devices")
    member = Cluster(1)[1]
    for name in "old", "new":
        member.rest.post("/1.0/profiles", {"name": name, "devices": {
            f"{name}-root": {"type": "disk", "path": "/", "pool": "default"},
            "scratch": {"type": "disk", "source": "tmpfs:", "path": f"/{name}"}}})
    member.covey("init", "--empty", "c1", "--profile", "old")
    flags = "--profile", "new", "--device", "scratch,size=8MiB", "--storage", "default"
    member.covey("copy", "c1", "c2", *flags)
    member.covey("move", "c1", *flags)
    for name in "c1", "c2":
        devices = member.rest.get(f"/1.0/instances/{name}")["expanded_devices"]
        assert sorted(devices) == ["new-root", "scratch"], devices
        assert devices["scratch"] == {"type": "disk", "source": "tmpfs:", "path": "/new", "size": "8MiB"}, devices


@test(120, cost="costly")
def planned_move_keeps_a_change_during_its_copy():
    """The request names one key, and must not bring back the others as they were when it began."""
    needs_covey("crash points")
    cluster = Cluster(0, formed=False)
    member = allow_crashes(cluster.add(start=False)).start()
    cluster.form()
    create_pool(cluster, "second", "dir")
    member.covey("init", "--empty", "c1", "--config", "user.other=old")
    arguments = "move", "c1", "--storage", "second", "--config", "user.given=yes"
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
            member, "move:begun", lambda: pool.submit(member.covey, *arguments)) as move:
        member.covey("config", "set", "c1", "user.other=new")
    move.result()
    config = member.rest.get("/1.0/instances/c1")["config"]
    assert (config["user.given"], config["user.other"]) == ("yes", "new"), config


@test(180, cost="long")
def planned_removal_of_a_device_is_checked():
    """A profile loses its root disk, which uncovers the smaller one of an earlier profile."""
    needs_covey("it does not ask the hosts")
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    create_pool(cluster, "limited", "btrfs")
    for name, size in ("small", "20MiB"), ("large", "200MiB"):
        root = {"type": "disk", "path": "/", "pool": "limited", "size": size}
        member.rest.post("/1.0/profiles", {"name": name, "devices": {"root": root}})
    member.covey("launch", "busybox", "c1", "--profile", "small", "--profile", "large")
    member.covey("exec", "c1", "--", "dd", "if=/dev/urandom", "of=/big", "bs=1M", "count=40", "conv=fsync")
    result = member.covey("profile", "device", "remove", "large", "root", check=False)
    assert result.returncode == 1 and "root" in member.rest.get("/1.0/profiles/large")["devices"], result.stderr


@test(120, cost="costly")
def planned_profile_loads_its_users_rarely():
    """A profile may have thousands of users, and a load in a transaction delays all other writes."""
    needs_covey("its debug log")
    cluster = Cluster(0, formed=False)
    member = cluster.add(start=False).start(extra=["--debug"])
    cluster.form()
    member.covey("init", "--empty", "c1")

    def count_loads(change):
        log = pathlib.Path(member.logfile)
        before = log.read_text().count("profile.load_users")
        member.rest.patch("/1.0/profiles/default", change)
        return log.read_text().count("profile.load_users") - before

    root = {"type": "disk", "path": "/", "pool": "default", "size": "1GiB"}
    assert count_loads({"description": "text", "config": {"environment.A": "1"}}) == 0
    assert count_loads({"config": {"boot.autostart": "true"}}) == 1
    assert count_loads({"config": {"user.a": "1"}}) == 1
    assert count_loads({"config": {"limits.processes": "100"}}) == 2
    assert count_loads({"devices": {"root": root}}) == 3


main()
