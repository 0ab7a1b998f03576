/* This host's interfaces, as `ip` describes them. Main thread; blocks. */
#ifndef COVEY_CLI_FORM_HOST_INTERFACES_H
#define COVEY_CLI_FORM_HOST_INTERFACES_H

#include "client/cli/core/cli.h"

/* Each returns a new array, or NULL with an error. The interfaces have their details and addresses. */
json_t *host_interfaces_read(struct error *err);
json_t *host_routes_read(bool ipv6, struct error *err);

/* Finds an interface by its name or an alternative name; NULL if there is none. */
const json_t *host_interface_find(const json_t *interfaces, const char *name);
/* "bridge", "bond", "vlan" and so on; "" for a network card. */
const char *host_interface_kind(const json_t *interface);
/* The interface of the default route, which may be IPv6's; NULL if there is none. */
const json_t *host_interface_of_default_route(const json_t *interfaces);
/* Counts the ports of a bridge that belong to no guest, and sets *first to the first of them. */
size_t host_bridge_uplinks(const json_t *interfaces, const json_t *bridge, const json_t **first);

#endif
