"""Secrets are shown only on request, and a request to restrict never yields more access."""
import json
import pathlib
import re
import sqlite3
import time

from harness import Cluster, client_certificate, main, needs_covey, refused, test, wait_until

SECRET = "c2VjcmV0c2VjcmV0"
SOURCES = pathlib.Path(__file__).parents[3]
WEEK_SECONDS = 7 * 24 * 3600


def add_client(member, name, *flags):
    token = member.covey("config", "trust", "add", "--name", name, "--quiet", *flags).stdout.split()[-1]
    client = member.tls(cert=client_certificate(name))
    client.post("/1.0/certificates", {"type": "client", "password": token})
    return client


def check_every_read(client, names):
    """Reads each route of the REST reference whose parameters `names` has, by the segment that precedes them."""
    reference = json.loads((SOURCES / "docs/reference/openapi.json").read_text())
    answered = 0
    for route in (path for path, methods in reference["paths"].items() if "get" in methods):
        url = re.sub(r"([^/]+)/{[^}]+}", lambda found: f"{found[1]}/{names.get(found[1], '{}')}", route)
        if "{" not in url and not url.endswith(("/events", "/sftp", "/export")):
            reply = client.request("GET", f"{url}?recursion=2")
            assert SECRET.encode() not in reply.body, (url, reply.body)
            answered += reply.code == 200
    assert answered > 40, answered


def check_round_trips(member, url, noun, secrets):
    """`noun` has the words of the commands before the verb, and the object's name."""
    words, name = noun
    shown = member.covey(*words, "show", *name).stdout
    assert SECRET not in shown + json.dumps(member.rest.get(url)), shown
    member.covey(*words, "edit", *name, stdin=shown)
    member.lxc(*words, "set", *name, "user.a", "b")
    member.lxc(*words, "edit", *name, stdin=member.lxc(*words, "show", *name).stdout)
    for key, value in secrets.items():
        member.rest.patch(url, {"config": {key: "true"}})
        assert member.covey(*words, "get", *name, key).stdout == f"{value}\n", key
        assert json.dumps(member.rest.get(f"{url}?reveal={key}")).count(SECRET) == 1, key


@test(120)
def secrets_are_shown_only_by_name():
    needs_covey("covey masks secrets")
    member = Cluster(1)[1]
    server = {"backups.target.a.secret_key": SECRET, "acme.eab.hmac": SECRET, "maas.api.key": f"a:b:{SECRET}",
              "core.proxy_https": f"http://user:{SECRET}@127.0.0.1:1"}
    network, zone = {"bgp.peers.a.password": SECRET}, {"peers.a.key": SECRET}
    bridge = {"ipv4.address": "none", "ipv6.address": "none", "bgp.peers.a.address": "127.0.0.9",
              "bgp.peers.a.asn": "65001"}
    for value in (True, "true"):
        refused(400, "give the secret itself", member.rest.patch, "/1.0", {"config": {"acme.eab.hmac": value}})
    refused(400, "give the secret itself", member.rest.post, "/1.0/network-zones",
            {"name": "a.test", "config": {"peers.a.key": "true"}})
    member.rest.patch("/1.0", {"config": server | {"core.proxy_http": "http://127.0.0.1:1"}})
    member.rest.post("/1.0/networks", {"name": "secretnet", "config": bridge | network})
    member.rest.post("/1.0/network-zones", {"name": "a.test", "config": zone})
    check_round_trips(member, "/1.0", (["config"], []), server)
    check_round_trips(member, "/1.0/networks/secretnet", (["network"], ["secretnet"]), network)
    check_round_trips(member, "/1.0/network-zones/a.test", (["network", "zone"], ["a.test"]), zone)
    assert member.rest.get("/1.0")["config"]["core.proxy_http"] == "http://127.0.0.1:1"

    dump = member.admin("init", "--dump").stdout
    outputs = [dump, member.covey("info").stdout, member.lxc("info").stdout,
               member.covey("network", "list", "-f", "json").stdout,
               member.covey("network", "zone", "list", "-f", "json").stdout]
    assert SECRET not in "".join(outputs), outputs
    check_every_read(member.rest, {"networks": "secretnet", "network-zones": "a.test", "backup-targets": "a"})
    member.preseed(dump)
    assert member.admin("init", "--dump", "--show-secrets").stdout.count(SECRET) == len(server) + 2

    viewer = add_client(member, "carol", "--restricted")
    make_viewer(member, "carol")
    for url in ("/1.0?", "/1.0/networks/secretnet?", "/1.0/networks?recursion=1&", "/1.0/network-zones?recursion=1&"):
        assert SECRET not in json.dumps(viewer.get(f"{url}reveal=*")), url
    member.rest.delete("/1.0/networks/secretnet")


