/* What an instance without a DHCP client needs from a managed bridge or overlay. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NETWORK_SUBNETS_H
#define COVEY_SERVER_AGENT_NETWORK_NETWORK_SUBNETS_H

#include "networks.h"
#include "server/model/network_rules.h"

struct network;

/* IPv4 comes first. */
struct network_subnets {
    struct subnet subnets[2]; /* the family is 0 for one that the network lacks */
    bool has_dhcp[2];         /* its DHCP server assigns addresses of this family */
    const char *gateways[2];
    const char *nameserver, *domains; /* both are separated by commas */
    const char *routes;               /* ipv4.dhcp.routes, or NULL */
    bool is_overlay;
};

/* Returns false if the host has no such network, or the network manages no addresses. */
bool networks__subnets(struct host *host, const char *name, struct arena *arena, struct network_subnets *out);

/* ---- for this directory; the lock of the networks is held ---- */

/* dnsmasq resolves only the names of leases. For an announced NIC of a standard bridge, it reads the name and addresses
 * from this file, which is derived from the NIC's file in dnsmasq.hosts. */
#define ANNOUNCED_NAMES_FILE "dnsmasq.announced"

/* `file` is the name of the NIC's file. */
int announced__mark(const struct network *network, const char *file, bool announced, struct error *err);
/* Call this before dnsmasq reads its files again. */
void announced__write_names(const struct network *network);
/* Appends a lease for each address of an announced NIC. */
void announced__add_leases(const struct network *network, struct arena *arena,
                           Covey__V1__ListNetworkLeasesResponse *out);

#endif
