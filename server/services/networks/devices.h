/* NICs of managed networks, against the database. Runs inside a transaction. */
#ifndef COVEY_SERVER_NETWORKS_DEVICES_H
#define COVEY_SERVER_NETWORKS_DEVICES_H

#include "server/core/base/settings.h"

/* The network that a NIC is in: clients name it, or its bridge as the parent. NULL: none that others can be in. */
const char *networks_of_device(const struct device_settings *device);
/* Every `network` of a NIC exists and is Created; fixed addresses lie in its subnet and are given out there; a NIC whose
 * addresses are filtered has one, or can get one. Duplicates: server/services/instances/nics.h. `before`: the stored devices,
 * NULL = new. `Invalid devices: Device validation failed for "eth0": …`. */
int networks_check_devices(struct sql *sql, const struct device_set *before, const struct device_set *devices,
                           struct error *err);
/* IPv4 addresses that instances and profiles name in the networks of those devices that are to get one by themselves, as their addresses are filtered. */
int networks_named_addresses(struct sql *sql, const struct device_set *devices, struct arena *arena, char ***out,
                             size_t *count, struct error *err);
/* Refuses two NICs that would answer to the DNS name `name` in one network. `others`: the same devices, or those of a
 * namesake. Pairs that existed `before` (NULL: none did) pass, because older versions stored them. */
int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          const struct device_set *devices, const struct device_set *others, struct error *err);

#endif
