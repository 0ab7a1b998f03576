/* What failover addresses need of the kernel besides nftables: the link of an address, and adding and deleting it.
 * Any thread; blocks only on the kernel, unless a function says otherwise. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FAILOVER_LINK_H
#define COVEY_SERVER_AGENT_NETWORK_FAILOVER_LINK_H

#include "server/agent/network/neighbor_frames.h"

#include <ifaddrs.h>
#include <net/if.h>

/* The Ethernet interface in whose subnet a host can have an address. */
struct failover_link {
    struct neighbor_link end; /* its index is 0 if there is no such interface */
    char name[IF_NAMESIZE];
    bool has_carrier;
    bool has_address;  /* with a full-length prefix, as failover_link_set_address() adds it */
    bool is_hosts_own; /* the host has the address in any other way */
};

/* `interfaces` is from getifaddrs(). Pure. */
void failover_link_find(const struct ifaddrs *interfaces, const struct subnet *address, struct failover_link *out);
bool failover_link_is_own_hwaddr(const struct ifaddrs *interfaces, const uint8_t hwaddr[MAC_BYTES]);

/* Finds an address of the link's family that the kernel's neighbor table maps to `hwaddr`, preferably in the link's
 * subnet. Skips those for which `is_excluded` is true. Returns whether there is one. */
bool failover_link_find_neighbor(const struct failover_link *link, const uint8_t hwaddr[MAC_BYTES],
                                 bool (*is_excluded)(const char *address), struct subnet *out);

/* Adds or deletes the address, which the host never chooses as a source. Repeating a call succeeds. */
int failover_link_set_address(int index, const struct subnet *address, bool present, struct error *err);
/* Asks the link who has the address, for up to a second. */
int failover_link_probe(const struct failover_link *link, const struct subnet *address, bool *answered,
                        uint8_t hwaddr[MAC_BYTES], struct error *err);

#endif
