/* The PROXY protocol, versions 1 and 2: what a proxy says before a connection's own bytes of who is behind it. Only proxies that core.https_trusted_proxy
 * names are heard. */
#ifndef COVEY_SERVER_LISTENER_PROXY_HEADER_H
#define COVEY_SERVER_LISTENER_PROXY_HEADER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

enum { PROXY_PEER_BYTES = 80 };
enum proxy_header { PROXY_ABSENT, PROXY_SHORT /* more bytes are needed */, PROXY_WHOLE, PROXY_MALFORMED };

/* Pure. WHOLE: *header is its length; peer becomes "192.0.2.1:1234" or "[2001:db8::1]:1234", or stays when the proxy speaks for itself. */
enum proxy_header proxy_header_read(const uint8_t *data, size_t len, size_t *header, char peer[PROXY_PEER_BYTES]);
/* Whether the list, with commas between, has the address. */
bool proxy_is_listed(const char *list, const struct sockaddr_storage *peer);

#endif
