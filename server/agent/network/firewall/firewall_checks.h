/* Compares the other firewalls of this host with the needs of its networks. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_FIREWALL_CHECKS_H
#define COVEY_SERVER_AGENT_NETWORK_FIREWALL_CHECKS_H

#include "firewall_advice.h"

struct host;

/* Lists the needs of the managed bridges and overlays that are up. `bridge` is each network's name. The result lives in
 * the arena. UNAVAILABLE if a network is being changed for a long time. */
int networks_list_firewall_needs(struct host *host, struct firewall_needs **out, size_t *count, struct arena *arena,
                                 struct error *err);

/* Binds covey.internal.v1.FirewallAgent. */
void firewall_checks__bind(struct host *host);

#endif
