"""Writes the seeds of the target foreign_file: disk_seeds.py DIRECTORY."""
import gzip
import pathlib
import struct
import sys
import uuid
import zlib

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
import foreign  # noqa: E402

SECTOR = 512


def place(size, parts):
    """`parts` maps offsets to bytes."""
    data = bytearray(size)
    for at, part in parts.items():
        data[at:at + len(part)] = part
    return bytes(data)


def guid(text):
    return uuid.UUID(text).bytes_le


def fat():
    def entry(name, flags, cluster):
        return place(32, {0: name.encode(), 11: bytes([flags]), 26: bytes([cluster])})
    return place(6 * SECTOR, {11: struct.pack("<HBHBHHBH", SECTOR, 1, 1, 1, 16, 6, 0xf8, 1), SECTOR: b"\xff" * 9,
                              2 * SECTOR: entry("EFI        ", 16, 2), 3 * SECTOR: entry("DEBIAN     ", 16, 3),
                              4 * SECTOR: entry("GRUBX64 EFI", 0, 4)})


def partitioned(kind):
    entries = place(SECTOR, {0: guid("c12a7328-f81f-11d2-ba4b-00a0c93ec93b"), 32: struct.pack("<QQ", 3, 8)})
    header = struct.pack("<8sIIIIQQQQ16sQIII", b"EFI PART", 1 << 16, 92, 0, 0, 1, 10, 3, 8, b"", 2, 4, 128,
                         zlib.crc32(entries))
    return place(11 * SECTOR, {0: b"GRUB", 446: struct.pack("<B3xB3xII", 0, kind, 3, 6), 510: b"\x55\xaa",
                               SECTOR: header, SECTOR + 16: struct.pack("<I", zlib.crc32(header)),
                               2 * SECTOR: entries, 3 * SECTOR: fat()})


def vhdx():
    regions, metadata, blocks = 192 << 10, 4096, 128 << 10
    items = (("caa16737-fa36-4d43-b3b6-33f0aa44e76b", 1 << 20), ("2fa54224-cd1b-4876-b211-5dbed83bf4b8", 4096),
             ("8141bf1d-a96f-4709-ba47-f233a8faab5f", SECTOR))
    parts = {0: b"vhdxfile", blocks: b"\6",
             regions + 16: guid("2dc27766-f623-4200-9d64-115e9bfd4a08") + struct.pack("<QI", blocks, 8),
             regions + 48: guid("8b7ca206-4790-4b9a-b8fe-575f050f886e") + struct.pack("<QI", metadata, 1 << 16)}
    for i, (name, value) in enumerate(items, 1):
        parts[metadata + 32 * i] = guid(name) + struct.pack("<I4xQ", 32 * i + 24, value)
    return place(256 << 10, parts)


def seeds():
    qcow2 = place(4 * SECTOR, {0: b"QFI\xfb" + struct.pack(">IQIIQIIQ", 3, 0, 0, 9, 4096, 0, 1, SECTOR),
                               SECTOR: struct.pack(">Q", 2 * SECTOR),
                               2 * SECTOR: struct.pack(">QQ", 3 * SECTOR, 1 << 62 | 3 * SECTOR)})
    vmdk = place(5 * SECTOR, {0: b"KDMV" + struct.pack("<IIQQQQIQQ", 3, 1 << 16, 8, 1, 1, 1, 8, 0, 2),
                              SECTOR: b"createType", 2 * SECTOR: b"\3", 3 * SECTOR: b"\4", 4 * SECTOR + 8: b"\x10"})
    vdi = place(2 * SECTOR, {64: b"\x7f\x10\xda\xbe", 0x4c: b"\1", 0x158: struct.pack("<I", SECTOR),
                             0x170: struct.pack("<QI8xI", 4096, SECTOR, 1)})
    text = foreign.descriptor(["a", "b", 8], nics=["00:50:56:00:00:01"], firmware="efi",
                              file_attributes='ovf:chunkSize="999"')
    text = text.replace("<VirtualHardwareSection>", """<ProductSection ovf:class="a" ovf:instance="1">
<Property ovf:key="b" ovf:value="c"><Value ovf:configuration="d" ovf:value="e"/></Property></ProductSection>
<VirtualHardwareSection ovf:transport="iso">""")
    ova = foreign.archive({"a.ovf": text, "a": gzip.compress(vmdk, mtime=0), "b.000000000": qcow2[:999],
                           "b.000000001": qcow2[999:]})
    listed = foreign.archive(foreign.with_manifest({"a.ovf": text, "a": vdi, "b": qcow2}))
    return {"qcow2": qcow2, "vmdk": vmdk, "vdi": vdi, "vhdx": vhdx(), "gpt": partitioned(0xee),
            "mbr": partitioned(0xef), "ovf": text.encode(), "utf16": text.encode("utf-16"), "ova": ova,
            "manifest": listed, "packed": gzip.compress(listed, mtime=0)}


def main():
    directory = pathlib.Path(sys.argv[1])
    directory.mkdir(parents=True)
    for name, data in seeds().items():
        (directory / name).write_bytes(data)


main()
