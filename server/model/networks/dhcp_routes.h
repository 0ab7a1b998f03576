/* The key ipv4.dhcp.routes: IPv4 subnets, each followed by its gateway. Pure. */
#ifndef COVEY_SERVER_MODEL_DHCP_ROUTES_H
#define COVEY_SERVER_MODEL_DHCP_ROUTES_H

#include "proto/core/core.h"

/* They take about half of the options in a reply of 576 bytes. dnsmasq leaves out an option that does not fit. */
enum { DHCP_ROUTES_MAX = 16 };

bool dhcp_routes_valid(const char *list);
/* Appends a valid list as dnsmasq and OVN take it. A client that gets routes ignores the announced router (RFC 3442),
 * so a default route through `gateway` is added unless the list has one. */
void dhcp_routes_format(const char *list, const char *gateway, struct buf *out);

#endif
