/* Database reads and writes for all higher layers. A join cannot replace the database while one of them runs. */
#include "rehearsal.h"
#include "request_key.h"
#include "review.h"
#include "state.h"

int state_with_db(struct daemon *daemon, int (*fn)(struct db *db, void *ud, struct error *err), void *ud,
                  struct error *err)
{
    struct db *db = state_enter_db(err);
    if (db == NULL) {
        return (int)err->code;
    }
    int status = fn(db, ud, err);
    state_leave_db();
    return status;
}

struct raft_call {
    int (*fn)(struct raft_node *raft, void *ud, struct error *err);
    void *ud;
};

static int with_raft(struct db *db, void *ud, struct error *err)
{
    struct raft_call *call = ud;
    return call->fn(db_raft(db), call->ud, err);
}

int state_with_raft(struct daemon *daemon, int (*fn)(struct raft_node *raft, void *ud, struct error *err), void *ud,
                    struct error *err)
{
    struct raft_call call = {fn, ud};
    return state_with_db(daemon, with_raft, &call, err);
}

static int write_reviewed(const char *key, struct reviewed_write *write, struct buf *result, bool *replayed,
                          uint64_t *revision, struct error *err)
{
    if (rehearsal_active()) {
        return rehearsal_write(write->fn, write->ud, false, result, err);
    }
    struct db *db = state_enter_db(err);
    if (db == NULL) {
        return (int)err->code;
    }
    int status = db_write(db, key, review_write, write, result, replayed, revision, err);
    state_leave_db();
    return status;
}

int daemon_write(struct daemon *daemon, const char *key, db_write_fn fn, void *ud, struct buf *result, bool *replayed,
                 uint64_t *revision, struct error *err)
{
    struct reviewed_write write = {review_of_thread(), fn, ud, write_origin_of_thread()};
    return write_reviewed(key, &write, result, replayed, revision, err);
}

int daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud, uint64_t *revision,
                struct error *err)
{
    if (rehearsal_active()) {
        return rehearsal_read(fn, ud, err);
    }
    struct db *db = state_enter_db(err);
    if (db == NULL) {
        return (int)err->code;
    }
    struct error why = ERROR_INIT; /* a read that succeeds may have handled an error, such as a missing row */
    const int status = db_read(db, consistency, fn, ud, revision, &why);
    if (status != STATUS_OK) {
        *err = why;
    }
    state_leave_db();
    return status;
}

int daemon_write_call(struct rpc_call *call, const char *step, db_write_fn fn, void *ud, struct buf *result,
                      bool *replayed, struct error *err)
{
    char key[REQUEST_KEY_BYTES];
    struct review *review = NULL;
    request_key_format(call, step, key);
    struct reviewed_write reviewed = {&review, fn, ud, {.requestor = rpc_caller(call)}};
    const int status = write_reviewed(key, &reviewed, result, replayed, NULL, err);
    if (status != STATUS_OK) {
        review_discard(&review);
        return status;
    }
    review_conclude_call(&review, call);
    return STATUS_OK;
}
