/* Destination NAT as nftables chains, for network forwards and for proxy devices with nat=true. Pure. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NAT_RULES_H
#define COVEY_SERVER_AGENT_NETWORK_NAT_RULES_H

#include "server/model/networks/acl_rules.h"

struct nat_mapping {
    const char *listen, *target; /* valid addresses of one family */
    const char *protocol;        /* tcp or udp; NULL: all traffic, without ports */
    const char *listen_ports;
    const char *target_ports; /* "" = the listen ports; else one port, or one for each listen port */
    size_t one_in;            /* if above 1, it takes only one in so many connections, in turn */
};

/* Starts as zeros; the first mapping that matches a packet applies. */
struct nat_rules {
    struct buf dnat;
    struct buf hairpin; /* an instance that connects to its own service must see another source address than its own */
};

void nat_rules_add(struct nat_rules *rules, const struct nat_mapping *mapping);
/* Appends a rule for the source of the translated connections that come from the target's own bridge. */
void nat_rules_add_neighbor_rule(struct buf *out, const char *bridge);
/* Appends the chains that apply these rules to arriving packets and to those of the host. */
void nat_rules_add_hooks(struct buf *out, const char *dnat);
/* Appends the chains, if there is any mapping, to the body of an inet table, and frees the rules. */
void nat_rules_finish(struct nat_rules *rules, struct buf *out);

/* Appends a valid port list as an nftables set, in plain decimal: nft would read "010" as octal. */
void nft_add_ports(struct buf *out, const char *list);

#endif
