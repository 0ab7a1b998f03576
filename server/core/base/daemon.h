/* The daemon of one member: what its parts share. One object for the process; created by main, passed to every module's init.
 *
 * Threads: the database's loop thread, the RPC threads, the controller thread (server/cluster/controller.c), operation workers. Fields are set before
 * threads start unless a lock is named. */
#ifndef COVEY_SERVER_BASE_H
#define COVEY_SERVER_BASE_H

#include "covey/internal/v1/membership.pb-c.h"
#include "proto/rpc/rpc.h"
#include "covey/internal/v1/agent.pb-c.h"
#include "covey/internal/v1/departure.pb-c.h"
#include "storage/db.h"
#include "storage/local.h"
#include <signal.h>

enum {
    LEADER_WAIT_MS = 10000, /* how long a call waits for a leader before it fails */
};

enum member_role { ROLE_VOTER = 0, ROLE_STANDBY = 1, ROLE_SPARE = 2 };              /* spec numbering */
enum member_state { MEMBER_CREATED = 0, MEMBER_PENDING = 1, MEMBER_EVACUATED = 2 }; /* column nodes.state */

struct host;

struct daemon {
    char *dir;   /* state directory, absolute */
    char *group; /* NULL = root only */
    char hostname[256];
    struct host *host;
    struct local_db *local;
    struct identity server; /* server.crt: who this member is towards other members */
    int64_t started_ms;
};

/* Sent by the process to itself: main stops everything and executes the program again, in the same process (server/cluster/leave.c). */
#define DAEMON_RESTART_SIGNAL SIGUSR1

/* Executes the program again at once, in the same process and without stopping anything: as a kill and a start, for when that is what helps. Thread: any. */
_Noreturn void daemon_start_anew(void);

extern struct daemon *the_daemon; /* for RPC handlers; set once in main */

/* ---- threads beside requests (server/core/base/background.c) ---- */

/* A thread that ends by itself; the stop waits for it, bounded. name: at most 15 bytes. 0, or the error number (logged): no thread was started then. */
int background_start(const char *name, void *(*run)(void *ud), void *ud);
/* Sleeps. False at once when the daemon stops: the caller is to end. */
bool background_pause(int64_t ms);
void background_end(void);  /* pauses end from now on */
void background_join(void); /* after background_end(): waits for the threads */

/* ---- identity and database (server/core/base/state.c) ---- */

/* The id of this member: 1 on a standalone server. Changes once, at a join. */
uint64_t daemon_id(struct daemon *daemon);
bool daemon_clustered(struct daemon *daemon);
/* Copies of the member name (host name when not clustered) and of this member's location text ("none" when not clustered). */
void daemon_name(struct daemon *daemon, char *out, size_t size);
void daemon_location(struct daemon *daemon, char *out, size_t size);

/* Wrappers of db_write/db_read that hold the database against a join's exchange of it. See storage/db.h. */
int daemon_write(struct daemon *daemon, const char *key, db_write_fn fn, void *ud, struct buf *result, bool *replayed,
                 uint64_t *revision, struct error *err);
int daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud, uint64_t *revision,
                struct error *err);
/* For handlers: the key is the call's request id plus "/" and `step`; so a repeated call does each step once. */
int daemon_write_call(struct rpc_call *call, const char *step, db_write_fn fn, void *ud, struct buf *result,
                      bool *replayed, struct error *err);
bool daemon_leads(struct daemon *daemon);         /* leads and may serve */
uint64_t daemon_leader_id(struct daemon *daemon); /* 0 = unknown */
uint64_t daemon_term(struct daemon *daemon);
uint64_t daemon_leading_term(struct daemon *daemon); /* in which this member leads; 0 = it does not */

/* Something that answers marked `steady` in the contract depend on has changed: called after the change and before anybody is told of it, so that the gateway
 * asks again. Thread: any; never blocks. */
void daemon_changed(void);
int daemon_set_local_config(struct daemon *daemon, const char *key, const char *value,
                            struct error *err); /* a key of this member alone; "" removes it */

/* ---- the view: members, trust, global configuration (server/core/base/view.c) ---- */

/* The current view, immutable, with a reference; release with view_unref. Never NULL (empty before the first one). */
struct view {
    Covey__Internal__V1__View *message; /* read-only */
};
const struct view *view_get(void);
const struct view *view_ref(const struct view *view);
void view_unref(const struct view *view);
const Covey__Internal__V1__ViewMember *view_member_by_id(const struct view *view, uint64_t id);
const Covey__Internal__V1__ViewMember *view_member_by_name(const struct view *view, const char *name);
const char *view_config(const struct view *view, const char *key); /* NULL when unset */

/* A channel to a member's daemon (itself included), with a reference; NULL with `Cluster member not found` or no address. server/core/base/channels.c */
struct rpc_channel *member_channel(struct daemon *daemon, uint64_t id, struct error *err);

#endif
