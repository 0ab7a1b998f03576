/* The covey-dns of a network, which receives the queries for its dnsmasq; see docs/design/names.md. The two start and
 * stop together. The caller holds networks->lock. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NETWORK_RESOLVER_H
#define COVEY_SERVER_AGENT_NETWORK_NETWORK_RESOLVER_H

#include "network_private.h"

/* False if raw.dnsmasq chooses the port, which leaves DNS to dnsmasq alone. */
bool resolver__is_wanted(const struct network *network);
/* Whether it is wanted, and does not run for the present dnsmasq and configuration. */
bool resolver__is_missing(const struct network *network);
/* Call after dnsmasq has started. */
int resolver__start(const struct network *network, struct error *err);
void resolver__stop(const struct network *network);

#endif
