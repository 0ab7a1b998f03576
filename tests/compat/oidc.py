"""Logins with a real OpenID Connect provider: tokens, keys, outages and the clients. oidc_guide.py runs the manual."""
import concurrent.futures
import hashlib
import hmac
import json
import os
import pathlib
import subprocess
import time
import urllib.parse

import grpc

import harness
from background import speed_up
from harness import (EventStream, certificate_body, client_certificate, main, needs_covey, program, refused, test,
                     wait_until)
from oidc_provider import AUDIENCE, SECRET, BearerClient, Provider, encode

TOLERANCE_S = 60
WARNING = "OIDC provider unavailable"


def set_up(count):
    """The provider's group `dev` operates the project `shop`."""
    needs_covey("OIDC")
    speed_up(10)
    cluster = harness.Cluster(count)
    admin = cluster[1].rest
    admin.post("/1.0/projects", {"name": "shop", "config": {"features.profiles": "false", "features.images": "false"}})
    admin.post("/1.0/auth/groups", {"name": "web", "permissions": [
        {"entity_type": "project", "url": "/1.0/projects/shop", "entitlement": "operator"}]})
    admin.post("/1.0/auth/identity-provider-groups", {"name": "dev", "groups": ["web"]})
    return cluster, Provider(cluster)


def configure(member, **keys):
    member.rest.patch("/1.0", {"config": {f"oidc.{key.replace('_', '.')}": value for key, value in keys.items()}})


def name_of(member, token):
    return BearerClient(member, token).get("/1.0")["auth_user_name"]


def projects_of(client):
    reply = client.request("GET", "/1.0/projects")
    return [] if reply.code == 403 and "in no group" in reply.json["error"] else reply.metadata


def check_settings(cluster, provider):
    admin, good = cluster[2].rest, provider.config()
    assert BearerClient(cluster[2], "anything").get("/1.0")["auth_methods"] == ["tls"]
    for key, value, rule in (
            ("oidc.issuer", "http://id.example", "https://"), ("oidc.issuer", f"{provider.issuer}?a", "query"),
            ("oidc.issuer", f"{provider.issuer}/", "must match exactly"),
            ("oidc.issuer", f"{provider.issuer}/realm", "HTTP status 404"),
            ("oidc.issuer", "https://127.0.0.1:9", "Cannot use"), ("oidc.ca_cert", "", "certificate"),
            ("oidc.ca_cert", "text", "PEM"), ("oidc.client.id", "a\r\nb: c", "without spaces"),
            ("oidc.scopes", "email", "openid"), ("oidc.tokens", "any", "jwt or userinfo")):
        error = refused(400, rule, admin.patch, "/1.0", {"config": good | {key: value}})
        assert key in error.text or not value, error
    assert not [key for key in admin.get("/1.0")["config"] if key.startswith("oidc.")]
    provider.configure(cluster[2])


def check_challenge(cluster, provider):
    """The requests with which incus and lxc begin."""
    member = cluster[2]
    server = member.tls(cert=client_certificate("unknown")).get("/1.0")
    assert (server["auth"], server["auth_methods"]) == ("untrusted", ["tls", "oidc"]), server
    assert {"oidc", "oidc_scopes", "oidc_groups_claim", "auth_user"} <= set(server["api_extensions"])
    refused(403, "not authorized", member.tls().get, "/1.0/projects")
    configure(cluster[1], device_client_id="other", scopes="openid,email")
    for path in ("/1.0", "/1.0/projects"):
        reply = member.tls().request("GET", path, headers={"Authorization": "Bearer", "X-LXD-OIDC": "true"})
        assert reply.code == reply.json["error_code"] == 401, reply.body
        for prefix in ("X-Incus-OIDC", "X-LXD-OIDC"):
            assert [reply.headers[f"{prefix}-{name}"] for name in ("issuer", "clientid")] == [provider.issuer, "other"]
        assert reply.headers["X-Incus-OIDC-scopes"] == "openid,email"
        assert json.loads(reply.headers["X-LXD-OIDC-scopes"]) == ["openid", "email"]
        assert reply.headers["X-LXD-OIDC-groups-claim"] == "groups"
    assert name_of(member, provider.token("alice", client_id="other")) == "alice@example.org"
    configure(cluster[1], device_client_id="", scopes="")


