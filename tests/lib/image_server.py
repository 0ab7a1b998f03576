"""A simplestreams image server for scenarios, on a loopback address.

It serves HTTPS with a self-signed certificate, and is also reachable through a proxy."""
import hashlib
import http.server
import io
import json
import socket
import ssl
import subprocess
import tarfile
import threading
import time

import worlds
from harness import with_port
from listening import HttpServer, listen


def split(unified):
    """A unified image as the two files that public servers offer."""
    parts = [io.BytesIO(), io.BytesIO()]
    with tarfile.open(unified) as tar, tarfile.open(fileobj=parts[0], mode="w:xz") as meta, \
            tarfile.open(fileobj=parts[1], mode="w:xz") as root:
        for member in tar:
            name = member.name.removeprefix("./")
            data = tar.extractfile(member) if member.isfile() else None
            if name.startswith("rootfs/"):
                member.name = name.removeprefix("rootfs/")
                if member.islnk():
                    member.linkname = member.linkname.removeprefix("./").removeprefix("rootfs/")
                root.addfile(member, data)
            elif name != "rootfs":
                meta.addfile(member, data)
    return [part.getvalue() for part in parts]


class ImageServer:
    """`seen` lists the requested paths. `files` maps a path to bytes, or to a function that writes the response."""

    def __init__(self, host, folder, name="images.test", port=0):
        host = worlds.CURRENT.host_address(host)
        self.files, self.seen, self.products = {}, [], {}
        self.certificate = folder + "/server.crt"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2",
                        "-subj", f"/CN={name}",
                        "-addext", f"subjectAltName=DNS:{name},IP:{host}", "-keyout", folder + "/server.key",
                        "-out", self.certificate], check=True, capture_output=True)
        outer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                outer.seen.append(self.path)
                found = outer.files.get(self.path)
                if callable(found):
                    found(self)
                    return
                self.send_response(200 if found is not None else 404)
                self.send_header("Content-Length", str(len(found or b"")))
                self.end_headers()
                if self.command == "GET":
                    self.wfile.write(found or b"")

            do_HEAD = do_GET

            def log_message(self, *_):
                pass

        self.server = HttpServer((host, port), Handler)
        self.server.daemon_threads = True
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, folder + "/server.key")
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.url = f"https://{with_port(host, self.server.server_port)}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.proxy = listen(host)
        self.proxy_url = f"http://{with_port(host, self.proxy.getsockname()[1])}"
        threading.Thread(target=self._serve_proxy, daemon=True).start()

    def offer(self, alias, version, meta, root, kind="root.tar.xz"):
        """Adds a version of the product, and returns its fingerprint."""
        folder = f"images/{alias}/{version}"
        fingerprint = hashlib.sha256(meta + root).hexdigest()
        combined = f"combined_{'rootxz' if kind == 'root.tar.xz' else kind.replace('.', '-')}_sha256"
        self.files |= {f"/{folder}/lxd.tar.xz": meta, f"/{folder}/{kind}": root}
        product = self.products.setdefault(alias, {"aliases": f"{alias},{alias}/default", "arch": "amd64", "os": "Tiny",
                                                   "release": "1", "release_title": "one", "versions": {}})
        product["versions"][version] = {"items": {
            "lxd.tar.xz": {"ftype": "lxd.tar.xz", "path": f"{folder}/lxd.tar.xz", "size": len(meta),
                           combined: fingerprint},
            kind: {"ftype": kind, "path": f"{folder}/{kind}", "size": len(root)}}}
        index = {"index": {"images": {"datatype": "image-downloads", "path": "streams/v1/images.json",
                                      "products": list(self.products)}}, "format": "index:1.0"}
        self.files["/streams/v1/index.json"] = json.dumps(index).encode()
        self.files["/streams/v1/images.json"] = json.dumps({"products": self.products}).encode()
        return fingerprint

    def _serve_proxy(self):
        """A proxy that connects images.test:443 to this server, and refuses everything else."""
        while True:
            client, _ = self.proxy.accept()
            asked = client.recv(65536).decode()
            self.seen.append(asked.splitlines()[0])
            if not asked.startswith("CONNECT images.test:443 "):
                client.sendall(b"HTTP/1.1 403 Forbidden\r\n\r\n")
                client.close()
                continue
            server = socket.create_connection(self.server.server_address)
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            for one, other in ((client, server), (server, client)):
                threading.Thread(target=self._relay, args=(one, other), daemon=True).start()

    @staticmethod
    def _relay(one, other):
        try:
            while data := one.recv(65536):
                other.sendall(data)
            other.shutdown(socket.SHUT_WR)
        except OSError:
            pass


def drip(size):
    """Announces this length, and then sends the body a few bytes at a time."""
    def answer(handler):
        handler.send_response(200)
        handler.send_header("Content-Length", str(size))
        handler.end_headers()
        try:
            while True:
                handler.wfile.write(b"x" * 100)
                time.sleep(0.05)
        except OSError:
            pass
    return answer
