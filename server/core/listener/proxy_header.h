/* The PROXY protocol, versions 1 and 2: a header in which a proxy names the client behind a connection. It is accepted
 * only from proxies listed in core.https_trusted_proxy. */
#ifndef COVEY_SERVER_LISTENER_PROXY_HEADER_H
#define COVEY_SERVER_LISTENER_PROXY_HEADER_H

#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

enum { PROXY_PEER_BYTES = 80 };
enum proxy_header { PROXY_ABSENT, PROXY_SHORT /* more bytes are needed */, PROXY_WHOLE, PROXY_MALFORMED };

/* Parses a header. Pure. For PROXY_WHOLE, *header is its length and `peer` is set to "192.0.2.1:1234" or
 * "[2001:db8::1]:1234"; `peer` is unchanged if the proxy connects on its own behalf. */
enum proxy_header proxy_header_read(const uint8_t *data, size_t len, size_t *header, char peer[PROXY_PEER_BYTES]);
/* Returns whether the comma-separated list contains the address. */
bool proxy_is_listed(const char *list, const struct sockaddr_storage *peer);

#endif
