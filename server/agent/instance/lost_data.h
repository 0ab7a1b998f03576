/* covey.internal.v1.DataProbeAgent: which instances cannot run here, because a local pool has lost their data. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_LOST_DATA_H
#define COVEY_SERVER_AGENT_INSTANCE_LOST_DATA_H

#include "server/agent/system/specs.h"

struct host;

/* Whether the pool of the root or of a volume is known to hang. Never blocks. */
bool lost_data__has_hung_pool(const InstanceSpec *spec);
void lost_data__bind(struct host *host);

#endif
