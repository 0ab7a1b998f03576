/* The key ipv4.dhcp.routes: IPv4 subnets, each followed by its gateway. Pure. */
#ifndef COVEY_SERVER_MODEL_DHCP_ROUTES_H
#define COVEY_SERVER_MODEL_DHCP_ROUTES_H

#include "proto/core/core.h"

enum { DHCP_ROUTES_MAX = 27 }; /* with the default route, they fill the 255 bytes of a DHCP option */

bool dhcp_routes_valid(const char *list);
/* Appends a valid list as dnsmasq and OVN take it. A client that gets routes ignores the announced router (RFC 3442),
 * so a default route through `gateway` is added unless the list has one. */
void dhcp_routes_format(const char *list, const char *gateway, struct buf *out);

#endif
