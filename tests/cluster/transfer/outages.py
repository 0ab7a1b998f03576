"""Transfers from registries and image servers, and to and from buckets, survive transient faults."""
import gzip
import hashlib
import http.client
import http.server
import json
import os
import pathlib
import tempfile
import threading
import time

import harness
from harness import Cluster, main, needs_covey, test, wait_until
from image_server import ImageServer, split
from oci_images import application_file, entry, layer, shell
from oci_registry import Front, Registry
from s3_server import ACCESS_KEY, BUCKET, SECRET_KEY, S3Server

SECONDS_OF_STALL = 90


class Relay(http.server.BaseHTTPRequestHandler):
    """A strict S3 server in another region. The first of `faults` applies to the next request with its text."""
    protocol_version = "HTTP/1.1"
    faults, parts, down_until = [], [], 0

    def reply(self, status, body, headers=(), length=None):
        self.send_response_only(status)
        for name, value in [*headers, ("Content-Length", length or len(body))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def relay(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "/far-away/" not in self.headers["Authorization"]:
            return self.reply(400, b"<Error><Region>far-away</Region></Error>")
        if self.command == "PUT" and "Content-MD5" not in self.headers:
            return self.reply(400, b"<Error><Code>InvalidRequest</Code></Error>")
        request = f"{self.command} {self.path.partition('?')[2]} {self.headers['Range']}"
        due = self.faults and self.faults[0][0] in request and time.monotonic() >= self.down_until
        fault = self.faults.pop(0)[1] if due else None
        if isinstance(fault, int):
            Relay.down_until = time.monotonic() + fault
        if time.monotonic() < self.down_until:
            return self.reply(503, b"<Error><Code>SlowDown</Code></Error>", [("Retry-After", 2)])
        if fault == "timeout":
            return self.reply(400, b"<Error><Code>RequestTimeout</Code></Error>")
        if fault == "aborted":
            return self.reply(404, b"<Error><Code>NoSuchUpload</Code></Error>")
        if self.command == "PUT":
            self.parts.append((self.client_address, self.headers["x-amz-security-token"]))
        server = http.client.HTTPConnection("127.0.0.1", 9000)
        server.request(self.command, self.path, body, {k: v for k, v in self.headers.items() if k != "Expect"})
        response = server.getresponse()
        data = response.read()
        self.close_connection = fault == "cut"
        kept = [one for one in response.getheaders() if one[0].lower() in ("etag", "content-range")]
        return self.reply(response.status, data[:len(data) // 2] if fault == "cut" else data, kept, len(data))

    do_GET = do_PUT = do_POST = do_DELETE = relay


def check_bucket(outage_s):
    server, member = S3Server("127.0.0.1", tls=False), Cluster(1)[1]
    relay = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay)
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    url, data = f"http://127.0.0.1:{relay.server_port}", os.urandom(33 << 20)
    member.rest.patch("/1.0", {"config": server.config("off", url=url, path="a+b", session_token="a/b+c=")})
    member.covey("init", "--empty", "c1")

    request = {"compression_algorithm": "none", "target": {
        "protocol": "s3", "url": url, "bucket_name": BUCKET, "path": "fixed", "access_key": ACCESS_KEY,
        "secret_key": SECRET_KEY}}
    member.rest.post("/1.0/instances/c1/backups", request)
    Relay.faults += [("POST uploadId", "aborted")]  # The older object must not pass for the new one.
    harness.refused((400, 404, 500), "NoSuchUpload", member.rest.post, "/1.0/instances/c1/backups", request)

    member.rest.post("/1.0/instances/c1/files?path=/data", data)
    Relay.faults += [("partNumber=2", "timeout"), ("partNumber=3", outage_s), ("POST uploadId", "cut")]
    key = member.covey("backup", "create", "off", "c1", "--compression", "none", seconds=180).stdout.strip()
    connections, tokens = zip(*Relay.parts[-3:])
    assert not Relay.faults and len(set(connections)) < 3 and set(tokens) == {"a/b+c="}, (Relay.faults, Relay.parts)
    Relay.faults += [("bytes=", "cut"), ("bytes=33", outage_s)]
    member.covey("backup", "import", "off", key, "c2", seconds=180)
    assert not Relay.faults and member.rest.request("GET", "/1.0/instances/c2/files?path=/data").body == data


@test(300, cost="costly")
def outage_of_bucket():
    check_bucket(4)


@test(500, cost="long")
def minute_without_bucket():
    check_bucket(61)


@test(240)
def outage_of_registry():
    needs_covey("LXD has no registries")
    member = Cluster(1)[1]
    with Registry() as registry:
        front, data = Front.start(registry, "alice:secret"), os.urandom(1 << 20)
        layers = [layer(entry("first")), layer(entry("data", data))]
        registry.push("cache/library/app:1", layers, shell("true"))
        blob = gzip.compress(layers[1], 1, mtime=0)
        cut = {"Content-Length": len(blob), "Connection": "close"}
        faults = [(200, cut, blob[:1000]), (503, {}, b""), (429, {"Retry-After": 4}, b""), (200, cut, blob[:50000]),
                  (401, {"WWW-Authenticate": f'Bearer realm="{front.blobs.url}/token"'}, b""),
                  (206, {"Content-Range": f"bytes 49999-{len(blob) - 1}/{len(blob)}"}, blob[49999:])]
        front.blobs.fault = lambda path, body: body == blob and faults.pop(0)
        registry.add_remote(member, "own", f"{front.url}/cache", "alice:secret")
        member.covey("init", "own:app:1", "app")
        assert not faults and member.rest.request("GET", "/1.0/instances/app/files?path=/data").body == data
        ranges = [one[2] for one in front.blobs.downloads if "/blobs/" in one[0]]
        assert ranges == [None] * 3 + ["bytes=999-"] * 3 + ["bytes=49999-"] * 2, ranges
        assert not any("Basic" in (header or "") for _, header in front.blobs.requests), front.blobs.requests

        front.downloads.clear()
        member.covey("rebuild", "own:app:1", "app")
        assert not [one for one in front.downloads if "/manifests/" in one[0]], "an unchanged tag costs no pull"

        front.fault = lambda path, body: path.startswith("/v2/cache/app/") and (500, {}, b"")  # as some caches do
        registry.push("cache/library/app:2", layers[:1], shell("true"))
        member.covey("init", "own:app:2", "official")
        assert 500 in [one[1] for one in front.downloads], front.downloads


@test(180)
def outage_of_image_server():
    """A server with the /1.0 API sends two files in one body, each time with another boundary."""
    needs_covey("LXD does not resume downloads")
    member, server = Cluster(1)[1], ImageServer("127.0.0.1", harness.CURRENT.dir)
    files, lengths = split(application_file(["sh"])), [200, 100000, 50000, None]
    fingerprint = hashlib.sha256(b"".join(files)).hexdigest()

    def export(handler):
        boundary = b"boundary" * len(lengths)
        body = b"".join(b'--%s\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n' % (boundary, *one)
                        for one in zip((b"metadata", b"rootfs"), files)) + b"--%s--\r\n" % boundary
        handler.send_response(200)
        handler.send_header("Content-Type", f"multipart/form-data; boundary={boundary.decode()}")
        handler.send_header("Content-Length", len(body))
        handler.end_headers()
        handler.wfile.write(body[:lengths.pop(0)])
    path = f"/1.0/images/{fingerprint}"
    server.files |= {path: json.dumps({"metadata": {"fingerprint": fingerprint}}).encode(), f"{path}/export": export}
    member.rest.post("/1.0/images", {"source": {
        "type": "image", "server": server.url, "fingerprint": fingerprint,
        "certificate": pathlib.Path(server.certificate).read_text(encoding="ascii")}})
    assert not lengths and member.rest.get("/1.0/images") == [path]


@test(120)
def slow_image_server_delays_no_other():
    """A tenant's server claims the fingerprint of an image that another project needs."""
    needs_covey("LXD has one lock for each fingerprint")
    member, files = Cluster(1)[1], split(harness.busybox_image())
    member.rest.post("/1.0/projects", {"name": "team", "config": {"features.images": "true"}})

    def start_server():
        server = ImageServer("127.0.0.1", tempfile.mkdtemp(dir=harness.CURRENT.dir))
        server.offer("tiny", "20270101", *files)
        return server, {"source": {"type": "image", "protocol": "simplestreams", "server": server.url, "alias": "tiny",
                                   "certificate": pathlib.Path(server.certificate).read_text(encoding="ascii")}}
    (slow, from_slow), (_, from_good) = start_server(), start_server()
    path, released = "/images/tiny/20270101/root.tar.xz", threading.Event()

    def stall(handler):
        released.wait(SECONDS_OF_STALL)
        handler.send_error(404)  # the download would be repeated after a lost connection
    slow.files[path] = stall
    member.rest.request("POST", "/1.0/images?project=team", from_slow)
    wait_until(lambda: path in slow.seen, 60, "the slow download")
    member.rest.request("POST", "/1.0/images", from_good)
    wait_until(lambda: member.rest.get("/1.0/images"), SECONDS_OF_STALL / 3, "the image of the other server")
    released.set()


main()