def check_bad_tokens(cluster, provider):
    member, now, good = cluster[2], int(time.time()), provider.token("alice", ["dev"])
    header, claims, signature = good.split(".")
    symmetric = f"{encode({'alg': 'HS256', 'kid': 'rsa1'})}.{claims}"
    for cause, token in (
            ("has expired", provider.token("alice", exp=now - TOLERANCE_S - 1)),
            ("no valid exp", provider.token("alice", exp=None)),
            ("not valid yet", provider.token("alice", nbf=now + 900)),
            ("its issuer", provider.token("alice", iss=f"{provider.issuer}/")),
            ("another application", provider.token("alice", client_id="other")),
            ("no valid sub", provider.token("alice", sub=None)),
            ("unsigned", f"{encode({'alg': 'none'})}.{claims}."), ("unsigned", f"{header}.{claims}."),
            ("algorithm", f"{symmetric}.{encode(hmac.digest(b'key', symmetric.encode(), hashlib.sha256))}"),
            ("signature is wrong", f"{header}.{provider.token('root').split('.')[1]}.{signature}"),
            ("signature is wrong", provider.token("alice", key="ec1", header={"kid": "rsa1"})),
            ("not signed by a current key", provider.token("alice", key="ec-foreign")),
            ("oidc.tokens=userinfo", "opaque"), ("characters", f"ö{good}"),
            ("longer than 16384 bytes", provider.token("alice", padding="x" * 14000))):
        reply = BearerClient(member, token).request("GET", "/1.0/projects")
        assert reply.code == 401 and cause in reply.json["error"], (cause, reply.code, reply.body)
        assert reply.headers["X-Incus-OIDC-issuer"] == provider.issuer
        refused(401, cause, BearerClient(member, token).post, "/1.0/profiles", {"name": "p"})
    refused(401, "has expired", BearerClient(member, provider.token("alice", exp=1)).websocket, "/1.0/events")
    configure(cluster[1], audience=AUDIENCE)
    assert name_of(member, provider.token("alice", aud=["a", AUDIENCE], client_id="other"))
    refused(401, "another application", name_of, member, provider.token("alice", aud="covey"))
    configure(cluster[1], audience="")
    trusted = client_certificate("trusted")
    member.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(trusted)})
    assert BearerClient(member, "bad", cert=trusted).get("/1.0")["auth_user_method"] == "tls"


def check_identities(cluster, provider):
    many = [f"group-{number:04}" for number in range(750)]
    for member in cluster.members:
        for token in (provider.token("alice", ["dev"], key="ec1"), provider.token("alice", [*many, "dev"]),
                      provider.token("alice", "dev", header={"alg": "PS384"}),
                      provider.token("alice", ["dev"], exp=int(time.time()) - 1)):
            assert BearerClient(member, token).get("/1.0/projects") == ["/1.0/projects/shop"]
        # Requests of one connection share no response, even if only their groups differ.
        client = BearerClient(member, "", keep_alive=True)
        tokens = {("alice", 1): provider.token("alice", ["dev"]), ("alice", 0): provider.token("alice"),
                  ("bob", 0): provider.token("bob")}
        for (user, projects), client.token in list(tokens.items()) * 2:
            server = client.get("/1.0")
            assert (server["auth_user_name"], server["auth_user_method"]) == (f"{user}@example.org", "oidc")
            assert len(projects_of(client)) == projects
        client.close()
        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            seen = pool.map(lambda token, at=member: projects_of(BearerClient(at, token)), [*tokens.values()] * 8)
            assert [len(projects) for projects in seen] == [1, 0, 0] * 8
        refused(403, "in no group", BearerClient(member, tokens["bob", 0]).get, "/1.0/instances?project=shop")
        done = BearerClient(member, tokens["alice", 1]).post(
            "/1.0/instances?project=shop", {"name": f"via-{member.name}", "source": {"type": "none"}})
        assert (done["requestor"]["username"], done["requestor"]["protocol"]) == ("alice@example.org", "oidc"), done
    assert name_of(cluster[1], provider.token("mallory", email="alice@example.org", email_verified=False)) == "mallory"
    configure(cluster[1], groups_claim="realm.roles", claim="nickname")
    client = BearerClient(cluster[2], provider.token("carol", realm={"roles": ["dev"]}, nickname="Çarol, 100%"))
    assert client.get("/1.0")["auth_user_name"] == "Çarol, 100%" and client.get("/1.0/projects")
    configure(cluster[1], groups_claim="groups", claim="")


