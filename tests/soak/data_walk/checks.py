"""Compares the cluster with the model."""
import http.client
import os
import tarfile
import time

from faults import is_about_the_test_host
from harness import RestError
from overlay_cluster import NAME

from . import guests, markers, names
from .model import DEVICES, UNNAMED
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
    return {(one["project"], one["name"]): one for one in walk.rest.get("/1.0/instances?recursion=1&all-projects=true")}


def list_names(walk, disk, kind):
    """An update of replicas adds a snapshot to an emptied volume at a time that the model cannot know. Those snapshots
    are left out here; tests/soak/promises checks them."""
    listed = (url.split("?")[0].rpartition("/")[2] for url in walk.rest.get(disk.url(f"/{kind}")))
    return sorted(name for name in listed if not name.startswith("last-contents-"))


def attached_volumes(record):
    """The pools and names, by device. One of the type none may stand for a volume that was left out."""
    devices = record["expanded_devices"] or record["devices"]  # a snapshot from another server has only the latter
    return {name: (device["pool"], device["source"]) for name, device in devices.items()
            if name in DEVICES and device["type"] != "none"}


def read_volume_names(model, listed):
    """Reads the names that covey has chosen for new volumes from the devices of their instances."""
    for instance in model.instances:
        found = attached_volumes(listed[instance.key]) if instance.key in listed else {}
        for volume in model.volumes_of(instance):
            if volume.name == UNNAMED and volume.device in found:
                volume.pool, volume.name = found[volume.device]
                assert not model.is_taken(volume), \
                    f"the new instance {instance.name} attaches the existing volume {volume}, and none of its own"


def read_snapshot_name(volume, listed):
    added = set(listed) - set(volume.snapshots)
    if UNNAMED in volume.snapshots and len(added) == 1:
        volume.snapshots[added.pop()] = volume.snapshots.pop(UNNAMED)


def wrong_objects(walk, model):
    def sources(instance):
        return {one.device: (one.pool, one.name) for one in model.volumes_of(instance)}
    listed = list_instances(walk)
    read_volume_names(model, listed)
    found = {(one["location"], *key): (one["expanded_devices"]["root"]["pool"], one["status"], attached_volumes(one))
             for key, one in listed.items()}
    expected = {(one.member, *one.key): (one.pool, "Running" if one.running else "Stopped", sources(one))
                for one in model.instances}
    for pool in sorted(set(walk.hosts.file_pools)):
        volumes = walk.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1&all-projects=true")
        found |= {(one["location"], one["project"], pool, one["name"]): "a volume"
                  for one in volumes if "/" not in one["name"]}
    expected |= {(one.location, *one.key): "a volume" for one in model.volumes}
    return differences(*({key: value for key, value in records.items() if key[0] not in walk.away}
                         for records in (found, expected)))


def wrong_lists(walk, disk):
    found = {(str(disk), kind): list_names(walk, disk, kind) for kind in ("snapshots", "backups")}
    read_snapshot_name(disk, found[str(disk), "snapshots"])
    return differences(found, {key: sorted(getattr(disk, key[1])) for key in found})


def wrong_volumes_of_snapshots(walk, model, instance):
    """A snapshot shows the present names of its volumes. Only a restore shows what it does without such a volume."""
    expected = {(name, device): volume and (volume.pool, volume.name)
                for name, one in instance.snapshots.items() for device in DEVICES
                if model.reaches(instance, volume := model.volume(one.attached.get(device)))
                or device not in one.attached}
    listed = walk.rest.get(f"{instance.url('/snapshots')}&recursion=1") if expected else []
    found = {(one["name"], device): source for one in listed for device, source in attached_volumes(one).items()}
    return [f"in the snapshots of {instance.name}, {text}"
            for text in differences({key: found.get(key) for key in expected}, expected)]


def wrong_ports(walk, model):
    """A port ends with its instance, and follows it through renames and moves."""
    found = {f"port {one['listen_port']}": one["target_address"].removeprefix("default/")
             for one in walk.rest.get(FORWARD)["ports"]}
    return differences(found, {f"port {one.port}": "/".join(one.key).removeprefix("default/")
                               for one in model.instances if one.port})


def wrong_records(walk, model):
    """Members that are away are left out, because their lost copies are examined when they return."""
    def present(disks):
        return [one for one in disks if one.location not in walk.away]
    return (wrong_objects(walk, model)
            or [text for one in present(model.instances + model.volumes) for text in wrong_lists(walk, one)]
            or [text for one in present(model.instances) for text in wrong_volumes_of_snapshots(walk, model, one)]
            or wrong_ports(walk, model))


def check_records(walk):
    eventually(walk, "the records", lambda: wrong_records(walk, walk.model))
    names.remember(walk)


def publish(walk, instance):
    """The forward names the instance once, and must follow it from then on."""
    instance.port = 1024 + next(walk.numbers)
    forward = walk.rest.get(FORWARD)
    forward["ports"].append({"protocol": "tcp", "listen_port": str(instance.port), "target_port": "80",
                             "target_address": f"{instance.project}/{instance.name}"})
    walk.rest.put(FORWARD, forward)


def served_files(walk, instance):
    return guests.fetch_files(walk.hosts.outside, ADDRESS, instance.port)


def wrong_files(walk, model, instance):
    return differences(served_files(walk, instance), model.visible_files(instance))


def check_files(walk, instance):
    eventually(walk, f"the files of {instance.name}", lambda: wrong_files(walk, walk.model, instance))


def check_data(walk):
    for instance in walk.model.instances:
        if instance.running and instance.member not in walk.away:
            check_files(walk, instance)
    eventually(walk, "the markers", lambda: markers.wrong(walk, walk.model))


def check_all(walk):
    """After every step: the records are right, every running guest serves the right files, and every volume has the
    right marker. New volumes then get their own markers, which must appear nowhere else."""
    check_records(walk)
    check_data(walk)
    if markers.update(walk):
        check_data(walk)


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
