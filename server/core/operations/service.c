/* covey.v1.Operations: list, get, wait, cancel; on the leader, or here for local operations (the dispatcher's route decides by op_is_local). */
#include "operations_private.h"
#include "covey/v1/operation.rpc.h"
#include "proto/rpc/roles.h"
#include "server/core/base/list_window.h"
#include "server/core/base/project.h"
#include "interrupt.h"
#include "job_interrupts.h"
#include "job_list.h"
#include "tokens.h"

#include "covey/internal/v1/control.pb-c.h"
#include "server/core/events/events.h"
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* Restricted clients see the operations of their projects, never tokens: these show their secret. */
bool op__visible_locked(const struct op *op, const struct caller *caller)
{
    if (caller->class == CALLER_NONE) {
        return false;
    }
    if (!caller->restricted) {
        return true;
    }
    if (op->kind != NULL && op->kind->class == OP_TOKEN) {
        return false;
    }
    return op__project_visible(caller, op->project);
}

/* The operation with a reference for the caller's critical section; waits for a new leader's records unless it is local. */
static int find_locked(const char *id, const struct caller *caller, struct op **out, struct error *err)
{
    *out = op__find_locked(id);
    if (*out == NULL || !(*out)->local) {
        if (op__ready_locked(err) != STATUS_OK) {
            return err->code;
        }
        *out = op__find_locked(id);
    }
    if (*out == NULL || (*out)->outcome_only || !op__visible_locked(*out, caller)) {
        return op__not_found(err);
    }
    return STATUS_OK;
}

static int get(struct rpc_call *call, const Covey__V1__GetOperationRequest *request, Covey__V1__Operation **response,
               struct error *err, void *ud)
{
    struct op *op = NULL;
    pthread_mutex_lock(&ops.lock);
    int status = find_locked(request->id, rpc_caller(call), &op, err);
    if (status == STATUS_OK) {
        *response = op__shown_to(rpc_caller(call), op__render_locked(op, rpc_arena(call)), op->project, rpc_arena(call));
    }
    pthread_mutex_unlock(&ops.lock);
    return status == STATUS_NOT_FOUND ? op__history_find(call, request->id, response, err) : status;
}

/* ---- list ---- */

static int by_creation(const void *a, const void *b)
{
    const struct op *x = *(struct op *const *)a, *y = *(struct op *const *)b;
    return x->created_ns != y->created_ns ? (x->created_ns < y->created_ns ? -1 : 1) : strcmp(x->uuid, y->uuid);
}

static bool wanted(const struct op *op, const Covey__V1__ListOperationsRequest *request, const struct caller *caller)
{
    return !op->outcome_only && !op__is_quiet(op, op->status) && op__visible_locked(op, caller) &&
           (request->all_projects || op->project[0] == '\0' || strcmp(op->project, project_or_default(request->project)) == 0);
}

/* Applies the request's filter to a list that is no page. */
static bool matches(const struct op *op, const struct list_window *window, const struct caller *caller)
{
    if (window == NULL || window->filter == NULL || list_window_is_page(window)) {
        return true;
    }
    struct arena arena;
    arena_init(&arena);
    const bool match = list_window_matches(window, &op__shown_to(caller, op__render_locked(op, &arena), op->project, &arena)->base);
    arena_clear(&arena);
    return match;
}

static int by_uuid(const void *a, const void *b)
{
    return strcmp((*(struct op *const *)a)->uuid, (*(struct op *const *)b)->uuid);
}

static void fill_page(struct rpc_call *call, struct op **list, size_t count, Covey__V1__ListOperationsResponse *out)
{
    struct list_window *window = list_window_of(call);
    struct arena *arena = rpc_arena(call);
    const char *from = list_window_from(window, LIST_START);
    qsort(list, count, sizeof *list, by_uuid);
    out->items = arena_alloc(arena, (count + 1) * sizeof *out->items);
    for (size_t i = 0; i < count && from != NULL; i++) {
        if (strcmp(list[i]->uuid, from) < 0) {
            continue;
        }
        if (!list_window_take(window, LIST_KEY(list[i]->uuid))) {
            break;
        }
        out->items[out->n_items++] = op__shown_to(rpc_caller(call), op__render_locked(list[i], arena), list[i]->project, arena);
    }
}

