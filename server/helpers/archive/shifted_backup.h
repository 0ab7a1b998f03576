/* Reads a backup of shifted files as a tar archive, including the ACLs that libarchive would drop (pax_records.h). */
#ifndef COVEY_HELPERS_ARCHIVE_SHIFTED_BACKUP_H
#define COVEY_HELPERS_ARCHIVE_SHIFTED_BACKUP_H

#include "server/model/pax_records.h"
#include <archive.h>
#include <archive_entry.h>

struct shifted_backup { /* starts as zeros */
    struct archive *bytes, *tar;
    struct pax_records records;
};

/* Takes `bytes`, which is open in the raw format. Returns the tar archive, or NULL. shifted_backup_close() frees both,
 * after a failure too. */
struct archive *shifted_backup_open(struct shifted_backup *backup, struct archive *bytes, struct error *err);
/* Replaces archive_read_next_header(). */
int shifted_backup_next(struct shifted_backup *backup, struct archive_entry **entry);
void shifted_backup_close(struct shifted_backup *backup);

#endif
