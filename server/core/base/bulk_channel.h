/* Volumes, archives and images travel between members on a second connection (channels.c). Thread: any. */
#ifndef COVEY_SERVER_CORE_BASE_BULK_CHANNEL_H
#define COVEY_SERVER_CORE_BASE_BULK_CHANNEL_H

#include "daemon.h"

/* Like member_channel(), whose calls must not queue behind such data. */
struct rpc_channel *member_bulk_channel(struct daemon *daemon, uint64_t id, struct error *err);

#endif
