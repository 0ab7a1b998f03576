"""Groups and roles as administrators and their users meet them. role_matrix.py checks each method's role."""
import contextlib
import json
import pathlib

import yaml

from grants import GROUPS, SERVER, holder, permission, permissions
from harness import Cluster, busybox_image, main, needs_covey, refused, test, wait_until
from image_server import ImageServer, split
from oidc_provider import BearerClient, Provider
from open_streams import (BIG_BYTES, SECONDS, Browser, Session, assert_closes, assert_ended, begin, check_shell_ends,
                          create_tenant_project, log_in, open_streams, read_to_end, trust)
from rest import EventStream

TSIG_KEY = "c2VjcmV0IG9mIHRoZSB6b25lIHRlYW0="
CURRENT = "/1.0/auth/identities/current"


def fails(member, text, *words):
    result = member.covey("auth", *words, check=False)
    assert result.returncode and text in result.stderr, (words, result.stderr)


def check_commands(member):
    def auth(*words, **options):
        return member.covey("auth", *words, **options)

    def rows(*words):
        return auth(*words, "--format", "csv").stdout.splitlines()

    robot = holder(member, "robot", None)
    auth("group", "create", "web", "--description", "Web team")
    assert not auth("group", "permission", "add", "web", "project", "team", "operator").stderr
    assert not auth("group", "permission", "add", "web", "project", "other", "viewer").stderr
    auth("group", "permission", "remove", "web", "project", "other", "viewer")
    auth("identity-provider-group", "create", "/org/dev ops")
    auth("identity-provider-group", "group", "add", "/org/dev ops", "web")
    auth("identity", "group", "add", "tls/robot", "web")
    auth("group", "rename", "web", "shop")
    assert yaml.safe_load(auth("group", "show", "shop").stdout) == {
        "name": "shop", "description": "Web team", "permissions": [permission("team", "operator")],
        "identities": {"tls": [robot.fingerprint]}, "identity_provider_groups": ["/org/dev ops"]}
    assert rows("group", "list") == ["shop,Web team,project team operator"]
    assert rows("identity-provider-group", "list") == ["/org/dev ops,shop"]
    assert rows("identity", "list") == [f"robot,tls,Client certificate (restricted),{robot.fingerprint},shop,NO"]
    assert "project team,operator,shop" in rows("permission", "list")
    assert set(rows("access", "team")) == {"/org/dev ops,identity-provider-group,operator",
                                           f"{robot.fingerprint},tls,operator"}
    (url,) = member.rest.get("/1.0/auth/identity-provider-groups")
    assert member.rest.get(url)["groups"] == ["shop"]
    incus = {"INCUS_DIR": member.dir, "INCUS_CONF": f"{member.test.dir}/incus-conf"}
    for words in (("project", "info", "team"), ("info", "c", "--project", "team")):
        assert robot.fingerprint in member.run(["incus", *words, "--show-access"], env=incus).stdout
    auth("group", "edit", "shop", stdin=json.dumps({"permissions": [permission("team", "viewer")]}))
    current = robot.client(member).get(CURRENT)
    assert (current["effective_groups"], current["effective_permissions"]) == (["shop"], [permission("team", "viewer")])
    assert "Local administrator" in auth("identity", "info").stdout

    before = member.rest.get(f"{GROUPS}?recursion=1")
    fails(member, '"can_exec" is not supported', "group", "permission", "add", "shop", "project", "team", "can_exec")
    fails(member, '"operator" is not supported', "group", "permission", "add", "shop", "server", "operator")
    fails(member, "not found", "group", "permission", "add", "shop", "project", "absent", "viewer")
    fails(member, "already exists", "group", "create", "shop")
    fails(member, "name: must not contain", "group", "create", "a/b")
    fails(member, '"absent" not found', "identity", "group", "add", "tls/robot", "absent")
    fails(member, "first login", "identity", "block", "oidc/nobody@example.org")
    fails(member, "trust store", "identity", "delete", "tls/robot")
    instance = {"entity_type": "instance", "url": "/1.0/instances/c", "entitlement": "can_view"}
    refused(400, '"instance" is not supported', member.rest.put, f"{GROUPS}/shop", {"permissions": [instance]})
    refused(412, "", member.rest.put, f"{GROUPS}/shop", {}, headers={"If-Match": "stale"})
    _, url = trust(member, "unrestricted", [])
    fails(member, "restrict it first", "identity", "group", "add", "tls/unrestricted", "shop")
    member.rest.delete(url)
    assert member.rest.get(f"{GROUPS}?recursion=1") == before

    auth("identity", "group", "remove", "tls/robot", "shop")
    refused(403, "the role viewer", robot.client(member).get, "/1.0/instances?project=team")
    auth("identity-provider-group", "delete", "/org/dev ops")
    auth("group", "delete", "shop")


