/* The key in which server/ha/protection records the values that it has replaced, in the form
 * "backups.schedule=@hourly;cluster.healing_threshold=". The record follows the keys that it describes: updates
 * and copies keep it, and a restore in place leaves it as it is. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_RECORD_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_RECORD_H

#include "proto/core/core.h"

#define PROTECTION_RECORD_KEY "volatile.protection"

/* For a record from a snapshot or a backup, since which the cluster's keys may have changed, or which may come from
 * another cluster. Returns it without the former values of those keys, or NULL if nothing is left. Accepts NULL. */
const char *protection_record_without_cluster(const char *record, struct arena *arena);

#endif
