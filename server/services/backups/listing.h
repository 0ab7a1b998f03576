/* Reads the catalog (model/backups/backup_catalog.h) from a target, and stores the marks that it reads. A catalog
 * costs the requests of its lists and one for each repository, but none for each backup. The functions block, and their
 * results live in the given arena. */
#ifndef COVEY_SERVER_BACKUPS_LISTING_H
#define COVEY_SERVER_BACKUPS_LISTING_H

#include "bucket.h"

/* All backups in the target, of all clusters, under the IDs in their keys. Works on any member. */
int listing_read_all(const struct bucket *bucket, struct arena *arena, struct backup_catalog *out, struct error *err);
/* The same for the keys that begin with `prefix`. */
int listing_read_below(const struct bucket *bucket, const char *prefix, struct arena *arena, struct backup_catalog *out,
                       struct error *err);
/* The backups of this cluster. Those under its former ID have the present one in `name`. */
int listing_read_own(const struct bucket *bucket, struct arena *arena, struct backup_catalog *out, struct error *err);

struct other_target {
    const char *name;
    struct bucket bucket;
    struct backup_catalog catalog; /* from listing_read_all() */
    const char *problem;           /* why the catalog is unknown, or NULL */
};
/* Reads all targets except the named one. With `is_brief`, it does not wait for a bucket that the leader has just
 * failed to reach. */
size_t listing_read_others(const char *name, bool is_brief, struct arena *arena, struct other_target **out);
/* A sentence for a restore that cannot see this target. */
const char *listing_explain_problem(const struct other_target *target, struct arena *arena);

/* A catalog in the making, for those who need only some directories. */
struct listing {
    const struct bucket *bucket;
    struct arena *arena;
    const char *cluster;
    struct stored *backups;
    size_t count;
    const char *obstacle; /* from listing_finish(): why verdicts are unknown, or NULL */
};
/* Adds this cluster's backups whose keys begin with `prefix`, which begins with its ID and a slash. They replace those
 * that the listing has below that prefix. */
int listing_add(struct listing *listing, const char *prefix, struct error *err);
/* Adds all backups of this cluster. */
int listing_add_own(struct listing *listing, struct error *err);
/* Reads the verdicts, and builds the catalog. */
struct backup_catalog listing_finish(struct listing *listing);
/* Builds the catalog with the verdicts that were read so far. Never blocks. */
struct backup_catalog listing_preview(const struct listing *listing);

/* ---- marks.c: on the leader ---- */

/* Chooses the order of a backup that was requested at `created_ms` and is about to be made. The result is that time,
 * unless the target has a backup with a later one. Lists the target once in each term. */
int marks_next_order(const struct bucket *bucket, int64_t created_ms, struct arena *arena, int64_t *order,
                     struct error *err);
/* The same, but sets facts->order, and only if that differs from the time. */
int marks_choose_order(const struct bucket *bucket, int64_t created_ms, struct arena *arena, struct backup_facts *facts,
                       struct error *err);
/* Stores the facts of a backup, before the backup itself. */
int marks_store_facts(const struct bucket *bucket, const struct stored_name *name, const struct backup_facts *facts,
                      struct arena *arena, struct error *err);
/* Deletes the marks of a backup, unless it exists. */
int marks_delete_unused(const struct bucket *bucket, const struct stored_name *name, struct arena *arena,
                        struct error *err);
int marks_store_rehearsal(const struct bucket *bucket, const char *key, bool passed, struct arena *arena,
                          struct error *err);

#endif
