/* Recognizes the files of other hypervisors by their first bytes. Pure. */
#ifndef COVEY_SERVER_MODEL_DISK_SIGNATURE_H
#define COVEY_SERVER_MODEL_DISK_SIGNATURE_H

#include <stddef.h>
#include <stdint.h>

enum { DISK_SECTOR_BYTES = 512 };
#define LZOP_MAGIC "\x89LZO\0\r\n\x1a\n"
/* The formats of a covey.internal.v1.UploadedDisk that lies in a backup of Proxmox VE: of a machine, of a container. */
#define VMA_FORMAT "vma"
#define VZDUMP_FORMAT "vzdump"

enum disk_file_kind {
    DISK_FILE_IMAGE,      /* a disk that can be converted */
    DISK_FILE_TAR,        /* such as an OVA */
    DISK_FILE_COMPRESSED, /* one file of unknown content */
    DISK_FILE_REFUSED,    /* as a disk */
};

struct disk_signature {
    enum disk_file_kind kind;
    const char *what; /* completes "The file is " */
    size_t offset, length;
    const char *magic;
    const char *format; /* of an image, as qemu-img names it; or VMA_FORMAT */
    const char *advice; /* for a refused file */
};

/* `sector` is the beginning of the file, padded with zeros. NULL if it has no signature, as a raw disk. */
const struct disk_signature *disk_signature_find(const uint8_t sector[DISK_SECTOR_BYTES]);
/* Whether it ends like a boot sector or a partition table. */
bool disk_has_boot_signature(const uint8_t sector[DISK_SECTOR_BYTES]);

#endif
