/* Copies volumes within this member. Every call can be repeated: an existing target is taken as the result of an
 * earlier attempt. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_VOLUME_COPIES_H
#define COVEY_SERVER_AGENT_TRANSFER_VOLUME_COPIES_H

#include "server/agent/system/specs.h"

int volumes__snapshot(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request, struct error *err);
/* The same without `others`, while the caller keeps the instance frozen. */
int volumes__snapshot_frozen(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request,
                             struct error *err);
int volumes__snapshot_machine(struct host *host, const Covey__Internal__V1__SnapshotMachineRequest *request,
                              struct error *err);
int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct error *err);
int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err);
/* Creates an instance whose root is a copy of a root or a snapshot. `like` is the root that it replaces, or NULL for a
 * new or moving instance. */
int volumes__copy_instance(struct host *host, const VolumeSpec *from, const VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err);
/* Calls `use` with a consistent state of the volume. Uses a temporary copy if the pool clones or the instance is
 * running. */
int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err);

#endif
