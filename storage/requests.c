/* Tracks writes from db_write_start() to their answers. No thread here waits for a write; only callers of db_write()
 * do.
 *
 * A request is in the queue, with the executor while its batch runs, in a proposal's list, or among the answers. One
 * thread at a time delivers answers in commit order, so that the callers' events have that order too. The loop delivers
 * a few answers itself; the executor delivers more while the next batch is being replicated. */
#include "db_private.h"
#include "proto/rpc/defer.h"
#include "proto/rpc/hold.h"

#include <string.h>
#include <time.h>
#include <utlist.h>

enum { ANSWERS_OF_LOOP_MAX = 4 }; /* more would delay the next entry */

/* ---- outcomes; lock held ---- */

void requests_finish(struct db *db, struct request *list)
{
    struct request *request;
    DL_FOREACH(list, request)
    db->answer_count++;
    DL_CONCAT(db->answers, list);
}

static void request_set(struct request *request, int status, const struct error *err)
{
    request->status = status;
    request->error = *err;
    request->replayed = false;
    request->revision = 0;
    buf_free(&request->result);
}

void requests_fail(struct db *db, struct request *list, int status, const struct error *err)
{
    struct request *request;
    DL_FOREACH(list, request)
    request_set(request, status, err);
    requests_finish(db, list);
}

/* A request that changed nothing is safe to retry, so its outcome is not reported as unknown. */
void requests_unknown(struct db *db, struct proposal *proposal)
{
    struct request *request;
    struct error unknown = ERROR_INIT, nothing = ERROR_INIT;
    error_set(&unknown, STATUS_UNKNOWN, "%s while the write was in flight; it may or may not have been done",
              db->closing ? "The database was closed" : "Leadership was lost");
    unknown.not_leader = true;
    unknown.leader = db->leader_id;
    error_not_leader(&nothing, db->leader_id);
    DL_FOREACH(proposal->requests, request)
    {
        const struct error *err = request->changed ? &unknown : &nothing;
        request_set(request, err->code, err);
    }
    requests_finish(db, proposal->requests);
    proposal->requests = NULL;
}

void queue_fail(struct db *db, const struct error *err)
{
    struct request *list = db->queue;
    db->queue = NULL;
    db->queued = 0;
    requests_fail(db, list, err->code, err);
}

/* Fails the first request of the list, whose deadline has passed. */
static void request_expire(struct db *db, struct request **list, int status, const char *text)
{
    struct request *request = *list;
    struct error err = ERROR_INIT;
    DL_DELETE(*list, request);
    error_set(&err, (enum status)status, "%s within %d ms%s", text, DB_WRITE_TIMEOUT_MS,
              status == STATUS_UNKNOWN ? "; it may still be" : "");
    request->next = NULL;
    request->prev = request;
    requests_fail(db, request, status, &err);
}

int64_t requests_expire(struct db *db)
{
    int64_t now = time_mono_ms(), due = INT64_MAX;
    while (db->queue && db->queue->deadline_ms <= now) {
        request_expire(db, &db->queue, STATUS_UNAVAILABLE, "The database did not take the write");
        db->queued--;
    }
    struct request **pending = db->pending ? &db->pending->requests : NULL;
    while (pending && *pending && (*pending)->deadline_ms <= now) {
        db->pending->late = db->pending->late || (*pending)->changed;
        request_expire(db, pending, (*pending)->changed ? STATUS_UNKNOWN : STATUS_UNAVAILABLE,
                       "The write was not committed");
    }
    if (db->queue)
        due = db->queue->deadline_ms;
    if (pending && *pending && (*pending)->deadline_ms < due)
        due = (*pending)->deadline_ms;
    return due;
}

/* ---- answers ---- */

static void request_answer(struct request *request)
{
    struct db_written written = {.status = request->status,
                                 .error = &request->error,
                                 .result = &request->result,
                                 .replayed = request->replayed,
                                 .revision = request->revision};
    request->done(request->ud, &written);
    buf_free(&request->result);
    free(request);
}

void db__settled(struct db *db, uint64_t revision)
{
    if (db->callbacks.settled)
        db->callbacks.settled(db->callbacks.ud, revision);
}

/* Completes the work that must precede any notification, and then notifies the watchers of the changes. */
static void answers_prepare(struct db *db, struct request *list)
{
    uint64_t revision = 0;
    struct request *request;
    DL_FOREACH(list, request)
    {
        if (request->status != STATUS_OK)
            continue;
        if (request->then && !request->replayed)
            request->then(request->then_ud);
        revision = request->revision > revision ? request->revision : revision;
    }
    if (revision != 0)
        db__settled(db, revision);
}

void db__answer(struct db *db)
{
    pthread_mutex_lock(&db->lock);
    bool first = !db->answering;
    while (first && db->answers) {
        struct request *list = db->answers, *request, *next;
        size_t count = db->answer_count;
        db->answers = NULL;
        db->answer_count = 0;
        db->answering = true;
        pthread_mutex_unlock(&db->lock);
        answers_prepare(db, list);
        size_t left = count;
        DL_FOREACH_SAFE(list, request, next)
        {
            if ((count - left) % RPC_HOLD_ANSWERS_MAX == 0 && left >= RPC_HOLD_ANSWERS_MIN) {
                rpc_let_answers_go();
                rpc_hold_answers();
            }
            left--;
            request_answer(request);
        }
        rpc_let_answers_go();
        pthread_mutex_lock(&db->lock);
        db->answering = false;
        db->users -= count;
        if (db->users == 0 && db->closing)
            pthread_cond_broadcast(&db->changed);
    }
    pthread_mutex_unlock(&db->lock);
}

