/* See replica_exact.h. */
#include "replica_exact.h"

#include "lineages.h"
#include "proto/core/cleanup.h"
#include "replica_parts.h"
#include "server/model/backups/consistency.h"
#include <inttypes.h>
#include <string.h>

int replica_is_exact(struct sql *sql, const struct replica *root, bool *exact, struct error *err)
{
    int64_t count = 0;
    if ((root != NULL && root->state != REPLICA_DAMAGED &&
         sql_get_int(sql, &count, err, "SELECT count(*) FROM instances_replicas WHERE id = ?1 AND exact", "i",
                     root->id) != STATUS_OK)) {
        return (int)err->code;
    }
    *exact = count > 0;
    return STATUS_OK;
}

bool replica_part_is_empty(const struct replica *root, int64_t of)
{
    char entry[32];
    snprintf(entry, sizeof entry, " %" PRId64 " ", of);
    return root->empty_parts != NULL && strstr(root->empty_parts, entry) != NULL;
}

static int store_evidence(struct sql *sql, const struct replica *row, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    const char *lineage = row->lineage;
    arena_init(&arena);
    if (row->snapshot != 0) {
        return STATUS_OK;
    }
    if (lineage == NULL && lineage_take(sql, row->instance, &arena, &lineage, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE instances_replicas SET ahead = ?2, rest_mark = ?3, fingerprint = ?4, empty_parts = ?5,"
                    " lineage = ?6 WHERE volume = ?1",
                    "siisss", row->volume, row->ahead_ns, row->rest_mark,
                    row->fingerprint != NULL ? row->fingerprint : "", row->empty_parts != NULL ? row->empty_parts : "",
                    lineage);
}

int replica_insert(struct sql *sql, const struct replica *row, bool exact, struct error *err)
{
    const int status = sql_exec(sql, err,
                                "INSERT INTO instances_replicas (instance_id, snapshot_id, node_id, storage_pool_id,"
                                " volume, taken_date) VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                                "iiiisi", row->instance, row->snapshot, (int64_t)row->member, row->pool_id, row->volume,
                                row->taken_ns);
    if (status != STATUS_OK || store_evidence(sql, row, err) != STATUS_OK ||
        (!str_empty(row->consistency) &&
         sql_exec(sql, err, "UPDATE instances_replicas SET consistency = ?2 WHERE volume = ?1", "ss", row->volume,
                  row->consistency) != STATUS_OK)) {
        return (int)err->code;
    }
    return exact ? sql_exec(sql, err, "UPDATE instances_replicas SET exact = 1 WHERE volume = ?1", "s", row->volume)
                 : STATUS_OK;
}

Covey__Internal__V1__VolumeSpec *replica_volume(const struct transfer *transfer, const char *id)
{
    struct arena *arena = op_arena(transfer->op);
    Covey__Internal__V1__VolumeSpec *spec = arena_memdup(arena, transfer->volume.target, sizeof *spec);
    spec->id = (char *)id;
    spec->uuid = (char *)transfer->owner.uuid;
    if (spec->kind == VOLUME_ROOT) {
        spec->project = "default";
        spec->instance = arena_printf(arena, REPLICA_NAME_PREFIX "%s", id);
    }
    return spec;
}

Covey__Internal__V1__VolumeSpec *replica_source_spec(const struct replica_parts *parts,
                                                     const Covey__Internal__V1__VolumeSpec *live, int64_t of,
                                                     int64_t taken_ns, struct arena *arena)
{
    for (size_t i = 0; i < parts->count; i++) {
        const struct replica_part *part = &parts->items[i];
        if (part->kind == PART_SOURCE && part->of == of && part->taken_ns == taken_ns) {
            Covey__Internal__V1__VolumeSpec *source = arena_memdup(arena, live, sizeof *live);
            source->kind = VOLUME_SNAPSHOT;
            source->id = (char *)part->volume;
            return source;
        }
    }
    return NULL;
}
