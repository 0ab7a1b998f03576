/* Fair admission: a restricted client runs only a few calls at a time on each member, and its other calls wait for a
 * turn in the order of arrival. Other callers therefore never queue behind more than those few. The leader applies the
 * same limit to all calls of that client that members forward to it.
 *
 * Those few calls can still occupy every core. While other clients are served, the turn of a client that floods
 * therefore rests after each call.
 *
 * Streams and `long` reads take no turn, because they mostly wait; open_calls.h limits them. Any thread may call in;
 * nothing blocks. */
#ifndef COVEY_RPC_TURNS_H
#define COVEY_RPC_TURNS_H

#include "rpc_private.h"

enum {
    TURNS_PER_QUEUE = 2,          /* of one client, for each completion-queue thread, that is for every two cores */
    TURN_MS_MAX = 250,            /* a slow call gives up its turn after this time, and keeps running */
    FLOOD_MS = 1000,              /* a client floods if it was never idle for this time, and its calls wait */
    REST_FACTOR = 3,              /* of a call's duration; the turn is still free after TURN_MS_MAX */
    TURNS_WAITING_MAX = 2048,     /* calls of one client; beyond: RESOURCE_EXHAUSTED */
    TURNS_ALL_WAITING_MAX = 8192, /* calls of all clients together; the same */
};

/* Whether the call may run now. It then holds a turn until it ends, if it needs one. */
bool turns__take(struct rpc_call *call);

/* For a call without a turn. Takes the handler's reference, and later dispatches the call on a worker or fails it. */
void turns__wait(struct rpc_call *call);

#endif
