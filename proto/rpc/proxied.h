/* The clients behind connections that a trusted proxy has opened with the PROXY protocol; gRPC knows only the proxy's
 * address. There is at most one entry for each port of each trusted proxy. Thread: any; nothing blocks. */
#ifndef COVEY_RPC_PROXIED_H
#define COVEY_RPC_PROXIED_H

#include <stddef.h>

/* Call this for each new connection, before gRPC gets it. Both are "address:port", and equal without a proxy. */
void proxied_note(const char *peer, const char *client);
/* Replaces a proxy's "address:port" with its client's. */
void proxied_resolve(char *address, size_t size);

#endif
