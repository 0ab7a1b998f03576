/* Finds the managed networks of NICs, and validates NICs against them. Runs inside a transaction.
 *
 * `project` is the ID of the project that has the instance or the profile. In a project with features.networks, the
 * option `network` names one of its own networks. Older versions let such a project use the host networks of `default`,
 * so a name that it does not have still means these. */
#ifndef COVEY_SERVER_NETWORKS_DEVICES_H
#define COVEY_SERVER_NETWORKS_DEVICES_H

#include "networks.h"

/* The network that a NIC names, either with `network` or as the parent of a bridged NIC. NULL for other devices. */
const char *networks_of_device(const struct device_settings *device);
/* Finds the ID of the network that the option `network` means; 0 if there is none. */
int networks_find_named(struct sql *sql, int64_t project, const char *name, int64_t *id, struct error *err);
/* Finds the ID of a device's managed network; 0 for other devices, and for the NIC on an unmanaged bridge. */
int networks_find_for_nic(struct sql *sql, int64_t project, const struct device_settings *device, int64_t *id,
                          struct error *err);
/* Loads that network. Without one, out->driver is NULL. */
int networks_load_for_nic(struct sql *sql, int64_t project, const struct device_settings *device,
                          struct stored_network *out, struct arena *arena, struct error *err);
/* Checks that each NIC's `network` exists and is Created, that its fixed addresses can be leased there, that the
 * network's driver supports its options, that its ACLs and external routes are valid, and that a filtered NIC has an
 * address or can get one. `before` holds the stored devices, or is NULL. Duplicates are refused by
 * server/services/instances/nics.h. */
int networks_check_devices(struct sql *sql, int64_t project, const struct device_set *before,
                           const struct device_set *devices, struct error *err);
/* Keeps a project with its own networks from starting to use one of `default`. Call it before the devices of a profile,
 * or those that an instance defines itself, are stored. */
int networks_check_foreign(struct sql *sql, int64_t project, const struct device_set *devices, struct error *err);
/* For each filtered NIC that needs an IPv4 address from its network, lists the fixed addresses that instances and
 * profiles have in that network. */
int networks_named_addresses(struct sql *sql, const struct device_set *devices, struct arena *arena, char ***out,
                             size_t *count, struct error *err);

struct project_devices {
    int64_t project;
    const struct device_set *devices;
};
/* Refuses two NICs that would answer to the DNS name `name` in one network. `others`: the same devices, or those of a
 * namesake. Pairs that existed `before` (NULL: none did) pass, because older versions stored them. */
int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          struct project_devices ours, struct project_devices others, struct error *err);

#endif
