/* What the leader knows of the backups in the targets, for metrics and reports. Times are those of the backups that a
 * recovery would use, and never lie in the future. */
#ifndef COVEY_SERVER_BACKUPS_AGES_H
#define COVEY_SERVER_BACKUPS_AGES_H

#include "server/model/backups/bucket_rules.h"
#include "storage/sql.h"

struct backup_age { /* of an object with scheduled backups to a target */
    enum stored_kind kind;
    const char *target, *project, *pool, *name, *member; /* "" where they do not apply */
    int64_t newest_ns;                                   /* of its newest backup, or else of its creation */
};

/* On the leader: copies the result of the last check into the arena. Never blocks. */
size_t backup_ages(struct arena *arena, struct backup_age **out);
/* On the leader: when the newest backup of this row in any target was created, also before its restore; or 0. Never
 * blocks. */
int64_t backup_newest_stored_ns(enum stored_kind kind, int64_t id);
/* On the leader: whether a target has any backup of this row, even a damaged or future one. Never blocks. */
bool backup_is_stored(enum stored_kind kind, int64_t id);
/* Inside a transaction: why the last backup to the target has failed, or NULL if one has succeeded since. */
int backup_last_failure(struct sql *sql, enum stored_kind kind, int64_t id, const char *target, struct arena *arena,
                        const char **out, struct error *err);

#endif
