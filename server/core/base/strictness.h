/* Which requests are refused if they ask for a limit or a behavior that would have no effect. LXD accepts such requests
 * and its clients rely on that, so an administrator's REST requests still succeed. Any thread; never blocks. */
#ifndef COVEY_SERVER_CORE_BASE_STRICTNESS_H
#define COVEY_SERVER_CORE_BASE_STRICTNESS_H

#include "proto/rpc/rpc.h"

/* A handler passes this key of the metadata to the calls that it makes for a strict one. */
#define STRICT_CALL_KEY "covey-strict"

/* Whether a write comes from a gRPC client, from a browser's login, or from a restricted client. */
bool call_is_strict(const struct rpc_call *call);

#endif
