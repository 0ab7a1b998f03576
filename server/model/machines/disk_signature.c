/* See disk_signature.h. */
#include "disk_signature.h"

#include <stdcountof.h>
#include <string.h>

#define MAGIC(offset, text) offset, sizeof(text) - 1, text
#define CONVERT "convert it first with \"qemu-img convert -O qcow2\""
#define MERGE "delete the machine's snapshots first, or export it as an OVA"

static const struct disk_signature signatures[] = {
    {DISK_FILE_IMAGE, "a qcow2 disk", MAGIC(0, "QFI\xfb"), .format = "qcow2"},
    {DISK_FILE_IMAGE, "a VMDK disk", MAGIC(0, "KDMV"), .format = "vmdk"},
    {DISK_FILE_IMAGE, "a VHDX disk", MAGIC(0, "vhdxfile"), .format = "vhdx"},
    {DISK_FILE_IMAGE, "a VDI disk", MAGIC(64, "\x7f\x10\xda\xbe"), .format = "vdi"},
    {DISK_FILE_TAR, "an OVA or another tar archive", MAGIC(257, "ustar")},
    {DISK_FILE_COMPRESSED, "compressed with gzip", MAGIC(0, "\x1f\x8b\x08")},
    {DISK_FILE_COMPRESSED, "compressed with bzip2", MAGIC(4, "1AY&SY")},
    {DISK_FILE_COMPRESSED, "compressed with xz", MAGIC(0, "\3757zXZ\0")},
    {DISK_FILE_COMPRESSED, "compressed with zstd", MAGIC(0, "\x28\xb5\x2f\xfd")},
    {DISK_FILE_COMPRESSED, "compressed with pzstd", MAGIC(0, "\x50\x2a\x4d\x18\4\0\0\0")},
    {DISK_FILE_COMPRESSED, "compressed with lz4", MAGIC(0, "\x04\x22\x4d\x18")},
    {DISK_FILE_COMPRESSED, "compressed with lzop", MAGIC(0, LZOP_MAGIC)},
    {DISK_FILE_REFUSED, "a VMDK descriptor, which refers to other files", MAGIC(0, "# Disk DescriptorFile"),
     .advice = "import the file whose name ends with -flat.vmdk, or " CONVERT},
    {DISK_FILE_REFUSED, "a VMDK snapshot, which refers to another disk", MAGIC(0, "COWD"), .advice = MERGE},
    {DISK_FILE_REFUSED, "a VMDK snapshot, which refers to another disk", MAGIC(0, "\xbe\xba\xfe\xca\0\0\0\0"),
     .advice = MERGE},
    {DISK_FILE_REFUSED, "a dynamic VHD disk", MAGIC(0, "conectix"), .advice = CONVERT},
    {DISK_FILE_REFUSED, "a QED disk", MAGIC(0, "QED\0"), .advice = CONVERT},
    {DISK_FILE_REFUSED, "a backup of Proxmox VE", MAGIC(0, "VMA\0"), .format = VMA_FORMAT,
     .advice = "\"covey import\" creates a machine from it"},
    {DISK_FILE_REFUSED, "a ZIP archive", MAGIC(0, "PK\3\4"), .advice = "unpack it first"},
    {DISK_FILE_REFUSED, "a 7z archive", MAGIC(0, "7z\xbc\xaf\x27\x1c"), .advice = "unpack it first"},
    {DISK_FILE_REFUSED, "an XML document", MAGIC(0, "<?xml"),
     .advice = "pack an OVF descriptor and its disks into an OVA with \"tar -cf NAME.ova *.ovf *.vmdk\""},
};

const struct disk_signature *disk_signature_find(const uint8_t sector[DISK_SECTOR_BYTES])
{
    for (size_t i = 0; i < countof(signatures); i++) {
        if (memcmp(sector + signatures[i].offset, signatures[i].magic, signatures[i].length) == 0) {
            return &signatures[i];
        }
    }
    return NULL;
}

bool disk_has_boot_signature(const uint8_t sector[DISK_SECTOR_BYTES])
{
    return memcmp(sector + DISK_SECTOR_BYTES - 2, "\x55\xaa", 2) == 0;
}
