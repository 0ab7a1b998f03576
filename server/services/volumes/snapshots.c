/* The rows of custom volumes' snapshots, and the form in which rows store a volume's settings. */
#include "snapshots.h"

#include "server/model/backups/consistency.h"
#include "volumes.h"

typedef Covey__Internal__V1__VolumeSettings VolumeSettings;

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

static const void *pack_settings(const VolumeSettings *message, struct arena *arena, size_t *len)
{
    *len = protobuf_c_message_get_packed_size(&message->base);
    uint8_t *packed = arena_alloc(arena, *len + 1);
    protobuf_c_message_pack(&message->base, packed);
    return packed;
}

const void *volume_settings_pack(const struct settings *config, const char *description, struct arena *arena,
                                 size_t *len)
{
    return pack_settings(volume_settings_message(config, description, arena), arena, len);
}

/* Returns the whole message, which is empty if the column is. */
static const VolumeSettings *unpack_settings(struct sql_stmt *s, int column, struct arena *arena,
                                             struct settings *config)
{
    static const VolumeSettings empty = COVEY__INTERNAL__V1__VOLUME_SETTINGS__INIT;
    size_t len = 0;
    const void *data = sql_blob(s, column, &len);
    const VolumeSettings *message = (const VolumeSettings *)codec_unpack(
        &covey__internal__v1__volume_settings__descriptor, data, len, arena, ERROR_IGNORED);
    *config = (struct settings){0};
    if (message == NULL) {
        return &empty;
    }
    settings_from_map(config, message->config, message->n_config, arena);
    return message;
}

void volume_settings_unpack(struct sql_stmt *s, int column, struct arena *arena, struct settings *config,
                            const char **description)
{
    const VolumeSettings *message = unpack_settings(s, column, arena, config);
    if (description != NULL) {
        *description = message->description;
    }
}

static const void *pack_snapshot(const struct settings *config, const char *consistency, struct arena *arena,
                                 size_t *len)
{
    VolumeSettings *message = volume_settings_message(config, "", arena);
    message->consistency = (char *)(consistency != NULL ? consistency : "");
    return pack_settings(message, arena, len);
}

/* ---- rows ---- */

static void read_snapshot(struct sql_stmt *s, struct arena *arena, void *out)
{
    const struct snapshot_row row = snapshot_row_read(s, arena);
    struct volume_snapshot *snapshot = out;
    *snapshot = (struct volume_snapshot){.id = row.id,
                                         .volume_id = row.object,
                                         .created_ns = row.created_ns,
                                         .expires_ns = row.expires_ns,
                                         .name = row.name,
                                         .volume = row.volume,
                                         .description = arena_strdup(arena, sql_text(s, SNAPSHOT_OWN_COLUMN))};
    snapshot->consistency = unpack_settings(s, SNAPSHOT_OWN_COLUMN + 1, arena, &snapshot->config)->consistency;
}

const struct snapshot_table volume_snapshot_table = {
    .name = "storage_volumes_snapshots",
    .object_column = "storage_volume_id",
    .objects = "SELECT id, node_id, storage_pool_id, project_id, '' AS project, '' AS name, volume AS uuid"
               " FROM storage_volumes",
    .abandoned = "TRUE",
    .columns = "description, settings",
    .size = sizeof(struct volume_snapshot),
    .read = read_snapshot,
};

static struct snapshot_selection selection_of(const struct volume_snapshot_filter *filter)
{
    return (struct snapshot_selection){.id = filter->id,
                                       .object = filter->volume,
                                       .name = filter->name,
                                       .operation = filter->operation,
                                       .hidden_by = filter->leaving ? KIND_VOLUME_SNAPSHOT_DELETE : 0};
}

int volume_snapshots_load(struct sql *sql, const struct volume_snapshot_filter *filter, struct arena *arena,
                          struct volume_snapshot **out, size_t *count, struct error *err)
{
    void *list = NULL;
    const int status = snapshot_rows_load(sql, &volume_snapshot_table, selection_of(filter), arena, &list, count, err);
    *out = list;
    return status;
}

int volume_snapshot_load(struct sql *sql, int64_t volume, const char *name, struct arena *arena,
                         struct volume_snapshot **out, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = volume, .name = name, .operation = ""};
    size_t count = 0;
    int status = volume_snapshots_load(sql, &filter, arena, out, &count, err);
    if (status != STATUS_OK || count != 0) {
        return status;
    }
    return snapshot_not_found(name, err);
}

int volume_snapshot_add(struct sql *sql, struct volume_snapshot *snapshot, const char *operation, struct error *err)
{
    struct arena arena;
    size_t len = 0;
    arena_init(&arena);
    const void *settings = pack_snapshot(&snapshot->config, snapshot->consistency, &arena, &len);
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

int volume_snapshot_store_consistency(struct sql *sql, const struct snapshot_target *target, const char *consistency,
                                      struct error *err)
{
    const struct volume *volume = target->object.record;
    struct volume_snapshot *found = NULL;
    size_t count = 0, len = 0;
    const int status = volume_snapshots_load(sql, &(struct volume_snapshot_filter){.id = target->row.id}, target->arena,
                                             &found, &count, err);
    /* A guest cannot freeze a shared directory, so the other values say nothing about one. */
    if (status != STATUS_OK || count == 0 || (!volume->block && !str_eq(consistency, CONSISTENCY_NONE))) {
        return status;
    }
    const void *settings = pack_snapshot(&found->config, consistency, target->arena, &len);
    return sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET settings = ?2 WHERE id = ?1", "ib", found->id,
                    settings, len);
}

int volume_snapshots_drop(struct sql *sql, const struct volume_snapshot_filter *filter, int64_t *count,
                          struct error *err)
{
    return snapshot_rows_drop(sql, &volume_snapshot_table, selection_of(filter), count, err);
}

Covey__Internal__V1__VolumeSpec *volume_snapshot_spec(const struct volume_snapshot *snapshot,
                                                      const Covey__Internal__V1__VolumeSpec *of, struct arena *arena)
{
    Covey__Internal__V1__VolumeSpec *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__volume_spec__init(out);
    out->pool = of->pool;
    out->kind = VOLUME_SNAPSHOT;
    out->id = (char *)snapshot->volume;
    out->snapshot = (char *)(snapshot->name != NULL ? snapshot->name : "");
    out->block = of->block;
    out->unmapped = volume_flag(&snapshot->config, VOLUME_UNMAPPED);
    out->size = of->block ? of->size : 0;
    return out;
}
