/* Content of custom volumes to and from other servers: files, or the bytes of a disk. LXD keeps nothing else in the folder
 * of such a volume, so only what users see travels. */
#ifndef COVEY_SERVER_HOST_CUSTOM_TRANSFER_H
#define COVEY_SERVER_HOST_CUSTOM_TRANSFER_H

#include "rsync.h"
#include "server/agent/system/specs.h"
#include <jansson.h>

struct custom_transfer {
    bool disk; /* its bytes travel as they are, not by rsync */
    bool own;  /* as in struct rsync_job */
    struct rsync_options options;
    const Covey__Internal__V1__VolumeSpec *volume; /* that is made */
    const char *ids;          /* JSON: those of the files at the sender; "" = those that containers see */
    const char *snapshot_ids; /* the same of the snapshot that comes, which may differ; NULL */
    const json_t *inner;      /* volumes that lie in it: inner.h */
};

int custom__send(struct host *host, const struct custom_transfer *how, const char *folder,
                 const struct rsync_lane *lane, struct error *err);
/* `folder` is empty, or has content that becomes the new one; `former` (may be NULL) has much of it. */
int custom__receive(struct host *host, const struct custom_transfer *how, const char *folder, const char *former,
                    const struct rsync_lane *lane, struct error *err);

#endif