def check_grpc(cluster, provider):
    member = cluster[2]
    certificate = member.certificate()
    name = subprocess.run(["openssl", "x509", "-noout", "-ext", "subjectAltName"], input=certificate, text=True,
                          capture_output=True, check=True).stdout.split("DNS:")[1].split(",")[0].strip()
    with grpc.secure_channel(member.core_address, grpc.ssl_channel_credentials(certificate.encode()),
                             [("grpc.ssl_target_name_override", name)]) as channel:
        def list_projects(token):
            return channel.unary_unary("/covey.v1.Projects/ListProjects")(
                b"", metadata=[("authorization", f"Bearer {token}")], timeout=60)
        projects = list_projects(provider.token("alice", [*(f"group-{n:04}" for n in range(750)), "dev"]))
        assert b"/shop" in projects and b"/default" not in projects, projects
        try:
            list_projects(provider.token("alice", exp=1))
            raise AssertionError("accepted an expired token")
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.UNAUTHENTICATED and "has expired" in error.details(), error
            assert dict(error.trailing_metadata())["x-incus-oidc-issuer"] == provider.issuer


ONE_DAY = "Max-Age=86400;"


def begin_login(member, provider, user):
    """Returns the callback's path, and the cookie of the attempt."""
    reply = member.tls().request("GET", "/oidc/login")
    assert reply.code == 302 and "SameSite=Lax" in reply.headers["Set-Cookie"], (reply.code, reply.body)
    callback = urllib.parse.urlsplit(provider.log_in(reply.headers["Location"], user))
    return f"{callback.path}?{callback.query}", {"Cookie": reply.headers["Set-Cookie"].split(";")[0],
                                                 "Host": callback.netloc}


def log_in(cluster, provider, user):
    """Begins on one member and ends on another, as behind a load balancer."""
    path, headers = begin_login(cluster[1], provider, user)
    reply = cluster[2].tls().request("GET", path, headers=headers)
    assert (reply.code, reply.headers["Location"]) == (302, "/ui/"), reply.body
    assert cluster[2].tls().request("GET", path, headers=headers).code == 403, "the code worked twice"
    assert any(ONE_DAY in one for one in reply.headers.get_all("Set-Cookie")), reply.headers
    return {"Cookie": next(one for one in reply.headers.get_all("Set-Cookie") if "covey-login" in one).split(";")[0]}


def check_browser_logins(cluster, provider):
    cluster[1].rest.patch("/1.0", {"config": {"core.login_expiry": "30d"}})  # does not extend the logins of accounts
    provider.set_groups("alice", "dev")
    path, headers = begin_login(cluster[1], provider, "alice")
    for foreign in ({}, begin_login(cluster[1], provider, "bob")[1]):
        reply = cluster[1].tls().request("GET", path, headers=foreign)
        assert reply.code == 403 and b"not started in this browser" in reply.body, reply.body
    configure(cluster[1], client_id="covey-web", client_secret="wrong", device_client_id="covey")
    path, headers = begin_login(cluster[1], provider, "alice")
    assert b"invalid_client" in cluster[1].tls().request("GET", path, headers=headers).body
    configure(cluster[1], client_secret=SECRET)
    cluster[2].rest.put("/1.0", cluster[2].rest.get("/1.0"))  # keeps the secret, which is not shown
    assert SECRET not in cluster[2].covey("config", "show").stdout
    cookie, browser = log_in(cluster, provider, "alice"), cluster[1].tls()
    assert browser.get("/1.0/projects", headers=cookie) == ["/1.0/projects/shop"]
    assert browser.get("/1.0", headers=cookie)["auth_user_name"] == "alice@example.org"
    refused(403, "login link requires", browser.post, "/1.0/auth/logins", {}, headers=cookie)
    assert "alice@example.org" in cluster[1].covey("config", "login", "list").stdout
    assert browser.request("GET", "/oidc/logout", headers=cookie).code == 302
    refused(403, "not authorized", cluster[2].tls().get, "/1.0/projects", headers=cookie)
    configure(cluster[1], client_id="covey", client_secret="", device_client_id="")

    link = BearerClient(cluster[2], provider.token("bob", ["dev"])).post("/1.0/auth/logins", {})
    reply = browser.request("POST", "/1.0/auth/login", {"secret": link["secret"]})
    assert ONE_DAY in reply.headers["Set-Cookie"], reply.headers
    cookie = {"Cookie": reply.headers["Set-Cookie"].split(";")[0]}
    assert browser.get("/1.0/projects", headers=cookie) == ["/1.0/projects/shop"]
    refused(403, "login link requires", browser.post, "/1.0/auth/logins", {}, headers=cookie)
    cluster[1].covey("auth", "identity", "block", "oidc/bob@example.org")
    refused(403, "blocked", browser.get, "/1.0/projects", headers=cookie)
    cluster[1].covey("auth", "identity", "unblock", "oidc/bob@example.org")


