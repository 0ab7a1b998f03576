"""The reasons of errors, for every method of the API definition. The requests are derived from the REST routes, so a
new method is checked without a change here, unless it has a new type of object or needs further fields."""
import base64
import os
import re
import sys

import grpc
from google.protobuf import json_format

import harness
from detailed_api import Failure, failure_of
from harness import ROOT, certificate_body, client_certificate, main, needs_covey, test
from ovn_lab import OvnCluster
from typed_api import SECONDS, Api

sys.path.append(os.path.join(ROOT, "docs", "tools"))
from api_definition import Definition  # noqa: E402

ABSENT_UUID = "00000000-0000-4000-8000-000000000000"
# The segment before a variable of a route: the reason's noun, an object that exists, and one that does not.
NOUNS = {
    "instances": ("INSTANCE", "one", "absent"),
    "snapshots": ("SNAPSHOT", "one", "absent"),
    "backups": ("BACKUP", "one", "absent"),
    "storage-pools": ("POOL", "default", "absent"),
    "{type}": ("VOLUME", "one", "absent"),
    "networks": ("NETWORK", "one", "absent"),
    "forwards": ("FORWARD", "203.0.113.20", "203.0.113.29"),
    "load-balancers": ("LOAD_BALANCER", "203.0.113.21", "203.0.113.29"),
    "peers": ("PEER", "one", "absent"),
    "network-acls": ("ACL", "one", "absent"),
    "network-zones": ("ZONE", "one.example", "absent.example"),
    "records": ("RECORD", "one", "absent"),
    "images": ("IMAGE", None, "0" * 64),
    "aliases": ("IMAGE", "one", "absent"),
    "profiles": ("PROFILE", "one", "absent"),
    "projects": ("PROJECT", "one", "absent"),
    "members": ("MEMBER", "node1", "absent"),
    "cluster/groups": ("CLUSTER_GROUP", "one", "absent"),
    "auth/groups": ("AUTH_GROUP", "one", "absent"),
    "identity-provider-groups": ("PROVIDER_GROUP", "one", "absent"),
    "{authentication_method}": ("IDENTITY", None, "0" * 64),
    "certificates": ("CERTIFICATE", None, "0" * 64),
    "logins": ("LOGIN", None, ABSENT_UUID),
    "warnings": ("WARNING", ABSENT_UUID.replace("0", "1"), ABSENT_UUID),
    "incidents": ("WARNING", None, ABSENT_UUID),  # an incident is a group of warnings
    "operations": ("OPERATION", None, ABSENT_UUID),
    "backup-targets": ("BACKUP_TARGET", "one", "absent"),
    "alert-receivers": ("ALERT_RECEIVER", None, "absent"),
}
CONSTANTS = {"type": "custom", "authentication_method": "tls", "file": "lxc.log", "path": "file", "token": "token"}
ROUTES = dict.fromkeys(("RunCommand", "MoveInstance", "WaitInstance", "StopInstance", "DestroyInstance"),
                       "/1.0/instances/{name}")
ROUTES |= {"ImportStoredBackupWithProgress": "/1.0/backup-targets/{backup_target}",
           "ReadOvnNetworkState": "/1.0/networks/{name}"}
# The method and the field, where something missing has another reason, or with None is no error.
EXCEPTIONS = {
    ("ChooseStoredBackup", "project"): "BACKUP_NOT_FOUND",  # a backup outlives its project
    ("RecoverBackup", "project"): "BACKUP_NOT_FOUND",
    ("RehearseBackup", "project"): "BACKUP_NOT_FOUND",
    ("ChooseStoredBackup", "target"): None,  # it only tells volumes apart
    ("GiveUp", "project"): "FAILED_PRECONDITION",  # the member is checked first, and is online
    ("ReadOvnNetworkState", "target"): None,  # an OVN network has one state
    ("RenameInstance", "target"): "INVALID_ARGUMENT",  # a rename may only repeat the present one
}


