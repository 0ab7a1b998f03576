/* Transfers volumes between members as streams of their pools' driver, incrementally where possible. The functions
 * block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_STREAMS_H
#define COVEY_SERVER_AGENT_TRANSFER_STREAMS_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"
#include "sync.h"
#include <jansson.h>

struct stream_pull { /* what the target wants */
    const PoolSpec *pool;
    const char *id; /* of the new volume */
    Covey__Internal__V1__VolumeKind kind;
    const Covey__Internal__V1__VolumeSpec *like; /* these four as in PullVolumeRequest */
    bool keep_base, compare;
    const char *after;
    const char *like_path; /* the caller keeps that volume from being removed */
    bool moves;            /* the source is the root of an instance that must be stopped */
    bool disk;             /* see volume_has_disk() */
    bool pass; /* the source is in use and is not frozen; the stream is only the base for the rest of its move */
};

/* Returns the target's request, or NULL if a stream is impossible or worse than the files. The caller releases it.
 * If the whole volume will travel, in whatever format, first waits for the space of removed volumes. */
json_t *streams__ask(struct host *host, const struct stream_pull *pull);
/* Answers that request on the source. */
int streams__serve(struct host *host, const Covey__Internal__V1__VolumeSpec *volume, const json_t *asked,
                   struct sync_talk *talk, struct error *err);
/* Receives the open stream. `make` creates the new volume as a clone of the one at `path`. */
int streams__receive(struct host *host, const struct stream_pull *pull, struct rpc_call *stream,
                     int (*make)(void *ud, const char *path, struct error *err), void *ud, struct error *err);

#endif
