/* See references.h. */
#include "references.h"

#include "proto/rpc/codec.h"
#include "server/core/base/daemon.h"
#include "server/model/devices/volume_source.h"
#include "server/model/syntax.h"
#include "storage/db.h"
#include <string.h>

enum {
    /* The log has each record before and after its change, and one write is limited to 7 MiB. */
    BATCH_BYTES_MAX = 512 << 10, /* leaves space for pending renames, and for several renames in one write */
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

/* ---- pending renames ---- */

int references_are_pending(struct sql *sql, bool *pending, struct error *err)
{
    int64_t exists = 0;
    const int status = sql_get_int(sql, &exists, err, "SELECT EXISTS (SELECT 1 FROM snapshot_renames)", "");
    *pending = exists != 0;
    return status;
}

int references_apply_pending(struct sql *sql, int64_t snapshot, Covey__V1__InstanceSnapshot *record,
                             struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT kind, name, new_name, pool, new_pool FROM snapshot_renames_pending"
                                   " JOIN snapshot_renames ON id = rename_id WHERE snapshot_id = ?1 ORDER BY rename_id",
                                   "i", snapshot);
    while (sql_next(s)) {
        const struct reference_rename rename = {.kind = (enum reference_kind)sql_int(s, 0),
                                                .name = arena_strdup(arena, sql_text(s, 1)),
                                                .new_name = arena_strdup(arena, sql_text(s, 2)),
                                                .pool = arena_strdup(arena, sql_text(s, 3)),
                                                .new_pool = arena_strdup(arena, sql_text(s, 4))};
        rename_in_record(record, &rename, arena);
    }
    return sql_done(s, err);
}

int references_copy_pending(struct sql *sql, int64_t from, int64_t to, struct error *err)
{
    bool pending = false;
    const int status = references_are_pending(sql, &pending, err);
    if (status != STATUS_OK || !pending) {
        return status;
    }
    return sql_exec(sql, err,
                    "INSERT INTO snapshot_renames_pending (snapshot_id, rename_id)"
                    " SELECT ?2, rename_id FROM snapshot_renames_pending WHERE snapshot_id = ?1",
                    "ii", from, to);
}

/* ---- rows ---- */

struct cursor {
    int64_t row; /* 0 at the end */
    size_t written_bytes;
    bool pending;     /* the tables of pending renames had rows when this write began */
    int64_t deferred; /* the row of this rename, or 0 */
};

#define SELECT_RECORD                                                                                                  \
    "SELECT s.id, s.instance, i.id, i.node_id, p.id, p.name FROM instances_snapshots s"                                \
    " CROSS JOIN instances i ON i.id = s.instance_id JOIN projects p ON p.id = i.project_id"
#define NEXT_RECORD(condition)                                                                                         \
    SELECT_RECORD " WHERE s.id < ?1 AND ?2 IN (0, s.instance_id) AND (" condition ") ORDER BY s.id DESC LIMIT 1"

/* Ends the query, and moves the cursor to its row. *record is NULL without one, and if it cannot be read: such a record
 * names nothing. */
static int read_record(struct sql *sql, struct sql_stmt *s, struct cursor *cursor, struct reference_holder *holder,
                       Covey__V1__InstanceSnapshot **record, struct arena *arena, struct error *err)
{
    size_t length = 0;
    cursor->row = 0;
    *record = NULL;
    if (sql_next(s)) {
        cursor->row = sql_int(s, 0);
        const void *data = sql_blob(s, 1, &length);
        *record = (Covey__V1__InstanceSnapshot *)codec_unpack(&covey__v1__instance_snapshot__descriptor, data, length,
                                                              arena, ERROR_IGNORED);
        *holder = (struct reference_holder){.instance = sql_int(s, 2),
                                            .member = (uint64_t)sql_int(s, 3),
                                            .project_id = sql_int(s, 4),
                                            .project = arena_strdup(arena, sql_text(s, 5))};
    }
    const int status = sql_done(s, err);
    if (status != STATUS_OK || *record == NULL || !cursor->pending) {
        return status;
    }
    return references_apply_pending(sql, cursor->row, *record, arena, err);
}

static int drop_pending(struct sql *sql, int64_t snapshot, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM snapshot_renames_pending WHERE snapshot_id = ?1", "i", snapshot);
}

