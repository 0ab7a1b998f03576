"""A request ID counts only for its caller, and no caller shares the IDs of the cluster's own requests."""
import concurrent.futures
import hashlib
import os
import pathlib
import uuid

from clock import Clock
from grants import holder
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, test, wait_until
from oidc_provider import Provider
from typed_api import SECONDS, Api, fails, message

EMPTY = {"source": {"type": "none"}}
# Runs as another user of the host. Its arguments are the socket, the request ID, and the request in hexadecimal.
OTHER_USER = """
import grpc, sys
send = grpc.insecure_channel("unix:" + sys.argv[1]).unary_unary("/covey.v1.Profiles/CreateProfile")
send(bytes.fromhex(sys.argv[3]), metadata=[("covey-request-id", sys.argv[2])], timeout=60)
"""


def create_projects(member, *names):
    for name in names:
        member.rest.post("/1.0/projects", {"name": name, "config": {"features.images": "false"}})
        member.rest.patch(f"/1.0/profiles/default?project={name}",
                          {"devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})


def administrator(member, name):
    base = client_certificate(name)
    member.rest.post("/1.0/certificates", {"type": "client", "name": name, "certificate": certificate_body(base)})
    return base


def profiles(member, project="default"):
    return {one["name"] for one in member.rest.get(f"/1.0/profiles?recursion=1&project={project}")} - {"default"}


@test(180)
def callers_share_no_request_ids():
    """All callers use one ID at once, so a follower forwards their calls in batches."""
    needs_covey("LXD has no request IDs")
    cluster, request_id = Cluster(3), str(uuid.uuid4())
    first = cluster[1]
    certificates = {"root": None, "admin": administrator(first, "admin")}
    certificates |= {name: holder(first, name, None, ("default",)).base for name in ("tenant1", "tenant2")}
    certificates["operator"] = holder(first, "operator", {"default": "operator"}).base

    def write(member, name):
        api = Api(member, certificates[name])
        api.call("Profiles/CreateProfile", request_id, name=name)
        return api.call("Instances/CreateInstance", request_id, name=name, target=host.name, **EMPTY).id

    def write_as_all(member):
        request = message("covey.v1.CreateProfileRequest")(name="nobody").SerializeToString().hex()
        member.run(["setpriv", "--reuid=65534", "--regid=0", "--clear-groups", "/usr/bin/python3", "-c", OTHER_USER,
                    f"{member.dir}/grpc.socket", request_id, request])
        with concurrent.futures.ThreadPoolExecutor(len(certificates)) as pool:
            operations = list(pool.map(lambda name: write(member, name), certificates))
        assert profiles(member) == {*certificates, "nobody"}
        for operation in operations:
            assert Api(member).call("Operations/WaitOperation", id=operation).status == "Success"
        return operations

    leader = cluster.leader()
    host = leader if cluster.single else cluster.followers()[0]
    operations = write_as_all(host)
    assert len(set(operations)) == len(certificates), operations
    assert write_as_all(leader) == operations
    if not cluster.single:
        leader.kill()
        cluster.leader()
        assert write_as_all(host) == operations


@test(120)
def accounts_share_no_request_ids():
    """The ID belongs to the account, so a retry may have a newer token."""
    needs_covey("LXD has no request IDs")
    cluster, request_id = Cluster(2), str(uuid.uuid4())
    provider = Provider(cluster)
    provider.configure(cluster[1])
    holder(cluster[1], "team", {"default": "operator"})
    cluster[1].rest.post("/1.0/auth/identity-provider-groups", {"name": "staff", "groups": ["team"]})
    untrusted = client_certificate("untrusted")
    for attempt, member in enumerate(cluster):
        send, request = Api.stub(Api(member, untrusted).channel.unary_unary, "Profiles/CreateProfile")
        for user in ("alice", "bob"):
            token = provider.token(user, ["staff"], jti=str(attempt))
            send(request(name=user), timeout=SECONDS,
                 metadata=[("covey-request-id", request_id), ("authorization", f"Bearer {token}")])
        assert profiles(member) == {"alice", "bob"}
    provider.close()


@test(180)
def replay_is_checked_like_a_read():
    needs_covey("LXD has no request IDs")
    cluster, launch_id, exec_id = Cluster(1), str(uuid.uuid4()), str(uuid.uuid4())
    member = cluster[1]
    fingerprint = cluster.import_image()
    create_projects(member, "shop", "lab")
    user = holder(member, "user", {"shop": "operator", "lab": "operator"})
    api, tenant = Api(member, user.base), Api(member, holder(member, "tenant", None, ("lab",)).base)
    for caller, project in ((api, "shop"), (tenant, "lab")):
        launched = caller.call("Instances/LaunchInstance", launch_id, name="c1", project=project, image="busybox")
        assert (launched.project, launched.status) == (project, "Running"), launched

    def run(caller, project, *command):
        return caller.call("Instances/ExecInstance", exec_id, name="c1", project=project, command=command,
                           wait_for_websocket=True)

    first = run(api, "shop", "echo", "hunter2")
    assert "hunter2" in str(first)
    assert run(tenant, "lab", "true").id != first.id
    user.set_roles({"shop": "viewer", "lab": "operator"})
    redacted = run(api, "lab", "true")
    assert redacted.id == first.id and "hunter2" not in str(redacted), redacted
    user.set_roles({"lab": "operator"})
    fails("NOT_FOUND", "Operation not found", run, api, "lab", "true")

    # Reads hide tokens from restricted clients, but the retry of a token's own request must get its response.
    owner = Api(member, holder(member, "owner", None, ("default",)).base)
    secrets = [owner.call("Images/CreateImageSecret", exec_id, fingerprint=fingerprint) for _ in range(2)]
    assert (secrets[0].id, secrets[0].metadata["secret"]) == (secrets[1].id, secrets[1].metadata["secret"])


@test()
def repeated_id_grows_no_volume():
    """The disk would outgrow the size that the project's quota counts."""
    needs_covey("LXD has no request IDs")
    member, request_id = Cluster(1)[1], str(uuid.uuid4())
    volumes = "/1.0/storage-pools/default/volumes/custom"
    member.rest.post(volumes, {"name": "v", "content_type": "block", "config": {"size": "8MiB"}})
    for size in ("16MiB", "64MiB"):
        Api(member).call("StorageVolumes/UpdateStorageVolume", request_id, pool="default", type="custom", name="v",
                         config={"size": size})
    assert member.rest.get(f"{volumes}/v")["config"]["size"] == "16MiB"
    files = pathlib.Path(member.dir, "storage-pools", "default").rglob("*")
    assert max(file.stat().st_size for file in files) == 16 << 20


@test(180)
def clients_cannot_take_ids_of_schedules():
    """The scheduler's IDs are predictable, because leaders of all versions must derive the same ones."""
    needs_covey("LXD has no request IDs")
    clock = Clock()
    os.environ.update(COVEY_TEST_CLOCK_OFFSET_S=f"@{clock.path}", COVEY_TEST_SPEEDUP="5")
    member = Cluster(1)[1]
    create_projects(member, "lab")
    schedule = {"snapshots.schedule": "30 * * * *", "snapshots.schedule.stopped": "true"}
    member.rest.post("/1.0/instances", {"name": "c1", "config": schedule, **EMPTY})
    row = member.admin("sql", "global", "SELECT 'row' || id FROM instances").stdout.split("row")[-1].split()[0]
    digest = hashlib.sha256(f"schedule {row} {clock.hour * 60 + 30}".encode()).hexdigest()
    request_id = str(uuid.UUID(digest[:32]))

    def take_id(certificate, name):
        api = Api(member, certificate)
        api.wait(api.call("Instances/CreateInstance", request_id, name=name, project="lab", **EMPTY))
        member.rest.get(f"/1.0/instances/{name}?project=lab")

    take_id(holder(member, "tenant", None, ("lab",)).base, "of-tenant")
    take_id(None, "of-root")
    clock.set(30)
    wait_until(lambda: member.rest.get("/1.0/instances/c1/snapshots"), SECONDS, "the scheduled snapshot")
    take_id(administrator(member, "admin"), "afterwards")
    users = member.admin("sql", "global", "SELECT 'users=' || count(*) FROM (SELECT uuid FROM operations WHERE"
                         f" request_key LIKE '{request_id}%' UNION SELECT uuid FROM operations_history WHERE"
                         f" request_key LIKE '{request_id}%')").stdout
    assert "users=4" in users, f"the scheduler has used another ID: {users}"


main()
