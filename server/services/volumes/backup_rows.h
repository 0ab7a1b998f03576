/* The rows of backups: files on members that contain an instance or a custom volume. server/services/backups creates
 * them. These functions run inside transactions, and allocate in the given arena. */
#ifndef COVEY_SERVER_VOLUMES_BACKUP_ROWS_H
#define COVEY_SERVER_VOLUMES_BACKUP_ROWS_H

#include "server/model/storage/volume_contents.h"
#include "server/services/transfer/copies.h"

struct backup {
    int64_t id, instance, volume, created_ns, expires_ns, size;
    uint64_t member;
    const char *file, *name, *operation;
    const char *consistency; /* server/model/backups/consistency.h; set by a load */
    const char *omitted;     /* the words of server/model/storage/omissions.h; set by a load */
    enum contents contents;
    bool without_snapshots, optimized, scheduled;
};
struct backup_filter { /* 0 and NULL = all */
    int64_t id, instance, volume;
    const char *name, *operation; /* `operation` is creating it; "" = complete backups */
};

/* In order of creation. */
int backups_load(struct sql *sql, const struct backup_filter *filter, struct arena *arena, struct backup **out,
                 size_t *count, struct error *err);
/* Stores the consistency, the contents and the omissions, each once all members have its column. */
int backup_store_consistency(struct sql *sql, const struct backup *backup, struct error *err);
/* Deletes the rows, and marks the files for copies_remove() with the instance's UUID or the volume's ID. */
int backups_drop(struct sql *sql, const struct backup_filter *filter, struct error *err);
/* Has the sweep remove the files of the backups. The caller deletes their rows, or gives them other files. */
int backups_abandon_files(struct sql *sql, const struct backup_filter *filter, struct error *err);

#endif
