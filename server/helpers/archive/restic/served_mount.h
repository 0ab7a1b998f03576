/* A FUSE file system that a child of this process serves. Its mount belongs to no namespace until a sandbox attaches
 * it, so nothing stays mounted on the host, however the processes end. */
#ifndef COVEY_HELPERS_ARCHIVE_SERVED_MOUNT_H
#define COVEY_HELPERS_ARCHIVE_SERVED_MOUNT_H

#define FUSE_USE_VERSION 31 /* NOLINT(cppcoreguidelines-macro-to-enum): libfuse's header reads it */
#include "proto/core/core.h"
#include <fuse3/fuse_lowlevel.h>

struct served_files {
    const struct fuse_lowlevel_ops *operations; /* run in several threads of the child */
    void *ud;
    bool is_file; /* the root is a regular file, and no directory */
};

struct served_mount {
    int tree;     /* for move_mount(), or -1 */
    pid_t server; /* or 0 */
};

/* Fails if this host cannot mount FUSE file systems. */
int served_mount__check(struct error *err);
/* The child inherits all descriptors. Needs served_mount__stop(), after a failure too. */
int served_mount__start(const struct served_files *files, struct served_mount *out, struct error *err);
void served_mount__stop(struct served_mount *mount);

#endif