def further_fields(member, image):
    """What a request needs to pass the validation that comes before the lookups."""
    def export(path):
        return base64.b64encode(member.rest.request("GET", f"/1.0/{path}/backups/one/export").body).decode()
    key = next(one["key"] for one in member.rest.get("/1.0/backup-targets/one/backups") if "/one/" in one["key"])
    address = f"https://{member.core_address}"
    return {
        "ChooseStoredBackup": {"source": "one"},
        "Connect": {"secret": "secret"},
        "CreateImage": {"source": {"type": "instance", "name": "one"}},
        "CreateImageAlias": {"target": image},
        "CreateInstance": {"source": {"type": "none"}},
        "CreateNetwork": {"type": "ovn"},
        "CreateNetworkPeer": {"target_network": "two"},
        "CreateStoragePool": {"driver": "dir"},
        "ExecInstance": {"command": ["true"]},
        "ExposeInstances": {"instances": ["one"], "ports": [{"listen_port": 80}]},
        "GetImageCatalog": {"server": address},
        "GetMemberStatePlan": {"action": "evacuate"},
        "GiveUp": {"object": "one"},
        "ImportInstance": {"data": export("instances/one")},
        "ImportStoredBackup": {"key": key},
        "ImportStoredBackupWithProgress": {"key": key},
        "ImportVolume": {"data": export("storage-pools/default/volumes/custom/one")},
        "LaunchInstance": {"image": "one"},
        "MoveInstance": {"pool": "default"},
        "ProtectInstances": {"instances": ["one"]},
        "RebuildInstance": {"source": {"type": "none"}},
        "RecoverBackup": {"source": "one"},
        "RehearseBackup": {"instance": "one"},
        "RenameMember": {"server_name": "new"},
        "RunCommand": {"command": ["true"]},
        "SendImage": {"to": {"target": address, "secret": "secret"}},
        "UnprotectInstances": {"instances": ["one"]},
        "UpdateIdentityState": {"action": "block"},
        "UpdateImageAlias": {"target": image},
        "UpdateInstanceMetadata": {"metadata": {"architecture": "x86_64"}},
        "UpdateInstanceState": {"action": "start"},
        "UpdateInstancesState": {"state": {"action": "stop"}},
        "UpdateMember": {"update_mask": "description"},
        "UpdateMemberState": {"action": "evacuate"},
        "UpdateWarning": {"status": "acknowledged"},
    }


def create_objects(cluster):
    """Two objects of each type that can be renamed, and one of the others."""
    member, rest = cluster[1], cluster[1].rest
    cluster.create_uplink()
    image = cluster.import_image("one")
    volumes = "storage-pools/default/volumes/custom"
    for number, name in enumerate(("one", "two"), 1):
        subnet = {"ipv4.address": f"10.{number}.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"}
        cluster.create_network(name, subnet)
        rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}})
        for path in ("profiles", "projects", "network-acls", "cluster/groups", "auth/groups", volumes,
                     "auth/identity-provider-groups", "instances/one/snapshots", "instances/one/backups",
                     f"{volumes}/one/snapshots", f"{volumes}/one/backups"):
            rest.post(f"/1.0/{path}", {"name": name})
    rest.post("/1.0/images/aliases", {"name": "two", "target": image})
    rest.post("/1.0/network-zones", {"name": "one.example"})
    rest.post("/1.0/network-zones/one.example/records", {"name": "one"})
    rest.post("/1.0/networks/one/peers", {"name": "one", "target_network": "two"})
    for path in ("forwards", "load-balancers"):
        rest.post(f"/1.0/networks/one/{path}", {"listen_address": NOUNS[path][1]})
    os.mkdir(directory := os.path.join(harness.CURRENT.dir, "target"))
    member.covey("backup", "target", "add", "one", directory, "format=archive", stdin="")
    member.covey("backup", "create", "one", "one")
    member.admin("sql", "global", "INSERT INTO warnings (uuid, type_code, status, first_seen_date, last_seen_date)"
                 f" VALUES ('{NOUNS['warnings'][1]}', 9999, 1, 1, 1)")
    body = {"type": "client", "name": "one", "restricted": True, "certificate": certificate_body(client_certificate())}
    fingerprint = rest.request("POST", "/1.0/certificates", body).headers["Location"].rpartition("/")[2]
    return {"images": image, "certificates": fingerprint, "{authentication_method}": fingerprint}


def standalone_with_networks(cluster):
    """A cluster cannot rename its networks."""
    server = cluster.add()
    for name in ("one", "two"):
        server.rest.post("/1.0/networks", {"name": name, "config": {"ipv4.address": "none", "ipv6.address": "none"}})
    return server


def noun_of(path):
    """The type of the objects in a collection, or None."""
    return next((noun for noun in NOUNS if path.endswith(f"/{noun}")), None)


