"""Files of other hypervisors: disks in their formats, OVF descriptors and OVA files, in the test's directory."""
import hashlib
import io
import os
import pathlib
import subprocess
import tarfile

import disks
import harness

# The arguments of `qemu-img convert`.
FORMATS = {"raw": "-O raw", "qcow2": "-O qcow2", "compressed": "-O qcow2 -c", "old": "-O qcow2 -o compat=0.10",
           "subclusters": "-O qcow2 -o extended_l2=on", "vmdk": "-O vmdk",
           "stream": "-O vmdk -o subformat=streamOptimized", "vhdx": "-O vhdx -o block_size=1M", "vdi": "-O vdi"}
# Scripts for sfdisk.
UEFI_TABLE = "label: gpt\nsize=2MiB, type=uefi\nsize=8MiB, type=linux\n"
BIOS_TABLE = "label: dos\nsize=10MiB, type=83, bootable\n"
HYBRID_TABLE = "label: gpt\nsize=1MiB, type=21686148-6449-6E6F-744E-656564454649\nsize=2MiB, type=uefi\n"
FREEBSD_TABLE = "label: gpt\nsize=1MiB, type=83BD6B9D-7F41-11DC-BE0B-001560B84F0F\n"
WINDOWS_TABLE = UEFI_TABLE + "size=1MiB, type=E3C9E316-0B5C-4DB8-817D-F92DF00215AE\n"
DISK_BYTES = 16 * disks.MIB


def path_of(name):
    return pathlib.Path(harness.CURRENT.dir, name)


def raw_disk(name, table=None):
    """A disk with random data. It has boot code unless its table is only for UEFI."""
    path = path_of(name)
    path.touch()
    os.truncate(path, DISK_BYTES)
    disks.scribble(path)
    if table:
        subprocess.run(["sfdisk", "--quiet", path], input=table, text=True, check=True)
    if table in (BIOS_TABLE, HYBRID_TABLE, FREEBSD_TABLE):
        with open(path, "r+b") as disk:
            disk.write(b"\xeb\xfe")
    return path


def convert(raw, kind):
    """`kind` is a key of FORMATS."""
    path = path_of(f"{pathlib.Path(raw).name}.{kind}")
    subprocess.run(["qemu-img", "convert", "-f", "raw", *FORMATS[kind].split(), raw, path], check=True)
    return path


def item(kind, number, **fields):
    fields = {"InstanceID": number, "ResourceType": kind} | fields
    return f"<Item>{''.join(f'<rasd:{key}>{value}</rasd:{key}>' for key, value in fields.items())}</Item>\n"


def descriptor(files, nics=(), firmware="", memory_mib=384, cpus=2, file_attributes="", more=""):
    """As VMware writes it. A number among the files is a blank disk of so many MiB. `more` is further hardware."""
    references = "".join(f'<File ovf:id="file{i}" ovf:href="{name}" {file_attributes}/>\n'
                         for i, name in enumerate(files) if isinstance(name, str))
    section = "".join(f'<Disk ovf:diskId="disk{i}" ovf:capacityAllocationUnits="byte * 2^20" '
                      + (f'ovf:capacity="16" ovf:fileRef="file{i}"' if isinstance(name, str)
                         else f'ovf:capacity="{name}"') + "/>\n" for i, name in enumerate(files))
    hardware = [item(3, 1, VirtualQuantity=cpus), item(4, 2, AllocationUnits="byte * 2^20", VirtualQuantity=memory_mib),
                item(6, 3, ResourceSubType="lsilogic"), item(15, 4, Parent=3),
                *(item(17, 10 + i, HostResource=f"ovf:/disk/disk{i}", Parent=3) for i in range(len(files))),
                *(item(10, 200 + i, Address=address, Connection=f"net{i}", ResourceSubType="VmxNet3")
                  for i, address in enumerate(nics))]
    if firmware:
        hardware.append(f'<vmw:Config vmw:key="firmware" vmw:value="{firmware}"/>')
    return f"""<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
 xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData"
 xmlns:vmw="http://www.vmware.com/schema/ovf">
<References>{references}</References>
<DiskSection><Info>Disks of the café</Info>{section}</DiskSection>
<VirtualSystem ovf:id="vm"><Name>appliance</Name><OperatingSystemSection ovf:id="96" vmw:osType="debian12_64Guest"/>
<VirtualHardwareSection>{''.join(hardware)}{more}</VirtualHardwareSection>
</VirtualSystem></Envelope>
"""


def _bytes(content):
    return content.encode() if isinstance(content, str) else content


def with_manifest(files, algorithm="SHA256"):
    lines = (f"{algorithm}({name})= {hashlib.new(algorithm, _bytes(content)).hexdigest()}\r\n"
             for name, content in files.items())
    return files | {"appliance.mf": "".join(lines)}


def archive(files):
    """`files` maps names to texts or bytes, or to a path as the target of a link."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            if isinstance(content, pathlib.PurePath):
                info.type, info.linkname, content = tarfile.SYMTYPE, str(content), b""
            info.size = len(_bytes(content))
            tar.addfile(info, io.BytesIO(_bytes(content)))
    return out.getvalue()


def ova(name, files):
    path = path_of(f"{name}.ova")
    path.write_bytes(archive(files))
    return path
