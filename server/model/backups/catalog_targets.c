/* Joins the catalogs of several targets, for the restore of a cluster. See catalog_restore.h. */
#include "catalog_restore.h"

#include <stdlib.h>
#include <string.h>

int64_t catalog_configured_until(const struct backup_catalog *catalog, const struct restore_query *query)
{
    int64_t until = 0;
    for (const struct stored *one = catalog->backups; one < catalog->backups + catalog->count; one++) {
        const int64_t time_ms = one->name.created_ms;
        if (str_eq(one->name.cluster, query->cluster) && one->name.kind != STORED_DATABASE &&
            time_ms < query->before_ms && time_ms <= catalog->now_ms + CATALOG_CLOCK_TOLERANCE_MS && time_ms > until) {
            until = time_ms;
        }
    }
    return until;
}

struct candidate {
    const struct stored *backup;
    size_t rank;   /* of its target */
    int64_t order; /* in the joined catalog */
};

/* One target can be a copy of another. Of two backups with one key, the better one comes first. */
static int compare_candidates(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    const int keys = strcmp(x->backup->key, y->backup->key);
    if (keys != 0 || x->backup->is_whole != y->backup->is_whole) {
        return keys != 0 ? keys : (int)y->backup->is_whole - (int)x->backup->is_whole;
    }
    return (x->rank > y->rank) - (x->rank < y->rank);
}

/* Each target counts its own orders, so only times can be compared between targets. A backup's time is lowered as far
 * as necessary to keep the order of its history. */
static void add_candidates(const struct backup_catalog *catalog, size_t rank, struct candidate *out)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct stored *one = catalog->by_object[i];
        out[i] = (struct candidate){one, rank, one->name.created_ms};
        if (i > 0 && stored_same_object(&one->name, &out[i - 1].backup->name) && out[i].order >= out[i - 1].order) {
            out[i].order = out[i - 1].order - 1;
        }
    }
}

struct backup_catalog catalog_join(const struct backup_catalog *catalogs, size_t count, struct arena *arena)
{
    size_t total = 0, kept = 0;
    for (size_t i = 0; i < count; i++) {
        total += catalogs[i].count;
    }
    struct candidate *all = arena_alloc(arena, (total + 1) * sizeof *all);
    struct stored *backups = arena_alloc(arena, (total + 1) * sizeof *backups);
    for (size_t i = 0, first = 0; i < count; first += catalogs[i++].count) {
        add_candidates(&catalogs[i], i, all + first);
    }
    qsort(all, total, sizeof *all, compare_candidates);
    for (size_t i = 0; i < total; i++) {
        if (kept > 0 && str_eq(backups[kept - 1].key, all[i].backup->key)) {
            continue;
        }
        backups[kept] = *all[i].backup;
        backups[kept++].facts.order = count > 1 ? all[i].order : all[i].backup->order;
    }
    return catalog_build(backups, kept, catalogs[0].now_ms, arena);
}