static void add_entry(struct buf *out, const struct op *op, const struct caller *caller, bool full)
{
    if (!full) {
        buf_printf(out, "\"/1.0/operations/%s\"", op->uuid);
        return;
    }
    struct arena arena;
    arena_init(&arena);
    codec_to_json(&op__shown_to(caller, op__render_locked(op, &arena), op->project, &arena)->base, out);
    arena_clear(&arena);
}

/* {"running":[…],"success":[…]} */
static void write_groups(struct op **list, size_t count, const struct caller *caller, bool full, struct buf *out)
{
    static const enum op_status statuses[] = {OP_CANCELLED, OP_CANCELLING, OP_FAILURE, OP_PENDING, OP_RUNNING, OP_SUCCESS};
    bool first_group = true;
    buf_puts(out, "{");
    for (size_t g = 0; g < sizeof statuses / sizeof *statuses; g++) {
        bool first = true;
        for (size_t i = 0; i < count; i++) {
            if (list[i]->status != statuses[g]) {
                continue;
            }
            if (first) {
                char name[16];
                snprintf(name, sizeof name, "%s", op_status_name(statuses[g]));
                name[0] = (char)tolower((unsigned char)name[0]);
                buf_printf(out, "%s\"%s\":[", first_group ? "" : ",", name);
            } else {
                buf_puts(out, ",");
            }
            add_entry(out, list[i], caller, full);
            first = first_group = false;
        }
        buf_puts(out, first ? "" : "]");
    }
    buf_puts(out, "}");
}

static int list(struct rpc_call *call, const Covey__V1__ListOperationsRequest *request,
                Covey__V1__ListOperationsResponse **response, struct error *err, void *ud)
{
    struct buf text = {0};
    size_t count = 0;
    const struct list_window *window = list_window_of(call);
    Covey__V1__ListOperationsResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__list_operations_response__init(out);
    *response = out;
    pthread_mutex_lock(&ops.lock);
    int status = op__ready_locked(err);
    if (status == STATUS_OK) {
        struct op **matching = xcalloc(HASH_COUNT(ops.table) + 1, sizeof *matching);
        for (struct op *op = ops.table; op != NULL; op = op->hh.next) {
            if (wanted(op, request, rpc_caller(call)) && matches(op, window, rpc_caller(call))) {
                matching[count++] = op;
            }
        }
        if (list_window_is_page(window)) {
            fill_page(call, matching, count, out);
        } else {
            qsort(matching, count, sizeof *matching, by_creation);
            write_groups(matching, count, rpc_caller(call), request->recursion != 0, &text);
        }
        free(matching);
    }
    pthread_mutex_unlock(&ops.lock);
    if (status == STATUS_OK && !list_window_is_page(window)) {
        out->operations = codec_struct_from_json(text.data, rpc_arena(call), err);
        status = out->operations != NULL ? STATUS_OK : (int)err->code;
    }
    buf_free(&text);
    return status;
}

/* ---- wait and cancel ---- */

static int wait_handler(struct rpc_call *call, const Covey__V1__WaitOperationRequest *request,
                        Covey__V1__Operation **response, struct error *err, void *ud)
{
    return op__wait(call, request, response, err);
}

static void cancelled_event(struct rpc_call *call, const char *uuid, const char *project)
{
    char source[64];
    snprintf(source, sizeof source, "/1.0/operations/%s", uuid);
    events_lifecycle("operation-cancelled", source, project, rpc_caller(call), NULL, NULL);
}

struct revoking {
    struct rpc_call *call;
    struct op *op;
};

static void revoked(void *ud)
{
    const struct revoking *in = ud;
    op_token_ended(in->op->uuid, OP_CANCELLED);
}

static int revoke_token(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct revoking *in = ud;
    int status = token_drop(sql, in->op->uuid, false, err);
    if (status == STATUS_OK) {
        cancelled_event(in->call, in->op->uuid, in->op->project);
        db_then(revoked, ud);
    }
    return status;
}

void op__mark_cancelled_locked(struct op *op)
{
    op->cancelled = true;
    op->status = OP_CANCELLING;
    op->updated_ns = time_unix_ns();
}

