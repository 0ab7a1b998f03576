/* See references.h. */
#include "references.h"

#include "covey/v1/instance.pb-c.h"
#include "proto/rpc/codec.h"
#include "server/model/syntax.h"
#include "server/model/volume_source.h"
#include "storage/db.h"
#include <string.h>

enum {
    SCHEMA_STEP = 7, /* storage/schema/007_snapshots.sql */
    /* The log has each record before and after its change, and one write is limited to 7 MiB. */
    RECORDS_BYTES_MAX = 3 << 20,
};

static void (*change_observer)(int64_t instance);

void references_set_observer(void (*observer)(int64_t instance))
{
    change_observer = observer;
}

void references_note_change(int64_t instance)
{
    if (change_observer != NULL) {
        change_observer(instance);
    }
}

/* ---- one record; each function returns whether it has changed something ---- */

static char **find_option(const Covey__V1__Device *device, const char *key)
{
    for (size_t i = 0; device != NULL && i < device->n_options; i++) {
        if (str_eq(device->options[i]->key, key)) {
            return &device->options[i]->value;
        }
    }
    return NULL;
}

static bool replace_text(char **value, const char *before, const char *after)
{
    if (value == NULL || !str_eq(*value, before)) {
        return false;
    }
    *value = (char *)after;
    return true;
}

static bool rename_in_list(char **list, const struct reference_rename *rename, struct arena *arena)
{
    if (list == NULL) {
        return false;
    }
    const size_t size = strlen(*list) + 1;
    char *item = arena_alloc(arena, size);
    struct buf renamed = {0};
    bool found = false;
    for (const char *at = *list; config__next_item(&at, item, size);) {
        const bool matches = str_eq(item, rename->name);
        buf_puts(&renamed, ",");
        buf_puts(&renamed, matches ? rename->new_name : item);
        found |= matches;
    }
    if (found) {
        *list = arena_strdup(arena, renamed.data + 1);
    }
    buf_free(&renamed);
    return found;
}

static bool rename_in_disk(Covey__V1__Device *device, const struct reference_rename *rename, struct arena *arena)
{
    char **source = find_option(device, "source");
    if (source == NULL || !volume_source_names(*source, rename->name) ||
        !replace_text(find_option(device, "pool"), rename->pool, rename->new_pool)) {
        return false;
    }
    *source = arena_printf(arena, "%s%s", rename->new_name, volume_source_subpath(*source));
    return true;
}

static bool rename_in_nic(Covey__V1__Device *device, const struct reference_rename *rename)
{
    char **network = find_option(device, "network"), **nictype = find_option(device, "nictype");
    if (network == NULL && nictype != NULL && str_eq(*nictype, "bridged")) {
        network = find_option(device, "parent");
    }
    return replace_text(network, rename->name, rename->new_name);
}

static bool rename_in_device(Covey__V1__Device *device, const struct reference_rename *rename, struct arena *arena)
{
    switch (rename->kind) {
    case REFERENCE_VOLUME:
        return rename_in_disk(device, rename, arena);
    case REFERENCE_NETWORK:
        return rename_in_nic(device, rename);
    case REFERENCE_ACL:
        return rename_in_list(find_option(device, "security.acls"), rename, arena);
    case REFERENCE_PROFILE:
        break;
    }
    return false;
}

static bool rename_in_record(Covey__V1__InstanceSnapshot *record, const struct reference_rename *rename,
                             struct arena *arena)
{
    bool changed = false;
    for (size_t i = 0; i < record->n_devices; i++) {
        changed |= rename_in_device(record->devices[i]->value, rename, arena);
    }
    for (size_t i = 0; i < record->n_expanded_devices; i++) {
        changed |= rename_in_device(record->expanded_devices[i]->value, rename, arena);
    }
    for (size_t i = 0; rename->kind == REFERENCE_PROFILE && i < record->n_profiles; i++) {
        changed |= replace_text(&record->profiles[i], rename->name, rename->new_name);
    }
    return changed;
}

/* ---- rows ---- */

struct cursor {
    int64_t row; /* 0 at the end */
    size_t written_bytes;
};

/* Updates the next older snapshot whose record contains the name. */
static int rename_in_next(struct sql *sql, const struct reference_rename *rename, struct cursor *cursor,
                          struct arena *arena, struct error *err)
{
    struct reference_holder holder = {0};
    ProtobufCMessage *record = NULL;
    size_t length = 0;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT s.id, s.instance, i.id, i.node_id, p.id, p.name FROM instances_snapshots s"
                  " CROSS JOIN instances i ON i.id = s.instance_id JOIN projects p ON p.id = i.project_id"
                  " WHERE s.id < ?1 AND ?2 IN (0, s.instance_id) AND instr(s.instance, ?3) > 0"
                  " ORDER BY s.id DESC LIMIT 1",
                  "iib", cursor->row, rename->instance, rename->name, strlen(rename->name));
    cursor->row = 0;
    if (sql_next(s)) {
        cursor->row = sql_int(s, 0);
        const void *data = sql_blob(s, 1, &length);
        /* A record that cannot be read names nothing. */
        record = codec_unpack(&covey__v1__instance_snapshot__descriptor, data, length, arena, ERROR_IGNORED);
        holder = (struct reference_holder){.instance = sql_int(s, 2),
                                           .member = (uint64_t)sql_int(s, 3),
                                           .project_id = sql_int(s, 4),
                                           .project = arena_strdup(arena, sql_text(s, 5))};
    }
    bool same = record != NULL && rename_in_record((Covey__V1__InstanceSnapshot *)record, rename, arena);
    if (sql_done(s, err) != STATUS_OK ||
        (same && rename->resolves != NULL && rename->resolves(sql, &holder, rename->ud, &same, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!same) {
        return STATUS_OK;
    }
    uint8_t *packed = arena_alloc(arena, protobuf_c_message_get_packed_size(record));
    length = protobuf_c_message_pack(record, packed);
    cursor->written_bytes += length;
    if (cursor->written_bytes > RECORDS_BYTES_MAX) {
        log_warn("snapshots.rename", "name=%s error=\"Too many snapshots: the oldest keep this name\"", rename->name);
        cursor->row = 0;
        return STATUS_OK;
    }
    references_note_change(holder.instance);
    return sql_exec(sql, err, "UPDATE instances_snapshots SET instance = ?2 WHERE id = ?1", "ib", cursor->row, packed,
                    length);
}

int references_rename(struct sql *sql, const struct reference_rename *rename, struct error *err)
{
    covey_assert((rename->kind == REFERENCE_VOLUME) == (rename->pool != NULL && rename->new_pool != NULL));
    struct cursor cursor = {.row = INT64_MAX};
    bool known = false;
    int status = db_schema_has(sql, SCHEMA_STEP, &known, err);
    while (status == STATUS_OK && known && cursor.row != 0) {
        struct arena arena;
        arena_init(&arena);
        status = rename_in_next(sql, rename, &cursor, &arena, err);
        arena_clear(&arena);
    }
    return status;
}