def check_stream_expiry(cluster, provider):
    member = cluster[2]
    token = provider.token("alice", ["dev"], exp=int(time.time()) - TOLERANCE_S + 8)
    short = EventStream(BearerClient(member, token), query="&project=shop")
    long = EventStream(BearerClient(member, provider.token("alice", ["dev"])), query="&project=shop")
    harness.CURRENT.streams += [short, long]
    wait_until(lambda: short.error, 25, "the end of the stream")
    refused(401, "has expired", name_of, member, token)
    member.rest.delete(f"/1.0/instances/via-{cluster[1].name}?project=shop")
    long.wait_for(lambda event: event["metadata"].get("action") == "instance-deleted", 30)


def warnings(member):
    return [one for one in member.rest.get("/1.0/warnings?recursion=1")
            if one["type"] == WARNING and one["status"] != "resolved"]


def check_keys(cluster, provider):
    member = cluster[2]
    old, new = provider.token("alice"), provider.token("alice", key="rsa2", iat=None)
    provider.publish("rsa2", "ec1")
    assert name_of(member, old), "the member has not fetched the keys yet"
    assert name_of(member, new), "a new key works at once"
    refused(401, "not signed by a current key", name_of, member, old)
    unknown = [provider.token(f"user{number}", key="ec-foreign", iat=1) for number in range(30)]
    fetches, began = provider.requests("/jwks"), time.monotonic()
    for token in unknown:
        refused(401, "not signed by a current key", name_of, member, token)
    assert provider.requests("/jwks") - fetches <= time.monotonic() - began + 1, "more than one fetch a second"

    provider.stop()
    member.restart()
    assert name_of(member, provider.token("bob", key="rsa2")), "the keys are stored"
    refused(503, "keys of the OIDC provider are unavailable", name_of, member, provider.token("bob", key="ec2"))
    wait_until(lambda: warnings(member), 60, "the warning")
    configure(member, claim="sub")
    assert name_of(member, new) == "alice"
    late = member
    if not cluster.single:
        late = cluster.add()
        late.join(cluster[1])
        refused(503, "keys of the OIDC provider are unavailable", name_of, late, new)
    provider.start()
    wait_until(lambda: name_of(late, new), 60, "the keys")
    wait_until(lambda: not warnings(member), 60, "the end of the warning")


def check_issuer_removed(cluster, provider):
    cookie, token = log_in(cluster, provider, "alice"), provider.token("alice", ["dev"], key="rsa2")
    stream = EventStream(BearerClient(cluster[2], token), query="&project=shop")
    harness.CURRENT.streams.append(stream)
    configure(cluster[1], issuer="")
    refused(403, "not authorized", BearerClient(cluster[2], token).get, "/1.0/projects")
    refused(403, "not authorized", cluster[2].tls().get, "/1.0/projects", headers=cookie)
    wait_until(lambda: stream.error, 25, "the end of the stream")
    assert b"OIDC is not configured" in cluster[2].tls().request("GET", "/oidc/login").body


