"""The guest of an imported machine sees the hardware that it had, or the import says what differs."""
import base64
import os
import pathlib
import re
import socket
import struct
import subprocess

import disks
import foreign
import grants
import machines
import proxmox
import uefi
from foreign import path_of, raw_disk
from harness import Cluster, main, refused, test, wait_until
from live_moves import SECONDS

UUID_KEY, UUID = "volatile.smbios_uuid", "a1b2c3d4-e5f6-4789-8abc-def012345678"
BLANK = bytes(disks.MIB)
UEFI = "bios: ovmf\nefidisk0: local:efi,efitype=4m,ms-cert=2023k,pre-enrolled-keys=1\n"
TPM = "tpmstate0: local:tpm,version=v2.0\n"
TPM_INDEX = 0x1500042


def encoded(text):
    return base64.b64encode(text.encode()).decode()


SMBIOS = f"smbios1: base64=1,manufacturer={encoded('Acme, Inc.')},serial={encoded('S/N 7')},uuid={UUID}\n"


def start(count=1):
    cluster = Cluster(count)
    machines.allow_emulation(*cluster)
    return cluster[1]


def covey(member, *arguments, **options):
    return member.covey(*map(str, arguments), **({"stdin": "", "seconds": SECONDS} | options))


def backup(config, **drives):
    """The machine has virtio-scsi, unless `config` says otherwise. Its only disk is a blank scsi0 by default."""
    if not any(re.match("ide|sata|scsi|virtio", key) for key in drives):
        drives["scsi0"] = BLANK
    text = "memory: 256\n" + ("" if "scsihw" in config else "scsihw: virtio-scsi-single\n") + config
    names = {f"drive-{key}{'-backup' * key.startswith('tpm')}": content for key, content in drives.items()}
    path = path_of("backup.vma")
    path.write_bytes(b"".join(proxmox.vma_parts({"qemu-server.conf": text}, names)))
    return path


def imported(member, name, path, *arguments):
    """Returns the notes of the import."""
    return covey(member, "import", path, name, *arguments).stdout


def record(member, name):
    return member.rest.get(f"/1.0/instances/{name}")


def uuid_of(member, name):
    return record(member, name)["config"].get(UUID_KEY)


def warnings(said):
    return "\n".join(line for line in said.splitlines() if line.startswith("Warning: "))


def qemu_serials(machine, places):
    """The serial numbers that QEMU gives drives which are placed as by Proxmox VE."""
    command = ["qemu-system-x86_64", "-S", "-nodefaults", "-display", "none", "-monitor", "stdio", "-m", "16",
               "-machine", machine, "-device", "ahci,id=ahci0"]
    for key, place in places.items():
        command += ["-blockdev", f"null-co,node-name={key},read-zeroes=on", "-device",
                    f"ide-hd,drive={key},id={key},bus={place}"]
    tree = subprocess.run(command, input="info qtree\nquit\n", text=True, capture_output=True, check=True).stdout
    return dict(re.findall(r'dev: ide-hd, id "(\w+)".*?serial = "(\w+)"', tree, re.DOTALL))


def check_ata_ids(member):
    sata = {"sata0": "ahci0.0", "sata3": "ahci0.3"}
    for machine, places in (("pc", sata | {"ide0": "ide.0,unit=0", "ide1": "ide.0,unit=1", "ide3": "ide.1,unit=1"}),
                            ("q35", sata | {"ide0": "ide.0", "ide1": "ide.2", "ide2": "ide.1", "ide3": "ide.3"})):
        said = imported(member, machine, backup(f"machine: {machine}\nostype: wxp\n", **dict.fromkeys(places, BLANK)))
        devices = record(member, machine)["devices"]
        found = {key: devices["root" if key == "ide0" else key]["io.serial"] for key in places}
        assert found == qemu_serials(machine, places), found
        assert ("SATA instead of IDE; Windows XP" in warnings(said)) == (machine == "pc"), said