class Contract:
    """One method, with a request whose objects all exist."""

    def __init__(self, api, definition, method, present, fields):
        self.api, self.method, self.name = api, method, method.name
        self.fields = {field.name for field in definition.messages[method.request].fields}
        self.path = method.routes[0].path if method.routes else ROUTES.get(self.name, "")
        self.request, self.nouns = {}, {}
        for match in re.finditer(r"/\{(\w+)[^}]*\}", self.path):
            field, noun = match[1], noun_of(self.path[:match.start()])
            if field in CONSTANTS:
                self.request[field] = CONSTANTS[field]
            else:
                assert noun, f"{self.name}: add the type of {field} to NOUNS"
                self.nouns[field] = noun
                self.request[field] = present.get(noun) or NOUNS[noun][1] or NOUNS[noun][2]
        if "name" in self.fields:
            self.request.setdefault("name", "new.example" if self.path.endswith("zones") else "new")
        if "listen_address" in self.fields:
            self.request.setdefault("listen_address", "203.0.113.28")
        if "path" in self.fields:
            self.request.setdefault("path", "/file")
        self.request |= fields.get(self.name, {})

    def reason(self, changes):
        """Of the call, or of its operation. A stream gets one message."""
        send, request_type = Api.stub(self.api.channel.stream_stream, f"{self.method.service}/{self.name}")
        request = json_format.ParseDict(self.request | changes, request_type())
        try:
            responses = list(send(iter([request]), timeout=SECONDS))
        except grpc.RpcError as error:
            return failure_of(error)
        if self.method.response == "covey.v1.Operation":
            response = responses[0] if responses[0].done else self.api.wait(responses[0])
            if response.HasField("error"):
                return Failure(response.error)
        return None

    def missing_objects(self):
        for field, noun in self.nouns.items():
            yield field, NOUNS[noun][2], f"{NOUNS[noun][0]}_NOT_FOUND"
        if "project" in self.fields and self.method.options.get("scope") in ("SCOPE_PROJECT", "SCOPE_PUBLIC"):
            yield "project", "absent", "PROJECT_NOT_FOUND"
        if "target" in self.fields and "target" not in self.request and "Alias" not in self.name:
            yield "target", "absent", "MEMBER_NOT_FOUND"

    def conflicts(self):
        created = noun_of(self.path) or self.path.endswith("/volumes") and "{type}"
        if self.name.startswith("Create") and created and NOUNS[created][1] and created not in ("members", "warnings"):
            yield "name" if "name" in self.fields else "listen_address", NOUNS[created][1], "ALREADY_EXISTS"
        if "old_name" in self.fields:
            yield "name", "two", "ALREADY_EXISTS"
        if "if_match" in self.fields:
            yield "if_match", "0" * 64, "ETAG_MISMATCH"

    def violations(self):
        for field, value, reason in (*self.missing_objects(), *self.conflicts()):
            reason = EXCEPTIONS.get((self.name, field), reason)
            failure = self.reason({field: value})
            if (failure.reason if failure else None) != reason:
                yield f"{self.name} with {field}={value}: expected {reason}, got {failure or 'success'}"


def used_objects(contracts, rest):
    """Only objects that others can refer to."""
    rest.patch("/1.0/profiles/one", {"devices": {
        "eth0": {"type": "nic", "network": "one", "security.acls": "one"},
        "data": {"type": "disk", "pool": "default", "source": "one", "path": "/mnt"}}})
    rest.patch("/1.0/instances/two", {"profiles": ["default", "one"]})
    rest.patch("/1.0/networks/two", {"config": {"dns.zone.forward": "one.example"}})
    rest.post("/1.0/profiles?project=one", {"name": "one"})
    rest.patch("/1.0/cluster/groups/one", {"members": ["node1"]})
    for name in ("DeleteProfile", "DeleteProject", "DeleteStoragePool", "DeleteStorageVolume", "DeleteNetwork",
                 "DeleteNetworkAcl", "DeleteNetworkZone", "DeleteClusterGroup", "RenameProject", "RenameNetworkAcl"):
        failure = contracts[name].reason({})
        if failure is None or failure.reason != "RESOURCE_IN_USE":
            yield f"{name}: expected RESOURCE_IN_USE, got {failure or 'success'}"


@test(240)
def every_method_gives_its_reasons():
    needs_covey("LXD has no gRPC API")
    cluster = OvnCluster(1)
    present = create_objects(cluster)
    api, definition = Api(cluster[1]), Definition()
    fields = further_fields(cluster[1], present["images"])
    contracts = {method.name: Contract(api, definition, method, present, fields) for service in definition.services
                 for method in service.methods if method.options.get("access") != "ACCESS_MEMBER"}
    assert {name for name, _ in EXCEPTIONS} | fields.keys() <= contracts.keys()
    contracts["RenameNetwork"].api = Api(standalone_with_networks(cluster))
    wrong = [line for contract in contracts.values() for line in contract.violations()]
    wrong += used_objects(contracts, cluster[1].rest)
    assert not wrong, "\n" + "\n".join(wrong)


main()
