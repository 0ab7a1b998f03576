/* Between the files of this folder: the table of operations of this member.
 *
 * `ops.lock` guards everything of struct op but what is fixed at creation (uuid, kind, project, member, requestor, request, created_ns, local) and the
 * arena, which is the worker's. Lock order: ops.emit, ops.lock, then locks of other modules; never the other way round.
 * The exception is the table of jobs, whose lock comes first. */
#ifndef COVEY_SERVER_OPERATIONS_PRIVATE_H
#define COVEY_SERVER_OPERATIONS_PRIVATE_H

#include "covey/v1/operation.rpc.h"
#include "operations.h"
#include "server/core/base/review.h"
#include "server/core/base/routine.h"

#include <pthread.h>
#include <uthash.h>

enum {
    OPERATION_KINDS_MAX = 128,
    OPERATION_WAITERS_MAX = 20000,
    /* Of restricted clients. One client cannot take all workers, and all together leave sessions for administrators. */
    OPERATION_LIVE_PER_CLIENT_MAX = 1000,
    OPERATION_TASKS_PER_CLIENT_MAX = 48, /* running at a time, sessions aside; more wait as Pending */
    OPERATION_SESSIONS_PER_CLIENT_MAX = 128,
    OPERATION_SESSIONS_RESTRICTED_MAX = 168,
    OPERATION_SWEEP_MAX = 256,         /* rows deleted in one transaction */
    OPERATION_RETRY_MS = 500,          /* between attempts after an unclear end while this member still leads */
    OPERATION_END_WRITE_MS = 10000,    /* while the final write fails, clients that wait are told why after this time */
    OPERATION_LOAD_WAIT_MS = 5000,     /* how long a call waits for a new leader to load the records */
    OPERATION_REPLAY_WAIT_MS = 1000,   /* a repeated request waits so long for the first one's record */
    OPERATION_OUTCOME_MS = 60000,      /* longer than a member that is cut off looks for a leader */
    OPERATION_OUTCOMES_MAX = 4096,     /* kept so long */
    OPERATION_KEEP_ROUND_MS = 1000,    /* ends of one second are forgotten together, by one write */
    OPERATION_TIMER_PAUSE_MS = 50,     /* between two looks of the timer */
    OPERATION_THREAD_IDLE_MS = 10000,
    OPERATION_THREAD_STACK_BYTES = 1 << 20,
    CONNECT_FIRST_FRAME_MS = 10000,
    CONNECT_OPENING_MAX = 256,         /* streams being attached at one time, a short-lived thread each */
};

/* The column may_cancel has this instead of 0 or 1 once a cancellation is accepted. The status stays, because queries
 * take any other for a finished operation. */
enum { OPERATION_STORED_CANCELLED = 2 };

struct waiter;

struct op_progress {
    char key[48]; /* in the metadata, which has its text; "" before the first report */
    int64_t processed_bytes, total_bytes;
};

struct op {
    struct op *parent; /* of a branch (branch.h), which is in no table; else NULL */
    char uuid[37];
    const struct op_kind *kind; /* NULL: a number that this version does not know */
    char *project;
    uint64_t member;
    bool local;
    char request_id[64]; /* of local operations; see request_scoped_id() */
    const ProtobufCMessageDescriptor *client_request; /* the type of the call that has created it; NULL if unknown */
    struct caller requestor; /* with the credential of a client, but without class and projects */
    uint8_t *request;
    size_t request_len;
    struct arena arena;
    int64_t created_ns;