def check_scsi_ids(member):
    disk = "scsi0: local:root,serial=a%20serial-of-25-characters\n"
    for name, more, device_id, is_sure in (("old", "machine: pc-q35-8.1\n", "a serial-of-25-chara", True),
                                           ("new", "machine: pc-i440fx-10.0+pve1\n", "drive-scsi0", True),
                                           ("born", "meta: creation-qemu=10.1.2\n", "drive-scsi0", True),
                                           ("unknown", "", "drive-scsi0", False)):
        said = imported(member, name, backup(disk + more))
        assert record(member, name)["devices"]["root"]["io.device_id"] == device_id, name
        assert is_sure != ("io.device_id" in said), said
    said = warnings(imported(member, "lsi", backup("scsihw: lsi\nscsi0: local:root\n")))
    assert "another name in /dev/disk/by-id" in said and "without the driver ahci" in said, said
    said = imported(member, "odd", backup("scsi0: local:root,serial=%01,wwn=0x5\nsmbios1: base64=1,sku=!,uuid=x\n"))
    assert all(f"{one} was not" in said for one in ("scsi0.serial", "scsi0.wwn", "smbios1.sku", "smbios1.uuid")), said
    for option, rule in {f"io.serial={'x' * 37}": "at most 36", "wwn=5": "16 hex", "io.vendor=é": "ASCII"}.items():
        assert rule in covey(member, "config", "device", "set", "odd", "root", option, check=False).stderr


def check_uuid_stays_with_one_machine(member):
    path, exported = backup(SMBIOS), path_of("v1.tar.gz")
    assert imported(member, "v1", path) == "v1 boots with a BIOS, from a disk on virtio-scsi\n"
    assert f"another instance has {UUID}" in imported(member, "twin", path)
    covey(member, "snapshot", "v1", "before")
    covey(member, "copy", "v1", "copied")
    covey(member, "restore", "copied", "before")
    covey(member, "restore", "v1", "before")
    member.lxc("copy", "v1", "copied", "--refresh")
    covey(member, "export", "v1", exported)
    covey(member, "import", exported, "beside")
    assert [uuid_of(member, name) for name in ("v1", "twin", "copied", "beside")] == [UUID, None, None, None]
    covey(member, "delete", "v1")
    covey(member, "import", exported, "restored")
    covey(member, "storage", "create", "other", "dir")
    covey(member, "move", "restored", "--storage", "other")
    assert uuid_of(member, "restored") == UUID
    for one in record(member, "copied"), record(member, "restored"):
        assert one["devices"]["root"]["io.device_id"] == "drive-scsi0", one
        assert [one["config"][f"hardware.{key}"] for key in ("platform", "smbios.serial")] == ["generic", "S/N 7"], one

    own = record(member, "twin")["config"]["volatile.uuid"]  # its guest has seen this one
    covey(member, "export", "twin", exported)
    covey(member, "delete", "twin")
    covey(member, "import", exported)
    assert uuid_of(member, "twin") == own
    covey(member, "delete", "restored")


def check_tenant(member):
    covey(member, "project", "create", "tenant", "-c", "restricted=true")
    covey(member, "profile", "device", "add", "default", "root", "disk", "path=/", "pool=default", "--project=tenant")
    tenant = grants.holder(member, "tenant", None, ("tenant",)).client(member)
    path = backup(SMBIOS + TPM + "args: -device pci-testdev\nhostpci0: 0000:00:00.0\n")
    tenant.post("/1.0/instances?project=tenant", path.read_bytes(),
                headers={"Content-Type": "application/octet-stream", "X-LXD-name": "v1"})
    one = tenant.get("/1.0/instances/v1?project=tenant")
    assert one["config"][UUID_KEY] == UUID and "raw.qemu" not in one["config"], one
    assert sorted(one["devices"]) == ["root", "tpm"], one
    refused(400, "one line", tenant.patch, "/1.0/instances/v1?project=tenant",
            {"config": {"hardware.smbios.sku": "a\nb"}})


@test(300)
def import_keeps_identity():
    member = start()
    check_ata_ids(member)
    check_scsi_ids(member)
    check_uuid_stays_with_one_machine(member)
    check_tenant(member)


VIRTUALBOX = """<vbox:Machine xmlns:vbox="http://www.virtualbox.org/ovf/machine" version="1.19-linux" uuid="{%s}">
<Hardware><TrustedPlatformModule type="v2_0"/><Network><Adapter enabled="true" cable="false"><NAT/></Adapter></Network>
</Hardware></vbox:Machine></VirtualSystem>"""


