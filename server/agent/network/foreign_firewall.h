/* Finds the firewall chains of other programs that drop all new connections into a network. No packet can be made to
 * arrive on a host's own uplink, so this reads the rules. A rule that it does not understand may accept, and never
 * drops, so a firewall that admits only some clients is not reported. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FOREIGN_FIREWALL_H
#define COVEY_SERVER_AGENT_NETWORK_FOREIGN_FIREWALL_H

#include "proto/core/core.h"
#include "proto/core/error.h"

struct foreign_firewall { /* starts as zeros */
    struct foreign_chain *chains;
    size_t count;
};

/* Adds the host's tables, except covey's. Runs nft and iptables-legacy-save, and blocks. */
int foreign_firewall_read(struct foreign_firewall *firewall, struct arena *arena, struct error *err);
/* Adds the tables in the output of `nft list`. Pure, as are the next two. */
void foreign_firewall_parse(struct foreign_firewall *firewall, const char *listing, struct arena *arena);
/* Adds the table in the output of `iptables-legacy-save -t filter`, under the name "legacy-filter". */
void foreign_firewall_parse_legacy(struct foreign_firewall *firewall, const char *listing, bool ipv6,
                                   struct arena *arena);
/* Returns "FAMILY TABLE CHAIN" of a chain that forwards no new connection to the bridge, or NULL. */
const char *foreign_firewall_find_drop(struct foreign_firewall *firewall, const char *bridge, bool ipv6,
                                       struct arena *arena);

#endif
