"""Streams end when their client loses the permission to open them, and a tenant's operations are limited."""
import contextlib
import os
import pathlib
import struct
import subprocess
import types

import worlds
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, program, refused, test, wait_until
from rest import CLOSE, Client, RestError

SECONDS = 60
BIG_BYTES = 2 << 30  # of a sparse file; the buffers on its way hold less than an eighth
SESSIONS, TASKS = 128, 48


def create_tenant_project(cluster, project, fingerprint, config=None):
    admin = cluster[1].rest
    shared = {"features.images": "false", "features.profiles": "false"}
    admin.post("/1.0/projects", {"name": project, "config": shared | (config or {})})
    admin.post(f"/1.0/instances?project={project}&target={cluster[1].name}",
               {"name": "c", "source": {"type": "image", "fingerprint": fingerprint}})
    admin.put(f"/1.0/instances/c/state?project={project}", {"action": "start"})
    command = ["dd", "if=/dev/null", "of=/big", "bs=1", f"seek={BIG_BYTES}"]
    admin.post(f"/1.0/instances/c/exec?project={project}", {"command": command})
    admin.post(f"/1.0/storage-pools/default/volumes/custom?project={project}&target={cluster[1].name}", {"name": "v"})


def trust(member, name, projects):
    """Returns the certificate's files and its URL. Without projects, the client is an administrator."""
    base = client_certificate(name)
    reply = member.rest.request("POST", "/1.0/certificates", {
        "type": "client", "name": name, "restricted": bool(projects), "projects": projects,
        "certificate": certificate_body(base)})
    return base, reply.headers["Location"]


class Browser(Client):
    """A client with a login cookie."""

    def __init__(self, member, cookie):
        super().__init__(address=member.core_address)
        self.cookie = cookie

    def connect(self, timeout=None):
        connection = super().connect(timeout)
        send = connection.request
        connection.request = lambda method, path, body=None, headers=None: send(
            method, path, body, {**(headers or {}), "Cookie": self.cookie})
        return connection


def log_in(member, base):
    login = member.tls(cert=base).post("/1.0/auth/logins", {})
    reply = member.tls().request("POST", "/1.0/auth/login", {"secret": login["secret"]})
    return login["id"], reply.headers["Set-Cookie"].split(";")[0]


def begin(client, method, path, headers=None, body=None):
    """Sends a request, and returns its socket without reading the response."""
    connection = client.connect(SECONDS)
    connection.request(*worlds.CURRENT.request(method, path, body), headers or {})
    return connection.sock


def read_to_end(sock):
    """Returns the number of bytes up to the end of the connection, and the first of them."""
    count, head = 0, b""
    sock.settimeout(SECONDS)
    with sock, contextlib.suppress(ConnectionError):
        while count < BIG_BYTES // 8 and (data := sock.recv(1 << 20)):
            count, head = count + len(data), head or data
    return count, head


def assert_closes(stream):
    with contextlib.suppress(ConnectionError):
        while stream.receive(SECONDS)[0] != CLOSE:
            pass


def attach(client, operation, secret):
    return client.websocket(f"/1.0/operations/{operation['id']}/websocket?secret={secret}")


class Session:
    """A shell or console that `client` requests and `holder` attaches."""

    def __init__(self, client, holder, project, kind="exec"):
        body = {"command": ["sh"], "interactive": True, "wait-for-websocket": True} if kind == "exec" else {}
        self.operation = client.post(f"/1.0/instances/c/{kind}?project={project}", body, wait=False)
        self.streams = [attach(holder, self.operation, self.operation["metadata"]["fds"][name])
                        for name in ("0", "control")]

    def assert_answers(self):
        seen, word = b"", os.urandom(4).hex()
        self.streams[0].send(f"echo {word}-$(id -u)\n")
        while f"{word}-0".encode() not in seen:
            kind, data = self.streams[0].receive(SECONDS)
            assert kind != CLOSE, seen
            seen += data


