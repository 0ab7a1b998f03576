"""The guide's pages on virtual machines, under emulation. guide_blocks.py assigns them to the scenarios."""
import shutil
import subprocess
import tarfile

import boot_media
import foreign
import machines
import proxmox
from guide_blocks import follows_guide
from guide_reader import Reader
from harness import busybox_image, main, test

WAIT_FOR_BOOT = "until covey exec v1 -- true 2>/dev/null; do covey info v1 | grep -q RUNNING; sleep 1; done"


def use_bios(reader):
    """It boots much faster under emulation than the default firmware."""
    reader.covey("profile", "set", "default", *(f"{key}={value}" for key, value in machines.BIOS.items()))


@test(900, cost="long", needs="machine")
@follows_guide
def guide_machines():
    machines.need_machines()
    reader = Reader(image=False)
    machines.import_image(reader.first)
    machines.allow_emulation(reader.hosts[1], reader.hosts[2])
    reader.covey("cluster", "set", "node2", "scheduler.instance=manual")  # The machine is to move there.
    use_bios(reader)
    reader.words |= {"images:debian/12": "machine", "limits.memory=2GiB": "limits.memory=256MiB",
                     "covey exec v1": f"{WAIT_FOR_BOOT}; covey exec v1"}
    assert "Linux v1" in reader.follow("machines.md")
    boot = machines.boot_id(reader.first, "v1")

    for member in reader.hosts:
        reader.covey("storage", "create", "fast", "dir", "--target", member.name)
    reader.covey("storage", "create", "fast", "dir")
    reader.follow("moves.md")
    moved = reader.instance("v1")
    assert (moved["location"], moved["devices"]["root"]["pool"]) == ("node2", "fast")
    reader.follow("snapshots.md")
    machines.wait_for_agent(reader.first, "v1")
    assert machines.boot_id(reader.first, "v1") == boot
    reader.covey("stop", "v1", "--force")


def machine_host():
    machines.need_machines()
    reader = Reader(1, image=False)
    machines.allow_emulation(reader.first)
    return reader


@test(600, cost="long", needs="machine")
@follows_guide
def guide_machine_devices():
    reader = machine_host()
    cd = boot_media.echo_cd("installer")
    for name in "iso", "src":
        (reader.home / "srv" / name).mkdir()
    for path in "debian.iso", "srv/iso/windows11.iso", "srv/iso/virtio-win.iso":
        shutil.copy(cd, reader.home / path)

    reader.covey("init", "appliance", "--empty", "--vm")
    reader.follow("windows.md")
    assert reader.instance("win")["devices"]["tpm"]["type"] == "tpm"
    reader.covey("delete", "win", "--force")

    use_bios(reader)
    reader.follow("machine-devices.md", until="Add a drive")
    machines.wait_for_console(reader.first, "v2", "installer")
    reader.follow("machine-devices.md")
    reader.covey("start", "v2")  # with all devices
    reader.covey("stop", "v2", "--force")


def write_proxmox_backups(home):
    with tarfile.open(busybox_image()) as image:
        files = [(one, image.extractfile(one).read() if one.isreg() else b"")
                 for one in image.getmembers() if one.name.lstrip("./").startswith("rootfs")]
    for one, _ in files:
        one.name, one.linkname = one.name.replace("rootfs", ".", 1), one.linkname.replace("rootfs/", "./")
    container = proxmox.vzdump("features: keyctl=1\nmp1: /tank/media,mp=/media\nnet0: name=eth0,bridge=vmbr0\n"
                               "swap: 0\nunprivileged: 1\n", *files)
    config = "cpu: host\nnet0: virtio=BC:24:11:00:00:09,bridge=vmbr0\nscsihw: virtio-scsi-single\n"
    disk = foreign.raw_disk("shop", foreign.BIOS_TABLE).read_bytes()
    machine = b"".join(proxmox.vma_parts({"qemu-server.conf": config}, {"drive-scsi0": disk}))
    for name, content in ("vzdump-lxc-101.tar.zst", container), ("vzdump-qemu-100.vma.zst", machine):
        subprocess.run(["zstd", "-q", "-o", home / name], input=content, check=True)


@test(600, cost="long", needs="machine")
@follows_guide
def guide_importing():
    reader = machine_host()
    disk = foreign.convert(foreign.raw_disk("uefi", foreign.UEFI_TABLE), "stream").read_bytes()
    text = foreign.descriptor(["disk.vmdk"], firmware="efi").replace("<VirtualHardwareSection>", (
        '<ProductSection><Property ovf:key="hostname"/></ProductSection><VirtualHardwareSection ovf:transport="iso">'))
    files = {"mail.ovf": text, "disk.vmdk": disk}
    write_proxmox_backups(reader.home)
    (reader.home / "mail.ova").write_bytes(foreign.archive(files))
    bios = foreign.convert(foreign.raw_disk("bios", foreign.BIOS_TABLE), "qcow2")
    for name in "vm-100-disk-0.qcow2", "debian-12-generic-amd64.qcow2":
        shutil.copy(bios, reader.home / name)
    shutil.copy(foreign.raw_disk("data"), reader.home / "vm-100-disk-1.raw")
    (reader.home / "user-data.yaml").write_text("#cloud-config\n")
    output = reader.follow("importing.md")
    reader.covey("stop", "--all", "--force")
    assert "mail boots with UEFI without Secure Boot, from a disk on sata" in output
    assert "wiki is an unprivileged container" in output and "eth0 is connected to coveynet0 instead of vmbr0" in output
    assert "shop boots with a BIOS, from a disk on virtio-scsi" in output
    assert "web boots with a BIOS, from a disk on virtio-scsi" in output


main()
