/* Takes snapshots. The row is inserted together with the operation and names it. The member then creates the volume,
 * and a second write completes the row. After a crash, the next run continues with the same volume, or the sweep
 * removes it. */
#include "names.h"
#include "private.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/operations/warn.h"
#include "server/core/scheduler/self_request.h"
#include "server/services/transfer/arrival.h"
#include "server/services/transfer/copies.h"
#include "server/services/transfer/failure.h"
#include <inttypes.h>

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

/* ---- the row ---- */

static int check_count(struct sql *sql, const struct snapshot_change *change, struct error *err)
{
    const struct snapshot_table *table = change->owner->table;
    const char *text =
        arena_printf(change->target.arena, "SELECT count(*) FROM %s WHERE %s = ?1", table->name, table->object_column);
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, text, "i", change->target.object.id) != STATUS_OK) {
        return (int)err->code;
    }
    return count < SNAPSHOTS_MAX
               ? STATUS_OK
               : error_set(err, STATUS_RESOURCE_EXHAUSTED, "The %s cannot have more than %d snapshots",
                           change->owner->noun, SNAPSHOTS_MAX);
}

static int choose_name(struct sql *sql, struct snapshot_change *change, struct error *err)
{
    const struct snapshot_owner *owner = change->owner;
    const struct snapshot_object *object = &change->target.object;
    struct snapshot_row *row = &change->target.row;
    if (str_empty(change->request->name)) {
        return snapshot_name_new(sql, owner->table, object->id, settings_get(object->config, "snapshots.pattern"),
                                 row->created_ns, change->target.arena, &row->name, err);
    }
    bool taken = false;
    row->name = change->request->name;
    const int status = snapshot_name_taken(sql, owner->table, object->id, row->name, &taken, err);
    return taken ? owner->name_conflict(object->name, row->name, false, err) : status;
}

