/* Sends the disk of a machine or a block volume to another server. LXD and Incus exchange all its bytes in order. Two
 * covey servers agree on `extents` instead: each part that has data follows its offset and length, as big-endian
 * numbers of 64 bits, and the last one has the disk's size as its offset and no length. `folder` is a volume's
 * directory. Blocks on the disk and the network. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DISK_STREAM_H
#define COVEY_SERVER_AGENT_TRANSFER_DISK_STREAM_H

#include "rsync.h"

int disk_stream__send(const char *folder, bool extents, const struct rsync_lane *lane, struct error *err);
/* Makes the existing disk equal to the sender's. Zeros become holes, and unchanged blocks stay shared with clones. The
 * disk keeps at least `bytes_min`. */
int disk_stream__receive(const char *folder, bool extents, int64_t bytes_min, const struct rsync_lane *lane,
                         struct error *err);

#endif
