/* The way in which nouns write: check, write, event, answer. No thread waits for the commit.
 *
 *   static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed};
 *
 *   static int rename_thing(struct rpc_call *call, …)
 *   {
 *       struct work in = {…};
 *       … what can be checked without the database …
 *       return change_start(call, &renaming, &in, sizeof in, err);
 *   }
 *
 * Such a handler may be bound as `brief`. For long work there are operations, and daemon_write_call() within them. */
#ifndef COVEY_SERVER_BASE_CHANGE_H
#define COVEY_SERVER_BASE_CHANGE_H

#include "daemon.h"

enum { CHANGE_BLOCKS = -3 };

struct change_kind {
    const char *step; /* with the request id the key of the write: a repeated call does it once */
    /* [executor] Checks and writes in one transaction; an error rolls back and is the call's answer. CHANGE_BLOCKS,
     * with nothing done: somebody has to be asked first, so `detour` takes over. */
    db_write_fn write;
    /* [executor] After `write`, in the same transaction: makes the events of the change, which are told with its commit
     * and once, whoever leads then. `result` is what `write` gave. NULL: none. */
    void (*tell)(struct rpc_call *call, const void *work, const struct buf *result);
    /* After the commit, also of a repeated call: the answer. NULL: an empty answer. Returns like a handler.
     * Runs on a thread of the database, in the order of the commits, and must not block, unless `then_blocks`: then it
     * runs on a worker thread. */
    int (*then)(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
                struct error *err);
    bool then_blocks;
    /* Instead of `then`, when nothing was written: gives back what `work` holds beside the call's memory. NULL: nothing.
     * Only of handlers that are not brief. Must not block. */
    void (*refused)(void *work);
    /* The whole change on a worker thread, where it may block. NULL unless `write` returns CHANGE_BLOCKS. */
    int (*detour)(struct rpc_call *call, void *work, ProtobufCMessage **response, struct error *err);
};

/* A handler's last words: returns what the handler is to return. `work`, of `size` bytes, is copied; what it points to
 * must live as long as the call. Thread: any. */
int change_start(struct rpc_call *call, const struct change_kind *kind, const void *work, size_t size,
                 struct error *err);
/* On a worker thread, where a handler has more to do before and after: `write` and `tell` of the kind, waited for.
 * `result` and `replayed` as in db_write. */
int change_write(struct rpc_call *call, const struct change_kind *kind, void *work, struct buf *result, bool *replayed,
                 struct error *err);

#endif
