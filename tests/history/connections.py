"""The same requests over REST and over gRPC. Both use TLS and pin the cluster certificate, so a server that has left
the cluster answers neither.

A call returns its result, or raises Refused (the request had no effect) or Unknown (it may have had one).
"""
import functools
import glob
import hashlib
import http.client
import importlib
import os
import re
import ssl
import subprocess
import sys
import uuid

import grpc
from google.protobuf import json_format

import harness
from rest import Client

FILE_PATH = "/root/token"
RESEND_SHARE = 0.1  # of the gRPC writes that succeed
HTTP_CODES = {"INVALID_ARGUMENT": 400, "FAILED_PRECONDITION": 400, "OUT_OF_RANGE": 400, "PERMISSION_DENIED": 403,
              "UNAUTHENTICATED": 403, "NOT_FOUND": 404, "ALREADY_EXISTS": 409, "ABORTED": 412}
SERVICE_FILES = {"Profiles": "profile", "Instances": "instance", "Operations": "operation", "Events": "event"}


class Refused(Exception):
    def __init__(self, code, text):
        super().__init__(f"{code} {text}")
        self.code = code


class Unknown(Exception):
    pass


def _read(path):
    with open(path, "rb") as file:
        return file.read()


def _last_part(url):
    return url.split("?")[0].rsplit("/", 1)[1]


class Identity:
    """A trusted client certificate, and what a client knows about the cluster's."""

    def __init__(self, member):
        self.base = harness.client_certificate("history")
        member.rest.post("/1.0/certificates", {"type": "client", "certificate": harness.certificate_body(self.base)})
        pem = member.certificate()
        self.fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).hexdigest()
        names = member.run(["openssl", "x509", "-noout", "-ext", "subjectAltName"], stdin=pem).stdout
        self.server_name = re.search(r"DNS:([^,\s]+)", names).group(1)
        self.credentials = grpc.ssl_channel_credentials(pem.encode(), _read(self.base + ".key"),
                                                        _read(self.base + ".crt"))


def generate_messages():
    """Makes the API definition's Python modules importable."""
    source, target = os.path.join(harness.ROOT, "proto"), os.path.join(harness.CURRENT.dir, "messages")
    os.mkdir(target)
    files = glob.glob(f"{source}/covey/v1/*.proto") + glob.glob(f"{source}/google/*/*.proto")
    subprocess.run(["protoc", "-I", source, f"--python_out={target}", *files], check=True)
    sys.path.append(target)


class Rest:
    protocol = "rest"

    def __init__(self, member, identity):
        self.member = member
        self.seconds = None  # the time limit of the next calls
        self.client = Client(address=member.address, cert=identity.base, fingerprint=identity.fingerprint,
                             keep_alive=True)

    def _request(self, method, path, body=None, headers=None):
        if self.client.connection:
            self.client.connection.timeout = self.seconds
            if self.client.connection.sock:
                self.client.connection.sock.settimeout(self.seconds)
        try:
            reply = self.client.request(method, path, body, headers, self.seconds)
        except ConnectionRefusedError as error:
            raise Refused(0, str(error)) from None
        except (OSError, http.client.HTTPException) as error:
            raise Unknown(repr(error)) from None
        if reply.code in HTTP_CODES.values():
            raise Refused(reply.code, reply.json["error"])
        if reply.code >= 300:
            raise Unknown(f"{reply.code} {reply.json['error']}")
        return reply

    def read_profile(self, name):
        reply = self._request("GET", f"/1.0/profiles/{name}")
        return reply.metadata["description"], reply.headers["ETag"].strip('"')

    def write_profile(self, name, description, etag=""):
        self._request("PUT", f"/1.0/profiles/{name}", {"description": description}, {"If-Match": etag} if etag else {})

    def create_profile(self, project, name, description=""):
        self._request("POST", f"/1.0/profiles?project={project}", {"name": name, "description": description})

    def list_profiles(self, project):
        return [_last_part(url) for url in self._request("GET", f"/1.0/profiles?project={project}").metadata]

    def read_instance(self, name):
        instance = self._request("GET", f"/1.0/instances/{name}").metadata
        return {key: instance[key] for key in ("status", "location", "description")}

    def count_snapshots(self, name):
        return len(self._request("GET", f"/1.0/instances/{name}/snapshots").metadata)

    def describe_instance(self, name, description):
        self._request("PATCH", f"/1.0/instances/{name}", {"description": description})

    def push_file(self, name, data):
        self._request("POST", f"/1.0/instances/{name}/files?path={FILE_PATH}", data)

    def read_file(self, name):
        return self._request("GET", f"/1.0/instances/{name}/files?path={FILE_PATH}").body

    def is_busy(self, name):
        operations = self._request("GET", "/1.0/operations?recursion=1").metadata
        return any(f"/1.0/instances/{name}" in (one["resources"] or {}).get("instances", [])
                   for status in ("pending", "running") for one in operations.get(status, []))

    # The following calls return the ID of an operation.

    def create_instance(self, name, target):
        body = {"name": name, "source": {"type": "image", "alias": "busybox"}}
        return self._request("POST", f"/1.0/instances?target={target}", body).metadata["id"]

    def change_state(self, name, action):
        return self._request("PUT", f"/1.0/instances/{name}/state", {"action": action, "force": True}).metadata["id"]

    def create_snapshot(self, name):
        return self._request("POST", f"/1.0/instances/{name}/snapshots", {}).metadata["id"]

    def move_instance(self, name, target):
        body = {"name": name, "migration": True}
        return self._request("POST", f"/1.0/instances/{name}?target={target}", body).metadata["id"]

    def delete_instance(self, name):
        return self._request("DELETE", f"/1.0/instances/{name}").metadata["id"]

    def wait(self, operation, seconds):
        state = self._request("GET", f"/1.0/operations/{operation}/wait?timeout={seconds}").metadata
        return state["status"], state["err"]


