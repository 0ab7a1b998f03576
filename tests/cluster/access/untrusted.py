"""Requests that the gateway refuses before the daemon sees them (large bodies of untrusted clients, other web origins),
HEAD on files, and the shutdown request of the stock clients."""
import base64
import json
import os

import grpc

from harness import PASSWORD, Cluster, certificate_body, client_certificate, main, needs_covey, refused, test

FOREIGN = {"Origin": "https://other.example"}
CROSS_ORIGIN = "core.https_allowed_origin"
UNTRUSTED_BYTES_MAX = 64 << 10
JSON_VALUES_MAX = 200000


def trust(member, name):
    base = client_certificate(name)
    member.rest.post("/1.0/certificates", {"type": "client", "name": name, "certificate": certificate_body(base)})
    return base


def peak_memory_mib(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmHWM:")) >> 10


def bodies(member):
    gateway, = member.children("covey-gateway")
    before = peak_memory_mib(gateway)
    many = b'{"name":"b","x":[' + b"{}," * 2000000 + b"{}]}"
    unknown = client_certificate("unknown")
    for client in (member.tls(), member.tls(cert=unknown)):
        refused(403, "not authorized", client.post, "/1.0/profiles", many)
        refused(413, f"at most {UNTRUSTED_BYTES_MAX} bytes", client.post, "/1.0/certificates", many)
        chunked = client.connect()
        chunked.request("POST", "/1.0/certificates", body=iter([b" " * 4096] * 32))
        assert chunked.getresponse().status == 413
        chunked.close()
    refused(400, f"more than {JSON_VALUES_MAX} JSON values", member.rest.post, "/1.0/profiles", many)
    assert peak_memory_mib(gateway) - before < 150

    # Punctuation in strings does not count as a value, and the first request of a trusted client may be large.
    large = {"user.text": '{},["\\' * JSON_VALUES_MAX}
    member.tls(cert=unknown).post("/1.0/certificates", {"type": "client", "password": PASSWORD})
    client = member.tls(cert=unknown, keep_alive=True)
    client.patch("/1.0", {"config": large})
    assert member.rest.get("/1.0")["config"]["user.text"] == large["user.text"]
    client.patch("/1.0", {"config": {"user.text": ""}})
    for entry in member.rest.get("/1.0/certificates?recursion=1"):
        if entry["type"] == "client":
            member.rest.delete(f"/1.0/certificates/{entry['fingerprint']}")
    refused(413, "untrusted client", client.post, "/1.0/certificates", many)
    client.close()


def compressed_messages(member):
    """gRPC messages may be compressed, and are inflated only up to their limit."""
    untrusted = [("covey-caller-protocol", "tls")]  # as the gateway names a client without a certificate
    before = peak_memory_mib(member.process.pid)
    with grpc.insecure_channel(f"unix:{member.dir}/grpc.socket") as channel:
        get_profile = channel.unary_unary("/covey.v1.Profiles/GetProfile")
        add_certificate = channel.unary_unary("/covey.v1.Certificates/CreateCertificate")
        upload = channel.stream_unary("/covey.v1.Images/UploadImage")
        padded = b"\x0a\x07default" + b"\xfa\x07\x80\x80\x10" + bytes(1 << 18)  # a name and an unknown field
        for algorithm in (grpc.Compression.Gzip, grpc.Compression.Deflate):
            assert b"default" in get_profile(padded, compression=algorithm, timeout=60)
        huge = bytes(96 << 20)
        for call, request in ((add_certificate, huge), (upload, iter([huge]))):
            try:
                call(request, metadata=untrusted, compression=grpc.Compression.Gzip, timeout=60)
                raise AssertionError("accepted")
            except grpc.RpcError as error:
                assert peak_memory_mib(member.process.pid) - before < 48
                assert "when it is decompressed" in error.details(), error


def upgrade_status(client, headers):
    connection = client.connect()
    connection.request("GET", "/1.0/events", headers=headers | {
        "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)).decode()})
    with connection.sock.makefile("rb") as answer:
        status = int(answer.readline().split()[1])
    connection.close()
    return status


def origins(member):
    browser = member.tls(cert=trust(member, "browser"))
    upload = "/1.0/instances/c/files?path=/forged"
    for client in (browser, member.rest):
        for headers in (FOREIGN, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"},
                        {"Origin": f"https://{member.host}:9443"}):
            refused(403, CROSS_ORIGIN, client.post, "/1.0/profiles", {"name": "forged"}, headers=headers)
            refused(403, CROSS_ORIGIN, client.post, upload, b"x" * 200000, headers=headers)
            refused(403, CROSS_ORIGIN, client.get, "/1.0", headers=headers)
            assert upgrade_status(client, headers) == 403, headers
    refused(404, "not found", member.rest.get, "/1.0/profiles/forged")
    assert member.rest.request("GET", upload).code == 404

    # The server's own pages, and the origins that WebSocket libraries make up.
    for scheme in ("https", "wss", "http"):
        assert upgrade_status(browser, {"Origin": f"{scheme}://{member.core_address}"}) == 101, scheme
    assert upgrade_status(member.rest, {"Origin": "ws+unix://localhost", "Host": "localhost:None"}) == 101

    for allowed, other in ((FOREIGN["Origin"], 403), ("*", 101)):
        member.rest.patch("/1.0", {"config": {CROSS_ORIGIN: allowed}})
        browser.post(upload, b"x" * 200000, headers=FOREIGN)
        assert upgrade_status(browser, FOREIGN) == 101
        assert upgrade_status(browser, {"Origin": "https://other.example.net"}) == other
    member.rest.patch("/1.0", {"config": {CROSS_ORIGIN: ""}})
    assert upgrade_status(browser, FOREIGN) == 403


def head_of_files(member):
    path = "/1.0/instances/c/files?path="
    client = member.tls(cert=trust(member, "head"), keep_alive=True)
    client.post(path + "/large", bytes(3 << 20), headers={"X-LXD-uid": "7", "X-LXD-mode": "0640"})
    for _ in range(2):  # no content follows on the connection
        head = client.request("HEAD", path + "/large")
        shown = [head.headers[name] for name in ("X-LXD-type", "X-LXD-uid", "X-LXD-mode", "Content-Length")]
        assert (head.code, shown) == (200, ["file", "7", "0640", str(3 << 20)]), head.headers
    assert client.request("HEAD", path + "/bin").headers["X-LXD-type"] == "directory"
    assert client.request("HEAD", path + "/missing").code == 404
    assert client.request("HEAD", "/1.0/profiles").code == 501
    whole = client.request("GET", path + "/large&attributes_only=1")
    assert len(whole.body) == 3 << 20 and whole.headers["X-Content-Type-Options"] == "nosniff"
    client.close()


def operations_of_all_projects(member):
    member.rest.post("/1.0/projects", {"name": "other", "config": {"features.profiles": "false"}})
    request = {"name": "o", "source": {"type": "none"}}
    events = member.events("operation", "&all-projects=true")
    operation = member.rest.post("/1.0/instances?project=other", request, wait=False)["id"]
    assert operation not in json.dumps(member.rest.get("/1.0/operations"))
    listed = json.dumps(member.rest.get("/1.0/operations?all-projects=true"))
    events.wait_for(lambda event: event["metadata"]["id"] == operation and event["metadata"]["status_code"] == 200, 60)
    assert operation in listed


def shutdown(member):
    refused(403, "not authorized", member.tls(cert=trust(member, "remote")).put, "/internal/shutdown")
    refused(400, '"force"', member.rest.put, "/internal/shutdown?force=perhaps")
    member.rest.patch("/1.0/instances/c", {"config": {"boot.autostart": "false", "boot.host_shutdown_timeout": "1"}})
    member.rest.put("/1.0/instances/c/state", {"action": "start"})
    init = member.rest.get("/1.0/instances/c/state")["pid"]
    former = member.process
    member.expected_down = True
    member.run(["incus", "admin", "shutdown", "--force"], env={
        "INCUS_SOCKET": os.path.join(member.dir, "unix.socket"), "INCUS_CONF": os.path.join(member.test.dir, "incus")})
    assert not os.path.exists(f"/proc/{init}"), "the answer came before the instance was stopped"
    assert not os.path.exists(os.path.join(member.dir, "unix.socket"))
    member.process = None
    member.start()  # immediately, as scripts do
    assert former.wait(60) == 0


@test(180)
def gateway_guards():
    needs_covey("its limits")
    cluster = Cluster(1)
    member = cluster[1]
    compressed_messages(member)
    bodies(member)
    source = {"type": "image", "fingerprint": cluster.import_image()}
    member.rest.post("/1.0/instances", {"name": "c", "source": source})
    origins(member)
    head_of_files(member)
    operations_of_all_projects(member)
    shutdown(member)


main()
