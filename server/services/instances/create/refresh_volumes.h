/* The custom volumes in a refresh within this cluster. Each of the source's own volumes refreshes the target's volume
 * of the same disk. For a disk that the target lacks, the target gets that disk with a new volume. Functions with `sql`
 * run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_REFRESH_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_REFRESH_VOLUMES_H

#include "server/services/instances/instance.h"
#include "server/services/volumes/new_volumes.h"

struct refresh_volumes {
    /* The caller sets these. */
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    const struct caller *caller;

    struct new_volumes set;
    struct device_set added;  /* the target's new disks */
    struct volume *refreshed; /* the volumes that get new content */
    size_t refreshed_count;
    const char **notes; /* about the volumes that stay as they are */
    size_t note_count;
};

/* Pairs the volumes, and asks the guard and the admission. A transaction may repeat this. */
int refresh_volumes_plan(struct sql *sql, struct refresh_volumes *plan, const struct instance *source,
                         const struct instance *target, struct error *err);
/* For a caller that has claimed the stopped target, which is on `member`: claims its volumes as *job. Blocks. */
int refresh_volumes_hold(const struct refresh_volumes *plan, uint64_t member, struct job **job, struct error *err);
/* Inside the write that switches the root, before the arriving snapshots are stored: stores volumes and disks. */
int refresh_volumes_store(struct sql *sql, const struct refresh_volumes *plan, int64_t target, struct error *err);
/* After that write: completes the volumes, and adds the notes to the operation. Blocks. */
void refresh_volumes_finish(const struct refresh_volumes *plan, struct op *op);

#endif
