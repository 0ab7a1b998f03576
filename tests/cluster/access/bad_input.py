"""Malformed input of every kind is refused with the right code and changes nothing; the daemon lives on."""
import io
import json
import os
import socket
import ssl
import tarfile

from harness import Cluster, client_certificate, main, peer_is_lxd, test, wait_until
from rest import RestError

BAD = (400,)
LOOSE = (400, 500)  # LXD answers 500 to many user mistakes; covey must say 400


def state(member):
    """All that the API shows and that a refused request must not change."""
    seen = {path: member.rest.get(path) for path in (
        "/1.0/profiles?recursion=1", "/1.0/storage-pools?recursion=1", "/1.0/images?recursion=1",
        "/1.0/certificates?recursion=1", "/1.0/instances?recursion=1", "/1.0/cluster/members?recursion=1",
        "/1.0/images/aliases?recursion=1")} | {"config": member.rest.get("/1.0")["config"]}
    for pool in seen["/1.0/storage-pools?recursion=1"]:
        pool["locations"].sort()  # in no order
    return seen


REQUESTS = [
    # method, path, body, codes, text
    ("POST", "/1.0/profiles", b"{", BAD, ""),
    ("POST", "/1.0/profiles", b"", BAD, ""),
    ("PUT", "/1.0/cluster", b"", BAD, ""),  # taken as {} it would ask to leave the cluster
    ("PUT", "/1.0", b"", BAD, ""),
    ("PATCH", "/1.0/profiles/default", b" ", BAD, ""),
    ("PUT", "/1.0/profiles/default", b'""', BAD, ""),
    ("PATCH", "/1.0", {"config": {"core.https_address": "nosuchhost.invalid"}}, BAD,
     "cannot set 'core.https_address' to 'nosuchhost.invalid': Couldn't resolve \"nosuchhost.invalid\""),
    ("POST", "/1.0/profiles", b'["name"]', BAD, ""),
    ("POST", "/1.0/profiles", b'{"name": "a"} trailing', None, ""),
    ("POST", "/1.0/profiles", b'{"name": "\xff\xfe"}', None, ""),
    ("POST", "/1.0/profiles", b"[" * 100000, BAD, ""),
    ("POST", "/1.0/profiles", {"name": 5}, BAD, ""),
    ("POST", "/1.0/profiles", {"name": ""}, BAD, "No name provided"),
    ("POST", "/1.0/profiles", {"name": "a/b"}, BAD, "Profile names may not contain slashes"),
    ("POST", "/1.0/profiles", {"name": ".."}, BAD, ""),
    ("POST", "/1.0/profiles", {"name": "x", "config": {"no.such.key": "1"}}, BAD, "nknown"),
    ("POST", "/1.0/profiles", {"name": "x", "config": {"limits.memory": "lots"}}, BAD, ""),
    ("POST", "/1.0/profiles", {"name": "x", "config": ["a"]}, BAD, ""),
    ("POST", "/1.0/profiles", {"name": "x", "devices": {"d": {"type": "nonsense"}}}, BAD, ""),
    ("POST", "/1.0/profiles", {"name": "default"}, (409, 400, 500), "already exists"),
    ("PUT", "/1.0/profiles/default", b"", BAD, ""),
    ("PUT", "/1.0", b" \n", BAD, ""),
    ("PUT", "/1.0/profiles/nobody", {}, (404,), "not found"),
    ("DELETE", "/1.0/profiles/nobody", None, (404,), "not found"),
    ("DELETE", "/1.0/profiles/default", None, (403, 400), "cannot be deleted"),
    ("PUT", "/1.0", b"nonsense", LOOSE, ""),
    ("PATCH", "/1.0", {"config": {"no.such.key": "1"}}, BAD, "unknown key"),
    ("PATCH", "/1.0", {"config": {"cluster.max_voters": "4"}}, BAD, "Value must be an odd number equal to or higher than 3"),
    ("PATCH", "/1.0", {"config": {"cluster.max_standby": "6"}}, BAD, "Value must be between 0 and 5"),
    ("PATCH", "/1.0", {"config": {"cluster.max_standby": 3}}, BAD, "invalid type"),
    ("PATCH", "/1.0", {"config": {"cluster.offline_threshold": "soon"}}, BAD, "invalid integer"),
    ("PATCH", "/1.0", {"config": {"cluster.join_token_expiry": "5H30M"}}, BAD, "Invalid expiry expression"),
    ("POST", "/1.0/instances", {"name": "Bad_Name!", "source": {"type": "none"}}, LOOSE, ""),
    ("POST", "/1.0/instances", {"name": "-x", "source": {"type": "none"}}, LOOSE, ""),
    ("POST", "/1.0/instances", {"name": "x" * 64, "source": {"type": "none"}}, LOOSE, ""),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "nonsense"}}, LOOSE, ""),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "image", "alias": "no-such"}}, (400, 404, 500), ""),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "none"}, "profiles": ["no-such"]}, (400, 404, 500), ""),
    ("GET", "/1.0/instances/nobody", None, (404,), "Instance not found"),
    ("PUT", "/1.0/instances/nobody/state", {"action": "start"}, (404,), "Instance not found"),
    ("POST", "/1.0/storage-pools", {"name": "", "driver": "dir"}, BAD, "No name provided"),
    ("POST", "/1.0/storage-pools", {"name": "x", "driver": ""}, BAD, "No driver provided"),
    ("POST", "/1.0/storage-pools", {"name": "x", "driver": "nonsense"}, (400, 404, 500), ""),
    ("POST", "/1.0/certificates", {"type": "client", "certificate": "AAAA"}, BAD, ""),
    ("POST", "/1.0/certificates", {"type": "nonsense", "certificate": ""}, BAD, ""),
    ("POST", "/1.0/certificates", {"type": "client", "certificate": "not base64 !"}, BAD, ""),
    ("DELETE", "/1.0/certificates/" + "0" * 64, None, (404,), ""),
    ("POST", "/1.0/cluster/members", b"{", BAD, ""),
    ("PUT", "/1.0/cluster/members/nobody", {"groups": ["default"]}, (404,), "Cluster member not found"),
    ("PUT", "/1.0/cluster", {"enabled": False, "server_name": "x"}, BAD, "ServerName must be empty when disabling clustering"),
    ("POST", "/1.0/images/aliases", {"name": "", "target": ""}, LOOSE, ""),
    ("POST", "/1.0/images/aliases", {"name": "x", "target": "0" * 64}, (404, 400, 500), ""),
    ("GET", "/1.0/operations/not-an-id", None, (404,), ""),
    ("GET", "/1.0/no-such", None, (404,), "not found"),
    ("GET", "/1.0/", None, (404,), "not found"),
    ("GET", "/2.0", None, (404,), "not found"),
    ("DELETE", "/1.0/cluster", None, (501,), "not implemented"),
    ("GET", "/1.0/events", None, (400, 500), ""),
]

