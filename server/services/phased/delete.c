/* Deletes an object: first from the members and then from the database, so that no member's part is forgotten. */
#include "phased_private.h"

#include "server/cluster/members.h"
#include "server/core/base/stored_names.h"
#include <stdio.h>

static int record_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct phased_task *task = ud;
    const char *text = PHASED_SQL(task->kind, "UPDATE $T_nodes SET state = ?3 WHERE $R = ?1 AND node_id = ?2");
    return sql_exec(sql, err, text, "iii", task->object, (int64_t)task->member, (int64_t)PHASED_PENDING);
}

int phased__unmake(struct phased_task *task, struct arena *arena, struct error *err)
{
    if (task->kind->unmake(task, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_write(the_daemon, NULL, record_removed, task, NULL, NULL, NULL, err);
}

int phased__forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct phased_object *object = ud;
    return sql_exec(sql, err, PHASED_SQL(object->kind, "DELETE FROM $T WHERE id = ?1"), "i", object->id);
}

struct removal {
    const struct phased_request *request;
    struct arena *arena;
    struct phased_row row;
    struct phased_task *tasks;
    size_t count;
    bool missing; /* the object does not exist */
};

static int check_removable(struct sql *sql, struct removal *in, struct error *err)
{
    const struct phased_request *request = in->request;
    if (request->check != NULL && request->check(sql, request->ud, err) != STATUS_OK) {
        return err->code;
    }
    int status = phased_load_in(sql, request->kind, request->project, request->name, &in->row, in->arena, err);
    in->missing = status == STATUS_NOT_FOUND && err->cause == request->kind->missing;
    if (status != STATUS_OK) {
        return status;
    }
    return request->kind->unused(sql, &in->row, err);
}

static int load_removal(struct sql *sql, void *ud, struct error *err)
{
    struct removal *in = ud;
    if (check_removable(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    if (in->row.state == PHASED_PENDING) { /* No host has anything of a pending object. */
        return STATUS_OK;
    }
    return phased_tasks_load(sql, in->request->kind, &in->row, -1, &in->tasks, &in->count, in->arena, err);
}

/* Marks the object as Errored, so that nothing can start to use it. */
static int begin_removal(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    if (check_removable(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err, PHASED_SQL(in->request->kind, "UPDATE $T SET state = ?2 WHERE id = ?1 AND state = ?3"),
                    "iii", in->row.id, (int64_t)PHASED_ERRORED, (int64_t)PHASED_CREATED);
}

static int delete_row(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct removal *in = ud;
    struct phased_object object = {.kind = in->request->kind, .id = in->row.id};
    if (stored_names_follow(sql, object.kind->table, object.id, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return phased__forget(sql, &object, result, err);
}

static void emit_deleted(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct phased_request *request = ((const struct removal *)work)->request;
    request->tell(call, request->name);
}

static int run_removal(struct rpc_call *call, struct removal *in, struct error *err)
{
    static const struct change_kind deletion = {.step = "delete", .write = delete_row, .tell = emit_deleted};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, load_removal, in, NULL, err) != STATUS_OK ||
        (in->count > 0 && !in->request->members_catch_up && members_all_up(err) != STATUS_OK)) {
        return err->code;
    }
    if (in->request->empty != NULL) {
        in->request->empty(in->row.id);
    }
    if (daemon_write_call(call, "begin", begin_removal, in, NULL, NULL, err) != STATUS_OK ||
        phased_tasks_run(in->tasks, in->count, phased__unmake, err) != STATUS_OK) {
        return err->code;
    }
    phased__crash_point(in->request->kind, "removed");
    return change_write(call, &deletion, in, NULL, NULL, err);
}

static int refuse_missing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct phased_kind *kind = ud;
    return error_because(err, kind->missing, STATUS_NOT_FOUND, "%s not found", kind->title);
}

/* Deletes an object that exists on members. */
static int remove_everywhere(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct removal *in = ud;
    const struct phased_request *request = in->request;
    if (phased_lock(request->kind, request->name, err) != STATUS_OK) {
        return err->code;
    }
    int status = run_removal(call, in, err);
    phased_unlock(request->kind, request->name);
    if (status == STATUS_NOT_FOUND && in->missing) { /* A repeated call succeeds if its first attempt did. */
        status = daemon_write_call(call, "delete", refuse_missing, (void *)request->kind, NULL, NULL, err);
    }
    if (status == STATUS_OK) {
        request->gone(request->name);
    }
    return status;
}

/* Deletes a pending object at once, without the object's lock. Any other takes the detour. */
static int forget_defined(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    if (check_removable(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    return in->row.state == PHASED_PENDING ? delete_row(sql, in, result, err) : CHANGE_BLOCKS;
}

static int after_deletion(struct rpc_call *call, void *work, const struct db_written *written,
                          ProtobufCMessage **response, struct error *err)
{
    const struct phased_request *request = ((const struct removal *)work)->request;
    request->gone(request->name);
    return STATUS_OK;
}

int phased_delete(struct rpc_call *call, const struct phased_request *request, struct error *err)
{
    static const struct change_kind deletion = {.step = "delete",
                                                .write = forget_defined,
                                                .tell = emit_deleted,
                                                .then = after_deletion,
                                                .then_blocks = true,
                                                .detour = remove_everywhere};
    struct arena *arena = rpc_arena(call);
    const struct removal in = {.request = arena_memdup(arena, request, sizeof *request), .arena = arena};
    return change_start(call, &deletion, &in, sizeof in, err);
}
