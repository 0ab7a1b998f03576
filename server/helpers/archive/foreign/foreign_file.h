/* Describes an uploaded disk, OVA or backup of Proxmox VE. Untrusted input: call this in a confined child. Blocks on
 * the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_FOREIGN_FILE_H
#define COVEY_HELPERS_ARCHIVE_FOREIGN_FILE_H

#include "file_range.h"
#include <jansson.h>

struct foreign_file {
    struct file_range range; /* all of it; the descriptor must be writable (file_range.h) */
    bool is_disk;            /* says the user, so a file without a signature or a partition table is a raw disk */
    bool only_disk;          /* a file with a whole instance is not accepted */
};

/* A helper_query, whose `ud` is the file. Sets "machine", a covey.internal.v1.ForeignMachine without what only the
 * disks' contents show, unless the file is none of those. Sets "firmware" if an OVA states it. */
int foreign_file__describe(void *ud, json_t *out, struct error *err);

#endif
