/* The names and addresses that a network contributes to zones. Everything is read from the database, inside a
 * transaction on the leader, and lives in the arena. */
#ifndef COVEY_SERVER_SERVICES_ZONES_ADDRESSES_H
#define COVEY_SERVER_SERVICES_ZONES_ADDRESSES_H

#include "server/core/base/settings.h"
#include "server/model/network_rules.h"

struct zoned_network {
    int64_t id, project_id;
    const char *name;
    struct settings config;
    bool leases_on_members; /* a standard bridge; the database allocates the addresses of the other types */
};

/* Loads the created networks that name this zone, or any zone if it is NULL. */
int zoned_networks_load(struct sql *sql, const char *zone, struct arena *arena, struct zoned_network **out,
                        size_t *count, struct error *err);

struct bridged_nic {
    int64_t instance_id, project_id;
    uint64_t member;
    const char *instance, *hwaddr;
    const char *ipv4, *ipv6; /* the NIC's options; may be empty */
};
/* Loads the NICs on a standard bridge, in order of their members. */
int bridged_nics_load(struct sql *sql, const struct zoned_network *network, struct arena *arena,
                      struct bridged_nic **out, size_t *count, struct error *err);

struct named_address {
    const char *name; /* relative to the forward zone of the project */
    int64_t project_id;
    struct subnet address;
};
struct named_addresses {
    struct named_address *items; /* may have duplicates */
    size_t count;
};
int named_addresses_load(struct sql *sql, const struct zoned_network *network, struct arena *arena,
                         struct named_addresses *out, struct error *err);

#endif
