/* The MBR or GPT of a raw disk with sectors of 512 bytes. Untrusted input: call these in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_PARTITIONS_H
#define COVEY_HELPERS_ARCHIVE_PARTITIONS_H

#include "file_range.h"

enum { PARTITIONS_HEAD_BYTES = 1 << 20 }; /* partitions__read() needs only so much of the disk */

struct partition {
    uint32_t number; /* from 1; 0 if there is none */
    uint64_t first_sector, sectors;
    uint8_t id[16]; /* its GUID, or the signature of the MBR */
};

struct partition_table {
    bool gpt;
    bool bios; /* a boot loader for a BIOS is installed */
    bool windows;
    struct partition esp; /* the first EFI system partition */
    uint64_t end_sector;  /* follows the last partition */
};

/* *out is all zeros for a disk without a valid table. */
void partitions__read(const struct file_range *disk, struct partition_table *out);
/* Moves the backup GPT of an enlarged disk to its end. Leaves any other disk as it is. The file must be writable. */
int partitions__move_backup(const struct file_range *disk, struct error *err);

#endif
