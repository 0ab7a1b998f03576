/* Folders that become what others are by the program rsync, which sends only what differs (instance-helper/rsync.c). */
#ifndef COVEY_SERVER_HOST_RSYNC_H
#define COVEY_SERVER_HOST_RSYNC_H

#include "server/agent/system/specs.h"
#include "server/model/id_ranges.h"

/* The way to the other end, where rsync runs, too. Both functions block; each is called by one thread. */
struct rsync_lane {
    /* What has come, valid until the next call; *len 0: the other end has said all. */
    int (*read)(void *ud, const uint8_t **data, size_t *len, struct error *err);
    int (*write)(void *ud, const void *data, size_t len, struct error *err); /* len 0: we have said all */
    void *ud;
};

/* What was agreed with another server. All false: what members of one cluster use. */
struct rsync_options {
    bool no_xattrs, no_delete, compress;
};

struct rsync_job {
    const char *volume; /* a folder */
    bool receives;      /* it becomes what the other one is, else it is sent */
    bool devices;       /* device nodes are kept, not only whiteouts: for privileged containers */
    bool own;           /* the other end is a member of covey: hard links and access lists travel, too */
    struct rsync_options options;
    const char *former; /* a folder much like the volume, whose files are copied first: they need not travel; NULL */
    /* Of a custom volume only its files travel, not its folder: as `inside` of these ranges at the other end, and `host` on
     * the disk (no ranges: the same on both). NULL: all, with the ids that they have here. */
    const struct id_ranges *custom;
};
/* Runs to the end of both sides. */
int rsync__exchange(struct host *host, const struct rsync_job *job, const struct rsync_lane *lane, struct error *err);
/* The other folder is here. */
int rsync__copy(struct host *host, const struct rsync_job *job, const char *other, struct error *err);

#endif
