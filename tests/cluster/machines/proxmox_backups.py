"""Containers and machines from the backups of Proxmox VE, and the properties of an OVA."""
import os
import pathlib
import struct
import subprocess
import tarfile
import xml.etree.ElementTree

import disks
import foreign
import grants
import harness
import machines
import proxmox
from foreign import path_of, raw_disk
from harness import Cluster, main, refused, test, volumes_in, wait_until
from proxmox import member as entry

COMPRESSORS = {"zst": ["zstd", "--rsyncable"], "gz": ["gzip"], "lzo": ["lzop"]}
VOLUMES = "/1.0/storage-pools/default/volumes/custom"

CONTAINER = """#Mail for the caf%C3%A9
arch: amd64
cores: 1
cpulimit: 0.5
features: keyctl=1,nesting=1
hookscript: local:snippets/hook.sh
hostname: mail.example.org
memory: 128
mp0: local-lvm:vm-101-disk-1,mp=/srv/data,backup=1,size=32M
mp1: /tank/media,mp=/media
mp2: local-zfs:subvol-101-disk-2,mp=/srv/data/old/,backup=1,ro=1,size=16M
net0: name=eth0,bridge=vmbr0,firewall=1,gw=10.88.7.1,hwaddr=BC:24:11:00:00:01,ip=10.88.7.20/24,rate=12.5,type=veth
net1: name=lan,bridge=vmbr9,hwaddr=BC:24:11:00:00:02,ip=dhcp,tag=30,type=veth
onboot: 1
ostype: alpine
rootfs: local-lvm:vm-101-disk-0,size=64M
startup: order=2,up=5
swap: 0
tags: mail;prod
unprivileged: 1
lxc.cgroup2.devices.allow: c 10:200 rwm

[before-upgrade]
memory: 64
"""

MACHINE = """agent: 1
bios: ovmf
boot: order=ide2;scsi1;net0
cores: 2
cpu: x86-64-v2-AES
efidisk0: local-lvm:vm-100-disk-0,efitype=4m,pre-enrolled-keys=1,size=4M
ide2: local:iso/debian.iso,media=cdrom,size=600M
memory: 384
meta: creation-qemu=8.1.5,ctime=1699409858
name: web
net0: e1000=BC:24:11:00:00:03,bridge=vmbr0,firewall=1,tag=20
ostype: l26
sata0: local-lvm:vm-100-disk-4,backup=0,size=1G
scsi0: local-lvm:vm-100-disk-1,mbps_rd=10,size=16M
scsi1: local-lvm:vm-100-disk-2,iothread=1,size=16M
scsihw: virtio-scsi-single
sockets: 2
virtio0: local-lvm:vm-100-disk-3,size=72K
#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:
"""


def covey(member, *arguments, **options):
    return member.covey(*map(str, arguments), **({"stdin": ""} | options))


def fails(member, text, *arguments):
    result = covey(member, *arguments, check=False)
    assert result.returncode and text in result.stderr, (arguments, text, result.stdout, result.stderr)


def saved(name, content):
    path_of(name).write_bytes(content)
    return path_of(name)


def compress(content, kind):
    return subprocess.run(COMPRESSORS[kind], input=content, capture_output=True, check=True).stdout


def flipped(content, at):
    return content[:at] + bytes([content[at] ^ 1]) + content[at + 1:]


def record(member, name):
    return member.rest.get(f"/1.0/instances/{name}")


def assert_has(settings, expected):
    assert {key: settings.get(key) for key in expected} == expected, settings


def assert_says(said, *texts):
    assert all(text in said for text in texts), said


def wait_until_empty(member):
    def is_empty():
        pools = os.listdir(f"{member.dir}/storage-pools")
        places = ["backups", *(f"storage-pools/{pool}/{kind}" for pool in pools for kind in ("containers", "custom"))]
        return not (any(volumes_in(f"{member.dir}/{place}") for place in places)
                    or member.rest.get("/1.0/instances?all-projects=true") or member.rest.get(VOLUMES))
    wait_until(is_empty, 60, "the removal of all instances, volumes and uploads")


def acl(user):
    """In the kernel's format: one more user may read."""
    entries = [(1, 6, -1), (2, 4, user), (4, 4, -1), (0x10, 4, -1), (0x20, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *one) for one in entries)


