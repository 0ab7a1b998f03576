/* How old the newest backups in the buckets are, for the metrics. */
#ifndef COVEY_SERVER_BACKUPS_AGES_H
#define COVEY_SERVER_BACKUPS_AGES_H

#include "server/model/bucket_rules.h"

struct backup_age { /* of an object with scheduled backups to a target */
    enum stored_kind kind;
    const char *target, *project, *pool, *name, *member; /* "" where they do not apply */
    int64_t newest_ns;                                   /* of its newest backup, or else of its creation */
};

/* On the leader: copies the result of the last check into the arena. Never blocks. */
size_t backup_ages(struct arena *arena, struct backup_age **out);
/* On the leader: when the newest backup of this row in any target was created, or 0. Never blocks. */
int64_t backup_newest_stored_ns(enum stored_kind kind, int64_t id);

#endif
