/* Volumes from member to member as streams of their pools' driver (drivers/drivers.h), each as a difference to what was
 * sent before. Both functions block; see streams.c. */
#ifndef COVEY_SERVER_HOST_STREAMS_H
#define COVEY_SERVER_HOST_STREAMS_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"
#include "sync.h"
#include <jansson.h>

/* What a member that asks says of itself; NULL: its pool's driver has no streams. Caller releases. */
json_t *streams__ask(struct host *host, const PoolSpec *spec);
/* The source's answer to that. */
int streams__serve(struct host *host, const Covey__Internal__V1__VolumeSpec *volume, const json_t *asked,
                   struct sync_talk *talk, struct error *err);
/* What comes on the open stream, as a volume in the pool that others can be cloned from; *path is the caller's. It goes
 * by itself after a while. */
int streams__receive(struct host *host, const PoolSpec *spec, struct rpc_call *stream, char **path, struct error *err);
/* About every second, on the watcher thread. */
void streams__tick(struct host *host);

#endif
