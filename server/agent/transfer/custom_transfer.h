/* Sends and receives the content of custom volumes in migrations: files, or the bytes of a disk. LXD stores nothing
 * else in such a volume, so only what users see is transferred. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_CUSTOM_TRANSFER_H
#define COVEY_SERVER_AGENT_TRANSFER_CUSTOM_TRANSFER_H

#include "rsync.h"
#include "server/agent/system/specs.h"
#include <jansson.h>

struct custom_transfer {
    bool disk;    /* transfer raw bytes instead of using rsync */
    bool extents; /* see disk_stream.h */
    bool own;     /* as in struct rsync_job */
    struct rsync_options options;
    const Covey__Internal__V1__VolumeSpec *volume; /* the volume that is being created */
    const char *ids;                /* the sender's ID map as JSON; "" if the files have the IDs that containers see */
    const char *snapshot_ids;       /* the same for the incoming snapshot, whose map may differ; or NULL */
    const json_t *inner;            /* nested volumes (storage/inner.h) */
    const struct hard_links *links; /* as in struct rsync_job */
};

int custom__send(struct host *host, const struct custom_transfer *how, const char *folder,
                 const struct rsync_lane *lane, struct error *err);
/* `folder` is empty, or has content that is updated. `former` is a similar volume that saves transferring unchanged
 * files, or NULL. */
int custom__receive(struct host *host, const struct custom_transfer *how, const char *folder, const char *former,
                    const struct rsync_lane *lane, struct error *err);

#endif
