"""A write that is repeated with the same covey-request-id happens once, through any member and under any leader."""
import concurrent.futures
import os
import uuid

import harness
from detailed_api import DetailedApi
from harness import Cluster, main, needs_covey, test

UNUSED_ID = "00000000-0000-4000-8000-000000000001"


def send_writes(api, ids, etag):
    """Writes that would fail or act again if they ran twice. Returns the IDs of their operations."""
    profile, update, deletion, instance, snapshot = ids
    api.call("CreateProfile", {"name": "web"}, request_id=profile)
    api.call("UpdateProfile", {"name": "default", "description": "first", "if_match": etag}, ["description"], update)
    api.call("DeleteProfile", {"name": "old"}, request_id=deletion)
    creation = api.call("CreateInstance", {"name": "c1", "source": {"type": "none"}}, request_id=instance)
    assert api.call("WaitOperation", {"id": creation.id}).status == "Success"
    copy = api.call("CreateInstanceSnapshot", {"instance": "c1"}, request_id=snapshot)
    assert api.call("WaitOperation", {"id": copy.id}).status == "Success"
    return creation.id, copy.id


def check_state(rest):
    assert rest.get("/1.0/profiles/default")["description"] == "second"
    assert rest.get("/1.0/profiles/old")["description"] == "created again"
    assert len(rest.get("/1.0/instances/c1/snapshots")) == 1


def check_server(first, other):
    """The member compares the ETag before the leader sees the request ID."""
    api, request_id = DetailedApi(first), str(uuid.uuid4())
    request = {"target": first.name, "if_match": api.call("GetServer").etag,
               "config": {"user.a": "first", "core.bgp_routerid": "192.0.2.1"}}
    api.call("UpdateServer", request, ["config"], request_id)
    first.rest.patch("/1.0", {"config": {"user.a": "second"}})
    DetailedApi(other).call("UpdateServer", request, ["config"], request_id)
    for _ in range(2):  # looking up an unknown ID must not store it
        assert api.failure("UpdateServer", request, mask=["config"], request_id=UNUSED_ID).reason == "ETAG_MISMATCH"
    first.rest.patch("/1.0", {"config": {"core.bgp_routerid": "192.0.2.2"}})  # the ID does not cover a member's key
    assert api.failure("UpdateServer", request, mask=["config"], request_id=request_id).reason == "ETAG_MISMATCH"
    config = first.rest.get("/1.0")["config"]
    assert (config["user.a"], config["core.bgp_routerid"]) == ("second", "192.0.2.2"), config


def check_backup_target(member):
    api, update, deletion = DetailedApi(member), str(uuid.uuid4()), str(uuid.uuid4())
    directory = os.path.join(harness.CURRENT.dir, "target")
    os.mkdir(directory)
    name, creation = {"name": "off"}, str(uuid.uuid4())
    request = name | {"config": {"directory": directory, "format": "archive"}}
    reports = [api.call("CreateBackupTarget", request, request_id=creation) for _ in range(2)]
    key = api.call("GetServer", {"reveal": "*"}).config["backups.target.off.encryption_key"]
    assert [(report.format, report.encryption_key) for report in reports] == [("archive", key)] * 2, reports
    assert api.failure("CreateBackupTarget", request, request_id=UNUSED_ID).code == "ALREADY_EXISTS"
    request = name | {"config": {"verify_schedule": "@never"}, "if_match": api.call("GetBackupTarget", name).etag}
    api.call("UpdateBackupTarget", request, ["config"], update)
    api.call("UpdateBackupTarget", name | {"config": {"verify_schedule": "@daily"}}, ["config"])
    api.call("UpdateBackupTarget", request, ["config"], update)
    assert api.failure("UpdateBackupTarget", request, mask=["config"], request_id=UNUSED_ID).reason == "ETAG_MISMATCH"
    assert api.call("GetBackupTarget", name).config["verify_schedule"] == "@daily"
    key = member.rest.post("/1.0/backup-targets/off/database", {})["metadata"]["key"]
    request, request_id = {"backup_target": "off", "key": key}, str(uuid.uuid4())
    for _ in range(2):
        api.call("DeleteStoredBackup", request, request_id=request_id)
    for _ in range(2):
        assert api.failure("DeleteStoredBackup", request, request_id=UNUSED_ID).reason == "BACKUP_NOT_FOUND"
    for _ in range(2):
        api.call("DeleteBackupTarget", name | {"force": True}, request_id=deletion)
    assert api.failure("DeleteBackupTarget", name, request_id=UNUSED_ID).code == "NOT_FOUND"


@test(180, cost="long")
def request_ids():
    needs_covey("LXD has no gRPC API")
    cluster = Cluster(3)
    leader, followers = cluster.leader(), cluster.followers()
    api, rest = DetailedApi(followers[0]), followers[0].rest
    check_server(*followers)
    check_backup_target(followers[0])
    # The instance must outlive the leader.
    leader.rest.patch(f"/1.0/cluster/members/{leader.name}", {"config": {"scheduler.instance": "manual"}})
    rest.post("/1.0/profiles", {"name": "old"})
    etag = api.call("GetProfile", {"name": "default"}).etag
    ids = [str(uuid.uuid4()) for _ in range(5)]
    operations = send_writes(api, ids, etag)
    rest.patch("/1.0/profiles/default", {"description": "second"})
    rest.post("/1.0/profiles", {"name": "old", "description": "created again"})

    assert send_writes(DetailedApi(leader), ids, etag) == operations
    check_state(rest)
    leader.kill()
    assert send_writes(DetailedApi(followers[1]), ids, etag) == operations
    check_state(rest)

    assert api.failure("CreateProfile", {"name": "web"}, request_id=str(uuid.uuid4())).code == "ALREADY_EXISTS"
    assert api.failure("CreateProfile", {"name": "new"}, request_id="7").code == "INVALID_ARGUMENT"
    shared = str(uuid.uuid4())
    assert api.failure("CreateProfile", {"name": "old"}, request_id=shared).code == "ALREADY_EXISTS"
    rest.delete("/1.0/profiles/old")
    with concurrent.futures.ThreadPoolExecutor(8) as pool:  # a refusal is not remembered; attempts may overlap
        list(pool.map(lambda _: api.call("CreateProfile", {"name": "old"}, request_id=shared), range(8)))
    assert rest.get("/1.0/profiles/old")["description"] == ""


main()
