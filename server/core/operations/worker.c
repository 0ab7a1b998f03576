/* Workers: threads made on demand that run operations, and how an operation ends.
 *
 * At the end one UPDATE stores state, metadata and error; then the state in memory changes, the event goes out and waiters are answered. When the outcome
 * of a run is unclear (leadership lost, or a write with unknown result), the record stays as it is: the next leader runs it again, or this one if it still leads. */
#include "operations_private.h"
#include "rerun.h"

#include "ends.h"
#include "job_owner.h"
#include "proto/rpc/error_details.h"
#include "proto/rpc/refusal.h"
#include "server/core/audit/audit.h"
#include "server/core/events/events.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void *worker_main(void *ud);

static void (*exhaustion_noticed)(void);

void op_watch_exhaustion(void (*noticed)(void))
{
    exhaustion_noticed = noticed;
}

void op__init_workers(void)
{
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&ops.work, &attr);
    pthread_cond_init(&ops.changed, &attr);
    pthread_cond_init(&ops.timer, &attr);
    pthread_condattr_destroy(&attr);
    ops.queue_tail = &ops.queue;
}

static bool spawn_locked(void)
{
    pthread_t thread;
    pthread_attr_t attr;
    pthread_attr_init(&attr);
    pthread_attr_setstacksize(&attr, OPERATION_THREAD_STACK_BYTES);
    pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
    int rc = pthread_create(&thread, &attr, worker_main, NULL);
    pthread_attr_destroy(&attr);
    if (rc == 0) {
        pthread_setname_np(thread, "operation");
        ops.threads++;
    } else {
        log_warn("operation.thread", "error=\"%s\"", strerror(rc));
    }
    return rc == 0;
}

void op__respawn_locked(void)
{
    if (ops.queue != NULL && ops.threads == 0 && !spawn_locked()) {
        ops.queue->due_ms = time_mono_ms() + OPERATION_RETRY_MS;
        op__timer_wake_locked(ops.queue->due_ms);
    }
}

void op__start_locked(struct op *op)
{
    covey_assert(!op->running && !op_final(op));
    op->due_ms = 0;
    op->waits_for_client = op__must_wait_locked(op);
    if (op->waits_for_client) {
        return;
    }
    op__ref_locked(op);
    op->running = true;
    op->next = NULL;
    *ops.queue_tail = op;
    ops.queue_tail = &op->next;
    unsigned waiting = 0;
    for (struct op *queued = ops.queue; queued != NULL && waiting <= ops.idle; queued = queued->next) {
        waiting++;
    }
    if (waiting > ops.idle && ops.threads < OPERATION_RUNNING_MAX && !spawn_locked()) {
        if (ops.threads == 0) { /* nobody would ever take it: try again later */
            op->due_ms = time_mono_ms() + OPERATION_RETRY_MS;
            op__timer_wake_locked(op->due_ms);
        }
    }
    pthread_cond_signal(&ops.work);
}

/* ---- the end ---- */

struct end {
    struct op *op;
    enum op_status status;
    const char *err;
    int err_code;
    char *metadata, *resources;
    const Covey__V1__Operation *shown;
    struct waiter *waiters;
};

/* What one sees must be so before one hears of it. */
static void end_settled(void *ud)
{
    struct end *end = ud;
    pthread_mutex_lock(&ops.emit); /* nobody is about to tell an older state */
    pthread_mutex_lock(&ops.lock);
    if (!end->op->stale) {
        end->op->in_history = !op__is_quiet(end->op, end->status);
        end->waiters = op__end_locked(end->op, end->status, end->err, end->err_code);
    }
    pthread_mutex_unlock(&ops.lock);
    pthread_mutex_unlock(&ops.emit);
}

static int (*store_with_end)(struct sql *sql, const struct op_end *end, struct error *err);

void op_watch_ends(int (*store)(struct sql *sql, const struct op_end *end, struct error *err))
{
    store_with_end = store;
}

static int write_end(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct end *end = ud;
    int status = sql_exec(sql, err,
        "UPDATE operations SET status = ?2, updated_at = ?3, metadata = ?4, resources = ?5, err = ?6, err_code = ?7 WHERE uuid = ?1", "siisssi", end->op->uuid,
        (int64_t)end->status, time_unix_ns(), end->metadata, end->resources, end->err, (int64_t)end->err_code);
    if (status == STATUS_OK && store_with_end != NULL && end->op->kind != NULL) {
        status = store_with_end(sql, &(struct op_end){end->op, end->op->kind->type, end->status, end->err, end->resources}, err);
    }
    const bool is_recorded = !op__is_quiet(end->op, end->status);
    if (status == STATUS_OK && is_recorded) {
        status = op__history_add(sql, end->shown, err);
    }
    if (status == STATUS_OK && is_recorded) {
        events_operation(end->shown, end->op->project);
    }
    if (status == STATUS_OK) {
        db_then(end_settled, end);
    }
    return status;
}

