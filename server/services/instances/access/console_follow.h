/* Sends a console log, and follows it through its rotations. Runs on the call's thread. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ACCESS_CONSOLE_FOLLOW_H
#define COVEY_SERVER_SERVICES_INSTANCES_ACCESS_CONSOLE_FOLLOW_H

#include "covey/v1/instance.pb-c.h"
#include "proto/rpc/rpc.h"
#include "server/agent/instance/logs.h"

/* Sends the part of the log that the request selects. What is appended meanwhile is left out. */
int console_send(struct rpc_call *call, const Covey__V1__InstanceConsoleLogRequest *request,
                 const struct host_console_log *log, struct error *err);
/* Sends what is written after `log`, which has been sent, until the call is cancelled or the log is removed. The caller
 * still closes `log`. */
int console_follow(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct host_console_log *log,
                   struct error *err);

#endif