@test(400, cost="costly")
def oidc_tokens():
    """Settings, good and bad tokens over REST and gRPC, browser logins, key rotation, and a provider that is down."""
    cluster, provider = set_up(2)
    for check in (check_settings, check_challenge, check_bad_tokens, check_identities, check_grpc, check_browser_logins,
                  check_stream_expiry, check_keys, check_issuer_removed):
        check(cluster, provider)
    provider.close()


class User:
    """A user's own configuration of a command-line client."""

    def __init__(self, member, provider, client, name):
        self.member, self.provider, self.client, self.name = member, provider, client, name
        self.directory = pathlib.Path(harness.CURRENT.dir, f"{os.path.basename(client)}-{name}")
        self.environment = {"COVEY_CONF": str(self.directory), "INCUS_CONF": str(self.directory),
                            "SSL_CERT_FILE": provider.certificate}
        self.tokens = self.directory / "oidctokens" / "cloud.json"

    def run(self, *words, **options):
        return self.member.run([self.client, *words], stdin="", env=self.environment, **options)

    def log_in(self, *words, code=0):
        return self.provider.run_logging_in([self.client, *words], self.name,
                                            self.member.environment() | self.environment, code)

    def add_remote(self):
        output = self.log_in("remote", "add", "cloud", self.member.core_address, "--accept-certificate")
        self.run("remote", "switch", "cloud")
        return output

    def change_tokens(self, **fields):
        self.tokens.write_text(json.dumps(json.loads(self.tokens.read_text()) | fields))

    def short_token(self, seconds):
        return self.provider.token(self.name, ["dev"], exp=int(time.time()) - TOLERANCE_S + seconds)


def check_incus(user):
    user.add_remote()
    user.run("launch", "busybox", "c1")
    user.change_tokens(access_token=user.short_token(-1))
    assert user.run("list", "-c", "n", "-f", "csv").stdout == "c1\n", "a refresh"
    # The command outlasts its token, and the client waits for it on an event stream.
    user.change_tokens(access_token=user.short_token(5))
    assert user.run("exec", "c1", "--", "sh", "-c", "sleep 6; echo done").stdout == "done\n"
    large = user.directory / "large"
    large.write_text("x" * (1 << 20))
    user.run("file", "push", str(large), "c1/tmp/large")
    assert user.run("file", "pull", "c1/tmp/large", "-").stdout == large.read_text()
    user.run("config", "set", "c1", *(f"user.{key}={'x' * 50_000}" for key in "xy"))  # too much for untrusted clients


def check_covey(user):
    provider, member = user.provider, user.member
    assert "Logged in to cloud as alice@example.org" in user.add_remote()
    assert user.tokens.stat().st_mode & 0o777 == 0o600
    assert "oidc" in user.run("remote", "list").stdout
    assert user.run("exec", "c1", "--", "hostname").stdout == "c1\n"
    user.change_tokens(access_token=user.short_token(-1))
    user.run("file", "push", provider.certificate, "c1/root/file")
    backup = str(user.directory / "backup.tar")
    user.run("export", "c1", backup, "--compression", "none")
    user.change_tokens(access_token=user.short_token(-1))
    user.run("import", backup, "c2")
    source = json.loads(user.run("query", "/1.0/instances/c2?project=shop").stdout)["location"]
    user.run("move", "c2", "--target", "node2" if source == "node1" else "node1")
    assert "BEGIN CERTIFICATE" in user.run("file", "pull", "c2/root/file", "-").stdout
    user.run("delete", "c2")
    for stale in ({"renew_at": 1}, {"access_token": user.short_token(-1)}):
        user.change_tokens(**stale)
        renewals = provider.requests("/token")
        commands = [("list", "-c", "n", "-f", "csv"), ("query", "/1.0/instances?project=shop")] * 2
        with concurrent.futures.ThreadPoolExecutor(len(commands)) as pool:
            assert all("c1" in result.stdout for result in pool.map(lambda words: user.run(*words), commands))
        assert provider.requests("/token") == renewals + 1, "parallel commands must renew once"

    user.change_tokens(access_token=user.short_token(4))
    log = user.directory / "events"
    with open(log, "w", encoding="utf-8") as output, subprocess.Popen(
            [user.client, "monitor", "--type", "lifecycle", "--format", "json"], stdout=output,
            env=member.environment() | user.environment) as monitor:
        try:
            wait_until(lambda: provider.requests("/token") == renewals + 2, 60, "the monitor's renewal")
            user.run("config", "set", "c1", "user.a=1")
            wait_until(lambda: "instance-updated" in log.read_text(), 30, "an event after the renewal")
        finally:
            monitor.terminate()

    provider.stop()
    user.change_tokens(renew_at=1)
    assert "c1" in user.run("list").stdout, "a valid token works while the provider is down"
    user.change_tokens(access_token=user.short_token(-1))
    assert "Cannot ask the OIDC provider" in user.run("list", check=False).stderr
    provider.start()
    user.change_tokens(refresh_token="withdrawn")
    assert "c1" in user.log_in("list")

    secret = member.covey("config", "trust", "add", "--name", "script", "--quiet").stdout.split()[-1]
    user.run("remote", "add", "script", member.core_address, "--token", secret)
    assert json.loads(user.run("query", "script:/1.0").stdout)["auth_user_method"] == "tls"
    user.run("remote", "rename", "cloud", "renamed")
    assert "c1" in user.run("list").stdout
    user.run("remote", "switch", "local")
    user.run("remote", "remove", "renamed")
    assert not os.listdir(user.tokens.parent)