static bool unclear(int status, const struct error *err)
{
    return status == STATUS_UNKNOWN || (status == STATUS_UNAVAILABLE && err->not_leader);
}

bool op_runs_again(struct op *op, int status, const struct error *err)
{
    return status != STATUS_OK && !op_cancelled(op) && !op->local && unclear(status, err);
}

static bool is_stale(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    bool stale = op->stale;
    pthread_mutex_unlock(&ops.lock);
    return stale;
}

/* The operation as it will be seen once it has ended. */
static const Covey__V1__Operation *render_end_locked(const struct end *end, struct arena *arena)
{
    struct op ended = *end->op;
    ended.status = end->status;
    ended.updated_ns = time_unix_ns();
    ended.err = (char *)end->err;
    return op__render_locked(&ended, arena);
}

/* Releases the clients that wait for an operation whose end cannot be stored. It keeps running for them. */
static void fail_waiters(struct op *op, const struct error *why)
{
    struct error err = ERROR_INIT;
    error_set(&err, STATUS_UNAVAILABLE, "The result of the operation cannot be stored yet: %s", why->text);
    log_error("operation.end", "operation=%s error=\"%s\"", op->uuid, why->text);
    pthread_mutex_lock(&ops.lock);
    struct waiter *waiters = op->waiters;
    op->waiters = NULL;
    op->end_blocked = true;
    pthread_mutex_unlock(&ops.lock);
    op__answer(waiters, op, &err);
}

/* An end that is not stored must not be announced, because a later leader would run the operation again. So the write is repeated until it
 * succeeds; false when the leadership ends first. */
static bool write_end_until_stored(struct end *end)
{
    int64_t report_ms = time_mono_ms() + OPERATION_END_WRITE_MS;
    while (!is_stale(end->op)) {
        struct error err = ERROR_INIT;
        if (op_write(end->op, OP_END_STEP, write_end, end, NULL, &err) == STATUS_OK) {
            return true;
        }
        if (time_mono_ms() >= report_ms) {
            report_ms = time_mono_ms() + OPERATION_END_WRITE_MS;
            fail_waiters(end->op, &err);
        }
        usleep(OPERATION_RETRY_MS * 1000);
    }
    return false;
}

/* Stores the end and tells of it; false when the leadership went away. True: it is known everywhere, and the operation has ended in memory, too, or did so in
 * an earlier run, unless `waiters` has nobody to say so to. */
static bool store_end(struct end *end)
{
    struct op *op = end->op;
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&ops.lock);
    end->metadata = op->metadata != NULL ? json_dumps(op->metadata, JSON_COMPACT) : xstrdup("");
    end->resources = op->resources != NULL ? json_dumps(op->resources, JSON_COMPACT) : xstrdup("");
    end->shown = render_end_locked(end, &arena);
    pthread_mutex_unlock(&ops.lock);
    bool stored = write_end_until_stored(end);
    free(end->metadata);
    free(end->resources);
    arena_clear(&arena);
    return stored;
}

/* The request that started the operation was recorded before its result was known. */
static void audit_end(const struct op *op, enum op_status status)
{
    if (op->requestor.protocol[0] != '\0' && op->kind != NULL && !op__is_quiet(op, status)) {
        const char *result = status == OP_SUCCESS ? "ok" : status == OP_CANCELLED ? "cancelled" : "failed";
        audit_record(&(struct audit_event){.caller = &op->requestor, .method = "operation", .result = result, .project = op->project,
                                           .detail = op->kind->description, .operation = op->uuid});
    }
}

struct waiter *op__end_locked(struct op *op, enum op_status status, const char *text, int code)
{
    struct waiter *waiters = op->waiters;
    audit_end(op, status);
    op->status = status;
    op->updated_ns = time_unix_ns();
    free(op->err);
    op->err = xstrdup(text);
    op->err_code = code;
    op->due_ms = time_mono_ms() + OPERATION_KEEP_MS;
    op->due_ms += OPERATION_KEEP_ROUND_MS - op->due_ms % OPERATION_KEEP_ROUND_MS;
    op->waiters = NULL;
    op->on_cancel = NULL;
    op__timer_wake_locked(op->due_ms);
    pthread_cond_broadcast(&ops.changed);
    return waiters;
}

