/* Removes files that the cluster has no record of. */
#ifndef COVEY_SERVER_AGENT_UNKNOWN_H
#define COVEY_SERVER_AGENT_UNKNOWN_H

#include "server/agent/system/specs.h"

int unknown__remove(struct host *host, const Covey__Internal__V1__RemoveUnknownRequest *request, struct error *err);

#endif
