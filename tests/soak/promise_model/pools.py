"""Reads disks and their replicas in the hosts' pools, so that no answer of covey can hide a difference."""
import stat

from hostile_writer import describe

from .model import EMPTY, ROOT
from .world import attached_volumes

PLACE = "JOIN storage_pools p ON p.id = d.storage_pool_id JOIN nodes n ON n.id = d.node_id"


def _select(world, query):
    return world.rest.post("/internal/sql", {"database": "global", "query": query})["Results"][0].get("rows") or []


def _find(world, folder, source, default=""):
    """The directories of the rows `d` that this part of a query selects. `default` is for a row that names none."""
    rows = _select(world, f"SELECT n.name, p.name, d.volume FROM {source}")
    return [world.hosts.named(member).pool_directory(pool) / folder / (volume or default) / "rootfs"
            for member, pool, volume in rows]


def directories(world, record):
    """Those of any instance's disks, by device. The names of the model are unique in the whole cluster."""
    root, = _find(world, "containers", f"instances d {PLACE} WHERE d.name = '{record['name']}'",
                  record["config"]["volatile.uuid"])
    found = {ROOT: root}
    for device, (pool, name) in attached_volumes(record).items():
        found[device], = _find(world, "custom", f"storage_volumes d {PLACE} WHERE (n.name, p.name, d.name) = "
                                                f"('{record['location']}', '{pool}', '{name}')")
    assert all(one.exists() for one in found.values()), f"the disks of {record['name']} are not in {found}"
    return found


def snapshot_directories(world, record):
    """Those of the snapshots of any instance and its volumes, by device and name."""
    owners = {ROOT: ("instances", "instance_id", f"o.name = '{record['name']}'")}
    for device, (_, name) in attached_volumes(record).items():
        owners[device] = ("storage_volumes", "storage_volume_id", f"o.name = '{name}'")
    found = {}
    for device, (table, column, condition) in owners.items():
        rows = f"(SELECT s.name, s.volume, o.storage_pool_id, o.node_id FROM {table}_snapshots s " \
               f"JOIN {table} o ON o.id = s.{column} WHERE {condition})"
        for name, in _select(world, f"SELECT name FROM {rows}"):
            found[device, name], = _find(world, "snapshots", f"{rows} d {PLACE} WHERE d.name = '{name}'")
    return found


def replica_directories(world, instance, member):
    """Those of the disks that the instance's replica on this member has, by device."""
    where = f"{PLACE} JOIN instances i ON i.id = d.instance_id WHERE (i.name, n.name, d.snapshot_id) = " \
            f"('{instance.name}', '{member}', 0)"
    found = {ROOT: _find(world, "containers", f"instances_replicas d {where}")}
    for volume in instance.volumes:
        of_volume = f"d.storage_volume_id IN (SELECT id FROM storage_volumes WHERE name = '{volume.name}')"
        found[volume.uid] = _find(world, "custom", f"instances_replicas_parts d {where} AND d.kind = 1 AND {of_volume}")
    return {device: paths[0] for device, paths in found.items() if paths}


def read_replicas(world, instance, read):
    """Returns read(directory) by device, for each usable replica. Raises OSError if one is replaced meanwhile."""
    found = {}
    for member in [one["location"] for one in world.rest.get(instance.url("/replicas")) if one["usable"]]:
        paths = replica_directories(world, instance, member)
        found[member] = {device: read(path) for device, path in paths.items()}
        if paths != replica_directories(world, instance, member) or not all(one.exists() for one in paths.values()):
            raise OSError(f"the replica on {member} was replaced")
    return found


def read_content(directory):
    return (directory / "v").read_text().strip() if (directory / "v").exists() else EMPTY


def read_files(directory):
    """The mode, the digest or link target, and for a regular file the time of everything in the directory."""
    return {name: (mode, content, stat.S_ISREG(int(mode, 8)) and modified)
            for name, (mode, _, _, modified, content, *_) in describe(str(directory)).items()}


def differences(source, copy):
    """Between two results of read_files() by device. At most five are named."""
    found = [f"{device}:/{name} is {copy.get(device, {}).get(name)} instead of {files.get(name)}"
             for device, files in source.items() for name in files | copy.get(device, {})
             if files.get(name) != copy.get(device, {}).get(name)]
    return f"{len(found)} files differ: {found[:5]}" if found else None
