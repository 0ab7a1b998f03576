"""Instance lists: long ones, sparse selections, filters, and consistency during changes."""
import os
import sys
import threading
import urllib.parse

from harness import ROOT, Cluster, main, needs_covey, refused, test

sys.path.append(os.path.join(ROOT, "tests", "bench"))
import records  # noqa: E402

RECORDS = 1500  # more than a megabyte, and enough for several threads
ALL = "/1.0/instances?all-projects=true"
OWN_CONFIG = {"user.aa": "x" * 200, "user.b": "own", "user.bb": "y" * 20_000, "user.c": "z"}  # among the profiles' keys


def create(member, name, project="default", **fields):
    member.rest.post(f"/1.0/instances?project={project}", {"name": name, "source": {"type": "none"}, **fields})


def populate(member):
    """Real instances, with many records of another project between their rows."""
    member.rest.post("/1.0/projects", {"name": "shop", "config": {"features.profiles": "false"}})
    for name, value in (("a", "1"), ("b", "2")):
        disk = {"type": "disk", "source": "/tmp", "path": f"/{name}"}
        member.rest.post("/1.0/profiles", {"name": name, "config": {"user.both": value, f"user.{name}": value},
                                           "devices": {"data": disk, name: {**disk, "path": f"/own-{name}"}}})
    create(member, "web", "shop", profiles=["default", "b", "a"], description='"naïve"\n', config=OWN_CONFIG)
    records.fill(member, RECORDS)
    create(member, "Web-2", "shop", profiles=["a", "default", "b"], devices={"a": {"type": "none"}})
    create(member, "web", config={f"user.{n}": "x" * 60_000 for n in range(2)})  # longer than a piece of the body
    for project, name in (("shop", "web"), ("default", "web")):
        member.rest.post(f"/1.0/instances/{name}/snapshots?project={project}", {"name": project})


def check_contents(member):
    listed = member.rest.get(ALL + "&recursion=2")
    keys = [(one["name"], one["project"]) for one in listed]
    assert len(set(keys)) == RECORDS + 3 and keys == sorted(keys)
    for one in listed[:3] + listed[-3:]:
        assert one == member.rest.get(f"/1.0/instances/{one['name']}?recursion=1&project={one['project']}"), one
    assert [(one["project"], snapshot["name"]) for one in listed for snapshot in one["snapshots"]] == [
        ("default", "default"), ("shop", "shop")]
    second, first = member.rest.get("/1.0/instances?project=shop&recursion=1")
    assert first["profiles"] == ["default", "b", "a"] and first["description"] == '"naïve"\n', first
    assert [first["expanded_config"][f"user.{key}"] for key in ("a", "b", "both")] == ["1", "own", "1"], first
    assert OWN_CONFIG.items() <= first["config"].items() <= first["expanded_config"].items(), first
    assert first["expanded_devices"]["data"]["path"] == "/a" and second["expanded_devices"]["data"]["path"] == "/b"
    assert list(second["expanded_devices"]) == ["b", "data", "root"] and second["devices"] == {"a": {"type": "none"}}
    return listed


def check_filters(member, listed):
    for text, wanted in (
            ("name eq WEB", lambda one: one["name"] == "web"),
            ("name eq ^web", lambda one: one["name"].lower().startswith("web")),
            ("name eq r7.?", lambda one: one["name"][:2] == "r7" and len(one["name"]) < 4),
            ("not name ne r12 or project eq shop", lambda one: one["name"] == "r12" or one["project"] == "shop"),
            ("name eq r1 or config.user.b eq own", lambda one: one["name"] == "r1" or "user.b" in one["config"]),
            ("expanded_config.user.both eq 2 and name ne r.*", lambda one: one["name"] == "Web-2"),
            ("status eq stopped and location eq node2", lambda one: one["location"] == "node2"),
            ("description eq (", lambda one: False)):
        query = ALL + "&filter=" + urllib.parse.quote(text)
        expected = list(filter(wanted, listed))
        assert member.rest.get(query + "&recursion=2") == expected, text
        assert len(member.rest.get(query)) == len(expected), text
    stopped = [one for one in listed if one["state"]["status"] == "Stopped"]
    assert stopped and member.rest.get(ALL + "&recursion=2&filter=state.status+eq+stopped") == stopped
    assert member.rest.get("/1.0/instances?project=shop&filter=name+eq+wEb") == ["/1.0/instances/web?project=shop"]
    refused(400, "Invalid filter", member.rest.get, "/1.0/instances?filter=name")
    refused(400, '"name" must be a regular expression', member.rest.get, "/1.0/instances?filter=name+eq+*web")
    refused(400, "only with recursion 2", member.rest.get, ALL + "&recursion=1&filter=state.status+eq+stopped")
    refused(404, "Project not found", member.rest.get, "/1.0/instances?filter=name&project=none")


def check_consistency(member):
    """One transaction changes the first and the last record. No list shows half of it."""
    def change():
        for number in range(20):
            member.admin("sql", "global",
                         f"UPDATE instances SET description = 'v{number}' WHERE name IN ('r1', 'r{RECORDS}')")

    writer = threading.Thread(target=change)
    writer.start()
    while True:
        changing = writer.is_alive()
        seen = {one["name"]: one["description"] for one in member.rest.get("/1.0/instances?recursion=1")}
        assert seen["r1"] == seen[f"r{RECORDS}"], (seen["r1"], seen[f"r{RECORDS}"])
        if not changing:
            break
    assert seen["r1"] == "v19"


def check_late_error(member):
    """A record that cannot be converted fails the whole list, also when most of the body has been written."""
    member.admin("sql", "global", "UPDATE instances SET description = CAST(x'ff' AS TEXT) WHERE name = 'r999'")
    refused(500, "not valid UTF-8", member.rest.get, "/1.0/instances?recursion=1")


@test(180)
def instance_lists():
    needs_covey("the records are inserted into covey's tables")
    cluster = Cluster(2)
    leader = cluster.leader()
    other = next(member for member in cluster if member is not leader)
    populate(leader)
    listed = check_contents(other)
    assert leader.rest.get(ALL + "&recursion=2") == listed
    check_filters(other, listed)
    check_consistency(other)
    check_late_error(other)


main()
