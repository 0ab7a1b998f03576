/* Finds the firewall chains of other programs that drop a kind of packet. No packet can be made to arrive on a host's
 * own uplink, so this reads the rules. A rule that it does not understand may accept, and never drops, so a firewall
 * that admits only some clients is not reported. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FOREIGN_FIREWALL_H
#define COVEY_SERVER_AGENT_NETWORK_FOREIGN_FIREWALL_H

#include "server/model/network_rules.h"

enum foreign_hook { FOREIGN_NO_HOOK, FOREIGN_INPUT, FOREIGN_FORWARD };

struct foreign_rule {
    const char **words; /* a quoted text or a list in braces is one word; a NULL follows the last */
    size_t count;
};

struct foreign_chain {
    const char *table, *name; /* the table with its family; the chains of a table share the pointer */
    enum foreign_hook hook;
    bool drops_by_policy;
    struct foreign_rule *rules;
    size_t rule_count;
    unsigned outcomes; /* in the current search */
};

struct foreign_firewall { /* starts as zeros */
    struct foreign_chain *chains;
    size_t count;
};

#define FOREIGN_LEGACY_TABLE "legacy-filter"

/* ---- foreign_firewall.c ---- */

/* Adds the host's tables, except covey's. Runs nft and iptables-legacy-save, and blocks. */
int foreign_firewall_read(struct foreign_firewall *firewall, struct arena *arena, struct error *err);
/* Adds the tables in the output of `nft list`. Pure, as is the rest. */
void foreign_firewall_parse(struct foreign_firewall *firewall, const char *listing, struct arena *arena);
/* Adds the table in the output of `iptables-legacy-save -t filter`, under the name FOREIGN_LEGACY_TABLE. */
void foreign_firewall_parse_legacy(struct foreign_firewall *firewall, const char *listing, bool ipv6,
                                   struct arena *arena);
/* Returns the chain of this name in the same table as `sibling`, or NULL. */
struct foreign_chain *foreign_firewall_find_chain(const struct foreign_firewall *firewall,
                                                  const struct foreign_chain *sibling, const char *name);

/* ---- foreign_rules.c ---- */

/* What is known about some packets. */
struct foreign_packet {
    enum foreign_hook hook;
    bool ipv6;
    const char *input, *output;        /* interfaces; NULL or "" for one that no rule names */
    const char *protocol;              /* "tcp", "udp" or "esp"; NULL for TCP or UDP */
    int source_port, destination_port; /* 0 if unknown */
    struct subnet source, destination; /* unknown if the family is 0 */
    bool is_reply;                     /* otherwise it begins a connection */
    bool is_translated;                /* by destination NAT */
    bool is_multicast;                 /* or broadcast */
};

/* Whether `chain` is on the way of the packets, and certainly drops them all. */
bool foreign_chain_drops(struct foreign_firewall *firewall, struct foreign_chain *chain,
                         const struct foreign_packet *packet, struct arena *arena);

#endif
