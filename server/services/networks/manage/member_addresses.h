/* The addresses without which this member would be cut off; see server/agent/network/host_use.h. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_MANAGE_MEMBER_ADDRESSES_H
#define COVEY_SERVER_SERVICES_NETWORKS_MANAGE_MEMBER_ADDRESSES_H

#include "server/agent/network/host_use.h"

/* Lists those on which it listens, and those of the other members. Needs no leader. Any thread; may resolve a name. */
size_t member_addresses_list(struct arena *arena, struct member_address **out);

#endif
