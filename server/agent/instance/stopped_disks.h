/* Gives a file command on a stopped container the files that the running container would have: its root, with its
 * custom volumes mounted. Other disks, and volumes that are not available, are *closed*: the file helper refuses paths
 * on them, and names the disk. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_STOPPED_DISKS_H
#define COVEY_SERVER_AGENT_INSTANCE_STOPPED_DISKS_H

#include "server/agent/system/specs.h"
#include <jansson.h>

/* Asks the leader about a volume whose visit has begun (server/agent/storage/volume_visits.h). */
struct disk_admission {
    /* On success, it may point *volume to a newer description, which must last until stopped_disks_end(). */
    int (*admit)(void *ud, const char *name, const VolumeSpec **volume, bool writable, struct error *err);
    void *ud;
};

struct stopped_root { /* borrowed until stopped_disks_end() */
    struct host *host;
    const InstanceSpec *spec;
    const char *volume; /* the path of the root volume */
    const struct disk_admission *admission;
    bool writes; /* the command may change files */
};

struct stopped_disks;

/* Sets *tree to the root directory for the command, and adds "closed" to its request (helpers/instance/files/serve.h).
 * Does nothing if the container has no such disks. The caller closes *tree before it ends *out, after a failure too. */
int stopped_disks_begin(const struct stopped_root *root, struct stopped_disks **out, int *tree, json_t *request,
                        struct error *err);
/* These accept NULL, and do for all volumes what the functions of volume_visits.h do for one. */
bool stopped_disks_are_awaited(const struct stopped_disks *disks);
void stopped_disks_detach(struct stopped_disks *disks);
void stopped_disks_end(struct stopped_disks *disks);

#endif
