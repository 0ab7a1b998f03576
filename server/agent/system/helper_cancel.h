/* Kills the helpers that copy or read a whole volume, with their children, when the call that needs them has ended or
 * the daemon dies. Other helpers always run to their end, because the cleanup after the failure needs them.
 *
 *     AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
 *
 * This holds for the calling thread, and for the workers that it starts (worker.h). */
#ifndef COVEY_SERVER_AGENT_SYSTEM_HELPER_CANCEL_H
#define COVEY_SERVER_AGENT_SYSTEM_HELPER_CANCEL_H

#include "proto/core/cleanup.h"
#include <stdint.h>

struct error;
struct rpc_call;

/* Borrows the call, which may be NULL, and returns it. */
struct rpc_call *helpers_follow(struct rpc_call *call);
void helpers_unfollow(struct rpc_call **followed);
/* NULL if the thread follows no call. */
struct rpc_call *helpers_followed_call(void);
/* Fails with CANCELLED if that call has ended. */
int helpers_check_call(struct error *err);
/* For work that outlives its call: the thread's helpers end when this file is removed. Borrows the path until the next
 * call, which passes NULL. */
void helpers_follow_file(const char *path);
/* For worker.c: all helpers of the thread end when time_mono_ms() has reached this value. */
void helpers_follow_deadline(const _Atomic int64_t *deadline_ms);

#endif