STRICTER = [  # than LXD
    ("POST", "/1.0/profiles", {"name": "a\nb"}, BAD, "Profile names may not contain control characters"),
    ("POST", "/1.0/profiles", {"name": "a\u0085b"}, BAD, "Profile names may not contain control characters"),
    ("POST", "/1.0/profiles", {"name": "x", "description": "d" * 70000}, BAD, "Description is longer than 65536 bytes"),
    ("PUT", "/1.0/profiles/default", {"description": "d" * 70000}, BAD, "Description is longer than 65536 bytes"),
    ("POST", "/1.0/profiles", {"name": "x", "devices": {"a\u0001": {"type": "none"}}}, BAD, "Invalid device name"),
    ("POST", "/1.0/images/aliases", {"name": "a\u007f", "target": "0" * 64}, BAD, "Alias names may not contain control characters"),
    ("POST", "/1.0/cluster/groups", {"name": "a\nb"}, BAD, "Cluster group names may not contain control characters"),
    ("POST", "/1.0/cluster/groups", {"name": "@a"}, BAD, "Cluster group names may not begin with \"@\""),
    ("POST", "/1.0/cluster/groups", {"name": "x", "description": "d" * 70000}, BAD, "Description is longer than 65536 bytes"),
    ("POST", "/1.0/certificates", {"type": "client", "token": True, "name": "a\tb"}, BAD, "Certificate names may not contain control characters"),
    ("POST", "/1.0/storage-pools", {"name": "a\nb", "driver": "dir"}, BAD, "Invalid storage pool name"),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "none"}, "type": "machine"}, (400,), "Invalid instance type"),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "none"}, "type": "no-such"}, (400,), "Invalid instance type"),
    ("POST", "/1.0/instances", {"name": "x", "source": {"type": "none"}, "devices": {"root": {"type": "disk", "path": "/", "pool": "no-such"}}}, (400,),
     'Failed loading storage pool "no-such"'),
]


