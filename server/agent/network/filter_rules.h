/* ACLs and forwards of networks: what they may say, and the same as chains of nftables. Pure; controllers check by it before they store, the agent before it
 * acts. Thread: any. */
#ifndef COVEY_SERVER_HOST_FILTER_RULES_H
#define COVEY_SERVER_HOST_FILTER_RULES_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/model/network_rules.h"
#include "proto/core/core.h"

enum { ACL_RULES_MAX = 1000, FORWARD_PORTS_MAX = 1000 };

/* As a host name: no address is one. */
int acl_name_check(const char *name, struct error *err);
/* Rules get their usual form (no blanks in lists, state "enabled"); texts in arena. `Invalid ingress rule 0: …`. */
int acl_check(Covey__V1__NetworkAcl *acl, struct arena *arena, struct error *err);
/* Lists get their usual form. `ipv4`, `ipv6`: the network's own addresses with their networks; NULL: not known. */
int forward_check(Covey__V1__NetworkForward *forward, const char *ipv4, const char *ipv6, struct arena *arena,
                  struct error *err);

/* Chains for the table of this network; nothing when it has no ACLs, or no forwards. */
void acl_chains(const char *network, const struct device_option *config, size_t count,
                const Covey__Internal__V1__NetworkRules *rules, struct buf *out);
void forward_chains(const char *network, const Covey__Internal__V1__NetworkRules *rules, struct buf *out);

#endif
