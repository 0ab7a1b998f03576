/* Validates NICs against their managed networks. Runs inside a transaction. For `project`, see nic_networks.h. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_DEVICES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_DEVICES_H

#include "server/services/networks/read/nic_networks.h"

/* Checks that each NIC's `network` exists and is Created, that its fixed addresses can be leased there, that the
 * network's driver supports its options, that its ACLs and external routes are valid, and that a filtered NIC has an
 * address or can get one. `before` holds the stored devices, or is NULL. Duplicates are refused by
 * server/services/instances/admission/nics.h. */
int networks_check_devices(struct sql *sql, int64_t project, const struct device_set *before,
                           const struct device_set *devices, struct error *err);
/* Refuses filters and limits on the NICs of macvlan and physical networks, which have no end on the host at which they
 * could apply. */
int networks_check_confinement(struct sql *sql, int64_t project, const struct device_set *devices, struct arena *arena,
                               struct error *err);
/* Keeps a project with its own networks from starting to use one of `default`. Call it before the devices of a profile,
 * or those that an instance defines itself, are stored. */
int networks_check_foreign(struct sql *sql, int64_t project, const struct device_set *devices, struct error *err);
/* For all NICs, or for each that needs an IPv4 address for its filter or a NAT proxy, lists the fixed addresses
 * that instances and profiles have in that network. */
int networks_named_addresses(struct sql *sql, const struct device_set *devices, bool for_all, struct arena *arena,
                             char ***out, size_t *count, struct error *err);

struct project_devices {
    int64_t project;
    const struct device_set *devices;
};
/* Refuses two NICs that would answer to the DNS name `name` in one network. `others`: the same devices, or those of a
 * namesake. Pairs that existed `before` (NULL: none did) pass, because older versions stored them. */
int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          struct project_devices ours, struct project_devices others, struct error *err);

#endif