def open_streams(member, client, admin, project):
    """Opens a stream of every kind that can exist several times."""
    files = f"/1.0/instances/c/files?project={project}&path="
    streams = types.SimpleNamespace()
    streams.shells = [Session(client, client, project), Session(client, member.tls(), project),
                      Session(admin, client, project)]
    for shell in streams.shells:
        shell.assert_answers()
    streams.other = admin.post(f"/1.0/instances/c/exec?project={project}", {"command": ["sleep", "600"]}, wait=False)
    streams.wait = begin(client, "GET", f"/1.0/operations/{streams.other['id']}/wait", {"Connection": "close"})
    streams.upload = begin(client, "POST", files + "/partial", {"Content-Length": str(2 << 20)}, bytes(1 << 20))
    streams.events = client.websocket(f"/1.0/events?project={project}")
    streams.sftp = begin(client, "GET", f"/1.0/instances/c/sftp?project={project}",
                         {"Connection": "Upgrade", "Upgrade": "sftp"})
    assert b" 101 " in streams.sftp.recv(4096)
    streams.download = begin(client, "GET", files + "/big")
    assert b" 200 " in streams.download.recv(4096)
    return streams


def assert_ended(streams, admin, project):
    for stream in [streams.events] + [stream for shell in streams.shells for stream in shell.streams]:
        assert_closes(stream)
    assert b" 403 " in read_to_end(streams.wait)[1]
    read_to_end(streams.sftp)
    assert read_to_end(streams.download)[0] < BIG_BYTES // 8
    with streams.upload, contextlib.suppress(OSError):
        streams.upload.sendall(bytes(1 << 20))
        assert b" 200 " not in streams.upload.recv(4096)
    refused(404, "", admin.get, f"/1.0/instances/c/files?project={project}&path=/partial")
    admin.delete(f"/1.0/operations/{streams.other['id']}")  # it still runs, because its requestor is the administrator


def check_revocation(cluster, client_of, revoke):
    """Opens streams in the project `team` through both members, of which the first has the instance."""
    admin = cluster[1].rest
    opened = [open_streams(member, client_of(member), admin, "team") for member in cluster]
    client = client_of(cluster[2])
    console = Session(client, client, "team", "console")
    migration = client.post("/1.0/storage-pools/default/volumes/custom/v?project=team", {"migration": True}, wait=False)
    carriers = [attach(cluster[2].tls(), migration, migration["metadata"][name]) for name in ("control", "fs")]
    events = cluster[1].events("operation", "&project=team")
    revoke()
    events.wait_for(lambda event: event["metadata"]["id"] == migration["id"] and
                    event["metadata"]["status"] == "Cancelled", SECONDS, "cancellation of the migration")
    for stream in console.streams + carriers:
        assert_closes(stream)
    for streams in opened:
        assert_ended(streams, admin, "team")
    wait_until(lambda: "running" not in admin.get("/1.0/operations?project=team"), SECONDS, "end of all operations")


def check_lost_project(cluster):
    base, url = trust(cluster[1], "two-projects", ["team", "other"])
    client = cluster[2].tls(cert=base)
    kept = Session(client, client, "other")
    download = begin(client, "GET", "/1.0/instances/c/files?project=other&path=/big")
    check_revocation(cluster, lambda member: member.tls(cert=base),
                     lambda: cluster[1].rest.patch(url, {"projects": ["other"]}))
    kept.assert_answers()
    assert read_to_end(download)[0] >= BIG_BYTES // 8


