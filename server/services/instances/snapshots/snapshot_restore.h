/* The part of a snapshot restore that the restore of a backup shares. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_SNAPSHOT_RESTORE_H
#define COVEY_SERVER_SERVICES_INSTANCES_SNAPSHOTS_SNAPSHOT_RESTORE_H

#include "server/services/instances/instance.h"

/* Inside a write: admits and stores the earlier configuration, devices and profiles in `was`. The instance keeps its
 * identity, its pool, its replicas and its protection keys, and loses its saved state. *kept is the result of
 * protection_keys_keep(). */
int instance_restore_settings(struct sql *sql, const struct instance *now, const Covey__V1__InstanceSnapshot *was,
                              struct arena *arena, const char **kept, struct error *err);

/* Returns the instance's present settings as a snapshot stores them (snapshot_owner.c). Pure. */
Covey__V1__InstanceSnapshot *snapshot_describe_instance(const struct instance *instance, struct arena *arena);

#endif
