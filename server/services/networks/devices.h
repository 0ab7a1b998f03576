/* Validates NICs against the managed networks in the database. Runs inside a transaction. */
#ifndef COVEY_SERVER_NETWORKS_DEVICES_H
#define COVEY_SERVER_NETWORKS_DEVICES_H

#include "server/core/base/settings.h"

/* The network that a NIC names, either with `network` or as the parent of a bridged NIC. NULL for other devices. */
const char *networks_of_device(const struct device_settings *device);
/* Checks that each NIC's `network` exists and is Created, that its fixed addresses can be leased there, that the
 * network's driver supports its options, and that a filtered NIC has an address or can get one. `before` holds the
 * stored devices, or is NULL. Duplicates are refused by server/services/instances/nics.h. */
int networks_check_devices(struct sql *sql, const struct device_set *before, const struct device_set *devices,
                           struct error *err);
/* For each filtered NIC that needs an IPv4 address from its network, lists the fixed addresses that instances and
 * profiles have in that network. */
int networks_named_addresses(struct sql *sql, const struct device_set *devices, struct arena *arena, char ***out,
                             size_t *count, struct error *err);
/* Refuses two NICs that would answer to the DNS name `name` in one network. `others`: the same devices, or those of a
 * namesake. Pairs that existed `before` (NULL: none did) pass, because older versions stored them. */
int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          const struct device_set *devices, const struct device_set *others, struct error *err);

#endif