    unsigned references;   /* table, queue or worker, users outside the lock */
    bool listed;           /* in the table */
    bool stale;            /* of a leadership that is over: no more writes, no more events */
    bool running;          /* a worker has it, or it is queued */
    bool deferred;         /* starts when the stale worker of the same uuid has ended */
    bool waits_for_client; /* starts when another task of its restricted client has ended */
    bool follows_requestor; /* op_follow_requestor() */
    bool cancelled;
    bool is_past_switch;   /* op_end_cancellation() */
    const char *interrupted_by; /* the cause that op__interrupt() has given, or NULL */
    bool end_blocked;      /* its work is done but the end cannot be stored: a daemon that stops does not wait for it */
    bool releases_daemon;  /* op_release_daemon() */
    unsigned long_waits;   /* of op_begin_long_wait(), including those of its branches */
    int64_t overdue_ms;    /* when the first of them releases the daemon */
    bool taken_up;         /* loaded from its row */
    bool asked_afar;       /* through another member, which may be cut off: it asks again */
    bool in_history;       /* its end is stored there */
    bool outcome_only;     /* forgotten, but for those */
    bool unchecked;        /* in ops.unchecked */
    enum op_status token_end; /* how the last write that deleted the token's row ended it; 0 before */
    enum op_status status;
    int64_t updated_ns;
    int64_t due_ms;        /* monotonic: 0, or when to start again / to forget it (final) */
    json_t *metadata, *resources;
    struct buf held;       /* the worker's: events that go with its next write */
    struct review *review; /* of its writes; used by those, and by the worker between them */
    char *err;
    int err_code;
    const Google__Rpc__Status *error; /* the same with its details, in the arena; NULL if those are unknown */
    struct op_progress progress;
    void (*on_cancel)(struct op *op, void *ud);
    void *on_cancel_ud;
    struct waiter *waiters;
    struct op *next; /* queue */
    struct op *stale_next; /* list of stale ones that still run */
    struct op *left_next;  /* while leadership is let go */
    struct op *unchecked_next;
    UT_hash_handle hh;
};

struct ops {
    struct daemon *daemon;
    pthread_mutex_t lock, emit;
    pthread_cond_t work, changed, timer;
    const struct op_kind *kinds[OPERATION_KINDS_MAX];
    size_t kind_count;
    bool leading;     /* and the records are loaded */
    bool load_wanted; /* leads, but the records are not loaded yet: the timer tries again */
    unsigned missed;  /* counts changes that the table did not get; a load that overlaps one is discarded */
    struct op *table;
    struct op *stale; /* running ones of former leaderships */
    struct op *unchecked; /* a write that inserts or deletes their rows may still be committed; see late.c */
    struct op *queue, **queue_tail;
    unsigned threads, idle, waiter_count, outcome_count, unchecked_count;
    int64_t timer_due_ms; /* when the timer thread looks next */
};
extern struct ops ops;

/* table.c */
static inline bool op_final(const struct op *op) { return op->status >= OP_SUCCESS; }
/* Whether the operation leaves no record while it has this status; see routine.h. */
static inline bool op__is_quiet(const struct op *op, enum op_status status)
{
    return op->kind != NULL && op->kind->type == KIND_REPLICATE && str_eq(op->requestor.address, ROUTINE_ADDRESS) &&
           status != OP_FAILURE && status != OP_CANCELLED;
}
const char *op_status_name(enum op_status status);
const struct op_kind *op__kind(int type);
struct op *op__new(const char *uuid, const struct op_kind *kind, const char *project);
struct op *op__find_locked(const char *uuid);
void op__ref_locked(struct op *op);
void op__unref_locked(struct op *op);
void op__unref(struct op *op);
void op__list_locked(struct op *op);
void op__unlist_locked(struct op *op);
/* The operation as clients see it, in arena. */
Covey__V1__Operation *op__render_locked(const struct op *op, struct arena *arena);
/* Sends an event with the state that the operation has now. Without locks. */
void op__emit(struct op *op);
/* Waits until this leader has loaded the records; UNAVAILABLE otherwise. */
int op__ready_locked(struct error *err);
void op__wait_locked(pthread_cond_t *cond, int64_t until_ms, bool *timeout);

/* worker.c */
void op__start_locked(struct op *op);
/* Ends the operation in memory: state, waiters; the event is the caller's. Returns waiters to answer by op__answer(). */
struct waiter *op__end_locked(struct op *op, enum op_status status, const char *text, int code);
void op__init_workers(void);
/* A queued operation without any thread: tries to make one. */
void op__respawn_locked(void);

/* wait.c */
void op__answer(struct waiter *waiters, struct op *op, const struct error *err); /* err NULL: with the operation's state */
int op__wait(struct rpc_call *call, const Covey__V1__WaitOperationRequest *request, Covey__V1__Operation **response, struct error *err);
/* Runs every waiter that is due; returns when the next one is (monotonic ms), or INT64_MAX. */
int64_t op__waiters_due(int64_t now_ms);
/* The timer must look again at `due_ms` at the latest. */
void op__timer_wake_locked(int64_t due_ms);
bool op__secret_matches_locked(const struct op *op, const char *secret);
/* Parses the `timeout` parameter: seconds; "" or negative = -1. */
int op_timeout_parse(const char *text, int64_t *ms, struct error *err);