def check_notes_of_proxmox(member):
    nic = "ostype: l26\nnet0: virtio=BC:24:11:00:00:0%d,bridge=lan\n"
    drive = "ide2: local:vm-100-cloudinit,media=cdrom\nciuser: debian\nipconfig0: ip=10.88.7.20/24,gw=10.88.7.1\n"
    said = imported(member, "cloud", backup(nic % 1 + drive))
    assert not warnings(said) and "cloud-init drive ide2" in said and "carried over" not in said, said
    assert record(member, "cloud")["devices"]["eth0"]["ipv4.address"] == "10.88.7.20"
    said = imported(member, "again", backup(nic % 1 + drive))
    assert "is in use; cloud-init has bound" in warnings(said) and "only a guest" not in said, said
    said = imported(member, "template", backup(nic % 2 + drive + "template: 1\n"))
    assert "source=cloud-init:config" in warnings(said) and "ciuser" in said, said
    assert "ens18 is now enp5s0" in warnings(imported(member, "installed", backup(nic % 3)))
    assert "the others have new names" in warnings(imported(member, "router", backup(nic % 4 + "net1: virtio\n")))

    config = "boot: order=ide2;scsi0;scsi1\nide2: none,media=cdrom\nscsi0: local:root,backup=0\nscsi1: local:data\n"
    said = imported(member, "rootless", backup(config, scsi1=BLANK))
    assert said.startswith("Warning: The boot disk scsi0 is not in the backup") and "boots with" not in said, said
    said = imported(member, "dataless", backup(config.replace("scsi0;scsi1", "scsi1"), scsi1=BLANK))
    assert "The disk scsi0 is not in the backup" in warnings(said) and "dataless boots with" in said, said


def check_notes_of_other_files(member):
    def ova(text):
        return foreign.ova("one", {"a.ovf": text})
    vmware = foreign.descriptor([8], nics=[""], firmware="efi", more=(
        f'<System><VirtualSystemType>vmx-19</VirtualSystemType></System><vmw:Config vmw:key="uuid" vmw:value="{UUID}"/>'
        '<vmw:Config vmw:key="bootOptions.efiSecureBootEnabled" vmw:value="true"/>'))
    said = warnings(imported(member, "vmware", ova(vmware)))
    assert all(text in said for text in ("of 2023", "instead of SCSI", "/dev/disk/by-id", "enp5s0")), said
    assert "TPM" not in said and uuid_of(member, "vmware") == "d4c3b2a1-f6e5-8947-8abc-def012345678"
    assert "connected" not in record(member, "vmware")["expanded_devices"]["eth0"]

    box = foreign.descriptor([8], nics=[""]).replace("</VirtualSystem>", VIRTUALBOX % UUID)
    said = warnings(imported(member, "box", ova(box)))
    assert "recovery key" in said and "2023" not in said and uuid_of(member, "box") == UUID, said
    assert record(member, "box")["expanded_devices"]["eth0"]["connected"] == "false"

    disk, other = raw_disk("disk", foreign.BIOS_TABLE), UUID.replace("a1", "b1")
    said = imported(member, "bare", disk)
    assert "/dev/disk/by-id" in warnings(said) and UUID_KEY in said and "unset bare hardware.platform" in said, said
    said = imported(member, "told", disk, "-c", f"{UUID_KEY}={other}", "-d", "root,io.device_id=drive-scsi0")
    assert "by-id" not in said and "UUID" not in said and uuid_of(member, "told") == other, said
    assert all(record(member, name)["config"]["hardware.platform"] == "generic" for name in ("vmware", "box", "bare"))
    assert "BitLocker" in warnings(imported(member, "windows", raw_disk("windows", foreign.WINDOWS_TABLE)))


def check_hardware_of_profile(member):
    covey(member, "profile", "device", "set", "default", "root", "io.bus=nvme", "io.serial=shared")
    covey(member, "profile", "device", "add", "default", "seed", "disk", "source=cloud-init:config")
    said, devices = imported(member, "same", backup("")), record(member, "same")["expanded_devices"]
    assert not {"io.bus", "io.serial"} & devices["root"].keys() and "on virtio-scsi" in said, (devices, said)
    assert "seed" not in devices and "device remove same seed" in said, (devices, said)
    imported(member, "seeded", backup(""), "-d", "seed,source=cloud-init:config")
    assert "seed" in record(member, "seeded")["expanded_devices"]
    said = imported(member, "image", raw_disk("image", foreign.BIOS_TABLE))
    assert "seed" in record(member, "image")["expanded_devices"] and "new MAC address" in said, said
    covey(member, *re.search("to avoid that, run: covey (.*)", warnings(said))[1].split())
    assert "seed" not in record(member, "image")["expanded_devices"]


