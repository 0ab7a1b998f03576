/* Ends the helpers that copy or read a whole volume when the call that needs them has ended. Other helpers always run
 * to their end, because the cleanup after the failure needs them.
 *
 *     AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
 *
 * This holds for the calling thread, and for the workers that it starts (worker.h). */
#ifndef COVEY_SERVER_AGENT_SYSTEM_HELPER_CANCEL_H
#define COVEY_SERVER_AGENT_SYSTEM_HELPER_CANCEL_H

#include "proto/core/cleanup.h"

struct error;
struct rpc_call;

/* Borrows the call, which may be NULL, and returns it. */
struct rpc_call *helpers_follow(struct rpc_call *call);
void helpers_unfollow(struct rpc_call **followed);
/* NULL if the thread follows no call. */
struct rpc_call *helpers_followed_call(void);
/* Fails with CANCELLED if that call has ended. */
int helpers_check_call(struct error *err);

#endif
