/* The steps of evacuations and restorations (see steps.h). What a new leader must know is in rows: in the operation's own, whether it has changed the member's
 * state (metadata) and how it failed (err); in the instance's, where it belongs and whether it should run. */
#include "steps.h"

#include "homecoming.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/services/instances/relocation/stop_order.h"
#include "server/services/pools/remote.h"
#include "unattended.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

int transfer_open(struct op *op, struct transfer *out, struct error *err)
{
    const Covey__V1__UpdateMemberStateRequest *request =
        (const Covey__V1__UpdateMemberStateRequest *)op_request(op, &covey__v1__update_member_state_request__descriptor, err);
    if (request == NULL) {
        return err->code;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, op_member(op)); /* it may have another name by now */
    *out = (struct transfer){.op = op, .outcomes = {op_arena(op)}, .member = op_member(op), .name = arena_strdup(op_arena(op), member != NULL ? member->name : request->name), .mode = request->mode};
    view_unref(view);
    out->allows_stop = request->allow_stop;
    out->began_ms = time_mono_ms();
    return STATUS_OK;
}

static const char *operation_of(const struct transfer *transfer)
{
    return transfer->op != NULL ? op_uuid(transfer->op) : "plan";
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct transfer *transfer = ud;
    return pools_remote(sql, transfer->outcomes.arena, &transfer->remote_pools, err);
}

int transfer_find_pools(struct transfer *transfer, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, transfer, NULL, err);
}

bool cluster_of_one(void)
{
    const struct view *view = view_get();
    size_t count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        count += view->message->members[i]->state != MEMBER_PENDING;
    }
    view_unref(view);
    return count == 1;
}

void transfer_event(const struct transfer *transfer, const char *action)
{
    char *source = xasprintf("/1.0/cluster/members/%s", transfer->name);
    events_lifecycle(action, source, "default", op_requestor(transfer->op), NULL, NULL);
    free(source);
}

/* ---- the member's state ---- */

struct turn {
    struct transfer *transfer;
    enum member_state state;
    const struct error *why; /* of an undo, or of a failed end */
};

/* Whether an earlier run of the operation began, or the failure that it has ended with. */
static int read_earlier(struct sql *sql, const char *uuid, bool *began, struct error *err)
{
    struct error failure = ERROR_INIT;
    struct sql_stmt *s = sql_query(sql, "SELECT metadata, err, err_code FROM operations WHERE uuid = ?1", "s", uuid);
    while (sql_next(s)) {
        *began = sql_text(s, 0)[0] != '\0';
        if (sql_text(s, 1)[0] != '\0') {
            error_set(&failure, (enum status)sql_int(s, 2), "%s", sql_text(s, 1));
        }
    }
    int status = sql_done(s, err);
    if (status == STATUS_OK && failure.code != STATUS_OK) {
        *err = failure;
        status = (int)failure.code;
    }
    return status;
}

static int check_turn(struct sql *sql, void *ud, struct error *err)
{
    const struct turn *turn = ud;
    int64_t state = 0, others = 0;
    int status = sql_get_int(sql, &state, err, "SELECT state FROM nodes WHERE id = ?1", "i", (int64_t)turn->transfer->member);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (status == STATUS_OK && state == MEMBER_PENDING) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot evacuate or restore a pending cluster member");
    }
    if (status == STATUS_OK && turn->state == MEMBER_EVACUATED) {
        status = member_check_not_suspended(sql, turn->transfer->member, err);
    }
    bool unfinished = false; /* in service, but without all of its instances */
    if (status == STATUS_OK && state == MEMBER_CREATED) {
        status = homecoming_is_due(sql, turn->transfer->member, &unfinished, err);
    }
    if (status == STATUS_OK && state == (int64_t)turn->state && !unfinished) {
        return error_because(err, state == MEMBER_EVACUATED ? CAUSE_MEMBER_EVACUATED : CAUSE_NONE, STATUS_FAILED_PRECONDITION,
                             "Cluster member is already %s", state == MEMBER_EVACUATED ? "evacuated" : "restored");
    }
    status = status == STATUS_OK ? sql_get_int(sql, &others, err, "SELECT count(*) FROM operations WHERE node_id = ?1 AND uuid <> ?2 AND type IN (?3, ?4) AND status = ?5 AND metadata <> ''",
        "isiii", (int64_t)turn->transfer->member, operation_of(turn->transfer), (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE, (int64_t)OP_RUNNING) : status;
    return status == STATUS_OK && others > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member is still being %s",
                                                  turn->state == MEMBER_EVACUATED ? "restored" : "evacuated") : status;
}

/* For the incidents. A restore continues the absence that an evacuation has begun. */
static int record_begin(struct sql *sql, const struct turn *turn, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO nodes_transfers (node_id, began_date, changed_date) VALUES (?1, ?2, ?2)"
                    " ON CONFLICT (node_id) DO UPDATE SET changed_date = ?2, began_date ="
                    " CASE WHEN ?3 OR ?1 IN (SELECT node_id FROM nodes_healed) THEN ?2 ELSE began_date END",
                    "iii", (int64_t)turn->transfer->member, time_unix_ns(), (int64_t)(turn->state == MEMBER_EVACUATED));
}

