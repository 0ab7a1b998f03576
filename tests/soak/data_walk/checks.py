"""Compares the cluster with the model."""
import http.client
import os
import tarfile
import time

from faults import is_about_the_test_host
from harness import RestError
from overlay_cluster import NAME

from . import guests
from .session import ADDRESS

SECONDS = 90
MACHINE_SECONDS = 300
FORWARD = f"/1.0/networks/{NAME}/forwards/{ADDRESS}"


def eventually(walk, what, complaints):
    """Waits until complaints() returns nothing. It polls less often as time passes."""
    began = time.monotonic()
    while True:
        try:
            found = complaints()
        except (OSError, RestError, http.client.HTTPException, tarfile.TarError) as error:
            found = repr(error)
        if not found:
            return
        elapsed = time.monotonic() - began
        assert elapsed < (MACHINE_SECONDS if walk.is_slow else SECONDS), f"{what}: {found}"
        time.sleep(min(0.04 + elapsed / 4, 4 if walk.on_ceph else 1))


def differences(found, expected):
    return [f"{key} is {found.get(key)}, expected {expected.get(key)}"
            for key in found | expected if found.get(key) != expected.get(key)]


def list_instances(walk):
    return {one["name"]: one for one in walk.rest.get("/1.0/instances?recursion=1&all-projects=true")}


def list_names(walk, disk, kind):
    """An update of replicas adds a snapshot to an emptied volume at a time that the model cannot know. Those snapshots
    are left out here; tests/soak/promises checks them."""
    names = (url.split("?")[0].rpartition("/")[2] for url in walk.rest.get(disk.url(f"/{kind}")))
    return sorted(name for name in names if not name.startswith("last-contents-"))


def attached_volume(record):
    """A recovered copy has a device of the type none instead of a volume that was not in the backup."""
    device = record["devices"].get("data", {"type": "none"})
    return None if device["type"] == "none" else (device["pool"], device["source"])


def wrong_records(walk, model):
    """Members that are away are left out, because their lost copies are examined when they return."""
    found, expected = {}, {}
    for name, one in list_instances(walk).items():
        if one["location"] not in walk.away:
            found[one["location"], name] = (one["project"], one["expanded_devices"]["root"]["pool"], one["status"],
                                            attached_volume(one))
    for one in model.instances:
        expected[one.member, one.name] = (one.project, one.pool, "Running" if one.running else "Stopped", one.attached)
    for pool in sorted(set(walk.hosts.file_pools)):
        found |= {(one["location"], pool, one["name"]): "a volume" for one in
                  walk.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1") if "/" not in one["name"]}
    expected |= {(one.location, *one.key): "a volume" for one in model.volumes}
    if wrong := differences(*({key: value for key, value in records.items() if key[0] not in walk.away}
                              for records in (found, expected))):
        return wrong
    lists = [(disk, kind) for disk in model.instances + model.volumes if disk.location not in walk.away
             for kind in ("snapshots", "backups")]
    return differences({(disk.name, kind): list_names(walk, disk, kind) for disk, kind in lists},
                       {(disk.name, kind): sorted(getattr(disk, kind)) for disk, kind in lists})


def check_volumes_of_snapshots(walk):
    """After a volume has got another name or pool."""
    for instance in walk.model.instances:
        for name, saved in instance.snapshots.items() if instance.member not in walk.away else ():
            found = attached_volume(walk.rest.get(instance.url(f"/snapshots/{name}")))
            assert found == saved.attached, f"{instance.name}/{name} attaches {found}, expected {saved.attached}"


def publish(walk, instance):
    """The forward names the instance once, and must follow it from then on."""
    instance.port = 1024 + next(walk.numbers)
    forward = walk.rest.get(FORWARD)
    forward["ports"].append({"protocol": "tcp", "listen_port": str(instance.port), "target_port": "80",
                             "target_address": f"{instance.project}/{instance.name}"})
    walk.rest.put(FORWARD, forward)


def withdraw(walk, instance):
    forward = walk.rest.get(FORWARD)
    walk.rest.put(FORWARD, forward | {"ports": [one for one in forward["ports"]
                                                if one["listen_port"] != str(instance.port)]})


def served_files(walk, instance):
    return guests.fetch_files(walk.hosts.outside, ADDRESS, instance.port)


def wrong_files(walk, model, instance):
    return differences(served_files(walk, instance), model.visible_files(instance))


def check_files(walk, instance):
    eventually(walk, f"the files of {instance.name}", lambda: wrong_files(walk, walk.model, instance))


def check_all(walk):
    """After every step: the records are right, and every running guest serves the right files."""
    eventually(walk, "the records", lambda: wrong_records(walk, walk.model))
    for instance in walk.model.instances:
        if instance.running and instance.member not in walk.away:
            check_files(walk, instance)


def wait_for_operations(walk):
    def running():
        listed = walk.rest.get("/1.0/operations?recursion=1&all-projects=true")
        return [one["description"] for status in ("pending", "running") for one in listed.get(status, [])]
    eventually(walk, "unfinished operations", running)


def problems(walk):
    """A machine is often copied before its agent has started, a restore can empty a volume, and small pools grow."""
    expected = ("crash-consistent", "replica-emptied", "pool-filling")
    return [one for one in walk.rest.get("/1.0/cluster/problems")
            if not is_about_the_test_host(one) and one["check"] not in expected]


def check_doctor_names(walk, word, *kinds):
    def missing():
        listed = problems(walk)
        return not any(one["check"] in kinds and word in one["description"] for one in listed) and [listed]
    eventually(walk, f"the doctor does not name {word} as {kinds}", missing)


def check_pools_work(walk):
    """A pool's condition lasts until the next health check, and makes the replicas in that pool unusable."""
    eventually(walk, "the doctor still names a pool", lambda: [one for one in problems(walk) if one["check"] == "pool"])


def check_everything_is_freed(walk):
    def left():
        files = [os.path.join(parent, name) for member in walk.hosts for kind in ("backups", "images")
                 for parent, _, names in os.walk(f"{member.dir}/{kind}") for name in names]
        return walk.hosts.stored() + files
    eventually(walk, "left after everything was deleted", left)
    eventually(walk, "temporary projects", lambda: "rehearsal" in str(walk.rest.get("/1.0/projects")))
    eventually(walk, "the doctor's report after everything was deleted", lambda: problems(walk))
