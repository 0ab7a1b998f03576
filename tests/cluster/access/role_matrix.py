"""Every public method with every role, over REST and gRPC. The calls and the expected results are generated from the
API definition, without any code of the server. Requests name a project, but only objects that do not exist."""
import base64
import concurrent.futures
import dataclasses
import json
import os
import pathlib
import re
import sys

import grpc

from grants import GROUPS, SERVER, holder, permissions
from harness import ROOT, Cluster, main, needs_covey, test, wait_until
from oidc_provider import BearerClient, Provider

sys.path.insert(0, os.path.join(ROOT, "docs", "tools"))
from api_definition import Definition  # noqa: E402

SECONDS = 60
RUNS_AT_A_TIME = 8
LEVELS = {None: 0, "viewer": 1, "operator": 2, "admin": 3}
PROJECT_ROLES = {"ROLE_NONE": None, "ROLE_VIEWER": "viewer", "ROLE_OPERATOR": "operator", "ROLE_PROJECT_ADMIN": "admin"}
ROLES = {
    "nothing": {},
    "viewer": {"mine": "viewer"},
    "operator": {"mine": "operator", "yours": "viewer"},
    "project-admin": {"mine": "admin"},
    "neighbor": {"mine": "viewer", "yours": "admin"},
    "outsider": {"yours": "admin"},
    "server-viewer": {SERVER: "viewer"},
    "viewing-operator": {SERVER: "viewer", "mine": "operator"},
    "server-admin": {SERVER: "admin"},
}
OWN_WRITES = {"UpdateCertificate", "CreateLogin"}  # a viewer may replace its certificate, and log in
# An empty request would remove the server from its cluster, or clear its configuration.
HARMLESS = {"UpdateCluster": {"enabled": True}, "UpdateServer": {"if_match": "stale"}}
QUERIES = {"Watch": "all-projects=true", "Connect": "secret=absent", "GetInstanceTemplate": "path=absent",
           "GetInstanceFile": "path=/absent", "WriteInstanceFile": "path=/absent",
           "GetVolumeFile": "path=/absent", "WriteVolumeFile": "path=/absent"}
REFUSE_EMPTY_REQUESTS = {"CreateCertificate", "RedeemLogin", "FinishLogin", "UpdateWarning"}  # with 403
NO_ANSWER = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNAUTHENTICATED")
HEAD_REFUSAL = "403 without a body"
UPGRADES = {"events-websocket": "websocket", "operation-websocket": "websocket", "sftp": "sftp"}


@dataclasses.dataclass
class Caller:
    name: str
    roles: dict
    base: str = ""  # of its certificate
    token: str = ""
    blocked: bool = False

    def level(self, project):
        return max(LEVELS[self.roles.get(project)], SERVER in self.roles)

    def highest_level(self):
        """A certificate may try what an operator may, and then finds no object."""
        return max(LEVELS["operator"] if self.base else 0, *(self.level(project) for project in ("mine", "yours")))


def role_of(method):
    return method.options.get("role", "ROLE_SERVER_ADMIN")


def project_fields(method):
    if method.options.get("scope") not in ("SCOPE_PROJECT", "SCOPE_PUBLIC"):
        return []
    return method.options.get("project_fields", ["project"])


def expected_refusal(method, caller, projects):
    """A pattern for the refusal's text, or None if the call must reach its handler."""
    role, options = role_of(method), method.options
    if caller.blocked:
        is_login_step = method.service in ("Logins", "Oidc") and options["access"] == "ACCESS_ANYONE"
        return None if is_login_step else "an administrator has blocked"
    if caller.roles.get(SERVER) == "admin":
        return None
    if role == "ROLE_SERVER_ADMIN":
        return "the role admin of the server"
    if role == "ROLE_SERVER_VIEWER":
        return None if SERVER in caller.roles else "the role viewer of the server"
    if role == "ROLE_PROJECT_ADMIN" and SERVER in caller.roles and not options.get("write"):
        return None
    needed = PROJECT_ROLES[role]
    if options["scope"] == "SCOPE_PROJECT":
        permitted = all(caller.level(project) >= LEVELS[needed] for project in projects)
    else:
        permitted = options["access"] == "ACCESS_ANYONE" or caller.highest_level() >= LEVELS[needed]
    return None if permitted else f"the role {needed} in "