def make_viewer(member, name):
    member.covey("auth", "group", "create", "readers", stdin="")
    member.covey("auth", "group", "permission", "add", "readers", "server", "viewer")
    member.covey("auth", "identity", "group", "add", f"tls/{name}", "readers")


@test(120)
def viewers_do_not_read_the_data_of_guests():
    needs_covey("covey's roles")
    member = Cluster(1)[1]
    viewer, operator = add_client(member, "carol", "--restricted"), add_client(member, "bob", "--projects=default")
    make_viewer(member, "carol")
    member.rest.patch("/1.0/profiles/default", {"config": {"cloud-init.user-data": SECRET, "user.user-data": SECRET}})
    member.covey("init", "--empty", "db", "-c", f"environment.PASSWORD={SECRET}", "-c", "user.team=shop", stdin="")
    member.covey("snapshot", "db", "one")
    for url in ("instances/db", "instances/db?recursion=1", "instances?recursion=1", "instances?page_size=5",
                "instances?recursion=2&all-projects=true", "instances/db/snapshots/one", "profiles/default",
                "instances/db/snapshots?recursion=1", "profiles?recursion=1", "profiles?recursion=1&all-projects=true",
                f"instances?filter=config.environment.PASSWORD+eq+{SECRET}&recursion=1",
                f"profiles?filter=config.user.user-data+eq+{SECRET}&recursion=1"):
        assert SECRET in json.dumps(operator.get(f"/1.0/{url}")), url
        seen = viewer.get(f"/1.0/{url}")
        assert SECRET not in json.dumps(seen) and (seen == []) == ("filter" in url), (url, seen)
    check_every_read(viewer, {"instances": "db", "containers": "db", "snapshots": "one", "profiles": "default",
                              "projects": "default", "storage-pools": "default", "members": member.name})
    before = viewer.request("GET", "/1.0/instances/db").headers["ETag"]
    member.covey("config", "set", "db", "environment.PASSWORD=other")
    assert viewer.request("GET", "/1.0/instances/db").headers["ETag"] == before
    config = viewer.get("/1.0/instances/db")["config"]
    assert (config["environment.PASSWORD"], config["user.team"]) == ("(hidden)", "shop"), config


@test(120)
def projects_restrict_a_client():
    needs_covey("LXD ignores the projects of an unrestricted client")
    member = Cluster(1)[1]
    member.rest.post("/1.0/projects", {"name": "shop"})
    assert add_client(member, "alice", "--projects=shop").get("/1.0/projects") == ["/1.0/projects/shop"]
    assert member.covey("config", "trust", "add", "--name=eve", "--projects=", check=False).returncode != 0
    token = {"name": "eve", "type": "client", "token": True}
    refused(400, "--restricted", member.rest.post, "/1.0/certificates", token | {"projects": ["shop"]})
    refused(400, 'Unknown field "restrict"', member.rest.post, "/1.0/certificates", token | {"restrict": True})
    add_client(member, "bob")
    urls = {one["name"]: f"/1.0/certificates/{one['fingerprint']}"
            for one in member.rest.get("/1.0/certificates?recursion=1")}
    refused(400, "must be restricted", member.rest.patch, urls["bob"], {"projects": ["shop"]})
    member.rest.patch(urls["alice"], {"restricted": False})


def restricted_by_upgrade(administrators):
    """Returns the names of the restricted certificates and tokens after the schema step."""
    steps = sorted((SOURCES / "storage/schema").glob("[0-9]*.sql"))
    step = next(one for one in steps if "restrict_clients" in one.name)
    database = sqlite3.connect(":memory:")
    for earlier in steps[:steps.index(step)]:
        database.executescript(earlier.read_text())
    for name in ("alice", *administrators):
        database.execute("INSERT INTO certificates (fingerprint, type, name, certificate) VALUES (?1, 1, ?1, '')",
                         [name])
    database.execute("INSERT INTO certificates_projects (certificate_id, project_id) VALUES (1, 1)")
    for name, projects in (("for shop", ["shop"]), ("for all", [])):
        database.execute("INSERT INTO tokens (uuid, kind, name, secret_sha256, request) VALUES (?1, 2, ?1, '', ?2)",
                         [name, json.dumps({"restricted": False, "projects": projects})])
    database.executescript(step.read_text())
    return {name for (name,) in database.execute("SELECT name FROM certificates WHERE restricted UNION "
                                                 "SELECT name FROM tokens WHERE request ->> 'restricted'")}


