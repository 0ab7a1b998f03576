/* The table of owners, and the steps that all requests share: finding a snapshot and creating an operation. */
#include "private.h"

#include "server/core/base/timestamp.h"
#include "server/core/scheduler/scheduler.h"
#include <string.h>

static const struct snapshot_owner *owners[SNAPSHOT_OWNERS_MAX + 1];

void snapshot_owner_register(const struct snapshot_owner *owner)
{
    static size_t count;
    covey_assert(count < SNAPSHOT_OWNERS_MAX);
    if (count == 0) {
        scheduler_add(&snapshot__sweep_job);
        scheduler_add(&snapshot__measure_job);
    }
    owners[count++] = owner;
    op_register(owner->create_kind);
    op_register(owner->rename_kind);
    op_register(owner->delete_kind);
    if (owner->update_kind != NULL) {
        op_register(owner->update_kind);
    }
}

const struct snapshot_owner *const *snapshot__owners(void)
{
    return owners;
}

/* ---- finding ---- */

int snapshot__find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_request *request,
                   struct snapshot_target *target, struct error *err)
{
    if (owner->find(sql, request, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct snapshot_selection selection = {.object = target->object.id, .name = request->name, .operation = ""};
    return snapshot_row_find(sql, owner->table, selection, target->arena, &target->row, err);
}

int snapshot_target_find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_request *request,
                         struct snapshot_target *target, struct error *err)
{
    if (snapshot__find(owner, sql, request, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    return owner->load_volumes(sql, target, err);
}

int snapshot_target_load(const struct snapshot_owner *owner, struct sql *sql, struct snapshot_selection selection,
                         struct snapshot_target *target, struct error *err)
{
    if (snapshot_row_find(sql, owner->table, selection, target->arena, &target->row, err) != STATUS_OK ||
        owner->load(sql, target->row.object, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    return owner->load_volumes(sql, target, err);
}

/* ---- operations ---- */

/* The stored request is a list of strings in this order. The last one is
 * present only if the request includes companions. */
enum { ARG_PROJECT, ARG_OBJECT, ARG_NAME, ARG_OLD_NAME, ARG_COMPANIONS, ARG_COUNT };

struct submission {
    struct snapshot_change *change;
    struct op_spec *op;
};

/* Clients read the name of a new snapshot from its URL, because the server may have chosen it. */
static const char *resources_with_snapshot(const struct snapshot_change *change)
{
    struct arena *arena = change->target.arena;
    const char *object = change->owner->resources(change->request, arena);
    struct buf url = {0};
    buf_json_string(&url, change->owner->url(&change->target));
    const char *all = arena_printf(arena, "%.*s,\"%s\":[%s]}", (int)(strlen(object) - strlen("}")), object,
                                   change->owner->resource_key, url.data);
    buf_free(&url);
    return all;
}

static int write_with_operation(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct submission *in = ud;
    if (in->change->write(sql, in->change, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->op->kind == in->change->owner->create_kind) {
        in->op->resources_json = resources_with_snapshot(in->change);
    }
    in->op->member = in->change->target.object.member;
    return sql_exec(sql, err, "UPDATE operations SET node_id = ?2 WHERE uuid = ?1", "si", uuid,
                    (int64_t)in->op->member);
}

static int write_without_operation(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct snapshot_change *change = ud;
    return change->write(sql, change, "", err);
}

int snapshot__submit(struct rpc_call *call, struct snapshot_change *change, const struct op_kind *kind,
                     Covey__V1__Operation **out, struct error *err)
{
    const struct snapshot_request *request = change->request;
    change->requestor = rpc_caller(call);
    change->target.arena = rpc_arena(call);
    if (timestamp_read(request->expires_at, "expires_at", &change->expires_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (kind == NULL) {
        return daemon_write_call(call, "update", write_without_operation, change, NULL, NULL, err);
    }
    const bool renames = request->new_name != NULL;
    const char *values[ARG_COUNT] = {request->project, request->object, renames ? request->new_name : request->name,
                                     renames ? request->name : "", "companions"};
    Covey__V1__StringList args = COVEY__V1__STRING_LIST__INIT;
    args.values = (char **)values;
    args.n_values = request->with_companions ? ARG_COUNT : ARG_COMPANIONS;
    struct op_spec op = {.kind = kind,
                         .project = request->project,
                         .resources_json = change->owner->resources(request, rpc_arena(call)),
                         .request = &args.base,
                         .prepare = write_with_operation};
    struct submission submission = {change, &op};
    op.ud = &submission;
    return op_create(call, &op, out, err);
}

int snapshot__stored_request(struct op *op, struct snapshot_request *out, struct error *err)
{
    const Covey__V1__StringList *args =
        (const Covey__V1__StringList *)op_request(op, &covey__v1__string_list__descriptor, err);
    if (args == NULL) {
        return (int)err->code;
    }
    if (args->n_values != ARG_COUNT && args->n_values != ARG_COMPANIONS) {
        return error_set(err, STATUS_INTERNAL, "The stored request of a snapshot operation is invalid");
    }
    *out = (struct snapshot_request){.project = args->values[ARG_PROJECT],
                                     .object = args->values[ARG_OBJECT],
                                     .name = args->values[ARG_NAME],
                                     .with_companions = args->n_values == ARG_COUNT};
    return STATUS_OK;
}

const char *snapshot_event_context(const char *key, const char *name, struct arena *arena)
{
    struct buf value = {0};
    buf_json_string(&value, name);
    const char *context = arena_printf(arena, "{\"%s\":%s}", key, value.data);
    buf_free(&value);
    return context;
}
