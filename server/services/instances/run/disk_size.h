/* A machine's disk cannot shrink, so it can be larger than the `size` of its root device says: in a copy, or
 * after a refresh or a restore. Projects count only that size. Both checks accept containers, and disks that cannot be
 * measured, whose use reports the reason. On the leader; they block. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_DISK_SIZE_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_DISK_SIZE_H

#include "server/services/instances/instance.h"

/* Fails if the disk in `volume`, on `member`, is larger than the instance's root device. */
int disk_size_check(const struct instance *instance, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume,
                    struct arena *arena, struct error *err);
/* The same for the instance's own disk, if its project has limits.disk. An automatic start is never refused. */
int disk_size_check_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err);

#endif
