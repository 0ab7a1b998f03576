/* Checks a disk before qemu-img converts it. qemu-img would follow references to other files, and reads the missing
 * part of a truncated file as zeros. Untrusted input: call this in a confined child. */
#ifndef COVEY_HELPERS_ARCHIVE_DISK_FORMATS_H
#define COVEY_HELPERS_ARCHIVE_DISK_FORMATS_H

#include "file_range.h"

struct disk_file {
    const char *format; /* as qemu-img names it */
    struct file_range range;
    int64_t bytes; /* the size that the guest sees, in whole sectors */
};

/* Sets `format` and `bytes` from `range`. A file without a signature is raw. `name` begins the text of an error. */
int disk_formats__check(struct disk_file *disk, const char *name, struct error *err);

#endif
