"""Volumes whose recovery description cannot be written, or whose data cannot be freed."""
import glob
import json
import os
import pathlib
import subprocess

from faults import SECONDS, Finding, fault
from harness import wait_until
from hidden_files import in_mounts_of

VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def set_immutable(path, flag):
    subprocess.run(["chattr", flag, path], check=True, timeout=30)


@fault("recovery-file", "volume")
def unchangeable_files(cluster):
    member = cluster[2]
    custom, directories = f"{member.dir}/storage-pools/default/custom", {}
    for name in ("described", "deleted"):
        member.rest.post(f"{VOLUMES}?target={member.name}", {"name": name})
        directories[name] = os.path.dirname(os.path.realpath(f"{custom}/default_{name}"))
    stuck = f"{custom}/.tmp-gone-*/rootfs/stuck"
    os.mkdir(f"{directories['deleted']}/rootfs/stuck")
    in_mounts_of(member, "mount", "-t", "tmpfs", "none", f"{directories['deleted']}/rootfs/stuck")
    set_immutable(directories["described"], "+i")
    try:
        member.rest.patch(f"{VOLUMES}/described", {"config": {"user.note": "new"}})
        member.rest.delete(f"{VOLUMES}/deleted")
        yield (Finding("recovery-file", "described", "Operation not permitted", member=member),
               Finding("volume", "default", "is a mount point", member=member))
    finally:
        set_immutable(directories["described"], "-i")
        for path in glob.glob(stuck):
            in_mounts_of(member, "umount", path)
    yield
    description = pathlib.Path(directories["described"], "backup.yaml")
    wait_until(lambda: json.loads(description.read_bytes())["volume"]["config"]["user.note"] == "new", SECONDS,
               "the new description")
    wait_until(lambda: not glob.glob(stuck), SECONDS, "the cleanup")
    member.rest.delete(f"{VOLUMES}/described")
