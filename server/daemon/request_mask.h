/* Applies the update mask of every request that has one (server/core/base/mask.h). */
#ifndef COVEY_SERVER_DAEMON_REQUEST_MASK_H
#define COVEY_SERVER_DAEMON_REQUEST_MASK_H

#include "proto/rpc/rpc.h"

/* Runs before the handler, on its thread. Fails with INVALID_ARGUMENT for an unknown path. */
int request_mask_apply(struct rpc_call *call, struct error *err);

#endif