@test(30)
def upgrade_restricts_clients_with_projects():
    assert restricted_by_upgrade(["root"]) == {"alice", "for shop"}
    assert restricted_by_upgrade([]) == {"for shop"}


@test(120, cost="slow")
def tokens_expire_after_a_week():
    needs_covey("LXD's tokens never expire")
    member = Cluster(1)[1]
    token = member.rest.post("/1.0/certificates", {"name": "a", "type": "client", "token": True}, wait=False)

    def lasts_a_week():
        expires_ns = int(re.search(r"\d+", member.admin("sql", "global", "SELECT expires_at FROM tokens").stdout)[0])
        return abs(expires_ns / 1e9 - time.time() - WEEK_SECONDS) < 600
    assert lasts_a_week()
    member.admin("sql", "global", "UPDATE tokens SET expires_at = 0")  # as version 0.5 stored it
    wait_until(lasts_a_week, 90, "an expiry for the old token")
    wait_until(lambda: member.rest.get(f"/1.0/operations/{token['id']}")["metadata"]["expiresAt"]
               != token["metadata"]["expiresAt"], 10, "the new expiry in the list of tokens")


@test(120)
def tenants_cannot_reach_the_host_by_default():
    needs_covey("LXD restricts only projects with restricted=true")
    member = Cluster(1)[1]
    admin = member.rest
    for project in ("shop", "open"):
        admin.post("/1.0/projects", {"name": project, "config": {"restricted": "false"} if project == "open" else {}})
        admin.patch(f"/1.0/profiles/default?project={project}",
                    {"devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})
    tenant = add_client(member, "alice", "--projects=shop,open")
    empty, own = {"source": {"type": "none"}}, "/1.0/instances/own?project=shop"
    tenant.post("/1.0/instances?project=shop", empty | {"name": "own"})
    tenant.post("/1.0/instances/own/snapshots?project=shop", {"name": "allowed"})
    privileged = {"config": {"security.privileged": "true"}}
    for settings in (privileged, {"config": {"raw.lxc": "lxc.cap.drop="}},
                     {"devices": {"d": {"type": "disk", "source": member.test.dir, "path": "/mnt"}}}):
        for call, url, body in ((tenant.patch, own, {}), (tenant.patch, "/1.0/profiles/default?project=shop", {}),
                                (tenant.post, "/1.0/instances?project=shop", empty | {"name": "new"}),
                                (tenant.post, "/1.0/profiles?project=shop", {"name": "new"})):
            refused(403, "an administrator can", call, url, body | settings)
    refused(403, "security.unmapped", tenant.post, "/1.0/storage-pools/default/volumes/custom?project=shop",
            {"name": "v", "config": {"security.unmapped": "true"}})
    tenant.post("/1.0/instances?project=open", empty | {"name": "wide"} | privileged)
    refused(403, "Privileged", tenant.post, "/1.0/instances/wide?project=open", {"migration": True, "project": "shop"})

    admin.patch(own, privileged)
    admin.post("/1.0/instances/own/snapshots?project=shop", {"name": "privileged"})
    tenant.patch(own, {"config": {"user.a": "b"}})
    refused(403, "Privileged", tenant.post, "/1.0/instances?project=shop",
            {"name": "new", "source": {"type": "copy", "source": "own"}})
    tenant.patch(own, {"config": {"security.privileged": ""}})
    tenant.put(own, {"restore": "privileged"})  # a rollback keeps the present security keys
    assert "security.privileged" not in admin.get(own)["expanded_config"]
    admin.patch(own, {"devices": {"d": {"type": "disk", "source": member.test.dir, "path": "/mnt"}}})
    admin.post("/1.0/instances/own/snapshots?project=shop", {"name": "mounting"})
    tenant.put(own, tenant.get(own) | {"devices": {}})
    refused(403, "not backed by a pool", tenant.put, own, {"restore": "mounting"})
    admin.patch("/1.0/projects/shop", {"config": {"restricted.containers.nesting": "allow"}})
    tenant.patch(own, {"config": {"security.nesting": "true"}})


main()
