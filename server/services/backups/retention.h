/* Applies the rule of server/model/retention.h to the scheduled backups in a target and on a member. */
#ifndef COVEY_SERVER_BACKUPS_RETENTION_H
#define COVEY_SERVER_BACKUPS_RETENTION_H

#include "bucket.h"
#include "server/model/key_table.h"

/* The keys backups.keep and backups.keep.* of an instance or a volume, with the defaults of `table`. */
struct retention retention_of_config(const struct settings *config, const struct key_table *table);
/* `base`, except for those of these keys that `config` has. */
struct retention retention_override(const struct retention *base, const struct settings *config);
bool retention_is_set(const struct settings *config);
struct retention retention_of_database(void);

/* On the leader, after `fresh` was stored: deletes the older backups that compete with it and are not kept. A volume's
 * backup stays while an instance has one of the same time, so call it for an instance before its volumes. Blocks. */
int retention_apply(struct op *op, const struct bucket *bucket, const struct stored_name *fresh,
                    const struct retention *keep, struct error *err);
/* Inside a transaction: deletes the rows of backups on a member, and marks their files for copies_remove(). */
int retention_apply_to_rows(struct sql *sql, const struct backup_owner *owner, const struct retention *keep,
                            struct arena *arena, struct error *err);

#endif
