"""A relay in front of an S3Server that refuses selected requests, as a bucket's policy or a storage class does."""
import contextlib
import http.client
import http.server
import threading
import urllib.parse

from listening import HttpServer
from namespaces import inside

REFUSAL = b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
SECONDS = 120


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def answer(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding") or self.command == "HEAD":
                self.send_header(name, value)
        if self.command != "HEAD":
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def forward(self):
        relay, body = self.server.relay, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path).strip("/").partition("/")[2]
        if relay.refuses(self.command, key) or relay.only_host not in (None, self.headers["Host"].partition(":")[0]):
            relay.refused.append((self.command, key))
            self.answer(403, [], REFUSAL)
            return
        with contextlib.closing(http.client.HTTPConnection(relay.upstream, timeout=SECONDS)) as connection:
            connection.request(self.command, self.path, body,
                               {name: value for name, value in self.headers.items() if name != "Expect"})
            response = connection.getresponse()
            self.answer(response.status, response.getheaders(), response.read())

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


class _Server(HttpServer):
    def handle_error(self, *_):
        """Clients may disconnect at any time."""


class S3Relay:
    """Listens on the next port of a server without TLS. `place` is the server's network namespace, if it has one.

    Set `refuses` to a function of the method and the object's key, which is "" for a listing."""

    def __init__(self, s3, place=None):
        host, _, port = s3.address.rpartition(":")
        self.upstream, self.url = s3.address, f"http://{host}:{int(port) + 1}"
        self.refused = []
        self.only_host = None  # a name that each request must have in its Host header
        self.allow_all()

        def enter():
            return inside(place) if place else contextlib.nullcontext()

        def serve():
            with enter():  # the threads of the connections inherit the namespace
                server.serve_forever()
        with enter():
            server = _Server((s3.host, int(port) + 1), _Handler)
        server.relay = self
        threading.Thread(target=serve, daemon=True).start()

    def allow_all(self):
        self.refuses = lambda method, key: False
