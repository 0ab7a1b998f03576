/* The names in OVN's northbound database that the leader and the hosts both need. Pure. */
#ifndef COVEY_SERVER_MODEL_OVN_NAMES_H
#define COVEY_SERVER_MODEL_OVN_NAMES_H

#include "proto/core/core.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { OVN_NAME_BYTES = 128 };

/* Starts the names of all rows of a network. Several clusters can share one OVN, so it has a part of the cluster's
 * UUID. It consists of characters that the names of port groups and address sets may have. */
static inline void ovn_network_prefix(const char *cluster_uuid, int64_t network, char out[OVN_NAME_BYTES])
{
    snprintf(out, OVN_NAME_BYTES, "covey_%.8s_net%" PRId64, cluster_uuid, network);
}

/* The logical port of a NIC, which is the iface-id of its interface on the host. MAC addresses are unique in a
 * network, so the port keeps its name when the instance is renamed or moved. */
static inline void ovn_nic_port_name(const char *network_prefix, const char *hwaddr, char out[OVN_NAME_BYTES])
{
    uint8_t digits[13] = {0};
    for (size_t count = 0; *hwaddr != '\0' && count < sizeof digits - 1; hwaddr++) {
        if (*hwaddr != ':') {
            digits[count++] = (uint8_t)(*hwaddr >= 'A' && *hwaddr <= 'F' ? *hwaddr - 'A' + 'a' : *hwaddr);
        }
    }
    snprintf(out, OVN_NAME_BYTES, "%.64s-nic-%s", network_prefix, (const char *)digits);
}

/* The router's MAC address in a network without bridge.hwaddr. */
static inline void ovn_router_hwaddr(const char *cluster_uuid, int64_t network, char out[18])
{
    char seed[OVN_NAME_BYTES];
    char digest[65];
    ovn_network_prefix(cluster_uuid, network, seed);
    sha256_hex(seed, strlen(seed), digest);
    snprintf(out, 18, "0a:%.2s:%.2s:%.2s:%.2s:%.2s", digest, digest + 2, digest + 4, digest + 6, digest + 8);
}

/* The `network_name` of the localnet port, and the key in the hosts' ovn-bridge-mappings. */
static inline void ovn_uplink_name(const char *cluster_uuid, int64_t uplink, char out[OVN_NAME_BYTES])
{
    snprintf(out, OVN_NAME_BYTES, "covey_%.8s_uplink%" PRId64, cluster_uuid, uplink);
}

/* Starts the name that the rules of an ACL have in ovn-controller's log. "ingress-N" or "egress-N" follows. */
static inline void ovn_acl_log_prefix(const char *cluster_uuid, int64_t acl, char out[OVN_NAME_BYTES])
{
    snprintf(out, OVN_NAME_BYTES, "covey_%.8s_acl%" PRId64 "-", cluster_uuid, acl);
}

#endif
