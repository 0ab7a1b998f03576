/* SyncVolume: volumes by their differences. Both functions block; see sync.c. */
#ifndef COVEY_SERVER_HOST_SYNC_H
#define COVEY_SERVER_HOST_SYNC_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"

/* ---- the stream: frames, of which an empty one is the end of what its side says ---- */
struct sync_talk {
    struct rpc_call *call;
    struct arena arena; /* of the frame that was read last */
    bool serves;        /* the source's end */
};
int sync__read_frame(struct sync_talk *talk, const Covey__Internal__V1__VolumeFrame **out, struct error *err);
int sync__read(struct sync_talk *talk, const uint8_t **data, size_t *len, struct error *err);
int sync__write(struct sync_talk *talk, const void *data, size_t len, struct error *err);
/* For who has asked: waits for the source's own outcome, whose error tells more than what became of it here. */
int sync__end(struct sync_talk *talk, int status, struct error *err);

/* The source's handler. */
int sync__serve(struct host *host, struct rpc_call *call, struct error *err);
/* The folder becomes what the other member sends on its open stream. `former`: see rsync.h. */
int sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former,
                  struct error *err);

#endif
