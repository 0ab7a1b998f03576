"""Creating instances at a cost that does not grow with their number."""
import concurrent.futures
import json
import os
import stat

from harness import Cluster, main, needs_covey, test, wait_until

MANY = 600  # more than the leader describes in one transaction


def create(member, name, query="", **fields):
    member.rest.post(f"/1.0/instances{query}", {"name": name, "source": {"type": "none"}, **fields})


def select(member, text):
    lines = member.admin("sql", "global", text).stdout.splitlines()
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines if line.startswith("|")][1:]


def counts(member):
    """The stored number of instances on each member that has any."""
    text = "SELECT name, instances FROM nodes_instance_counts JOIN nodes ON id = node_id WHERE instances <> 0"
    return {name: int(count) for name, count in select(member, text)}


def location(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["location"]


@test(120, cost="slow")
def instance_counts_follow_changes():
    """The counts for placement follow every change of an instance."""
    needs_covey("LXD stores no counts")
    cluster = Cluster(2)
    first = cluster[1]
    for name in ("a1", "a2", "a3"):
        create(first, name, "?target=node1")
    create(first, "b1")
    assert location(first, "b1") == "node2"
    assert counts(first) == {"node1": 3, "node2": 1}
    for name in ("a1", "a2"):
        first.rest.post(f"/1.0/instances/{name}?target=node2", {"name": name, "migration": True})
    assert counts(first) == {"node1": 1, "node2": 3}
    create(first, "a4")
    assert location(first, "a4") == "node1"
    first.rest.delete("/1.0/instances/b1")
    assert counts(first) == {"node1": 2, "node2": 2}
    cluster.assert_equal_state()
    first.rest.delete("/1.0/cluster/members/node2?force=1")
    assert counts(first) == {"node1": 2}


@test(60)
def empty_instance_root():
    """The root directory of an empty instance belongs to the instance's root user."""
    needs_covey("it reads covey's volumes")
    member = Cluster(1)[1]
    for name, config in (("plain", {}), ("privileged", {"security.privileged": "true"})):
        create(member, name, config=config)
        ids = json.loads(member.rest.get(f"/1.0/instances/{name}")["config"]["volatile.last_state.idmap"])
        owner = [next((one["Hostid"] for one in ids if one[kind]), 0) for kind in ("Isuid", "Isgid")]
        assert (owner == [0, 0]) == bool(config), ids
        volume = f"{member.dir}/storage-pools/default/containers/{name}"
        for path, mode in ((volume, 0o100), (f"{volume}/rootfs", 0o755)):
            found = os.stat(path)
            assert [found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)] == [*owner, mode], (path, found)
        assert not os.listdir(f"{volume}/rootfs")


@test(300, cost="long")
def descriptions_of_many_instances():
    """A new leader describes every instance, and a burst of changes describes only those that changed."""
    needs_covey("it reads covey's volumes")
    member = Cluster(1)[1]
    names = [f"c{number:03}" for number in range(MANY)]

    def path(name):
        return f"{member.dir}/storage-pools/default/containers/{name}/backup.yaml"

    def mentions(name, text):
        with open(path(name), encoding="utf-8") as file:
            return text in file.read()

    def change(name):
        member.rest.patch(f"/1.0/instances/{name}", {"config": {"user.burst": "yes"}})

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        create(member, names[0])
        list(pool.map(lambda name: create(member, name), names[1:]))
        member.stop()
        for name in names:
            os.remove(path(name))
        member.start()
        wait_until(lambda: all(os.path.exists(path(name)) for name in names), 120, "all descriptions")
        os.remove(path(names[0]))
        list(pool.map(change, names[1:]))
    wait_until(lambda: all(mentions(name, "user.burst") for name in names[1:]), 120, "the changed descriptions")
    assert not os.path.exists(path(names[0])), "an instance that did not change was described again"


main()
