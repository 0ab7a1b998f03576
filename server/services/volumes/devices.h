/* Disks of instances that are custom volumes, against the database. Inside of transactions. `project`: the instance's.
 */
#ifndef COVEY_SERVER_VOLUMES_DEVICES_H
#define COVEY_SERVER_VOLUMES_DEVICES_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/core/base/settings.h"

/* Every volume is there, on the member (0 = on some). `Invalid devices: Device validation failed for "data": …`. */
int volumes_check_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                          struct error *err);
/* What the member has for them; those that it has not are left out, and refused by its host at the start. */
int volumes_of_devices(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                       struct arena *arena, Covey__Internal__V1__DeviceVolume ***out, size_t *count, struct error *err);
/* The first volume that the member lacks; NULL: none. */
int volumes_lacking(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                    struct arena *arena, const char **name, struct error *err);

#endif