def check_requests(member):
    for method, path, body, codes, text in REQUESTS + ([] if peer_is_lxd() else STRICTER):
        try:
            member.rest.call(method, path, body)
        except RestError as error:
            # Failed operations carry 400 (Failure) as their code.
            allowed = (codes or BAD) + ((500,) if peer_is_lxd() else ())
            assert error.code in allowed, f"{method} {path} {str(body)[:80]}: expected {codes}, got {error.code} {error.text!r}"
            assert text in error.text or peer_is_lxd(), f"{method} {path} {str(body)[:80]}: expected {text!r}, got {error.text!r}"
            assert error.text, f"{method} {path}: no text"
            continue
        if codes is None and peer_is_lxd():  # Go's decoder is lenient here: undo
            for name in ("a", "%EF%BF%BD%EF%BF%BD"):
                member.rest.request("DELETE", f"/1.0/profiles/{name}")
            continue
        raise AssertionError(f"{method} {path} {str(body)[:80]} was accepted")


def tarball(entries):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:gz") as tar:
        for name, content, kind in entries:
            info = tarfile.TarInfo(name)
            info.type = kind
            info.size = len(content) if kind == tarfile.REGTYPE else 0
            info.linkname = content.decode() if kind == tarfile.SYMTYPE else ""
            tar.addfile(info, io.BytesIO(content) if kind == tarfile.REGTYPE else None)
    return data.getvalue()


METADATA = b"architecture: x86_64\ncreation_date: 1700000000\n"
IMAGES = {
    "random bytes": os.urandom(4096),
    "empty": b"",
    "no metadata": tarball([("rootfs/a", b"x", tarfile.REGTYPE)]),
    "bad yaml": tarball([("metadata.yaml", b"{: [", tarfile.REGTYPE), ("rootfs/a", b"x", tarfile.REGTYPE)]),
    "no architecture": tarball([("metadata.yaml", b"creation_date: 1\n", tarfile.REGTYPE), ("rootfs/a", b"x", tarfile.REGTYPE)]),
}


# Its beginning is good, so it may be found out only when it is unpacked.
TRUNCATED = tarball([("metadata.yaml", METADATA, tarfile.REGTYPE), ("rootfs/a", os.urandom(65536), tarfile.REGTYPE)])[:30000]


def check_truncated(member):
    try:
        image = member.rest.post("/1.0/images", TRUNCATED, headers={"Content-Type": "application/octet-stream"})
    except RestError as error:
        assert error.code in LOOSE, error
        return
    fingerprint = image["metadata"]["fingerprint"]
    try:
        member.rest.post("/1.0/instances", {"name": "cut", "source": {"type": "image", "fingerprint": fingerprint}})
    except RestError as error:
        assert error.code in LOOSE and error.text, error
        assert member.rest.get("/1.0/instances") == []
        member.rest.delete(f"/1.0/images/{fingerprint}")
        return
    raise AssertionError("an instance was made of a truncated image")


def check_images(member):
    for what, data in IMAGES.items():
        try:
            member.rest.post("/1.0/images", data, headers={"Content-Type": "application/octet-stream", "X-LXD-public": "0"})
        except RestError as error:
            assert error.code in LOOSE and error.text, (what, error)
            continue
        raise AssertionError(f"image accepted: {what}")


def check_escape(member, folder):
    """An image whose entries try to leave the container's folder: refused, or unpacked harmlessly inside."""
    outside = os.path.join(folder, "escaped")
    data = tarball([("metadata.yaml", METADATA, tarfile.REGTYPE), ("rootfs/up", folder.encode(), tarfile.SYMTYPE),
                    ("rootfs/up/escaped", b"x", tarfile.REGTYPE),
                    ("rootfs/" + "../" * 12 + outside.lstrip("/"), b"x", tarfile.REGTYPE)])
    try:
        image = member.rest.post("/1.0/images", data, headers={"Content-Type": "application/octet-stream"})
        fingerprint = image["metadata"]["fingerprint"]
    except RestError as error:
        assert error.code in LOOSE, error
        return
    try:
        member.rest.post("/1.0/instances", {"name": "escape", "source": {"type": "image", "fingerprint": fingerprint}})
        member.rest.delete("/1.0/instances/escape")
    except RestError as error:
        assert error.code in LOOSE, error
    finally:
        assert not os.path.exists(outside), "an image wrote outside of its container"
        member.rest.delete(f"/1.0/images/{fingerprint}")


def check_preseed(member):
    for text, said in (("config:\n  core.https_address: [\n", ""), ("nonsense: true\n", "nonsense"), ("- a\n- b\n", ""),
                       ("storage_pools:\n- name: x\n  driver: dir\n  colour: red\n", "colour"), ("\x00\x01", "")):
        result = member.preseed(text, check=False)
        assert result.returncode == 1 and "Error:" in result.stderr and said in result.stderr, (text, result)
        if not peer_is_lxd():
            assert "Failed to parse the preseed" in result.stderr, (text, result.stderr)


