/* The labels by which a network's dnsmasq knows instances; see docs/design/names.md. A key is [PROJECT_]INSTANCE. The
 * caller holds networks->lock. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NETWORK_NAMES_H
#define COVEY_SERVER_AGENT_NETWORK_NETWORK_NAMES_H

#include "network_private.h"
#include "server/helpers/dns/labels.h"

void names__label(const char *key, char out[LABEL_BYTES]);
/* Appends the label to the line of a standard bridge's NIC, unless dnsmasq takes the name that the guest sends. */
void names__add_label(const struct network *network, const char *key, struct buf *line);
/* Replaces the labels in leases by names. */
void names__restore(const struct network *network, struct arena *arena, Covey__V1__ListNetworkLeasesResponse *list);

#endif
