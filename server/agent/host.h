/* Starts and stops the agent, which manages this member's containers, image files, pools and networks. The agent has no
 * database: each request is self-contained. Controllers reach it through covey.internal.v1.Agent, and the daemon uses a
 * few headers of the subdirectories directly. Containers outlive the daemon: host_stop() leaves them running, and
 * host_start() finds them again. */
#ifndef COVEY_SERVER_AGENT_HOST_H
#define COVEY_SERVER_AGENT_HOST_H

#include "covey/internal/v1/departure.pb-c.h"
#include "server/agent/system/host_config.h"

/* Creates the directories, removes the remains of interrupted work and finds the running containers. Copies the strings
 * of `config`. FAILED_PRECONDITION without a usable helper. */
int host_start(const struct host_config *config, struct host **out, struct error *err);
/* Ends the agent's sessions and threads. Destroy all servers that serve the agent first. Accepts NULL. */
void host_stop(struct host *host);
/* Binds covey.internal.v1.Agent to this host. After host_stop(), another host may be bound in its place. */
void host_bind(struct host *host);
/* Removes all image files and networks, the listed volumes, and the local parts of the listed pools. Logs what cannot
 * be removed. Call it only at startup, before the agent is served. */
void host_clear(struct host *host, const Covey__Internal__V1__LeaveRequest *request);

#endif