static int insert_row(struct sql *sql, struct snapshot_change *change, const char *operation, struct error *err)
{
    const struct snapshot_owner *owner = change->owner;
    struct snapshot_target *target = &change->target;
    if (owner->find(sql, change->request, target, err) != STATUS_OK ||
        owner->check_create(sql, &target->object, err) != STATUS_OK || check_count(sql, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    char volume[37];
    uuid_new(volume);
    target->row =
        (struct snapshot_row){.object = target->object.id,
                              .created_ns = change->along != NULL ? change->along->created_ns : time_unix_ns(),
                              .expires_ns = change->expires_ns,
                              .volume = arena_strdup(target->arena, volume)};
    if (choose_name(sql, change, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_manual = change->by_user && settings_get(target->object.config, SNAPSHOT_MANUAL_EXPIRY_KEY) != NULL;
    /* Clients ask for no expiry at all with a time in the year 1. */
    if (change->request->expires_at == NULL && change->along == NULL &&
        snapshot_expiry(target->object.config, is_manual ? SNAPSHOT_MANUAL_EXPIRY_KEY : SNAPSHOT_EXPIRY_KEY,
                        target->row.created_ns, &target->row.expires_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    return owner->insert(sql, change->request, target, operation, err);
}

int snapshot_companion_insert(const struct snapshot_owner *owner, struct sql *sql,
                              const struct snapshot_request *request, const struct snapshot_target *of,
                              const char *operation, struct snapshot_row *out, struct error *err)
{
    struct snapshot_change change = {.owner = owner,
                                     .request = request,
                                     .expires_ns = of->row.expires_ns,
                                     .along = &of->row,
                                     .target.arena = of->arena};
    const int status = insert_row(sql, &change, operation, err);
    *out = change.target.row;
    return status;
}

int snapshot_create(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err)
{
    struct snapshot_change change = {.owner = owner, .request = request, .write = insert_row};
    change.by_user = !str_eq(rpc_caller(call)->address, SCHEDULER_ADDRESS);
    if (!str_empty(request->name) && snapshot_name_check_new(request->name, err) != STATUS_OK) {
        return error_field(err, "name");
    }
    return snapshot__submit(call, &change, owner->create_kind, out, err);
}

/* ---- the volume ---- */

enum { NOT_MEASURED = -2 };

struct creation {
    const struct snapshot_owner *owner;
    struct op *op;
    bool is_step;        /* of an operation that does more, and that does not fail with the snapshot */
    const char *project; /* of a step, whose operation may span projects */
    struct snapshot_selection selection;
    struct snapshot_target target;
    bool found;
    struct snapshot_companions companions;
    const char *consistency;
    int64_t *bytes; /* of the companions and then of the target; NOT_MEASURED without a strict quota */
};

static int read_creation(struct sql *sql, void *ud, struct error *err)
{
    struct creation *in = ud;
    struct error lookup = ERROR_INIT;
    if (!in->is_step && volume_op_earlier_failure(sql, in->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->target.row.id = 0;
    in->found = snapshot_target_load(in->owner, sql, in->selection, &in->target, &lookup) == STATUS_OK;
    if (in->found) {
        return snapshot_companions_find(in->owner, sql, &in->target, in->selection.operation, &in->companions, err);
    }
    if (lookup.code == STATUS_NOT_FOUND && in->target.row.id == 0) {
        return STATUS_OK;
    }
    *err = lookup;
    return (int)err->code;
}

/* The object's ID is part of the step's key, because a bulk start takes a snapshot of each instance. */
static int write_step(struct op *op, const char *step, int64_t object, db_write_fn fn, void *ud, struct error *err)
{
    char name[48];
    snprintf(name, sizeof name, "%s-%" PRId64, step, object);
    return op_write(op, name, fn, ud, NULL, err);
}

static int complete_row(struct sql *sql, const struct creation *in, const struct snapshot_owner *owner,
                        const struct snapshot_target *target, int64_t bytes, struct error *err)
{
    if (snapshot_row_store(sql, owner->table, &target->row, "", err) != STATUS_OK ||
        (bytes != NOT_MEASURED && arrival_store_bytes(sql, target->row.volume, bytes, err) != STATUS_OK) ||
        (!str_empty(in->consistency) && owner->store_consistency(sql, target, in->consistency, err) != STATUS_OK)) {
        return (int)err->code;
    }
    owner->emit(target, "created", op_requestor(in->op), NULL);
    return STATUS_OK;
}

static int write_complete(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct creation *in = ud;
    for (size_t i = 0; i < in->companions.count; i++) {
        if (complete_row(sql, in, in->companions.owner, &in->companions.items[i], in->bytes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return complete_row(sql, in, in->owner, &in->target, in->bytes[in->companions.count], err);
}

static bool is_scheduled(const struct creation *in)
{
    return str_eq(op_requestor(in->op)->address, SCHEDULER_ADDRESS);
}

/* Only the finished snapshots tell how much of the quota they need. */
static int admit_and_complete(struct creation *in, struct error *err)
{
    struct arena *arena = in->target.arena;
    in->bytes = arena_alloc(arena, (in->companions.count + 1) * sizeof *in->bytes);
    for (size_t i = 0; i <= in->companions.count; i++) {
        const struct snapshot_target *one = i < in->companions.count ? &in->companions.items[i] : &in->target;
        if (one->volume->quota == 0 ||
            !arrival_measure(in->target.object.member, one->snapshot_volume, arena, &in->bytes[i])) {
            in->bytes[i] = NOT_MEASURED;
        }
    }
    struct quota_write write = {in->project != NULL ? in->project : op_project(in->op), "snapshot creation",
                                write_complete, in, is_scheduled(in)};
    return write_step(in->op, "taken", in->target.object.id, quota_write, &write, err);
}

static SnapshotRequest *describe_snapshot(const struct snapshot_target *target)
{
    SnapshotRequest *request = arena_alloc(target->arena, sizeof *request);
    covey__internal__v1__snapshot_volume_request__init(request);
    request->volume = target->volume;
    request->snapshot = target->snapshot_volume;
    return request;
}

/* The caller has claimed the object and those of the companions. */
static int create_volumes(struct creation *in, struct error *err)
{
    const struct snapshot_target *target = &in->target;
    Covey__Internal__V1__SnapshotVolumeResponse *response = NULL;
    SnapshotRequest *request = describe_snapshot(target);
    request->others = arena_alloc(target->arena, (in->companions.count + 1) * sizeof(void *));
    for (; request->n_others < in->companions.count; request->n_others++) {
        request->others[request->n_others] = describe_snapshot(&in->companions.items[request->n_others]);
    }
    const struct agent_route route = to_agent_as_leader(target->object.member, target->arena, in->owner->copy_ms);
    const int status = in->owner->take != NULL ? in->owner->take(target, route, request, &response, err)
                                               : agent_snapshot_volume(route, request, &response, err);
    crash_point("snapshot:made");
    in->consistency = status == STATUS_OK && response != NULL ? response->consistency : "";
    if (status != STATUS_OK || admit_and_complete(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in->is_step && !str_empty(in->consistency)) {
        op_set_metadata(in->op, "consistency", json_string(in->consistency));
    }
    if (!in->is_step && in->companions.left_out != NULL) {
        op_warn(in->op, "The snapshot leaves out these volumes: %s.", in->companions.left_out);
    }
    if (in->owner->link != NULL) {
        in->owner->link(target); /* during the job, so that the object is not renamed in between */
    }
    return STATUS_OK;
}

/* The jobs before may have changed the objects. */
static int read_again(struct creation *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_creation, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in->found) {
        return error_set(err, STATUS_ABORTED, "The %s was deleted meanwhile", in->owner->noun);
    }
    return in->companions.missing == NULL
               ? STATUS_OK
               : error_set(err, STATUS_ABORTED, "The %s \"%s\" was moved or deleted meanwhile",
                           in->companions.owner->noun, in->companions.missing);
}

static enum job_kind creation_kind(const struct creation *in)
{
    if (!is_scheduled(in)) {
        return in->owner->job_kind;
    }
    return job_kind_object(in->owner->job_kind) == JOB_ON_VOLUME ? JOB_VOLUME_SCHEDULED_SNAPSHOT
                                                                 : JOB_SCHEDULED_SNAPSHOT;
}

static int claim_and_create(struct creation *in, struct error *err)
{
    struct job_request request = {.wait = JOB_WAIT_USER};
    AUTO(job_end) struct job *job = NULL;
    job_request_add(&request, (struct job_claim){.kind = creation_kind(in), .id = in->target.object.id},
                    in->target.arena);
    snapshot_companions_add_claims(&in->companions, &request, in->target.arena);
    if (job_begin(&request, &job, err) != STATUS_OK || read_again(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return create_volumes(in, err);
}

static int drop_step_row(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct creation *in = ud;
    return snapshot_rows_drop(sql, in->owner->table, in->selection, NULL, err);
}

static int drop_operation_rows(struct sql *sql, void *operation, struct buf *result, struct error *err)
{
    const struct snapshot_selection selection = {.operation = operation};
    for (const struct snapshot_owner *const *owner = snapshot__owners(); *owner != NULL; owner++) {
        if (snapshot_rows_drop(sql, (*owner)->table, selection, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* If this fails too, the sweep removes the row once the operation has ended. */
static void undo_creation(struct creation *in, const struct error *failure)
{
    const struct snapshot_object *object = &in->target.object;
    struct error err = ERROR_INIT;
    if (!in->is_step) {
        volume_op_undo(in->op, drop_operation_rows, failure);
    } else if (write_step(in->op, "undo-snapshot", object->id, drop_step_row, in, &err) != STATUS_OK) {
        log_warn("snapshots.undo", "%s=%s error=\"%s\"", in->owner->noun, object->name, err.text);
    }
    copies_remove(object->uuid);
    for (size_t i = 0; i < in->companions.count; i++) {
        copies_remove(in->companions.items[i].object.uuid);
    }
}

static int complete_creation(struct creation *in, struct error *err)
{
    in->selection.operation = op_uuid(in->op);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_creation, in, NULL, err);
    if (status != STATUS_OK || !in->found) {
        return status; /* without a row, an earlier run has finished */
    }
    in->selection.id = in->target.row.id;
    status = claim_and_create(in, err);
    if (status != STATUS_OK && status != STATUS_UNKNOWN && !err->not_leader) { /* otherwise the next run continues */
        undo_creation(in, err);
    }
    return status;
}

int snapshot_run_create(const struct snapshot_owner *owner, struct op *op, struct error *err)
{
    struct creation creation = {.owner = owner, .op = op, .target.arena = op_arena(op)};
    return complete_creation(&creation, err);
}

struct step_row {
    struct snapshot_change change;
    const char *operation;
};

static int insert_step_row(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct step_row *in = ud;
    return insert_row(sql, &in->change, in->operation, err);
}

int snapshot_create_in_step(const struct snapshot_owner *owner, struct op *op, int64_t object,
                            const struct snapshot_request *request, struct error *err)
{
    struct arena arena; /* the threads of a bulk operation cannot share the operation's arena */
    arena_init(&arena);
    struct step_row row = {{.owner = owner, .request = request, .target.arena = &arena}, op_uuid(op)};
    struct creation creation = {.owner = owner,
                                .op = op,
                                .is_step = true,
                                .project = request->project,
                                .selection.object = object,
                                .target.arena = &arena};
    int status = write_step(op, "startup-snapshot", object, insert_step_row, &row, err);
    if (status == STATUS_OK) {
        status = complete_creation(&creation, err);
    }
    arena_clear(&arena);
    return status;
}
