/* Reads the sockets of a network namespace, for backends that this host cannot probe: those on OVN networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_BACKEND_SOCKETS_H
#define COVEY_SERVER_AGENT_NETWORK_BACKEND_SOCKETS_H

#include "covey/internal/v1/backends.pb-c.h"
#include "proto/core/core.h"

/* Answers the request for the namespace of the process `pid`. Any thread; blocks on the kernel. */
int backend_sockets_inspect(int64_t pid, const Covey__Internal__V1__InspectBackendRequest *request,
                            Covey__Internal__V1__InspectBackendResponse *out, struct error *err);

#endif
