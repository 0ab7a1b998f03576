/* Pure. */
#ifndef COVEY_SERVER_MODEL_NETWORK_REACH_H
#define COVEY_SERVER_MODEL_NETWORK_REACH_H

#include "proto/core/core.h"

/* With these keys, a network announces its subnets or serves DHCP beyond the cluster. A restore must not set them
 * unasked. */
static inline bool network_key_reaches_outside(const char *key)
{
    return str_prefix(key, "bgp.peers.") || str_prefix(key, "tunnel.") || str_eq(key, "bridge.external_interfaces") ||
           str_eq(key, "overlay.interfaces");
}

#endif
