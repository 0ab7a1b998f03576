/* The streams that this member has sent or received in the last few minutes. While both members have one, the next
 * related volume, such as the next snapshot of the same instance, is sent as a difference to it. A stream is
 * dropped with its volume, and startup removes them all. Any thread. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_STREAM_CACHE_H
#define COVEY_SERVER_AGENT_TRANSFER_STREAM_CACHE_H

#include "server/agent/storage/drivers/drivers.h"

struct cached_stream { /* the transfers lock protects `next` and the last two fields */
    struct cached_stream *next;
    char *name;   /* the same on both sides */
    char *path;   /* the volume that is dropped when the entry expires */
    char *volume; /* the path of the volume that it was sent from, or received for */
    bool sent, pass;
    bool disk; /* it was received for a volume with a disk */
    int64_t expires_ms;
    unsigned users;
};

/* The `pass` of a move stays for an hour, because the instance's other volumes and its shutdown may take long.
 * Copies the strings. */
void stream_cache__add(struct host *host, struct cached_stream stream);
/* Lets a pass expire, because a later stream of its volume has been cached. Accepts NULL and other streams. */
void stream_cache__supersede(struct host *host, struct cached_stream *stream);
/* Appends the names of the streams that the pool has received to the JSON array: those for `volume`, or all.
 * Disks and other volumes are kept apart, because a stream's files inherit copy-on-write from its base. */
void stream_cache__list(const struct pool *pool, const char *volume, bool disk, json_t *names);
/* The same for the streams that the pool has sent from `volume`, except passes. */
void stream_cache__list_sent(const struct pool *pool, const char *volume, json_t *names);
/* Returns the pool's sent or received stream of this name, or NULL. It does not expire before its release. */
struct cached_stream *stream_cache__acquire(const struct pool *pool, const char *name, bool sent);
void stream_cache__release(struct host *host, struct cached_stream *stream); /* accepts NULL */
/* Drops the expired streams; they expire sooner in a pool that is almost full. The watcher thread calls it about
 * every second. */
void stream_cache__tick(struct host *host);

#endif
