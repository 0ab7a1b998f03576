"""Filters and pages of all lists, and how a list and a watch fit together."""
import os
import sys
import urllib.parse
from collections.abc import Iterator
from typing import Any

from grants import holder
from harness import ROOT, Cluster, Member, main, needs_covey, refused, test, wait_until
from rest import Client
from typed_api import Api, definitions, fails

sys.path.append(os.path.join(ROOT, "tests", "bench"))
import records  # noqa: E402

SECONDS = 60
YEAR_2100 = 4102444800
NAMES = ("b", "a-1", "C", "a")  # created out of order; "a/snapshot" sorts after "a-1", but "a" before it
VOLUMES = "/1.0/storage-pools/default/volumes"
# Every list that `populate` fills, and a field that tells its objects apart.
LISTS = {
    "/1.0/projects?": "name",
    "/1.0/profiles?": "name",
    "/1.0/profiles?project=shop": "name",
    "/1.0/profiles?all-projects=true": "name",
    "/1.0/instances?": "name",
    "/1.0/instances?all-projects=true": "name",
    "/1.0/instances/a/snapshots?": "name",
    "/1.0/instances/a/backups?": "name",
    "/1.0/images?all-projects=true": "fingerprint",
    "/1.0/images/aliases?": "name",
    "/1.0/storage-pools?": "name",
    f"{VOLUMES}?": "name",
    f"{VOLUMES}?all-projects=true": "name",
    f"{VOLUMES}/custom?project=shop": "name",
    f"{VOLUMES}/custom/a/snapshots?": "name",
    f"{VOLUMES}/container/a/snapshots?": "name",
    "/1.0/networks?": "name",
    "/1.0/networks?all-projects=true": "name",
    "/1.0/networks/net0/forwards?": "listen_address",
    "/1.0/network-acls?all-projects=true": "name",
    "/1.0/network-zones?": "name",
    "/1.0/network-zones/a.example/records?": "name",
    "/1.0/certificates?": "fingerprint",
    "/1.0/warnings?project=shop": "uuid",
    "/1.0/cluster/members?": "server_name",
    "/1.0/cluster/groups?": "name",
    "/1.0/auth/groups?": "name",
    "/1.0/auth/logins?": "id",
    "/1.0/auth/identities?": "id",
    "/1.0/auth/identities/oidc?": "id",
    "/1.0/auth/identity-provider-groups?": "name",
}
# Their responses are not lists of resources: versions, file names, audit records and the doctor's findings.
OTHER_LISTS = {"ListVersions", "ListInstanceLogs", "ListInstanceTemplates", "ListBackupFiles", "ListAuditRecords",
               "ListProblems"}


def pages(client: Client, path: str, size: int) -> Iterator[dict[str, Any]]:
    token = ""
    while True:
        reply = client.request("GET", f"{path}&page_size={size}&page_token={token}")
        assert reply.code == 200, (path, reply.body)
        page = reply.json
        token = page["next_page_token"]
        assert len(page["metadata"]) == size if token else len(page["metadata"]) <= size, (path, page)
        yield page
        if not token:
            return


def walk(client: Client, path: str, size: int) -> list[dict[str, Any]]:
    return [one for page in pages(client, path, size) for one in page["metadata"]]


def with_filter(path: str, text: str) -> str:
    return f"{path}&filter={urllib.parse.quote(text)}"


def populate(cluster: Cluster) -> None:
    post = cluster[1].rest.post
    image = cluster.import_image()
    post("/1.0/projects", {"name": "shop"})
    post("/1.0/projects", {"name": "äpfel"})  # the last by name, but the first by URL
    post("/1.0/storage-pools", {"name": "a", "driver": "dir"})
    post("/1.0/networks", {"name": "net0", "config": {"ipv4.address": "10.201.0.1/24", "ipv6.address": "none"}})
    root = {"root": {"type": "disk", "path": "/", "pool": "default"}}
    for name in NAMES:
        for project in ("default", "shop"):
            post(f"/1.0/profiles?project={project}", {"name": name})
            post(f"/1.0/instances?project={project}", {"name": name, "source": {"type": "none"}, "devices": root})
            post(f"{VOLUMES}/custom?project={project}", {"name": name})
        for path in ("cluster/groups", "auth/groups", "auth/identity-provider-groups", "network-acls", "projects"):
            post(f"/1.0/{path}", {"name": name})
        post("/1.0/images/aliases", {"name": name, "target": image})
        post("/1.0/network-zones", {"name": f"{name.lower()}.example"})
    for number, name in enumerate(NAMES, 1):
        post("/1.0/network-zones/a.example/records", {"name": name})
        cluster[1].admin("sql", "global", "INSERT INTO warnings (uuid, project_id, type_code, first_seen_date,"
                         f" last_seen_date) SELECT '{name}', id, 9999, 1, 1 FROM projects WHERE name = 'shop'")
        cluster[1].admin("sql", "global", "INSERT INTO logins (uuid, digest, owner, local, certificate, created_at,"
                         f" expires_at) VALUES ('{name}', '{number}', 'root', 1, '', 1, {YEAR_2100})")
        post("/1.0/networks/net0/forwards", {"listen_address": f"198.51.100.{number}"})
        cluster[1].admin("sql", "global", "INSERT INTO identities (issuer, subject, label) VALUES"
                         f" ('https://b.example', '{name}', '{number}'), ('https://a.example', '{name}', '{number}a')")
        for path in ("/1.0/instances/a", f"{VOLUMES}/custom/a"):
            cluster[1].rest.patch(path, {"config": {"user.taken": name}})
            post(f"{path}/snapshots", {"name": name})
    for name in NAMES[:2]:
        post("/1.0/instances/a/backups", {"name": name, "instance_only": True})


