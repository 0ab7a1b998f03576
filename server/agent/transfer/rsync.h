/* Synchronizes a directory with another server through rsync. Without one of the last two options, rsync skips files
 * with the same size and modification time, which proves nothing (docs/design/unchanged.md). */
#ifndef COVEY_SERVER_AGENT_TRANSFER_RSYNC_H
#define COVEY_SERVER_AGENT_TRANSFER_RSYNC_H

#include "hard_links.h"
#include "server/agent/system/specs.h"
#include "server/model/instances/id_ranges.h"

/* The connection to the peer's rsync. Both functions block, and each is called by one thread. */
struct rsync_lane {
    /* Returns data that is valid until the next call. A length of 0 ends the peer's data. */
    int (*read)(void *ud, const uint8_t **data, size_t *len, struct error *err);
    int (*write)(void *ud, const void *data, size_t len, struct error *err); /* a length of 0 ends this side's data */
    void *ud;
};

/* What was negotiated with another server. */
struct rsync_options {
    bool no_xattrs, no_delete, compress;
    bool checksums;    /* both ends compare the contents of files */
    bool ignore_times; /* for a receiver whose peer cannot: every file is rebuilt from its differences */
};

struct rsync_job {
    const char *volume; /* a directory */
    bool receives;      /* update the volume from the peer instead of sending it */
    bool devices;       /* keep device nodes and not only whiteouts, for privileged containers */
    bool own;           /* the peer is covey, so hard links and ACLs are transferred too */
    bool machine;       /* send the files of a machine in LXD's layout, without its disk */
    struct rsync_options options;
    const char *former; /* a similar volume whose files are copied first, or NULL */
    /* If set, transfers only the files in `rootfs` of a custom volume. They have the `inside` IDs of these ranges at
     * the peer, and the `host` IDs on the disk; an empty map changes nothing. NULL transfers the whole volume with its
     * local IDs. */
    const struct id_ranges *custom;
    const struct hard_links *links; /* to restore in the received files, or NULL */
};
/* Returns when both sides have finished. */
int rsync__exchange(struct host *host, const struct rsync_job *job, const struct rsync_lane *lane, struct error *err);

#endif
