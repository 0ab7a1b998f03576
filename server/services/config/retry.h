/* Recognizes the retry of a request that has written the server's global keys. */
#ifndef COVEY_SERVER_SERVICES_CONFIG_RETRY_H
#define COVEY_SERVER_SERVICES_CONFIG_RETRY_H

#include "proto/rpc/rpc.h"

/* For a handler that checks a condition before it calls Control.SetConfig, where the request ID is looked up. The first
 * attempt's own change makes such a check fail. Call this with the refusal in `err`.
 *
 * Returns STATUS_OK and clears `err` if the keys have been written with the call's request ID. Otherwise it returns the
 * refusal, or the reason why the leader could not tell. Writes nothing. Blocks. */
int config_accept_retry(struct rpc_call *call, struct error *err);

#endif
