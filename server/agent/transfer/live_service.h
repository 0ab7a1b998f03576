/* The handlers of covey.internal.v1.LiveMoveAgent, on top of machine_move.h. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_LIVE_SERVICE_H
#define COVEY_SERVER_AGENT_TRANSFER_LIVE_SERVICE_H

struct host;

void live_service__bind(struct host *host);
/* Reports the machines that have been waiting for a decision for too long. On the watcher's thread. */
void live_service__tick(struct host *host);
void live_service__free(struct host *host);

#endif