def check_opaque_tokens(cluster, user):
    provider, member = user.provider, user.member
    provider.set(opaque=True)
    configure(cluster[1], tokens="userinfo")
    user.add_remote()
    client = BearerClient(member, json.loads(user.tokens.read_text())["access_token"])
    assert "." not in client.token
    questions = provider.requests("/me")
    for _ in range(5):
        assert client.get("/1.0/projects") == ["/1.0/projects/shop"]
        refused(401, "does not accept it", name_of, member, "unknown")
    assert provider.requests("/me") - questions <= 3, "the answers are cached"
    assert member.tls().get("/1.0/projects", headers=log_in(cluster, provider, user.name)) == ["/1.0/projects/shop"]

    # A provider that hangs delays only the requests that need it.
    provider.set(hangs=True)
    questions = provider.requests("/me")
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        waits = [pool.submit(refused, 503, "cannot check the token now", name_of, member, f"new{n}") for n in range(8)]
        wait_until(lambda: provider.requests("/me") >= questions + 8, 30, "the questions")
        assert member.rest.get("/1.0/projects") and not all(wait.done() for wait in waits)
        provider.stop()
        for wait in waits:
            wait.result()
    assert client.get("/1.0/projects") == ["/1.0/projects/shop"]


@test(400, cost="long")
def oidc_clients():
    """The stock incus and covey through a member that is not the leader: logins, renewals, and opaque tokens."""
    cluster, provider = set_up(2)
    cluster.import_image()
    provider.configure(cluster[1])
    provider.set_groups("alice", "dev")
    check_incus(User(cluster[2], provider, "incus", "alice"))
    check_covey(User(cluster[2], provider, program("covey"), "alice"))
    provider.set_groups("bob", "dev")
    check_opaque_tokens(cluster, User(cluster[2], provider, program("covey"), "bob"))
    cluster[1].covey("delete", "--force", "c1", "--project", "shop")
    provider.close()


