/* Runs a command for a client's RunCommand call. The call replaces the four streams of an exec session, and also
 * carries the exit status. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_COMMAND_CALL_H
#define COVEY_SERVER_AGENT_INSTANCE_COMMAND_CALL_H

#include "covey/internal/v1/agent.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "proto/rpc/rpc.h"

struct host;

/* Starts `command`, which was made from `first`, the message that the caller has received. After a success, the session
 * has its own reference to the call, and finishes it. */
int host_run_command(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *command,
                     const Covey__V1__RunCommandRequest *first, struct error *err);

#endif
