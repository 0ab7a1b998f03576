/* The superseded backups of a target (catalog_superseded.h): their marks in lists, their expiry, and their
 * cleanup. The functions block, and their results live in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_SUPERSEDED_H
#define COVEY_SERVER_BACKUPS_SUPERSEDED_H

#include "bucket.h"
#include "server/model/backups/catalog_superseded.h"

/* Sets `superseded`, `owner` and `owner_project` from the same backup in an adopted catalog. */
void superseded_show(Covey__V1__StoredBackup *shown, const struct live_objects *live, const struct stored *adopted,
                     struct arena *arena);
/* On any member: does that for `shown`, which has the backups of the catalog in their order. Does nothing if the leader
 * does not answer, because a list must also work without a quorum. Returns false if the time has not sufficed to find
 * all owners; the next call then continues. */
bool superseded_mark(const struct bucket *bucket, const struct backup_catalog *catalog, Covey__V1__StoredBackup **shown,
                     struct arena *arena);

struct superseded_survey {
    struct live_objects live;
    struct backup_catalog listed, adopted; /* before and after catalog_adopt() */
    const char *obstacle, *other_obstacle; /* why this cluster's verdicts are unknown, and those of others; or NULL */
    bool is_partial;                       /* a brief survey has run out of time; the next one continues */
};
/* On the leader: lists the whole target. Only the `count` objects in `heirs` are sure to adopt their earlier backups;
 * NULL means all objects. */
int superseded_survey(const struct bucket *bucket, const struct stored_name *heirs, size_t count, struct arena *arena,
                      struct superseded_survey *out, struct error *err);
/* The same for all objects, but spends only a few seconds on finding out which ones were restored. */
int superseded_survey_briefly(const struct bucket *bucket, struct arena *arena, struct superseded_survey *out,
                              struct error *err);

void superseded_bind(void);

/* ---- cleanup.c ---- */
Api_BackupTargets_CleanStoredBackups clean_stored_backups;

#endif
