/* Finds the instances whose replicas need no update. Runs on a worker thread of the agent, and blocks. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_REPLICA_CHANGES_H
#define COVEY_SERVER_AGENT_TRANSFER_REPLICA_CHANGES_H

#include "covey/internal/v1/replica_copies.rpc.h"

Internal_ReplicaAgent_DetectChanges replica_changes__detect;

#endif
