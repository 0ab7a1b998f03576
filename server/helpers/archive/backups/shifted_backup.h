/* Reads a backup or an image as a tar archive, including the ACLs of shifted files, which libarchive would drop
 * (pax_records.h). */
#ifndef COVEY_HELPERS_ARCHIVE_SHIFTED_BACKUP_H
#define COVEY_HELPERS_ARCHIVE_SHIFTED_BACKUP_H

#include "server/model/storage/pax_records.h"
#include <archive.h>
#include <archive_entry.h>

struct shifted_backup { /* starts as zeros */
    struct archive *bytes, *tar;
    struct pax_records records;
    const char *unrecorded; /* the rest of the current block of `bytes`, which `records` has not seen */
    size_t unrecorded_size;
};

/* Takes `bytes`, which is open in the raw format. Returns the tar archive, or NULL and a borrowed `reason`.
 * shifted_backup_close() frees both archives, after a failure too. */
struct archive *shifted_backup_open(struct shifted_backup *backup, struct archive *bytes, const char **reason);
/* Replaces archive_read_next_header(). */
int shifted_backup_next(struct shifted_backup *backup, struct archive_entry **entry);
void shifted_backup_close(struct shifted_backup *backup);

#endif
