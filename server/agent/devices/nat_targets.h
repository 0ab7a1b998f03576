/* The NIC behind a NAT proxy whose `connect` address is a wildcard, in an instance without a static address. The NIC's
 * network reserves the address that it would lease anyway, so the proxy's rules stay right while the instance runs. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NAT_TARGETS_H
#define COVEY_SERVER_AGENT_DEVICES_NAT_TARGETS_H

#include "devices.h"

/* The flags of a NIC's part which say that its address is reserved for this purpose; IPv4 comes first. */
extern const char *const nat_targets__flags[2];

/* Returns the first attached NIC of a managed bridge or overlay that has addresses of the family, or NULL. */
const struct device *nat_targets__find(const struct device_view *view, bool ipv6);
/* Whether the NIC needs a reserved address. A running NIC keeps it, because giving it up would end its lease. */
bool nat_targets__needs_address(const struct device_view *view, const struct device *nic, bool ipv6);

#endif
