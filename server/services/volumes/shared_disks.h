/* The volumes of the project `default` are read-only for the tenants of a project that shares them. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_SHARED_DISKS_H
#define COVEY_SERVER_SERVICES_VOLUMES_SHARED_DISKS_H

#include "server/core/base/settings.h"

/* Refuses a tenant's new or changed disk that would write to such a volume. Inside a transaction. */
int shared_disks_check(struct sql *sql, const char *project, const struct device_set *before,
                       const struct device_set *after, struct arena *arena, struct error *err);

#endif
