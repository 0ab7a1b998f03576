"""The manual's recipe for Glewlwyd, on a standalone server."""
import gzip
import http.client
import json
import pathlib
import sqlite3
import subprocess
import urllib.parse

import harness
from grants import permission
from harness import Cluster, main, needs_covey, test, wait_until
from oidc_provider import BearerClient

PASSWORD = "password"  # of the administrator in a new database


def unpack(directory: pathlib.Path, host: str) -> None:
    """Installing the package would start a service with the default password."""
    plan = subprocess.check_output(["apt-get", "-s", "install", "--no-install-recommends", "glewlwyd"], text=True)
    libraries = [line.split()[1] for line in plan.splitlines() if line.startswith("Inst lib")]
    subprocess.run(["apt-get", "-q", "download", "glewlwyd", *libraries], cwd=directory, check=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg", "-x", package, directory], check=True)
    with gzip.open(directory / "usr/share/doc/glewlwyd/database/init.sqlite3.sql.gz", "rt") as script:
        groups = '"groups":{"multiple":true,"read":true,"write":true},'
        sqlite3.connect(directory / "db").executescript(script.read().replace('"picture":', groups + '"picture":'))
    modules = {"user": "user", "user_middleware": "user_middleware", "client": "client", "user_auth_scheme": "scheme",
               "plugin": "plugin"}
    (directory / "usr/lib/glewlwyd/user_middleware").mkdir(exist_ok=True)
    (directory / "conf").write_text(
        f'port=4593; bind_address="{host}"; external_url="http://{host}:4593"; api_prefix="api"; log_mode="console";'
        f'login_url="login.html"; hash_algorithm="SHA512"; database={{type="sqlite3"; path="{directory}/db"}};'
        + "".join(f'{key}_module_path="{directory}/usr/lib/glewlwyd/{name}";' for key, name in modules.items()))


class Session:
    def __init__(self, host: str, user: str) -> None:
        self.host, self.cookie = host, ""
        self.cookie = self.send("POST", "/api/auth/", {"username": user, "password": PASSWORD})[0]["Set-Cookie"]

    def send(self, verb: str, path: str, body: dict | str | None = None) -> tuple:
        connection = http.client.HTTPConnection(self.host, 4593, timeout=harness.COMMAND_SECONDS)
        kind = "json" if isinstance(body, dict) else "x-www-form-urlencoded"
        connection.request(verb, path, json.dumps(body) if isinstance(body, dict) else body,
                           {"Cookie": self.cookie.split(";")[0], "Content-Type": f"application/{kind}"})
        with connection.getresponse() as reply:
            assert reply.status < 400, (path, reply.status, reply.read())
            return reply.headers, reply.read()


def register(admin: Session, issuer: str, callback: str) -> None:
    key = subprocess.check_output(["openssl", "genrsa", "2048"], text=True)
    admin.send("POST", "/api/mod/plugin/", {"module": "oidc", "name": "oidc", "display_name": "oidc", "parameters": {
        "iss": issuer, "jwt-type": "rsa", "jwt-key-size": "256", "key": key,
        "cert": subprocess.check_output(["openssl", "pkey", "-pubout"], input=key, text=True), "jwks-show": True,
        "access-token-duration": 3600, "refresh-token-duration": 3600, "code-duration": 600, "allow-non-oidc": True,
        **{f"auth-type-{name}-enabled": True for name in ("code", "id-token", "password", "refresh")},
        "pkce-allowed": True, "email-claim": "mandatory", "subject-type": "public", "scope": [],
        "additional-parameters": [{"user-parameter": "groups", "token-parameter": "groups"}],
        "claims": [{"name": "groups", "user-property": "groups", "type": "string", "mandatory": True}]}})
    admin.send("POST", "/api/client/", {"client_id": "covey", "confidential": False, "redirect_uri": [callback],
                                        "authorization_type": ["code"], "scope": [], "enabled": True})
    admin.send("POST", "/api/user/", {"username": "alice", "password": PASSWORD, "email": "alice@example.org",
                                      "scope": ["openid", "g_profile"], "groups": ["other", "dev"], "enabled": True})


def check_logins(member: harness.Member) -> None:
    issuer = f"http://{member.host}:4593/api/oidc"
    register(wait_until(lambda: Session(member.host, "admin"), 30, "Glewlwyd"), issuer,
             f"https://{member.core_address}/oidc/callback")
    member.covey("config", "set", f"core.https_address={member.core_address}", f"oidc.issuer={issuer}",
                 "oidc.client.id=covey", "oidc.scopes=openid", "oidc.tokens=userinfo", "oidc.groups.claim=groups")
    member.rest.post("/1.0/auth/groups", {"name": "web", "permissions": [permission("default", "viewer")]})
    member.rest.post("/1.0/auth/identity-provider-groups", {"name": "dev", "groups": ["web"]})
    alice, browser = Session(member.host, "alice"), member.tls()
    alice.send("PUT", "/api/auth/grant/covey", {"scope": "openid"})
    begun = browser.request("GET", "/oidc/login").headers
    query = urllib.parse.urlsplit(begun["Location"]).query
    callback = urllib.parse.urlsplit(alice.send("GET", f"/api/oidc/auth?{query}&g_continue")[0]["Location"])
    reply = browser.request("GET", f"{callback.path}?{callback.query}",
                            headers={"Cookie": begun["Set-Cookie"].split(";")[0]})
    assert reply.code == 302, (callback, reply.body)
    cookie = {"Cookie": "; ".join(one.split(";")[0] for one in reply.headers.get_all("Set-Cookie"))}
    grant = alice.send("POST", "/api/oidc/token",
                       f"grant_type=password&scope=openid&username=alice&password={PASSWORD}")
    program = BearerClient(member, json.loads(grant[1])["access_token"])
    assert browser.get("/1.0/profiles", headers=cookie) == program.get("/1.0/profiles") == ["/1.0/profiles/default"]
    wait_until(lambda: member.rest.get("/1.0/auth/identities/oidc"), 30, "the user's record")
    member.covey("auth", "identity", "block", "oidc/alice@example.org")
    harness.refused(403, "blocked", browser.get, "/1.0/profiles", headers=cookie)
    harness.refused(403, "blocked", program.get, "/1.0/profiles")


@test(300, real_network=True, cost="long", needs="packages")
def oidc_glewlwyd() -> None:
    needs_covey("OIDC")
    member, directory = Cluster(1, formed=False)[1], pathlib.Path(harness.CURRENT.dir, "glewlwyd")
    directory.mkdir()
    unpack(directory, member.host)
    environment = {"LD_LIBRARY_PATH": ":".join(map(str, directory.glob("usr/lib/*-linux-*"))),
                   "COVEY_TEST_ID": harness.CURRENT.id}
    with subprocess.Popen([directory / "usr/bin/glewlwyd", f"--config-file={directory}/conf"], env=environment) as idp:
        try:
            check_logins(member)
        finally:
            idp.kill()


if __name__ == "__main__":
    main()
