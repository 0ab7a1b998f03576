/* Finds the ACLs that LXD and Incus write into backups and images of shifted root disks. They have the container's IDs
 * and the kernel's format, but stand in pax records that are meant for text. libarchive hides records that it cannot
 * parse, so its reader passes the stream through here. Pure. Positions are offsets in the uncompressed archive. */
#ifndef COVEY_SERVER_MODEL_PAX_RECORDS_H
#define COVEY_SERVER_MODEL_PAX_RECORDS_H

#include "proto/core/core.h"

struct pax_records { /* starts as zeros; the owner frees `kept` */
    struct buf kept;
    int64_t kept_position;   /* of the first kept byte */
    int64_t header_position; /* of the entry whose header is being read; -1 while an entry's data is read */
};

/* Adds the stream's next bytes. */
void pax_records_add(struct pax_records *records, const void *block, size_t size);
/* Passes over the stream's next bytes, which belong to no header. */
void pax_records_skip(struct pax_records *records, size_t size);
/* Returns the access ACL or the default ACL in the header that ends at `end`, or NULL. It is valid until more bytes are
 * added. */
const char *pax_records_find_acl(const struct pax_records *records, int64_t end, bool is_default, size_t *size);

#endif
