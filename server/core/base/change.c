/* See change.h. A call passes from the receiving thread to the executor, and then to the thread that delivers the
 * database's results. Only one thread uses it at a time. */
#include "change.h"
#include "proto/core/stale_error.h"
#include "rehearsal.h"
#include "request_key.h"
#include "review.h"
#include "state.h"

struct running_change { /* allocated in the call's arena */
    struct rpc_call *call;
    const struct change_kind *kind;
    void *work;
    bool blocks;
    struct db_written written; /* a copy for a blocking `then`; its result is in the same arena */
    struct buf result;
    struct review *review;
    char key[REQUEST_KEY_BYTES];
};

static int running_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct running_change *running = ud;
    stale_error_plant(err);
    int status = running->kind->write(sql, running->work, result, err);
    stale_error_check("the transaction of a change", status == CHANGE_BLOCKS ? STATUS_OK : status, err);
    if (status == STATUS_OK && running->kind->tell != NULL && !rehearsal_active()) {
        running->kind->tell(running->call, running->work, result);
    }
    if (status != CHANGE_BLOCKS) {
        return status;
    }
    running->blocks = true;
    return error_set(err, STATUS_ABORTED, "the change cannot be decided by the database alone");
}

static int running_write_reviewed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct running_change *running = ud;
    struct reviewed_write write = {&running->review, running_write, running, {.requestor = rpc_caller(running->call)}};
    return review_write(sql, &write, result, err);
}

static int finish_on_worker(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct running_change *running = ud;
    return running->kind->then(call, running->work, &running->written, response, err);
}

static void finish_committed(struct running_change *running, struct db_written *written)
{
    const struct change_kind *kind = running->kind;
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    if (!kind->then_blocks) {
        struct rpc_call *call = running->call; /* after RPC_LATER, `running` may already be freed */
        int status = kind->then != NULL ? kind->then(call, running->work, written, &response, &err) : STATUS_OK;
        rpc_settle(call, response, status, &err);
        return;
    }
    const struct buf *result = written->result;
    running->result.data =
        arena_strndup(rpc_arena(running->call), result->data != NULL ? result->data : "", result->len);
    running->result.len = result->len;
    running->written = *written;
    running->written.result = &running->result;
    running->written.error = NULL;
    rpc_work(running->call, finish_on_worker, running);
}

static void release_refused(const struct change_kind *kind, void *work)
{
    if (kind->refused != NULL) {
        kind->refused(work);
    }
}

static void running_done(void *ud, struct db_written *written)
{
    struct running_change *running = ud;
    if (written->status != STATUS_OK) {
        review_discard(&running->review);
    }
    if (written->status == STATUS_OK) {
        review_conclude_call(&running->review, running->call);
        finish_committed(running, written);
    } else if (running->blocks) {
        rpc_work(running->call, running->kind->detour, running->work);
    } else {
        release_refused(running->kind, running->work);
        rpc_settle(running->call, NULL, written->status, written->error);
    }
    state_leave_db();
}

int change_start(struct rpc_call *call, const struct change_kind *kind, const void *work, size_t size,
                 struct error *err)
{
    struct running_change *running = arena_alloc(rpc_arena(call), sizeof *running);
    *running = (struct running_change){.call = call, .kind = kind, .work = arena_memdup(rpc_arena(call), work, size)};
    if (rehearsal_active()) {
        const int status = rehearsal_write(running_write, running, false, NULL, err);
        release_refused(kind, running->work);
        return status;
    }
    request_key_format(call, kind->step, running->key);
    struct db *db = state_enter_db(err);
    int status = db != NULL
                     ? db_write_start(db, running->key, running_write_reviewed, running, running_done, running, err)
                     : (int)err->code;
    if (status == STATUS_OK) {
        return RPC_LATER;
    }
    if (db != NULL) {
        state_leave_db();
    }
    release_refused(kind, running->work);
    return status;
}

int change_write(struct rpc_call *call, const struct change_kind *kind, void *work, struct buf *result, bool *replayed,
                 struct error *err)
{
    struct running_change running = {.call = call, .kind = kind, .work = work};
    return daemon_write_call(call, kind->step, running_write, &running, result, replayed, err);
}
