/* Removing, renaming and changing snapshots, and the leader's sweep of those that have expired or were never finished. */
#include "migration.h"

#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

struct change {
    struct arena *arena;
    const char *project, *instance, *name;
    const char *next, *if_match;
    int64_t expires_ns;
    struct instance *found; /* after the transaction */
    struct snapshot *snapshot;
};

/* ---- with the operation ---- */

static int find(struct sql *sql, struct change *in, struct error *err)
{
    if (instance_load(sql, in->project, in->instance, in->arena, &in->found, err) != STATUS_OK) {
        return err->code;
    }
    return snapshot_load(sql, in->found->id, in->name, in->arena, &in->snapshot, err);
}

static int delete_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return find(sql, ud, err);
}

static int rename_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct change *in = ud;
    int64_t taken = 0;
    if (find(sql, in, err) != STATUS_OK ||
        sql_get_int(sql, &taken, err, "SELECT count(*) FROM instances_snapshots WHERE instance_id = ?1 AND name = ?2",
                    "is", in->found->id, in->next) != STATUS_OK) {
        return err->code;
    }
    if (taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s/%s\" already in use", in->found->name, in->next);
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET name = ?2 WHERE id = ?1", "is", in->snapshot->id,
                    in->next);
}

static int update_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct change *in = ud;
    if (find(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    if (!str_empty(in->if_match) &&
        etag_check(in->if_match, etag_make(in->arena, &snapshot_show(in->snapshot, in->arena)->base, "expires_at"),
                   err) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err, "UPDATE instances_snapshots SET expiry_date = ?2 WHERE id = ?1", "ii", in->snapshot->id,
                    in->expires_ns);
}

/* ---- removing ---- */

enum { ARG_PROJECT, ARG_INSTANCE, ARG_NAME, ARG_FORMER, ARG_COUNT };

static const Covey__V1__StringList *arguments(struct op *op, struct error *err)
{
    const Covey__V1__StringList *args =
        (const Covey__V1__StringList *)op_request(op, &covey__v1__string_list__descriptor, err);
    if (args != NULL && args->n_values != ARG_COUNT) {
        error_set(err, STATUS_INTERNAL, "stored request of a snapshot's change is not valid");
        return NULL;
    }
    return args;
}

struct removal {
    int64_t instance;
    const char *name;
    int64_t expired_ns; /* only if it has expired by then */
};

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct removal *in = ud;
    struct snapshot_filter filter = {.instance = in->instance, .name = in->name, .operation = ""};
    int64_t count = 0;
    if (in->expired_ns != 0 &&
        sql_get_int(sql, &filter.id, err,
                    "SELECT id FROM instances_snapshots WHERE instance_id = ?1 AND name = ?2 AND expiry_date > 0 AND "
                    "expiry_date <= ?3",
                    "isi", in->instance, in->name, in->expired_ns) != STATUS_OK) {
        return err->code;
    }
    int status = snapshots_drop(sql, &filter, &count, err);
    return status == STATUS_OK && count == 0 ? error_set(err, STATUS_NOT_FOUND, "Snapshot not found") : status;
}

/* The instance may be moved, copied or restored at the moment: one after the other. */
static int delete_run(struct op *op, struct error *err)
{
    const Covey__V1__StringList *args = arguments(op, err);
    struct instance *instance = NULL;
    if (args == NULL) {
        return err->code;
    }
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    int status =
        instance_find(args->values[ARG_PROJECT], args->values[ARG_INSTANCE], op_arena(op), &instance, &spec, err);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* it took its snapshots with it */
    }
    if (spec->pool != NULL &&
        volume_check_pool_mounted(instance->member, root_volume(spec, op_arena(op)), err) != STATUS_OK) {
        return (int)err->code;
    }
    struct removal in = {.instance = instance->id, .name = args->values[ARG_NAME]};
    if (instance_enter(instance->id, "snapshot", false, err) != STATUS_OK) {
        return err->code;
    }
    status = op_write(op, "removed", write_removed, &in, NULL, err);
    instance_leave(instance->id);
    if (status == STATUS_OK) {
        copies_remove(instance_uuid(instance));
        snapshot_event("instance-snapshot-deleted", instance, in.name, op_requestor(op), NULL);
    }
    return status;
}

