"""Debian's docker-registry, and a server in front of it that behaves like a public registry."""
import base64
import contextlib
import gzip
import hashlib
import http.client
import http.server
import json
import os
import ssl
import subprocess
import threading
import urllib.parse

import harness
from harness import wait_until
from namespaces import inside
from oci_images import ARCHITECTURE
from self_signed import self_signed

SECONDS = 60
OCI = {"manifest": "application/vnd.oci.image.manifest.v1+json", "index": "application/vnd.oci.image.index.v1+json",
       "config": "application/vnd.oci.image.config.v1+json", "gzip": "application/vnd.oci.image.layer.v1.tar+gzip",
       "zstd": "application/vnd.oci.image.layer.v1.tar+zstd"}
DOCKER = {"manifest": "application/vnd.docker.distribution.manifest.v2+json",
          "index": "application/vnd.docker.distribution.manifest.list.v2+json",
          "config": "application/vnd.docker.container.image.v1+json",
          "gzip": "application/vnd.docker.image.rootfs.diff.tar.gzip"}


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def basic(credentials):
    return "Basic " + base64.b64encode(credentials.encode()).decode()


def compress(data, method):
    if method == "gzip":
        return gzip.compress(data, 1, mtime=0)
    return subprocess.run(["zstd", "-1"], input=data, capture_output=True, check=True).stdout


class Registry:
    """Runs in the network namespace of `place`, or in the test's. `credentials` is USER:PASSWORD."""

    def __init__(self, host="127.0.0.1", port=5000, place=None, credentials=None):
        self.host, self.port, self.place, self.credentials = host, port, place, credentials
        self.url, self.stored = f"https://{host}:{port}", set()
        base = self_signed(f"registry-{port}", host)
        self.certificate, self.key = f"{base}.crt", f"{base}.key"
        self.context = ssl.create_default_context(cafile=self.certificate)
        config = {"version": "0.1", "log": {"level": "error", "accesslog": {"disabled": True}},
                  "storage": {"filesystem": {"rootdirectory": f"{base}.data"}},
                  "http": {"addr": f"{host}:{port}", "secret": "test",
                           "tls": {"certificate": self.certificate, "key": self.key}}}
        if credentials:
            subprocess.run(["htpasswd", "-Bbc", "-C4", f"{base}.users", *credentials.split(":", 1)], check=True,
                           capture_output=True)
            config["auth"] = {"htpasswd": {"realm": "test", "path": f"{base}.users"}}
        with open(f"{base}.yml", "w", encoding="utf-8") as file:
            json.dump(config, file)
        with self.network(), open(f"{base}.log", "wb") as log:
            self.process = subprocess.Popen(["docker-registry", "serve", f"{base}.yml"], stdout=log, stderr=log,
                                            env=os.environ | {"COVEY_TEST_ID": harness.CURRENT.id})
        wait_until(lambda: self.request("GET", "/v2/")[0] == 200, SECONDS, "the registry")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def network(self):
        return inside(self.place) if self.place else contextlib.nullcontext()

    def request(self, method, path, body=None, headers=None):
        """Returns the status, the headers and the body."""
        own = {"Authorization": basic(self.credentials)} if self.credentials else {}
        with self.network(), contextlib.closing(
                http.client.HTTPSConnection(self.host, self.port, context=self.context, timeout=SECONDS)) as connection:
            connection.request(method, path, body, own | (headers or {}))
            reply = connection.getresponse()
            return reply.status, reply.headers, reply.read()

    def _put(self, path, media_type, data):
        status, _, text = self.request("PUT", path, data, {"Content-Type": media_type})
        assert status == 201, (path, status, text)

    def _push_blob(self, repository, media_type, data):
        if (repository, digest(data)) not in self.stored:
            location = self.request("POST", f"/v2/{repository}/blobs/uploads/")[1]["Location"]
            self._put(f"{location.removeprefix(self.url)}&digest={digest(data)}", "application/octet-stream", data)
            self.stored.add((repository, digest(data)))
        return {"mediaType": media_type, "digest": digest(data), "size": len(data)}

    def _push_manifest(self, name, media_type, fields):
        repository, tag = name.split(":")
        data = json.dumps({"schemaVersion": 2, "mediaType": media_type} | fields).encode()
        self._put(f"/v2/{repository}/manifests/{tag}", media_type, data)
        return {"mediaType": media_type, "digest": digest(data), "size": len(data)}

    def push(self, name, layers, config, types=OCI, compression="gzip", **fields):
        """Stores the image REPOSITORY:TAG, and returns the descriptor of its manifest."""
        repository = name.split(":")[0]
        described = {"architecture": ARCHITECTURE, "os": "linux", "config": config,
                     "rootfs": {"type": "layers", "diff_ids": [digest(one) for one in layers]}} | fields
        return self._push_manifest(name, types["manifest"], {
            "config": self._push_blob(repository, types["config"], json.dumps(described).encode()),
            "layers": [self._push_blob(repository, types[compression], compress(one, compression)) for one in layers]})

    def push_index(self, name, platforms, types=OCI):
        """`platforms` maps OS/ARCHITECTURE to a descriptor."""
        return self._push_manifest(name, types["index"], {"manifests": [
            one | {"platform": dict(zip(("os", "architecture"), key.split("/")))} for key, one in platforms.items()]})

    def add_remote(self, member, name, url=None, credentials=None):
        user = urllib.parse.quote(credentials, safe=":") + "@" if credentials else ""
        member.covey("remote", "add", name, (url or self.url).replace("//", f"//{user}"), "--protocol=oci", "--ca",
                     self.certificate)


class Front(http.server.ThreadingHTTPServer):
    """Demands Bearer tokens, which repositories under private/ get only for `credentials`, and redirects blobs to a
    second port. `fault(path, body)` may return another (status, headers, body)."""

    def __init__(self, registry, credentials, blobs=None):
        super().__init__((registry.host, 0), _Handler)
        self.registry, self.credentials, self.fault, self.requests, self.blobs = registry, credentials, None, [], blobs
        self.url = f"https://{registry.host}:{self.server_port}"
        self.downloads = []
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(registry.certificate, registry.key)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @classmethod
    def start(cls, registry, credentials):
        return cls(registry, credentials, blobs=cls(registry, None))

    def handle_error(self, request, client_address):
        """Clients hang up when they refuse an answer."""

    def answer(self, path, headers):
        authorization = headers.get("Authorization")
        self.requests.append((path, authorization))
        if path.startswith("/token"):
            repository = urllib.parse.parse_qs(path.partition("?")[2])["scope"][0].split(":")[1]
            if (authorization or repository.startswith("private/")) and authorization != basic(self.credentials):
                return 401, {}, b""
            return 200, {}, json.dumps({"token": f"for-{repository}"}).encode()
        if self.blobs and authorization != f"Bearer for-{path.removeprefix('/v2/').rsplit('/', 2)[0]}":
            return 401, {"WWW-Authenticate": f'Bearer realm="{self.url}/token",service="test"'}, b""
        if self.blobs and "/blobs/" in path:
            return 307, {"Location": self.blobs.url + path}, b""
        status, answered, body = self.registry.request("GET", path, headers={"Accept": headers.get("Accept", "")})
        kept = {name: answered[name] for name in ("Content-Type", "Docker-Content-Digest") if name in answered}
        return (self.fault and self.fault(path, body)) or (status, kept, body)


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        status, headers, body = self.server.answer(self.path, self.headers)
        self.send_response(status)
        for name, value in ({"Content-Length": len(body)} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.server.downloads.append((self.path, status, self.headers.get("Range")))
            self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, *_):
        pass
