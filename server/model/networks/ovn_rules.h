/* The rules of OVN networks and their uplinks that need no database. Pure. */
#ifndef COVEY_SERVER_MODEL_OVN_RULES_H
#define COVEY_SERVER_MODEL_OVN_RULES_H

#include "server/model/network_rules.h"

enum { OVN_NETWORK_NAME_MAX = 63 };

/* Indexes of the arrays that have an element for each address family. */
enum { FAMILY_IPV4, FAMILY_IPV6, FAMILY_COUNT };

/* The keys that exist once for each family. */
struct family_keys {
    const char *address, *gateway, *nat, *nat_address, *dhcp, *dhcp_ranges, *ovn_ranges;
    const char *routes, *external_routes, *anycast, *router_address;
};
extern const struct family_keys family_keys[FAMILY_COUNT];

/* An OVN network has no interface, so its name can be longer than that of other networks. */
int ovn_network_name_check(const char *name, struct error *err);
/* Whether a value of security.acls is well-formed. */
bool acl_list_valid(const char *value);

/* Validates the keys of an OVN network against each other. */
int ovn_config_check(const struct device_option *config, size_t count, struct error *err);
/* Validates the keys that make a bridge or a physical network an uplink. */
int uplink_config_check(int64_t type, const struct device_option *config, size_t count, struct error *err);
/* Finds the gateway of an uplink's OVN routers, with its prefix length. Returns false if the family has none. */
bool uplink_gateway(const struct device_option *config, size_t count, size_t family, struct subnet *out);
/* Whether an OVN router can have this address: it is in the uplink's subnet, and no DHCP client can get it. */
bool uplink_address_usable(int64_t type, const struct device_option *config, size_t count, size_t family,
                           const struct subnet *address);

/* The source address of the health checks in a subnet: its last usable one. */
struct subnet ovn_probe_source(const struct subnet *subnet);

/* Reads the next range of a valid comma-separated list, which may be NULL. Returns false at the end. */
bool range_list_next(const char **at, struct subnet *first, struct subnet *last);

#endif
