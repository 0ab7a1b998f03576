/* The entries of the host's /etc/hosts that the DNS server of a network serves. Most distributions give the host's own
 * name a loopback address there, at which an instance would reach itself, so dnsmasq reads a copy without that name. */
#ifndef COVEY_SERVER_AGENT_NETWORK_HOST_NAMES_H
#define COVEY_SERVER_AGENT_NETWORK_HOST_NAMES_H

#include "proto/core/core.h"

#define HOST_NAMES_FILE "dnsmasq.etc-hosts"

struct network;

/* Appends the hosts file `text` to `out`. Lines with a loopback address lose the names whose first label is that of
 * `hostname`, unless that is localhost. Other such names stay, because block lists use them. Pure. */
void host_names__filter(const char *text, const char *hostname, struct buf *out);
/* Whether a line of raw.dnsmasq sets this option. Appends each of its values and a comma to `values`, which may be
 * NULL. */
bool host_names__read_raw_option(const struct network *network, const char *option, struct buf *values);
/* Writes the network's HOST_NAMES_FILE, which is empty if raw.dnsmasq has no-hosts. A failure is logged, and keeps the
 * former file. Under networks->lock. */
void host_names__write(const struct network *network);

#endif