def raw(address, data, tls=True, alpn=None, answers=False):
    """Sends bytes and reads until the server closes or 2 s pass; returns what it said. `answers`: waits longer for the first byte."""
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=60) as sock:
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            if alpn:
                context.set_alpn_protocols(alpn)
            sock = context.wrap_socket(sock)
        said = b""
        try:
            sock.settimeout(5)
            sock.sendall(data)
            while len(said) < 65536:
                sock.settimeout(60 if answers and not said else 2)
                piece = sock.recv(65536)
                if not piece:
                    break
                said += piece
        except OSError:
            pass
        return said


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
RAW = [
    b"\x00" * 64, os.urandom(256), b"GET\r\n\r\n", b"GET / HTTP/9.9\r\n\r\n", b"GET /1.0 HTTP/1.1\r\nHost: x\r\n" + b"X: " + b"a" * 3000000 + b"\r\n\r\n",
    b"POST /1.0/profiles HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n", b"POST /1.0/profiles HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{}",
    b"POST /1.0/profiles HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", b"GET /%zz%00 HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /1.0/../../etc/passwd HTTP/1.1\r\nHost: x\r\n\r\n",
    PREFACE + b"\x00\x00\x00\x04\x00\x00\x00\x00\x00" + os.urandom(200),
    PREFACE + b"\x00\x00\x00\x04\x00\x00\x00\x00\x00" + b"\x00\x00\x10\x00\x00\x00\x00\x00\x01" + b"\xff" * 16,
]


def check_raw(member):
    for data in RAW:
        for address in sorted({member.core_address, member.address}):
            for alpn in (None, ["h2"]):
                answers = b"Length: -5" in data and not alpn and not peer_is_lxd()
                said = raw(address, data, alpn=alpn, answers=answers)
                assert not said.startswith(b"HTTP/1.1 200"), (data[:60], said[:200])
                assert b"root:x:0" not in said
                if answers:
                    assert b'\r\n\r\n{"type":"error",' in said and said.count(b"HTTP/1.1") == 1, said
            raw(address, data, tls=False)
        local = [os.path.join(member.dir, "unix.socket")] + ([] if peer_is_lxd() else [os.path.join(member.dir, "grpc.socket")])
        for path in local:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.settimeout(1)
                sock.connect(path)
                try:
                    sock.sendall(data)
                    sock.recv(4096)
                except OSError:
                    pass


def check_untrusted(member, certificate):
    client = member.tls(certificate)
    assert client.request("POST", "/1.0/certificates", {"type": "client", "password": "x" * 100000}).code == 413
    for body in ({"type": "client", "password": "x" * 60000}, {"type": "client", "password": "bm90IGEgdG9rZW4="},
                 {"type": "client", "password": json.dumps({"a": 1})}, {"type": "server", "name": "node9", "password": ""}):
        try:
            client.post("/1.0/certificates", body)
        except RestError as error:
            assert error.code in (400, 403), error
            continue
        raise AssertionError(f"trusted with {str(body)[:80]}")
    for method, path in (("GET", "/1.0/profiles"), ("PUT", "/1.0"), ("POST", "/1.0/instances"), ("DELETE", "/1.0/profiles/default"),
                         ("GET", "/1.0/operations"), ("PUT", "/1.0/cluster"), ("GET", "/1.0/cluster/members")):
        reply = client.request(method, path, {} if method in ("PUT", "POST") else None)
        assert reply.code == 403, (method, path, reply.code, reply.body[:200])


@test(180)
def bad_input():
    cluster = Cluster(2)
    if not peer_is_lxd():
        wait_until(lambda: cluster.roles()["node2"] == "stand-by", 30, "roles at rest")
    certificate = client_certificate()
    pids = [member.process.pid for member in cluster]
    before = [state(member) for member in cluster]
    for member in cluster:
        check_requests(member)
        check_images(member)
        check_truncated(member)
        check_preseed(member)
        check_untrusted(member, certificate)
        check_escape(member, member.test.dir)
    check_raw(cluster[1])
    for member, pid in zip(cluster, pids):
        assert member.alive() and member.process.pid == pid
    after = [state(member) for member in cluster]
    for old, new in zip(before, after):
        for key in old:
            assert old[key] == new[key], f"{key} changed:\n{old[key]}\n{new[key]}"
    wait_until(lambda: cluster[2].rest.post("/1.0/profiles", {"name": "still-works"}) is None or True, 10, "a good request")
    assert cluster[1].rest.get("/1.0/profiles/still-works")["name"] == "still-works"


main()
