/* Names and expiry times of new snapshots. */
#ifndef COVEY_SERVER_SNAPSHOTS_NAMES_H
#define COVEY_SERVER_SNAPSHOTS_NAMES_H

#include "rows.h"
#include "server/core/base/settings.h"
#include "server/model/storage/snapshot_pattern.h"

enum { SNAPSHOTS_MAX = 10000 }; /* of one instance or volume */

/* Expands snapshots.pattern for the time `now_ns` in the zone of core.timezone. "%d" is left out; *index is its
 * position, or SIZE_MAX without one. */
int snapshot_pattern(const char *pattern, int64_t now_ns, char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index,
                     struct error *err);

/* Inside a transaction: chooses a name that no snapshot of `object` has. An empty or NULL pattern means the default. */
int snapshot_name_new(struct sql *sql, const struct snapshot_table *table, int64_t object, const char *pattern,
                      int64_t now_ns, struct arena *arena, const char **out, struct error *err);

/* Inside a transaction: snapshots that are being created or deleted also hold their names. */
int snapshot_name_taken(struct sql *sql, const struct snapshot_table *table, int64_t object, const char *name,
                        bool *taken, struct error *err);

#define SNAPSHOT_EXPIRY_KEY "snapshots.expiry"
#define SNAPSHOT_MANUAL_EXPIRY_KEY "snapshots.expiry.manual"

/* Computes the expiry time from the value of one of these keys; 0 means never. */
int snapshot_expiry(const struct settings *config, const char *key, int64_t now_ns, int64_t *out, struct error *err);

#endif
