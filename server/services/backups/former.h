/* A cluster that version 0.2 enabled has its earlier backups under another ID (server/cluster/backup_identity.h). These
 * functions make them count as its own, unless the target shows that a clone of the first member still uses that ID.
 * They block, and results live in the arena. */
#ifndef COVEY_SERVER_BACKUPS_FORMER_H
#define COVEY_SERVER_BACKUPS_FORMER_H

#include "bucket.h"

/* Replaces the former ID by the present one in the names. The keys stay as they are. */
int former_adopt(const struct bucket *bucket, struct stored *list, size_t count, struct arena *arena,
                 struct error *err);
/* bucket_list() for a prefix that begins with this cluster's ID and a slash. The former ID's backups come first. */
int former_list_all(const struct bucket *bucket, const char *prefix, struct arena *arena, struct stored **out,
                    size_t *count, struct error *err);

#endif