def check_declarations(methods):
    """Rules that hold whatever a method declares, so that a wrong declaration cannot confirm itself."""
    for method in methods:
        role, options = role_of(method), method.options
        assert ("role" in options or options["access"] == "ACCESS_ADMIN"), f"{method.name} declares no role"
        assert role.startswith("ROLE_SERVER") == (options["access"] == "ACCESS_ADMIN"), method.name
        assert role != "ROLE_PROJECT_ADMIN" or method.service == "AuthGroups", f"{method.name} excludes certificates"
        if role.endswith("VIEWER"):
            assert not options.get("write") or method.name in OWN_WRITES, f"a viewer may write with {method.name}"
            assert options.get("special", "events-websocket") == "events-websocket", f"{method.name} returns data"


def nested(values):
    """Turns dotted names into nested dictionaries."""
    out = {}
    for name, value in values.items():
        *parents, last = name.split(".")
        place = out
        for parent in parents:
            place = place.setdefault(parent, {})
        place[last] = value
    return out


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7f | 0x80]) + varint(number >> 7)


def encode(definition, message, values):
    fields, out = {field.name: field for field in definition.messages[message].fields}, b""
    for name, value in values.items():
        if value is True:
            out += varint(fields[name].number << 3) + b"\1"
            continue
        data = value.encode() if isinstance(value, str) else encode(definition, fields[name].type, value)
        out += varint(fields[name].number << 3 | 2) + varint(len(data)) + data
    return out


class Grpc:
    def __init__(self, member, definition, caller):
        pem = member.certificate()
        names = member.run(["openssl", "x509", "-noout", "-ext", "subjectAltName"], stdin=pem).stdout
        files = [pathlib.Path(caller.base + ending).read_bytes() for ending in (".key", ".crt") if caller.base]
        options = {"grpc.ssl_target_name_override": re.search(r"DNS:([^,\s]+)", names)[1], "grpc.enable_http_proxy": 0}
        self.channel = grpc.secure_channel(f"ipv4:{member.core_address}",
                                           grpc.ssl_channel_credentials(pem.encode(), *files), list(options.items()))
        self.definition = definition
        self.metadata = [("authorization", f"Bearer {caller.token}")] if caller.token else []
        # The server closes a connection that sends much before its first permitted call.
        self.channel.unary_unary("/covey.v1.Logins/GetIdentity")(b"", timeout=SECONDS, metadata=self.metadata)

    def refusals(self, method, projects):
        values = dict(zip(project_fields(method), projects)) | HARMLESS.get(method.name, {})
        if method.name == "Watch":
            values |= {"all_projects": True, "numbered": True}  # its first message comes at once
        request = encode(self.definition, method.request, nested(values))
        stub = self.channel.stream_stream(f"/covey.v1.{method.service}/{method.name}")
        call = stub(iter([request]), timeout=SECONDS, metadata=self.metadata)
        try:
            next(call, None)
        except grpc.RpcError as error:
            assert error.code().name not in NO_ANSWER, (method.name, error)
            return {"gRPC": error.details() if error.code().name == "PERMISSION_DENIED" else None}
        call.cancel()
        return {"gRPC": None}

    def close(self):
        self.channel.close()


class Rest:
    def __init__(self, member, caller):
        client = BearerClient(member, caller.token) if caller.token else member.tls(cert=caller.base)
        self.connection = client.connect(SECONDS)

    def send(self, method, route, projects):
        values = dict(zip(project_fields(method), projects))
        defaults = {"type": "custom", "authentication_method": "tls"}
        path = re.sub(r"\{(\w+)\}", lambda name: values.pop(name[1], defaults.get(name[1], "absent")), route.path)
        body = nested({name: value for name, value in values.items() if name not in ("project", "header.project")})
        headers = {"If-Match": "stale"}
        if method.options.get("special") in UPGRADES:
            headers |= {"Connection": "Upgrade", "Upgrade": UPGRADES[method.options["special"]],
                        "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": base64.b64encode(bytes(16)).decode()}
        headers["Content-Type"] = "application/octet-stream" if method.options.get("raw_body") else "application/json"
        data = json.dumps(body | HARMLESS.get(method.name, {})) if route.body else None
        query = QUERIES.get(method.name, "") + ("&project=mine" if projects else "")
        self.connection.request(route.verb.upper(), f"{path}?{query.lstrip('&')}", data, headers)
        reply = self.connection.getresponse()
        text = b"" if reply.status == 101 else reply.read()
        if reply.status == 101 or method.request_streams:
            self.connection.close()  # the next request opens it again
        assert reply.status not in (401, 503), (method.name, text)
        if reply.status != 403:
            return None
        if not text:
            return HEAD_REFUSAL
        return json.loads(text)["error"] if text.startswith(b"{") else text.decode()  # a login step returns a page

    def refusals(self, method, projects):
        return {f"{route.verb.upper()} {route.path}": self.send(method, route, projects) for route in method.routes}

    def close(self):
        self.connection.close()


