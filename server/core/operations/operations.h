/* Operations: long work as replicated records, run on the leader, taken up again by the next one.
 *
 * A kind has a `run` function that the leader calls on a worker thread with the stored request. It must be able to start again at any step (the old
 * leader may have died anywhere): every step is idempotent, database steps by op_write's key. While it runs, progress is memory and events; begin and
 * end are rows. A finished operation stays OPERATION_KEEP_MS. */
#ifndef COVEY_SERVER_OPERATIONS_H
#define COVEY_SERVER_OPERATIONS_H

#include "covey/v1/operation.pb-c.h"
#include "kinds.h"
#include "server/core/base/daemon.h"
#include <jansson.h>

enum {
    OPERATION_KEEP_MS = 5000,
    OPERATION_RUNNING_MAX = 256, /* worker threads; more operations wait as Pending */
    OPERATION_SESSIONS_MAX = 192, /* of them at most so many run until a user ends them; more are refused: stop and delete must find a worker */
    OPERATION_LIVE_MAX = 10000,
};

enum op_class { OP_TASK = 1, OP_WEBSOCKET = 2, OP_TOKEN = 3 };
enum op_status { OP_PENDING = 105, OP_RUNNING = 103, OP_CANCELLING = 104, OP_SUCCESS = 200, OP_FAILURE = 400, OP_CANCELLED = 401 };

struct op;

/* Each module registers its own kinds; numbers are stored, never reused. */
struct op_kind {
    enum operation_kind type; /* stored in the database */
    const char *description; /* spec/api.md 4.1 */
    enum op_class class;
    bool may_cancel;
    bool fails_if_cancelled; /* for copies: pylxd takes every status but Failure for a success, and a script then deletes the source */
    bool session;            /* runs until a user ends it */
    bool ends_at_stop;       /* a daemon that stops does not wait for it */
    int (*run)(struct op *op, struct error *err); /* NULL for tokens: they end when used, cancelled or expired */
};
/* Registers a kind (static storage); at start, before the database opens. */
void op_register(const struct op_kind *kind);

void operations_init(struct daemon *daemon); /* binds covey.v1.Operations */
/* Leadership came or went (from the controller thread): takes up unfinished rows / forgets. */
void operations_lead(bool leader);
size_t operations_running(void); /* that workers of this member have */

struct op_spec {
    const struct op_kind *kind;
    const char *project;          /* NULL or "" = project-less */
    uint64_t member;              /* where the work is done: `location`; 0 = this member */
    const char *resources_json;   /* {"instances":["/1.0/instances/c1"]}, NULL = none */
    const char *metadata_json;    /* initial metadata, NULL = null */
    const ProtobufCMessage *request; /* what run needs; stored packed */
    /* Runs in the same transaction that inserts the row (reservations, checks); NULL = none. May fail: then there is no operation. The uuid is given
     * so that rows can name their operation. It may choose the member: by setting `member` of this spec (through ud) and node_id of the row. */
    int (*prepare)(struct sql *sql, void *ud, const char *uuid, struct error *err);
    void *ud;
};
/* In a handler on the leader: creates the record (once per request id), starts it, and fills *out (in the call's arena) as the 202 answer. */
int op_create(struct rpc_call *call, const struct op_spec *spec, Covey__V1__Operation **out, struct error *err);
/* The same without a thread that waits for the commit: returns what the handler is to return. What `spec` points to lives as long as the call. `answer`, on a
 * worker thread, makes the response of the operation. */
typedef int (*op_answer_fn)(struct rpc_call *call, Covey__V1__Operation *operation, ProtobufCMessage **response);
int op_start(struct rpc_call *call, const struct op_spec *spec, op_answer_fn answer, struct error *err);
/* op_create() after checks outside of its transaction: when they have failed, only a repetition of a request that was accepted gets its operation, for it
 * meets what its first try has changed already. */
int op_create_checked(struct rpc_call *call, const struct op_spec *spec, int checks, Covey__V1__Operation **out, struct error *err);
/* An operation of this member only, not in the database (joining replaces the database below it). run gets the same struct op. */
int op_create_local(struct rpc_call *call, const struct op_spec *spec, Covey__V1__Operation **out, struct error *err);
/* An operation that has ended and was never stored, whose metadata is what would have been done. */
int op_dry_run(const ProtobufCMessage *plan, struct arena *arena, ProtobufCMessage **out, struct error *err);
bool op_is_local(const char *uuid);
bool op_is_taken_up(const char *uuid); /* op_taken_up() of any operation, on the leader */

/* The member that runs an operation, and its project: asked of the leader's table, or of a local operation. UNAVAILABLE with not_leader elsewhere. */
int op_locate(const char *uuid, uint64_t *member, char **project, struct arena *arena, struct error *err);

/* For run functions. */
const char *op_uuid(const struct op *op);
const char *op_project(const struct op *op);
int64_t op_created_ns(const struct op *op); /* the same in every run */
uint64_t op_member(const struct op *op);
const struct caller *op_requestor(const struct op *op); /* for its protocol, username and address */
/* Cancels the operation when its requestor loses access to it. Those of the class websocket need not call this. */
void op_follow_requestor(struct op *op);
/* The stored request, unpacked into the operation's arena. */
ProtobufCMessage *op_request(struct op *op, const ProtobufCMessageDescriptor *descriptor, struct error *err);
struct arena *op_arena(struct op *op);
bool op_cancelled(const struct op *op);
bool op_taken_up(const struct op *op); /* of a leadership before this one: it may have got to any step */
/* Runs once when cancellation is asked for (any thread). */
void op_on_cancel(struct op *op, void (*fn)(struct op *op, void *ud), void *ud);
/* Sets one metadata key (JSON value, reference stolen) and sends an event. */
void op_set_metadata(struct op *op, const char *key, json_t *value);
/* On the leader: a copy of a string in any operation's metadata, or NULL. */
const char *op_metadata_text(const char *uuid, const char *key, struct arena *arena);
/* On the leader: follows a write that has changed a string in the stored metadata. */
void op_metadata_stored(const char *uuid, const char *key, const char *text);
/* Also changes resources (e.g. a name made up later). */
void op_set_resources(struct op *op, const char *resources_json);
/* A database step of this operation: key = "op/" uuid "/" step, which no request id can name. Lifecycle events that `run` has made before, outside of writes,
 * go with it, at latest with the end: so each is told once, however often the operation starts again. Those of sessions are told at once. */
int op_write(struct op *op, const char *step, db_write_fn fn, void *ud, struct buf *result, struct error *err);

/* Tells now what would go with the next write, when that may be far away. */
void op_tell(struct op *op);

/* Ends a token operation (class token): status Success when used, Cancelled when revoked. Within a write: its row goes, and watchers hear of it with the commit. */
int op_token_end(struct sql *sql, const char *uuid, enum op_status how, struct error *err);
/* After that commit, or as what follows it by db_then(): who waits for the operation is answered. Never blocks. */
void op_token_ended(const char *uuid, enum op_status status);
/* On the leader: a member was removed. Its tokens belong to this member from now on, as their rows do. */
void operations_member_left(uint64_t member);

#endif