/* ---- what is done with the operation's row ---- */

static int tell_run(struct op *op, const char *action, struct error *err)
{
    const Covey__V1__StringList *args = arguments(op, err);
    struct instance *instance = NULL;
    if (args == NULL) {
        return err->code;
    }
    int status =
        instance_find(args->values[ARG_PROJECT], args->values[ARG_INSTANCE], op_arena(op), &instance, NULL, err);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* deleted since */
    }
    struct buf context = {0};
    if (args->values[ARG_FORMER][0] != '\0') {
        buf_puts(&context, "{\"old_name\":");
        buf_json_string(&context, args->values[ARG_FORMER]);
        buf_puts(&context, "}");
    }
    snapshot_event(action, instance, args->values[ARG_NAME], op_requestor(op), context.data);
    buf_free(&context);
    return STATUS_OK;
}

static int rename_run(struct op *op, struct error *err)
{
    const Covey__V1__StringList *args = arguments(op, err);
    struct instance *instance = NULL;
    if (args != NULL && instance_find(args->values[ARG_PROJECT], args->values[ARG_INSTANCE], op_arena(op), &instance,
                                      NULL, ERROR_IGNORED) == STATUS_OK) {
        instance_names_follow(instance->id);
    }
    return tell_run(op, "instance-snapshot-renamed", err);
}

static int update_run(struct op *op, struct error *err)
{
    return tell_run(op, "instance-snapshot-updated", err);
}

static const struct op_kind delete_kind = {
    .type = KIND_SNAPSHOT_DELETE, .description = "Deleting snapshot", .class = OP_TASK, .run = delete_run};
static const struct op_kind rename_kind = {
    .type = KIND_SNAPSHOT_RENAME, .description = "Renaming snapshot", .class = OP_TASK, .run = rename_run};
static const struct op_kind update_kind = {
    .type = KIND_SNAPSHOT_UPDATE, .description = "Updating snapshot", .class = OP_TASK, .run = update_run};

/* ---- handlers ---- */

static int begin(struct rpc_call *call, struct change *in, const struct op_kind *kind,
                 int (*prepare)(struct sql *sql, void *ud, const char *uuid, struct error *err),
                 ProtobufCMessage **response, struct error *err)
{
    struct instance *instance = NULL;
    Covey__V1__Operation *operation = NULL;
    char *values[] = {(char *)in->project, (char *)in->instance, (char *)(in->next != NULL ? in->next : in->name),
                      (char *)(in->next != NULL ? in->name : "")};
    Covey__V1__StringList args = COVEY__V1__STRING_LIST__INIT;
    args.values = values;
    args.n_values = sizeof values / sizeof *values;
    int checks = instance_find(in->project, in->instance, in->arena, &instance, NULL, err);
    checks = checks == STATUS_OK && kind == &delete_kind ? instance_reachable(instance, err) : checks;
    struct op_spec op = {.kind = kind,
                         .project = in->project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(in->arena, in->project, in->instance),
                         .request = &args.base,
                         .prepare = prepare,
                         .ud = in};
    int status = instance_op(call, &op, checks, &operation, err);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

int delete_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__InstanceSnapshotRequest *request = (const Covey__V1__InstanceSnapshotRequest *)message;
    struct change in = {.arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .instance = request->instance,
                        .name = request->name};
    return begin(call, &in, &delete_kind, delete_prepare, response, err);
}

int rename_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__RenameInstanceSnapshotRequest *request = (const Covey__V1__RenameInstanceSnapshotRequest *)message;
    struct change in = {.arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .instance = request->instance,
                        .name = request->old_name,
                        .next = request->name};
    if (request->migration) {
        Covey__V1__Operation *operation = NULL;
        int status = snapshot_send(call, request, &operation, err);
        *response = operation != NULL ? &operation->base : NULL;
        return status;
    }
    return snapshot_name_check(request->name, err) == STATUS_OK
               ? begin(call, &in, &rename_kind, rename_prepare, response, err)
               : (int)err->code;
}