def project_choices(method):
    """All fields name the caller's project; then each further field in turn names another."""
    count = len(project_fields(method))
    return [["mine"] * count] + [["yours" if i == other else "mine" for i in range(count)] for other in range(1, count)]


def mismatches(transport, methods, caller):
    for method in methods:
        for projects in project_choices(method):
            expected = expected_refusal(method, caller, projects)
            for way, text in transport.refusals(method, projects).items():
                if expected is None:
                    correct = text is None or method.name in REFUSE_EMPTY_REQUESTS and "the role" not in text
                else:
                    correct = text == HEAD_REFUSAL or re.match(f"not authorized; .*{expected}", text or "")
                if not correct:
                    yield f"{caller.name}, {method.name} by {way} in {projects}: expected {expected!r}, got {text!r}"
    transport.close()


def certificate_callers(member):
    callers = [Caller(f"tls/{name}", ROLES[name], holder(member, f"tls-{name}", ROLES[name]).base)
               for name in ("nothing", "viewer", "project-admin")]
    plain = holder(member, "plain", None, ("mine",))
    both = holder(member, "both", {"mine": "viewer", "yours": "viewer"}, ("mine",))
    blocked = holder(member, "blocked", {SERVER: "admin"})
    blocked.set_state("block")
    return [*callers, Caller("tls/plain", {"mine": "operator"}, plain.base),
            Caller("tls/both", ROLES["operator"], both.base), Caller("tls/blocked", {}, blocked.base, blocked=True)]


def token_callers(member, provider):
    admin = member.rest
    for name, roles in ROLES.items():
        admin.post(GROUPS, {"name": name, "permissions": permissions(roles)})
        admin.post("/1.0/auth/identity-provider-groups", {"name": name, "groups": [name]})
    blocked = Caller("oidc/blocked", {}, token=provider.token("blocked", ["server-admin"]), blocked=True)
    url = "/1.0/auth/identities/oidc/blocked"
    wait_until(lambda: BearerClient(member, blocked.token).get(url), SECONDS, "the user's record")
    admin.put(f"{url}/state", {"action": "block"})
    return [blocked, *(Caller(f"oidc/{name}", ROLES[name], token=provider.token(name, [name])) for name in ROLES)]


@test(400, cost="costly")
def every_method_with_every_role():
    needs_covey("LXD 5.0 has no roles")
    definition = Definition()
    methods = [method for service in definition.services for method in service.methods
               if method.options.get("access", "ACCESS_CLOSED") not in ("ACCESS_CLOSED", "ACCESS_MEMBER")]
    check_declarations(methods)
    cluster = Cluster(2)
    for project in ("mine", "yours"):  # A restricted client may change only its project's own networks.
        cluster[1].rest.post("/1.0/projects", {"name": project, "config": {"features.networks": "true"}})
    follower = cluster.followers()[0]
    provider = Provider(cluster)
    provider.configure(cluster[1])
    callers = certificate_callers(follower) + token_callers(follower, provider)
    runs = [mismatches(transport, methods, caller) for caller in callers
            for transport in (Grpc(follower, definition, caller), Rest(follower, caller))]
    with concurrent.futures.ThreadPoolExecutor(RUNS_AT_A_TIME) as pool:
        wrong = [line for lines in pool.map(list, runs) for line in lines]
    provider.close()
    assert not wrong, "\n".join([*wrong[:60], f"{len(wrong)} calls are wrong"])


main()
