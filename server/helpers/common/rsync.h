/* Runs rsync and `btrfs receive` in a sandbox that sees only one volume. */
#ifndef COVEY_HELPERS_COMMON_RSYNC_H
#define COVEY_HELPERS_COMMON_RSYNC_H

#include "command.h"

/* The command "rsync" of covey-instance. */
int helper__rsync(const json_t *in, json_t *out, struct error *err);
/* Runs `btrfs receive` on the pipe, which it takes, into this directory of the volume. */
int helper__receive_sandboxed(int volume, const char *folder, int pipe, bool devices, struct error *err);

#endif
