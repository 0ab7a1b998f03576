/* Translates valid ACLs, forwards and load balancers into nftables chains. Pure. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FILTER_RULES_H
#define COVEY_SERVER_AGENT_NETWORK_FILTER_RULES_H

#include "server/agent/network/backends/backend_states.h"
#include "server/agent/system/nftables.h"
#include "server/model/networks/acl_rules.h"

#include <jansson.h>

/* The network whose ACLs are translated. */
struct acl_target {
    const char *network;
    const struct device_option *config;
    size_t count;
    const Covey__V1__NetworkAcl *const *acls; /* those that security.acls names */
    size_t acl_count;
    const char *own_ipv4, *own_ipv6; /* further addresses of the host's DHCP and DNS server; may be NULL */
    bool accept_bridged;             /* traffic within the network passes even if br_netfilter shows it to the ACLs */
};

/* Appends chains to the body of the network's table, or nothing if the network has no ACLs. */
void acl_chains(const struct acl_target *target, struct buf *out);

/* Appends a rule that accepts the packets of each ingress rule that allows a named source. */
void acl_openings_add(const struct acl_target *target, struct buf *out);

/* What the actions allow and reject are in a chain, and the name under which its rules log. */
struct acl_verdicts {
    const char *label, *allow, *reject;
};
const char *acl_verdict(const struct acl_verdicts *verdicts, const char *action);
/* Appends the rules of one direction to a chain, in the order of their precedence. */
void acl_rules_add(const Covey__V1__NetworkAcl *const *acls, size_t count, bool ingress,
                   const struct acl_verdicts *verdicts, struct buf *out);

/* Each forward has two chains of its own, for the destination and for the source. Maps select them by the listen
 * address, so neither a packet nor a change of one forward passes the rules of the others. */
enum { FORWARD_PART_COUNT = 2 };

/* The facts about an overlay that its forwards depend on. Functions take NULL for a standard bridge. */
struct forward_overlay {
    const char *network;
    const char *own_ipv4, *own_ipv6; /* this member's addresses; may be empty */
    struct subnet subnets[2];
    size_t subnet_count;
    const json_t *local_addresses; /* an object whose keys are the addresses of this member's NICs */
};

/* Each appends to the body of the network's table: the maps with the elements for these listen addresses, the chains
 * that use the maps, and the chains of one forward. */
void forward_maps(const char *const *listen, size_t count, struct buf *out);
void forward_hooks(const char *network, const struct forward_overlay *overlay, struct buf *out);
void forward_chains(const Covey__V1__NetworkForward *forward, const struct forward_overlay *overlay, struct buf *out);
/* A load balancer has the same chains as a forward. `state` has its listen address and the ranks of its backends. */
void balancer_chains(const Covey__V1__NetworkLoadBalancer *balancer, const struct balancer_state *state,
                     const struct forward_overlay *overlay, struct buf *out);
/* Names one of the FORWARD_PART_COUNT chains for a valid listen address, and the element that selects it. */
void forward_part_find(const char *listen, size_t index, struct nft_branch *out);

#endif
