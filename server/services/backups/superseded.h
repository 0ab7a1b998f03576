/* The superseded backups of a target (catalog_superseded.h): their marks in lists, their expiry, and their
 * cleanup. The functions block, and their results live in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_SUPERSEDED_H
#define COVEY_SERVER_BACKUPS_SUPERSEDED_H

#include "bucket.h"
#include "server/model/backups/catalog_superseded.h"

/* On any member: returns a mark for each backup of the catalog. All are SUPERSEDED_NO if the leader does not answer,
 * because a list must also work without a quorum. */
enum superseded *superseded_mark(const struct bucket *bucket, const struct backup_catalog *catalog,
                                 struct arena *arena);

struct superseded_survey {
    struct live_objects live;
    struct backup_catalog listed, adopted; /* before and after catalog_adopt() */
    const char *obstacle, *other_obstacle; /* why this cluster's verdicts are unknown, and those of others; or NULL */
};
/* On the leader: lists the whole target. Only the `count` objects in `heirs` are sure to adopt their earlier backups;
 * NULL means all objects. */
int superseded_survey(const struct bucket *bucket, const struct stored_name *heirs, size_t count, struct arena *arena,
                      struct superseded_survey *out, struct error *err);

void superseded_bind(void);

/* ---- cleanup.c ---- */
Api_BackupTargets_CleanStoredBackups clean_stored_backups;

#endif
