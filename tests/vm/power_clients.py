"""The clients of power_loss.py. Each changes its own objects, and records what must exist after each response.

A state maps the name of an object to its content. The content of a volume maps each path to a digest and an owner.
"""
import copy
import hashlib
import io
import os
import pathlib
import platform
import shutil
import tarfile

INSTANCES = "/1.0/instances"
POOL = "/1.0/storage-pools/default"
VOLUMES = f"{POOL}/volumes/custom"
BINARY = {"Content-Type": "application/octet-stream"}
FILE_BYTES = 100_000


def digest(data):
    return hashlib.sha256(data).hexdigest()[:12]


def read_archive(archive):
    """Returns the regular files and links of a tar archive, and the directories that clients create."""
    entries = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for entry in tar:
            if entry.issym():
                entries[entry.name] = (f"link to {entry.linkname}", entry.uid)
            elif not entry.isdir():
                entries[entry.name] = (digest(tar.extractfile(entry).read()), entry.uid)
            elif entry.name.endswith(".d"):
                entries[entry.name] = ("directory", entry.uid)
    return entries


def below(entries, directory):
    """Leaves out backup.yaml, which describes the volume and is not its content."""
    return {path.removeprefix(directory): entry for path, entry in entries.items()
            if path.startswith(directory) and path != f"{directory}backup.yaml"}


def make_image():
    files = {"metadata.yaml": f"architecture: {platform.machine()}\ncreation_date: 1\n".encode(),
             "rootfs/bin/busybox": pathlib.Path(shutil.which("busybox")).read_bytes(),
             "rootfs/sbin/init": b"#!/bin/busybox sh\nexec /bin/busybox sleep 100000\n",
             "rootfs/linked": b"old"}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        def add(name, kind, data=b"", linkname=""):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode, entry.size, entry.linkname = kind, 0o755, len(data), linkname
            tar.addfile(entry, io.BytesIO(data))

        for name in ("", "bin", "sbin", "dev", "proc", "sys", "mnt"):
            add(f"rootfs/{name}", tarfile.DIRTYPE)
        for name, data in files.items():
            add(name, tarfile.REGTYPE, data)
        add("rootfs/linked-too", tarfile.LNKTYPE, linkname="rootfs/linked")
    return out.getvalue()


class Client:
    def __init__(self, name, rest, on_response):
        self.name = name
        self.rest = rest
        self.on_response = on_response
        self.state = {}
        self.history = [("nothing", {})]  # each step, and the state after it

    def done(self, step):
        self.history.append((step, copy.deepcopy(self.state)))
        self.on_response(self)

    def push(self, instance, path, data=b"", kind="file", write="overwrite"):
        headers = BINARY | {"X-LXD-type": kind, "X-LXD-write": write, "X-LXD-uid": "0", "X-LXD-gid": "0"}
        self.rest.post(f"{INSTANCES}/{instance}/files?path={path}", data, headers=headers)

    def set_status(self, instance, action, status):
        self.rest.put(f"{INSTANCES}/{instance}/state", {"action": action, "force": action == "stop"})
        self.state[f"status {instance}"] = status
        self.done(f"{action} an instance")

    def add_instance(self, name, files, step):
        self.state |= {f"instance {name}": dict(files), f"status {name}": "Stopped"}
        self.done(step)

    def delete(self, path, step, *keys):
        self.rest.delete(path)
        for key in keys:
            del self.state[key]
        self.done(step)