def check_list(client: Client, path: str, field: str) -> None:
    whole, urls = client.get(f"{path}&recursion=1"), client.get(path)
    assert whole and len(urls) == len(whole), (path, urls)
    for size in (1, 3):
        paged = walk(client, path, size)
        assert sorted(map(repr, paged)) == sorted(map(repr, whole)), (path, size, paged, whole)
    last = paged[-1][field]
    filtered = with_filter(path, f"{field} eq {last}")
    matches = [index for index, one in enumerate(whole) if one[field] == last]
    assert client.get(f"{filtered}&recursion=1") == [whole[index] for index in matches], path
    assert client.get(filtered) == [urls[index] for index in matches], path
    assert walk(client, filtered, 1) == [one for one in paged if one[field] == last], path
    assert client.get(with_filter(path, f"{field} eq nothing")) == [], path


def check_every_method(api: Api) -> None:
    """Each list of resources has the fields. Those without a parent are called, also if they are empty."""
    files = os.listdir(os.path.join(ROOT, "proto/covey/v1"))
    services = [service for name in files if name.endswith(".proto")
                for service in definitions().FindFileByName(f"covey/v1/{name}").services_by_name.values()]
    parents = {"instance", "pool", "network", "zone", "name", "backup_target"}
    for service in services:
        for method in service.methods:
            if not method.name.startswith("List") or method.name in OTHER_LISTS:
                continue
            fields = set(method.input_type.fields_by_name)
            assert {"filter", "page_size", "page_token"} <= fields, method.name
            name = f"{service.name}/{method.name}"
            fails("INVALID_ARGUMENT", "page_token", api.call, name, page_token="0" * 40)
            if not fields & parents:
                assert api.call(name, page_size=1).event_number > 0, name
                assert api.call(name, filter="name eq nothing").event_number > 0, name


def check_refusals(member: Member, api: Api) -> None:
    token = next(pages(member.rest, "/1.0/profiles?", 1))["next_page_token"]
    for other in ("/1.0/projects?", "/1.0/profiles?project=shop", with_filter("/1.0/profiles?", "name ne x")):
        refused(400, "Invalid page_token", member.rest.get, f"{other}&page_token={token}")
    refused(400, "Invalid page_token", member.rest.get, f"/1.0/profiles?page_token={token[:-2]}")
    refused(400, "Invalid page_size", member.rest.get, "/1.0/profiles?page_size=-1")
    refused(400, "Invalid filter", member.rest.get, "/1.0/profiles?filter=name")
    refused(400, '"filter" is not supported', member.rest.get, "/1.0/instances/a/logs?filter=name+eq+x")
    fails("INVALID_ARGUMENT", "filter", api.call, "Replicas/UpdateInstanceReplicas", instance="a", filter="a eq b")


def check_filter_refusals(member: Member, api: Api) -> None:
    for method in ("Instances/ListInstances", "Networks/ListNetworks", "Operations/ListOperations"):
        fails("INVALID_ARGUMENT", 'use "status"', api.call, method, filter="status_enum eq 1", page_size=1)
    fails("INVALID_ARGUMENT", '"name" must be a regular', api.call, "Profiles/ListProfiles", filter="name eq [")
    for path in ("/1.0/instances", "/1.0/profiles"):
        member.rest.patch(f"{path}/b", {"config": {"user.host": "*.example", "user.long": "a" * 60}})
        assert member.rest.get(with_filter(f"{path}?", "config.user.host eq *.example")) == [f"{path}/b"]
        costly = with_filter(f"{path}?", "config.user.long eq (a+)+[bc]|a+")
        for form in ("", "&recursion=1", "&page_size=1"):
            refused(400, '"config.user.long" needs too many steps', member.rest.get, costly + form)


def check_snapshots(client: Client) -> None:
    """Each snapshot on a page has the configuration that it has recorded, and a filter can select by that."""
    for path, prefix in (("/1.0/instances/a/snapshots?", ""), (f"{VOLUMES}/custom/a/snapshots?", "a/")):
        paged = [(one["name"], one["config"]["user.taken"]) for one in walk(client, path, 1)]
        assert paged == [(prefix + name, name) for name in sorted(NAMES)], paged
        last = walk(client, with_filter(path, "config.user.taken eq b"), 1)  # lies beyond the first window
        assert [one["name"] for one in last] == [f"{prefix}b"], last


