/* Rows of snapshots of custom volumes, and settings as rows keep them. Inside of transactions. */
#include "volumes.h"

#include <string.h>

typedef Covey__Internal__V1__VolumeSettings VolumeSettings;

static int is_known(struct sql *sql, bool *known, struct error *err)
{
    enum { STEP = 11 }; /* storage/schema/011_volume_snapshots.sql */
    return db_schema_has(sql, STEP, known, err);
}

int volume_snapshots_ready(struct sql *sql, struct error *err)
{
    bool known = false;
    int status = is_known(sql, &known, err);
    return status != STATUS_OK || known
               ? status
               : error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
}

/* ---- settings ---- */

VolumeSettings *volume_settings_message(const struct settings *config, const char *description, struct arena *arena)
{
    VolumeSettings *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_settings__init(out);
    out->config =
        settings_to_map(config, &covey__internal__v1__volume_settings__config_entry__descriptor, &out->n_config, arena);
    out->description = (char *)description;
    return out;
}

const void *volume_settings_pack(const struct settings *config, const char *description, struct arena *arena,
                                 size_t *len)
{
    const VolumeSettings *message = volume_settings_message(config, description, arena);
    *len = protobuf_c_message_get_packed_size(&message->base);
    uint8_t *packed = arena_alloc(arena, *len + 1);
    protobuf_c_message_pack(&message->base, packed);
    return packed;
}

void volume_settings_unpack(struct sql_stmt *s, int column, struct arena *arena, struct settings *config,
                            const char **description)
{
    size_t len = 0;
    const void *data = sql_blob(s, column, &len);
    const VolumeSettings *message = (const VolumeSettings *)codec_unpack(
        &covey__internal__v1__volume_settings__descriptor, data, len, arena, ERROR_IGNORED);
    *config = (struct settings){0};
    if (message != NULL) {
        settings_from_map(config, message->config, message->n_config, arena);
    }
    if (description != NULL) {
        *description = message != NULL ? message->description : "";
    }
}

/* ---- rows ---- */

/* By a struct volume_snapshot_filter. */
#define CHOSEN                                                                                                         \
    "(?1 = 0 OR id = ?1) AND (?2 = 0 OR storage_volume_id = ?2) AND (?3 IS NULL OR name = ?3)"                         \
    " AND (?4 IS NULL OR operation = ?4)"

int volume_snapshots_load(struct sql *sql, const struct volume_snapshot_filter *filter, struct arena *arena,
                          struct volume_snapshot **out, size_t *count, struct error *err)
{
    bool known = false;
    *out = NULL;
    *count = 0;
    int status = is_known(sql, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id, storage_volume_id, creation_date, expiry_date, name, description, "
                                   "volume, settings FROM storage_volumes_snapshots WHERE (" CHOSEN
                                   ") OR (?5 <> 0 AND storage_volume_id = ?2 AND operation IN"
                                   " (SELECT uuid FROM operations WHERE type = ?5))"
                                   " ORDER BY storage_volume_id, creation_date, id",
                                   "iissi", filter->id, filter->volume, filter->name, filter->operation,
                                   (int64_t)(filter->leaving ? KIND_VOLUME_SNAPSHOT_DELETE : 0));
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        struct volume_snapshot *one = &(*out)[(*count)++];
        *one = (struct volume_snapshot){.id = sql_int(s, 0),
                                        .volume_id = sql_int(s, 1),
                                        .created_ns = sql_int(s, 2),
                                        .expires_ns = sql_int(s, 3),
                                        .name = arena_strdup(arena, sql_text(s, 4)),
                                        .description = arena_strdup(arena, sql_text(s, 5)),
                                        .volume = arena_strdup(arena, sql_text(s, 6))};
        volume_settings_unpack(s, 7, arena, &one->config, NULL);
    }
    return sql_done(s, err);
}

int volume_snapshot_load(struct sql *sql, int64_t volume, const char *name, struct arena *arena,
                         struct volume_snapshot **out, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = volume, .name = name, .operation = ""};
    size_t count = 0;
    int status = volume_snapshots_load(sql, &filter, arena, out, &count, err);
    return status == STATUS_OK && count == 0 ? error_set(err, STATUS_NOT_FOUND, "Snapshot not found") : status;
}

int volume_snapshot_add(struct sql *sql, struct volume_snapshot *snapshot, const char *operation, struct error *err)
{
    struct arena arena;
    size_t len = 0;
    arena_init(&arena);
    const void *settings = volume_settings_pack(&snapshot->config, "", &arena, &len);
    int status =
        sql_exec(sql, err,
                 "INSERT INTO storage_volumes_snapshots (storage_volume_id, name, description, volume, creation_date, "
                 "expiry_date, operation, settings) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
                 "isssiisb", snapshot->volume_id, snapshot->name, snapshot->description, snapshot->volume,
                 snapshot->created_ns, snapshot->expires_ns, operation, settings, len);
    snapshot->id = status == STATUS_OK ? sql_last_id(sql) : 0;
    arena_clear(&arena);
    return status;
}

int volume_snapshots_drop(struct sql *sql, const struct volume_snapshot_filter *filter, int64_t *count,
                          struct error *err)
{
    static const char note[] =
        "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"
        " SELECT 2, s.volume, v.node_id, v.storage_pool_id, '', '', v.volume, '', " COPIES_EPOCH
        " FROM (SELECT storage_volume_id, volume FROM storage_volumes_snapshots WHERE " CHOSEN ") s"
        " JOIN storage_volumes v ON v.id = s.storage_volume_id";
    static const char drop[] = "DELETE FROM storage_volumes_snapshots WHERE " CHOSEN;
    const char *const steps[] = {note, drop};
    bool known = false;
    int status = is_known(sql, &known, err);
    for (size_t i = 0; i < 2 && known && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, steps[i], "iiss", filter->id, filter->volume, filter->name, filter->operation);
    }
    if (count != NULL) {
        *count = known && status == STATUS_OK ? sql_changes(sql) : 0;
    }
    return status;
}

Covey__Internal__V1__VolumeSpec *volume_snapshot_spec(const struct volume_snapshot *snapshot,
                                                      const Covey__Internal__V1__VolumeSpec *of, struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_spec__init(out);
    out->pool = of->pool;
    out->kind = VOLUME_SNAPSHOT;
    out->id = (char *)snapshot->volume;
    out->block = of->block;
    out->unmapped = volume_flag(&snapshot->config, VOLUME_UNMAPPED);
    out->size = of->block ? of->size : 0;
    return out;
}
