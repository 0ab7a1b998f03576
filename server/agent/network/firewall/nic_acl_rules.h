/* Translates the ACLs of a bridged NIC into an nftables table on the host's end of the NIC. Pure.
 *
 * The table's hooks see each frame as the instance sends or receives it, whether it is switched, routed or translated.
 * The kernel's connection tracking is not available there, so the table remembers the allowed connections in its own
 * sets. docs/design/nic-acls.md explains that choice. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NIC_ACL_RULES_H
#define COVEY_SERVER_AGENT_NETWORK_NIC_ACL_RULES_H

#include "server/model/networks/acl_rules.h"

/* The table of an interface is "netdev covey_" with this prefix and the interface's name, which has no slash. */
#define NIC_ACL_TABLE_PREFIX "acl/"

enum nic_direction { NIC_EGRESS, NIC_INGRESS, NIC_DIRECTION_COUNT }; /* from and to the instance */

struct nic_acl_target {
    const char *interface; /* a plain name */
    const char *hwaddr;    /* of the instance; NULL if the interface lacks nic_acl_return_filters() */
    const Covey__V1__NetworkAcl *const *acls;
    size_t acl_count;
    struct nic_acl_default {
        const char *action; /* allow, reject or drop */
        bool logged;
    } defaults[NIC_DIRECTION_COUNT];
    /* The rest describes a managed network, and is NULL on another bridge. Lists are separated by commas, and may mix
     * the two families. */
    const char *dhcp_servers; /* the addresses of the host's server, if the network has DHCP for IPv4 */
    const char *dns_servers;
    const char *ipv6_subnet;
    const char *bridge_hwaddr;
};

/* Appends a script for `nft -f` that creates the table or replaces its rules, in one transaction. The table keeps the
 * connections that it knows. Each rule is one line that starts with four spaces. */
void nic_acl_script(const struct nic_acl_target *target, struct buf *out);
/* Appends the commands for `tc -batch` that the table needs to answer the incoming packets that it rejects. They may be
 * repeated, and have no effect without the table. */
void nic_acl_return_filters(const char *interface, struct buf *out);

#endif
