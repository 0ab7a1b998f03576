/* Passes the new size of a disk to the running machines that have it. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DISK_GROWTH_H
#define COVEY_SERVER_AGENT_DEVICES_DISK_GROWTH_H

#include "server/agent/system/specs.h"

/* A disk cannot shrink again, so `admit` comes before it grows. That step changes nothing, and fails with CAUSE_BUSY
 * if a machine is moving live, or is still busy at `until_ms`. The other step follows when the disk may have grown. */
struct growth_step {
    bool admit;
    int64_t until_ms; /* monotonic */
};

/* `volume` is the path of a root or block volume. */
int disk_growth__volume(struct host *host, const char *volume, struct growth_step step, struct error *err);
/* Does nothing unless `spec` is a machine's, and has a root device with a size. */
int disk_growth__root(struct host *host, const InstanceSpec *spec, struct growth_step step, struct error *err);

#endif
