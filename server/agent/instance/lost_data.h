/* covey.internal.v1.DataProbeAgent: which instances cannot run here, because a local pool has lost their data. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_LOST_DATA_H
#define COVEY_SERVER_AGENT_INSTANCE_LOST_DATA_H

struct host;

void lost_data__bind(struct host *host);

#endif