def container_backup():
    """GNU tar writes it, with the options of vzdump."""
    image, first = path_of("image"), path_of("first/etc/vzdump")
    root = image / "rootfs"
    for directory in image, first:
        directory.mkdir(parents=True)
    subprocess.run(["tar", "-C", image, "-xf", harness.busybox_image()], check=True)
    (first / "pct.conf").write_text(CONTAINER)
    (first / "pct.fw").write_text("[RULES]\nIN SSH(ACCEPT)\n")
    for name in "café", "backup/index.yaml", "srv/database", "srv/data/mail", "srv/data/old/letter":
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)
        os.chown(root / name, 1000, 33)
    os.link(root / "srv/data/mail", root / "srv/data/link")
    os.chown(root / "srv/data", 8, 8)
    os.setxattr(root / "café", "user.origin", b"proxmox")
    os.setxattr(root / "café", "system.posix_acl_access", acl(33))
    with open(root / "sparse", "wb") as file:
        file.seek(1 << 30)
        file.write(b"end")
    return subprocess.run(["tar", "cpf", "-", "--sparse", "--numeric-owner", "--acls", "--xattrs",
                           "--xattrs-include=user.*", "-C", first.parents[1], "./etc/vzdump/pct.conf",
                           "./etc/vzdump/pct.fw", "-C", root, "./"], capture_output=True, check=True).stdout


@test(300, cost="long", needs="machine")
def import_proxmox_container():
    member = Cluster(1)[1]
    covey(member, "network", "create", "vmbr0", "ipv4.address=10.88.7.1/24", "ipv6.address=none")
    backup = container_backup()
    said = covey(member, "import", saved("backup.tar.zst", compress(backup, "zst"))).stdout
    assert_says(said, "mail is an unprivileged container", "mp1 (/tank/media, mounted on /media)", "firewall",
                "carried over: features.keyctl, hookscript, lxc.cgroup2.devices.allow\n",
                "eth1 nic network=NETWORK name=lan vlan=30")
    one = record(member, "mail")
    assert (one["type"], one["description"]) == ("container", "Mail for the café"), one
    assert_has(one["config"], {
        "limits.cpu": "1", "limits.cpu.allowance": "50ms/100ms", "limits.memory": "128MiB",
        "limits.memory.swap": "false", "security.nesting": "true", "security.privileged": None,
        "volumes.follow": None, "boot.autostart": "true", "boot.autostart.delay": "5", "user.tags": "mail;prod",
        "volatile.eth0.hwaddr": "bc:24:11:00:00:01", "volatile.eth1.hwaddr": "bc:24:11:00:00:02"})
    assert_has(one["devices"]["eth0"], {"network": "vmbr0", "ipv4.address": "10.88.7.20", "limits.max": "100000kbit"})
    assert_has(one["devices"]["mp2"], {"source": "mail-mp2", "path": "/srv/data/old", "readonly": "true"})
    assert one["devices"]["root"]["size"] == "64MiB"

    root = disks.root_of(member, "mail")
    assert not (root / "etc/vzdump").exists() and not os.listdir(root / "srv/data")
    assert disks.used_bytes(root / "sparse") < disks.MIB < (root / "sparse").stat().st_size
    assert os.getxattr(root / "café", "user.origin") == b"proxmox"
    assert os.getxattr(root / "café", "system.posix_acl_access") == acl((root / "café").stat().st_uid - 1000 + 33)
    covey(member, "start", "mail")
    listing = machines.shell(member, "mail", "cd /srv; stat -c %u:%g data; stat -c %u:%g:%h database data/link "
                                             "data/old/letter; cat data/old/letter")
    assert listing.split() == ["8:8", "1000:33:1", "1000:33:2", "1000:33:1", "srv/data/old/letter"], listing
    covey(member, "delete", "--force", "mail")

    for kind, content in ("plain", backup), ("gz", compress(backup, "gz")), ("lzo", compress(backup, "lzo")):
        covey(member, "import", saved(kind, content), kind, "-c", "limits.memory=256MiB", "-d", "eth0,ipv4.address=")
        assert record(member, kind)["config"]["limits.memory"] == "256MiB"
        copy, original = disks.root_of(member, kind) / "bin/busybox", path_of("image/rootfs/bin/busybox")
        assert copy.read_bytes() == original.read_bytes(), kind


