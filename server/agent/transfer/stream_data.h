/* Carries the stream of a pool's driver over a call, once streams.c has chosen it. An empty frame ends the stream, and
 * the list of the files' flags may follow. The functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_STREAM_DATA_H
#define COVEY_SERVER_AGENT_TRANSFER_STREAM_DATA_H

#include "server/agent/storage/drivers/drivers.h"
#include "sync.h"

/* `before` may be NULL. `flags` says whether the target accepts that list. */
int stream_data__send(const struct pool *pool, const struct stream_copy *before, const struct stream_copy *next,
                      bool flags, struct sync_talk *talk, struct error *err);
/* Creates `folder`. Sets *cut if the call has failed, rather than this member. */
int stream_data__receive(const struct pool *pool, const char *folder, const char *before, struct sync_talk *talk,
                         bool *cut, struct error *err);
/* Applies the list, if there is one, to the received snapshot. */
int stream_data__receive_flags(const struct pool *pool, const char *path, struct sync_talk *talk, struct error *err);

#endif