int update_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__UpdateInstanceSnapshotRequest *request = (const Covey__V1__UpdateInstanceSnapshotRequest *)message;
    struct change in = {.arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .instance = request->instance,
                        .name = request->name,
                        .if_match = request->if_match};
    if (timestamp_read(request->expires_at, "expires_at", &in.expires_ns, err) != STATUS_OK) {
        return err->code;
    }
    return begin(call, &in, &update_kind, update_prepare, response, err);
}

void snapshot_change_register(void)
{
    op_register(&delete_kind);
    op_register(&rename_kind);
    op_register(&update_kind);
}

/* ---- the leader's sweep ---- */

struct sweep {
    struct arena *arena;
    int64_t now_ns, orphans; /* those whose operation has ended without a last word */
    struct removal list[SNAPSHOTS_SWEEP_MAX];
    size_t count;
};

/* Those of an instance whose creation has failed go with it, or stay (instance_remove_failed). */
#define ORPHANS                                                                                                        \
    "operation <> '' AND operation NOT IN (SELECT uuid FROM operations)"                                               \
    " AND instance_id IN (SELECT id FROM instances WHERE phase = 0)"

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *in = ud;
    in->count = 0;
    if (snapshots_ready(sql, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT instance_id, name FROM instances_snapshots WHERE operation = '' AND "
                                   "expiry_date > 0 AND expiry_date <= ?1 ORDER BY expiry_date",
                                   "i", in->now_ns);
    while (in->count < SNAPSHOTS_SWEEP_MAX && sql_next(s)) {
        if (!instance_busy(sql_int(s, 0))) { /* else in a later round */
            in->list[in->count++] = (struct removal){
                .instance = sql_int(s, 0), .name = arena_strdup(in->arena, sql_text(s, 1)), .expired_ns = in->now_ns};
        }
    }
    int status = sql_done(s, err);
    return status == STATUS_OK
               ? sql_get_int(sql, &in->orphans, err, "SELECT count(*) FROM instances_snapshots WHERE " ORPHANS, "")
               : status;
}

static int write_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct arena *arena = ((struct sweep *)ud)->arena;
    struct snapshot_filter *list = NULL;
    size_t count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM instances_snapshots WHERE " ORPHANS, "");
    while (sql_next(s)) {
        list = arena_grow(arena, list, count, sizeof *list);
        list[count++] = (struct snapshot_filter){.id = sql_int(s, 0)};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = snapshots_drop(sql, &list[i], NULL, err);
    }
    return status;
}

struct found {
    const struct removal *removal;
    struct arena *arena;
    struct instance *instance;
};

static int read_instance(struct sql *sql, void *ud, struct error *err)
{
    struct found *in = ud;
    return instance_load_id(sql, in->removal->instance, in->arena, &in->instance, err);
}

static int expire(struct removal *removal, struct arena *arena, struct error *err)
{
    struct found found = {.removal = removal, .arena = arena};
    if (instance_enter(removal->instance, "snapshot", false, err) != STATUS_OK) {
        return err->code;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_instance, &found, NULL, err);
    status =
        status == STATUS_OK ? daemon_write(the_daemon, NULL, write_removed, removal, NULL, NULL, NULL, err) : status;
    instance_leave(removal->instance);
    if (status == STATUS_OK) {
        snapshot_event("instance-snapshot-deleted", found.instance, removal->name, NULL, NULL);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* somebody else was faster, or has changed its expiry */
}

void snapshots_sweep(void)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    struct sweep *in = arena_alloc(&arena, sizeof *in);
    in->arena = &arena;
    in->now_ns = time_unix_ns();
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, look, in, NULL, &err);
    if (status == STATUS_OK && in->orphans > 0) {
        status = daemon_write(the_daemon, NULL, write_orphans, in, NULL, NULL, NULL, &err);
    }
    if (status != STATUS_OK) {
        log_info("snapshots.sweep", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < in->count; i++) {
        struct error failed = ERROR_INIT;
        if (expire(&in->list[i], &arena, &failed) != STATUS_OK) {
            log_warn("snapshots.sweep", "snapshot=%s error=\"%s\"", in->list[i].name, failed.text);
        }
    }
    arena_clear(&arena);
}
