/* The own volumes that go to another server with an instance, or with one of its snapshots. Thread: the operation's. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_EXPORT_SENT_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_EXPORT_SENT_VOLUMES_H

#include "server/services/instances/create/copy_source.h"
#include "server/services/transfer/migration.h"

struct sent_volumes {
    /* The caller sets these, and zeroes the rest. */
    struct transfer *root; /* has its source and its snapshots */
    const struct copy_source *from;
    bool with_snapshots;

    struct sent_volume *items;
    struct migration_carried carried;
};

/* For a caller that has claimed the instance: claims the volumes as *job, keeps them from being deleted, and plans
 * their transfers. Blocks. */
int sent_volumes_open(struct sent_volumes *sent, struct job **job, struct error *err);
/* After the transfer: lists those that the receiver has taken in the operation's metadata, as "volumes". */
void sent_volumes_report(const struct sent_volumes *sent);

#endif