def set_up(client, driver, pool_config, image):
    client.rest.post("/1.0/storage-pools", {"name": "default", "driver": driver, "config": pool_config})
    client.state["pool default"] = driver
    client.done("create a pool")
    client.rest.patch("/1.0/profiles/default", {"devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})
    client.state["profile default"] = ["root"]
    client.done("change a profile")
    client.rest.post("/1.0/images", image, headers=BINARY)
    client.state[f"image {digest(image)}"] = digest(image)
    client.done("import an image")


def change_files(client, instance):
    files = client.state[f"instance {instance}"]
    for step in ("push a new file", "replace a file"):
        data = os.urandom(FILE_BYTES)
        client.push(instance, "/file", data)
        files["rootfs/file"] = (digest(data), 0)
        client.done(step)
    client.push(instance, "/file", b"more", write="append")
    files["rootfs/file"] = (digest(data + b"more"), 0)
    client.done("append to a file")
    client.push(instance, "/linked", b"new")
    files["rootfs/linked"] = files["rootfs/linked-too"] = (digest(b"new"), 0)
    client.done("write a file in place")
    client.push(instance, "/new.d", kind="directory")
    files["rootfs/new.d"] = ("directory", 0)
    client.done("create a directory")
    client.push(instance, "/link", b"/file", kind="symlink")
    files["rootfs/link"] = ("link to /file", 0)
    client.done("create a link")
    client.rest.post(f"{INSTANCES}/{instance}/metadata/templates?path=motd.tpl", b"text", headers=BINARY)
    files["templates/motd.tpl"] = (digest(b"text"), 0)
    client.done("create a template")


def snapshot_and_back_up(client, instance):
    state = client.state
    client.rest.post(f"{INSTANCES}/{instance}/snapshots", {"name": "first"})
    state[f"instance {instance}/first"] = dict(state[f"instance {instance}"])
    client.done("create a snapshot")
    client.rest.delete(f"{INSTANCES}/{instance}/files?path=/file")
    del state[f"instance {instance}"]["rootfs/file"]
    client.done("delete a file")
    client.rest.post(f"{INSTANCES}/{instance}/backups", {"name": "kept", "instance_only": True,
                                                         "compression_algorithm": "none"})
    state[f"backup {instance}/kept"] = dict(state[f"instance {instance}"])
    client.done("create a backup")


def fill_volume(client, instance, volume):
    data = os.urandom(FILE_BYTES)
    client.push(instance, "/mnt/file", data)
    client.state[f"volume {volume}"]["file"] = (digest(data), 0)
    client.done("push a file into a volume")
    client.rest.post(f"{VOLUMES}/{volume}/snapshots", {"name": "first"})
    client.state[f"volume {volume}/first"] = dict(client.state[f"volume {volume}"])
    client.done("create a snapshot of a volume")


def copy_and_restore(client, instance, other):
    state = client.state
    source = {"type": "copy", "source": instance, "instance_only": True}
    client.rest.post(INSTANCES, {"name": other, "source": source})
    client.add_instance(other, state[f"instance {instance}"], "copy an instance")
    client.rest.put(f"{INSTANCES}/{instance}", {"restore": "first"})
    state[f"instance {instance}"] = dict(state[f"instance {instance}/first"])
    client.done("restore a snapshot")
    client.rest.post(INSTANCES, {"name": other, "source": source | {"refresh": True}})
    client.add_instance(other, state[f"instance {instance}"], "refresh a copy")
    client.delete(f"{INSTANCES}/{instance}/snapshots/first", "delete a snapshot", f"instance {instance}/first")
    client.delete(f"{INSTANCES}/{other}", "delete an instance", f"instance {other}", f"status {other}")
    archive = client.rest.request("GET", f"{INSTANCES}/{instance}/backups/kept/export").body
    client.rest.post(INSTANCES, archive, headers=BINARY | {"X-LXD-name": other})
    client.add_instance(other, state[f"backup {instance}/kept"], "import a backup")
    client.delete(f"{INSTANCES}/{instance}/backups/kept", "delete a backup", f"backup {instance}/kept")


def work(client, image):
    instance, volume, empty = (f"{client.name}-{word}" for word in ("main", "data", "empty"))
    client.rest.post(VOLUMES, {"name": volume})
    client.state[f"volume {volume}"] = {}
    client.done("create a volume")
    client.rest.post(INSTANCES, {
        "name": instance, "source": {"type": "image", "fingerprint": digest(image)},
        "devices": {"data": {"type": "disk", "pool": "default", "source": volume, "path": "/mnt"}}})
    client.add_instance(instance, read_archive(image), "create an instance")
    change_files(client, instance)
    client.set_status(instance, "start", "Running")
    snapshot_and_back_up(client, instance)
    fill_volume(client, instance, volume)
    client.set_status(instance, "stop", "Stopped")
    copy_and_restore(client, instance, f"{client.name}-copy")
    client.rest.post(INSTANCES, {"name": empty, "source": {"type": "none"}})
    client.add_instance(empty, {}, "create an empty instance")


def names(rest, path):
    return [url.rsplit("/", 1)[1] for url in rest.get(path)]


def download(rest, path):
    reply = rest.request("GET", f"{path}/export")
    assert reply.code == 200, f"{path}: {reply.body[:300]}"
    return reply.body


def export(rest, path):
    rest.post(f"{path}/backups", {"name": "check", "compression_algorithm": "none"})
    return read_archive(download(rest, f"{path}/backups/check"))


def observe_statuses(rest):
    return {f"status {one['name']}": one["status"] for one in rest.get(f"{INSTANCES}?recursion=1")}


def observe(rest):
    """Returns the state of all clients' objects. Volumes are read by exporting them, which also needs writes."""
    state = observe_statuses(rest)
    state |= {f"pool {pool['name']}": pool["driver"] for pool in rest.get("/1.0/storage-pools?recursion=1")
              if pool["status"] == "Created"}
    if devices := list(rest.get("/1.0/profiles/default")["devices"]):
        state["profile default"] = devices
    for name in names(rest, "/1.0/images"):
        state[f"image {name[:12]}"] = digest(download(rest, f"/1.0/images/{name}"))
    for name in names(rest, INSTANCES):
        path = f"{INSTANCES}/{name}"
        for backup in names(rest, f"{path}/backups"):
            entries = read_archive(download(rest, f"{path}/backups/{backup}"))
            state[f"backup {name}/{backup}"] = below(entries, "backup/container/")
        entries = export(rest, path)
        state[f"instance {name}"] = below(entries, "backup/container/")
        for snapshot in names(rest, f"{path}/snapshots"):
            state[f"instance {name}/{snapshot}"] = below(entries, f"backup/snapshots/{snapshot}/")
    for volume in rest.get(f"{VOLUMES}?recursion=1") if "pool default" in state else ():
        name = volume["name"]
        if "/" not in name:
            entries = export(rest, f"{VOLUMES}/{name}")
            state[f"volume {name}"] = below(entries, "backup/volume/")
            for snapshot in names(rest, f"{VOLUMES}/{name}/snapshots"):
                state[f"volume {name}/{snapshot}"] = below(entries, f"backup/volume-snapshots/{snapshot}/")
    return state
