/* Resolves addresses of the form "host:port". Any thread that may block. */
#ifndef COVEY_SERVER_MODEL_ADDRESS_LOOKUP_H
#define COVEY_SERVER_MODEL_ADDRESS_LOOKUP_H

#include <netdb.h>

/* Finds the TCP socket addresses of a canonical address (address.h) that has a host. Returns the result of
 * getaddrinfo(); after 0, the caller passes `*out` to freeaddrinfo(). */
int address_lookup(const char *canonical, struct addrinfo **out);

#endif
