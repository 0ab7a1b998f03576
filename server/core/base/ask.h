/* Questions of a member that may be any to the one that knows. */
#ifndef COVEY_SERVER_BASE_ASK_H
#define COVEY_SERVER_BASE_ASK_H

#include "daemon.h"

enum { ASK_MS = 20000 };

/* Calls a unary method through this member's own dispatcher, which finds the leader and asks again when that changes.
 * `behalf`: whose rights count; NULL = this member's. The response lives in `arena`. Blocks for at most ASK_MS. */
int ask_cluster(const struct rpc_call *behalf, const char *service, const char *method, const ProtobufCMessage *request,
                ProtobufCMessage **response, struct arena *arena, struct error *err);

/* The same for what has happened, whose answer is of no interest: `behalf` may have ended, or end meanwhile. */
int tell_cluster(const struct rpc_call *behalf, const char *service, const char *method,
                 const ProtobufCMessage *request, struct error *err);

/* ---- ROUTE_HOLDER: which member holds the object that a request names ---- */

/* Finds it for the methods of one service: asks the leader once. *member: where the call runs, 0 = here. What the call's
 * handler needs of the answer is kept by rpc_call_set_object(). The member that gets the call asks again, so an object
 * that has moved meanwhile is followed. May block. */
typedef int (*holder_find)(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err);
void holder_register(const char *service, holder_find find); /* at start; the text is static */
int holder_of(struct rpc_call *call, const ProtobufCMessage *request, uint64_t *member, struct error *err);

#endif
