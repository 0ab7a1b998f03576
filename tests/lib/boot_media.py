"""CDs that virtual machines boot from in scenarios."""
import os
import subprocess
import tempfile

import harness
import machines

SECTOR = 512
# The partitions of the small image, in MiB.
BOOT_START, BOOT_SIZE = 1, 40
INSTALLER = """#!/bin/busybox sh
b=/bin/busybox
$b mount -t devtmpfs none /dev
for module in $($b cat /lib/modules/order); do $b insmod /lib/modules/*/$module; done
for module in cdrom sr_mod isofs; do $b insmod /more/$module.ko; done
until [ -b /dev/sda ] && $b mount -t iso9660 -o ro /dev/sr0 /root; do $b usleep 20000; done
$b dd if=/root/disk.raw of=/dev/sda bs=1M conv=fsync && echo "the installation is complete"
$b poweroff -f
"""


def _run(*command, **options):
    return subprocess.run(command, check=True, capture_output=True, **options).stdout


def _directory():
    return tempfile.mkdtemp(prefix="cd-", dir=harness.CURRENT.dir)


def _make_iso(directory, *options):
    _run("xorriso", "-as", "mkisofs", "-R", "-o", f"{directory}.iso", *options, directory)
    return f"{directory}.iso"


def init_empty(member, name, *arguments):
    """Creates a small machine with BIOS and an empty disk."""
    config = machines.BIOS | {"limits.memory": "128MiB"}
    member.covey("init", name, "--empty", "--vm", *(f"--config={key}={value}" for key, value in config.items()),
                 *arguments, stdin="")


def data_cd(files):
    """Returns the path of a CD with these names and texts."""
    directory = _directory()
    for name, text in files.items():
        with open(os.path.join(directory, name), "w", encoding="utf-8") as file:
            file.write(text)
    return _make_iso(directory)


def echo_program(greeting):
    """A BIOS boot sector that needs no operating system, and so starts within a second. It fills the screen with green,
    writes `greeting` to the serial console, and then every key that is pressed."""
    code = bytes.fromhex("b80300 cd10"  # text mode
                         "b82009 bb2000 b9d007 cd10"  # 2000 spaces on green
                         "baf803")  # dx = the serial port
    for character in greeting.encode():
        code += bytes([0xb0, character, 0xee])  # out dx, character
    code += bytes.fromhex("30e4 cd16 ee ebf9")  # wait for a key, write it, repeat
    return code.ljust(SECTOR - 2, b"\0") + b"\x55\xaa"


def echo_cd(greeting):
    """Returns the path of a CD that runs echo_program."""
    directory = _directory()
    with open(os.path.join(directory, "boot"), "wb") as file:
        file.write(echo_program(greeting).ljust(4 * SECTOR, b"\0"))
    return _make_iso(directory, "-b", "boot", "-no-emul-boot")


def _installer_initrd(work):
    root = f"{machines.image_file('disk.raw')}?offset={(BOOT_START + BOOT_SIZE) << 20}"
    os.makedirs(f"{work}/tree/more")
    _run("debugfs", "-R", f"rdump /lib/modules {work}", root)
    _run("sh", "-c", "cd modules/*/ && cp cdrom.ko sr_mod.ko isofs.ko ../../tree/more", cwd=work)
    with open(os.open(f"{work}/tree/init", os.O_WRONLY | os.O_CREAT, 0o755), "w", encoding="utf-8") as file:
        file.write(INSTALLER)
    with open(machines.image_file("initrd"), "rb") as original, open(f"{work}/initrd", "wb") as file:
        data = original.read()
        file.write(data + bytes(-len(data) % 4))
        file.write(_run("sh", "-c", "find . | busybox cpio -o -H newc", cwd=f"{work}/tree"))
    return f"{work}/initrd"


def installer_cd():
    """Returns the path of a CD that boots with Secure Boot, writes the small image to the disk, and powers off."""
    directory, disk = _directory(), machines.image_file("disk.raw")
    _run("dd", f"if={disk}", f"of={directory}/efi.img", "bs=1M", f"skip={BOOT_START}", f"count={BOOT_SIZE}")
    _run("cp", disk, machines.image_file("vmlinuz"), _installer_initrd(_directory()), directory)
    # GRUB takes the CD's own file system for its root, and looks for its configuration there.
    os.makedirs(f"{directory}/EFI/debian")
    _run("mcopy", "-i", f"{directory}/efi.img", "::EFI/debian/grub.cfg", f"{directory}/EFI/debian/")
    return _make_iso(directory, "-e", "efi.img", "-no-emul-boot")
