/* What the files of the catalog share. See backup_catalog.h. */
#ifndef COVEY_SERVER_MODEL_CATALOG_PRIVATE_H
#define COVEY_SERVER_MODEL_CATALOG_PRIVATE_H

#include "backup_catalog.h"

/* From the last backup to the first. */
void catalog__sort(struct stored **backups, size_t count);

/* Returns the backup or, for an instance, a backup in its set that a verification has failed to read; or NULL. */
const struct stored *catalog__unread_part(const struct stored *backup);
/* Appends a note if a verification has failed to read this very backup. */
void catalog__explain_unread(const struct backup_catalog *catalog, const struct stored *part,
                             struct catalog_notes *notes, struct arena *arena);
/* Whether its last rehearsal has passed. */
bool catalog__has_passed(const struct stored *backup);
/* Whether its set is whole and readable, and a verification has found the backup good. */
bool catalog__is_verified(const struct stored *backup);

/* The backups that are the reason for a hold on an earlier one. Deleting them would end that hold. */
struct hold_causes {
    const struct stored *unread; /* the last unreadable one, unless a later one has passed a verification; or NULL */
    const struct stored *empty;  /* the last measured one, if it is empty and the contents are to be kept; or NULL */
    /* Empty ones that backups with contents have followed, or NULL. A few new files must not displace the lost data.
     * Only the first loss and the latest one count, so a volume that is often empty does not fill the target. */
    const struct stored *first_loss, *last_loss;
    const struct stored *refilled; /* with such a loss: the last one with contents, which shows that it is over */
};
struct hold_causes catalog__hold_causes(struct stored *const *history, size_t count);

#endif