@test(300)
def import_names_other_hardware():
    member = start()
    covey(member, "network", "create", "lan", "ipv4.address=10.88.7.1/24", "ipv6.address=none")
    covey(member, "profile", "device", "add", "default", "eth0", "nic", "network=lan")
    check_notes_of_proxmox(member)
    check_notes_of_other_files(member)
    check_hardware_of_profile(member)


def tpm_command(code, body, tag=0x8001):
    return struct.pack(">HII", tag, 10 + len(body), code) + body


def used_tpm(*version):
    """Returns the file in which swtpm has kept a TPM for Proxmox VE. One of version 2.0 has the index TPM_INDEX."""
    state, address = path_of("tpmstate"), str(path_of("tpm.sock"))
    state.write_bytes(bytes(4 * disks.MIB))
    with subprocess.Popen(["swtpm", "socket", *version, "--tpmstate", f"backend-uri=file://{state}", "--terminate",
                           "--server", f"type=unixio,path={address}", "--flags", "not-need-init,startup-clear"]) as tpm:
        try:
            with socket.socket(socket.AF_UNIX) as peer:
                wait_until(lambda: peer.connect_ex(address) == 0, 60, "swtpm")
                peer.settimeout(60)
                peer.sendall(tpm_command(0x12a, struct.pack(">IIIHBHHHIHIHH", 0x40000001, 9, 0x40000009, 0, 0, 0, 0, 14,
                                                            TPM_INDEX, 0xb, 0x40004, 0, 8), tag=0x8002))
                assert peer.recv(4096)[6:10] == bytes(4) or not version
        finally:
            tpm.terminate()
    return state.read_bytes()


def store_of(member, name):
    return uefi.variables((disks.root_of(member, name) / "qemu.nvram").read_bytes())


def check_tpm_verdicts(member):
    good = used_tpm("--tpm2")
    version = good.index(struct.pack(">I", 0xab364723))
    later = good[:version - 2] + struct.pack(">HIH", 99, 0xab364723, 99) + good[version + 6:]
    covey(member, "profile", "device", "add", "default", "chip", "tpm")
    for name, state, text in (("kept", good, "keeps its keys"), ("later", later, "later swtpm"),
                              ("first", used_tpm(), "TPM 1.2"), ("noise", os.urandom(disks.MIB), "damaged"),
                              ("cut", good[:512], "damaged"), ("missing", None, "not in the backup"),
                              ("unused", BLANK, "")):
        said = warnings(imported(member, name, backup(TPM, **({"tpmstate0": state} if state else {}))))
        assert text in said and ("BitLocker" in said) == bool(text), (name, said)
        assert (disks.root_of(member, name) / "tpm.tpm/tpm2-00.permall").exists() == (name == "kept"), name
        devices = record(member, name)["expanded_devices"]
        assert [key for key, device in devices.items() if device["type"] == "tpm"] == ["tpm"], devices
    covey(member, "profile", "device", "remove", "default", "chip")
    said = imported(member, "without", backup(f"ostype: win11\n{UEFI}{TPM}", tpmstate0=good), "-d", "tpm,type=none")
    assert "The TPM was left out" in warnings(said) and "keeps its keys" not in said, said
    assert "tpm" not in record(member, "without")["expanded_devices"]


@test(300)
def import_reads_firmware_state():
    member = start()
    keys = uefi.template()
    small = pathlib.Path("/usr/share/OVMF/OVMF_VARS.ms.fd")  # of the firmware with 2 MiB, which Debian 13 has dropped
    for name, store, secure_boot, is_lost in (
            ("on", keys, "true", False),
            *([("small", small.read_bytes() + BLANK, "true", False)] if small.exists() else []),
            ("off", uefi.with_variable(keys, "SecureBootEnable", b"\0", uefi.SWITCH), "false", False),
            ("cleared", uefi.template("OVMF_VARS_4M.fd"), "false", False),
            ("damaged", keys[:4096], "true", True), ("absent", None, "true", True)):
        said = imported(member, name, backup(UEFI, **({"efidisk0": store} if store else {})))
        assert record(member, name)["config"]["security.secureboot"] == secure_boot, name
        assert ("certificates of 2023" in warnings(said)) == is_lost == ("UEFI variables" in said), said
    imported(member, "enrolled", backup("bios: ovmf\nefidisk0: local:efi\n", efidisk0=keys))
    assert record(member, "enrolled")["config"]["security.secureboot"] == "true"
    assert store_of(member, "enrolled")["db"] == uefi.variables(keys)["db"]

    # A store without an entry for the disk gets one.
    disk = uefi.program_disk(path_of("disk"), r"\EFI\debian\grubx64.efi", "")
    imported(member, "entry", backup(UEFI, efidisk0=keys, scsi0=disk))
    found = store_of(member, "entry")
    assert "PK" in found and "GRUBX64".encode("utf-16-le") in found["Boot0000"], sorted(found)
    check_tpm_verdicts(member)


