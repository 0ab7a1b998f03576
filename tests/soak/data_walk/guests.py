"""The images of the walk, and the changes that their guests make.

A guest keeps files in /work, on its root disk, and in /data, where a volume may be attached. A container can have a
second volume at /more/data. The guest serves these directories as one tar archive over HTTP. The block volume of a
machine holds /data as a tar archive.
"""
import hashlib
import io
import json
import pathlib
import platform
import socket
import subprocess
import tarfile
import typing

import foreign
import harness
import machines
from oci_images import MTIME, base_entries, directory, entry, layer, link, runtime_config

CONTAINER, APPLICATION, MACHINE = "container", "application", "machine"  # also the aliases of their images
STAGE = ".stage"  # a file is prepared under this name, so that each change is atomic
MARKER = "data/owner"  # see markers.py
ANSWER_SECONDS = 20

INIT = """#!/bin/sh
trap exit PWR
ip link set eth0 up
udhcpc -f -q -t 0 -T 1 -s /etc/lease >/dev/null 2>&1 &
httpd -f -h /www &
wait
"""
LEASE = """#!/bin/sh
[ "$1" = bound ] && ip address add $ip/24 dev eth0 && ip route add default via $router
"""
# Unpacks the disk that has no partitions into a new directory, and enters that.
OPEN_BLOCK_VOLUME = """cd $(mktemp -d -p /run); trap "rm -r $PWD" EXIT; mkdir data more; disk=
for name in /dev/sd?; do [ -e ${name}1 ] || disk=$name; done
[ -z "$disk" ] || dd if=$disk bs=128k count=1 iflag=direct 2>/dev/null | tar -x 2>/dev/null || true
"""
CLOSE_BLOCK_VOLUME = 'tar -cf archive data; dd if=archive of="$disk" bs=128k oflag=direct conv=sync,fsync'
REPORT = """#!/bin/sh
printf 'Content-Type: application/x-tar\\r\\n\\r\\n'
{}
tar -c work data more
"""


class File(typing.NamedTuple):
    data: bytes = b""
    mode: int = 0o644
    owner: int = 0
    target: str = ""  # of a symbolic link

    def __repr__(self):
        return f"<{len(self.data)} bytes {self.data.replace(bytes(1), b'')[-60:]} {self.mode:o} {self.owner} " \
               f"{self.target}>"


def _container_image(kind):
    entries = [entry("metadata.yaml", f"architecture: {platform.machine()}\ncreation_date: {MTIME}\n"),
               directory("rootfs"), *base_entries("rootfs/"),
               *(directory(f"rootfs/{name}") for name in "work data more sbin dev proc sys www/cgi-bin".split()),
               *(link(f"rootfs/bin/{name}", "busybox") for name in "chmod chown dd mv sync tar udhcpc".split()),
               entry("rootfs/www/cgi-bin/files", REPORT.format("cd /"), mode=0o755)]
    if kind == APPLICATION:
        entries.append(entry("config.json", runtime_config(["httpd", "-f", "-h", "/www"], volumes=["/data"])))
    else:
        entries += [entry("rootfs/sbin/init", INIT, mode=0o755), entry("rootfs/etc/lease", LEASE, mode=0o755)]
    path = pathlib.Path(harness.CURRENT.dir, f"{kind}.tar")
    path.write_bytes(layer(*entries))
    return [path]


def machine_disk(texts):
    """Returns a raw copy of the tests' disk with the web server and these files, without booting it."""
    def run(*command, script=None):
        return subprocess.run(command, input=script, cwd=work, text=True, capture_output=True, check=True).stdout
    work = pathlib.Path(harness.CURRENT.dir)
    programs = {"www/cgi-bin/files": REPORT.format(f"{OPEN_BLOCK_VOLUME}cp -a /work ."),
                "etc/rc.local": "#!/bin/sh\nhttpd -h /www\n"}
    script = "mkdir work\nmkdir www\nmkdir www/cgi-bin\n"
    for number, (path, text) in enumerate((programs | texts).items()):
        (work / f"file{number}").write_text(text)
        (work / f"file{number}").chmod(0o755 if path in programs else 0o644)
        script += f"write file{number} {path}\n"
    run("cp", machines.image_file("disk.raw"), "disk.raw")
    sector = json.loads(run("sfdisk", "--json", "disk.raw"))["partitiontable"]["partitions"][-1]["start"]
    run("debugfs", "-w", "-f", "-", f"disk.raw?offset={sector * 512}", script=script)
    return work / "disk.raw"