def check_viewer(cluster, viewer):
    admin = cluster[1].rest
    admin.post("/1.0/network-zones?project=team",
               {"name": "team.example", "config": {"peers.ns.address": "127.0.0.1", "peers.ns.key": TSIG_KEY}})
    for member in cluster:
        client = viewer.client(member)
        assert client.get("/1.0/instances?all-projects=true") == ["/1.0/instances/c?project=team"]
        assert client.get("/1.0/instances/c/state?project=team")["status"] == "Running"
        assert client.get("/1.0/network-zones/team.example?project=team")["config"]["peers.ns.key"] == "true"
        refused(403, 'the role operator in project "team"', client.get, "/1.0/instances/c/files?project=team&path=/big")
    metrics = viewer.client(cluster[1]).request("GET", "/1.0/metrics").body
    assert b'project="team"' in metrics and b'project="other"' not in metrics
    assert Browser(cluster[2], log_in(cluster[1], viewer.base)[1]).get(CURRENT)["effective_groups"] == [viewer.name]


def check_secrets_of_operations(cluster, viewers, operator):
    admin, actor = cluster[1].rest, operator.client(cluster[2])
    streams = [EventStream(one.client(member), query="&project=team") for one in viewers for member in cluster]
    own = EventStream(actor, query="&project=team")
    command = {"command": ["sh", "-c", "sleep 600 # password1"], "environment": {"A": "password2"}}
    waiting = actor.post("/1.0/instances/c/exec?project=team", command | {"wait-for-websocket": True}, wait=False)
    running = actor.post("/1.0/instances/c/exec?project=team", command, wait=False)
    migration = actor.post("/1.0/storage-pools/default/volumes/custom/v?project=team", {"migration": True}, wait=False)
    join = admin.post(*(("/1.0/certificates", {"name": "later", "type": "client", "token": True}) if cluster.single
                        else ("/1.0/cluster/members", {"server_name": "later"})), wait=False)
    secrets = ["password1", "password2", *waiting["metadata"]["fds"].values(), *migration["metadata"].values(),
               join["metadata"]["secret"]]
    assert waiting["requestor"]["username"] == operator.fingerprint and waiting["requestor"]["protocol"] == "tls"

    seen = []
    for client in (one.client(member) for one in viewers for member in cluster):
        seen.append(client.get("/1.0/operations?all-projects=true&recursion=1"))
        for url in (f"/1.0/operations/{one['id']}" for one in (waiting, running, migration)):
            assert client.get(url)["requestor"]["username"] == operator.fingerprint
            seen += [client.get(url), client.get(f"{url}/wait?timeout=0")]
            refused(403, "the role operator", client.delete, url)
        refused(404, "", client.get, f"/1.0/operations/{join['id']}")
    for stream in (*streams, own):
        stream.wait_for(lambda event: event["metadata"].get("id") == migration["id"], SECONDS)
        stream.wait_for(lambda event: event["metadata"].get("action") == "instance-exec", SECONDS)
        stream.close()
    text = json.dumps([seen, [stream.events for stream in streams]])
    assert not [secret for secret in secrets if secret in text], text
    assert waiting["metadata"]["fds"]["0"] in json.dumps(own.events)
    for operation in (waiting, running, migration, join):
        admin.request("DELETE", f"/1.0/operations/{operation['id']}")


