"""Builds the layers and configurations of OCI images in memory."""
import functools
import io
import json
import os
import platform
import shutil
import tarfile

import harness

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
MTIME = 1_700_000_000
APPLETS = ("sh cat echo env grep hostname httpd id ip kill ls mkdir nslookup pwd rm seq sleep stat test touch true "
           "wget ln").split()
USERS = "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n"
GROUPS = "root:x:0:\napp:x:1001:\nextra:x:2000:app\n"


def entry(name, data=b"", kind=tarfile.REGTYPE, **fields):
    data = data.encode() if isinstance(data, str) else data
    info = tarfile.TarInfo(name)
    info.type, info.size, info.mtime = kind, len(data), MTIME
    info.mode = 0o644 if kind == tarfile.REGTYPE else 0o755
    for key, value in fields.items():
        setattr(info, key, value)
    return info, data


def directory(name, **fields):
    return entry(name, kind=tarfile.DIRTYPE, **fields)


def link(name, target, kind=tarfile.SYMTYPE, **fields):
    return entry(name, kind=kind, linkname=target, **fields)


def layer(*entries):
    """An uncompressed tar archive."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for info, data in entries:
            archive.addfile(info, io.BytesIO(data))
    return out.getvalue()


def busybox(name):
    """The host's static BusyBox."""
    with open(shutil.which("busybox"), "rb") as file:
        return entry(name, file.read(), mode=0o755)


def base_entries(prefix=""):
    return [*(directory(prefix + name) for name in ("bin", "etc", "www")), directory(f"{prefix}tmp", mode=0o1777),
            busybox(f"{prefix}bin/busybox"), *(link(f"{prefix}bin/{name}", "busybox") for name in APPLETS),
            entry(f"{prefix}etc/passwd", USERS), entry(f"{prefix}etc/group", GROUPS)]


@functools.cache
def base_layer():
    """A shell, a few tools, and the user "app"."""
    return layer(*base_entries())


def shell(script):
    """The configuration of an image that runs a script."""
    return {"Entrypoint": ["/bin/sh", "-c"], "Cmd": [script]}


def runtime_config(arguments, environment=(), cwd="/", volumes=()):
    """A config.json as Incus keeps it beside the root directory of an application."""
    return json.dumps({"ociVersion": "1.0.0", "root": {"path": "rootfs"},
                       "process": {"terminal": True, "user": {"uid": 0, "gid": 0}, "args": arguments,
                                   "env": ["PATH=/bin", *environment], "cwd": cwd},
                       "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"},
                                  *({"destination": path, "type": "tmpfs", "source": "none"} for path in volumes)]})


def application_file(arguments, volumes=(), entries=()):
    """Writes an application's image for `image import`, which needs no registry. Returns its path."""
    path = os.path.join(harness.CURRENT.dir, "application.tar")
    with open(path, "wb") as file:
        file.write(layer(entry("metadata.yaml", f"architecture: {platform.machine()}\ncreation_date: {MTIME}\n"),
                         entry("config.json", runtime_config(arguments, volumes=volumes)), directory("rootfs"),
                         *base_entries("rootfs/"), *entries))
    return path
