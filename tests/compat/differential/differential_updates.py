"""Sends PUT and PATCH requests that omit a field to each kind of resource, and records what the server then shows."""
import dataclasses
import os

from differential_servers import ROOT_DISK
from differential_values import ADDRESSES, NO_ADDRESSES, REFUSED
from harness import RestError, busybox_image, certificate_body

ARCHITECTURE = os.uname().machine
VOLUME = "/1.0/storage-pools/default/volumes/custom/edited"
EXPIRY = ("2031-01-01T00:00:00Z", "2032-01-01T00:00:00Z")
DESCRIPTION = {"description": ("before", "after")}
PROFILES = {"profiles": (["default", "one"], ["two", "default"])}


@dataclasses.dataclass
class Resource:
    """`fields` maps each writable field to its value before a request, and to the value that the request asks for."""
    name: str
    path: str
    fields: dict
    verbs: tuple = ("PUT", "PATCH")

    def documents(self):
        """Each document lacks one field or all of them, or has the value that a Go client sends for an unset one."""
        wanted = {field: after for field, (_, after) in self.fields.items()}
        yield "with nothing", {}
        for field, value in wanted.items():
            yield f"without {field}", {name: one for name, one in wanted.items() if name != field}
            if field == "expires_at":
                yield f"with empty {field}", wanted | {field: "0001-01-01T00:00:00Z"}
            if isinstance(value, list):
                yield f"with null {field}", wanted | {field: None}
            if isinstance(value, (list, dict)):
                yield f"with empty {field}", wanted | {field: type(value)()}


def config(base=None):
    """One key is omitted, one is changed and one is added."""
    base = base or {}
    return {"config": (base | {"user.omitted": "1", "user.changed": "1"},
                       base | {"user.changed": "2", "user.added": "2"})}


def devices():
    def disk(path, **options):
        return {"type": "disk", "source": "/usr", "path": path, **options}
    return {"devices": (ROOT_DISK | {"omitted": disk("/a"), "changed": disk("/b", readonly="true")},
                        ROOT_DISK | {"changed": disk("/c"), "added": disk("/d")})}


def pair(make):
    return [make(1)], [make(2)]


def create_resources(server, certificate):
    rest = server.rest
    with open(busybox_image(), "rb") as image:
        fingerprint = rest.post("/1.0/images", image.read())["metadata"]["fingerprint"]
    for path, body in (
            *(("profiles", {"name": name}) for name in ("one", "two", "edited")),
            *(("projects", {"name": name}) for name in ("one", "two", "edited")),
            ("images/aliases", {"name": "edited", "target": fingerprint}),
            ("instances", {"name": "edited", "source": {"type": "image", "fingerprint": fingerprint}}),
            ("instances/edited/snapshots", {"name": "s"}),
            ("storage-pools", {"name": "edited", "driver": "dir"}),
            ("storage-pools/default/volumes/custom", {"name": "edited"}),
            ("storage-pools/default/volumes/custom/edited/snapshots", {"name": "s"}),
            ("networks", {"name": "edited", "config": NO_ADDRESSES}),
            ("networks", {"name": "served", "config": ADDRESSES}),
            ("networks/served/forwards", {"listen_address": "192.0.2.1"}),
            ("network-acls", {"name": "edited"}),
            ("network-zones", {"name": "example.net"}),
            ("network-zones/example.net/records", {"name": "edited"}),
            ("certificates", {"type": "client", "name": "edited", "certificate": certificate_body(certificate)})):
        rest.post(f"/1.0/{path}", body)
    return fingerprint