static int write_end(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct turn *turn = ud;
    const int64_t member = (int64_t)turn->transfer->member;
    return turn->why != NULL ? sql_exec(sql, err, "DELETE FROM nodes_transfers WHERE node_id = ?1", "i", member)
                             : sql_exec(sql, err, "UPDATE nodes_transfers SET changed_date = ?2 WHERE node_id = ?1", "ii", member, time_unix_ns());
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct turn *turn = ud;
    const char *uuid = op_uuid(turn->transfer->op);
    int status = read_earlier(sql, uuid, &turn->transfer->again, err);
    if (status != STATUS_OK || turn->transfer->again) {
        return status;
    }
    status = check_turn(sql, ud, err);
    status = status == STATUS_OK ? record_begin(sql, turn, err) : status;
    status = status == STATUS_OK ? unattended_unmark(sql, turn->transfer->member, err) : status;
    status = status == STATUS_OK ? member_unmark_failed_over(sql, turn->transfer->member, err) : status;
    status = status == STATUS_OK ? sql_exec(sql, err, "UPDATE nodes SET state = ?2 WHERE id = ?1", "ii", (int64_t)turn->transfer->member, (int64_t)turn->state) : status;
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE operations SET metadata = '" TRANSFER_BEGUN_METADATA "' WHERE uuid = ?1", "s", uuid) : status;
}

static int write_undo(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct turn *turn = ud;
    int status = sql_exec(sql, err, "UPDATE nodes SET state = ?2 WHERE id = ?1", "ii", (int64_t)turn->transfer->member, (int64_t)turn->state);
    return status == STATUS_OK ? sql_exec(sql, err, "UPDATE operations SET err = ?2, err_code = ?3 WHERE uuid = ?1", "ssi", op_uuid(turn->transfer->op),
                                     turn->why->text, (int64_t)turn->why->code) : status;
}

int transfer_begin(struct transfer *transfer, enum member_state state, struct error *err)
{
    struct turn turn = {.transfer = transfer, .state = state};
    if (str_eq(transfer->mode, UNATTENDED_MODE)) {
        transfer->cause = state == MEMBER_EVACUATED ? TRANSFER_BEFORE_SHUTDOWN : TRANSFER_AFTER_SHUTDOWN;
        transfer->mode = "";
    }
    int status = daemon_write(the_daemon, NULL, write_begin, &turn, NULL, NULL, NULL, err);
    if (status == STATUS_OK) {
        crash_point("transfer:begun");
        view_propagate(the_daemon);
    }
    return status;
}

int transfer_check(struct transfer *transfer, enum member_state state, struct error *err)
{
    struct turn turn = {.transfer = transfer, .state = state};
    return daemon_read(the_daemon, DB_LINEARIZABLE, check_turn, &turn, NULL, err);
}

int transfer_end(struct transfer *transfer, int status, struct error *err)
{
    stop_order_forget_outages(transfer->op);
    if (status != STATUS_OK && relocation_resumes_after(err)) {
        return status;
    }
    if (transfer->member != 0) { /* a rebalance has none. Without this write, the effects are only reported sooner. */
        struct turn turn = {.transfer = transfer};
        if (status != STATUS_OK && !op_cancelled(transfer->op)) {
            turn.why = err;
        }
        (void)daemon_write(the_daemon, NULL, write_end, &turn, NULL, NULL, NULL, ERROR_IGNORED);
    }
    const int published = outcomes_publish(&transfer->outcomes, transfer->op, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? published : status;
}

int transfer_undo(struct transfer *transfer, enum member_state state, struct error *why)
{
    struct turn turn = {.transfer = transfer, .state = state, .why = why};
    struct error err = ERROR_INIT;
    if (relocation_resumes_after(why) || transfer->cause != TRANSFER_REQUESTED) {
        return (int)why->code;
    }
    if (op_write(transfer->op, "undo", write_undo, &turn, NULL, &err) != STATUS_OK) {
        *why = err; /* most likely another member leads: it runs the operation again */
    } else {
        view_propagate(the_daemon);
    }
    return (int)why->code;
}

/* ---- instances ---- */

struct listing {
    struct transfer *transfer;
    bool elsewhere;
    int64_t *list;
    size_t count;
};

static int read_list(struct sql *sql, void *ud, struct error *err)
{
    struct listing *in = ud;
    struct arena *arena = in->transfer->outcomes.arena;
    const int64_t member = (int64_t)in->transfer->member;
    int64_t total = 0;
    in->count = 0;
    int status = sql_get_int(sql, &total, err, "SELECT count(*) FROM instances", "");
    in->list = arena_alloc(arena, ((size_t)total + 1) * sizeof *in->list);
    struct sql_stmt *s = in->elsewhere
        ? sql_query(sql, "SELECT i.id FROM instances i JOIN projects p ON p.id = i.project_id"
                         " WHERE i.node_id <> ?1 AND i.phase = 0 AND (i.operation = ?2 OR EXISTS (SELECT 1 FROM instances_config c"
                         " WHERE c.instance_id = i.id AND c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes WHERE id = ?1)))"
                         " ORDER BY p.name, i.name", "is", member, operation_of(in->transfer))
        : sql_query(sql, "SELECT i.id FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.node_id = ?1 ORDER BY p.name, i.name", "i", member);
    while (status == STATUS_OK && in->count < (size_t)total && sql_next(s)) {
        in->list[in->count++] = sql_int(s, 0);
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

int transfer_list(struct transfer *transfer, bool elsewhere, int64_t **out, size_t *count, struct error *err)
{
    struct listing in = {.transfer = transfer, .elsewhere = elsewhere};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_list, &in, NULL, err);
    *out = in.list;
    *count = status == STATUS_OK ? in.count : 0;
    return status;
}
