"""The disks and state of stopped machines, and the disks of custom volumes, read and written as files of the host."""
import errno
import hashlib
import os
import pathlib

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
BLOCK = 4 * KIB
TPM = "tpm.chip/tpm2-00.permall"


def root_of(member, name, snapshot=None):
    """The directory with a machine's disk and state. `member` must hold its volume."""
    pool = member.rest.get(f"/1.0/instances/{name}")["expanded_devices"]["root"]["pool"]
    place = f"snapshots/{name}/{snapshot}" if snapshot else f"storage-pools/{pool}/containers/{name}"
    return pathlib.Path(member.dir, place, "rootfs")


def volume_disk(member, name, pool="default"):
    return pathlib.Path(member.dir, "storage-pools", pool, "custom", f"default_{name}", "root.img")


def _extents(descriptor):
    end = 0
    while True:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        end = os.lseek(descriptor, start, os.SEEK_HOLE)
        yield start, end


def digest(path):
    """Covers each block that is not zero, and its offset, so it does not depend on the size or on the holes."""
    result = hashlib.sha256()
    with open(path, "rb") as disk:
        for start, end in _extents(disk.fileno()):
            for offset in range(start - start % BLOCK, end, BLOCK):
                block = os.pread(disk.fileno(), BLOCK, offset)
                if block.strip(b"\0"):
                    result.update(offset.to_bytes(8, "big") + block.ljust(BLOCK, b"\0"))
    return result.hexdigest()


def used_bytes(path):
    """The bytes that are not holes."""
    with open(path, "rb") as disk:
        return sum(end - start for start, end in _extents(disk.fileno()))


def scribble(path):
    """Writes random data near the start, across a block's border in the middle, and at the end. Returns the digest."""
    with open(path, "r+b") as disk:
        size = disk.seek(0, os.SEEK_END)
        for offset, length in ((8 * BLOCK, 100), (size // 2 - 50, 70 * KIB), (size - 9, 9)):
            os.pwrite(disk.fileno(), os.urandom(length), offset)
    return digest(path)


def state_of(root):
    """What a copy of a machine must keep."""
    return {"size": (root / "root.img").stat().st_size, "disk": digest(root / "root.img"),
            "firmware": (root / "qemu.nvram").read_bytes(), "tpm": (root / TPM).read_bytes()}


def change(root):
    """Does to the files what a run of the machine would do, and returns the new state."""
    scribble(root / "root.img")
    (root / TPM).parent.mkdir(mode=0o700, exist_ok=True)
    for name in ("qemu.nvram", TPM):
        (root / name).write_bytes(os.urandom(64))
    for path in (root / "qemu.nvram", root / TPM, (root / TPM).parent):
        os.chown(path, root.stat().st_uid, root.stat().st_gid)
    return state_of(root)


def check_root(root, expected, used_max=4 * MIB):
    """The machine has this state, and its disk is still sparse."""
    assert state_of(root) == expected, (root, state_of(root), expected)
    assert used_bytes(root / "root.img") <= used_max, (root, used_bytes(root / "root.img"))
