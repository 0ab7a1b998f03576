/* SyncVolume: updates a volume from another member by transferring only the differences. The functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_SYNC_H
#define COVEY_SERVER_AGENT_TRANSFER_SYNC_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"

/* One side of the stream. An empty frame ends that side's data. */
struct sync_talk {
    struct rpc_call *call;
    struct arena arena; /* holds the last frame that was read */
    bool serves;        /* this side is the source */
};
int sync__read_frame(struct sync_talk *talk, const Covey__Internal__V1__VolumeFrame **out, struct error *err);
int sync__read(struct sync_talk *talk, const uint8_t **data, size_t *len, struct error *err);
int sync__write(struct sync_talk *talk, const void *data, size_t len, struct error *err);
/* On the target: waits for the source's result, whose error usually explains a local failure better. */
int sync__end(struct sync_talk *talk, int status, struct error *err);

/* Handles the call on the source. */
int sync__serve(struct host *host, struct rpc_call *call, struct error *err);
/* The `about` of a first frame that requests the files that differ. */
#define SYNC_MIRROR_REQUEST "{\"mirror\":true}"
/* Returns that `about` for an update of the volume at `former`. If that is trusted and is still a snapshot's mirror
 * (mirror_marks.h), it requests the difference to the snapshot instead. The caller frees the result. */
char *sync__ask(const char *former, bool trusts_former);
/* On the target, after that frame. `folder` is a clone or a delta of the similar volume `former`, or is empty. `former`
 * may then be NULL. */
int sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former, bool is_clone,
                  struct error *err);
/* Whether a whole copy may succeed after an update from a similar volume has failed with `err`. If so, clears it. */
bool sync__falls_back(const VolumeSpec *like, struct error *err);

#endif
