/* The addresses that the database allocates (table networks_addresses): those of the NICs in overlays and OVN networks,
 * and those of the members in overlays. All functions run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ADDRESSES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ADDRESSES_H

#include "server/services/networks/networks.h"

enum { NETWORK_NICS_MAX = 16384 }; /* of one network; the complete update of an overlay must fit into one message */

/* A NIC in a network whose driver has `spans_cluster`. */
struct nic_request {
    struct stored_network network;
    const struct device_settings *device;
    const char *hwaddr;
};
struct instance_nics {
    int64_t id, project;
    uint64_t member;
    const char *name;
    const struct nic_request *nics;
    size_t nic_count;
};
/* How to treat a NIC whose name, MAC, address or external route another NIC holds. A NIC that is not refused is stored
 * without them. */
enum nic_conflicts { CONFLICTS_ALLOW, CONFLICTS_REFUSE_NEW, CONFLICTS_REFUSE_ALL };

/* Finds out whether any network has its addresses allocated here. */
int addresses_are_used(struct sql *sql, struct arena *arena, bool *used, struct error *err);
/* Makes the instance's rows match its NICs. A NIC keeps the address that it has. */
int addresses_store_nics(struct sql *sql, const struct instance_nics *instance, enum nic_conflicts conflicts,
                         struct arena *arena, struct error *err);
/* Gives members and NICs an address where they have none, or one that the configuration no longer allows. */
int addresses_renumber(struct sql *sql, int64_t network, struct arena *arena, struct error *err);

struct allocated_address {
    const char *instance, *project; /* NULL for a member's own address */
    const char *hwaddr, *address, *location;
    bool fixed;
};
int addresses_list(struct sql *sql, int64_t network, struct arena *arena, struct allocated_address **out, size_t *count,
                   struct error *err);

#endif