def check_server_viewer(cluster, auditor):
    admin, client = cluster[1].rest, auditor.client(cluster[2])
    hidden = {"core.proxy_http": "http://user:password3@127.0.0.1:1", "backups.target.s3.secret_key": "password4",
              "backups.unconfirmed_restore": '{"publish": [{"config": {"bgp.peers.a.password": "password5"}}]}'}
    admin.patch("/1.0", {"config": hidden | {"user.note": "shown"}})
    config = client.get("/1.0")["config"]
    assert config["user.note"] == "shown" and {config[key] for key in hidden} == {True}, config
    admin.patch("/1.0", {"config": dict.fromkeys(hidden, "")})
    assert len(client.get("/1.0/instances?all-projects=true")) == 2
    for url in ("/1.0/projects", "/1.0/certificates", f"{GROUPS}?recursion=1",
                "/1.0/storage-pools/default?target=node1"):
        assert client.get(url) == admin.get(url), url
    (image,) = client.get("/1.0/images")
    refused(403, "the role operator", client.get, f"{image}/export")
    other = next(url for url in client.get("/1.0/certificates") if auditor.fingerprint not in url)
    refused((403, 404), "", client.patch, other, {"name": "changed"})
    refused(403, "Only the certificate", client.patch, f"/1.0/certificates/{auditor.fingerprint}",
            {"restricted": False})


def check_host_network(cluster, auditor, operator):
    admin, key = cluster[1].rest, "bgp.peers.top.password"
    for member in cluster:
        admin.post(f"/1.0/networks?target={member.name}",
                   {"name": "up", "type": "physical", "config": {"parent": "lo"}})
    peer = {"bgp.peers.top.address": "127.0.0.9", "bgp.peers.top.asn": "65001", key: "password6"}
    admin.post("/1.0/networks", {"name": "up", "type": "physical", "config": peer})
    for member in cluster:
        own = {"parent": "lo"} if cluster.single else {}
        assert auditor.client(member).get("/1.0/networks/up")["config"] == peer | own | {key: "true"}
        assert "password6" not in str(auditor.client(member).get("/1.0/networks?recursion=1"))
        refused(403, "the role admin of the server", operator.client(member).delete, "/1.0/networks/up?project=team")
    admin.delete("/1.0/networks/up")


def check_image_server(cluster, auditor):
    """The password in the URL of an image server."""
    admin, client = cluster[1].rest, auditor.client(cluster[2])
    server = ImageServer(cluster[1].host, cluster[1].test.dir)
    image = "/1.0/images/" + server.offer("tiny", "20240101_0000", *split(busybox_image()))
    source = {"type": "image", "mode": "pull", "protocol": "simplestreams", "alias": "tiny",
              "server": server.url.replace("//", "//user:password8@")}
    refused(400, f"{server.url}/streams", admin.post, "/1.0/images", {"source": source})
    assert "password8" not in str(client.get("/1.0/operations?recursion=1"))
    source["certificate"] = pathlib.Path(server.certificate).read_text(encoding="ascii")
    admin.post("/1.0/images", {"source": source, "public": True, "auto_update": True})
    assert admin.get(image)["update_source"]["server"] == source["server"]
    for reader in (client, cluster[2].tls()):
        assert reader.get(image)["update_source"]["server"] == server.url
        assert "password8" not in str(reader.get("/1.0/images?recursion=1"))
    admin.delete(image)


def check_two_roles(cluster, operator):
    """Copying out of a project reads its data, which a viewer of that project may not."""
    client = operator.client(cluster[2])
    assert client.get("/1.0/instances/c?project=other")["name"] == "c"
    source = {"type": "copy", "source": "c", "project": "other"}
    refused(403, 'operator in project "other"', client.post, "/1.0/instances?project=team",
            {"name": "d", "source": source})
    admin = cluster[1].rest
    theirs = admin.post("/1.0/instances/c/exec?project=other", {"command": ["sh"], "wait-for-websocket": True},
                        wait=False)
    assert "fds" not in client.get(f"/1.0/operations/{theirs['id']}")["metadata"]
    refused(403, 'operator in project "other"', client.delete, f"/1.0/operations/{theirs['id']}")
    admin.request("DELETE", f"/1.0/operations/{theirs['id']}")


