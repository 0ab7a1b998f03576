/* Renames, updates, deletes and restores snapshots. */
#include "names.h"
#include "private.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/transfer/copies.h"
#include "server/services/transfer/failure.h"

/* ---- renaming and updating: both take effect with the first write ---- */

static int write_name(struct sql *sql, struct snapshot_change *change, const char *operation, struct error *err)
{
    const struct snapshot_owner *owner = change->owner;
    const struct snapshot_request *request = change->request;
    struct snapshot_target *target = &change->target;
    bool taken = false;
    if (snapshot__find(owner, sql, request, target, err) != STATUS_OK ||
        snapshot_name_taken(sql, owner->table, target->object.id, request->new_name, &taken, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken) {
        return owner->name_conflict(target->object.name, request->new_name, true, err);
    }
    target->row.name = request->new_name;
    if (snapshot_row_store(sql, owner->table, &target->row, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    owner->emit(target, "renamed", change->requestor, snapshot_event_context("old_name", request->name, target->arena));
    return STATUS_OK;
}

int snapshot_rename(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err)
{
    struct snapshot_change change = {.owner = owner, .request = request, .write = write_name};
    if (snapshot_name_check_new(request->new_name, err) != STATUS_OK) {
        return error_field(err, "name");
    }
    return snapshot__submit(call, &change, owner->rename_kind, out, err);
}

struct change_run {
    const struct snapshot_owner *owner;
    struct op *op;
    struct snapshot_request request;
    struct snapshot_target target;
    bool gone; /* nothing is left to do */
    struct snapshot_companions companions;
};

/* Turns NOT_FOUND into in->gone. */
static int accept_gone(struct change_run *in, const struct error *lookup, struct error *err)
{
    in->gone = lookup->code == STATUS_NOT_FOUND;
    if (in->gone || lookup->code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = *lookup;
    return (int)err->code;
}

static int read_renamed(struct sql *sql, void *ud, struct error *err)
{
    struct change_run *in = ud;
    struct error lookup = ERROR_INIT;
    snapshot_target_find(in->owner, sql, &in->request, &in->target, &lookup);
    return accept_gone(in, &lookup, err);
}

int snapshot_run_rename(const struct snapshot_owner *owner, struct op *op, struct error *err)
{
    struct change_run in = {.owner = owner, .op = op, .target.arena = op_arena(op)};
    if (owner->link == NULL) {
        return STATUS_OK;
    }
    if (snapshot__stored_request(op, &in.request, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_renamed, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in.gone) { /* otherwise a later rename or deletion takes care of the link */
        owner->link(&in.target);
    }
    return STATUS_OK;
}

/* A companion expires with the last snapshot that it belongs to. */
static int update_companions(struct sql *sql, const struct snapshot_change *change, struct error *err)
{
    struct snapshot_companions companions;
    if (snapshot_companions_find(change->owner, sql, &change->target, "", &companions, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < companions.count; i++) {
        struct snapshot_target *one = &companions.items[i];
        struct companion_sharers sharers;
        if (companions.find_sharers(sql, &change->target, one, &sharers, err) != STATUS_OK) {
            return (int)err->code;
        }
        one->row.expires_ns =
            sharers.exist ? snapshot_later_expiry(change->expires_ns, sharers.expires_ns) : change->expires_ns;
        if (snapshot_row_store(sql, companions.owner->table, &one->row, "", err) != STATUS_OK) {
            return (int)err->code;
        }
        companions.owner->emit(one, "updated", change->requestor, NULL);
    }
    return STATUS_OK;
}

static int write_update(struct sql *sql, struct snapshot_change *change, const char *operation, struct error *err)
{
    const struct snapshot_owner *owner = change->owner;
    struct snapshot_target *target = &change->target;
    if (snapshot__find(owner, sql, change->request, target, err) != STATUS_OK ||
        owner->update(sql, change->request, target, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool changes_expiry = !change->request->keeps_expiry && target->row.expires_ns != change->expires_ns;
    if (changes_expiry) {
        target->row.expires_ns = change->expires_ns;
    }
    if (snapshot_row_store(sql, owner->table, &target->row, "", err) != STATUS_OK ||
        (changes_expiry && update_companions(sql, change, err) != STATUS_OK)) {
        return (int)err->code;
    }
    owner->emit(target, "updated", change->requestor, NULL);
    return STATUS_OK;
}

int snapshot_update(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err)
{
    struct snapshot_change change = {.owner = owner, .request = request, .write = write_update};
    return snapshot__submit(call, &change, owner->update_kind, out, err);
}

/* ---- deleting ---- */

static struct copied_source as_source(const struct snapshot_change *change)
{
    return (struct copied_source){job_kind_object(change->owner->job_kind), change->target.object.id,
                                  change->target.row.id};
}

static int read_deleted(struct sql *sql, void *ud, struct error *err)
{
    struct snapshot_change *change = ud;
    return snapshot__find(change->owner, sql, change->request, &change->target, err);
}

static int write_deleting(struct sql *sql, struct snapshot_change *change, const char *operation, struct error *err)
{
    const struct snapshot_owner *owner = change->owner;
    if (snapshot__find(owner, sql, change->request, &change->target, err) != STATUS_OK ||
        copied_source_check_unread(sql, as_source(change), change->requestor, err) != STATUS_OK ||
        (owner->check_delete != NULL && owner->check_delete(&change->target.object, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return owner->hides_deleted ? snapshot_row_store(sql, owner->table, &change->target.row, operation, err)
                                : STATUS_OK;
}

int snapshot_delete(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err)
{
    struct snapshot_change change = {.owner = owner, .request = request, .write = write_deleting};
    struct snapshot_change found = {.owner = owner, .request = request, .target.arena = rpc_arena(call)};
    /* A missing snapshot is left to the write, which knows whether this request has been accepted before. */
    if (daemon_read(the_daemon, DB_LOCAL, read_deleted, &found, NULL, ERROR_IGNORED) == STATUS_OK &&
        copied_source_await_unread(as_source(&found), rpc_caller(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    return snapshot__submit(call, &change, owner->delete_kind, out, err);
}

static int read_deletion(struct sql *sql, void *ud, struct error *err)
{
    struct change_run *in = ud;
    const struct snapshot_owner *owner = in->owner;
    struct error lookup = ERROR_INIT;
    if (volume_op_earlier_failure(sql, in->op, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (owner->hides_deleted) {
        snapshot_target_load(owner, sql, (struct snapshot_selection){.operation = op_uuid(in->op)}, &in->target,
                             &lookup);
    } else if (owner->find(sql, &in->request, &in->target, &lookup) == STATUS_OK) {
        in->target.row.name = in->request.name;
        owner->load_volumes(sql, &in->target, &lookup);
    }
    return accept_gone(in, &lookup, err);
}

/* A companion stays for as long as another snapshot needs it. */
static int drop_companion(struct sql *sql, const struct change_run *in, const struct snapshot_target *one,
                          struct error *err)
{
    const struct snapshot_selection selection = {.id = one->row.id, .operation = ""};
    struct companion_sharers sharers;
    int64_t count = 0;
    if (in->companions.find_sharers(sql, &in->target, one, &sharers, err) != STATUS_OK ||
        (!sharers.exist && snapshot_rows_drop(sql, in->companions.owner->table, selection, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (count > 0) {
        in->companions.owner->emit(one, "deleted", op_requestor(in->op), NULL);
    }
    return STATUS_OK;
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct change_run *in = ud;
    const struct snapshot_owner *owner = in->owner;
    const struct snapshot_selection selection = {.id = in->target.row.id,
                                                 .object = in->target.object.id,
                                                 .name = in->target.row.name,
                                                 .operation = owner->hides_deleted ? op_uuid(in->op) : ""};
    int64_t count = 0;
    if (snapshot_rows_drop(sql, owner->table, selection, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 && !owner->hides_deleted) { /* a hidden row disappears only when the object is deleted or moved */
        return snapshot_not_found(selection.name, err);
    }
    for (size_t i = 0; i < in->companions.count; i++) {
        if (drop_companion(sql, in, &in->companions.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_companions(struct sql *sql, void *ud, struct error *err)
{
    struct change_run *in = ud;
    return in->request.with_companions ? snapshot_companions_find(in->owner, sql, &in->target, "", &in->companions, err)
                                       : in->owner->find_dependents(sql, &in->target, &in->companions, err);
}

/* The caller has claimed the object. */
static int delete_locked(struct change_run *in, struct error *err)
{
    struct job_request request = {.wait = JOB_WAIT_USER, .is_nested = true};
    AUTO(job_end) struct job *job = NULL;
    if ((in->request.with_companions || in->owner->find_dependents != NULL) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_companions, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    snapshot_companions_add_claims(&in->companions, &request, in->target.arena);
    if (job_begin(&request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return op_write(in->op, "removed", write_removed, in, NULL, err);
}

static int write_visible(struct sql *sql, void *operation, struct buf *result, struct error *err)
{
    for (const struct snapshot_owner *const *owner = snapshot__owners(); *owner != NULL; owner++) {
        char text[128];
        snprintf(text, sizeof text, "UPDATE %s SET operation = '' WHERE operation = ?1", (*owner)->table->name);
        if ((*owner)->hides_deleted && sql_exec(sql, err, text, "s", operation) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int snapshot_run_delete(const struct snapshot_owner *owner, struct op *op, struct error *err)
{
    struct change_run in = {.owner = owner, .op = op, .target.arena = op_arena(op)};
    const struct snapshot_object *object = &in.target.object;
    if ((!owner->hides_deleted && snapshot__stored_request(op, &in.request, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_deletion, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.gone) {
        return STATUS_OK; /* an earlier run has finished, or the snapshot was deleted with its object */
    }
    AUTO(job_end) struct job *job = NULL;
    /* The job waits for a move, copy or restore that may be using the snapshot. */
    if ((in.target.volume->pool != NULL && owner->check_mounted(object->member, in.target.volume, err) != STATUS_OK) ||
        job_begin_one(owner->job_kind, object->id, JOB_WAIT_USER, &job, err) != STATUS_OK) {
        if (owner->hides_deleted) {
            volume_op_undo(op, write_visible, err);
        }
        return (int)err->code;
    }
    const int status = delete_locked(&in, err);
    job_end(&job);
    if (status != STATUS_OK) {
        return status;
    }
    copies_remove(object->uuid);
    for (size_t i = 0; i < in.companions.count; i++) {
        copies_remove(in.companions.items[i].object.uuid);
    }
    return STATUS_OK;
}

/* ---- restoring ---- */

int snapshot_restore_content(const struct snapshot_owner *owner, const struct snapshot_target *target,
                             struct error *err)
{
    Covey__Internal__V1__RestoreVolumeRequest request = COVEY__INTERNAL__V1__RESTORE_VOLUME_REQUEST__INIT;
    request.volume = target->volume;
    request.volume->arrives = true; /* the disk may have shrunk since */
    request.snapshot = target->snapshot_volume;
    const int status = agent_restore_volume(to_agent_as_leader(target->object.member, target->arena, owner->copy_ms),
                                            &request, NULL, err);
    crash_point("restore:done");
    return status;
}
