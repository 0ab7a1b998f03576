"""Transfers to and from a bucket through a relay that cuts connections, asks for pauses and demands another region."""
import http.client
import http.server
import os
import threading
import time

from harness import Cluster, main, test
from s3_server import ACCESS_KEY, BUCKET, SECRET_KEY, S3Server

CUT_BYTES = 300_000
PAUSE_S = 2


class Relay(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *arguments):
        pass

    def answer(self, status, headers, body=b"", cut=None):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body[:cut])
        self.close_connection = cut is not None and len(body) > cut

    def relay(self):
        state = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "/far-1/s3/" not in self.headers["Authorization"]:
            return self.answer(400, [("x-amz-bucket-region", "far-1")])
        if self.command == "PUT" and "/instance/" in self.path:
            state.parts.append((time.monotonic(), self.client_address))
            if len(state.parts) == 1:
                return self.answer(503, [("Retry-After", str(PAUSE_S))])
        server = http.client.HTTPConnection(state.upstream)
        server.request(self.command, self.path, body, {k: v for k, v in self.headers.items() if k != "Expect"})
        response = server.getresponse()
        data = response.read()
        server.close()
        state.sent += len(data[:state.cut])
        return self.answer(response.status, response.getheaders(), data, state.cut)

    do_GET = do_PUT = do_POST = do_DELETE = relay


def seconds_of(member, *arguments):
    began = time.monotonic()
    member.covey("backup", *arguments)
    return time.monotonic() - began


@test(300, cost="long")
def s3_backups_through_faults():
    cluster = Cluster(1)
    member, server = cluster[1], S3Server(f"{cluster.prefix}.50", tls=False)
    relay = http.server.ThreadingHTTPServer((f"{cluster.prefix}.50", 9001), Relay)
    relay.upstream, relay.parts, relay.cut, relay.sent = server.address, [], None, 0
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    add = ("backup", "target", "add", "off", f"http://{cluster.prefix}.50:9001/{BUCKET}/site", "format=archive",
           f"access_key={ACCESS_KEY}", "secret_key=-")
    assert "SignatureDoesNotMatch" in member.covey(*add, stdin="wrong", check=False).stderr
    member.covey(*add, stdin=f"{SECRET_KEY}\n")
    assert member.rest.get("/1.0/backup-targets/off")["config"]["region"] == "far-1" and server.objects() == []

    cluster.import_image()
    member.covey("init", "busybox", "c1")
    data = os.urandom(2 << 20)
    member.rest.post("/1.0/instances/c1/files?path=/root/data", data)
    member.covey("backup", "create", "off", "c1")
    (refused_at, first), (repeated_at, second) = relay.parts
    assert repeated_at - refused_at >= PAUSE_S and first == second, relay.parts

    relay.cut, relay.sent = CUT_BYTES, 0
    member.covey("backup", "export", "off", "c1", f"{member.test.dir}/c1.tar.gz", seconds=60)
    size = os.path.getsize(f"{member.test.dir}/c1.tar.gz")
    assert relay.sent < size + CUT_BYTES, (relay.sent, size)
    member.covey("import", f"{member.test.dir}/c1.tar.gz", "c2")
    assert member.rest.request("GET", "/1.0/instances/c2/files?path=/root/data").body == data

    relay.cut = None
    member.covey("backup", "target", "edit", "off", f"bandwidth_limit={size // 3}")
    assert seconds_of(member, "create", "off", "c1") >= 2.9
    assert seconds_of(member, "export", "off", "c1", "/dev/null") >= 2.9
    relay.shutdown()


main()
