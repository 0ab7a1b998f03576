/* covey.internal.v1.PoolProbeAgent: whether a pool takes a write, and which of its volumes lack space. */
#ifndef COVEY_SERVER_AGENT_STORAGE_POOL_PROBE_H
#define COVEY_SERVER_AGENT_STORAGE_POOL_PROBE_H

struct host;

void pool_probe__bind(struct host *host);

#endif