/* requestors.c */
void op__requestor_set(struct op *op, const struct caller *caller);
char *op__requestor_text(const struct op *op); /* as it is stored; the caller frees it */
void op__requestor_load(struct op *op, const char *text);
Covey__V1__Requestor *op__requestor_render(const struct op *op, struct arena *arena); /* NULL if there is none */
/* A copy of the rendered operation with its result, and for a viewer without secrets. */
Covey__V1__Operation *op__shown_to(const struct caller *caller, Covey__V1__Operation *operation, const char *project,
                                   struct arena *arena);
int op__check_client_limits_locked(const struct caller *client, const struct op_kind *kind, struct error *err);
bool op__must_wait_locked(const struct op *op);        /* its client's other tasks occupy that client's workers */
void op__start_waiting_locked(const struct op *ended); /* gives its worker to the next task of the same client */
/* Cancels the operations whose requestor has lost its permissions. Returns when to call it again, or INT64_MAX. */
int64_t op__requestors_check(int64_t now_ms);

/* warn.c */
struct review **op__review(struct op *op); /* NULL if no user has requested the operation */
void op__conclude_review(struct op *op);   /* turns the review into warnings */

/* late.c */
/* Has the timer compare the operation with its row, once the writes so far have been decided. */
void op__check_later_locked(struct op *op);
/* On the timer thread; may block. Returns when to call it again, or INT64_MAX. */
int64_t op__check_rows(void);

/* typed.c */
/* Sets `done`, `error` and `progress`. */
void op__render_state_locked(const struct op *op, Covey__V1__Operation *out, struct arena *arena);
/* Notes the metadata's key as the latest progress, if it is a key for progress. */
void op__note_progress_locked(struct op *op, const char *key, int64_t processed_bytes, int64_t total_bytes);
/* Sets `result` and `warnings` from the metadata, so they show nothing that was removed from it. */
void op__render_result(Covey__V1__Operation *operation, struct arena *arena);
/* Sets a result that has only this report. */
void op__render_report(Covey__V1__Operation *operation, const ProtobufCMessage *report, struct arena *arena);

/* history.c */
/* Within the write that records the end. */
int op__history_add(struct sql *sql, const Covey__V1__Operation *operation, struct error *err);
/* The ended operation as the caller may see it. May block; NOT_FOUND when it is not kept, or not for this caller. */
int op__history_find(struct rpc_call *call, const char *uuid, Covey__V1__Operation **out, struct error *err);
/* Within a transaction: restores `error` of a failed operation that was loaded from its row. */
void op__history_load_error(struct sql *sql, struct op *op);
/* Within a write: appends the uuid of the operation that the request with this key has created, if it runs or has ended
 * recently. The database's own memory of request IDs counts from the request, and so expires during a long operation. */
int op__find_by_request(struct sql *sql, const char *key, struct buf *uuid, struct error *err);
int op__not_found(struct error *err);
bool op__project_visible(const struct caller *caller, const char *project); /* "" is the project of none */

/* retries.c */
/* The column `request_key`; lives as long as the call. NULL for tokens, because their answer is a secret and they live
 * for long. */
const char *op__request_key(struct rpc_call *call, const struct op_kind *kind);
/* The response to a retry, with the access check and the redaction of a read. */
int op__replay_locked(const struct op *op, struct rpc_call *call, Covey__V1__Operation **out, struct error *err);

#define OP_END_STEP "end" /* of op_write(): records the end */

/* service.c, connect.c */
bool op__visible_locked(const struct op *op, const struct caller *caller);
bool op__cancel(struct op *op); /* of a task; may block; false if it was cancelled or had ended before */
void op__mark_cancelled_locked(struct op *op);
void op__announce_cancellation(struct op *op); /* follows that; may block */
void op__bind(void);
int64_t op__connects_due(int64_t now_ms); /* ends streams whose first frame does not come; when to look next */
Api_Operations_Connect op__connect;

#endif
