/* Finished operations, for clients that ask after an operation has left the leader's table. They are rows of the
 * database, written together with the end, so every leader has them and none keeps them in memory. */
#include "operations_private.h"

#include "proto/core/cleanup.h"
#include "proto/rpc/response_warnings.h"
#include "proto/rpc/roles.h"
#include <string.h>

enum {
    HISTORY_KEEP_S = 3600,
    HISTORY_BYTES_MAX = 16 << 20, /* every snapshot of the database contains the history */
    ROW_OVERHEAD_BYTES = 256,     /* the other columns and the indexes */
    OPERATION_BYTES_MAX = 256 << 10,
    EXPIRED_PER_WRITE_MAX = 16, /* keeps the first write after a quiet hour small */
};

int op__not_found(struct error *err)
{
    return error_because(err, CAUSE_NO_OPERATION, STATUS_NOT_FOUND, "Operation not found");
}

bool op__project_visible(const struct caller *caller, const char *project)
{
    return rpc_views_server(caller) || (!str_empty(project) && rpc_role_in(caller, project) >= RPC_ROLE_VIEWER);
}

static int64_t oldest_end_ns(void)
{
    return time_unix_ns() - (int64_t)HISTORY_KEEP_S * 1000000000;
}

/* ---- storing ---- */

/* Commands and their environment often contain passwords, which must not reach the backups of the database. */
static Google__Protobuf__Struct *without_secrets(const Google__Protobuf__Struct *metadata, struct arena *arena)
{
    if (metadata == NULL) {
        return NULL;
    }
    Google__Protobuf__Struct *out = arena_memdup(arena, metadata, sizeof *metadata);
    out->fields = arena_alloc(arena, (metadata->n_fields + 1) * sizeof(void *));
    out->n_fields = 0;
    for (size_t i = 0; i < metadata->n_fields; i++) {
        const char *key = metadata->fields[i]->key;
        if (!str_eq(key, "command") && !str_eq(key, "environment") && !str_eq(key, "fds")) {
            out->fields[out->n_fields++] = metadata->fields[i];
        }
    }
    return out;
}

static ProtobufCBinaryData pack_operation(const Covey__V1__Operation *operation, struct arena *arena)
{
    Covey__V1__Operation kept = *operation;
    kept.metadata = without_secrets(operation->metadata, arena);
    if (covey__v1__operation__get_packed_size(&kept) > OPERATION_BYTES_MAX) {
        kept.n_resources = 0;
        kept.metadata =
            codec_struct_from_json("{\"" OPERATION_WARNINGS_KEY
                                   "\":[\"The resources and results of this operation were too large to keep.\"]}",
                                   arena, ERROR_IGNORED);
    }
    uint8_t *data = arena_alloc(arena, covey__v1__operation__get_packed_size(&kept) + 1);
    return (ProtobufCBinaryData){.len = covey__v1__operation__pack(&kept, data), .data = data};
}

static int prune_history(struct sql *sql, struct error *err)
{
    if (sql_exec(sql, err,
                 "DELETE FROM operations_history WHERE position <= (SELECT max(position) FROM operations_history) - ?1",
                 "i", (int64_t)HISTORY_BYTES_MAX) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "DELETE FROM operations_history WHERE ended_at < ?1 AND position IN"
                    " (SELECT position FROM operations_history ORDER BY position LIMIT ?2)",
                    "ii", oldest_end_ns(), (int64_t)EXPIRED_PER_WRITE_MAX);
}

int op__history_add(struct sql *sql, const Covey__V1__Operation *operation, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const ProtobufCBinaryData packed = pack_operation(operation, &arena);
    if (sql_exec(sql, err,
                 "INSERT INTO operations_history (position, uuid, project_id, ended_at, operation, request_key)"
                 " VALUES ((SELECT coalesce(max(position), 0) FROM operations_history) + ?1, ?2,"
                 " (SELECT project_id FROM operations WHERE uuid = ?2), ?3, ?4,"
                 " (SELECT request_key FROM operations WHERE uuid = ?2)) ON CONFLICT (uuid) DO NOTHING",
                 "isib", (int64_t)(packed.len + ROW_OVERHEAD_BYTES), operation->id, time_unix_ns(), packed.data,
                 packed.len) != STATUS_OK) {
        return (int)err->code;
    }
    return prune_history(sql, err);
}

/* ---- reading ---- */

struct lookup {
    const char *uuid;
    struct arena *arena;
    Covey__V1__Operation *operation; /* NULL if it is not kept */
    const char *project;             /* "" if it had none, or the project has been deleted */
};

static int read_operation(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *lookup = ud;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT operation, projects.name FROM operations_history"
                  " LEFT JOIN projects ON projects.id = project_id WHERE uuid = ?1 AND ended_at >= ?2",
                  "si", lookup->uuid, oldest_end_ns());
    if (!sql_next(row)) {
        return sql_done(row, err);
    }
    size_t len = 0;
    const uint8_t *data = sql_blob(row, 0, &len);
    lookup->project = arena_strdup(lookup->arena, sql_text(row, 1));
    lookup->operation = (Covey__V1__Operation *)codec_unpack(&covey__v1__operation__descriptor, data, len,
                                                             lookup->arena, ERROR_IGNORED);
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lookup->operation != NULL ? STATUS_OK
                                     : error_set(err, STATUS_DATA_LOSS, "The stored operation cannot be decoded");
}

int op__history_find(struct rpc_call *call, const char *uuid, Covey__V1__Operation **out, struct error *err)
{
    struct lookup lookup = {.uuid = uuid, .arena = rpc_arena(call)};
    if (daemon_read(ops.daemon, DB_LINEARIZABLE, read_operation, &lookup, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (lookup.operation == NULL || !op__project_visible(rpc_caller(call), lookup.project)) {
        return op__not_found(err);
    }
    *out = op__shown_to(rpc_caller(call), lookup.operation, lookup.project, rpc_arena(call));
    return STATUS_OK;
}

void op__history_load_error(struct sql *sql, struct op *op)
{
    struct lookup lookup = {.uuid = op->uuid, .arena = &op->arena};
    /* If the history cannot be read, the code and the text of the operation's own row are still correct. */
    if (op->status == OP_FAILURE && read_operation(sql, &lookup, ERROR_IGNORED) == STATUS_OK &&
        lookup.operation != NULL) {
        op->error = lookup.operation->error;
    }
}

int op__find_by_request(struct sql *sql, const char *key, struct buf *uuid, struct error *err)
{
    if (key == NULL) {
        return STATUS_OK;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT uuid FROM operations WHERE request_key = ?1 UNION ALL"
                                     " SELECT uuid FROM operations_history WHERE request_key = ?1 AND ended_at >= ?2",
                                     "si", key, time_unix_ns() - (int64_t)DB_REQUEST_KEEP_S * 1000000000);
    if (sql_next(row)) {
        buf_puts(uuid, sql_text(row, 0));
    }
    return sql_done(row, err);
}