def check_project_administrator(cluster):
    admin, lead = cluster[1].rest, holder(cluster[1], "lead", {"team": "admin"})
    client, url = lead.client(cluster[2]), f"{GROUPS}/guests"
    guest = holder(cluster[1], "guests", {"other": "viewer"})
    assert (client.get(url)["permissions"], client.get(url)["identities"]) == ([], {})
    client.patch(url, {"permissions": [permission("team", "viewer")]})
    assert len(guest.client(cluster[1]).get("/1.0/projects")) == 2
    refused(403, 'admin in project "other"', client.patch, url, {"permissions": [permission("other", "operator")]})
    refused(403, "admin of the server", client.patch, url, {"permissions": [permission(SERVER, "viewer")]})
    refused(403, "admin of the server", client.patch, url, {"description": "mine"})
    refused(403, "admin of the server", client.patch, "/1.0/projects/team", {"config": {"restricted": "false"}})
    client.put(url, {"permissions": []})
    assert admin.get(url)["permissions"] == [permission("other", "viewer")]


def check_renamed_project(cluster):
    admin = cluster[1].rest
    admin.post("/1.0/projects", {"name": "before"})
    client = holder(cluster[1], "renamed", {"before": "viewer"}).client(cluster[2])
    admin.post("/1.0/projects/before", {"name": "after"})
    admin.post("/1.0/projects", {"name": "before"})
    assert client.get("/1.0/projects") == ["/1.0/projects/after"]
    admin.delete("/1.0/projects/after")
    admin.post("/1.0/projects", {"name": "after"})
    assert client.get("/1.0/projects") == [] and admin.get(f"{GROUPS}/renamed")["permissions"] == []


def check_streams(cluster):
    user = holder(cluster[1], "user", {"team": "operator", "other": "operator"})
    client = user.client(cluster[2])
    kept, events = Session(client, client, "other"), EventStream(client, "lifecycle", "&project=other")
    opened = [open_streams(member, user.client(member), cluster[1].rest, "team") for member in cluster]
    user.set_roles({"other": "operator"})
    for streams in opened:
        assert_ended(streams, cluster[1].rest, "team")
    kept.assert_answers()
    cluster[1].rest.patch("/1.0/instances/c?project=other", {"description": "after the change"})
    events.wait_for(lambda event: event["metadata"]["action"] == "instance-updated", SECONDS)

    download = begin(client, "GET", "/1.0/instances/c/files?project=other&path=/big")
    assert b" 200 " in download.recv(4096)
    user.set_roles({"other": "viewer"})
    assert_closes(kept.streams[0])
    assert read_to_end(download)[0] < BIG_BYTES // 8
    wait_until(lambda: events.error, SECONDS, "the end of a stream that would show secrets")
    events.close()
    return user


def check_blocked_certificate(cluster, user):
    user.set_roles({SERVER: "admin"})
    browser = Browser(cluster[2], log_in(cluster[1], user.base)[1])
    refused(400, "cannot block itself", browser.put, "/1.0/auth/identities/tls/user/state", {"action": "block"})
    check_shell_ends(cluster, browser, lambda: cluster[2].covey("auth", "identity", "block", "tls/user"))
    for client in (browser, *map(user.client, cluster)):
        refused(403, "has blocked", client.get, "/1.0")
    cluster[2].covey("auth", "identity", "unblock", "tls/user")
    assert user.fingerprint in str(browser.get("/1.0/certificates"))