@test(180)
def oidc_two_subjects():
    """As at Okta, an access token's subject is the login name, and an ID token's is the user's ID."""
    cluster, provider = set_up(2)
    member = cluster[1]
    provider.configure(member)
    configure(member, scopes="openid,email")  # Only the access token has the groups.

    def token(user):
        return provider.token(user, ["dev"], sub=f"login-{user}", email=None)

    def browser(user):
        provider.set(accessToken=provider.token(user, ["dev"], sub=f"login-{user}"))
        return log_in(cluster, provider, user)

    def codes(user, cookie):
        return [member.tls().request("GET", "/1.0/profiles?project=shop", headers=headers).code
                for headers in (cookie, {"Authorization": f"Bearer {token(user)}"})]
    cookie = browser("alice")
    for name in ("alice", "login-alice", "alice@example.org"):
        for action, code in (("block", 403), ("unblock", 200)):
            member.covey("auth", "identity", action, f"oidc/{name}")
            assert codes("alice", cookie) == [code, code], (action, name)
    member.covey("auth", "identity", "group", "add", "oidc/alice@example.org", "web")
    assert [one["groups"] for one in member.rest.get("/1.0/auth/identities/oidc?recursion=1")] == [["web"]] * 2
    BearerClient(member, token("alice")).post("/1.0/instances?project=shop", {"name": "c1", "source": {"type": "none"}})
    assert "/1.0/instances/c1" in member.covey("audit", "--user", "alice@example.org", "-f", "json").stdout

    # A block outlasts the first browser login, and an equal address links nobody.
    name_of(member, provider.token("login-bob", email="alice@example.org"))
    assert wait_until(lambda: member.rest.get("/1.0/auth/identities/oidc/login-bob"), 30, "the record")["groups"] == []
    member.covey("auth", "identity", "block", "oidc/login-bob")
    assert codes("bob", browser("bob")) == [403, 403] and codes("alice", cookie) == [200, 200]
    provider.close()


@test(180)
def oidc_behind_haproxy():
    """The manual's configuration works, and a proxy that ends TLS is named as the cause."""
    cluster, provider = set_up(1)
    member, directory = cluster[1], pathlib.Path(harness.CURRENT.dir)
    provider.configure(member)
    provider.set_groups("alice", "dev")
    proxy_host = f"{cluster.prefix}.5"
    member.covey("config", "set", f"core.https_trusted_proxy={proxy_host}", "core.https_address=[::]:8444")
    manual = pathlib.Path(harness.ROOT, "docs/guide/clients.md").read_text(encoding="utf-8")
    recipe = manual[manual.index("listen covey"):].split("```")[0]
    (directory / "proxy.pem").write_text("".join((directory / f"provider.{end}").read_text() for end in ("crt", "key")))
    (directory / "proxy.cfg").write_text(
        recipe.replace(":443", f"{proxy_host}:443").replace("192.0.2.11:8443", f"{member.host}:8444")
        + f"source {proxy_host}\nlisten http\nmode http\nserver a {member.host}:8444 ssl verify none\n"
        + f"bind {proxy_host}:444 ssl crt {directory}/proxy.pem alpn h2,http/1.1\n")
    with subprocess.Popen(["haproxy", "-q", "-db", "-n", "100", "-f", directory / "proxy.cfg"]) as proxy:
        try:
            wait_until(lambda: member.tls(address=f"{proxy_host}:443").get("/1.0"), 30, "the proxy")
            user = User(member, provider, program("covey"), "alice")
            user.log_in("remote", "add", "cloud", f"{proxy_host}:443", "--accept-certificate")
            user.run("init", "--empty", "cloud:c1")
            record = json.loads(member.covey("audit", "--user", "alice", "-f", "json").stdout)[0]
            assert record["address"].startswith("127.") and proxy_host not in record["address"], record
            refusal = user.run("remote", "add", "http", f"{proxy_host}:444", "--accept-certificate", check=False)
            assert "answers REST but not gRPC" in refusal.stderr, refusal
        finally:
            proxy.terminate()
    provider.close()


@test(900, real_network=True, cost="long", needs="packages")
def oidc_incus_7():
    """This version adds PKCE, and requests the scopes that the server names."""
    script = os.path.join(os.path.dirname(__file__), "fetch-incus-client.sh")
    incus = subprocess.run([script], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    cluster, provider = set_up(1)
    provider.configure(cluster[1])
    provider.set_groups("alice", "dev")
    user = User(cluster[1], provider, incus, "alice")
    user.add_remote()
    assert "nobody@example.org is in no group" in User(cluster[1], provider, incus, "nobody").log_in(
        "remote", "add", "cloud", cluster[1].core_address, "--accept-certificate", code=1)
    user.change_tokens(access_token=user.short_token(-1))
    user.run("create", "--empty", "c1")
    assert cluster[1].rest.get("/1.0/instances?project=shop") == ["/1.0/instances/c1?project=shop"]
    provider.close()


main()
