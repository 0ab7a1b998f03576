/* Rewrites the `config` and `devices` of a request to their stored spelling (server/model/keys/spelling.h), and warns
 * about schedules that never fire. */
#ifndef COVEY_SERVER_DAEMON_REQUEST_SPELLING_H
#define COVEY_SERVER_DAEMON_REQUEST_SPELLING_H

#include "proto/rpc/rpc.h"

/* Runs before the handler, on its thread. */
void request_spelling_normalize(struct rpc_call *call);

#endif
