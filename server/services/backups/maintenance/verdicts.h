/* The verdicts of the backups in a target. The target stores them, so a new leader or a new cluster knows them too. The
 * functions block, and their results live in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_VERDICTS_H
#define COVEY_SERVER_BACKUPS_VERDICTS_H

#include "server/model/backups/verdict.h"
#include "server/services/backups/bucket.h"

/* Returns one verdict for each backup, in the same order. This takes one request for each restic repository, and one
 * for each cluster's other objects. If such a request fails, its backups are not checked, with that reason.
 * *obstacle is a sentence if findings may be missing for that reason or through damage, and otherwise NULL. */
const struct verdict *verdicts_read(const struct bucket *bucket, const struct stored *backups, size_t count,
                                    struct arena *arena, const char **obstacle);
/* After a backup's object was written again: makes the backup one that has not been verified yet. */
int verdict_forget(const struct bucket *bucket, const struct stored *backup, struct arena *arena, struct error *err);

#endif
