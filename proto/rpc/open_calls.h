/* Streams and waits that clients keep open: their limits, and their end when a client loses its permissions.
 *
 * The dispatcher registers each such call of a client with a credential, on every member that the call passes. While
 * any is open, it repeats the access check every OPEN_CALLS_RECHECK_MS, which notices expiry and revocation lists. A
 * call that fails the check is cancelled with PERMISSION_DENIED. Any thread may call in; nothing blocks. */
#ifndef COVEY_RPC_OPEN_CALLS_H
#define COVEY_RPC_OPEN_CALLS_H

#include "rpc.h"

enum { OPEN_CALLS_RECHECK_MS = 1000 };

/* The limits of one restricted client, and of all of them together, on each member; beyond: RESOURCE_EXHAUSTED. They
 * leave a part of the member's own limits to other tenants and to administrators. */
enum {
    OPEN_CALLS_PER_CLIENT_MAX = 768,     /* 128 commands, each with four streams, a wait and an event watch */
    OPEN_CALLS_RESTRICTED_MAX = 3072,    /* of 4,096 event watchers */
    OPEN_TRANSFERS_PER_CLIENT_MAX = 128, /* uploads, downloads and SFTP sessions, which occupy a thread each */
    OPEN_TRANSFERS_RESTRICTED_MAX = 384, /* of RPC_LONG_MAX threads */
    OPEN_SESSIONS_RESTRICTED_MAX = 168,  /* of the gateway's 200 SFTP sessions */
    OPEN_IMPORTS_PER_CLIENT_MAX = 32,
    OPEN_IMPORTS_RESTRICTED_MAX = 56, /* of 64 image uploads */
};

/* Repeats the access check of all open calls now. Call it when permissions have changed. */
void rpc_recheck_open_calls(void);

/* Classifies the caller's credential again; roles_apply() then adds its groups. Its projects live in `arena`. */
struct caller rpc_caller_now(const struct caller *caller, struct arena *arena);

/* For a handler that finds the project in a row: the call ends when its client loses that project. A stream over rows
 * that names a project in this way no longer ends for changes in other projects. */
void rpc_call_needs_project(struct rpc_call *call, const char *project);
/* For a call that must survive the replacement of the trust store. It is no longer checked or counted. */
void rpc_call_outlives_trust(struct rpc_call *call);

#endif