@functools.cache
def _messages(service, method):
    """The classes of a method's request and response."""
    module = importlib.import_module(f"covey.v1.{SERVICE_FILES[service]}_pb2")
    found = module.DESCRIPTOR.services_by_name[service].methods_by_name[method]
    return [getattr(importlib.import_module(one.file.name.replace("/", ".").replace(".proto", "_pb2")), one.name)
            for one in (found.input_type, found.output_type)]


def open_channel(member, identity):
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # or it logs every handshake with a server that has left
    options = {"grpc.ssl_target_name_override": identity.server_name, "grpc.enable_http_proxy": 0,
               "grpc.enable_retries": 0, "grpc.initial_reconnect_backoff_ms": 200, "grpc.max_reconnect_backoff_ms": 500}
    return grpc.secure_channel(f"ipv4:{member.address}", identity.credentials, list(options.items()))


def _stub(make, service, method, fields):
    request, response = _messages(service, method)
    call = make(f"/covey.v1.{service}/{method}", request.SerializeToString, response.FromString)
    # Python's channels reconnect only while a call waits on them.
    return functools.partial(call, json_format.ParseDict(fields, request()), wait_for_ready=True)


def _translate(error):
    code = HTTP_CODES.get(error.code().name)
    return Refused(code, error.details()) if code else Unknown(f"{error.code().name} {error.details()}")


class Grpc:
    protocol = "grpc"

    def __init__(self, member, channels, random):
        self.member = member
        self.seconds = None
        self.channels = channels  # by member
        self.random = random

    def _call(self, service, method, fields, member=None, metadata=None):
        call = _stub(self.channels[member or self.member].unary_unary, service, method, fields)
        try:
            return call(timeout=self.seconds, metadata=metadata)
        except grpc.RpcError as error:
            raise _translate(error) from None

    def _write(self, service, method, fields):
        """After an unknown outcome, sends the request again through any member, with the same request ID. Some
        successful requests are also sent again, as if their response had been lost."""
        metadata = [("covey-request-id", str(uuid.uuid4()))]
        first = None
        try:
            first = self._call(service, method, fields, metadata=metadata)
            if self.random.random() >= RESEND_SHARE:
                return first
        except Unknown:
            pass  # the second attempt decides
        try:
            return self._call(service, method, fields, self.random.choice(list(self.channels)), metadata)
        except Refused as refusal:
            # A conflict is final, because values are unique. Other refusals say nothing about an attempt that may still
            # be on its way, and 403 comes from a member that is leaving.
            if refusal.code in (409, 412) or (first is not None and refusal.code != 403):
                raise
            failure = Unknown(f"second attempt: {refusal}")
        except Unknown as unknown:
            failure = unknown
        if first is None:
            raise failure
        return first

    def read_profile(self, name):
        profile = self._call("Profiles", "GetProfile", {"name": name})
        return profile.description, profile.etag

    def write_profile(self, name, description, etag=""):
        self._write("Profiles", "UpdateProfile", {"name": name, "description": description, "if_match": etag})

    def create_profile(self, project, name, description=""):
        self._write("Profiles", "CreateProfile", {"project": project, "name": name, "description": description})

    def list_profiles(self, project):
        return [_last_part(url) for url in self._call("Profiles", "ListProfiles", {"project": project}).urls]

    def read_instance(self, name):
        instance = self._call("Instances", "GetInstance", {"name": name})
        return {key: getattr(instance, key) for key in ("status", "location", "description")}

    def count_snapshots(self, name):
        return len(self._call("Instances", "ListInstanceSnapshots", {"instance": name}).urls)

    def describe_instance(self, name, description):
        fields = {"name": name, "description": description, "update_mask": "description"}
        self._write("Instances", "UpdateInstance", fields)

    def create_instance(self, name, target):
        fields = {"name": name, "target": target, "source": {"type": "image", "alias": "busybox"}}
        return self._write("Instances", "CreateInstance", fields).id

    def change_state(self, name, action):
        return self._write("Instances", "UpdateInstanceState", {"name": name, "action": action, "force": True}).id

    def create_snapshot(self, name):
        return self._write("Instances", "CreateInstanceSnapshot", {"instance": name}).id

    def move_instance(self, name, target):
        fields = {"old_name": name, "name": name, "migration": True, "target": target}
        return self._write("Instances", "RenameInstance", fields).id

    def delete_instance(self, name):
        return self._write("Instances", "DeleteInstance", {"name": name}).id

    def wait(self, operation, seconds):
        state = self._call("Operations", "WaitOperation", {"id": operation, "timeout": str(seconds)})
        return state.status, state.err

    def watch(self, after):
        """Yields the number, the action and the object's name of each lifecycle event, until the time limit."""
        fields = {"type": "lifecycle", "all_projects": True, "from": after}
        stream = _stub(self.channels[self.member].unary_stream, "Events", "Watch", fields)
        try:
            for event in stream(timeout=self.seconds):
                if event.type:
                    yield event.number, event.metadata["action"], _last_part(event.metadata["source"])
        except grpc.RpcError as error:
            raise _translate(error) from None