@test(300, cost="long", needs="machine")
def import_proxmox_machine():
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    covey(member, "profile", "device", "add", "default", "eth0", "nic", "nictype=bridged", "parent=vmbr0")
    root, data = raw_disk("root", foreign.UEFI_TABLE), raw_disk("data")
    small = os.urandom(72 << 10)  # its last cluster is incomplete
    backup = b"".join(proxmox.vma_parts({"qemu-server.conf": MACHINE, "qemu-server.fw": "[RULES]\nIN SSH(ACCEPT)\n"}, {
        "drive-efidisk0": b"\xff" * 4096, "drive-scsi0": data.read_bytes(), "drive-scsi1": root.read_bytes(),
        "drive-virtio0": small}))
    said = covey(member, "import", saved("backup.vma", backup)).stdout
    assert_says(said, "web boots with UEFI and Secure Boot, from a disk on virtio-scsi", "The CD ide2 is not in",
                "The disk sata0 is not in", "UEFI variables", "firewall", "carried over: cpu, scsi1.iothread\n")
    one = record(member, "web")
    assert_has(one["config"], {"limits.cpu": "4", "limits.memory": "384MiB", "security.csm": "false",
                               "volatile.eth0.hwaddr": "bc:24:11:00:00:03"})
    assert sorted(one["devices"]) == ["eth0", "root", "scsi0", "virtio0"] and one["description"] == "", one
    assert_has(one["devices"]["eth0"], {"parent": "vmbr0", "vlan": "20", "model": "e1000e"})
    assert_has(one["devices"]["scsi0"], {"io.bus": None, "limits.read": f"{10 * disks.MIB}B"})
    assert one["devices"]["virtio0"]["io.bus"] == "virtio-blk"

    for kind in COMPRESSORS:
        covey(member, "import", saved(kind, compress(backup, kind)), kind)
    for name in "web", *COMPRESSORS:
        volumes = [disks.volume_disk(member, f"{name}-{drive}") for drive in ("scsi0", "virtio0")]
        wait_until(lambda: all(path.exists() for path in volumes), 30, "the names of the volumes")
        for path, raw in (disks.root_of(member, name) / "root.img", root), (volumes[0], data):
            assert path.read_bytes() == raw.read_bytes() and disks.used_bytes(path) < 2 * disks.MIB, path
        assert volumes[1].read_bytes() == small


def bad_machines():
    """Pairs of a file and the reason for its refusal."""
    files = {"qemu-server.conf": "scsi0: local:root\nscsi1: local:data\n"}
    content = {"drive-scsi0": raw_disk("root", foreign.BIOS_TABLE).read_bytes(), "drive-scsi1": os.urandom(1 << 18)}
    header, *extents = proxmox.vma_parts(files, content)
    whole = header + b"".join(extents)
    packed = {kind: compress(whole, kind) for kind in COMPRESSORS}
    return [(header + b"".join(extents[:-1]), "lacks"), (whole[:-100], "truncated"), (header[:-1], "truncated"),
            (flipped(whole, 12300), "wrong checksum"), (flipped(whole, len(header) + 47), "wrong checksum"),
            (whole + extents[0], "occurs twice"), (whole + proxmox.vma_extent([(1, 256, b"x")]), "outside its disk"),
            (whole + proxmox.vma_extent([(9, 0, b"x")]), "unknown disk"), (whole + b"x" * 512, "does not belong"),
            (proxmox.vma_header(files, {}), "no disk"), (proxmox.vma_header(files, {"drive-scsi0": 1 << 60}), "TiB"),
            *((one[:-3], "damaged") for one in packed.values()),
            *((flipped(one, len(one) - 5), "damaged") for one in packed.values())]


