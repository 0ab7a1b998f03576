/* The nftables tables of one network. It remembers what is installed, and changes only the parts that differ: the
 * chains of each forward, and all other chains together. The caller holds the lock of the host's networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FIREWALL_H
#define COVEY_SERVER_AGENT_NETWORK_FIREWALL_H

#include "filter_rules.h"
#include "server/agent/network/network_private.h"

/* What a driver wants in the tables, besides the ACLs and forwards. Each chain starts with a line "  chain NAME {", and
 * each rule is one line that is indented further. */
struct firewall_plan {
    struct buf inet, bridge;
    struct forward_overlay overlay; /* unused while its `network` is NULL; the plan owns `local_addresses` */
};

struct firewall *firewall__create(void);
void firewall__destroy(struct firewall *firewall);
/* Makes the tables match the network and its rules. The keys of `forwards` are the only listen addresses whose forwards
 * may have changed; NULL compares all. */
int firewall__apply(const struct network *network, json_t *forwards, struct error *err);
/* Counts the kernel's rules. If they are not those that were installed, the next firewall__apply() replaces all. */
int firewall__verify(const struct network *network, struct error *err);
/* Whether the last change has failed, or firewall__verify() has found a loss. */
bool firewall__is_damaged(const struct network *network);
int firewall__remove(const struct network *network, struct error *err);

#endif
