/* WaitOperation without a thread per waiter: waiters hang on their operation, one timer thread (create.c) ends those whose time is over. */
#include "operations_private.h"

#include "proto/core/secret.h"
#include "proto/rpc/open_calls.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct waiter { /* one reference of the list, one of the call's done hook */
    atomic_int references;
    struct rpc_call *call;
    struct op *op; /* with a reference while listed */
    int64_t due_ms; /* INT64_MAX = for ever */
    bool listed;
    struct waiter *next;
};

static void waiter_unref(struct waiter *waiter)
{
    if (atomic_fetch_sub(&waiter->references, 1) == 1) {
        rpc_call_unref(waiter->call);
        free(waiter);
    }
}

void op__answer(struct waiter *waiters, struct op *op, const struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    Covey__V1__Operation *state = NULL;
    if (waiters != NULL) {
        pthread_mutex_lock(&ops.lock);
        for (struct waiter *waiter = waiters; waiter != NULL; waiter = waiter->next) {
            waiter->listed = false;
            ops.waiter_count--;
        }
        state = op__render_locked(op, &arena);
        pthread_mutex_unlock(&ops.lock);
    }
    while (waiters != NULL) {
        struct waiter *next = waiters->next;
        if (err != NULL) {
            rpc_finish(waiters->call, NULL, err->code, err);
        } else {
            rpc_finish(waiters->call, &op__shown_to(rpc_caller(waiters->call), state, op->project, &arena)->base, STATUS_OK, NULL);
        }
        op__unref(waiters->op);
        waiter_unref(waiters);
        waiters = next;
    }
    arena_clear(&arena);
}

static bool unhang_locked(struct waiter *waiter)
{
    for (struct waiter **at = &waiter->op->waiters; *at != NULL; at = &(*at)->next) {
        if (*at == waiter) {
            *at = waiter->next;
            waiter->next = NULL;
            return true;
        }
    }
    return false; /* being answered */
}

static void on_wait_done(struct rpc_call *call, void *ud)
{
    struct waiter *waiter = ud;
    pthread_mutex_lock(&ops.lock);
    bool mine = waiter->listed && unhang_locked(waiter);
    if (mine) {
        waiter->listed = false;
        ops.waiter_count--;
        op__unref_locked(waiter->op);
    }
    pthread_mutex_unlock(&ops.lock);
    if (mine) {
        rpc_finish(call, NULL, STATUS_CANCELLED, NULL);
        waiter_unref(waiter);
    }
    waiter_unref(waiter);
}

int64_t op__waiters_due(int64_t now_ms)
{
    int64_t next_ms = INT64_MAX;
    struct op *due_ops[64];
    struct waiter *due[64];
    size_t count = 0;
    pthread_mutex_lock(&ops.lock);
    for (struct op *op = ops.table; op != NULL && count < 64; op = op->hh.next) {
        struct waiter *list = NULL;
        for (struct waiter **at = &op->waiters; *at != NULL;) {
            struct waiter *waiter = *at;
            if (waiter->due_ms <= now_ms) {
                *at = waiter->next;
                waiter->next = list;
                list = waiter;
            } else {
                next_ms = waiter->due_ms < next_ms ? waiter->due_ms : next_ms;
                at = &waiter->next;
            }
        }
        if (list != NULL) {
            op__ref_locked(op);
            due_ops[count] = op;
            due[count++] = list;
        }
    }
    pthread_mutex_unlock(&ops.lock);
    for (size_t i = 0; i < count; i++) {
        op__answer(due[i], due_ops[i], NULL);
        op__unref(due_ops[i]);
    }
    return count == 64 ? now_ms : next_ms;
}

int op_timeout_parse(const char *text, int64_t *ms, struct error *err)
{
    enum { SECONDS_MAX = 1000000000 };
    *ms = -1;
    if (str_empty(text)) {
        return STATUS_OK;
    }
    char *end = NULL;
    const double seconds = strtod(text, &end);
    if (text[strspn(text, "0123456789.eE+-")] != '\0' || *end != '\0' || seconds < -SECONDS_MAX || seconds > SECONDS_MAX) {
        return error_invalid(err, "timeout", "Invalid timeout \"%.40s\": it must be a number of seconds up to %d, such as 30 or 0.5", text, SECONDS_MAX);
    }
    if (seconds >= 0) {
        *ms = (int64_t)(seconds * 1000 + 0.5);
    }
    return STATUS_OK;
}

/* The secret of one of the streams of an exec or console, or that of an upload by a stranger. */
bool op__secret_matches_locked(const struct op *op, const char *secret)
{
    const char *key;
    json_t *value;
    if (str_empty(secret)) {
        return false;
    }
    bool match = op->kind != NULL && op->kind->class == OP_TASK && secret_equal(json_string_value(json_object_get(op->metadata, "secret")), secret);
    json_object_foreach(json_object_get(op->metadata, "fds"), key, value) {
        match = match || secret_equal(json_string_value(value), secret);
    }
    return match;
}

static int check_caller_locked(const struct op *op, const struct caller *caller, const char *secret, struct error *err)
{
    if (caller->class == CALLER_NONE) {
        return op != NULL && op__secret_matches_locked(op, secret) ? STATUS_OK : error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    }
    return op != NULL && op__visible_locked(op, caller) ? STATUS_OK : op__not_found(err);
}

int op__wait(struct rpc_call *call, const Covey__V1__WaitOperationRequest *request, Covey__V1__Operation **response, struct error *err)
{
    int64_t ms = 0;
    if (op_timeout_parse(request->timeout, &ms, err) != STATUS_OK) {
        return err->code;
    }
    struct waiter *waiter = xcalloc(1, sizeof *waiter);
    pthread_mutex_lock(&ops.lock);
    struct op *op = op__find_locked(request->id);
    int status = op == NULL || !op->local ? op__ready_locked(err) : STATUS_OK;
    op = status == STATUS_OK ? op__find_locked(request->id) : NULL;
    if (status == STATUS_OK && op == NULL && rpc_caller(call)->class != CALLER_NONE) {
        pthread_mutex_unlock(&ops.lock);
        free(waiter);
        return op__history_find(call, request->id, response, err);
    }
    if (status == STATUS_OK) {
        status = check_caller_locked(op, rpc_caller(call), request->secret, err);
    }
    if (status == STATUS_OK && ops.waiter_count >= OPERATION_WAITERS_MAX) {
        status = error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "more than %d callers are waiting for operations", OPERATION_WAITERS_MAX);
    }
    if (status != STATUS_OK) {
        pthread_mutex_unlock(&ops.lock);
        free(waiter);
        return status;
    }
    if (op->local) { /* a join replaces the trust store */
        rpc_call_outlives_trust(call);
    } else {
        rpc_call_needs_project(call, op->project);
    }
    atomic_init(&waiter->references, 2);
    waiter->call = call;
    waiter->op = op;
    waiter->due_ms = ms < 0 ? INT64_MAX : time_mono_ms() + ms;
    waiter->listed = true;
    op__ref_locked(op);
    op->asked_afar = op->asked_afar || rpc_call_forwarded(call) > 0;
    ops.waiter_count++;
    bool now = op_final(op) || ms == 0;
    if (!now) {
        waiter->next = op->waiters;
        op->waiters = waiter;
        op__timer_wake_locked(waiter->due_ms);
    }
    pthread_mutex_unlock(&ops.lock);
    rpc_call_on_done(call, on_wait_done, waiter);
    if (now) {
        op__answer(waiter, op, NULL);
    }
    return RPC_LATER;
}