def _machine_image():
    raw = machine_disk({})
    qcow2 = foreign.convert(raw, "qcow2")
    raw.unlink()
    return [machines.image_file("metadata.tar.gz"), qcow2]


def image_files(kind):
    return _machine_image() if kind == MACHINE else _container_image(kind)


def choose_change(dice, files, parent, stage, token):
    """Returns a shell command that changes one file in `parent` atomically, and the resulting files. Most changes keep
    the size or the modification time, by which a copy might wrongly recognize an unchanged file."""
    def replace(name, create, file):
        return (f"rm -f {stage}; {create}; sync -f $(dirname {stage}); mv {stage} {parent}/{name}",
                files | {f"{parent}/{name}": file})

    old_time = f"touch -d @{MTIME}"
    regular = sorted(path for path, file in files.items() if path.startswith(parent) and path != MARKER
                     and not file.target)
    kind = dice.choice(["replace", "replace", "sparse", "link"]
                       + ["overwrite", "overwrite", "append", "mode", "owner", "rename", "delete"] * bool(regular))
    if kind == "replace":
        return replace("fixed", f"printf {token} >{stage}; {old_time} {stage}", File(token.encode()))
    if kind == "sparse":
        return replace("sparse", f"printf {token} | dd of={stage} bs=4096 seek=3; {old_time} {stage}",
                       File(bytes(3 * 4096) + token.encode()))
    if kind == "link":
        return replace("link", f"ln -s {token} {stage}", File(mode=0o777, target=token))
    path = dice.choice(regular)
    file, others = files[path], {name: one for name, one in files.items() if name != path}
    if kind == "delete":
        return f"rm {path}", others
    if kind == "rename":
        name = f"{parent}/{'second' if path.endswith('first') else 'first'}"
        return f"mv {path} {name}", others | {name: file}
    command, fields = {
        "overwrite": (f"printf {token} 1<>{path}; {old_time} {path}",
                      {"data": token.encode() + file.data[len(token):]}),
        "append": (f"printf {token} >>{path}", {"data": file.data + token.encode()}),
        "mode": (f"chmod {file.mode ^ 0o044:o} {path}", {"mode": file.mode ^ 0o044}),
        "owner": (f"chown {file.owner + 1} {path}", {"owner": file.owner + 1})}[kind]
    return command, files | {path: file._replace(**fields)}


def comparison(kind, files):
    """A script that succeeds only in a guest without a network that has exactly these files."""
    lines = [f"{OPEN_BLOCK_VOLUME}cp -a /work ." if kind == MACHINE else "cd /",
             '[ "$(ls /sys/class/net)" = lo ]',
             f"[ $(busybox find work data more ! -type d ! -name {STAGE} | busybox wc -l) = {len(files)} ]"]
    for path, file in files.items():
        lines.append(f"[ $(busybox readlink {path}) = {file.target} ]" if file.target
                     else f'[ "$(busybox sha1sum <{path})" = "{hashlib.sha1(file.data).hexdigest()}  -" ]')
    return "\n".join(lines)


def fetch_files(client, address, port):
    """What the guest serves, by path. Raises OSError or tarfile.TarError if it does not answer."""
    with client.socket(socket.SOCK_STREAM, address, 0.25) as connection:
        connection.connect((address, port))
        connection.settimeout(ANSWER_SECONDS)
        connection.sendall(b"GET /cgi-bin/files HTTP/1.0\r\n\r\n")
        body = connection.makefile("rb").read().partition(b"\r\n\r\n")[2]
    with tarfile.open(fileobj=io.BytesIO(body), mode="r:") as archive:
        return {one.name: File(archive.extractfile(one).read() if one.isreg() else b"", one.mode, one.uid, one.linkname)
                for one in archive if not one.isdir() and not one.name.endswith(STAGE)}