/* The worker lets go of it. */
static void release(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    op->running = false;
    if (op->stale) {
        for (struct op **at = &ops.stale; *at != NULL; at = &(*at)->stale_next) {
            if (*at == op) {
                *at = op->stale_next;
                break;
            }
        }
        struct op *again = op__find_locked(op->uuid);
        if (again != NULL && again->deferred) {
            again->deferred = false;
            op__start_locked(again);
        }
    }
    op__start_waiting_locked(op);
    op__unref_locked(op);
    pthread_mutex_unlock(&ops.lock);
}

static void run_one(struct op *op)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&ops.lock);
    if (op->status == OP_PENDING) {
        op->status = OP_RUNNING;
        op->updated_ns = time_unix_ns();
    }
    op->due_ms = 0;
    bool stale = op->stale;
    pthread_mutex_unlock(&ops.lock);
    if (stale) {
        release(op);
        return;
    }
    op__emit(op);
    if (op->kind != NULL && op->kind->class == OP_WEBSOCKET) {
        op_follow_requestor(op);
    }
    bool holds = !op->local && op->kind != NULL && !op->kind->session;
    events_hold(holds ? &op->held : NULL);
    review_set_for_thread(op__review(op));
    write_origin_set_for_thread((struct write_origin){op_requestor(op), op_project(op)});
    job_owner_set_operation(op);
    int status = op->kind != NULL ? op->kind->run(op, &err) : error_set(&err, STATUS_UNIMPLEMENTED, "this version does not know this operation");
    job_owner_set_operation(NULL);
    write_origin_set_for_thread((struct write_origin){0});
    review_set_for_thread(NULL);
    if (status == STATUS_RESOURCE_EXHAUSTED && exhaustion_noticed != NULL) {
        exhaustion_noticed();
    }
    bool cancelled = status != STATUS_OK && op_cancelled(op);
    enum op_status final = status == STATUS_OK ? OP_SUCCESS : cancelled ? OP_CANCELLED : OP_FAILURE;
    if (cancelled && op->kind != NULL && op->kind->fails_if_cancelled) {
        final = OP_FAILURE;
        err = (struct error)ERROR_INIT;
        status = error_set(&err, STATUS_CANCELLED, "Operation cancelled");
    }
    /* lxc and incus take an operation without this text for a success, and then delete the source of a move. */
    const char *text = final == OP_SUCCESS ? "" : cancelled ? "Operation cancelled" : str_empty(err.text) ? "Operation failed" : err.text;
    bool again = !cancelled && op_runs_again(op, status, &err);
    if (!again) {
        op__conclude_review(op);
    }
    if (!again && final == OP_FAILURE) {
        err.code = (enum status)status;
        refusal_narrow(&err, op->client_request, op->requestor.restricted);
        op->error = error_details_make(&err, &op->arena); /* no other thread reads it before the status is final */
    }
    struct end end = {.op = op, .status = final, .err = text, .err_code = status};
    bool ended = !again && (op->local || store_end(&end));
    events_hold(NULL);
    if (!ended) {
        pthread_mutex_lock(&ops.lock);
        if (!op->stale) { /* still leading: from the start after a pause */
            op->due_ms = time_mono_ms() + OPERATION_RETRY_MS;
            op__timer_wake_locked(op->due_ms);
        }
        pthread_mutex_unlock(&ops.lock);
        log_info("operation.left", "operation=%s error=\"%s\"", op->uuid, err.text);
        release(op);
        return;
    }
    if (final == OP_FAILURE) {
        log_info("operation.failed", "operation=%s description=\"%s\" error=\"%s\"", op->uuid, op->kind != NULL ? op->kind->description : "", text);
    }
    pthread_mutex_lock(&ops.lock);
    if (!op_final(op)) {
        end.waiters = op__end_locked(op, final, text, status);
    }
    pthread_mutex_unlock(&ops.lock);
    if (op->local) { /* the write of the others has told it */
        op__emit(op);
    }
    op__answer(end.waiters, op, NULL);
    release(op);
}

static void *worker_main(void *ud)
{
    pthread_mutex_lock(&ops.lock);
    for (;;) {
        bool timeout = false;
        int64_t until = time_mono_ms() + OPERATION_THREAD_IDLE_MS;
        ops.idle++;
        while (ops.queue == NULL && !timeout) {
            op__wait_locked(&ops.work, until, &timeout);
        }
        ops.idle--;
        struct op *op = ops.queue;
        if (op == NULL) {
            break;
        }
        ops.queue = op->next;
        if (ops.queue == NULL) {
            ops.queue_tail = &ops.queue;
        }
        pthread_mutex_unlock(&ops.lock);
        run_one(op);
        pthread_mutex_lock(&ops.lock);
    }
    ops.threads--;
    pthread_mutex_unlock(&ops.lock);
    return NULL;
}