def standalone_resources(rest, fingerprint):
    def rule(number):
        return {"action": "allow", "state": "enabled", "protocol": "tcp", "destination_port": str(number)}

    def port(number):
        return {"protocol": "tcp", "listen_port": str(number), "target_address": "10.66.0.5"}

    def own_config(path):
        return config(rest.get(path)["config"])

    properties = {"properties": ({"omitted": "1", "changed": "1"}, {"changed": "2", "added": "2"})}
    template = {"when": ["create"], "template": "a.tpl", "create_only": False, "properties": {"a": "b"}}
    instance, pool = "/1.0/instances/edited", "/1.0/storage-pools/edited"
    return [
        Resource("server", "/1.0", {"config": ({"images.remote_cache_expiry": "1", "core.shutdown_timeout": "1"},
                                               {"core.shutdown_timeout": "2", "images.auto_update_interval": "2"})}),
        Resource("profile", "/1.0/profiles/edited", DESCRIPTION | config() | devices()),
        Resource("project", "/1.0/projects/edited", DESCRIPTION | own_config("/1.0/projects/edited")),
        Resource("image", f"/1.0/images/{fingerprint}", PROFILES | properties | {
            "public": (True, False), "auto_update": (True, False), "expires_at": EXPIRY}),
        Resource("alias", "/1.0/images/aliases/edited", DESCRIPTION | {"target": (fingerprint, fingerprint)},
                 ("PUT",)),  # LXD deadlocks in a PATCH
        Resource("instance", instance, DESCRIPTION | own_config(instance) | devices() | PROFILES | {
            "architecture": (ARCHITECTURE, ARCHITECTURE), "ephemeral": (True, False)}),
        Resource("snapshot", f"{instance}/snapshots/s", {"expires_at": EXPIRY}),
        Resource("metadata", f"{instance}/metadata", properties | {
            "architecture": (ARCHITECTURE, ARCHITECTURE), "creation_date": (1000, 2000), "expiry_date": (3000, 4000),
            "templates": ({"/omitted": template}, {"/added": template})}),
        Resource("pool", pool, DESCRIPTION | own_config(pool)),
        Resource("volume", VOLUME, DESCRIPTION | config()),
        Resource("volume-snapshot", f"{VOLUME}/snapshots/s", DESCRIPTION | {"expires_at": EXPIRY}),
        Resource("root-volume", "/1.0/storage-pools/default/volumes/container/edited", DESCRIPTION | config()),
        Resource("network", "/1.0/networks/edited", DESCRIPTION | config(NO_ADDRESSES)),
        Resource("forward", "/1.0/networks/served/forwards/192.0.2.1", DESCRIPTION | config() | {"ports": pair(port)}),
        Resource("acl", "/1.0/network-acls/edited",
                 DESCRIPTION | config() | {"ingress": pair(rule), "egress": pair(rule)}),
        Resource("zone", "/1.0/network-zones/example.net", DESCRIPTION | config()),
        Resource("record", "/1.0/network-zones/example.net/records/edited", DESCRIPTION | config() | {
            "entries": pair(lambda number: {"type": "A", "ttl": 60, "value": f"192.0.2.{number}"})}),
        Resource("certificate", rest.get("/1.0/certificates")[0], {
            "name": ("before", "after"), "type": ("client", "client"), "restricted": (True, True),
            "projects": (["one"], ["two"])}),
    ]


def cluster_resources(rest):
    rest.patch("/1.0", {"config": {"core.https_address": "127.0.0.1:8443"}})
    rest.put("/1.0/cluster", {"server_name": "one", "enabled": True})
    for name in ("first", "second"):
        rest.post("/1.0/cluster/groups", {"name": name})
    roles = sorted(rest.get("/1.0/cluster/members/one")["roles"])
    return [
        Resource("member", "/1.0/cluster/members/one", DESCRIPTION | config() | {
            "failure_domain": ("before", "after"), "groups": (["default", "first"], ["default", "second"]),
            "roles": (roles + ["event-hub"], roles)}),
        Resource("group", "/1.0/cluster/groups/first", DESCRIPTION | {"members": (["one"], ["one"])}),
    ]


def comparable(value):
    """Drops what only one server has or what a client cannot tell apart: the server's own keys, and empty values."""
    if isinstance(value, dict):
        return {key: comparable(one) for key, one in sorted(value.items())
                if one and not key.startswith(("volatile.", "image.", "source"))}
    if isinstance(value, list):
        return [comparable(one) for one in value]
    return None if str(value).startswith(("0001-01-01", "1970-01-01")) else value


def shown(rest, resource):
    record = rest.get(resource.path)
    if resource.name in ("member", "image"):  # the order of these lists has no meaning
        record |= {field: sorted(value) for field, value in record.items() if field in ("roles", "groups", "profiles")}
    return {field: comparable(record.get(field)) or None for field in resource.fields}


def outcomes_of(rest, resource):
    """Yields the label of each case, its outcome, and the server's explanation."""
    def reset():
        rest.put(resource.path, {field: before for field, (before, _) in resource.fields.items()})
        return shown(rest, resource)

    before = reset()
    for verb in resource.verbs:
        for name, document in resource.documents():
            refusal = None
            try:
                rest.call(verb, resource.path, document)
            except (RestError, ConnectionError) as error:  # some of LXD's handlers panic
                refusal = str(error)
            after = shown(rest, resource)
            for field, value in after.items():
                outcome = REFUSED if refusal and after == before else "kept" if value == before[field] else repr(value)
                yield f"update {resource.name} {verb} {name}: {field}", outcome, refusal or ""
            if after != before:
                assert reset() == before, (resource.name, before, shown(rest, resource))


def outcomes(server, certificate):
    """Maps the label of each case to its outcome and the server's explanation."""
    rest = server.rest
    found = {}
    for resource in standalone_resources(rest, create_resources(server, certificate)):
        found |= {label: answer for label, *answer in outcomes_of(rest, resource)}
    for resource in cluster_resources(rest):
        found |= {label: answer for label, *answer in outcomes_of(rest, resource)}
    return found
