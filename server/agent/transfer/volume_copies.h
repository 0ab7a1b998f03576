/* Copies volumes within this member. Every call can be repeated: an existing target is taken as the result of an
 * earlier attempt. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_VOLUME_COPIES_H
#define COVEY_SERVER_AGENT_TRANSFER_VOLUME_COPIES_H

#include "server/agent/system/specs.h"
#include "stable_read.h"

struct rpc_call;

/* `call` may be NULL; its end cancels the copy of a machine's disk. */
int volumes__snapshot(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request,
                      struct rpc_call *call, Covey__Internal__V1__SnapshotVolumeResponse *out, struct error *err);
/* The same without `others`, in a pool that clones, while the caller keeps the instance paused. */
int volumes__snapshot_frozen(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request,
                             struct error *err);
int volumes__snapshot_machine(struct host *host, const Covey__Internal__V1__SnapshotMachineRequest *request,
                              struct rpc_call *call, struct error *err);
int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct rpc_call *call,
                     struct error *err);
int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err);
/* Creates an instance whose root is a copy of a root or a snapshot. `like` is the root that it replaces, or NULL for a
 * new or moving instance. */
int volumes__copy_instance(struct host *host, const VolumeSpec *from, const VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err);

#endif
