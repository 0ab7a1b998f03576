"""Sends the inputs of differential_inputs.py to one server and records what it accepts and what it stores."""
import contextlib
import dataclasses
import http.server
import json
import os
import threading
from collections.abc import Callable

import differential_inputs as inputs
from differential_servers import ROOT_DISK
from harness import RestError

WEB_PORT = 18080
REFUSED = "refused"
ADDRESSES = {"ipv4.address": "10.66.0.1/24", "ipv6.address": "fd66::1/64", "ipv6.dhcp.stateful": "true"}
# A standalone LXD stores these keys, and then its handler panics.
LXD_DROPS_CONNECTION = ("cluster.offline_threshold", "core.bgp_routerid")
NO_ADDRESSES = {"ipv4.address": "none", "ipv6.address": "none"}


@dataclasses.dataclass
class Scope:
    """One object whose keys are varied. Each request replaces the object, so that no case depends on another."""
    name: str
    path: str
    keys: dict
    base: dict = dataclasses.field(default_factory=dict)
    body: Callable = lambda settings: {"config": settings}
    stored: Callable = lambda record: record["config"]

    def cases(self):
        """Pairs of key and value. Only the first key that has a form gets all values of that form."""
        seen = set()
        for key, form in self.keys.items():
            yield from ((key, value) for value in (form[:2] if id(form) in seen else form))
            seen.add(id(form))


def device_scope(name, base, options):
    return Scope(name, "/1.0/profiles/devices", options, base, lambda settings: {"devices": {"d": settings}},
                 lambda record: record["devices"]["d"])


def list_scope(name, path, keys, base, field):
    """For ACL rules and the ports of a forward, which are items of a list."""
    return Scope(name, path, keys, base, lambda settings: {field: [settings]}, lambda record: record[field][0])


FORWARD_PATH = "/1.0/networks/br0/forwards/192.0.2.1"
TUNNEL_BASE = {"tunnel.t.protocol": "vxlan", "tunnel.t.local": "127.0.0.1", "tunnel.t.remote": "127.0.0.2"}
SCOPES = [
    Scope("server", "/1.0", inputs.SERVER),
    Scope("profile", "/1.0/profiles/keys", inputs.PROFILE),
    Scope("instance", "/1.0/instances/c1", inputs.INSTANCE,
          body=lambda settings: {"config": settings, "devices": ROOT_DISK, "architecture": os.uname().machine}),
    Scope("project", "/1.0/projects/keys", inputs.PROJECT),
    Scope("pool", "/1.0/storage-pools/keys", inputs.POOL),
    Scope("volume", "/1.0/storage-pools/default/volumes/custom/keys", inputs.VOLUME),
    *(device_scope(name, *scope) for name, scope in inputs.DEVICES.items()),
    Scope("device", "/1.0/profiles/devices", {"name": inputs.DEVICE_NAMES},
          body=lambda settings: {"devices": {settings["name"]: {"type": "none"}}},
          stored=lambda record: {"name": next(iter(record["devices"]))}),
    Scope("bridge", "/1.0/networks/br1", inputs.BRIDGE, NO_ADDRESSES),
    Scope("tunnel", "/1.0/networks/br1", inputs.TUNNEL, NO_ADDRESSES | TUNNEL_BASE),
    Scope("macvlan", "/1.0/networks/mv0", inputs.MACVLAN, {"parent": "peer2"}),
    Scope("physical", "/1.0/networks/ph0", inputs.PHYSICAL, {"parent": "port2"}),
    list_scope("acl-rule", "/1.0/network-acls/keys", inputs.ACL_RULE,
               {"action": "allow", "state": "enabled", "protocol": "tcp"}, "egress"),
    list_scope("icmp-rule", "/1.0/network-acls/keys", inputs.ICMP_RULE,
               {"action": "allow", "state": "enabled", "protocol": "icmp4"}, "ingress"),
    Scope("forward", FORWARD_PATH, inputs.FORWARD),
    list_scope("forward-port", FORWARD_PATH, inputs.FORWARD_PORT,
               {"protocol": "tcp", "listen_port": "80,81", "target_address": "10.66.0.5"}, "ports"),
    Scope("served-bridge", "/1.0/networks/br0", inputs.SERVED_BRIDGE, ADDRESSES),
]
MEMBER = Scope("member", "/1.0/cluster/members/one", inputs.MEMBER)


