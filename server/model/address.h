/* Listen addresses of the form "host:port". Thread: any. */
#ifndef COVEY_SERVER_MODEL_ADDRESS_H
#define COVEY_SERVER_MODEL_ADDRESS_H

#include "proto/core/core.h"

enum { ADDRESS_PORT = 8443, METRICS_PORT = 9100 };

/* Writes the canonical form: with a port (`otherwise` if the text has none), and with brackets around an IPv6 address.
 * INVALID_ARGUMENT if the text is not an address. */
int address_with_port(const char *text, int otherwise, char *out, size_t size, struct error *err);
bool address_wildcard(const char *canonical);
/* INVALID_ARGUMENT if the host name of a canonical address does not resolve. May block. */
int address_resolves(const char *canonical, struct error *err);
/* Whether a listener on `b` also receives the connections to `a`. May block. */
bool address_covered(const char *a, const char *b);

#endif