@test(600, cost="long", needs="machine")
def imported_firmware_boots():
    """The owner has enrolled a certificate, turned Secure Boot off, and added a boot entry in the firmware's menu."""
    member, loader = start(), r"\EFI\own\loader.efi"
    certificates = uefi.variables(uefi.template())["db"].replace(b"PCA 2011", b"PCA 2023")
    store = uefi.with_variable(uefi.template(), "db", certificates)
    store = uefi.with_menu_entry(uefi.with_variable(store, "SecureBootEnable", b"\0", uefi.SWITCH), loader)
    imported(member, "v1", backup(UEFI, efidisk0=store, scsi0=uefi.program_disk(path_of("disk"), loader, "greetings")))
    covey(member, "start", "v1")
    machines.wait_for_console(member, "v1", "greetings")
    covey(member, "config", "set", "v1", "security.secureboot=true")
    covey(member, "restart", "v1", "--force")
    machines.wait_for_console(member, "v1", "Access Denied")
    covey(member, "stop", "v1", "--force")
    assert store_of(member, "v1")["db"] == certificates != uefi.variables(uefi.template())["db"]


DRIVES = """scsi0: local:root
scsi1: local:data,product=Vault,serial=S1,vendor=ACME,wwn=0xf000c50015ea71ad
machine: pc-q35-10.0
sata1: local:old,model=Old%20Disk,wwn=0x5000c50015ea71ad
virtio0: local:fast,serial=V0
"""
# Unlike the files in /sys, a new scan asks the drives again.
DESCRIBE = """modprobe -a ahci virtio_blk; until [ -e /dev/sdc ]; do usleep 100000; done
cd /sys/class/dmi/id; cat product_uuid sys_vendor product_serial; cat board_name /sys/class/virtio-ports/*/name
cat /sys/block/vda/serial; for disk in /sys/block/sd?/device; do echo 1 >$disk/rescan; echo; cat $disk/vendor
cat $disk/vpd_pg80 $disk/vpd_pg83 | tr -cd ' -~'; od -An -tx1 $disk/vpd_pg83 | tr -d ' \\n'; done"""


@test(900, cost="long", needs="machine")
def imported_guest_sees_its_machine():
    """Also after a live move, while other IDs wait for its next start."""
    cluster = Cluster(2)
    member = cluster[1]
    machines.allow_emulation(*cluster)
    root = pathlib.Path(machines.image_file("disk.raw", "generic")).read_bytes()
    imported(member, "v1", backup(SMBIOS + TPM + DRIVES, scsi0=root, scsi1=BLANK, sata1=BLANK, virtio0=BLANK,
                                  tpmstate0=used_tpm("--tpm2")))
    covey(member, "start", "v1")
    machines.wait_for_agent(member, "v1")
    seen = machines.shell(member, "v1", DESCRIBE + "; true")
    assert seen.splitlines()[:3] == [UUID, "Acme, Inc.", "S/N 7"], seen
    assert "lxd" not in seen.lower() and "incus" in seen, seen
    for text in ("V0", "drive-scsi0", "drive-scsi1", "ACME", "S1", "f000c50015ea71ad", "Old Disk", "QM00015",
                 "5000c50015ea71ad"):
        assert text in seen, (text, seen)
    command = "".join(f"\\{byte:03o}" for byte in tpm_command(0x169, struct.pack(">I", TPM_INDEX)))  # NV_ReadPublic
    answer = machines.shell(member, "v1", f"printf '{command}' >/run/command; exec 3<>/dev/tpm0; cat /run/command >&3\n"
                                          "dd bs=4096 count=1 <&3 2>/dev/null | od -An -tx1")
    assert answer.split()[6:10] == ["00"] * 4, answer

    covey(member, "config", "set", "v1", "hardware.platform=lxd", "hardware.smbios.serial=other")
    covey(member, "config", "device", "set", "v1", "sata1", "io.serial=other")
    covey(member, "move", "v1", "--target", cluster[2].name)
    machines.wait_for_agent(member, "v1")
    assert machines.shell(member, "v1", DESCRIBE + "; true") == seen
    covey(member, "stop", "v1", "--force")


main()