void db__answer_few(struct db *db)
{
    pthread_mutex_lock(&db->lock);
    bool here = db->answer_count <= ANSWERS_OF_LOOP_MAX || db->closing; /* a closing database has no executor */
    if (!here)
        pthread_cond_signal(&db->work);
    pthread_mutex_unlock(&db->lock);
    if (here)
        db__answer(db);
}

/* ---- callers ---- */

int64_t db__now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * (int64_t)1000000 + now.tv_nsec / 1000;
}

/* The lock must be held. The first queued request sets a deadline. Later ones wake the executor only if it can start
 * and is not waiting for more writes. */
static void executor_wake(struct db *db)
{
    bool idle = db->turn == TURN_FREE && !db->pending;
    if (db->queued == 1 || (idle && (!db->gathering || db->queued >= gather_goal(&db->gather, DB_BATCH_REQUESTS_MAX))))
        pthread_cond_signal(&db->work);
}

/* The receiving thread has queued all calls that arrived together, so they can form one batch. */
static void start_gathered_batch(void *ud)
{
    struct db *db = ud;
    pthread_mutex_lock(&db->lock);
    db->arriving--;
    db->arrived = true;
    executor_wake(db);
    if (--db->users == 0 && db->closing)
        pthread_cond_broadcast(&db->changed);
    pthread_mutex_unlock(&db->lock);
}

/* Lock held. */
static void executor_notify(struct db *db)
{
    switch (rpc_defer(start_gathered_batch, db)) {
    case RPC_DEFER_BOOKED:
        db->arriving++;
        db->users++;
        break;
    case RPC_DEFER_NOT:
        db->arrived = true;
        executor_wake(db);
        break;
    case RPC_DEFER_ALREADY:
        break;
    }
}

static int request_queue(struct db *db, struct request *request, struct error *err)
{
    if (db->closing)
        return error_set(err, STATUS_UNAVAILABLE, "The database is closing");
    if (!db->leader)
        return error_not_leader(err, db->leader_id);
    if (db->queued >= DB_QUEUE_REQUESTS_MAX)
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%d writes are waiting", DB_QUEUE_REQUESTS_MAX);
    DL_APPEND(db->queue, request);
    db->queued++;
    db->users++;
    gather_came(&db->gather, db->queued, db__now_us());
    executor_notify(db);
    return STATUS_OK;
}

int db_write_start(struct db *db, const char *key, db_write_fn fn, void *ud, db_written_fn done, void *done_ud,
                   struct error *err)
{
    if (key && strlen(key) > DB_KEY_BYTES_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request key has %zu bytes, more than the limit of %d",
                         strlen(key), DB_KEY_BYTES_MAX);
    struct request *request = xcalloc(1, sizeof *request);
    request->fn = fn;
    request->fn_ud = ud;
    request->done = done;
    request->ud = done_ud;
    request->deadline_ms = time_mono_ms() + DB_WRITE_TIMEOUT_MS;
    snprintf(request->key, sizeof request->key, "%s", key ? key : "");
    pthread_mutex_lock(&db->lock);
    int status = request_queue(db, request, err);
    pthread_mutex_unlock(&db->lock);
    if (status != STATUS_OK)
        free(request);
    return status;
}

struct waiter { /* on the waiting thread's stack */
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool over;
    struct db_written written;
    struct error error;
    struct buf result;
};

static void waiter_done(void *ud, struct db_written *written)
{
    struct waiter *waiter = ud;
    pthread_mutex_lock(&waiter->lock);
    waiter->written = *written;
    waiter->error = *written->error;
    waiter->result = *written->result;
    *written->result = (struct buf){0};
    waiter->over = true;
    pthread_cond_signal(&waiter->cond);
    pthread_mutex_unlock(&waiter->lock);
}

int db_write(struct db *db, const char *key, db_write_fn fn, void *ud, struct buf *result, bool *replayed,
             uint64_t *revision, struct error *err)
{
    struct waiter waiter = {.lock = PTHREAD_MUTEX_INITIALIZER, .cond = PTHREAD_COND_INITIALIZER};
    if (replayed)
        *replayed = false;
    if (revision)
        *revision = 0;
    int status = db_write_start(db, key, fn, ud, waiter_done, &waiter, err);
    if (status != STATUS_OK)
        return status;
    pthread_mutex_lock(&waiter.lock);
    while (!waiter.over)
        pthread_cond_wait(&waiter.cond, &waiter.lock); /* bounded by requests_expire() and db_stop() */
    pthread_mutex_unlock(&waiter.lock);
    status = waiter.written.status;
    if (status != STATUS_OK)
        *err = waiter.error;
    if (replayed)
        *replayed = waiter.written.replayed;
    if (revision)
        *revision = waiter.written.revision;
    if (result && status == STATUS_OK) {
        buf_free(result);
        *result = waiter.result;
        waiter.result = (struct buf){0};
    }
    buf_free(&waiter.result);
    return status;
}
