/* Removing objects that every member has a part of: from the members first, so that nothing is forgotten that is there.
 * */
#include "phased_private.h"

#include "server/cluster/members.h"
#include <stdio.h>

static int unmade_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct phased_task *task = ud;
    const char *text = PHASED_SQL(task->kind, "UPDATE $T_nodes SET state = 0 WHERE $R = ?1 AND node_id = ?2");
    return sql_exec(sql, err, text, "ii", task->object, (int64_t)task->member);
}

int phased__unmake(struct phased_task *task, struct arena *arena, struct error *err)
{
    int status = task->kind->unmake(task, arena, err);
    return status == STATUS_OK ? daemon_write(the_daemon, NULL, unmade_write, task, NULL, NULL, NULL, err) : status;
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
    bool missing; /* there is no such object (any more) */
};

static int check(struct sql *sql, struct removal *in, struct error *err)
{
    const struct phased_request *request = in->request;
    if (request->check != NULL && request->check(sql, request->ud, err) != STATUS_OK) {
        return err->code;
    }
    int status = phased_load(sql, request->kind, request->name, &in->row, in->arena, err);
    in->missing = status == STATUS_NOT_FOUND;
    return status == STATUS_OK ? request->kind->unused(sql, &in->row, err) : status;
}

static int load(struct sql *sql, void *ud, struct error *err)
{
    struct removal *in = ud;
    if (check(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    if (in->row.state == PHASED_PENDING) { /* only defined: it touched no host */
        return STATUS_OK;
    }
    return phased_tasks_load(sql, in->request->kind, &in->row, -1, &in->tasks, &in->count, in->arena, err);
}

/* From here on nobody can begin to use it. */
static int begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    if (check(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err, PHASED_SQL(in->request->kind, "UPDATE $T SET state = 2 WHERE id = ?1 AND state = 1"), "i",
                    in->row.id);
}

static int forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct removal *in = ud;
    struct phased_object object = {.kind = in->request->kind, .id = in->row.id};
    return phased__forget(sql, &object, result, err);
}

static void forget_tell(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct phased_request *request = ((const struct removal *)work)->request;
    request->tell(call, request->name);
}

static int steps(struct rpc_call *call, struct removal *in, struct error *err)
{
    static const struct change_kind deletion = {.step = "delete", .write = forget, .tell = forget_tell};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, load, in, NULL, err) != STATUS_OK ||
        (in->count > 0 && members_all_up(err) != STATUS_OK) ||
        daemon_write_call(call, "begin", begin, in, NULL, NULL, err) != STATUS_OK ||
        phased_tasks_run(in->tasks, in->count, phased__unmake, err) != STATUS_OK) {
        return err->code;
    }
    phased__crash_point(in->request->kind, "removed");
    return change_write(call, &deletion, in, NULL, NULL, err);
}

static int nothing_there(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct phased_kind *kind = ud;
    return error_set(err, STATUS_NOT_FOUND, "%s not found", kind->title);
}

/* Members have a part of it. */
static int remove_everywhere(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct removal *in = ud;
    const struct phased_request *request = in->request;
    if (phased_lock(request->kind, request->name, err) != STATUS_OK) {
        return err->code;
    }
    int status = steps(call, in, err);
    phased_unlock(request->kind, request->name);
    if (status == STATUS_NOT_FOUND && in->missing) { /* a success for a repeated call whose first try came through */
        status = daemon_write_call(call, "delete", nothing_there, (void *)request->kind, NULL, NULL, err);
    }
    if (status == STATUS_OK) {
        request->gone();
    }
    return status;
}

/* What is only defined touched no host: it needs no more than this, and waits for nobody who works on the object. */
static int forget_defined(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    if (check(sql, in, err) != STATUS_OK) {
        return err->code;
    }
    return in->row.state == PHASED_PENDING ? forget(sql, in, result, err) : CHANGE_BLOCKS;
}

static int forgotten(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
                     struct error *err)
{
    ((const struct removal *)work)->request->gone();
    return STATUS_OK;
}

int phased_delete(struct rpc_call *call, const struct phased_request *request, struct error *err)
{
    static const struct change_kind deletion = {.step = "delete",
                                                .write = forget_defined,
                                                .tell = forget_tell,
                                                .then = forgotten,
                                                .then_blocks = true,
                                                .detour = remove_everywhere};
    struct arena *arena = rpc_arena(call);
    const struct removal in = {.request = arena_memdup(arena, request, sizeof *request), .arena = arena};
    return change_start(call, &deletion, &in, sizeof in, err);
}
