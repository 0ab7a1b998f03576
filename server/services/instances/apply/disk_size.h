/* A root can be larger than the `size` of its device says: a machine's disk cannot shrink in a copy or a restore, and a
 * container's host can refuse a smaller size. Projects count only the device's size. The checks accept containers, and
 * disks that cannot be measured, whose use reports the reason. On the leader; all but disk_size_follow() block. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_DISK_SIZE_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_DISK_SIZE_H

#include "server/services/instances/instance.h"

/* Returns the size of the disk in `volume`, on `member`, if it is larger than the instance's root device, or 0. */
int64_t disk_size_if_larger(const struct instance *instance, uint64_t member,
                            const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena);
/* Inside a transaction: admits `bytes` as the size of the instance's root device, and stores it if `stores`. A device
 * from a profile is overridden. */
int disk_size_follow(struct sql *sql, int64_t id, int64_t bytes, bool stores, struct arena *arena, struct error *err);
/* Fails if disk_size_if_larger() returns a size. */
int disk_size_check(const struct instance *instance, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume,
                    struct arena *arena, struct error *err);
/* The same for the instance's own disk, if its project has limits.disk. An automatic start is never refused. */
int disk_size_check_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err);

struct transfer;
/* Before a transfer makes the new root of the container `next` from one of `source`: fails if that gets a smaller size
 * than the source has, and the files do not fit. */
int disk_size_check_shrink(const struct instance *next, const struct instance *source, const struct transfer *transfer,
                           struct error *err);
/* The same for a copy or a refresh into the claimed instance `copy`. But if both have a size that is not in effect for
 * the source, the new root gets the source's real one, and the stored size is pending for the copy too. That fails if
 * the project limits its disks, because it would count the wrong size. */
int disk_size_inherit(const struct instance *copy, const struct instance *source, const struct transfer *transfer,
                      struct error *err);

#endif
