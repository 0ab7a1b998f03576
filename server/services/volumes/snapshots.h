/* Custom volumes as owners of snapshots (server/services/snapshots). volumes.h has the functions for their rows. */
#ifndef COVEY_SERVER_VOLUMES_SNAPSHOTS_H
#define COVEY_SERVER_VOLUMES_SNAPSHOTS_H

#include "covey/v1/volume.rpc.h"
#include "server/services/snapshots/snapshots.h"

extern const struct snapshot_table volume_snapshot_table; /* snapshots.c */

/* snapshot_owner.c. The record of its objects is a struct volume. */
extern const struct snapshot_owner volume_snapshot_owner;
void volume_snapshots_bind(void);

/* snapshot_show.c */
Api_StorageVolumes_ListStorageVolumeSnapshots list_storage_volume_snapshots;
Api_StorageVolumes_GetStorageVolumeSnapshot get_storage_volume_snapshot;

/* restore.c. After a restore, with the volume still claimed: a file system volume that holds more than its size allows
 * gets the snapshot's size. Returns a warning if that fails, or NULL. Blocks. */
const char *volume_restore_fit_size(const struct snapshot_target *target);

/* The owner's hook store_consistency. */
int volume_snapshot_store_consistency(struct sql *sql, const struct snapshot_target *target, const char *consistency,
                                      struct error *err);

#endif