void op__announce_cancellation(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    void (*fn)(struct op *, void *) = op->on_cancel;
    void *fn_ud = op->on_cancel_ud;
    const bool has_ended = op_final(op);
    op->on_cancel = NULL;
    pthread_mutex_unlock(&ops.lock);
    if (!has_ended) {
        op__emit(op);
        job__cancel_waits(op->uuid);
    }
    if (fn != NULL) {
        fn(op, fn_ud);
    }
}

bool op__cancel(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    bool first = !op->cancelled && !op_final(op) && !op->is_past_switch;
    if (first) {
        op__mark_cancelled_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
    if (first) {
        op__announce_cancellation(op);
    }
    return first;
}

static int write_cancelled(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct op *op = ud;
    return sql_exec(sql, err, "UPDATE operations SET may_cancel = ?2 WHERE uuid = ?1", "si", op->uuid, (int64_t)OPERATION_STORED_CANCELLED);
}

/* The answer waits for a write, so that the next leader does not resume the work. Streams end with their leader anyway. */
static int cancel_task(struct rpc_call *call, struct op *op, struct error *err)
{
    if (op__cancel(op)) {
        cancelled_event(call, op->uuid, op->project);
    }
    pthread_mutex_lock(&ops.lock);
    const bool is_cancelled = op->cancelled;
    pthread_mutex_unlock(&ops.lock);
    if (!is_cancelled) { /* it has just ended, or passed its switch */
        return error_set(err, STATUS_INVALID_ARGUMENT, "This operation can't be cancelled");
    }
    return op->local || op->kind->class != OP_TASK ? STATUS_OK : daemon_write(the_daemon, NULL, write_cancelled, op, NULL, NULL, NULL, err);
}

static int cancel(struct rpc_call *call, const Covey__V1__CancelOperationRequest *request, Covey__V1__Empty **response,
                  struct error *err, void *ud)
{
    struct op *op = NULL;
    pthread_mutex_lock(&ops.lock);
    int status = find_locked(request->id, rpc_caller(call), &op, err);
    if (status == STATUS_OK) {
        status = rpc_require_role(rpc_caller(call), op->project, RPC_ROLE_OPERATOR, err);
    }
    if (status == STATUS_OK && op_final(op)) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Only running operations can be cancelled");
    } else if (status == STATUS_OK && !op__may_cancel_locked(op)) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "This operation can't be cancelled");
    }
    if (status == STATUS_OK) {
        op__ref_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
    Covey__V1__Operation *ended = NULL;
    if (status == STATUS_NOT_FOUND && op__history_find(call, request->id, &ended, ERROR_IGNORED) == STATUS_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only running operations can be cancelled");
    }
    if (status == STATUS_OK) {
        struct revoking revoking = {call, op};
        status = op->kind->class == OP_TOKEN ? daemon_write_call(call, "cancel", revoke_token, &revoking, NULL, NULL, err) : cancel_task(call, op, err);
        op__unref(op);
    }
    return status;
}

/* ---- covey.internal.v1.Control/LocateOperation ---- */

int op_locate(const char *uuid, uint64_t *member, char **project, struct arena *arena, struct error *err)
{
    pthread_mutex_lock(&ops.lock);
    const struct op *op = op__find_locked(uuid);
    int status = op != NULL && op->local ? STATUS_OK : op__ready_locked(err);
    if (status == STATUS_OK) {
        op = op__find_locked(uuid);
        status = op != NULL ? STATUS_OK : error_because(err, CAUSE_NO_OPERATION, STATUS_NOT_FOUND, "Operation not found");
    }
    *member = status != STATUS_OK ? 0 : op->member != 0 ? op->member : daemon_id(ops.daemon);
    *project = arena_strdup(arena, status == STATUS_OK ? op->project : "");
    pthread_mutex_unlock(&ops.lock);
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Operations, ListOperations, list),
    RPC_METHOD(Api_Operations, GetOperation, get),
    RPC_METHOD(Api_Operations, WaitOperation, wait_handler),
    RPC_METHOD(Api_Operations, CancelOperation, cancel),
    RPC_METHOD(Api_Operations, Connect, op__connect),
};

void op__bind(void)
{
    rpc_bind("covey.v1.Operations", bindings, sizeof bindings / sizeof *bindings, NULL);
    jobs__bind();
}