def check_users(cluster, provider):
    admin, users = cluster[1].rest, "/1.0/auth/identities/oidc"
    provider.configure(cluster[1])
    alice = BearerClient(cluster[2], provider.token("alice", ["dev", "unknown"]))
    assert alice.get("/1.0")["auth"] == "trusted"
    refused(403, "alice@example.org is in no group", alice.get, "/1.0/instances?project=team")
    wait_until(lambda: admin.get(users) == [f"{users}/alice"], SECONDS, "the user's record")
    cluster[1].covey("auth", "identity", "group", "add", "oidc/alice@example.org", "guests")
    admin.post(GROUPS, {"name": "web", "permissions": permissions({"team": "operator"})})
    admin.post("/1.0/auth/identity-provider-groups", {"name": "dev", "groups": ["web"]})
    current = alice.get(CURRENT)
    assert (current["groups"], current["effective_groups"]) == (["guests"], ["guests", "web"]), current
    assert current["effective_permissions"] == permissions({"other": "viewer", "team": "operator"})
    assert BearerClient(cluster[2], provider.token("alice")).get("/1.0/projects") == ["/1.0/projects/other"]
    namesake = BearerClient(cluster[2], provider.token("mallory", email="alice@example.org"))
    refused(403, "is in no group", namesake.get, "/1.0/projects")
    requestor = alice.post("/1.0/instances/c/exec?project=team", {"command": ["true"]})["requestor"]
    assert (requestor["username"], requestor["protocol"]) == ("alice@example.org", "oidc")

    dev = "/1.0/auth/identity-provider-groups/dev"
    check_shell_ends(cluster, alice, lambda: admin.put(dev, {"groups": []}))
    admin.put(dev, {"groups": ["web"]})
    wait_until(lambda: len(admin.get(users)) == 2, SECONDS, "the second record")
    fails(cluster[1], "use its ID", "identity", "block", "oidc/alice@example.org")
    check_shell_ends(cluster, alice, lambda: cluster[1].covey("auth", "identity", "block", "oidc/alice"))
    for member in cluster:
        refused(403, "has blocked alice", BearerClient(member, provider.token("alice", ["dev"])).get, "/1.0")
    fails(cluster[1], "unblock it first", "identity", "delete", "oidc/alice")
    cluster[1].covey("auth", "identity", "delete", "oidc/mallory")
    assert admin.get(users) == [f"{users}/alice"]


def check_absent_member(cluster, viewer):
    """A member that has missed a change applies it when it returns."""
    cluster[2].kill()
    viewer.set_roles({"other": "viewer"})
    cluster[2].start()
    client = viewer.client(cluster[2])
    assert client.get("/1.0/projects") == ["/1.0/projects/other"]
    wait_until(lambda: client.get(CURRENT)["effective_permissions"] == permissions({"other": "viewer"}), SECONDS)


def check_start_without_leader(cluster, viewer):
    """A member knows the roles from its last run."""
    viewer.set_state("block")
    for member in cluster:
        member.kill()
    cluster[1].start(wait=False)

    def is_blocked():
        with contextlib.suppress(OSError):
            refused(403, "has blocked", viewer.client(cluster[1]).get, "/1.0")
            return True
    wait_until(is_blocked, SECONDS, "the refusal")


@test(300, cost="costly")
def groups_and_roles():
    needs_covey("LXD 5.0 has no roles")
    cluster = Cluster(2)
    fingerprint = cluster.import_image()
    for project in ("team", "other"):
        create_tenant_project(cluster, project, fingerprint, {"features.networks.zones": "true"})
    check_commands(cluster[2])
    viewer = holder(cluster[1], "viewers", {"team": "viewer"})
    auditor = holder(cluster[1], "auditors", {SERVER: "viewer"})
    operator = holder(cluster[1], "operators", {"other": "viewer"}, projects=("team",))
    check_viewer(cluster, viewer)
    check_secrets_of_operations(cluster, (viewer, auditor), operator)
    check_server_viewer(cluster, auditor)
    check_host_network(cluster, auditor, operator)
    check_image_server(cluster, auditor)
    check_two_roles(cluster, operator)
    check_project_administrator(cluster)
    check_renamed_project(cluster)
    check_blocked_certificate(cluster, check_streams(cluster))
    provider = Provider(cluster)
    check_users(cluster, provider)
    provider.close()
    if not cluster.single:
        check_absent_member(cluster, viewer)
    check_start_without_leader(cluster, viewer)


main()
