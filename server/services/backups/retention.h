/* Deletes the scheduled backups that the catalog does not keep, in a target and on a member. */
#ifndef COVEY_SERVER_BACKUPS_RETENTION_H
#define COVEY_SERVER_BACKUPS_RETENTION_H

#include "bucket.h"
#include "server/model/keys/key_table.h"

/* The keys backups.keep and backups.keep.* of an instance or a volume, with the defaults of `table`. */
struct retention retention_of_config(const struct settings *config, const struct key_table *table);
/* `base`, except for those of these keys that `config` has. */
struct retention retention_override(const struct retention *base, const struct settings *config);
bool retention_is_set(const struct settings *config);
struct retention retention_of_database(void);
/* The key protection.keep_last_contents. */
bool retention_keeps_contents(const struct backup_owner *owner);

struct retention_task {
    const struct stored_name *fresh; /* the scheduled backup that was just stored */
    struct retention keep;
};
/* On the leader: deletes the earlier backups of these objects that the catalog does not keep. An instance comes before
 * its volumes. Blocks. */
int retention_apply(struct op *op, const struct bucket *bucket, const struct retention_task *tasks, size_t count,
                    struct error *err);
/* Inside a transaction: deletes the rows of backups on a member, and marks their files for copies_remove(). */
int retention_apply_to_rows(struct sql *sql, const struct backup_owner *owner, const struct retention *keep,
                            struct arena *arena, struct error *err);
/* The catalog of the owner's backups on members. Its entries are in the order of `rows`. */
struct backup_catalog retention_catalog_of_rows(const struct backup_owner *owner, const struct backup *rows,
                                                size_t count, struct arena *arena);

/* What the backups on members show about an instance or a volume. */
struct row_finding {
    enum stored_kind kind;
    int64_t id; /* of the instance or volume */
    /* The name of the last backup with contents, if scheduled backups have been empty since; otherwise NULL. The caller
     * checks protection.keep_last_contents. */
    const char *last_contents;
    struct backup_flaw flaw;
};
/* Inside a transaction: lists at least the instances and volumes that have a finding. */
int retention_find_in_rows(struct sql *sql, struct arena *arena, struct row_finding **out, size_t *count,
                           struct error *err);

#endif