static int store_record(struct sql *sql, struct cursor *cursor, const Covey__V1__InstanceSnapshot *record,
                        struct arena *arena, struct error *err)
{
    uint8_t *packed = arena_alloc(arena, protobuf_c_message_get_packed_size(&record->base) + 1);
    const size_t length = protobuf_c_message_pack(&record->base, packed);
    cursor->written_bytes += length;
    if (cursor->pending && drop_pending(sql, cursor->row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET instance = ?2 WHERE id = ?1", "ib", cursor->row, packed,
                    length);
}

static int defer_rename(struct sql *sql, const struct reference_rename *rename, struct cursor *cursor,
                        struct error *err)
{
    if (cursor->deferred == 0) {
        if (sql_exec(sql, err,
                     "INSERT INTO snapshot_renames (kind, name, new_name, pool, new_pool) VALUES (?1, ?2, ?3, ?4, ?5)",
                     "issss", (int64_t)rename->kind, rename->name, rename->new_name,
                     rename->pool != NULL ? rename->pool : "",
                     rename->new_pool != NULL ? rename->new_pool : "") != STATUS_OK) {
            return (int)err->code;
        }
        cursor->deferred = sql_last_id(sql);
    }
    return sql_exec(sql, err, "INSERT INTO snapshot_renames_pending (snapshot_id, rename_id) VALUES (?1, ?2)", "ii",
                    cursor->row, cursor->deferred);
}

/* Updates the next older snapshot whose record may contain the name. */
static int rename_in_next(struct sql *sql, const struct reference_rename *rename, struct cursor *cursor,
                          struct arena *arena, struct error *err)
{
    struct reference_holder holder = {0};
    Covey__V1__InstanceSnapshot *record = NULL;
    const char *text = cursor->pending
                           ? NEXT_RECORD("instr(s.instance, ?3) > 0"
                                         " OR EXISTS (SELECT 1 FROM snapshot_renames_pending WHERE snapshot_id = s.id)")
                           : NEXT_RECORD("instr(s.instance, ?3) > 0");
    struct sql_stmt *s = sql_query(sql, text, "iib", cursor->row, rename->instance, rename->name, strlen(rename->name));
    if (read_record(sql, s, cursor, &holder, &record, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool same = record != NULL && rename_in_record(record, rename, arena);
    if (same && rename->resolves != NULL && rename->resolves(sql, &holder, rename->ud, &same, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!same) {
        return STATUS_OK;
    }
    references_note_change(holder.instance);
    const size_t bytes = cursor->written_bytes + protobuf_c_message_get_packed_size(&record->base);
    return bytes <= BATCH_BYTES_MAX ? store_record(sql, cursor, record, arena, err)
                                    : defer_rename(sql, rename, cursor, err);
}

int references_rename(struct sql *sql, const struct reference_rename *rename, struct error *err)
{
    covey_assert((rename->kind == REFERENCE_VOLUME) == (rename->pool != NULL && rename->new_pool != NULL));
    struct cursor cursor = {.row = INT64_MAX};
    if (references_are_pending(sql, &cursor.pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    while (status == STATUS_OK && cursor.row != 0) {
        struct arena arena;
        arena_init(&arena);
        status = rename_in_next(sql, rename, &cursor, &arena, err);
        arena_clear(&arena);
    }
    return status;
}

/* ---- the sweep ---- */

static int store_next_pending(struct sql *sql, struct cursor *cursor, struct arena *arena, struct error *err)
{
    struct reference_holder holder;
    Covey__V1__InstanceSnapshot *record = NULL;
    struct sql_stmt *s =
        sql_query(sql, SELECT_RECORD " WHERE s.id = (SELECT max(snapshot_id) FROM snapshot_renames_pending)", "");
    if (read_record(sql, s, cursor, &holder, &record, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return record != NULL ? store_record(sql, cursor, record, arena, err) : drop_pending(sql, cursor->row, err);
}

static int write_pending(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct cursor cursor = {.row = INT64_MAX, .pending = true};
    int status = STATUS_OK;
    while (status == STATUS_OK && cursor.row != 0 && cursor.written_bytes < BATCH_BYTES_MAX) {
        struct arena arena;
        arena_init(&arena);
        status = store_next_pending(sql, &cursor, &arena, err);
        arena_clear(&arena);
    }
    if (status != STATUS_OK || cursor.row != 0) {
        return status;
    }
    return sql_exec(sql, err, "DELETE FROM snapshot_renames", "");
}

static int read_pending(struct sql *sql, void *ud, struct error *err)
{
    return references_are_pending(sql, ud, err);
}

int references_sweep(struct error *err)
{
    bool pending = false;
    const int status = daemon_read(the_daemon, DB_LOCAL, read_pending, &pending, NULL, err);
    if (status != STATUS_OK || !pending) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_pending, NULL, NULL, NULL, NULL, err);
}
