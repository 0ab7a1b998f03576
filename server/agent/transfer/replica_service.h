/* The handlers of covey.internal.v1.ReplicaAgent. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_REPLICA_SERVICE_H
#define COVEY_SERVER_AGENT_TRANSFER_REPLICA_SERVICE_H

struct host;
void replica_service__bind(struct host *host);

#endif
