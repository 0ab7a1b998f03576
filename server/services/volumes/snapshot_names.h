/* What snapshots of all objects have in common: their names, and when they end. Pure but for the reading of names. */
#ifndef COVEY_SERVER_VOLUMES_SNAPSHOT_NAMES_H
#define COVEY_SERVER_VOLUMES_SNAPSHOT_NAMES_H

#include "server/model/snapshot_pattern.h"
#include "storage/sql.h"

enum {
    SNAPSHOTS_MAX = 10000,     /* of one object */
    SNAPSHOTS_SWEEP_MAX = 256, /* expired ones of one kind in one round of the leader's sweep */
};

struct snapshot_names { /* that an object has; in arena */
    const char **items;
    size_t count;
};

/* A name by snapshots.pattern ("snap%d"); *index: where "%d" stood, SIZE_MAX = nowhere. `now_ns`: for {{
 * creation_date|date:'2006-01-02' }}. */
int snapshot_pattern(const char *pattern, int64_t now_ns, char out[SNAPSHOT_NAME_BYTES_MAX + 1], size_t *index,
                     struct error *err);
/* The first column of a query about the object `id`. RESOURCE_EXHAUSTED when it can have no more. */
int snapshot_names_load(struct sql *sql, const char *query, int64_t id, struct arena *arena, struct snapshot_names *out,
                        struct error *err);
bool snapshot_names_has(const struct snapshot_names *names, const char *name);
/* One that is free, by the pattern ("" or NULL: the usual one). */
int snapshot_name_new(const char *pattern, int64_t now_ns, const struct snapshot_names *taken,
                      char out[SNAPSHOT_NAME_BYTES_MAX + 1], struct error *err);
/* When it ends by snapshots.expiry; 0 = never. */
int snapshot_expiry(const char *expression, int64_t now_ns, int64_t *out, struct error *err);

#endif