class NotFound(http.server.BaseHTTPRequestHandler):
    """What the keys that hold a URL point to."""

    def do_GET(self):
        self.send_error(404)

    do_POST = do_CONNECT = do_GET

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def web_server():
    """Listens in the network namespace of the calling thread."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", WEB_PORT), NotFound) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{WEB_PORT}"
        finally:
            server.shutdown()


def create_objects(server):
    """The objects of SCOPES and those that values refer to."""
    for index in range(3):
        server.run(["ip", "link", "add", f"port{index}", "up", "type", "veth", "peer", "name", f"peer{index}"])
    for path, body in (
            ("profiles", {"name": "keys"}),
            ("profiles", {"name": "devices"}),
            ("projects", {"name": "keys"}),
            ("instances", {"name": "c1", "source": {"type": "none"}}),
            ("storage-pools", {"name": "keys", "driver": "dir"}),
            *(("storage-pools/default/volumes/custom", {"name": name}) for name in ("keys", "data", "server")),
            *(("network-acls", {"name": name}) for name in ("keys", "rules")),
            ("networks", {"name": "br0", "config": ADDRESSES}),
            ("networks", {"name": "br1", "config": NO_ADDRESSES}),
            ("networks", {"name": "mv0", "type": "macvlan", "config": {"parent": "peer2"}}),
            ("networks", {"name": "ph0", "type": "physical", "config": {"parent": "port2"}}),
            ("networks/br0/forwards", {"listen_address": "192.0.2.1"})):
        server.rest.post(f"/1.0/{path}", body)


def outcomes_in(rest, scope, places):
    """Yields the label of each case, its outcome, and the server's explanation. Leaves the object in its base state."""
    def expand(value):
        return value.replace("{dir}", places["dir"]).replace("{url}", places["url"])

    base = {key: expand(value) for key, value in scope.base.items()}
    if scope.name in ("instance", "pool"):  # they have keys that the server has set
        base = rest.get(scope.path)["config"]
    for key, value in scope.cases():
        label = f"{scope.name} {key}={json.dumps(value, ensure_ascii=False)[1:-1]}"
        try:
            rest.put(scope.path, scope.body(base | {key: expand(value)}))
        except RestError as error:
            yield label, REFUSED, error.text
            continue
        except ConnectionError:
            if key not in LXD_DROPS_CONNECTION:
                raise
        revealing = f"{scope.path}{'&' if '?' in scope.path else '?'}reveal=*"  # LXD ignores the parameter
        stored = scope.stored(rest.get(revealing)).get(key, "")
        yield label, "accepted" if stored == expand(value) else f"stored as {stored!r}", ""
    if "config" in scope.body({"name": ""}):
        rest.put(scope.path, scope.body(base))


def outcomes(server, places):
    """Maps the label of each case to its outcome and the server's explanation."""
    create_objects(server)
    found = {}
    for scope in SCOPES:
        found |= {label: answer for label, *answer in outcomes_in(server.rest, scope, places)}
    server.rest.patch("/1.0", {"config": {"core.https_address": "127.0.0.1:8443"}})
    server.rest.put("/1.0/cluster", {"server_name": "one", "enabled": True})
    record = server.rest.get(MEMBER.path)
    member = dataclasses.replace(MEMBER, body=lambda settings: record | {"config": settings})
    return found | {label: answer for label, *answer in outcomes_in(server.rest, member, places)}
