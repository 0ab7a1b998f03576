/* How a service writes: validate, write, emit events, respond. No thread waits for the commit.
 *
 *   static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed};
 *
 *   static int rename_thing(struct rpc_call *call, …)
 *   {
 *       struct work in = {…};
 *       … validation that needs no database …
 *       return change_start(call, &renaming, &in, sizeof in, err);
 *   }
 *
 * Such a handler may be bound as `brief`. Long work uses an operation instead, with daemon_write_call(). */
#ifndef COVEY_SERVER_BASE_CHANGE_H
#define COVEY_SERVER_BASE_CHANGE_H

#include "daemon.h"

enum { CHANGE_BLOCKS = -3 };

struct change_kind {
    const char *step; /* forms the write's key with the request ID, so that a repeated call writes once */
    /* [executor] Validates and writes in one transaction. An error rolls it back and becomes the call's response. It
     * returns CHANGE_BLOCKS, without writing, if another party must be consulted first; `detour` then takes over. */
    db_write_fn write;
    /* [executor] Creates the change's events after `write`, in the same transaction. They are emitted exactly once with
     * the commit, even if the leader changes. `result` is the result of `write`. May be NULL. */
    void (*tell)(struct rpc_call *call, const void *work, const struct buf *result);
    /* Builds the response after the commit, also for a repeated call, and returns like a handler. NULL gives an empty
     * response. It runs on a database thread in commit order and must not block. With `then_blocks` it runs on a worker
     * thread instead. */
    int (*then)(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
                struct error *err);
    bool then_blocks;
    /* Runs instead of `then` if nothing was written, and releases what `work` holds outside the call's arena. Only
     * handlers that are not brief can have it. It must not block, and may be NULL. */
    void (*refused)(void *work);
    /* Runs the whole change on a worker thread, where it may block. Needed only if `write` can return CHANGE_BLOCKS. */
    int (*detour)(struct rpc_call *call, void *work, ProtobufCMessage **response, struct error *err);
};

/* Starts the change; the handler must return this function's result. `work`, of `size` bytes, is copied, and what it
 * points to must live as long as the call. Thread: any. */
int change_start(struct rpc_call *call, const struct change_kind *kind, const void *work, size_t size,
                 struct error *err);
/* Runs the kind's `write` and `tell` and waits for the commit. For handlers on a worker thread that have more to do
 * before and after. `result` and `replayed` are as in db_write(). */
int change_write(struct rpc_call *call, const struct change_kind *kind, void *work, struct buf *result, bool *replayed,
                 struct error *err);

#endif
