/* Sockets that listen on an address as it is configured. Thread: any; names are looked up, which may take seconds. */
#ifndef COVEY_SERVER_LISTENER_BIND_ADDRESS_H
#define COVEY_SERVER_LISTENER_BIND_ADDRESS_H

#include <stdbool.h>

struct bind_failure {
    char reason[400];
    bool in_use; /* somebody has the address, perhaps a socket of our own that is to be replaced */
};

/* Listens on what `address` ("host:port", canonical) resolves to: a name may stand for several members, so on the first that is this host's; before others on
 * one that `covering` ("" = none) resolves to, since a socket that is to serve two addresses must be at both. -1 and the failure. */
int bind_address(const char *address, const char *covering, struct bind_failure *why);

#endif