def bad_containers():
    config = "unprivileged: 1\nmp0: local:disk,mp=/data,backup=1\n"
    whole = proxmox.vzdump(config, entry("./"), entry("./file", os.urandom(1 << 18)), entry("./last", b"x"))
    packed = {kind: compress(whole, kind) for kind in COMPRESSORS}
    last = whole.rindex(b"./last")
    outside = path_of("outside")
    outside.mkdir()
    return [(whole[:last], "truncated"), (whole[:last - 999], "damaged"), (flipped(whole, last), "damaged"),
            *((one[:-3], "damaged") for one in packed.values()),
            *((flipped(one, len(one) // 2), "damaged") for one in packed.values()),
            (proxmox.vzdump(config, entry("./../x", b"x")), '".."'),
            (proxmox.vzdump(config, entry("./data", type=tarfile.SYMTYPE, linkname=str(outside))), "not a directory"),
            (proxmox.vzdump(config, entry("./a", b"x"), entry("./data/b", type=tarfile.LNKTYPE, linkname="./a")),
             "outside its volume"),
            (proxmox.vzdump(config, entry("./a", type=tarfile.SYMTYPE, linkname=str(outside)), entry("./a/b", b"x")),
             "symlink")]


@test(400, cost="long", needs="machine")
def import_proxmox_refusals():
    """Nothing is left of a damaged backup."""
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    for number, (content, reason) in enumerate(bad_machines() + bad_containers()):
        fails(member, reason, "import", saved(f"bad{number}", content), f"bad{number}")
    assert not os.listdir(path_of("outside"))
    wait_until_empty(member)


@test(300, cost="long", needs="machine")
def import_proxmox_obeys_the_project():
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    covey(member, "project", "create", "tenant", "-c", "restricted=true", "-c", "limits.disk=4MiB")
    covey(member, "storage", "create", "sized", "btrfs", "size=256MiB")
    covey(member, "profile", "device", "add", "default", "root", "disk", "path=/", "pool=sized", "size=1MiB",
          "--project", "tenant")
    tenant = grants.holder(member, "tenant", None, ("tenant",)).client(member)

    def upload(content):
        return tenant.post("/1.0/instances?project=tenant", content,
                           headers={"Content-Type": "application/octet-stream", "X-LXD-name": "one"})
    machine = b"".join(proxmox.vma_parts({}, {"drive-scsi0": bytes(8 * disks.MIB)}))
    large, small = entry("./file", b"x" * 5 * disks.MIB), entry("./file", b"x" * 2 * disks.MIB)
    refused(400, "limits.disk", upload, machine)
    refused(400, "limits.disk", upload, proxmox.vzdump("unprivileged: 1\nrootfs: local:disk,size=8M\n"))
    refused(400, "limits.disk", upload, proxmox.vzdump("unprivileged: 1\nrootfs: local:disk,size=1M\n", large))
    refused(403, "rivileged", upload, proxmox.vzdump("hostname: one\n"))
    refused(403, "nesting", upload, proxmox.vzdump("unprivileged: 1\nfeatures: nesting=1\n"))
    fails(member, "cannot shrink", "import", saved("machine", machine), "two", "-d", "root,size=1MiB",
          "--project", "tenant")
    fails(member, "do not fit", "import", saved("unlimited", proxmox.vzdump("unprivileged: 1\n", small)), "three",
          "--project", "tenant")
    wait_until_empty(member)

    unknown = {"SCHILY.acl.access": "user::rw-\nuser:alice:r--\ngroup::r--\nmask::r--\nother::---\n"}
    privileged = saved("privileged", proxmox.vzdump(
        "rootfs: local:disk,size=1M\nstartup: down=9\n", small, entry("./shared", b"x", pax_headers=unknown),
        entry("./null", type=tarfile.CHRTYPE, devmajor=1, devminor=3)))
    result = covey(member, "import", privileged, "four", "-c", "security.privileged=false", "--project", "tenant")
    assert_says(result.stdout + result.stderr, "an unprivileged container", "raised to 3 MiB", "such as /shared",
                "device nodes", "limits.memory.swap=512MiB was not", "boot.host_shutdown_timeout=9 was not")
    assert "a privileged container" in covey(member, "import", privileged, "five").stdout
    assert (disks.root_of(member, "five") / "null").is_char_device()
    assert_has(record(member, "five")["config"], {"limits.memory.swap": "512MiB", "boot.host_shutdown_timeout": "9"})
    timed = b"".join(proxmox.vma_parts({"qemu-server.conf": "startup: down=9\n"}, {"drive-scsi0": bytes(disks.MIB)}))
    said = covey(member, "import", saved("timed", timed), "six", "--project", "tenant").stdout
    assert "boot.host_shutdown_timeout=9 was not" in said, said


PRODUCT = """<ProductSection><Property ovf:key="hostname" ovf:value="guest"/><Property ovf:key="password"/>
<Property ovf:key="public-keys" ovf:value=""/><Property ovf:key="two words"/></ProductSection>
<ProductSection ovf:class="vami" ovf:instance="VM_1"><Property ovf:key="ip0" ovf:value="${autoIp:LAN}"/>
</ProductSection>"""


def appliance(transport):
    text = foreign.descriptor([8], firmware="bios", memory_mib=128, cpus=1).replace(
        "<VirtualHardwareSection>", f'{PRODUCT}<VirtualHardwareSection ovf:transport="{transport}">')
    return foreign.ova(transport.replace(" ", "-"), {"a.ovf": text})


@test(300, cost="long", needs="machine")
def import_properties_of_ova():
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    said = covey(member, "import", appliance("com.vmware.guestInfo"), "v1").stdout
    assert "not read them from a CD: hostname password public-keys two words vami.ip0.VM_1" in said, said
    assert list(record(member, "v1")["devices"]) == ["root"]

    said = covey(member, "import", appliance("com.vmware.guestInfo iso"), "v2", "-c", "user.ovf.password=a<b&c").stdout
    assert_says(said, "on a CD: hostname password public-keys vami.ip0.VM_1\n", "keys of the instance: two words\n")
    covey(member, "config", "set", "v2", 'user.ovf.public-keys=first "one"\nsecond')
    covey(member, "start", "v2")
    cd, = pathlib.Path(member.dir).glob("containers/*/*.iso")
    subprocess.run(["xorriso", "-osirrox", "on", "-indev", cd, "-extract", "/ovf-env.xml", path_of("ovf-env.xml")],
                   check=True, capture_output=True)
    covey(member, "stop", "v2", "--force")
    space = "{http://schemas.dmtf.org/ovf/environment/1}"
    properties = xml.etree.ElementTree.parse(path_of("ovf-env.xml")).findall(f"{space}PropertySection/{space}Property")
    assert {one.get(f"{space}key"): one.get(f"{space}value") for one in properties} == {
        "hostname": "guest", "password": "a<b&c", "public-keys": 'first "one"\nsecond', "vami.ip0.VM_1": ""}


main()
