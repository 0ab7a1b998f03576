/* The host names whose IP addresses this process knows without asking the resolver. server/cluster/host_names.c fills
 * the table. Thread: any; only known_hosts_lookup() may block. */
#ifndef COVEY_SERVER_MODEL_KNOWN_HOSTS_H
#define COVEY_SERVER_MODEL_KNOWN_HOSTS_H

#include <netdb.h>

/* `ips` has numeric addresses, separated by spaces. NULL forgets the name. Returns whether that is a change; another
 * order of the same addresses is none. */
bool known_hosts_set(const char *host, const char *ips);
/* Returns a copy of the addresses, which the caller frees, or NULL. */
char *known_hosts_get(const char *host);
/* Grows with every change. */
unsigned known_hosts_generation(void);
/* Like getaddrinfo(), which it calls for a name that is not in the table. */
int known_hosts_lookup(const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **out);

#endif
