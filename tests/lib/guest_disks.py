"""Disks with a guest's file systems, built with the distribution's tools and without mounting them on the host."""
import contextlib
import ctypes.util
import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator

import harness
from disks import MIB
from harness import ROOT, Skip


def link_packaged_libstdcxx(layer: pathlib.Path) -> None:
    """libguestfs's machine gets only the files of packages. A compiler from elsewhere may have pointed the host's link
    to its own libstdc++, so this adds Debian's link to a layer over /usr/lib."""
    files = run("dpkg-query", "--listfiles", "libstdc++6")
    for directory, name in re.findall(r"^/usr/lib/(\S+)/(libstdc\+\+\.so\.6\.[\d.]+)$", files, re.MULTILINE):
        (layer / directory).mkdir()
        (layer / directory / "libstdc++.so.6").symlink_to(name)


@contextlib.contextmanager
def libguestfs() -> Iterator[None]:
    """libguestfs boots the host's kernel. A test host that has none in /boot gets that of tests/vm."""
    if not ctypes.util.find_library("guestfs") or not shutil.which("mkntfs"):
        raise Skip("libguestfs or ntfs-3g is missing; see deploy/deps")
    with contextlib.ExitStack() as mounts:
        layer = pathlib.Path(harness.CURRENT.dir, "layer")
        (layer / "modules").mkdir(parents=True)
        link_packaged_libstdcxx(layer)
        run("mount", "-t", "overlay", "-o", f"lowerdir={layer}:/usr/lib", "modules", "/usr/lib")
        mounts.callback(run, "umount", "--lazy", "/usr/lib")
        if not list(pathlib.Path("/boot").glob("vmlinuz-*")):
            cache = run("env", "COVEY_VM_UML=", os.path.join(ROOT, "tests", "vm", "run"), "--prepare").strip()
            run("mount", "--bind", f"{cache}/root/usr/lib/modules", "/usr/lib/modules")
            run("mount", "--bind", f"{cache}/root/boot", "/boot")
            mounts.callback(run, "umount", "--lazy", "/boot")
        yield


def run(*command: object, text: str = "") -> str:
    return subprocess.run(list(map(str, command)), input=text, text=True, check=True, stdout=subprocess.PIPE).stdout


def new_image(name: str, size_mib: int) -> pathlib.Path:
    path = pathlib.Path(harness.CURRENT.dir, name)
    path.touch()
    os.truncate(path, size_mib * MIB)
    return path


def ext4(tree: pathlib.Path, size_mib: int) -> pathlib.Path:
    image = new_image(f"{tree.name}.ext4", size_mib)
    run("mkfs.ext4", "-q", "-d", tree, image)
    return image


def xfs(name: str, file: pathlib.Path) -> pathlib.Path:
    """Has the file under its name, with the owner 33:34."""
    image, prototype = new_image(f"{name}.xfs", 300), pathlib.Path(harness.CURRENT.dir, f"{name}.prototype")
    prototype.write_text(f"none\n0 0\nd--755 0 0\n{file.name} ---640 33 34 {file}\n$\n", encoding="utf-8")
    run("mkfs.xfs", "-q", "-p", prototype, image)
    return image


def ntfs(name: str, file: pathlib.Path) -> pathlib.Path:
    image = new_image(f"{name}.ntfs", 16)
    subprocess.run(["mkntfs", "--quick", "--force", image], check=True, capture_output=True)
    run("ntfscp", image, file, file.name)
    return image


def place(image: pathlib.Path, disk: pathlib.Path, offset_mib: int) -> None:
    run("dd", f"if={image}", f"of={disk}", "bs=1M", f"seek={offset_mib}", "conv=notrunc,sparse", "status=none")


def volume_group(name: str, volume: str, content: pathlib.Path) -> pathlib.Path:
    """A physical volume with one logical volume, which is never activated and so needs no device-mapper."""
    size_mib = content.stat().st_size // MIB
    image = new_image(f"{name}.lvm", size_mib + 8)
    device = run("losetup", "--find", "--show", image).strip()
    options = ("--devices", device, "--driverloaded=n", "--quiet", "--config", "backup{backup=0 archive=0}")
    try:
        run("vgcreate", *options, name, device)
        run("lvcreate", *options, "--activate=n", "--zero=n", "--wipesignatures=n", f"--size={size_mib}M", "--name",
            volume, name)
        start = run("pvs", *options, "--noheadings", "--units=m", "--options=pe_start", device)
    finally:
        run("losetup", "--detach", device)
    place(content, image, int(re.findall(r"\d+", start)[0]))
    return image


def partition(disk: pathlib.Path, *images: pathlib.Path) -> None:
    """Writes a GPT with one partition for each image."""
    sizes = [image.stat().st_size // MIB for image in images]
    starts = [1 + sum(sizes[:number]) for number in range(len(sizes))]
    run("sfdisk", "--quiet", disk,
        text="label: gpt\n" + "".join(f"start={start}MiB,size={size}MiB\n" for start, size in zip(starts, sizes)))
    for image, start in zip(images, starts):
        place(image, disk, start)
