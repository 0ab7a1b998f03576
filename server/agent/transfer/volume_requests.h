/* Requests about a volume that also involve its instance, its users or a backup. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_VOLUME_REQUESTS_H
#define COVEY_SERVER_AGENT_TRANSFER_VOLUME_REQUESTS_H

#include "server/agent/system/specs.h"

struct rpc_call;

/* Deletes a custom volume, a snapshot or a backup. A missing one is not an error. */
int volumes__delete(struct host *host, const VolumeSpec *spec, struct error *err);
/* Gives up a volume in a shared pool, so that other members can use it. */
int volumes__release(struct host *host, const VolumeSpec *spec, struct rpc_call *call, struct error *err);
int volumes__usage(struct host *host, const VolumeSpec *spec, struct arena *arena,
                   Covey__Internal__V1__VolumeUsage *out, struct error *err);
/* Resizes a custom volume, and tells the machines that have its disk. */
int volumes__resize_attached(struct host *host, const VolumeSpec *spec, struct rpc_call *call, struct error *err);
/* Returns the size of a volume's disk on the member at `address`, or on this one if that is empty. */
int volumes__measure_disk(struct host *host, const char *address, const VolumeSpec *volume, int64_t *disk_bytes,
                          struct error *err);

#endif
