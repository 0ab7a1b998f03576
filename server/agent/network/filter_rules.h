/* Translates ACLs and forwards that have passed server/model/acl_rules.h into nftables chains. Pure. */
#ifndef COVEY_SERVER_HOST_FILTER_RULES_H
#define COVEY_SERVER_HOST_FILTER_RULES_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/model/acl_rules.h"

#include <jansson.h>

/* The network whose ACLs are translated. */
struct acl_target {
    const char *network;
    const struct device_option *config;
    size_t count;
    const char *own_ipv4, *own_ipv6; /* further addresses of the host's DHCP and DNS server; may be NULL */
    bool accept_bridged;             /* traffic within the network passes even if br_netfilter shows it to the ACLs */
};

/* Append chains to the body of the network's table. They append nothing if it has no ACLs, or no forwards. */
void acl_chains(const struct acl_target *target, const Covey__Internal__V1__NetworkRules *rules, struct buf *out);
void forward_chains(const char *network, const Covey__Internal__V1__NetworkRules *rules, struct buf *out);
/* Returns a new object whose keys are the target addresses of the network's forwards. */
json_t *forward_targets(const char *network, const Covey__Internal__V1__NetworkRules *rules);

#endif