def check_grpc(cluster):
    admin, member = cluster[1].rest, cluster[2]
    token = member.covey("config", "trust", "add", "--name", "grpc", "--quiet").stdout.split()[-1]
    member.covey("remote", "add", "self", member.core_address, "--token", token)
    command = [program("covey"), "file", "pull", "self:c/big", "-", "--project", "team"]
    with subprocess.Popen(command, env=member.environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as pull:
        assert pull.stdout.read(1)
        certificate = next(one for one in admin.get("/1.0/certificates?recursion=1") if one["name"] == "grpc")
        admin.delete(f"/1.0/certificates/{certificate['fingerprint']}")
        assert len(pull.stdout.read(BIG_BYTES // 8)) < BIG_BYTES // 8
        assert b"permissions have changed" in pull.stderr.read() and pull.wait(SECONDS) == 1


def check_shell_ends(cluster, client, revoke):
    shells = [Session(client, client, "team"), Session(client, cluster[1].tls(), "team")]
    for shell in shells:
        shell.assert_answers()
    revoke()
    for shell in shells:
        assert_closes(shell.streams[0])


def set_clock(path, seconds):
    with open(path, "r+b") as file:
        file.write(struct.pack("q", seconds))


@test(300, cost="costly")
def revoked_streams():
    needs_covey("LXD checks permissions only when a stream opens")
    cluster = Cluster(2, formed=False)
    clock = pathlib.Path(cluster[1].test.dir, "clock")
    clock.write_bytes(bytes(8))
    for member in cluster:
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock}"
        member.restart()
    cluster.form()
    admin, fingerprint = cluster[1].rest, cluster.import_image()
    for project in ("team", "other"):
        create_tenant_project(cluster, project, fingerprint)
    check_lost_project(cluster)
    check_grpc(cluster)

    base, url = trust(cluster[1], "administrator", [])
    check_shell_ends(cluster, cluster[2].tls(cert=base),
                     lambda: admin.patch(url, {"restricted": True, "projects": ["other"]}))
    admin.patch(url, {"projects": ["team"]})
    _, cookie = log_in(cluster[1], base)
    check_revocation(cluster, lambda member: Browser(member, cookie),
                     lambda: Browser(cluster[1], cookie).post("/1.0/auth/logout"))
    login, cookie = log_in(cluster[1], base)
    check_shell_ends(cluster, Browser(cluster[2], cookie), lambda: admin.delete(f"/1.0/auth/logins/{login}"))
    check_shell_ends(cluster, Browser(cluster[2], log_in(cluster[1], base)[1]), lambda: set_clock(clock, 10 * 86400))
    check_shell_ends(cluster, cluster[2].tls(cert=base), lambda: admin.delete(url))


def check_session_limit(admin, tenant, neighbor):
    path, body = "/1.0/instances/c/exec?project=team", {"command": ["sleep", "600"]}
    operations = [tenant.post(path, body, wait=False) for _ in range(SESSIONS)]
    refused(503, f"at most {SESSIONS} commands", tenant.post, path, body, wait=False)
    for client in (admin, neighbor):
        client.post(path, {"command": ["true"]})
    for operation in operations:
        admin.delete(f"/1.0/operations/{operation['id']}")
    wait_until(lambda: not admin.get("/1.0/operations?project=team").keys() & {"running", "cancelling"}, SECONDS)
    tenant.post(path, {"command": ["true"]})


def check_task_limit(admin, tenant, neighbor):
    """Migrations wait for a sender that never comes."""
    volumes = "/1.0/storage-pools/default/volumes/custom?project=team"
    source = {"type": "migration", "mode": "push"}
    operations = [tenant.post(volumes, {"name": f"v{n}", "source": source}, wait=False) for n in range(TASKS + 2)]
    assert all(operation["status"] == "Running" for operation in operations[:TASKS])
    listed = admin.get("/1.0/operations?project=team")
    assert len(listed.get("running", [])) <= TASKS, listed
    neighbor.post("/1.0/instances/c/snapshots?project=team", {"name": "served"})
    for operation in operations[:TASKS]:
        with contextlib.suppress(RestError):  # it may have timed out
            admin.delete(f"/1.0/operations/{operation['id']}")
    wait_until(lambda: "pending" not in admin.get("/1.0/operations?project=team"), SECONDS, "start of the last tasks")
    for operation in operations[TASKS:]:
        with contextlib.suppress(RestError):
            admin.delete(f"/1.0/operations/{operation['id']}")


@test(300, cost="slow")
def tenant_operation_limits():
    needs_covey("LXD has no such limits")
    cluster = Cluster(1)
    member = cluster[1]
    create_tenant_project(cluster, "team", cluster.import_image())
    tenant, neighbor = (member.tls(cert=trust(member, name, ["team"])[0]) for name in ("tenant", "neighbor"))
    check_session_limit(member.rest, tenant, neighbor)
    check_task_limit(member.rest, tenant, neighbor)


if __name__ == "__main__":
    main()
