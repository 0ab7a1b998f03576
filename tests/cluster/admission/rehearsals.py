"""Rehearsals run the checks of real calls, and change nothing."""
import json

from harness import Cluster, main, needs_covey, refused, test, wait_until

LISTS = ("projects", "profiles", "networks", "instances?all-projects=true", "storage-pools/default/volumes",
         "network-zones")
ARRIVES = {"type": "migration", "mode": "push"}
ROOT = {"root": {"type": "disk", "pool": "default", "path": "/"}}
UUID = "63accdd3-0000-4000-8000-000000000001"


def rehearse(member, *calls):
    """Each call is a method, its request, and optionally `discard`."""
    body = [{"method": call[0], "request": json.dumps(call[1]), "discard": len(call) > 2} for call in calls]
    return member.rest.post("/1.0/rehearsals", {"calls": body})["results"]


def operations(member):
    return {url for urls in member.rest.get("/1.0/operations").values() for url in urls}


def instance(name, **fields):
    return "CreateInstance", {"name": name, "source": ARRIVES | {"keep_identity": True}} | fields


@test(120)
def rehearsals():
    needs_covey("LXD has no rehearsals")
    cluster = Cluster(2)
    member = cluster[2]
    before = {name: member.rest.get(f"/1.0/{name}") for name in LISTS}
    earlier = operations(member)  # those that formed the cluster leave the list after five seconds
    disk = {"data": {"type": "disk", "pool": "default", "source": "data", "path": "/data"}}
    nic = {"eth0": {"type": "nic", "network": "net0", "ipv4.address": "10.9.0.5"}}
    volume = {"pool": "default", "name": "data", "target": "node2", "source": ARRIVES}
    network = {"name": "net0", "type": "bridge"}
    tenant = {"name": "t", "config": {"restricted": "true", "limits.containers": "1"}}
    expected = [
        (("CreateNetwork", network | {"target": "node1"}), ""),
        (("CreateNetwork", network | {"target": "node2"}), ""),
        (("CreateNetwork", network | {"config": {"ipv4.address": "10.9.0.1/24"}}), ""),
        (("CreateNetworkForward", {"network": "net0", "listen_address": "198.51.100.1",
                                   "config": {"target_address": "10.8.0.5"}}), "subnet"),
        (("CreateStorageVolume", volume), ""),
        (instance("a", devices=disk | nic, config={"volatile.uuid": UUID}), ""),
        (instance("b", devices=nic), "already defined"),
        (instance("b", config={"volatile.uuid": UUID}), "another instance has"),
        (instance("b", profiles=[]), "root device"),
        (("CreateProject", tenant), ""),
        (("UpdateProfile", {"name": "default", "project": "t", "devices": ROOT}), ""),
        (("CreateStorageVolume", volume | {"project": "t", "source": ARRIVES | {"snapshots": ["s"]}}), "napshot"),
        ((*instance("c", project="t"), "discard"), ""),
        (instance("d", project="t"), ""),
        (instance("e", project="t"), "maximum"),
        (("CreateProfile", {"name": "raw", "config": {"raw.lxc": "lxc.nonsense=1"}}), "raw.lxc"),
        (("UpdateProfile", {"name": "default"}), "root"),
        (("CreateNetworkZone", {"name": "example.test"}), ""),
        (("CreateNetworkZoneRecord", {"zone": "example.test", "name": "a", "entries": [{"type": "A", "value": "x"}]}),
         "entr"),
        (("CreateNetwork", {"name": "net1", "type": "ovn", "config": {"network": "absent"}}), "uplink"),
        (("UpdateNetwork", {"name": "net0", "config": {"ipv4.address": "10.7.0.1/24"}}), ""),
        (instance("f", devices={"eth0": nic["eth0"] | {"ipv4.address": "10.9.0.6"}}), "subnet"),
        (("CreateProject", []), "JSON object"),
    ]
    events = member.events("lifecycle")
    results = rehearse(member, *(call for call, _ in expected))
    for (call, text), result in zip(expected, results, strict=True):
        assert text in result["error"] and bool(result["code"]) == bool(text), (call, result)
    assert results[5]["location"] == "node2", results[5]
    refused(400, "cannot be rehearsed", rehearse, member, ("DeleteProfile", {"name": "default"}))
    assert {name: member.rest.get(f"/1.0/{name}") for name in LISTS} == before
    assert operations(member) <= earlier
    member.rest.post("/1.0/profiles", {"name": "real"})
    seen = wait_until(lambda: events.matching(lambda event: "-created" in event["metadata"]["action"]), 30, "the event")
    assert [event["metadata"]["source"] for event in seen] == ["/1.0/profiles/real"], seen


main()
