"""Disks that come from profiles. The model knows only which volumes an instance attaches, so these functions ask the
cluster where a disk is defined.

Each profile has one disk at most, and is named after that device. None is ever deleted, because backups name them.
"""
from .model import DEVICES

URL = "/1.0/profiles/"


def create(walk, volume):
    """Returns the name of a new profile that attaches the volume."""
    name = walk.new_name(volume.device)
    walk.request("POST", URL[:-1], {"name": name, "devices": {volume.device: volume.disk_options | {"type": "disk"}}})
    return name


def for_device(record, device):
    return [name for name in record["profiles"] if name.startswith(device)]


def inherited_devices(record):
    """Of an instance or a snapshot."""
    return [name for name in DEVICES if name in record["expanded_devices"] and name not in record["devices"]]


def withdrawn_devices(walk, instance, snapshot):
    """The snapshot's disks that came from a profile which now has another volume, or none."""
    def is_current(device):
        return any(walk.rest.get(URL + name)["devices"].get(device) == record["expanded_devices"][device]
                   for name in for_device(record, device))
    record = walk.rest.get(instance.url(f"/snapshots/{snapshot}"))
    return [device for device in inherited_devices(record) if not is_current(device)]


def naming(walk, volume):
    """The profiles that name the volume. They may have been created for a namesake."""
    users = walk.rest.get(volume.url())["used_by"]
    return [url.removeprefix(URL).split("?")[0] for url in users if url.startswith(URL)]


def release(walk, volume):
    """Takes the volume's name out of all profiles. Their instances get the disk as a device of their own."""
    for name in naming(walk, volume):
        device, = walk.rest.get(URL + name)["devices"]
        for instance in walk.model.instances:
            record = walk.rest.get(instance.url())
            if name in record["profiles"] and device in inherited_devices(record):
                walk.covey(f"config device override {instance} {device}")
        walk.covey(f"profile device remove {name} {device}")
