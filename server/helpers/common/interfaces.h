/* The network interfaces of the calling process's namespace, as an instance's state shows them. Blocks briefly. */
#ifndef COVEY_HELPERS_COMMON_INTERFACES_H
#define COVEY_HELPERS_COMMON_INTERFACES_H

#include "proto/core/core.h"
#include <jansson.h>

enum { INTERFACES_MAX = 1024, ADDRESSES_MAX = 4096 /* of one interface */ };

/* Adds an object for each interface, under its name: "hwaddr", "host_name" (empty), "mtu", "state", "type", "counters",
 * "addresses", and "peer", the index of a veth pair's other end in another namespace. */
int interfaces_read(json_t *network, struct error *err);

#endif
