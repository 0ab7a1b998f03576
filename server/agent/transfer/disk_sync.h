/* Updates the volume of a machine, or a block volume, from another member. rsync would read and hash every hole of the
 * disk on both sides; this reads only the data, and sends the pieces that differ. The functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_SYNC_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_SYNC_H

#include "sync.h"

/* The `about` of the target's first frame. Members of earlier versions answer it with an error. */
#define DISK_SYNC_REQUEST "{\"changes\":true}"

/* On the source. */
int disk_sync__serve(struct host *host, const VolumeSpec *volume, struct sync_talk *talk, struct error *err);
/* On the target, after the first frame. `folder` is a clone of the similar volume `former`, or empty. */
int disk_sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former,
                       struct error *err);
/* Returns the size of a volume's disk on the member at `address`, or on this one if that is empty. */
int disk_sync__measure(struct host *host, const char *address, const VolumeSpec *volume, int64_t *disk_bytes,
                       struct error *err);

#endif
