/* See target_references.h. */
#include "target_references.h"

#include "covey/internal/v1/volume.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "proto/rpc/codec.h"
#include <stdcountof.h>
#include <string.h>

int target_find_only(struct sql *sql, struct arena *arena, const char **name, struct error *err)
{
    /* `stem` is the key up to its last dot. */
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT substr(stem, 16, length(stem) - 16) FROM (SELECT key, rtrim(key, replace(key, '.', '')) AS stem"
        " FROM config WHERE key > 'backups.target.' AND key < 'backups.target/') GROUP BY stem"
        " HAVING sum(key = stem || 'directory')"
        " OR sum(substr(key, length(stem) + 1) IN ('url', 'bucket', 'access_key', 'secret_key')) = 4 LIMIT 2",
        "");
    *name = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    if (*name != NULL && sql_next(row)) {
        *name = NULL;
    }
    return sql_done(row, err);
}

#define PIN(table, column, ids)                                                                                        \
    "INSERT INTO " table " (" column ", key, value) SELECT " column ", '" TARGET_KEY "', ?1 FROM (" ids ")"

/* In this order, each object that inherits a pinned key needs none of its own. */
int target_references_pin(struct sql *sql, const char *name, struct error *err)
{
    static const char *const statements[] = {
        PIN("profiles_config", "profile_id", TARGET_IMPLIED_PROFILES),
        PIN("instances_config", "instance_id", TARGET_IMPLIED_INSTANCES),
        PIN("storage_volumes_config", "storage_volume_id", TARGET_IMPLIED_VOLUMES)};
    for (size_t i = 0; i < countof(statements); i++) {
        if (sql_exec(sql, err, statements[i], "s", name) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- a removed target ---- */

struct ending {
    const char *name, *removed;
    struct arena *arena;
};

static void end_entry(const struct ending *in, const char *key, char **value)
{
    if (str_eq(key, TARGET_KEY) && str_eq(*value, in->name)) {
        *value = (char *)in->removed;
    }
}

static void end_in_instance(const struct ending *in, ProtobufCMessage *message)
{
    const Covey__V1__InstanceSnapshot *was = (const Covey__V1__InstanceSnapshot *)message;
    for (size_t i = 0; i < was->n_config; i++) {
        end_entry(in, was->config[i]->key, &was->config[i]->value);
    }
    for (size_t i = 0; i < was->n_expanded_config; i++) {
        end_entry(in, was->expanded_config[i]->key, &was->expanded_config[i]->value);
    }
}

static void end_in_volume(const struct ending *in, ProtobufCMessage *message)
{
    const Covey__Internal__V1__VolumeSettings *was = (const Covey__Internal__V1__VolumeSettings *)message;
    for (size_t i = 0; i < was->n_config; i++) {
        end_entry(in, was->config[i]->key, &was->config[i]->value);
    }
}

static const struct snapshot_column {
    const char *select, *update;
    const ProtobufCMessageDescriptor *type;
    void (*end)(const struct ending *in, ProtobufCMessage *message);
} snapshot_columns[] = {
    {"SELECT id, instance FROM instances_snapshots WHERE instr(instance, ?1) AND instr(instance, ?2)",
     "UPDATE instances_snapshots SET instance = ?2 WHERE id = ?1", &covey__v1__instance_snapshot__descriptor,
     end_in_instance},
    {"SELECT id, settings FROM storage_volumes_snapshots WHERE instr(settings, ?1) AND instr(settings, ?2)",
     "UPDATE storage_volumes_snapshots SET settings = ?2 WHERE id = ?1",
     &covey__internal__v1__volume_settings__descriptor, end_in_volume},
};

/* A restore keeps today's key, but a copy of a snapshot gets the snapshot's. */
static int end_in_snapshots(struct sql *sql, const struct ending *in, const struct snapshot_column *column,
                            struct error *err)
{
    struct found {
        int64_t id;
        ProtobufCMessage *message;
    } *rows = NULL;
    size_t count = 0;
    struct sql_stmt *row =
        sql_query(sql, column->select, "bb", TARGET_KEY, strlen(TARGET_KEY), in->name, strlen(in->name));
    while (sql_next(row)) {
        size_t length = 0;
        const void *data = sql_blob(row, 1, &length);
        ProtobufCMessage *message = codec_unpack(column->type, data, length, in->arena, ERROR_IGNORED);
        if (message != NULL) {
            rows = arena_grow(in->arena, rows, count, sizeof *rows);
            rows[count++] = (struct found){sql_int(row, 0), message};
        }
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        column->end(in, rows[i].message);
        uint8_t *packed = arena_alloc(in->arena, protobuf_c_message_get_packed_size(rows[i].message) + 1);
        const size_t length = protobuf_c_message_pack(rows[i].message, packed);
        if (sql_exec(sql, err, column->update, "ib", rows[i].id, packed, length) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

#define END(table, name) "UPDATE " table " SET value = ?2 WHERE key = '" name "' AND value = ?1"

int target_references_end(struct sql *sql, const char *name, struct arena *arena, struct error *err)
{
    static const char *const statements[] = {
        END("config", TARGET_DATABASE_KEY), END("profiles_config", TARGET_KEY), END("instances_config", TARGET_KEY),
        END("storage_volumes_config", TARGET_KEY),
        /* `unprotect` would bring back the value in this record. */
        "UPDATE instances_config SET value = trim(replace(';' || value || ';', ';" TARGET_KEY "=' || ?1 || ';',"
        " ';" TARGET_KEY "=' || ?2 || ';'), ';') WHERE key = 'volatile.protection'"
        " AND instr(';' || value || ';', ';" TARGET_KEY "=' || ?1 || ';')"};
    const struct ending in = {name, arena_printf(arena, "%s" TARGET_REMOVED_SUFFIX, name), arena};
    for (size_t i = 0; i < countof(statements); i++) {
        if (sql_exec(sql, err, statements[i], "ss", in.name, in.removed) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < countof(snapshot_columns); i++) {
        if (end_in_snapshots(sql, &in, &snapshot_columns[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