def check_operations(member: Member, api: Api) -> None:
    for name in ("x", "y", "z"):
        member.token(name)
    tokens = with_filter("/1.0/operations?", "class eq token")
    listed = sorted(one["id"] for one in member.rest.get(f"{tokens}&recursion=1")["running"])
    assert len(listed) == 3 and [one["id"] for one in walk(member.rest, tokens, 2)] == listed
    assert member.rest.get(with_filter("/1.0/operations?", "class eq nothing")) == {}
    ends = f"id eq {listed[0]},{listed[2]}"
    first = api.call("Operations/ListOperations", filter=ends, page_size=1)
    second = api.call("Operations/ListOperations", filter=ends, page_size=1, page_token=first.next_page_token)
    assert [[one.id for one in page.items] for page in (first, second)] == [[listed[0]], [listed[2]]], (first, second)
    assert not second.next_page_token and not first.HasField("operations"), (first, second)
    assert not api.call("Operations/ListOperations", filter="class eq nothing", page_size=1).items


@test(180)
def pages_of_every_list() -> None:
    """The pages of a list hold exactly its objects, and a filter selects the same ones in every form."""
    needs_covey("LXD has no pages")
    cluster = Cluster(1)
    member, api = cluster[1], Api(cluster[1])
    populate(cluster)
    shop = holder(member, "shop", {"shop": "viewer"}).client(member)
    for path, field in LISTS.items():
        check_list(member.rest, path, field)
    for path in ("/1.0/network-allocations?", "/1.0/networks/net0/leases?", "/1.0/auth/permissions?"):  # without URLs
        assert sorted(map(repr, walk(member.rest, path, 2))) == sorted(map(repr, member.rest.get(path))) != [], path
    for path in ("/1.0/instances", "/1.0/profiles", VOLUMES):
        assert {one["project"] for one in walk(shop, f"{path}?all-projects=true", 1)} == {"shop"}, path
    page = api.call("Instances/ListInstances", page_size=3)
    assert [one.name for one in page.instances] == ["C", "a", "a-1"] and not page.urls and page.next_page_token
    assert not api.call("Profiles/ListProfiles", recursion=1).urls
    assert not api.call("Profiles/ListProfiles", filter="name eq a").profiles
    assert api.call("Instances/ListInstances", recursion=1).event_number > 0
    check_every_method(api)
    check_refusals(member, api)
    check_filter_refusals(member, api)
    check_snapshots(member.rest)
    check_operations(member, api)


@test(240, cost="long")
def pages_across_leader_change() -> None:
    """Pages miss and repeat nothing while objects come and go and the leader dies, and a watch has the changes."""
    needs_covey("LXD has no pages")
    cluster = Cluster(3)
    leader, (first, second) = cluster.leader(), cluster.followers()
    members = [one["server_name"] for one in walk(first.rest, "/1.0/cluster/members?", 1)]
    assert members == sorted(member.name for member in cluster), members
    records.fill(leader, 1200)
    assert len(first.rest.get("/1.0/instances?page_size=5000")) == 1000
    rare = with_filter("/1.0/instances?", "config.volatile.uuid eq .*000000000[0-9a-f]00")
    assert walk(first.rest, rare, 2) == first.rest.get(f"{rare}&recursion=1") != []

    def create(name: str) -> None:
        first.rest.post(f"/1.0/instances?target={first.name}", {"name": name, "source": {"type": "none"}})

    create("early")
    page = next(pages(first.rest, "/1.0/instances?", 500))
    names, number = [one["name"] for one in page["metadata"]], page["event_number"]
    first.rest.delete("/1.0/instances/early")
    create("behind")
    leader.kill()
    wait_until(lambda: second.rest.request("GET", "/1.0/projects").code == 200, SECONDS, "a new leader")
    create("zebra")
    while page["next_page_token"]:
        page = second.rest.request("GET", f"/1.0/instances?page_size=300&page_token={page['next_page_token']}").json
        assert page["event_number"] == number, page
        names += [one["name"] for one in page["metadata"]]
    assert names == ["early", *sorted(f"r{index}" for index in range(1, 1201)), "zebra"]

    stream = second.events("lifecycle", f"&from={number}")
    stream.wait_for(lambda event: event["metadata"]["source"].endswith("/zebra"), SECONDS, "the last change")
    changes = [(event["metadata"]["action"], event["metadata"]["source"].rpartition("/")[2])
               for event in stream.matching(lambda event: event["metadata"]["action"].startswith("instance-"))]
    assert changes == [("instance-deleted", "early"), ("instance-created", "behind"), ("instance-created", "zebra")]


main()
