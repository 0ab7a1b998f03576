/* Rows of backups: files on members that hold an instance or a custom volume as it was. Inside of transactions; everything
 * loaded lives in the arena that was given. What makes them is in server/services/backups. */
#ifndef COVEY_SERVER_VOLUMES_BACKUP_ROWS_H
#define COVEY_SERVER_VOLUMES_BACKUP_ROWS_H

#include "server/services/transfer/copies.h"

struct backup {
    int64_t id, instance, volume, created_ns, expires_ns, size;
    uint64_t member;
    const char *file, *name, *operation;
    bool without_snapshots, optimized, scheduled;
};
struct backup_filter { /* 0 and NULL = all */
    int64_t id, instance, volume;
    const char *name, *operation; /* of the one that makes it; "" = those that are there */
};

int backups_known(struct sql *sql, bool *known, struct error *err); /* by all members */
/* In order of creation. Nothing before all members know them. */
int backups_load(struct sql *sql, const struct backup_filter *filter, struct arena *arena, struct backup **out,
                 size_t *count, struct error *err);
/* Their rows go; their files are for copies_remove() of the instance's uuid, or of the volume's id. */
int backups_drop(struct sql *sql, const struct backup_filter *filter, struct error *err);

#endif
